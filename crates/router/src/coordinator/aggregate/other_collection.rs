//! The other collection of a `$lookup` or `$graphLookup`, which is read for one row or one batch of rows after the other.
//!
//! If this node leads its only shard, one read view serves all rows of a batch. Otherwise each read needs a pipeline of its
//! own, which finds the shards, the views and the collections that show the catalog.

use std::sync::Arc;
use std::time::Duration;

use base::limits::{DOCUMENT_INTERNAL_BYTES_MAX, READ_VIEW_AGE_MS_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Code, Error, MonoTime, Namespace, Reservation, Result};
use bson::{Bson, Document};
use document::filter::Filter;
use document::pipeline::Row;
use document::{DocBuf, EvalContext};
use query::execute::{Progress, Slice};
use query::read::ReadRequest;
use query::state::ShardState;
use storage::View;

use super::open::{PipelineInput, PipelineScope};
use crate::OperationContext;
use crate::cluster::resolve::sole_place;
use crate::cluster::retry::is_stale;
use crate::command::buckets::is_buckets;
use crate::command::config_database::is_catalog_view;
use crate::coordinator::reads::Reads;
use crate::shard_service::undecided::Footprint;

/// How long a read view for all rows waits for prepared transactions.
const DECISIONS_WAIT: Duration = Duration::from_millis(50);

/// See the module's comment.
pub(super) struct OtherCollection {
    pub(super) namespace: Namespace,
    /// How it is read now, and since when. `None` before the first row of a batch.
    access: Option<(MonoTime, Access)>,
}

/// How the collection is read.
enum Access {
    /// It does not exist.
    Absent,
    /// On a view of the only shard, which this node leads.
    Here { shard: base::ShardId, view: Arc<dyn View>, state: Arc<ShardState> },
    /// With a pipeline for each row.
    Elsewhere,
}

/// Documents that were found for a row, and their memory.
pub(super) struct FoundDocuments {
    pub(super) documents: Vec<Document>,
    pub(super) memory: Reservation,
}

impl FoundDocuments {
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
    Error::new(Code(4_568), message)
}

impl OtherCollection {
    pub(super) fn new(namespace: Namespace) -> OtherCollection {
        OtherCollection { namespace, access: None }
    }

    /// Releases the read view. The next row opens a new one.
    pub(super) fn release(&mut self) {
        self.access = None;
    }
}

impl Reads {
    /// Nothing, with the node's memory budget.
    pub(super) fn no_documents(&self) -> FoundDocuments {
        FoundDocuments { documents: Vec::new(), memory: self.cluster.memory.reservation() }
    }

    /// The documents of another collection that match a condition, which is given in both forms.
    pub(super) async fn find_others(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        scope: &Arc<PipelineScope>,
        other: &mut OtherCollection,
        filter: impl FnOnce() -> Result<Filter> + Send,
        query: impl FnOnce() -> Document + Send,
    ) -> Result<FoundDocuments> {
        let (mut found, name) = (self.no_documents(), other.namespace.collection.clone());
        let keep = |row| found.add(row, &|limit| too_many_documents(&name, limit));
        self.visit_others(cx, context, (scope, other), (), (|()| filter(), |()| query()), keep).await?;
        Ok(found)
    }

    /// Passes the documents of another collection that match a condition to `keep`. One of the two functions makes the condition of
    /// its `operand`: parsed, or as a document.
    pub(super) async fn visit_others<T: Send>(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        (scope, other): (&Arc<PipelineScope>, &mut OtherCollection),
        operand: T,
        (filter, query): (impl FnOnce(T) -> Result<Filter> + Send, impl FnOnce(T) -> Document + Send),
        mut keep: impl FnMut(Row) -> Result<()> + Send,
    ) -> Result<()> {
        self.renew_access(cx, other).await?;
        let (shard, view, state) = match &other.access {
            Some((_, Access::Here { shard, view, state })) => (*shard, view, state),
            Some((_, Access::Absent)) => return Ok(()),
            _ => {
                let stages = vec![Bson::Document(bson::doc! { "$match": query(operand) })];
                let input = PipelineInput::of_stage(Some(other.namespace.clone()));
                let rows = self.open(cx, context, scope, input, stages).await?;
                return self.pull_all(cx, context, rows, keep).await;
            }
        };
        let request = Box::new(ReadRequest::new(Arc::new(filter(operand)?), context.clone()));
        let mut executor = self.shards.executor(shard, Arc::clone(view), state, request)?;
        self.shards.counters.count_plan(cx, executor.plan());
        let slice =
            Slice { bytes_max: DOCUMENT_INTERNAL_BYTES_MAX, ..Slice::examining(Slice::EXAMINED_DEFAULT) };
        let mut slice_of_found = Vec::<DocBuf>::new();
        loop {
            let outcome = executor.next_batch(&slice, &mut slice_of_found);
            self.shards.counters.count_slice(cx, &mut executor);
            let progress = self.cluster.step(shard, outcome)?;
            for document in slice_of_found.drain(..) {
                keep(Row::Raw(document))?;
            }
            if progress == Progress::Done {
                return Ok(());
            }
            self.cluster.yield_and_check_deadline(cx).await?;
        }
    }

    /// All results of a pipeline.
    pub(super) async fn run_pipeline(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        scope: &Arc<PipelineScope>,
        collection: Option<Namespace>,
        stages: Vec<Bson>,
    ) -> Result<FoundDocuments> {
        let name = collection.as_ref().map_or_else(String::new, |namespace| namespace.collection.clone());
        let input = PipelineInput::of_stage(collection);
        let rows = self.open(cx, context, scope, input, stages).await?;
        let mut found = self.no_documents();
        let refused = |limit| too_many_documents(&name, limit);
        self.pull_all(cx, context, rows, |row| found.add(row, &refused)).await?;
        Ok(found)
    }

    /// Finds out how the collection is read. Replaces an old read view, so that the store can drop old versions.
    async fn renew_access(&self, cx: &OperationContext, other: &mut OtherCollection) -> Result<()> {
        let now = self.cluster.clock.monotonic();
        let age_max = Duration::from_millis(READ_VIEW_AGE_MS_MAX);
        if other.access.as_ref().is_some_and(|(since, _)| now.since(*since) < age_max) {
            return Ok(());
        }
        other.access = None;
        let access = self.access_of(cx, &other.namespace).await?;
        other.access = Some((now, access));
        Ok(())
    }

    async fn access_of(&self, cx: &OperationContext, namespace: &Namespace) -> Result<Access> {
        if is_catalog_view(namespace) {
            return Ok(Access::Elsewhere);
        }
        let Some(record) = self.cluster.collection_for(cx, namespace).await? else {
            let is_view = self.cluster.catalog_for(cx).view(namespace).is_some() || is_buckets(namespace);
            return Ok(if is_view { Access::Elsewhere } else { Access::Absent });
        };
        let Some(place) = sole_place(&record).filter(|place| self.cluster.leads(place)) else {
            return Ok(Access::Elsewhere);
        };
        // A pipeline waits only for the prepared transactions that it can meet.
        let view = self.shards.view(cx, &place, Footprint::Everything);
        let Ok(view) = tokio::time::timeout(DECISIONS_WAIT, view).await else { return Ok(Access::Elsewhere) };
        match view {
            Ok(Some((view, state))) => Ok(Access::Here { shard: place.shard, view, state }),
            Ok(None) => Ok(Access::Absent),
            // The shard has moved or was replaced. A pipeline finds it.
            Err(error) if is_stale(&error) => Ok(Access::Elsewhere),
            Err(error) => Err(error),
        }
    }
}
