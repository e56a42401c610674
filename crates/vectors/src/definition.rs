//! A vector index as a kind of segments, and the plan of its searches.
//!
//! Invariant: lists are probed only if both the index and the search allow approximation, and many rows are known to match.

use std::borrow::Cow;

use base::{Code, Error};
use document::EvalContext;
use document::path::Path;
use document::pipeline::VectorSearch;
use document::vector::{VectorField, VectorIndex};
use segments::{Bitmap, Builder, Kind, Result, Snapshot};

use crate::builder::SegmentBuilder;
use crate::column::{Column, ColumnReader, ElementType, Layout};
use crate::directory::{ColumnId, Directory};
use crate::lists::{LISTED_ROWS_MIN, Lists};
use crate::probe::{Effort, Target, probe};
use crate::query::{Comparer, Confidence, Query};
use crate::ranking::{Hit, Origin, Ranking};
use crate::selection::{Condition, Selector, intersect};

/// Reading one quantized vector costs as much as passing so many rows of the lists.
const READ_COST_ROWS: u32 = 500;

/// See the module's comment.
#[derive(Clone, Debug)]
pub struct Definition {
    fields: Vec<VectorField>,
    filters: Vec<Path>,
    is_approximate: bool,
}

impl Definition {
    /// The segments of an approximate index have inverted lists besides what those of an exact one have.
    pub fn new(index: &VectorIndex, is_approximate: bool) -> Definition {
        Definition {
            fields: index.fields().to_vec(),
            filters: index.filters().iter().map(|path| Path::parse(path)).collect(),
            is_approximate,
        }
    }

    /// The best documents, the best first. Equal scores are ordered by key. `cx` has the collation of the filter.
    ///
    /// Fails with `QueryPlanKilled` (175) if the search was resolved with another definition.
    pub fn search(&self, search: &VectorSearch, snapshot: &Snapshot, cx: &EvalContext) -> Result<Vec<Hit>> {
        self.search_all(search, &[snapshot], cx)
    }

    /// The same for several shards as one, which scans and fetches much less than a search of each.
    pub fn search_all(
        &self,
        search: &VectorSearch,
        snapshots: &[&Snapshot],
        cx: &EvalContext,
    ) -> Result<Vec<Hit>> {
        let (query, id @ (_, element_type)) = self.query(search).ok_or_else(|| {
            Error::new(
                Code::QUERY_PLAN_KILLED,
                format!("the search index {} was changed during the search; retry", search.index()),
            )
        })?;
        let (layout, limit) = (Layout::new(element_type, query.dimensions), search.limit() as usize);
        let origins = snapshots
            .iter()
            .flat_map(|snapshot| snapshot.segments().iter().map(|segment| Origin { snapshot, segment }));
        let opened = origins
            .map(|origin| Ok((origin, Directory::open(origin.segment.file())?)))
            .collect::<Result<Vec<_>>>()?;
        let condition = Condition::new(search.filter().root(), &self.filters, cx);
        let (mut selections, memory) = (Vec::new(), cx.memory.clone());
        for (origin, directory) in &opened {
            memory.grow(origin.segment.rows() as usize / 8)?;
            selections.extend(Selection::new(*origin, directory, id, &condition, cx)?);
        }

        let listed: usize = selections
            .iter()
            .filter(|selection| selection.lists.is_some())
            .map(|selection| selection.rows.count() as usize)
            .sum();
        let candidates = search
            .candidates()
            .map(|count| count as usize)
            .filter(|count| self.is_approximate && listed > LISTED_ROWS_MIN.max(*count));
        let (mut ranking, mut targets) = (Ranking::new(&query, search.filter(), limit, cx), Vec::new());
        for selection in &selections {
            let Selection { origin, column, rows, .. } = selection;
            match candidates
                .and(selection.lists)
                .and_then(|lists| Target::new(&query, *origin, column, layout, lists, rows))
            {
                Some(target) => targets.push(target),
                None => selection.compare_all(&query, layout, &mut ranking, cx)?,
            }
        }
        if let Some(candidates) = candidates {
            probe(targets, &Effort::new(limit, candidates), &mut ranking, cx)?;
        }
        ranking.finish()
    }

    fn query(&self, search: &VectorSearch) -> Option<(Query, ColumnId)> {
        let query = Query::new(search.wanted()?)?;
        let wanted = (query.wanted.path(), query.wanted.similarity(), query.dimensions);
        let field = self
            .fields
            .iter()
            .position(|field| (&field.path, field.similarity, field.dimensions) == wanted)?;
        let id = (field, ElementType::of(query.wanted.elements()));
        Some((query, id))
    }
}

impl Kind for Definition {
    fn reads(&self, field: &str) -> bool {
        self.fields.iter().map(|field| &field.path).chain(&self.filters).any(|path| path.first() == field)
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(SegmentBuilder::new(&self.fields, &self.filters, self.is_approximate))
    }
}

/// The live rows of a segment that have a vector and may match the filter.
struct Selection<'a> {
    origin: Origin<'a>,
    column: &'a Column,
    /// Only if they are worth probing for these rows.
    lists: Option<&'a Lists>,
    rows: Cow<'a, Bitmap>,
    /// Whether all rows match.
    is_certain: bool,
}

impl<'a> Selection<'a> {
    /// `None` if there are no such rows.
    fn new(
        origin: Origin<'a>,
        directory: &'a Directory,
        id: ColumnId,
        condition: &Condition<'_>,
        cx: &EvalContext,
    ) -> Result<Option<Selection<'a>>> {
        let Some((_, column, lists)) = directory.columns.iter().find(|(other, ..)| *other == id) else {
            return Ok(None);
        };
        let segment = origin.segment;
        let mut selector = Selector { segment, filters: &directory.filters, cx, is_certain: true };
        let mut rows = Cow::Borrowed(segment.live());
        if !condition.is_always_true() || column.count < segment.rows() {
            let mut words = selector.select(condition, true)?;
            intersect(&mut words, rows.words());
            intersect(&mut words, &column.rows);
            rows = Cow::Owned(Bitmap::from_words(words));
        }
        let is_certain = selector.is_certain;
        let lists = lists.as_ref().filter(|_| is_certain && rows.count() > column.count / READ_COST_ROWS);
        Ok((rows.count() > 0).then_some(Selection { origin, column, lists, rows, is_certain }))
    }

    /// Exact search: offers each row with bounds that always hold.
    fn compare_all(
        &self,
        query: &Query,
        layout: Layout,
        ranking: &mut Ranking<'a>,
        cx: &EvalContext,
    ) -> Result<()> {
        let comparer = Comparer::new(query, &self.column.center, Confidence::Certain);
        let mut reader =
            ColumnReader::new(self.column, layout, self.origin.segment.file(), self.rows.count());
        self.rows.iter().try_for_each(|row| {
            cx.step(1 + layout.record_bytes / 512)?;
            ranking.offer(self.origin, row, comparer.bounds(reader.record(row)?), self.is_certain)
        })
    }
}
