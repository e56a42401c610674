//! `$graphLookup`: finds the documents of another collection that can be reached from each row.
//!
//! The search is breadth-first: each step finds all documents that the values of the last step lead to. Always holds: a
//! document is found once for each row, at its least depth, and no value is looked up twice.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::DocRef;
use document::batch::Batch;
use document::filter::Filter;
use document::pipeline::operator::{Flow, NextBatch, Operator, Tree};
use document::pipeline::{GraphLookup, Row, value_key};

use super::context::{RouterContext, Rows};
use super::other_collection::{Condition, FoundDocuments, OtherCollection, too_many_documents};
use super::scope::Scope;

/// See the module's comment.
pub(super) struct GraphSearch {
    input: Rows,
    lookup: GraphLookup,
    other: OtherCollection,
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

impl Operator<RouterContext> for GraphSearch {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, wanted: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let mut batch = Batch::default();
            while batch.len() < wanted && !batch.is_full() {
                let Some(row) = self.input.next(cx).await? else { return Ok((batch, Flow::Done)) };
                let (found, mut row) = (self.reachable(cx, row.as_doc()).await?, row.into_tree());
                self.lookup.attach(&mut row, found.documents);
                batch.push(Row::Tree(row));
            }
            Ok((batch, Flow::More))
        })
    }

    fn suspend(&mut self) {
        self.other.release();
        self.input.suspend();
    }
}

impl Condition for GraphLookup {
    fn text(&self, values: Vec<Bson>) -> Document {
        self.query(values)
    }

    fn parsed(&self, values: Vec<Bson>, cx: &RouterContext, scope: &Scope) -> Result<Filter> {
        Filter::parse(DocRef::Tree(&self.query(values)), &cx.for_parsing(scope.variables()))
    }
}

impl GraphSearch {
    pub(super) fn tree(
        input: Tree<RouterContext>,
        scope: &Arc<Scope>,
        lookup: GraphLookup,
    ) -> Tree<RouterContext> {
        Box::new(GraphSearch {
            input: Rows::new(input),
            other: OtherCollection::new(scope, &lookup.from),
            lookup,
        })
    }

    /// The documents that can be reached from a row.
    async fn reachable(&mut self, cx: &mut RouterContext, row: DocRef<'_>) -> Result<FoundDocuments> {
        let (lookup, mut seen, mut found) = (&self.lookup, Seen::default(), FoundDocuments::new(cx));
        let mut values = seen.new_values(lookup.start(row, &cx.eval)?);
        let mut depth = 0;
        while !values.is_empty() && lookup.max_depth.is_none_or(|max| depth <= max) {
            let mut step = FoundDocuments::new(cx);
            let mut keep = |row| step.add(row, &|limit| too_many_documents(&lookup.from, limit));
            self.other.visit(cx, lookup, values, &mut keep).await?;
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
            cx.reads.cluster.yield_and_check_deadline(&cx.operation).await?;
        }
        Ok(found)
    }
}

fn too_much_memory(limit: usize) -> Error {
    Error::new(Code(40_099), format!("$graphLookup reached maximum memory consumption ({limit} bytes)"))
}
