//! A `$lookup` by fields, without a pipeline: it reads the other collection once for a batch of rows.
//!
//! The different values of the batch become one `$in`, and a hash table assigns the documents to them. So an index is searched once
//! for each value, a collection without one is scanned once for each batch, and other nodes are asked once. Batches begin small,
//! because later stages may need only a few rows. Always holds: a row gets the documents that a search for its own values finds.

use std::collections::{HashMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use base::limits::{BATCH_BYTES_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Reservation, Result};
use bson::Bson;
use document::path::{Leaf, walk};
use document::pipeline::{FieldMatch, Lookup, Row, Unwind};
use document::{Collation, DocBuf, EvalContext, Value, Variables, key};

use super::open::PipelineScope;
use super::other_collection::{OtherCollection, too_many_documents};
use super::random::is_random;
use super::stream::{Input, RowStream, SliceSize};
use crate::OperationContext;
use crate::coordinator::reads::Reads;

const FIRST_BATCH_ROWS: usize = 64;
const BATCH_ROWS_MAX: usize = 4_096;
/// No row joins a batch whose rows or values have this many bytes.
const ROW_BYTES_MAX: usize = 4 << 20;
/// The memory of a value of a batch besides twice its encoding.
const VALUE_BYTES: usize = 200;

/// A running join.
pub(crate) struct JoinStream {
    pub(super) input: Input,
    scope: Arc<PipelineScope>,
    lookup: Lookup,
    fields: FieldMatch,
    /// The `$unwind` of the added array, if it follows. The array is then never built.
    unwind: Option<Unwind>,
    pub(super) other: OtherCollection,
    batch_rows: usize,
    /// Rows that were taken from the input. The first `batch.rows.len()` are those of the batch.
    rows: VecDeque<Row>,
    batch: Batch,
    /// The row that is being unwound, with the positions of the documents that are left, and the number of those before.
    unwinding: Option<(Row, std::vec::IntoIter<usize>, i64)>,
    memory: Option<Reservation>,
}

/// The values of some rows, and their documents.
#[derive(Default)]
struct Batch {
    /// For each row that is left, the numbers of its values.
    rows: VecDeque<Vec<usize>>,
    /// The number of each encoded value. Never iterated, because its order is random.
    numbers: HashMap<Vec<u8>, usize>,
    documents: Vec<DocBuf>,
    /// For each value, the positions of its documents, in ascending order.
    matches: Vec<Vec<usize>>,
}

impl JoinStream {
    /// The collection and the fields of a `$lookup` that is such a join.
    pub(super) fn fields_of(lookup: &Lookup) -> Option<(String, FieldMatch)> {
        let has_stages = lookup.pipeline.as_ref().is_some_and(|pipeline| !pipeline.stages.is_empty());
        lookup.from.clone().zip(lookup.fields.clone()).filter(|_| !has_stages)
    }

    pub(super) fn new(
        input: RowStream,
        scope: Arc<PipelineScope>,
        (lookup, unwind): (Lookup, Option<Unwind>),
        (from, fields): (String, FieldMatch),
    ) -> JoinStream {
        JoinStream {
            input: Input::new(input),
            other: OtherCollection::new(scope.collection(&from)),
            scope,
            lookup,
            fields,
            unwind,
            batch_rows: FIRST_BATCH_ROWS,
            rows: VecDeque::new(),
            batch: Batch::default(),
            unwinding: None,
            memory: None,
        }
    }

    /// The next result of the batch. `None` after its last one.
    fn next(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        loop {
            if let (Some((row, positions, index)), Some(unwind)) = (&mut self.unwinding, &self.unwind)
                && let Some(document) =
                    positions.next().and_then(|position| self.batch.documents.get(position))
            {
                let joined = self.lookup.joined_with_one(row, document);
                *index += 1;
                cx.read_document(joined.as_doc())?;
                return Ok(Some(with_index(joined, unwind, Bson::Int64(*index - 1))));
            }
            self.unwinding = None;
            let Some(values) = self.batch.rows.pop_front() else { return Ok(None) };
            let Some(row) = self.rows.pop_front() else { return Ok(None) };
            let positions = self.batch.positions(&values);
            cx.step(1 + positions.len())?;
            match &self.unwind {
                None => {
                    let found: Vec<DocBuf> =
                        positions.iter().filter_map(|at| self.batch.documents.get(*at)).cloned().collect();
                    let joined = self.lookup.joined(row, &found);
                    cx.read_document(joined.as_doc())?;
                    return Ok(Some(joined));
                }
                Some(unwind) if positions.is_empty() && unwind.preserves_empty => {
                    let mut row = row.into_tree();
                    self.lookup.detach(&mut row);
                    return Ok(Some(with_index(Row::Tree(row), unwind, Bson::Null)));
                }
                Some(_) => self.unwinding = Some((row, positions.into_iter(), 0)),
            }
        }
    }

    /// Begins a batch with the first rows. Returns its different values, and their memory.
    fn begin_batch(&mut self, cx: &EvalContext) -> Result<(Vec<Bson>, usize)> {
        let (mut batch, mut values, mut bytes) = (Batch::default(), Vec::new(), 0);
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
                numbers.push(*batch.numbers.entry(encoded).or_insert_with_key(|encoded| {
                    bytes += VALUE_BYTES + 2 * encoded.len();
                    values.push(value);
                    values.len() - 1
                }));
            }
            batch.rows.push_back(numbers);
        }
        self.batch = batch;
        Ok((values, bytes))
    }
}

fn with_index(row: Row, unwind: &Unwind, index: Bson) -> Row {
    if unwind.index_field.is_none() {
        return row;
    }
    let mut row = row.into_tree();
    unwind.add_index(&mut row, index);
    Row::Tree(row)
}

impl Batch {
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

impl Reads {
    pub(super) async fn pull_join(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        join: &mut JoinStream,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let mut size = SliceSize::new(rows_max, out);
        while !size.is_full(out) {
            if let Some(row) = join.next(context)? {
                out.push(row);
                continue;
            }
            let mut bytes: usize = join.rows.iter().map(Row::memory_bytes).sum();
            while join.rows.len() < join.batch_rows && bytes < ROW_BYTES_MAX {
                let Some(row) = self.next_row(cx, context, &mut join.input).await? else { break };
                bytes += row.memory_bytes();
                join.rows.push_back(row);
            }
            if join.rows.is_empty() {
                return Ok(false);
            }
            self.find_for_batch(cx, context, join, bytes).await?;
        }
        Ok(true)
    }

    /// Finds the documents for the next batch, or leaves it empty if they are too many for a batch of this size.
    async fn find_for_batch(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        join: &mut JoinStream,
        row_bytes: usize,
    ) -> Result<()> {
        context.memory.set(0)?;
        let (values, value_bytes) = join.begin_batch(context)?;
        let JoinStream { scope, fields, other, batch, memory, .. } = join;
        let bytes_max = if batch.rows.len() == 1 { SORT_MEMORY_BYTES_MAX } else { BATCH_BYTES_MAX };
        let (name, mut bytes) = (other.namespace.collection.clone(), 0);
        let keep = |row: Row| {
            let document = row.into_docbuf()?;
            bytes += size_of::<Row>() + document.bytes().len();
            if bytes > bytes_max {
                return Err(too_many_documents(&name, bytes_max));
            }
            batch.documents.push(document);
            context.reserve(memory, row_bytes + value_bytes + bytes)
        };
        let condition =
            (|values| Ok(fields.filter_for(values, context.collation())), |values| fields.query_for(values));
        match self.visit_others(cx, context, (scope, other), values, condition, keep).await {
            Err(_) if bytes > bytes_max && batch.rows.len() > 1 => {
                join.batch_rows = std::mem::take(batch).rows.len().div_ceil(4);
                return Ok(());
            }
            found => found?,
        }
        let is_random = is_random(&join.lookup, scope, &self.cluster.catalog_for(cx))?;
        if is_random {
            batch.rows.truncate(1);
            join.batch_rows = 1;
        }
        if batch.assign(fields, context.collation()) {
            // The order in which a scan finds such documents depends on the other values of the batch.
            batch.documents.sort_by_cached_key(|document| {
                let mut encoded = Vec::new();
                key::encode(&document.as_doc().get("_id").unwrap_or(Value::Null), &mut encoded);
                encoded
            });
            batch.assign(fields, context.collation());
        }
        if bytes < BATCH_BYTES_MAX / 8 && !is_random {
            join.batch_rows = (join.batch_rows * 4).min(BATCH_ROWS_MAX);
        }
        Ok(())
    }
}
