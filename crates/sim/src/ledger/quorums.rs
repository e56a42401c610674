//! Counts, at each acknowledgement in a whole cluster, the disks that have fsynced the write.
//!
//! A group *owes* a number of voters, and a majority of that number must have each write. The number follows from what operators have
//! decided: the replication factor, and the nodes that they have added and neither drained nor removed. The group's own membership
//! never lowers it, and neither does a node that is dead, full or slow. A new shard owes all its voters from its first write. After a
//! join or a raised factor, an older group owes more voters once it has had them.
//!
//! The ledger calls it. Invariant: it draws no random number and writes no trace, so it changes no run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::Feature;
use base::{LogIndex, NodeId, ReplicaId, ShardId, Term};
use catalog::policy::Policy;
use catalog::{Catalog, NodeState};
use replica::entry;
use replica::trace::Event;
use storage::LogEntry;
use tokio::time::Instant;

/// For how long a group may still carry out a decision that an operator has taken back.
const REACTION: Duration = Duration::from_secs(3);

/// What each group owes, and which disks have its entries.
#[derive(Default)]
pub(crate) struct Quorums {
    /// A replay of the catalog's committed entries, so that no state is missed.
    catalog: Catalog,
    /// The entry of the catalog with which each node was first drained, replaced or removed.
    unused_since: BTreeMap<NodeId, LogIndex>,
    groups: BTreeMap<ShardId, GroupQuorum>,
    disks: BTreeMap<(ShardId, LogIndex, Term), BTreeSet<NodeId>>,
    /// The number of voters in the last membership that each replica has applied.
    voters: BTreeMap<ReplicaId, usize>,
    /// For each unanswered entry: what its group owed when the entry was proposed, and that time.
    proposed: BTreeMap<(ReplicaId, LogIndex), (usize, Instant)>,
    /// The number of checked acknowledgements, by the number of disks that they needed.
    pub(crate) checked: BTreeMap<usize, u64>,
}

struct GroupQuorum {
    /// The voters that the operators' decisions ask for.
    asked: usize,
    asked_since: Instant,
    /// Fewer than `asked` while the group grows.
    owed: usize,
}

impl Quorums {
    /// Takes the next committed entry of the catalog.
    pub(super) fn follow_catalog(&mut self, entry: &LogEntry) -> storage::Result<()> {
        if entry.kind != 0 || entry.data.is_empty() {
            return Ok(());
        }
        let before = self.catalog.clone();
        self.catalog.apply(&entry::decode(&entry.data)?.into_batch(&|_| Ok(None))?)?;
        let (catalog, now) = (&self.catalog, Instant::now());
        for node in catalog.nodes().filter(|node| !node.may_witness()) {
            self.unused_since.entry(node.id).or_insert(entry.index);
        }
        let mut ask = |shard: ShardId, asked: usize, first: usize| {
            let group =
                self.groups.entry(shard).or_insert(GroupQuorum { asked, asked_since: now, owed: first });
            if group.asked != asked {
                (group.asked, group.asked_since) = (asked, now);
            }
            group.owed = group.owed.min(asked);
        };
        ask(CATALOG_SHARD, voters_asked(catalog, &Policy::default()), 1);
        for record in catalog.collections() {
            let policy = catalog.policies().of(&record.namespace);
            // One entry can create a shard and then add a node.
            let (asked, asked_before) = (voters_asked(catalog, &policy), voters_asked(&before, &policy));
            for shard in record.all_shards() {
                let first = match before.has(Feature::FullQuorums) {
                    true => asked_before,
                    false => odd(shard.replicas.iter().filter(|placed| placed.founder).count()),
                };
                ask(shard.shard, asked, first);
            }
        }
        Ok(())
    }

    /// The nodes that were out of use up to this entry of the catalog, however briefly.
    pub(crate) fn unused_until(&self, index: LogIndex) -> impl Iterator<Item = NodeId> {
        self.unused_since.iter().filter(move |(_, since)| **since <= index).map(|(node, _)| *node)
    }

    /// Records that the disk of a node has these entries.
    pub(super) fn note_durable(&mut self, node: NodeId, shard: ShardId, entries: &[LogEntry]) {
        for entry in entries {
            self.disks.entry((shard, entry.index, entry.term)).or_default().insert(node);
        }
    }

    /// Takes an event of a replica with this log. Fails if the event acknowledges a write that too few disks have.
    pub(super) fn observe(
        &mut self,
        (shard, replica): (ShardId, ReplicaId),
        event: &Event,
        log: &BTreeMap<LogIndex, LogEntry>,
    ) -> Result<(), String> {
        let Some(group) = self.groups.get_mut(&shard) else { return Ok(()) };
        match event {
            Event::Opened { .. } => drop(self.voters.remove(&replica)),
            Event::Leads { .. } => self.proposed.retain(|(proposer, _), _| *proposer != replica),
            Event::Changed { membership } => {
                self.voters
                    .insert(replica, if membership.is_joint() { 1 } else { odd(membership.voters.len()) });
            }
            Event::Proposed { index, .. } => {
                self.proposed.insert((replica, *index), (group.owed, Instant::now()));
            }
            Event::Answered { index, .. } => {
                let Some((owed, proposed_at)) = self.proposed.remove(&(replica, *index)) else {
                    return Ok(());
                };
                let owed = owed.min(group.owed);
                let disks = log.get(index).and_then(|entry| self.disks.get(&(shard, *index, entry.term)));
                let (disks, needed) = (Vec::from_iter(disks.into_iter().flatten()), owed / 2 + 1);
                *self.checked.entry(needed).or_default() += 1;
                if disks.len() < needed {
                    return Err(format!(
                        "{replica} acknowledged {index} of {shard} on the disks of {disks:?}, which are no majority of {owed} voters"
                    ));
                }
                let is_shrinking = self.catalog.placement(shard).is_some_and(|(_, placed)| {
                    !placed.leaving.is_empty() || !placed.leaving_witnesses.is_empty()
                });
                if let Some(voters) = self.voters.get(&replica)
                    && !is_shrinking
                    && proposed_at >= group.asked_since + REACTION
                {
                    group.owed = group.owed.max(group.asked.min(*voters));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The catalog, the shards in use and the archives, each with the voters that it must reach.
    pub(crate) fn asked(&self) -> Vec<(ShardId, usize)> {
        let records = self.catalog.active().chain(self.catalog.archives());
        let shards = records.flat_map(|record| &record.shard_map.shards).map(|placed| placed.shard);
        shards
            .chain([CATALOG_SHARD])
            .filter_map(|shard| Some((shard, self.groups.get(&shard)?.asked)))
            .collect()
    }
}

fn voters_asked(catalog: &Catalog, policy: &Policy) -> usize {
    let given = || {
        catalog
            .nodes()
            .filter(|node| node.is_member() && node.state == NodeState::InUse && policy.allows(&node.facts))
    };
    let copies =
        given().filter(|node| node.facts.storage).count().min(catalog.cluster().replication_factor as usize);
    let has_third = given().filter(|node| node.facts.storage || node.facts.witness).count() > 2;
    if copies == 2 && has_third && catalog.cluster().has_witnesses { 3 } else { odd(copies) }
}

/// Of an even number of replicas, one does not vote.
fn odd(replicas: usize) -> usize {
    replicas.saturating_sub(1) | 1
}
