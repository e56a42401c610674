//! Checks the invariants of a cluster continuously during a run.
//!
//! - In each version of a shard map, exactly one shard owns each hash. All nodes have the same shard map for a version,
//!   and no process returns to an older version.
//! - If a group had all of its voters and matched its placement in the catalog, it keeps that number of voters while
//!   there are enough nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{CollectionId, Epoch, LogIndex, NodeId, ShardId, Term};
use catalog::policy::Policy;
use catalog::{Catalog, CollectionRecord};

use crate::groups;
use crate::world::World;
use crate::world::process::Process;

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(40);
/// The voters of a group if there are enough nodes: three copies, or two and a witness.
const VOTERS: usize = 3;

/// Shards with their first and last hash.
type Owned = Vec<(ShardId, u64, u64)>;

/// What was observed so far.
#[derive(Default)]
pub(super) struct InvariantChecker {
    maps: BTreeMap<(CollectionId, Epoch), Owned>,
    newest: BTreeMap<(NodeId, u64, CollectionId), Epoch>,
    /// Groups that have had all of their voters: their number, and the term and the commit index of the leader at that
    /// time, for the newest such term.
    complete: BTreeMap<ShardId, (Term, LogIndex, usize)>,
    /// Nodes that are drained, replaced or removed, also those that were only witnesses.
    unused_nodes: BTreeSet<NodeId>,
    /// The applied index of the catalog at which this last changed the expected number of voters.
    changed_at: Option<LogIndex>,
}

impl InvariantChecker {
    /// Checks the invariants until the future is dropped.
    pub(super) async fn run(&mut self, world: &Arc<World>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            for (node, process) in world.processes() {
                self.check(world, node, &process);
            }
        }
    }

    fn check(&mut self, world: &World, node: NodeId, process: &Process) {
        let Some(catalog) = process.host.catalog_state() else { return };
        for record in catalog.collections() {
            if let Err(what) = self.check_shard_map(node, process.boot, record) {
                world.violation(format!("{node}: {what}"));
            }
        }
        self.check_voters(world, &catalog, process);
    }

    fn check_shard_map(&mut self, node: NodeId, boot: u64, record: &CollectionRecord) -> Result<(), String> {
        let (id, epoch) = (record.id, record.shard_map.epoch);
        let shards = &record.shard_map.shards;
        let owned: Owned =
            shards.iter().map(|shard| (shard.shard, shard.hashes.first, shard.hashes.last)).collect();
        let newest = self.newest.entry((node, boot, id)).or_insert(epoch);
        if epoch < *newest {
            return Err(format!("version {epoch} of the shard map of {id} came after {newest}"));
        }
        *newest = epoch;
        let known = self.maps.entry((id, epoch)).or_insert_with(|| owned.clone());
        if *known != owned {
            return Err(format!("version {epoch} of the shard map of {id} is {owned:?}, and was {known:?}"));
        }
        let mut next = Some(0);
        for (shard, first, last) in &owned {
            if next != Some(*first) || last < first {
                return Err(format!("{shard} of {id} starts at {first}, not at {next:?}: {owned:?}"));
            }
            next = last.checked_add(1);
        }
        match next {
            None => Ok(()),
            Some(hash) => Err(format!("no shard of {id} owns {hash}: {owned:?}")),
        }
    }

    fn check_voters(&mut self, world: &World, catalog: &Catalog, process: &Process) {
        let wanted =
            catalog.replicas_wanted() + usize::from(catalog.policies().wants_witness(&Policy::default()));
        let Some(applied) = groups::Member::on(&process.host, CATALOG_SHARD).map(|copy| copy.applied())
        else {
            return;
        };
        // An older copy of the catalog lacks this change.
        if Some(applied) < self.changed_at {
            return;
        }
        let mut unused_nodes: BTreeSet<NodeId> =
            catalog.nodes().filter(|node| !node.may_witness()).map(|node| node.id).collect();
        // A drain can begin and be cancelled between two checks.
        unused_nodes
            .extend(world.ledger.lock().quorums.iter().flat_map(|replay| replay.unused_until(applied)));
        // With too few remaining nodes, the groups have fewer replicas, at least until another node joins.
        if wanted < VOTERS || !unused_nodes.is_subset(&self.unused_nodes) {
            self.complete.clear();
            self.changed_at = Some(applied);
        }
        self.unused_nodes.extend(unused_nodes);
        if wanted < VOTERS {
            return;
        }
        for status in process.host.replicas().into_iter().filter(|status| status.is_leader) {
            let shard = status.name.shard;
            let Some(member) = groups::Member::on(&process.host, shard) else { continue };
            let membership = member.membership();
            let joint = membership.is_joint().then_some(membership.voters_outgoing.len());
            let voters = membership.voters.len().min(joint.unwrap_or(usize::MAX));
            let (term, commit, floor) = self.complete.entry(shard).or_insert((Term(0), LogIndex(0), 0));
            // A stalled leader may not know that it was replaced, nor what its successor has changed. A new leader may
            // not know yet which of its entries are committed.
            if status.term < *term || status.commit < *commit {
                continue;
            }
            if voters < (*floor).min(wanted) {
                world.violation(format!("{shard} had {floor} voters, and has {membership:?}"));
            }
            // Ignore a group that is still changing: a change from the time when fewer replicas were required may
            // complete later.
            let witness = catalog.placement(shard).and_then(|(_, placed)| placed.witness.as_ref());
            let placed =
                catalog.placed(shard).unwrap_or_default().iter().chain(witness).map(|placed| placed.replica);
            let is_settled = placed.collect::<BTreeSet<_>>() == membership.nodes.keys().copied().collect();
            if is_settled && !voters.is_multiple_of(2) {
                (*term, *commit, *floor) = (status.term, status.commit, (*floor).max(voters));
            }
        }
    }
}
