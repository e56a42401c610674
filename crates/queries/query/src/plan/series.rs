//! Plans a read of a time series in buckets: which sources, times and `_id`s it can pass over.
//!
//! Every such read walks in the order of places, so its position does not depend on an index. The access path of its plan names
//! the index whose bounds narrow the walk. Only a hint, and a position from before the shard had buckets, make the read return
//! exactly what a scan of the index would ([`SeriesPlan::follows_access`]).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bson::{Bson, DateTime};
use catalog::TimeSeries;
use document::Value;
use document::filter::{Filter, Node};
use document::sort::SortDirection;
use indexing::bounds::{Bounds, Interval};
use indexing::conditions::Conditions;
use storage::{Direction, KeyRange, View};

use super::access::{arrays_of, by_shape, scalar_bounds};
use super::cost::Goal;
use super::{Access, IndexAccess, Plan, continued, hinted, id_index, range, readable, search};
use crate::encoding::{TAG_LOOSE, TAG_SOURCE};
use crate::failure::Failure;
use crate::position::Bookmark;
use crate::read::{Hint, IndexRange};
use crate::series::{Span, place, source_index};

/// With more entries within the bounds of an index, a read looks at each source instead.
const ENTRIES_MAX: usize = 5_000;
/// See [`SeriesPlan::window_bytes`].
const WINDOW_BYTES: u64 = 16 << 20;

/// How a read walks a series. All matching measurements are within each of these limits.
#[derive(Clone, Debug)]
pub struct SeriesPlan {
    /// The fields of the series.
    pub fields: TimeSeries,
    /// Ascending and apart.
    pub spans: Vec<Span>,
    /// The direction of the walk.
    pub direction: Direction,
    /// In milliseconds.
    pub times: RangeInclusive<i64>,
    /// Ascending ranges of document keys. `None` for all.
    pub ids: Option<Vec<KeyRange>>,
    /// The conditions of the filter that are only about the `metaField`.
    pub source_filter: Option<Filter>,
    /// Whether the read has only the measurements that its access path visits, and that path's order unless it needs a sort.
    pub follows_access: bool,
    /// The first key of the sort, if the heads of buckets have its bounds.
    pub sorted_by: Option<(Axis, SortDirection)>,
    /// Such a sort takes at least so many bytes of measurements at a time.
    pub window_bytes: u64,
}

impl SeriesPlan {
    /// Whether one of the conditions that must all hold is a part of [`SeriesPlan::source_filter`].
    pub(crate) fn is_about_source(&self, condition: &Node) -> bool {
        self.source_filter.is_some()
            && self.fields.meta_field.as_deref().is_some_and(|meta| is_only_about(condition, meta))
    }
}

/// A field whose least and greatest value are in the head of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Axis {
    /// The `timeField`.
    Time,
    /// `_id`.
    Id,
}

/// Fails like [`super::plan`].
pub(super) fn plan(goal: Goal<'_>, fields: &TimeSeries) -> Result<Plan, Failure> {
    let Goal { state, request, sort, .. } = goal;
    let followed = followed(goal)?;
    if matches!(request.filter.root(), Node::False) {
        return Ok(Plan::of(Access::Nothing, false));
    }
    let (conditions, sorted_by) = (Conditions::of(&request.filter), sorted_by(goal, fields));
    let direction = match (&request.hint, sorted_by) {
        // The first measurements that a top-k meets should be good ones.
        (_, Some((_, SortDirection::Descending))) => Direction::Reverse,
        (Some(Hint::Natural(direction)), _) => *direction,
        _ => Direction::Forward,
    };
    let (narrowest, mut spans) = match request.hint {
        Some(Hint::Natural(_)) => (None, vec![Span::ALL]),
        _ => narrowest(goal, fields, &conditions)?,
    };
    if let (None, Bookmark::Scan(position)) = (&followed, &request.after.0) {
        let rest = match direction {
            Direction::Forward => Span { start: place::after(&position.mark.key), ..Span::ALL },
            Direction::Reverse => Span { end: position.mark.key.clone(), ..Span::ALL },
        };
        spans = spans.into_iter().map(|span| span.within(&rest)).filter(|span| !span.is_empty()).collect();
    }
    let by_id = Some(IndexAccess::new(id_index(state), &conditions, None)).filter(IndexAccess::is_bounded);
    let series = SeriesPlan {
        fields: fields.clone(),
        spans,
        direction,
        times: times(&scalar_bounds(id_index(state), &fields.time_field, &conditions)),
        ids: by_id.map(|access| access.ranges),
        source_filter: source_filter(&request.filter, fields),
        follows_access: followed.is_some(),
        sorted_by,
        window_bytes: WINDOW_BYTES,
    };
    let access = narrowest.map_or(Access::Collection { direction, by_insertion: false }, Access::of_index);
    let plan = followed.unwrap_or_else(|| Plan::of(access, sort.is_some()));
    Ok(Plan { series: (!matches!(plan.access, Access::Nothing)).then(|| Arc::new(series)), ..plan })
}

/// The plan of a plain collection whose result the read must have, if there is one.
fn followed(goal: Goal<'_>) -> Result<Option<Plan>, Failure> {
    let Goal { state, request, sort, .. } = goal;
    let hint = request.hint.as_ref().filter(|hint| !matches!(hint, Hint::Natural(_)));
    let has_range = request.index_range != IndexRange::default();
    if has_range && hint.is_none() {
        return Err(range::no_hint().into());
    }
    if request.filter.is_search() {
        search::check_required(state, request)?;
    }
    let by_hint = || hint.map(|hint| hinted(goal, hint)).transpose();
    match &request.after.0 {
        Bookmark::Scan(position) if position.mark.key.first() == Some(&TAG_LOOSE) => {
            if sort.is_none() {
                Ok(None)
            } else {
                Err(continued::foreign())
            }
        }
        Bookmark::Scan(_) if has_range => by_hint(),
        Bookmark::Scan(position) => continued::plan(goal, position).map(Some),
        Bookmark::Sort(_) if sort.is_none() => Err(continued::foreign()),
        Bookmark::Start | Bookmark::Sort(_) => {
            Ok(by_hint()?.map(|plan| Plan { sort_needed: sort.is_some(), ..plan }))
        }
    }
}

fn sorted_by(Goal { request, sort, .. }: Goal<'_>, fields: &TimeSeries) -> Option<(Axis, SortDirection)> {
    let (path, direction) = sort?.keys.first().filter(|(path, _)| path.parts().len() == 1)?;
    match path.first() {
        name if name == fields.time_field => Some((Axis::Time, *direction)),
        "_id" if request.collation().is_simple() => Some((Axis::Id, *direction)),
        _ => None,
    }
}

/// The best index whose bounds let the walk pass over something, and the places that they leave.
fn narrowest(
    Goal { state, view, .. }: Goal<'_>,
    fields: &TimeSeries,
    conditions: &Conditions<'_>,
) -> Result<(Option<IndexAccess>, Vec<Span>), Failure> {
    let accesses = readable(state).into_iter().map(|index| IndexAccess::new(index, conditions, None));
    let mut accesses = Vec::from_iter(accesses.filter(IndexAccess::is_useful));
    accesses.sort_by(by_shape);
    for access in &accesses {
        let spans = match source_index::of(fields, &access.index) {
            Some(by_source) => {
                spans_of_entries(&IndexAccess::new(&by_source, conditions, None), view.as_ref())?
            }
            None => spans_of_values(access, fields),
        };
        if let Some(spans) = spans {
            return Ok((Some(access.clone()), spans));
        }
    }
    let has_summaries =
        |access: &IndexAccess| access.index.spec.key.first().is_some_and(|(_, kind)| kind.is_by_value());
    Ok((accesses.into_iter().find(has_summaries), vec![Span::ALL]))
}

/// The sources that an index on fields inside the `metaField` names. `None` if they are many.
fn spans_of_entries(access: &IndexAccess, view: &dyn View) -> storage::Result<Option<Vec<Span>>> {
    if !access.is_useful() || access.ranges.len() > ENTRIES_MAX {
        return Ok(None);
    }
    let own = |key: &bytes::Bytes| place::tagged(TAG_SOURCE, key);
    let ranges = access
        .ranges
        .iter()
        .map(|range| KeyRange { start: own(&range.start), end: range.end.as_ref().map(own) });
    let mut spans = BTreeSet::new();
    for (count, pair) in ranges.flat_map(|range| view.scan(range, Direction::Forward)).enumerate() {
        if count == ENTRIES_MAX {
            return Ok(None);
        }
        spans.insert(source_index::span_of(&pair?.0));
    }
    Ok(Some(spans.into_iter().collect()))
}

/// The sources within the bounds of an index that begins with the whole `metaField`, if places have its order.
fn spans_of_values(access: &IndexAccess, fields: &TimeSeries) -> Option<Vec<Span>> {
    let (spec, bounds) = (&access.index.spec, access.bounds.first()?);
    spec.key.first().filter(|(path, kind)| Some(path) == fields.meta_field.as_ref() && kind.is_by_value())?;
    if !spec.options.collation().is_simple() || !arrays_of(&access.index, 0).is_empty() {
        return None;
    }
    let span =
        |interval: &Interval| Span::of_values(&Value::from(&interval.low), &Value::from(&interval.high));
    let mut spans = Vec::from_iter(bounds.0.iter().map(span));
    spans.sort_unstable();
    spans.dedup_by(|next, span| {
        let overlaps = next.start <= span.end;
        if overlaps && next.end > span.end {
            span.end = next.end.clone();
        }
        overlaps
    });
    Some(spans)
}

/// From the first to the last date within some bounds.
fn times(bounds: &Bounds) -> RangeInclusive<i64> {
    let [low, high] = [DateTime::MIN, DateTime::MAX].map(Bson::DateTime);
    let Bounds(dates) =
        bounds.intersect(&Bounds(vec![Interval { low, low_inclusive: true, high, high_inclusive: true }]));
    let millis = |date: &Bson| date.as_datetime().map(|date| date.timestamp_millis());
    let first =
        dates.first().and_then(|first| millis(&first.low)?.checked_add((!first.low_inclusive).into()));
    let last = dates.last().and_then(|last| millis(&last.high)?.checked_sub((!last.high_inclusive).into()));
    first.unwrap_or(i64::MAX)..=last.unwrap_or(i64::MIN)
}

fn source_filter(filter: &Filter, fields: &TimeSeries) -> Option<Filter> {
    let meta = fields.meta_field.as_deref().filter(|_| !filter.is_search())?;
    Some(Filter::from_node(implied(filter.root(), meta)?).with_collation(filter.collation().clone()))
}

/// A condition on only the field `meta` that follows from a node.
fn implied(node: &Node, meta: &str) -> Option<Node> {
    match node {
        _ if is_only_about(node, meta) => Some(node.clone()),
        Node::And(nodes) => {
            let own = Vec::from_iter(nodes.iter().filter_map(|node| implied(node, meta)));
            (!own.is_empty()).then_some(Node::And(own))
        }
        Node::Or(nodes) => nodes.iter().map(|node| implied(node, meta)).collect::<Option<_>>().map(Node::Or),
        _ => None,
    }
}

fn is_only_about(node: &Node, meta: &str) -> bool {
    match node {
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
            nodes.iter().all(|node| is_only_about(node, meta))
        }
        Node::Field { path, .. } => path.first() == meta,
        _ => false,
    }
}
