//! The other collection of a `$lookup` or `$graphLookup`, which is read for one row or one batch of rows after the other.
//!
//! If this node can read all of its shards as one, one read view serves all rows of a batch. Otherwise each read needs a pipeline of its
//! own, which finds the shards, the views and the collections that show the catalog.

use std::sync::Arc;
use std::time::Duration;

use base::limits::{READ_VIEW_AGE_MS_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Code, Error, MonoTime, Namespace, Reservation, Result};
use bson::{Bson, Document, doc};
use cluster::retry::is_stale;
use document::DocBuf;
use document::batch::Batch;
use document::filter::Filter;
use document::pipeline::Row;
use query::execute::Output;
use query::read::ReadRequest;
use query::state::ShardState;
use replica::ReadView;
use shard::views::members::Members;
use shard::views::undecided::Footprint;

use super::context::{RouterContext, Rows};
use super::open::{Query, open};
use super::relation::Relation;
use super::scope::Scope;
use crate::route::{Kind, Request};

/// The code of [`too_many_documents`].
const TOO_MANY_DOCUMENTS: Code = Code(4_568);
/// The search for a value takes about as long as a stage for this many bytes.
const SEARCH_BYTES: usize = 128;
/// How long a read view for all rows waits for prepared transactions.
const DECISIONS_WAIT: Duration = Duration::from_millis(50);

/// A reader of the collection that a join names in `from`.
pub(super) struct OtherCollection {
    pub(super) namespace: Namespace,
    pub(super) scope: Arc<Scope>,
    /// How it is read now, and since when. `None` before the first row of a batch.
    access: Option<(MonoTime, Access)>,
}

/// How the collection is read.
enum Access {
    /// It does not exist.
    Absent,
    /// On one view of all shards, which this node leads or has leases of.
    Here(Members, ReadView<ShardState>),
    /// With a pipeline for each row.
    Elsewhere,
}

/// Documents that were found for a row, and their memory.
pub(super) struct FoundDocuments {
    /// As bytes, because trees take many times as much memory.
    pub(super) documents: Vec<DocBuf>,
    pub(super) memory: Reservation,
}

impl FoundDocuments {
    pub(super) fn new(cx: &RouterContext) -> FoundDocuments {
        FoundDocuments { documents: Vec::new(), memory: cx.eval.memory.clone() }
    }

    /// Adds a document. Fails with the error of `refused` if all of them exceed the limit of a stage's memory.
    pub(super) fn add(&mut self, row: Row, refused: &(dyn Fn(usize) -> Error + Sync)) -> Result<()> {
        let mut document = match row.with_metadata(None) {
            Row::Raw(document) => document,
            // It may be larger than a document that a client can get.
            row => DocBuf::encode(&row.into_tree())?,
        };
        self.memory.grow(size_of::<Row>() + document.bytes().len())?;
        if self.memory.used() > SORT_MEMORY_BYTES_MAX {
            return Err(refused(SORT_MEMORY_BYTES_MAX));
        }
        if self.documents.len() >= Batch::ROWS_MAX {
            document.unshare();
        }
        self.documents.push(document);
        Ok(())
    }
}

/// Reserves the memory for copying documents into a row.
pub(super) fn reserve_copy<'d>(
    cx: &RouterContext,
    documents: impl IntoIterator<Item = &'d DocBuf>,
) -> Result<Reservation> {
    let memory = cx.eval.memory.clone();
    memory.grow(documents.into_iter().map(|document| document.bytes().len()).sum())?;
    Ok(memory)
}

/// Whether a search for documents has failed because they do not fit into memory.
pub(super) fn is_too_large(error: &Error) -> bool {
    matches!(error.code, TOO_MANY_DOCUMENTS | Code::EXCEEDED_MEMORY_LIMIT)
}

/// The error for a row with more documents than fit into memory.
pub(super) fn too_many_documents(namespace: &str, limit: usize) -> Error {
    let message = format!(
        "Total size of documents in {namespace} matching pipeline's $lookup stage exceeds {limit} bytes"
    );
    Error::new(TOO_MANY_DOCUMENTS, message)
}

/// The condition that a document has one of some values.
pub(super) trait Condition: Sync {
    /// As a client would write it.
    fn text(&self, values: Vec<Bson>) -> Document;

    /// Parsed.
    fn parsed(&self, values: Vec<Bson>, cx: &RouterContext, scope: &Scope) -> Result<Filter>;
}

impl OtherCollection {
    pub(super) fn new(scope: &Arc<Scope>, name: &str) -> OtherCollection {
        OtherCollection { namespace: scope.collection(name), scope: Arc::clone(scope), access: None }
    }

    /// Releases the read view. The next row opens a new one.
    pub(super) fn release(&mut self) {
        self.access = None;
    }

    /// The documents that match a filter, as a stream that may outlast the client's request.
    pub(super) async fn stream(&self, cx: &mut RouterContext, filter: Document) -> Result<Rows> {
        let query = Query::of_stage(
            &self.scope,
            Some(&self.namespace.collection),
            vec![doc! { "$match": filter }.into()],
        );
        open(cx, &self.scope, query, None).await.map(Rows::new)
    }

    /// The documents that have one of these values, with their memory. Fails like [`too_many_documents`] above `bytes_max`.
    pub(super) async fn find(
        &mut self,
        cx: &mut RouterContext,
        condition: &dyn Condition,
        values: Vec<Bson>,
        bytes_max: usize,
    ) -> Result<(Vec<DocBuf>, Reservation)> {
        cx.admit(values.len() * SEARCH_BYTES).await;
        self.renew_access(cx).await?;
        let (mut documents, memory) = (Vec::new(), cx.eval.memory.clone());
        let keep = |documents: &mut Vec<DocBuf>, document: DocBuf| {
            let bytes = size_of::<Row>() + document.bytes().len();
            if memory.used() + bytes > bytes_max {
                return Err(too_many_documents(&self.namespace.collection, bytes_max));
            }
            documents.push(document);
            memory.grow(bytes)
        };
        match &self.access {
            Some((_, Access::Absent)) => return Ok((documents, memory)),
            Some((_, Access::Here(members, view))) => {
                let filter = Arc::new(condition.parsed(values.clone(), cx, &self.scope)?);
                let (request, shards) =
                    (Box::new(ReadRequest::new(filter, cx.eval.clone())), cx.reads.dispatcher.local());
                let outcome = match shards.executor.start_on(
                    &cx.operation,
                    members,
                    view,
                    request,
                    Output::default(),
                ) {
                    Ok(mut read) => {
                        shards
                            .executor
                            .drain(&cx.operation, members, &mut read, &mut |found| {
                                keep(&mut documents, found.document)
                            })
                            .await
                    }
                    Err(error) => Err(error),
                };
                if !outcome.as_ref().is_err_and(is_stale) {
                    cx.admit(memory.used()).await;
                    return outcome.map(|()| (documents, memory));
                }
                // A replica is damaged. A pipeline finds another one.
                self.access = None;
                documents.clear();
                memory.set(0)?;
            }
            _ => {}
        }
        let mut rows = self.stream(cx, condition.text(values)).await?;
        rows.for_each(cx, &mut |row| keep(&mut documents, row.into_docbuf()?)).await?;
        Ok((documents, memory))
    }

    /// Finds out how the collection is read. Replaces an old read view, so that the store can drop old versions.
    async fn renew_access(&mut self, cx: &mut RouterContext) -> Result<()> {
        let now = cx.reads.cluster.clock.monotonic();
        self.access.take_if(|(since, _)| now.since(*since) >= Duration::from_millis(READ_VIEW_AGE_MS_MAX));
        while self.access.is_none() {
            let access = access_of(cx, &self.namespace).await?;
            self.access = (!cx.switch_to_reserve()).then_some((now, access));
        }
        Ok(())
    }
}

async fn access_of(
    RouterContext { reads, operation, .. }: &RouterContext,
    namespace: &Namespace,
) -> Result<Access> {
    let route = match Relation::named(&reads.cluster, operation, namespace).await? {
        Relation::Collection(record) => {
            reads.dispatcher.plan(operation, Request::of_all(Kind::Join, &record))
        }
        Relation::View | Relation::Catalog => return Ok(Access::Elsewhere),
        Relation::Missing => return Ok(Access::Absent),
    };
    let mut members = match &route.targets[..] {
        [only] if !route.looks_up && only.node == Some(reads.cluster.node) => {
            Members::new(&only.source(), Some(&only.other_versions()))
        }
        _ => return Ok(Access::Elsewhere),
    };
    // A pipeline waits only for the prepared transactions that it can meet.
    let view = reads.dispatcher.local().views.view_of(operation, &mut members, Footprint::Everything);
    let Ok(view) = tokio::time::timeout(DECISIONS_WAIT, view).await else { return Ok(Access::Elsewhere) };
    match view {
        Ok(Some(view)) => Ok(Access::Here(members, view)),
        Ok(None) => Ok(Access::Absent),
        // The shard has moved or was replaced. A pipeline finds it.
        Err(error) if is_stale(&error) => Ok(Access::Elsewhere),
        Err(error) => Err(error),
    }
}
