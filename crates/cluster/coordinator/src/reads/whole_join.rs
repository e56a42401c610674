//! Lets a query that reads further collections see each transaction whole or not at all (`docs/decisions/160-whole-reads.md`).
//!
//! It opens views for as long as it runs, so it is watched and repeated as a whole. So is a search, which opens views for each page. A *long*
//! join cannot be repeated, because it has returned a batch, or writes. It takes a snapshot as a *reserve*, and checks that no transaction has
//! come between its first views and that snapshot. It reads current views, which are cheaper, until one of them has a later transaction.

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
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};

use super::relation::Relation;
use crate::dispatch::whole::is_unwatched;
use crate::dispatch::{Dispatcher, without_snapshot};
use crate::route::{Kind, Request};

/// The stages that return their results in pages.
const SEARCHES: [&str; 4] = ["$search", "$vectorSearch", "$rankFusion", "$scoreFusion"];
/// How long a shard may take to tell of its last transaction. After that, the join reads only a snapshot.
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
    /// Any write may take a document to a page that was returned already. So a long search reads only its snapshot.
    searches: bool,
}

/// Whether a pipeline has a search, also within a stage.
fn has_search(pipeline: &[Bson]) -> bool {
    pipeline.iter().filter_map(Bson::as_document).flatten().any(|(name, argument)| {
        let inner = argument.as_document().into_iter().flatten();
        let mut pipelines = inner.filter(|(field, _)| name == "$facet" || *field == "pipeline");
        SEARCHES.contains(&name.as_str())
            || pipelines.any(|(_, stages)| stages.as_array().is_some_and(|stages| has_search(stages)))
    })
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
            let message = "The query has ended, because its data may have changed, and a restart, a moved shard or a lack of disk \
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
        let (further, mut searches) = (referenced_collections(pipeline), has_search(pipeline));
        if further.is_empty() && !searches && !matches!(relation, Relation::View) || !is_unwatched(cx) {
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
                    searches |= has_search(&view.pipeline);
                    left.extend(view.dependencies());
                }
                None => collections.extend(catalog.find(&name).cloned()),
            }
        }
        ((is_join || searches)
            && !collections.is_empty()
            && catalog.cluster().version.has(Feature::HiddenSnapshots))
        .then(|| Join { dispatcher, cx, collections, writes: writes(pipeline), searches })
    }

    /// Runs the query until an attempt counts.
    pub(super) async fn run<T: Send>(&self, run: Run<'_, T>) -> Result<T> {
        let (dispatcher, cx, first) = (self.dispatcher, self.cx, &self.collections[0]);
        let readers = (first.id, if self.searches { Shape::Search } else { Shape::Join });
        if !(dispatcher.expects_overlap(readers) && self.may_take_snapshot().await) {
            let overlap = &self.watch();
            let attempt = || run(self.watched(overlap, ReadAt::Now));
            let outcome = if self.writes { None } else { Some(attempt().await) };
            let is_long = matches!(outcome, None | Some(Ok((_, true))));
            let is_settled = match (is_long, overlap.may_be_torn()) {
                (false, false) => true,
                _ if !self.may_take_snapshot().await => true,
                (true, false) => !self.searches && self.reserve(overlap).boxed().await,
                (_, true) => false,
            };
            if !dispatcher.judge(readers, !is_settled) {
                let outcome = match outcome {
                    Some(outcome) => outcome,
                    None => attempt().await.map_err(without_repetition),
                };
                return outcome.map(|(result, _)| result);
            }
        }
        let in_snapshot = async |at| {
            let overlap = self.watch();
            let (result, stays_open) = run(self.watched(&overlap, ReadAt::Time(at))).await?;
            dispatcher.judge(readers, self.searches && stays_open || overlap.may_be_torn());
            Ok(result)
        };
        let (catalog, unavailable) =
            (&dispatcher.cluster().catalog, |error| unavailable(&first.namespace, error));
        if self.writes {
            let at = Retries::of_read().run(catalog, cx, || dispatcher.snapshot_for_join(cx)).await;
            return in_snapshot(at.map_err(unavailable)?).await.map_err(without_repetition);
        }
        let attempt =
            || async { in_snapshot(dispatcher.snapshot_for_join(cx).await?).await.map_err(without_snapshot) };
        Retries::of_read().run(catalog, cx, attempt).await.map_err(unavailable)
    }

    fn watch(&self) -> Arc<Overlap> {
        self.dispatcher.watch(self.dispatcher.cluster().clock.monotonic(), Shape::Join)
    }

    fn watched(&self, overlap: &Arc<Overlap>, at: ReadAt) -> OperationContext {
        OperationContext { at, overlap: Some(Arc::clone(overlap)), ..self.cx.clone() }
    }

    async fn may_take_snapshot(&self) -> bool {
        let each = self.collections.iter().map(|record| self.dispatcher.may_take_snapshot(self.cx, record));
        !join_all(Vec::from_iter(each)).await.contains(&false)
    }

    /// Gives the join a reserve, and returns whether it has one. A count reads one key, and reports transactions like any read.
    async fn reserve(&self, overlap: &Arc<Overlap>) -> bool {
        let Ok(at) = self.dispatcher.snapshot_for_join(self.cx).await else { return false };
        let now = self.dispatcher.cluster().clock.monotonic();
        let deadline = Some(now + self.cx.at_most(PROBE_WAIT, now));
        let watched = self.watched(overlap, ReadAt::Time(Arc::clone(&at)));
        let cx = &OperationContext { deadline, offload: Offload::default(), ..watched };
        let ask = async |record: &Arc<CollectionRecord>| {
            let (namespace, read) = (record.namespace.clone(), ReadSpec::default());
            let count = Operation::Count(CountCommand { namespace, read });
            let targets = self.dispatcher.plan(cx, Request::of_all(Kind::Summary, record)).targets;
            self.dispatcher.send(cx, Kind::Summary, targets, &|_| count.clone()).await.is_ok()
        };
        let have_answered =
            !join_all(Vec::from_iter(self.collections.iter().map(ask))).await.contains(&false);
        (have_answered && !overlap.has_changed()).then(|| overlap.set_reserve(at)).is_some()
    }
}
