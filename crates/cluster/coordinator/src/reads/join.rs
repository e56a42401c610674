//! A `$lookup` by fields, without a pipeline: it reads the other collection once for a batch of rows.
//!
//! The different values of the batch become one `$in`, and a hash table assigns the documents to them. So an index is searched once
//! for each value, a collection without one is scanned once for each batch, and other nodes are asked once. Batches begin small,
//! because later stages may need only a few rows. Before a `$unwind`, the matches of a row that do not fit into the table are streamed.
//!
//! Always holds: a row gets the documents that a search for its own values finds.

use std::collections::{HashMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use base::limits::SORT_MEMORY_BYTES_MAX;
use base::{Reservation, Result};
use bson::{Bson, Document, doc};
use document::batch::Batch;
use document::filter::Filter;
use document::path::{Leaf, walk};
use document::pipeline::operator::{Flow, NextBatch, Operator, Tree};
use document::pipeline::{FieldMatch, Lookup, Row, Unwind};
use document::{Collation, DocBuf, DocRef, EvalContext, Value, Variables, key};

use super::context::{RouterContext, Rows};
use super::other_collection::{Condition, OtherCollection, is_too_large, reserve_copy};
use super::random::is_random;
use super::scope::Scope;
use super::unwind::{Matches, Unwinder};

const FIRST_BATCH_ROWS: usize = 64;
const BATCH_ROWS_MAX: usize = 4_096;
/// No row joins a batch whose rows or values have this many bytes.
const ROW_BYTES_MAX: usize = 4 << 20;
/// The memory of a value of a batch besides twice its encoding.
const VALUE_BYTES: usize = 200;

/// A running join.
pub(super) struct HashJoin {
    input: Rows,
    lookup: Lookup,
    fields: FieldMatch,
    unwinder: Option<Unwinder>,
    other: OtherCollection,
    batch_rows: usize,
    /// Rows that were taken from the input. The first `table.rows.len()` are those of the batch.
    rows: VecDeque<Row>,
    table: Table,
    memory: Option<Reservation>,
}

/// The values of some rows, and their documents.
#[derive(Default)]
struct Table {
    /// For each row that is left, the numbers of its values.
    rows: VecDeque<Vec<usize>>,
    /// The number of each encoded value. Never iterated, because its order is random.
    numbers: HashMap<Vec<u8>, usize>,
    documents: Vec<DocBuf>,
    /// For each value, the positions of its documents, in ascending order.
    matches: Vec<Vec<usize>>,
}

impl HashJoin {
    /// The collection and the fields of a `$lookup` that is such a join.
    pub(super) fn fields_of(lookup: &Lookup) -> Option<(String, FieldMatch)> {
        let has_stages = lookup.pipeline.as_ref().is_some_and(|pipeline| !pipeline.stages.is_empty());
        lookup.from.clone().zip(lookup.fields.clone()).filter(|_| !has_stages)
    }

    pub(super) fn tree(
        input: Tree<RouterContext>,
        scope: &Arc<Scope>,
        (lookup, unwind): (Lookup, Option<Unwind>),
        (from, fields): (String, FieldMatch),
    ) -> Tree<RouterContext> {
        Box::new(HashJoin {
            input: Rows::new(input),
            lookup,
            fields,
            unwinder: unwind.map(Unwinder::new),
            other: OtherCollection::new(scope, &from),
            batch_rows: FIRST_BATCH_ROWS,
            rows: VecDeque::new(),
            table: Table::default(),
            memory: None,
        })
    }

    /// The next result of the batch. `None` after its last one.
    async fn probe(&mut self, cx: &mut RouterContext) -> Result<Option<Row>> {
        loop {
            if let Some(unwinder) = &mut self.unwinder
                && let Some(row) = unwinder.next(cx, &self.lookup).await?
            {
                return Ok(Some(row));
            }
            let Some(values) = self.table.rows.pop_front() else { return Ok(None) };
            let Some(row) = self.rows.pop_front() else { return Ok(None) };
            let positions = self.table.positions(&values);
            cx.eval.step(1 + positions.len())?;
            let found = positions.iter().filter_map(|at| self.table.documents.get(*at)).cloned();
            let Some(unwinder) = &mut self.unwinder else {
                let found = Vec::from_iter(found);
                let joined = reserve_copy(cx, &found).map(|_copy| self.lookup.joined(row, &found))?;
                cx.eval.read_document(joined.as_doc())?;
                return Ok(Some(joined));
            };
            unwinder.begin(row, Matches::Known(Vec::from_iter(found.map(Row::Raw)).into_iter()));
        }
    }

    /// Takes rows from the input until they fill a batch. Returns their memory.
    async fn take_rows(&mut self, cx: &mut RouterContext) -> Result<usize> {
        let mut bytes: usize = self.rows.iter().map(Row::memory_bytes).sum();
        while self.rows.len() < self.batch_rows && bytes < ROW_BYTES_MAX {
            let Some(row) = self.input.next(cx).await? else { break };
            bytes += row.memory_bytes();
            self.rows.push_back(row);
        }
        Ok(bytes)
    }

    /// Finds the documents for the next batch. If they are too many, leaves the table empty, and tries fewer rows next time.
    async fn build(&mut self, cx: &mut RouterContext, row_bytes: usize) -> Result<()> {
        cx.eval.memory.set(0)?;
        let (values, value_bytes) = self.begin_batch(&cx.eval)?;
        let must_fit = self.table.rows.len() == 1 && self.unwinder.is_none();
        let batch_bytes_max = cx.reads.cluster.contexts.batch_bytes_max(true);
        let bytes_max = if must_fit { SORT_MEMORY_BYTES_MAX } else { batch_bytes_max };
        let memory = self.memory.get_or_insert_with(|| cx.eval.memory.clone());
        memory.set(row_bytes + value_bytes)?;
        let wanted = Wanted { fields: &self.fields, filters: &self.lookup.filters };
        let bytes;
        (self.table.documents, bytes) = match self.other.find(cx, &wanted, values, bytes_max).await {
            Err(error) if is_too_large(&error) && !must_fit => {
                memory.set(row_bytes)?;
                return self.retreat(cx).await;
            }
            found => found.map(|(documents, reserved)| (documents, reserved.used()))?,
        };
        memory.grow(bytes)?;
        if is_random(&self.lookup, &self.other.scope, &cx.reads.cluster.names.catalog_for(&cx.operation))? {
            self.table.rows.truncate(1);
            self.batch_rows = 1;
        } else if bytes < batch_bytes_max / 8 {
            self.batch_rows = (self.batch_rows * 4).min(BATCH_ROWS_MAX);
        }
        if self.table.assign(&self.fields, cx.eval.collation()) {
            // The order in which a scan finds such documents depends on the other values of the batch.
            self.table.documents.sort_by_cached_key(|document| {
                let mut encoded = Vec::new();
                key::encode(&document.as_doc().get("_id").unwrap_or(Value::Null), &mut encoded);
                encoded
            });
            self.table.assign(&self.fields, cx.eval.collation());
        }
        Ok(())
    }

    /// Gives up a table that has become too large. If it was for a single row, streams the matches of that.
    async fn retreat(&mut self, cx: &mut RouterContext) -> Result<()> {
        let rows = std::mem::take(&mut self.table).rows.len();
        self.batch_rows = rows.div_ceil(4);
        if let Some(unwinder) = &mut self.unwinder
            && let Some(row) = self.rows.pop_front_if(|_| rows == 1)
        {
            let wanted = Wanted { fields: &self.fields, filters: &self.lookup.filters };
            let matches = self.other.stream(cx, wanted.text(self.fields.values(row.as_doc()))).await?;
            unwinder.begin(row, Matches::Streamed(matches));
        }
        Ok(())
    }

    /// Begins a batch with the first rows. Returns its different values, and their memory.
    fn begin_batch(&mut self, cx: &EvalContext) -> Result<(Vec<Bson>, usize)> {
        let (mut table, mut values, mut bytes) = (Table::default(), Vec::new(), 0);
        for row in self.rows.iter().take(self.batch_rows) {
            if bytes > ROW_BYTES_MAX {
                break;
            }
            cx.read_document(row.as_doc())?;
            // A variable that cannot be computed is an error, even if nothing uses it.
            self.lookup.variables.define(row.as_doc(), &mut Variables::default(), cx)?;
            let mut numbers = Vec::new();
            for value in self.fields.values(row.as_doc()) {
                let mut encoded = Vec::with_capacity(16);
                cx.collation().encode(&Value::from(&value), &mut encoded);
                bytes += size_of::<usize>();
                numbers.push(*table.numbers.entry(encoded).or_insert_with_key(|encoded| {
                    bytes += VALUE_BYTES + 2 * encoded.len();
                    values.push(value);
                    values.len() - 1
                }));
            }
            table.rows.push_back(numbers);
        }
        self.table = table;
        Ok((values, bytes))
    }
}

impl Table {
    /// Assigns the documents to the values that they have at a path. Returns whether one of them has several.
    fn assign(&mut self, fields: &FieldMatch, collation: &Collation) -> bool {
        let (mut encoded, mut has_several) = (Vec::new(), false);
        self.matches = vec![Vec::new(); self.numbers.len()];
        for (position, document) in self.documents.iter().enumerate() {
            let mut values = 0;
            let _ = walk(document.as_doc(), fields.foreign.parts(), Leaf::Traverse, None, &mut |value, _| {
                encoded.clear();
                collation.encode(&value.unwrap_or(Value::Null), &mut encoded);
                let matches = self.numbers.get(&encoded).and_then(|number| self.matches.get_mut(*number));
                if let Some(matches) = matches.filter(|matches| matches.last() != Some(&position)) {
                    matches.push(position);
                    values += 1;
                }
                ControlFlow::Continue(())
            });
            has_several |= values > 1;
        }
        has_several
    }

    /// The positions of the documents that have one of these values.
    fn positions(&self, values: &[usize]) -> Vec<usize> {
        let mut values = values.to_vec();
        values.sort_unstable();
        values.dedup();
        let mut positions: Vec<usize> =
            values.iter().filter_map(|value| self.matches.get(*value)).flatten().copied().collect();
        if values.len() > 1 {
            positions.sort_unstable();
            positions.dedup();
        }
        positions
    }
}

impl Operator<RouterContext> for HashJoin {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, wanted: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let mut batch = Batch::default();
            while batch.len() < wanted && !batch.is_full() {
                match self.probe(cx).await? {
                    Some(row) => {
                        // Many rows may each get a copy of one document.
                        let before = batch.memory_bytes();
                        batch.push(row);
                        cx.admit(batch.memory_bytes() - before).await;
                    }
                    // Later stages may need no more.
                    None if !batch.is_empty() => break,
                    None => {
                        let bytes = self.take_rows(cx).await?;
                        if self.rows.is_empty() {
                            return Ok((batch, Flow::Done));
                        }
                        self.build(cx, bytes).await?;
                    }
                }
            }
            Ok((batch, Flow::More))
        })
    }

    fn suspend(&mut self) {
        self.other.release();
        self.unwinder.iter_mut().for_each(Unwinder::suspend);
        self.input.suspend();
    }
}

/// The documents that a join reads.
struct Wanted<'j> {
    fields: &'j FieldMatch,
    filters: &'j [Document],
}

impl Condition for Wanted<'_> {
    fn text(&self, values: Vec<Bson>) -> Document {
        let equal = self.fields.query_for(values);
        if self.filters.is_empty() {
            return equal;
        }
        let all: Vec<Document> = self.filters.iter().cloned().chain([equal]).collect();
        doc! { "$and": all }
    }

    fn parsed(&self, values: Vec<Bson>, cx: &RouterContext, scope: &Scope) -> Result<Filter> {
        let mut all = self.fields.filter_for(values, cx.eval.collation());
        for filter in self.filters {
            all = all.and(Filter::parse(DocRef::Tree(filter), &cx.for_parsing(scope.variables()))?);
        }
        Ok(all)
    }
}
