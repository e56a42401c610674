//! Leaves a large change log in the shard that a reshard has replaced (`docs/decisions/124-splits-side-by-side.md`).
//!
//! The shard is *vacated*: it deletes its documents and indexes, which frees their space for the next split. Readers find the log where
//! it was, and it is trimmed like any other. Always holds: nobody moves or repairs such a shard. So its log goes to the archive as soon as
//! one of its replicas would have to move, or is lost.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Result;
use catalog::{Catalog, CollectionState, ReplicaPlacement};
use cluster::ShardHandle;
use query::Failure;
use query::change_log::{LogHead, LogId};
use query::evaluate::ShardCommand;

use super::Archiver;

/// A smaller log is cheaper to copy than its Raft group is to keep.
const LOG_BYTES_MIN: u64 = 32 * 1024 * 1024;
/// How long such a log stays in tests.
const SMALL_LOG_STAY: Duration = Duration::from_secs(1);
/// For so long after its start, the removal of a collection's history may be waiting for the logs of replaced shards to be archived.
const FORGETTING_MS_MAX: i64 = 60 * 60 * 1000;

impl Archiver {
    /// Lets small logs stay in vacated shards for a moment. For tests.
    pub(crate) fn vacate_small_shards(&self) {
        self.vacates_small.store(true, Ordering::Relaxed);
    }

    /// Vacates an ended shard with a large log. Returns whether the log stays there for now. Wakes no shard that is vacated already.
    pub(super) async fn leaves_in_place(&self, replica: &ShardHandle) -> Result<bool> {
        let (shard, (view, state)) = (replica.shard(), replica.read_behind().await?);
        let head =
            self.cluster.replicas.step(shard, LogHead::read(&view, LogId::Own).map_err(Failure::from))?;
        // It would keep the documents on the disk.
        drop(view);
        let (catalog, is_large) = (self.cluster.catalog.copy(), head.bytes >= LOG_BYTES_MIN);
        // A dropped collection may have been in the middle of a reshard.
        let is_replaced = catalog.placement(shard).is_some_and(|(record, _)| {
            record.state == CollectionState::Active && record.retired.iter().any(|own| own.shard == shard)
        });
        if !is_replaced || !state.may_be_vacated() {
            return Ok(false);
        }
        if !state.is_vacated && (is_large || self.vacates_small.load(Ordering::Relaxed)) {
            replica.write_internal(ShardCommand::Vacate).await?;
            if !is_large {
                tokio::time::sleep(SMALL_LOG_STAY).await;
            }
        }
        // That removal empties the log, unless it has later events.
        let is_awaited = catalog.forgotten().of(state.collection).is_some_and(|forgotten| {
            head.newest.is_some_and(|newest| newest.time > forgotten.until)
                && self.cluster.clock.now().millis() - forgotten.until.millis() < FORGETTING_MS_MAX
        });
        Ok(is_large && !is_awaited && is_well_placed(&catalog, replica))
    }
}

/// Whether a shard has all the voters that a serving one would have, on nodes on which they may stay.
fn is_well_placed(catalog: &Catalog, replica: &ShardHandle) -> bool {
    let Some((record, placement)) = catalog.placement(replica.shard()) else { return false };
    let (policy, membership) = (catalog.policies().of(&record.namespace), replica.membership());
    let may_stay = |placed: &ReplicaPlacement| {
        membership.nodes.contains_key(&placed.replica)
            && catalog
                .node(placed.node)
                .is_some_and(|node| node.takes_replicas() && policy.allows(&node.facts))
    };
    let may_witness = |placed: ReplicaPlacement| {
        membership.voters.contains(&placed.replica)
            && catalog
                .node(placed.node)
                .is_some_and(|node| node.may_witness() && !node.dead && policy.allows(&node.facts))
    };
    let wanted = catalog.policies().replicas_under(&policy);
    placement.leaving.is_empty()
        && placement.leaving_witnesses.is_empty()
        && placement.witness.is_none_or(may_witness)
        && placement.replicas.len() == wanted
        && placement.replicas.iter().all(may_stay)
        && membership.voters.len() == catalog.policies().voters_under(&policy)
}
