//! Runs routes: looks keys up, sends the requests, takes detours after refusals, and repeats what must be repeated.
//!
//! An attempt at an operation is [`Dispatcher::route`], [`Dispatcher::send`] and [`Dispatcher::next`]. Attempts that fail as stale are
//! repeated by `Retries::run`. Always holds:
//! - Every operation for a shard passes through here. No other module of the coordinator has the `ShardClient`.
//! - A result for one unique key is linearizable (`docs/decisions/070-checking-unique-keys.md`).

mod calls;
mod guesses;
pub(crate) mod held_cursors;
mod lookup;
pub(crate) mod observed;
mod topology;
pub(crate) mod whole;

use std::sync::Arc;

use base::versions::Feature;
use base::{Code, Error, MonoTime, Namespace, NodeId, Result};
use catalog::{Catalog, CollectionRecord, ShardPlacement};
use cluster::command::ReadSpec;
use cluster::command::buckets::check_not_buckets;
use cluster::context::read_time::ReadAt;
use cluster::peer::{Intent, Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{Retries, aborts_transaction, graver, unavailable};
use cluster::{Cluster, OperationContext, ShardHandle};
use futures::FutureExt;
use futures::future::BoxFuture;
use replica::bugs::Bug;
use shard::client::{LeasedRead, ShardClient};

use self::guesses::Guesses;
pub(crate) use self::lookup::Located;
use self::observed::{Moment, Observed};
pub(crate) use self::topology::Live;
use crate::read_times::{Purpose, ReadTimes};
use crate::route::placement_key::{count_refusal, needs_all_shards};
use crate::route::{Kind, Next, Request, Route, RouteTarget, plan};

/// Takes operations to their shards.
pub struct Dispatcher {
    client: Arc<ShardClient>,
    read_times: Arc<ReadTimes>,
    /// The complete tables of the key directory that have answered, by their directory shards and indexes.
    tables: Observed<(base::ShardId, base::IndexId), base::RequestId>,
    guesses: Guesses,
    scores: whole::Scores,
    held_cursors: held_cursors::HeldCursors,
}

/// A route that is ready to be sent.
pub(crate) struct Routed {
    pub(crate) route: Route,
    /// The lookup that has chosen its shards.
    pub(crate) located: Option<Box<Located>>,
    began: Moment,
    /// A time before that lookup, and before any request.
    pub(crate) since: MonoTime,
    /// Whether its only target is where the key was last found. Nothing but a document counts then.
    pub(crate) is_guess: bool,
}

/// What the shards of a target have replied.
pub(crate) struct Reply {
    pub(crate) target: RouteTarget,
    pub(crate) node: NodeId,
    pub(crate) reply: OperationReply,
}

/// The operation for each target, given their number.
pub(crate) type MakeOperation<'a> = &'a (dyn Fn(usize) -> Operation + Sync);

impl Dispatcher {
    pub(crate) fn new(client: &Arc<ShardClient>, read_times: &Arc<ReadTimes>) -> Dispatcher {
        Dispatcher {
            client: Arc::clone(client),
            read_times: Arc::clone(read_times),
            tables: Observed::default(),
            guesses: Guesses::default(),
            scores: whole::Scores::default(),
            held_cursors: Arc::default(),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        self.client.cluster()
    }

    /// See [`ShardClient::await_pairs`].
    pub(crate) fn await_pairs<'a>(
        &'a self,
        cx: &'a OperationContext,
        patience: std::time::Duration,
        select: &'a (dyn Fn(&Catalog) -> Vec<base::ShardId> + Sync),
    ) -> BoxFuture<'a, Result<()>> {
        self.client.await_pairs(cx, patience, select)
    }

    /// What this node knows now.
    pub(crate) fn topology<'a>(&'a self, cx: &'a OperationContext) -> Live<'a> {
        Live { client: &self.client, cx }
    }

    /// The node to which a call for a shard's primary would go. `here` is this node's replica of the shard.
    pub fn primary_node(&self, shard: &ShardPlacement, here: Option<&ShardHandle>) -> Option<NodeId> {
        self.client.primary_node(shard, here)
    }

    /// The name of the node that reports show as a shard's primary.
    pub(crate) fn likely_primary(&self, catalog: &Catalog, shard: &ShardPlacement) -> String {
        self.client.likely_primary(catalog, shard)
    }

    /// Forgets what is known of shards that were dropped.
    pub(crate) fn forget_dropped(&self) {
        self.client.forget_dropped();
    }

    /// Gives the ties of sorted reads an order, which all shards follow.
    #[inline]
    pub(crate) fn order_ties<'r>(
        &self,
        reads: impl IntoIterator<Item = &'r mut ReadSpec>,
        record: &CollectionRecord,
    ) {
        for read in reads {
            if read.sort.is_some() && self.cluster().catalog.has(Feature::TieOrder) {
                read.order_ties(record);
            }
        }
    }

    /// The route of a request without the key directory. It counts towards the next request for leases.
    pub(crate) fn plan(&self, cx: &OperationContext, request: Request) -> Route {
        let route = plan(request, &self.topology(cx));
        if route.wants_leases && !route.looks_up {
            let has_one_shard = matches!(&route.targets[..], [only] if only.others.is_empty());
            let read = match route.kind {
                Kind::Search => LeasedRead::Search,
                Kind::Find | Kind::Summary if has_one_shard => LeasedRead::OfOneShard,
                _ => LeasedRead::OfManyShards,
            };
            self.client.want_leases(&route.record, read);
        }
        route
    }

    /// Gets the leases with which an export reads this node's own replicas, if its route can use them.
    pub(crate) async fn prepare_export(&self, cx: &OperationContext, record: &Arc<CollectionRecord>) {
        if plan(Request::of_all(Kind::Find, record), &self.topology(cx)).wants_leases {
            self.client.lease_for_export(record).await;
        }
    }

    /// The route of a request, after a lookup if that pays.
    pub(crate) async fn route(&self, cx: &OperationContext, request: Request) -> Routed {
        if request.is_spread {
            count_refusal(cx);
        }
        let (began, since) = (self.tables.now(), self.cluster().clock.monotonic());
        let mut routed =
            Routed { route: self.plan(cx, request), located: None, began, since, is_guess: false };
        let route = &mut routed.route;
        let keys = route.keys.as_ref().filter(|_| route.may_guess);
        if let Some(position) = keys.and_then(|keys| self.guesses.get(&route.record, keys)) {
            let request = Request::of_shards(route.kind, vec![ShardRef::at(&route.record, position)]);
            (route.targets, routed.is_guess) = (self.plan(cx, request).targets, true);
            return routed;
        }
        if route.looks_up && !self.has_former_shards(cx, &route.record) {
            routed.located = self.look_up(cx, route, Intent::Read).await;
        }
        let Some(located) = &routed.located else { return routed };
        cx.overlap.as_ref().inspect(|overlap| overlap.note_lookup());
        // A table that was built during a long join lacks the keys that transactions have deleted since its beginning.
        let is_long = cx.at.chosen().is_none() && cx.overlap.as_ref().is_some_and(|join| join.has_reserve());
        let shards = match &located.shards[..] {
            _ if is_long && located.locations().any(Vec::is_empty) => return routed,
            [] if route.is_by_unique_key() => vec![located.any_shard()],
            [] => return routed,
            listed => listed.to_vec(),
        };
        route.targets = self.plan(cx, Request::of_shards(route.kind, shards)).targets;
        routed
    }

    /// Whether a snapshot reads shards that a reshard has replaced. They have no key directory.
    fn has_former_shards(&self, cx: &OperationContext, record: &CollectionRecord) -> bool {
        let is_later = |now: &Arc<CollectionRecord>| now.shard_map.epoch > record.shard_map.epoch;
        cx.at.chosen().is_some_and(|at| at.writes.is_none())
            && self.cluster().catalog.copy().collection(record.id).is_some_and(is_later)
    }

    /// Remembers where the document of a route was found, or that it was not.
    pub(crate) fn note_place(&self, route: &Route, shard: Option<&ShardRef>) {
        if let Some(keys) = route.keys.as_ref().filter(|_| route.may_guess) {
            self.guesses.set(&route.record, keys, shard.and_then(ShardRef::position));
        }
    }

    /// One attempt at an operation in each target. The replies are in the order of the targets, except after detours. If several
    /// fail, returns the gravest error.
    pub(crate) fn send<'a>(
        &'a self,
        cx: &'a OperationContext,
        kind: Kind,
        mut targets: Vec<RouteTarget>,
        operation: MakeOperation<'a>,
    ) -> BoxFuture<'a, Result<Vec<Reply>>> {
        Box::pin(async move {
            let mut replies = Vec::with_capacity(targets.len());
            while !targets.is_empty() {
                let operations = std::iter::repeat_n(operation(replies.len() + targets.len()), targets.len());
                let calls = targets
                    .iter()
                    .zip(operations)
                    .map(|(target, operation)| target.call(operation))
                    .collect();
                let (answers, mut failed) = (self.call_each(cx, calls).await, None);
                for (target, answer) in std::mem::take(&mut targets).into_iter().zip(answers) {
                    match answer {
                        Ok((node, reply)) => {
                            replies.push(Reply { target, node, reply: RouteTarget::unwrap_reply(reply) })
                        }
                        Err(error) => match self.detour(cx, &target, kind, &error) {
                            // These are all shards, also those that have replied.
                            Some(instead) if needs_all_shards(&error) => {
                                (targets, replies) = (instead, Vec::new());
                                break;
                            }
                            Some(instead) => targets.extend(instead),
                            None => failed = Some(graver(failed, error)),
                        },
                    }
                }
                failed.map_or(Ok(()), Err)?;
            }
            Ok(replies)
        })
    }

    /// The targets to try at once after one has failed with this error.
    pub(crate) fn detour(
        &self,
        cx: &OperationContext,
        target: &RouteTarget,
        kind: Kind,
        error: &Error,
    ) -> Option<Vec<RouteTarget>> {
        if needs_all_shards(error) {
            count_refusal(cx);
        }
        Some(self.plan(cx, target.detour(kind, error)?).targets)
    }

    /// A route that needs neither a lookup nor a second look at its result.
    pub(crate) fn without_keys(&self, cx: &OperationContext, kind: Kind, shards: Vec<ShardRef>) -> Routed {
        Routed {
            route: self.plan(cx, Request::of_shards(kind, shards)),
            located: None,
            began: Moment::default(),
            since: self.cluster().clock.monotonic(),
            is_guess: false,
        }
    }

    /// What follows if the targets have `found` this many documents. Never [`Next::LookUp`], which it does itself.
    pub(crate) async fn next(&self, cx: &OperationContext, routed: &Routed, found: Option<usize>) -> Next {
        let Routed { route, located, began, .. } = routed;
        let is_confirmed = match route.next(located.as_deref().map(Located::listed), found) {
            Next::Snapshot if self.cluster().host.has_bug(Bug::MovingKeyNotRepeated) => true,
            Next::LookUp => match located {
                Some(located) => self.is_unchanged(cx, located).await,
                None => self.has_not_moved(cx, route, *began, found).await,
            },
            next => return next,
        };
        match is_confirmed {
            true => Next::Done,
            false if route.is_for_one_document() => Next::Snapshot,
            false => Next::AllShards,
        }
    }

    /// One attempt at a read whose shards reply once, with all that must follow.
    pub(crate) async fn scatter(
        &self,
        cx: &OperationContext,
        request: Request,
        operation: MakeOperation<'_>,
    ) -> Result<Vec<Reply>> {
        let mut routed = self.route(cx, request).await;
        let (kind, record) = (routed.route.kind, Arc::clone(&routed.route.record));
        let replies = self.send(cx, kind, std::mem::take(&mut routed.route.targets), operation).await?;
        let count = |reply: &Reply| match reply.reply {
            OperationReply::Count(count) => usize::try_from(count).ok(),
            _ => None,
        };
        let cx = &match self.next(cx, &routed, replies.iter().map(count).sum()).await {
            Next::Snapshot => OperationContext { at: self.snapshot(cx, &record).await?, ..cx.clone() },
            Next::AllShards => cx.clone(),
            Next::Done | Next::LookUp => return Ok(replies),
        };
        let targets = self.plan(cx, Request::of_all(kind, &record)).targets;
        self.send(cx, kind, targets, operation).await.map_err(without_snapshot)
    }

    /// A snapshot of one collection, of which the client knows nothing. Fails as stale if there is none right now.
    pub(crate) async fn snapshot(&self, cx: &OperationContext, record: &CollectionRecord) -> Result<ReadAt> {
        self.read_times
            .choose(cx, Purpose::Operation(record))
            .boxed()
            .await
            .map(ReadAt::Time)
            .map_err(without_snapshot)
    }

    /// Attempts a read of the collection with a name until it succeeds. `None` if there is no such collection.
    pub(crate) async fn on_collection<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        attempt: impl Fn(Arc<CollectionRecord>) -> F + Sync,
    ) -> Result<Option<T>> {
        let (cluster, attempt) = (self.cluster(), &attempt);
        let attempt = || async move {
            let Some(record) = cluster.names.collection_for(cx, namespace).await? else { return Ok(None) };
            let error = match attempt(Arc::clone(&record)).await {
                Ok(done) => return Ok(Some(done)),
                Err(error) => error,
            };
            cluster.names.after_refusal(cx, &record, &error).boxed().await;
            Err(error)
        };
        Retries::of_read()
            .run(&cluster.catalog, cx, attempt)
            .await
            .map_err(|error| unavailable(namespace, error))
    }

    /// Executes an operation in each shard of a collection. Without a collection, returns this node's own reply.
    pub(crate) fn broadcast<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        operation: Operation,
    ) -> BoxFuture<'a, Result<(OperationReply, Vec<Reply>)>> {
        Box::pin(async move {
            let each = &|_| operation.clone();
            let attempt = |record| self.scatter(cx, Request::of_all(Kind::Each, &record), each);
            let mut replies = self.on_collection(cx, namespace, attempt).await?.unwrap_or_default();
            match replies.is_empty() {
                true => Ok((self.without_collection(cx, namespace, operation.clone()).await?, replies)),
                false => Ok((replies.remove(0).reply, replies)),
            }
        })
    }

    /// This node's own reply for a collection that does not exist. Fails with `CommandNotSupportedOnView` (166) for a view.
    pub(crate) async fn without_collection(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        operation: Operation,
    ) -> Result<OperationReply> {
        self.cluster().names.catalog_for(cx).check_no_view(namespace)?;
        check_not_buckets(namespace)?;
        self.local().execute(cx, None, None, operation).await
    }
}

/// The loss of a snapshot that the client has not asked for is a reason for another attempt.
pub(crate) fn without_snapshot(error: Error) -> Error {
    if aborts_transaction(&error) { Error::new(Code::STALE_CONFIG, error.message) } else { error }
}
