//! Asks for the read leases with which reads run on this node's own replicas
//! (`docs/decisions/071-reads-of-many-shards.md`).
//!
//! Frequent reads of a collection renew its leases in the background. Always holds: only a large export waits for a lease, and
//! what is decided here affects only speed. A replica checks its lease again when it opens a view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{CollectionId, MonoTime, NodeId};
use catalog::{Catalog, CollectionRecord};
use cluster::peer::{PeerReply, PeerRequest};
use cluster::{Cluster, ShardHandle};
use futures::future::join_all;
use parking_lot::Mutex;
use query::execute::collection_count;
use replica::READ_LEASE_MAX;

use super::ShardClient;
use crate::executor::drive::DOCUMENTS_MIN;

/// Fewer reads during a lease cost less than its request.
const READS_MIN: u64 = 3;
/// So many simple reads count as one. Each takes one call at most.
const SIMPLE_READS_PER_READ: u64 = 8;
/// Fewer simple reads count as one if their round trips add up to this time, because clients wait for these.
const ROUND_TRIPS_PER_READ: Duration = Duration::from_millis(2);
/// The holder of a lease gets one more message for each entry. A read without a lease costs about as much as this many of them.
const ENTRIES_PER_READ: u64 = 4;
/// A shard may have so many more entries than its share by chance.
const ENTRIES_SLACK: u64 = 8;
/// How long an export waits for leases. The primaries then send the documents of the other shards.
const EXPORT_WAIT_MAX: Duration = Duration::from_millis(50);

/// A read that leases would serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeasedRead {
    /// It takes a call for each node.
    OfManyShards,
    /// It takes one call at most.
    OfOneShard,
    /// It loads the segments of all shards that it reads.
    Search,
}

/// The recent reads of each collection that leases would serve.
#[derive(Default)]
pub(super) struct LeaseDemand(Mutex<BTreeMap<CollectionId, RecentReads>>);

#[derive(Default)]
struct RecentReads {
    count: u64,
    /// The entries that leases may cost for them.
    entries: u64,
    /// Simple reads that are not in `count` yet.
    simple: u64,
    since: MonoTime,
    next_request: MonoTime,
}

impl LeaseDemand {
    /// Counts a read, or a simple one if that many count as one. If it is time for a request, returns the entries that they are worth.
    /// Simple reads count only while the cache has room: without leases, each node caches only the shards that it leads.
    fn count(
        &self,
        collection: CollectionId,
        now: MonoTime,
        simple_per_read: Option<u64>,
        has_spare_cache: impl FnOnce() -> bool,
    ) -> Option<u64> {
        let mut collections = self.0.lock();
        let reads = collections.entry(collection).or_default();
        if now.since(reads.since) > READ_LEASE_MAX {
            (reads.count, reads.entries, reads.since) = (0, 0, now);
        }
        if let Some(per_read) = simple_per_read {
            reads.simple = (reads.simple + 1) % per_read;
            if reads.simple > 0 || !has_spare_cache() {
                return None;
            }
        }
        reads.count += 1;
        // A lease of a third node also costs each write the round trip that it saves a read.
        reads.entries += simple_per_read.map_or(ENTRIES_PER_READ, |per_read| per_read.min(ENTRIES_PER_READ));
        (reads.count >= READS_MIN && now >= reads.next_request).then(|| {
            let next =
                RecentReads { since: now, next_request: now + READ_LEASE_MAX, ..RecentReads::default() };
            std::mem::replace(reads, next).entries
        })
    }

    /// Whether a single read may ask for leases now. The next request then has to wait, as after frequent reads.
    fn admits_request(&self, collection: CollectionId, now: MonoTime) -> bool {
        let mut collections = self.0.lock();
        let reads = collections.entry(collection).or_default();
        let is_due = now >= reads.next_request;
        if is_due {
            reads.next_request = now + READ_LEASE_MAX;
        }
        is_due
    }

    pub(super) fn forget_dropped(&self, catalog: &Catalog) {
        self.0.lock().retain(|collection, _| catalog.collection(*collection).is_some());
    }
}

impl ShardClient {
    /// Counts a read that leases of a collection's shards would have served, and asks for them if such reads are frequent.
    pub fn want_leases(&self, record: &Arc<CollectionRecord>, read: LeasedRead) {
        let Cluster { clock, host, spawner, peers, .. } = &*self.cluster;
        let by_distance = || ROUND_TRIPS_PER_READ.as_micros() / peers.longest_round_trip().as_micros().max(1);
        let simple_per_read = match read {
            LeasedRead::OfManyShards => None,
            LeasedRead::OfOneShard => Some((by_distance() as u64).clamp(1, SIMPLE_READS_PER_READ)),
            LeasedRead::Search => Some(SIMPLE_READS_PER_READ),
        };
        if let Some(entries) =
            self.lease_demand.count(record.id, clock.monotonic(), simple_per_read, || host.has_spare_cache())
        {
            let (cluster, demand) = (Arc::clone(&self.cluster), Arc::clone(&self.lease_demand));
            spawner.spawn(Box::pin(renew(cluster, demand, Arc::clone(record), entries)));
        }
    }

    /// Asks for the leases of a large collection that is about to be exported, and waits briefly. The export needs them only to open its views.
    pub async fn lease_for_export(&self, record: &Arc<CollectionRecord>) {
        let cluster = &self.cluster;
        let has_far_copy = || {
            let mut copies = record.shard_map.shards.iter().flat_map(|shard| &shard.replicas);
            cluster.peers.longest_round_trip() > EXPORT_WAIT_MAX / 2
                && copies.any(|copy| cluster.peers.round_trip(copy.node) > EXPORT_WAIT_MAX / 2)
        };
        if !cluster.host.has_spare_cache() || has_far_copy() {
            return;
        }
        let lease = async {
            let is_large = estimated_documents(cluster, record).await >= Some(DOCUMENTS_MIN);
            if is_large && self.lease_demand.admits_request(record.id, cluster.clock.monotonic()) {
                renew(
                    Arc::clone(cluster),
                    Arc::clone(&self.lease_demand),
                    Arc::clone(record),
                    READS_MIN * ENTRIES_PER_READ,
                )
                .await;
            }
        };
        let _ = tokio::time::timeout(EXPORT_WAIT_MAX, lease).await;
    }
}

/// The number of a collection's documents, judged by this node's replica of its first shard.
async fn estimated_documents(cluster: &Cluster, record: &CollectionRecord) -> Option<u64> {
    let shards = &record.shard_map.shards;
    let shard = shards.first()?.shard;
    let (view, _) = cluster.host.shard(shard)?.read_behind().await.ok()?;
    Some(
        cluster
            .replicas
            .step(shard, collection_count(view.as_ref()))
            .ok()?
            .documents
            .saturating_mul(shards.len() as u64),
    )
}

/// Asks for leases of all shards of a collection that this node follows, with one call for each node.
async fn renew(cluster: Arc<Cluster>, demand: Arc<LeaseDemand>, record: Arc<CollectionRecord>, entries: u64) {
    let mut by_leader = BTreeMap::<NodeId, Vec<ShardHandle>>::new();
    for replica in record.shard_map.shards.iter().filter_map(|placement| cluster.host.shard(placement.shard))
    {
        if let Some(leader) = replica.leader_node().filter(|leader| *leader != cluster.node) {
            by_leader.entry(leader).or_default().push(replica);
        }
    }
    let shards = by_leader.values().map(Vec::len).sum::<usize>().max(1) as u64;
    let (entries_max, asked) = (ENTRIES_SLACK + entries / shards, cluster.clock.monotonic());
    let requests =
        by_leader.into_iter().map(|(node, replicas)| request(&cluster, node, replicas, entries_max));
    let shortest = join_all(requests).await.into_iter().flatten().min();
    if let Some((shortest, reads)) = shortest.zip(demand.0.lock().get_mut(&record.id)) {
        reads.next_request = asked + shortest * 3 / 4;
    }
}

/// Returns the duration of the shortest lease that the node has granted.
async fn request(
    cluster: &Cluster,
    node: NodeId,
    replicas: Vec<ShardHandle>,
    entries_max: u64,
) -> Option<Duration> {
    let (shards, asked) = (replicas.iter().map(ShardHandle::shard).collect(), cluster.clock.monotonic());
    let reply =
        cluster.roster.ask_within(node, PeerRequest::ReadLeases { shards, entries_max }, READ_LEASE_MAX);
    let Ok(PeerReply::ReadLeases(leases)) = reply.await else { return None };
    let accept = |(replica, lease): (&ShardHandle, Option<replica::ReadLease>)| {
        replica.accept_read_lease(lease?, asked);
        Some(lease?.usable())
    };
    replicas.iter().zip(leases).filter_map(accept).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_reads_ask_for_leases() {
        let requests = |every_ms, simple_per_read, has_spare_cache| {
            let demand = LeaseDemand::default();
            let times = (1_000..2_000).step_by(every_ms).map(|ms| MonoTime(Duration::from_millis(ms)));
            times
                .filter_map(|now| demand.count(CollectionId(1), now, simple_per_read, || has_spare_cache))
                .count()
        };
        assert_eq!([150, 1].map(|every_ms| requests(every_ms, None, false)), [0, 5]);
        assert_eq!([20, 1].map(|every_ms| requests(every_ms, Some(8), true)), [0, 5]);
        assert_eq!([150, 20].map(|every_ms| requests(every_ms, Some(1), true)), [0, 5], "on a slow network");
        assert_eq!(requests(1, Some(1), false), 0);
    }
}
