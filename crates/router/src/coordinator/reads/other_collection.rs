//! The other collection of a `$lookup` or `$graphLookup`, which is read for one row or one batch of rows after the other.
//!
//! If this node leads its only shard, one read view serves all rows of a batch. Otherwise each read needs a pipeline of its
//! own, which finds the shards, the views and the collections that show the catalog.

use std::sync::Arc;
use std::time::Duration;

use base::limits::{READ_VIEW_AGE_MS_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Code, Error, MonoTime, Namespace, Reservation, Result};
use bson::{Bson, Document, doc};
use document::filter::Filter;
use document::pipeline::Row;
use query::execute::Output;
use query::read::ReadRequest;
use query::state::ShardState;
use replica::ReadView;

use super::context::{RouterContext, Rows};
use super::open::{Query, open};
use super::relation::Relation;
use super::scope::Scope;
use crate::cluster::resolve::sole_place;
use crate::cluster::retry::is_stale;
use crate::shard_service::members::Members;
use crate::shard_service::undecided::Footprint;

/// The code of [`too_many_documents`].
pub(super) const TOO_MANY_DOCUMENTS: Code = Code(4_568);
/// How long a read view for all rows waits for prepared transactions.
const DECISIONS_WAIT: Duration = Duration::from_millis(50);

/// See the module's comment.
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
    /// On a view of the only shard, which this node leads.
    Here(Members, ReadView<ShardState>),
    /// With a pipeline for each row.
    Elsewhere,
}

/// Documents that were found for a row, and their memory.
pub(super) struct FoundDocuments {
    pub(super) documents: Vec<Document>,
    pub(super) memory: Reservation,
}

impl FoundDocuments {
    pub(super) fn new(cx: &RouterContext) -> FoundDocuments {
        FoundDocuments { documents: Vec::new(), memory: cx.eval.memory.clone() }
    }

    /// The same documents, with their own memory.
    pub(super) fn copy(&self) -> Result<FoundDocuments> {
        let memory = self.memory.clone();
        memory.grow(self.memory.used())?;
        Ok(FoundDocuments { documents: self.documents.clone(), memory })
    }

    /// Adds a document. Fails with `code` if all of them exceed the limit of a stage's memory.
    pub(super) fn add(&mut self, row: Row, refused: &(dyn Fn(usize) -> Error + Sync)) -> Result<()> {
        self.memory.grow(row.memory_bytes())?;
        if self.memory.used() > SORT_MEMORY_BYTES_MAX {
            return Err(refused(SORT_MEMORY_BYTES_MAX));
        }
        self.documents.push(row.into_tree());
        Ok(())
    }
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

    /// Passes the documents that have one of these values to `keep`.
    pub(super) async fn visit(
        &mut self,
        cx: &mut RouterContext,
        condition: &dyn Condition,
        values: Vec<Bson>,
        keep: &mut (dyn FnMut(Row) -> Result<()> + Send),
    ) -> Result<()> {
        self.renew_access(cx).await?;
        let (members, view) = match &self.access {
            Some((_, Access::Here(members, view))) => (members, view),
            Some((_, Access::Absent)) => return Ok(()),
            _ => return self.stream(cx, condition.text(values)).await?.for_each(cx, keep).await,
        };
        let request =
            Box::new(ReadRequest::new(Arc::new(condition.parsed(values, cx, &self.scope)?), cx.eval.clone()));
        let mut read = cx.reads.shards.start_on(&cx.operation, members, view, request, Output::default())?;
        cx.reads
            .shards
            .drain(&cx.operation, members, &mut read, &mut |found| keep(Row::Raw(found.document)))
            .await
    }

    /// Finds out how the collection is read. Replaces an old read view, so that the store can drop old versions.
    async fn renew_access(&mut self, cx: &RouterContext) -> Result<()> {
        let now = cx.reads.cluster.clock.monotonic();
        self.access.take_if(|(since, _)| now.since(*since) >= Duration::from_millis(READ_VIEW_AGE_MS_MAX));
        if self.access.is_none() {
            self.access = Some((now, access_of(cx, &self.namespace).await?));
        }
        Ok(())
    }
}

async fn access_of(
    RouterContext { reads, operation, .. }: &RouterContext,
    namespace: &Namespace,
) -> Result<Access> {
    let place = match Relation::named(&reads.cluster, operation, namespace).await? {
        Relation::Collection(record) => sole_place(&record).filter(|place| reads.cluster.leads(place)),
        Relation::View | Relation::Catalog => None,
        Relation::Missing => return Ok(Access::Absent),
    };
    let Some(place) = place else { return Ok(Access::Elsewhere) };
    // A pipeline waits only for the prepared transactions that it can meet.
    let view = reads.shards.view(operation, &place, Footprint::Everything);
    let Ok(view) = tokio::time::timeout(DECISIONS_WAIT, view).await else { return Ok(Access::Elsewhere) };
    match view {
        Ok(Some(view)) => Ok(Access::Here(Members::new(&place, None), view)),
        Ok(None) => Ok(Access::Absent),
        // The shard has moved or was replaced. A pipeline finds it.
        Err(error) if is_stale(&error) => Ok(Access::Elsewhere),
        Err(error) => Err(error),
    }
}
