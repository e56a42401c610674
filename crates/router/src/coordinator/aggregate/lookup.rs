//! A `$lookup` with a pipeline, which runs for each row. `join` has the one without.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Namespace, Reservation, Result};
use bson::{Bson, Document};
use document::pipeline::{FieldMatch, Lookup, Row, Unwind};
use document::{DocRef, EvalContext, Variables};

use super::open::PipelineScope;
use super::other_collection::FoundDocuments;
use super::random::is_random;
use super::stream::{Input, RowStream, SliceSize};
use crate::OperationContext;
use crate::coordinator::reads::Reads;

/// A running `$lookup`.
pub(crate) struct LookupStream {
    pub(super) input: Input,
    scope: Arc<PipelineScope>,
    lookup: Lookup,
    /// The `$unwind` of the added array, if it follows. The array is then never built.
    unwind: Option<Unwind>,
    /// `None` if the pipeline creates its own documents.
    other: Option<Namespace>,
    /// The results of a pipeline that are the same for every row.
    constant: Option<FoundDocuments>,
    /// The row that is being unwound.
    unwinding: Option<UnwoundRow>,
}

/// A row with the documents for which it is still returned.
struct UnwoundRow {
    row: Document,
    rest: VecDeque<Document>,
    index: i64,
    /// The memory of the documents.
    _memory: Reservation,
}

impl LookupStream {
    pub(super) fn new(
        input: RowStream,
        scope: Arc<PipelineScope>,
        lookup: Lookup,
        unwind: Option<Unwind>,
    ) -> LookupStream {
        let other = lookup.from.as_ref().map(|name| scope.collection(name));
        let input = Input::new(input);
        LookupStream { input, scope, lookup, unwind, other, constant: None, unwinding: None }
    }
}

impl UnwoundRow {
    /// The row with the next document.
    fn next(&mut self, lookup: &Lookup, unwind: &Unwind) -> Option<Row> {
        let document = self.rest.pop_front()?;
        let mut row = if self.rest.is_empty() { std::mem::take(&mut self.row) } else { self.row.clone() };
        lookup.attach_one(&mut row, document);
        unwind.add_index(&mut row, Bson::Int64(self.index));
        self.index += 1;
        Some(Row::Tree(row))
    }
}

impl Reads {
    pub(super) async fn pull_lookup(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut LookupStream,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let mut size = SliceSize::new(rows_max, out);
        while !size.is_full(out) {
            if let (Some(unwinding), Some(unwind)) = (&mut stream.unwinding, &stream.unwind) {
                match unwinding.next(&stream.lookup, unwind) {
                    Some(row) => out.push(row),
                    None => stream.unwinding = None,
                }
                continue;
            }
            let Some(row) = self.next_row(cx, context, &mut stream.input).await? else { return Ok(false) };
            let found = self.look_up(cx, context, stream, row.as_doc()).await?;
            let mut row = row.into_tree();
            match &stream.unwind {
                None => {
                    stream.lookup.attach(&mut row, found.documents);
                    out.push(Row::Tree(row));
                }
                Some(unwind) if found.documents.is_empty() => {
                    if unwind.preserves_empty {
                        stream.lookup.detach(&mut row);
                        unwind.add_index(&mut row, Bson::Null);
                        out.push(Row::Tree(row));
                    }
                }
                Some(_) => {
                    let FoundDocuments { documents, memory } = found;
                    let unwound = UnwoundRow { row, rest: documents.into(), index: 0, _memory: memory };
                    stream.unwinding = Some(unwound);
                }
            }
        }
        Ok(true)
    }

    /// The documents that belong to a row.
    async fn look_up(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut LookupStream,
        row: DocRef<'_>,
    ) -> Result<FoundDocuments> {
        let LookupStream { scope, lookup, other, constant, .. } = stream;
        let pipeline = lookup.pipeline.as_ref().filter(|pipeline| !pipeline.stages.is_empty());
        // A variable that cannot be computed is an error, even if nothing uses it.
        let check_variables = || lookup.variables.define(row, &mut Variables::default(), context);
        if let Some(known) = constant.as_ref() {
            check_variables()?;
            return known.copy();
        }
        let mut variables = scope.variables();
        lookup.variables.define(row, &mut variables, context)?;
        let own_scope = Arc::new(scope.with_variables(variables)?);
        let mut stages = pipeline.map_or_else(Vec::new, |pipeline| pipeline.stages.clone());
        if let Some(fields) = &lookup.fields {
            // Documents that the pipeline creates itself are compared after that.
            let position = usize::from(other.is_none()).min(stages.len());
            stages.insert(position, match_stage(fields, row));
        }
        let found = self.run_pipeline(cx, context, &own_scope, other.clone(), stages).await?;
        if lookup.is_uncorrelated() && !is_random(lookup, scope, &self.cluster.catalog_for(cx))? {
            let copy = found.copy()?;
            *constant = Some(found);
            return Ok(copy);
        }
        Ok(found)
    }
}

fn match_stage(fields: &FieldMatch, row: DocRef<'_>) -> Bson {
    Bson::Document(bson::doc! { "$match": fields.query(row) })
}
