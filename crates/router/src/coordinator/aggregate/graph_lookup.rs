//! `$graphLookup`: finds the documents of another collection that can be reached from each row.
//!
//! The search is breadth-first: each step finds all documents that the values of the last step lead to. Always holds: a
//! document is found once for each row, at its least depth, and no value is looked up twice.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::filter::Filter;
use document::pipeline::{GraphLookup, Row, value_key};
use document::{DocRef, EvalContext};

use super::open::PipelineScope;
use super::other_collection::{FoundDocuments, OtherCollection};
use super::stream::{Input, RowStream, SliceSize};
use crate::OperationContext;
use crate::coordinator::reads::Reads;

/// A running `$graphLookup`.
pub(crate) struct GraphLookupStream {
    pub(super) input: Input,
    scope: Arc<PipelineScope>,
    lookup: GraphLookup,
    other: OtherCollection,
}

impl GraphLookupStream {
    pub(super) fn new(input: RowStream, scope: Arc<PipelineScope>, lookup: GraphLookup) -> GraphLookupStream {
        let other = OtherCollection::new(scope.collection(&lookup.from));
        GraphLookupStream { input: Input::new(input), scope, lookup, other }
    }

    /// Releases the read view of the other collection between two requests of the client.
    pub(super) fn release(&mut self) {
        self.other.release();
    }
}

/// The values and documents that a search has seen.
#[derive(Default)]
struct Seen {
    values: BTreeSet<Vec<u8>>,
    documents: BTreeSet<Vec<u8>>,
}

impl Seen {
    /// The values that were not looked up before.
    fn new_values(&mut self, values: impl IntoIterator<Item = Bson>) -> Vec<Bson> {
        values.into_iter().filter(|value| self.values.insert(value_key(value))).collect()
    }

    /// Whether a document was not found before. A document of a view may have no `_id`.
    fn is_new(&mut self, document: &Document) -> bool {
        let key = match document.get("_id") {
            Some(id) => value_key(id),
            None => value_key(&Bson::Document(document.clone())),
        };
        self.documents.insert(key)
    }
}

impl Reads {
    pub(super) async fn pull_graph_lookup(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut GraphLookupStream,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let mut size = SliceSize::new(rows_max, out);
        while !size.is_full(out) {
            let Some(row) = self.next_row(cx, context, &mut stream.input).await? else { return Ok(false) };
            let found = self.reachable(cx, context, stream, row.as_doc()).await?;
            let mut row = row.into_tree();
            stream.lookup.attach(&mut row, found.documents);
            out.push(Row::Tree(row));
        }
        Ok(true)
    }

    /// The documents that can be reached from a row.
    async fn reachable(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut GraphLookupStream,
        row: DocRef<'_>,
    ) -> Result<FoundDocuments> {
        let GraphLookupStream { scope, lookup, other, .. } = stream;
        let mut seen = Seen::default();
        let mut found = self.no_documents();
        let mut values = seen.new_values(lookup.start(row, context)?);
        let mut depth = 0;
        while !values.is_empty() && lookup.max_depth.is_none_or(|max| depth <= max) {
            let query = lookup.query(values);
            let filter = || {
                let variables = self.cluster.parse_context(cx, scope.variables());
                Filter::parse(DocRef::Tree(&query), &variables)
            };
            let step = self.find_others(cx, context, scope, other, filter, || query.clone()).await?;
            let mut next = Vec::new();
            for mut document in step.documents {
                if !seen.is_new(&document) {
                    continue;
                }
                next.extend(seen.new_values(lookup.next_values(DocRef::Tree(&document))));
                lookup.add_depth(&mut document, depth);
                found.add(Row::Tree(document), &too_much_memory)?;
            }
            values = next;
            depth += 1;
            self.cluster.yield_and_check_deadline(cx).await?;
        }
        Ok(found)
    }
}

fn too_much_memory(limit: usize) -> Error {
    Error::new(Code(40_099), format!("$graphLookup reached maximum memory consumption ({limit} bytes)"))
}
