//! Lets a query that reads further collections see each transaction whole or not at all (`docs/decisions/160-whole-reads.md`).
//!
//! It opens views for as long as it runs, so it is watched and repeated as a whole. That is impossible after its first batch, and if it
//! writes. Such a query reads a snapshot if its collections have had a transaction lately. Otherwise it fails if one comes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, Namespace, Result};
use bson::Bson;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{CountCommand, ReadSpec};
use cluster::context::offload::Offload;
use cluster::context::overlap::{Overlap, Shape};
use cluster::context::read_time::ReadAt;
use cluster::peer::Operation;
use cluster::retry::{Retries, unavailable};
use document::pipeline::referenced_collections;
use futures::future::{BoxFuture, join_all};

use super::relation::Relation;
use crate::dispatch::whole::is_unwatched;
use crate::dispatch::{Dispatcher, without_snapshot};
use crate::route::{Kind, Request};

/// After a transaction, a collection is expected to have further ones for this long.
const LATELY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a shard may take to tell of its last transaction.
const PROBE_WAIT: Duration = Duration::from_secs(1);

/// One attempt at a query, and whether it has left a cursor open.
pub(super) type Run<'a, T> = &'a (dyn Fn(OperationContext) -> BoxFuture<'a, Result<(T, bool)>> + Sync);

/// A query with further collections, in its own stages or in those of a view.
pub(super) struct Join<'a> {
    dispatcher: &'a Dispatcher,
    cx: &'a OperationContext,
    /// At least one. The first is that of the input, if it exists.
    collections: Vec<Arc<CollectionRecord>>,
    writes: bool,
}

/// Whether a pipeline ends with a stage that writes.
pub(super) fn writes(pipeline: &[Bson]) -> bool {
    let last = pipeline.last().and_then(Bson::as_document);
    last.is_some_and(|stage| stage.contains_key("$out") || stage.contains_key("$merge"))
}

/// The error of a join that cannot be repeated. Its client knows of no snapshot.
pub(super) fn without_repetition(error: Error) -> Error {
    match error.code {
        Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD => {
            let message = "The query has ended, because it might show a part of a transaction: a reshard, a restart or a lack of disk \
                           space has ended the snapshot that it was reading. Repeat the query";
            Error::new(Code::QUERY_PLAN_KILLED, message)
        }
        _ => error,
    }
}

impl<'a> Join<'a> {
    /// `None` for other queries, and if the query needs no watching.
    pub(super) fn of(
        dispatcher: &'a Dispatcher,
        cx: &'a OperationContext,
        (namespace, relation): (&Namespace, &Relation),
        pipeline: &[Bson],
    ) -> Option<Join<'a>> {
        let further = referenced_collections(pipeline);
        if further.is_empty() && !matches!(relation, Relation::View) || !is_unwatched(cx) {
            return None;
        }
        let named =
            |name: &&str| Namespace { database: namespace.database.clone(), collection: (*name).to_owned() };
        let mut left = Vec::from_iter(further.iter().map(named).chain([namespace.clone()]));
        let (catalog, mut is_join) = (dispatcher.cluster().catalog.copy(), !further.is_empty());
        let (mut seen, mut collections) = (BTreeSet::new(), Vec::new());
        while let Some(name) = left.pop() {
            match catalog.view(&name) {
                _ if !seen.insert(name.collection.clone()) => {}
                Some(view) => {
                    is_join |= view.dependencies().nth(1).is_some();
                    left.extend(view.dependencies());
                }
                None => collections.extend(catalog.find(&name).cloned()),
            }
        }
        (is_join && !collections.is_empty() && catalog.cluster().version.has(Feature::HiddenSnapshots))
            .then(|| Join { dispatcher, cx, collections, writes: writes(pipeline) })
    }

    /// Runs the query until an attempt counts.
    pub(super) async fn run<T: Send>(&self, run: Run<'_, T>) -> Result<T> {
        let (dispatcher, first) = (self.dispatcher, &self.collections[0]);
        let readers = (first.id, Shape::Join);
        if !dispatcher.expects_overlap(self.cx, readers) {
            let overlap = dispatcher.watch(Shape::Join);
            if !self.writes {
                let outcome = run(self.watched(&overlap, ReadAt::Now)).await;
                let stays_open = matches!(outcome, Ok((_, true)));
                let is_at_risk = stays_open && self.probe(&overlap).await;
                if !dispatcher.judge(readers, is_at_risk || overlap.may_be_torn()) {
                    overlap.make_final();
                    return outcome.map(|(result, _)| result);
                }
            } else if !self.probe(&overlap).await {
                overlap.make_final();
                return run(self.watched(&overlap, ReadAt::Now)).await.map(|(result, _)| result);
            }
        }
        let (catalog, cx) = (&dispatcher.cluster().catalog, self.cx);
        let in_snapshot = async |at| {
            let overlap = dispatcher.watch(Shape::Join);
            let (result, stays_open) = run(self.watched(&overlap, at)).await?;
            let is_long = stays_open || self.writes;
            dispatcher.judge(readers, is_long && self.has_transactions(&overlap) || overlap.may_be_torn());
            Ok(result)
        };
        let unavailable = |error| unavailable(&first.namespace, error);
        if self.writes {
            let at = Retries::of_read().run(catalog, cx, || dispatcher.snapshot_for_join(cx)).await;
            return in_snapshot(at.map_err(unavailable)?).await.map_err(without_repetition);
        }
        let attempt =
            || async { in_snapshot(dispatcher.snapshot_for_join(cx).await?).await.map_err(without_snapshot) };
        Retries::of_read().run(catalog, cx, attempt).await.map_err(unavailable)
    }

    fn watched(&self, overlap: &Arc<Overlap>, at: ReadAt) -> OperationContext {
        OperationContext { at, overlap: Some(Arc::clone(overlap)), ..self.cx.clone() }
    }

    fn has_transactions(&self, overlap: &Overlap) -> bool {
        overlap
            .last_commit()
            .is_some_and(|last| self.dispatcher.cluster().clock.monotonic().since(last) < LATELY)
    }

    /// Whether any shard of the collections has had a transaction lately. A count reads one key, and reports that like any read.
    async fn probe(&self, overlap: &Arc<Overlap>) -> bool {
        if self.has_transactions(overlap) {
            return true;
        }
        let now = self.dispatcher.cluster().clock.monotonic();
        let deadline = Some(now + self.cx.at_most(PROBE_WAIT, now));
        let cx =
            &OperationContext { deadline, offload: Offload::default(), ..self.watched(overlap, ReadAt::Now) };
        let ask = async |record: &Arc<CollectionRecord>| {
            let count = |_| {
                Operation::Count(CountCommand {
                    namespace: record.namespace.clone(),
                    read: ReadSpec::default(),
                })
            };
            let targets = self.dispatcher.plan(cx, Request::of_all(Kind::Summary, record)).targets;
            // A shard that does not answer may not be needed. If it is, its views are watched too.
            let _ = self.dispatcher.send(cx, Kind::Summary, targets, &count).await;
        };
        join_all(Vec::from_iter(self.collections.iter().map(ask))).await;
        self.has_transactions(overlap)
    }
}
