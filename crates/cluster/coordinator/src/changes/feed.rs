//! The feed: the latest reports of all nodes, from which this router's streams learn up to which time each shard is closed.
//!
//! It asks only while a stream waits. Each node holds one request until a watched shard makes progress, or for a second. When a
//! stream has seen an event, the nodes whose last report is older are asked again at once, and that request advances their clocks.
//!
//! Always holds: a lost or late report only delays streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{BootId, CollectionId, NodeId, ShardId, Timestamp};
use cluster::peer::{PeerReply, PeerRequest, ReportRequest};
use cluster::{Cluster, reports};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use replica::activity::{ChangeNumber, Closed, ClosedFor};
use shard::ShardService;

use super::signal::{Listener, Signal};

/// How long a node holds a request if nothing happens. The tokens of idle streams advance this often.
const HOLD_MS: u32 = 1_000;
/// How long a node may take to answer, after that.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a node has not answered.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The least time between two held requests to another node, so that many writes share a report.
const HOLD_INTERVAL: Duration = Duration::from_millis(2);
/// With more watched collections, a request does not list them.
const LISTED_COLLECTIONS_MAX: usize = 64;

/// Polls the nodes for the closed times of their shards, and caches the answers.
pub(super) struct Feed {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    nodes: Mutex<reports::Reports>,
    subscribers: Mutex<Subscribers>,
    /// Changes whenever a stream begins to wait.
    demand: Signal<Demand>,
    /// Changes whenever another collection is watched.
    interest: Signal,
    /// Changes with each report that was asked for.
    reports: Signal,
}

/// What the streams wait for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    /// Reports of this time or later.
    pub(super) time: Timestamp,
    /// Reports that were asked for at this time or later.
    pub(super) asked: Timestamp,
}

#[derive(Default)]
struct Subscribers {
    count: usize,
    /// How many watch each collection.
    collections: BTreeMap<CollectionId, usize>,
    is_running: bool,
}

/// Keeps the feed running, and says which collections it must watch.
pub(super) struct Subscription {
    pub(super) feed: Arc<Feed>,
    collections: BTreeSet<CollectionId>,
}

impl Subscription {
    pub(super) fn watch(&mut self, collection: CollectionId) {
        if self.collections.insert(collection) {
            let mut subscribers = self.feed.subscribers.lock();
            let count = subscribers.collections.entry(collection).or_default();
            *count += 1;
            if *count == 1 {
                self.feed.interest.raise();
            }
        }
    }

    pub(super) fn forget(&mut self, collection: CollectionId) {
        if self.collections.remove(&collection) {
            self.feed.subscribers.lock().remove(collection);
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut subscribers = self.feed.subscribers.lock();
        subscribers.count -= 1;
        self.collections.iter().for_each(|collection| subscribers.remove(*collection));
    }
}

impl Subscribers {
    fn remove(&mut self, collection: CollectionId) {
        match self.collections.get_mut(&collection) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.collections.remove(&collection)),
        }
    }
}

/// The latest reports, locked.
pub(super) struct LockedReports<'f> {
    nodes: parking_lot::MutexGuard<'f, reports::Reports>,
    bug: replica::bugs::InjectedBug,
}

impl LockedReports<'_> {
    /// The latest time at which a shard, or the catalog, is known to be closed.
    pub(super) fn closed(&self, shard: ShardId) -> Option<Closed> {
        self.nodes.closed(shard, ClosedFor::Events, Timestamp::default(), self.bug)
    }

    /// Whether its primary has answered a request of this time or later, as the primary. This node's clock has then reached the
    /// times of all writes that the shard has acknowledged before.
    pub(super) fn has_answered(&self, shard: ShardId, since: Timestamp) -> bool {
        self.nodes.closed(shard, ClosedFor::Events, since, self.bug).is_some()
    }
}

impl Feed {
    pub(super) fn new(cluster: Arc<Cluster>, shards: Arc<ShardService>) -> Feed {
        Feed {
            cluster,
            shards,
            nodes: Mutex::default(),
            subscribers: Mutex::default(),
            demand: Signal::default(),
            interest: Signal::default(),
            reports: Signal::default(),
        }
    }

    pub(super) fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut subscribers = self.subscribers.lock();
        subscribers.count += 1;
        if !std::mem::replace(&mut subscribers.is_running, true) {
            self.cluster.spawner.spawn(Box::pin(Arc::clone(self).run()));
        }
        Subscription { feed: Arc::clone(self), collections: BTreeSet::new() }
    }

    /// The latest reports. That of this node is made now.
    pub(super) fn reports(&self) -> LockedReports<'_> {
        let (node, mut nodes) = (self.cluster.node, self.nodes.lock());
        let (asked, since) = (self.cluster.clock.now(), nodes.since(node).map(|(_, number)| number));
        nodes.adopt(node, asked, self.shards.logs.report_now(since));
        LockedReports { nodes, bug: self.cluster.host.injected_bug() }
    }

    /// Changes when there are later reports than those that the caller gets next.
    pub(super) fn changes(&self) -> Listener<'_> {
        self.reports.listen()
    }

    /// Lets the streams that wait look at the reports again. That of this node may be later now.
    pub(super) fn wake(&self) {
        self.reports.raise();
    }

    /// Says that a stream waits for further reports.
    pub(super) fn ask(&self, wanted: Demand) {
        self.demand
            .change(|all| Demand { time: all.time.max(wanted.time), asked: all.asked.max(wanted.asked) });
    }

    /// Follows all nodes until there is no subscription.
    async fn run(self: Arc<Self>) {
        let (mut followed, mut following) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let replica = self.cluster.catalog.replica();
            let applied = replica.applied_index();
            for node in
                self.cluster.catalog.copy().nodes().filter(|node| node.is_member()).map(|node| node.id)
            {
                if followed.insert(node) {
                    following.push(self.follow(node));
                }
            }
            tokio::select! {
                biased;
                Some(()) = following.next() => {}
                () = replica.changed(applied, replica.leader()) => {}
                () = tokio::time::sleep(Duration::from_millis(HOLD_MS.into())) => {}
            }
            let mut subscribers = self.subscribers.lock();
            if subscribers.count == 0 {
                subscribers.is_running = false;
                return;
            }
        }
    }

    /// Follows a node until it has left the cluster.
    async fn follow(&self, node: NodeId) {
        tokio::select! {
            biased;
            () = self.keep_holding(node) => {}
            () = self.keep_confirming(node), if node != self.cluster.node => {}
        }
        self.nodes.lock().0.remove(&node);
    }

    async fn keep_holding(&self, node: NodeId) {
        let (mut demand, mut interest) = (self.demand.listen(), self.interest.listen());
        // Not that of other requests: if these took a change from this one, a stream that has missed them would not be woken.
        let mut since = None;
        while self.cluster.catalog.copy().node(node).is_some_and(|record| record.is_member()) {
            demand.see();
            interest.see();
            let collections = Some(&self.subscribers.lock().collections)
                .filter(|watched| watched.len() <= LISTED_COLLECTIONS_MAX)
                .map(|watched| watched.keys().copied().collect());
            let begun = self.cluster.clock.monotonic();
            since = tokio::select! {
                biased;
                reported = self.request(node, ReportRequest { since, hold_ms: HOLD_MS, collections, applied_until: None }) => reported,
                () = interest.changed() => continue,
            };
            let taken = self.cluster.clock.monotonic().since(begun);
            match since {
                None => tokio::time::sleep(RETRY_PAUSE).await,
                Some(_) if node != self.cluster.node && taken < HOLD_INTERVAL => {
                    tokio::time::sleep(HOLD_INTERVAL - taken).await
                }
                Some(_) => {}
            }
            if since.is_some() {
                demand.changed().await;
            }
        }
    }

    async fn keep_confirming(&self, node: NodeId) {
        let mut demand = self.demand.listen();
        loop {
            let wanted = demand.see();
            let known = || {
                let nodes = self.nodes.lock();
                let known = nodes.0.get(&node);
                let is_behind =
                    known.is_none_or(|known| known.replicas.time < wanted.time || known.asked < wanted.asked);
                (known.map(|known| known.since), is_behind)
            };
            match known() {
                (_, false) => demand.changed().await,
                (since, true) => {
                    self.request(
                        node,
                        ReportRequest { since, hold_ms: 0, collections: None, applied_until: None },
                    )
                    .await;
                    if known().1 {
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Asks a node for its report. Returns what the next request can refer to.
    async fn request(&self, node: NodeId, request: ReportRequest) -> Option<(BootId, ChangeNumber)> {
        let asked = self.cluster.clock.now();
        let reply = match node == self.cluster.node {
            true => self.shards.logs.report(&request).await,
            false => {
                let timeout = ANSWER_TIMEOUT + Duration::from_millis(request.hold_ms.into());
                match self.cluster.roster.ask_within(node, PeerRequest::Report(request), timeout).await {
                    Ok(PeerReply::Report(reply)) => *reply,
                    _ => return None,
                }
            }
        };
        let since = (reply.boot, reply.report.number);
        let is_known = self.nodes.lock().adopt(node, asked, reply);
        self.wake();
        is_known.then_some(since)
    }
}
