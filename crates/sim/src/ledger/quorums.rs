//! Counts, at each acknowledgement in a whole cluster, the disks that have fsynced the write.
//!
//! A group *owes* a number of voters, and a majority of that number must have each write. The number follows from what operators have
//! decided: the replication factor, and the nodes that they have added and neither drained nor removed. The group's own membership
//! never lowers it, and neither does a node that is dead, full or slow. A new shard owes all its voters from its first write. After a
//! join or a raised factor, an older group owes more voters once it has had them.
//!
//! Two copies without a witness have one voter, and owe two disks to a client that waits for a majority ([`Quorums::owed_by_pairs`]).
//!
//! The ledger calls it. Invariant: it draws no random number and writes no trace, so it changes no run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::Feature;
use base::{LogIndex, Namespace, NodeId, ReplicaId, ShardId, Term};
use catalog::policy::Policy;
use catalog::{Catalog, NodeRecord, NodeState, ShardPlacement};
use replica::EntryId;
use replica::entry;
use replica::trace::Event;
use storage::{LogEntry, ReplicaWrites};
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
    /// The last entry that the store of each node has durably of a group, which may have come in a snapshot.
    stored: BTreeMap<ShardId, BTreeMap<NodeId, LogIndex>>,
    /// The number of voters in the last membership that each replica has applied.
    voters: BTreeMap<ReplicaId, usize>,
    /// For each unanswered entry: what its group owed when the entry was proposed, and that time.
    proposed: BTreeMap<(ReplicaId, LogIndex), (usize, Instant)>,
    /// The number of checked acknowledgements, by the number of disks that they needed.
    pub(crate) checked: BTreeMap<usize, u64>,
    /// The same for those of pairs.
    pub(crate) checked_pairs: u64,
    /// The number of checked vouches.
    pub(crate) checked_vouches: u64,
}

struct GroupQuorum {
    /// The voters that the operators' decisions ask for.
    asked: usize,
    asked_since: Instant,
    /// Fewer than `asked` while the group grows.
    owed: usize,
    /// The entry of the catalog since which the group owes two disks, however many voters it has.
    paired_since: Option<LogIndex>,
    /// The last entry that a leader has answered, with its term.
    answered: Option<(LogIndex, Term)>,
}

/// An entry that must be on two disks when a client is told of it.
pub(crate) struct OwedEntry {
    shard: ShardId,
    entry: (LogIndex, Term),
    paired_since: LogIndex,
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
        let mut ask = |shard: ShardId, policy: &Policy, first: usize, is_marked: [bool; 2]| {
            let (asked, copies) = (voters_asked(catalog, policy), copies_asked(catalog, policy));
            let is_born_paired = shard != CATALOG_SHARD
                && before.has(Feature::TwoDisks)
                && (copies_asked(&before, policy), voters_asked(&before, policy)) == (2, 1);
            let paired_since = is_born_paired.then_some(entry.index);
            let new = GroupQuorum { asked, asked_since: now, owed: first, paired_since, answered: None };
            let group = self.groups.entry(shard).or_insert(new);
            // A group that has lost its mark still owes two disks, unless operators have changed its voters.
            match is_marked {
                _ if copies < 2 => group.paired_since = None,
                [false, true] => group.paired_since = Some(entry.index),
                [false, false] if asked < group.asked => group.paired_since = None,
                _ => {}
            }
            if group.asked != asked {
                (group.asked, group.asked_since) = (asked, now);
            }
            group.owed = group.owed.min(asked);
        };
        ask(CATALOG_SHARD, &Policy::default(), 1, [before.cluster().is_paired, catalog.cluster().is_paired]);
        for record in catalog.collections() {
            let policy = catalog.policies().of(&record.namespace);
            for shard in record.all_shards() {
                // One entry can create a shard and then add a node.
                let first = voters_asked(&before, &policy);
                let was_marked = before.placement(shard.shard).is_some_and(|(_, placed)| placed.is_paired);
                ask(shard.shard, &policy, first, [was_marked, shard.is_paired]);
            }
        }
        Ok(())
    }

    /// What the pairs of some collections have answered so far, for a router that has applied the catalog up to `known`.
    pub(crate) fn owed_by_pairs(&self, names: &[Namespace], known: LogIndex) -> Vec<OwedEntry> {
        let records = names.iter().filter_map(|name| self.catalog.find(name));
        let owed = |placed: &ShardPlacement| {
            let group = self.groups.get(&placed.shard)?;
            let paired_since = group.paired_since.filter(|since| *since <= known)?;
            Some(OwedEntry { shard: placed.shard, entry: group.answered?, paired_since })
        };
        records.flat_map(|record| &record.shard_map.shards).filter_map(owed).collect()
    }

    /// Fails if a client is told of an entry that one disk has, unless an operator has allowed that meanwhile, or its shard was replaced.
    pub(crate) fn check_pairs(&mut self, owed: &[OwedEntry]) -> Result<(), String> {
        for &OwedEntry { shard, entry: (index, term), paired_since } in owed {
            if self.groups.get(&shard).is_some_and(|group| group.paired_since == Some(paired_since))
                && self.catalog.kept(shard).is_some()
            {
                self.checked_pairs += 1;
                let stored =
                    self.stored.get(&shard).into_iter().flatten().filter(|(_, last)| **last >= index);
                let logged = self.disks.get(&(shard, index, term)).into_iter().flatten();
                let disks = BTreeSet::from_iter(logged.chain(stored.map(|(node, _)| node)));
                if disks.len() < 2 {
                    return Err(format!(
                        "a majority write has {index} of the pair {shard} only on the disk of {disks:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The nodes that were out of use up to this entry of the catalog, however briefly.
    pub(crate) fn unused_until(&self, index: LogIndex) -> impl Iterator<Item = NodeId> {
        self.unused_since.iter().filter(move |(_, since)| **since <= index).map(|(node, _)| *node)
    }

    /// Records what the disk of a node has of a group.
    pub(super) fn note_durable(&mut self, node: NodeId, shard: ShardId, writes: &ReplicaWrites) {
        if let Some(state) = &writes.state {
            self.stored.entry(shard).or_default().insert(node, state.truncated_index);
        }
        for entry in &writes.entries {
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
                group.answered = group.answered.max(log.get(index).map(|entry| (*index, entry.term)));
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

    /// Fails if a leader vouches for an entry that would lack a majority of disks even with that of the router.
    pub(crate) fn check_vouch(
        &mut self,
        (shard, leader): (ShardId, ReplicaId),
        entry: EntryId,
        router: NodeId,
    ) -> Result<(), String> {
        let (Some(group), Some((owed, _))) =
            (self.groups.get(&shard), self.proposed.get(&(leader, entry.index)))
        else {
            return Ok(());
        };
        let disks = self.disks.get(&(shard, entry.index, entry.term)).into_iter().flatten();
        let (disks, owed) = (BTreeSet::from_iter(disks.chain([&router])), group.owed.min(*owed));
        self.checked_vouches += 1;
        match disks.len() > owed / 2 {
            true => Ok(()),
            false => Err(format!(
                "{leader} vouched for {} of {shard} with the disks of {disks:?}, which are no majority of {owed} voters",
                entry.index
            )),
        }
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

/// The nodes that operators have given to a policy.
fn given<'c>(catalog: &'c Catalog, policy: &'c Policy) -> impl Iterator<Item = &'c Arc<NodeRecord>> {
    catalog
        .nodes()
        .filter(|node| node.is_member() && node.state == NodeState::InUse && policy.allows(&node.facts))
}

fn copies_asked(catalog: &Catalog, policy: &Policy) -> usize {
    given(catalog, policy)
        .filter(|node| node.facts.storage)
        .count()
        .min(catalog.cluster().replication_factor as usize)
}

fn voters_asked(catalog: &Catalog, policy: &Policy) -> usize {
    let copies = copies_asked(catalog, policy);
    let has_third =
        given(catalog, policy).filter(|node| node.facts.storage || node.facts.witness).count() > 2;
    if copies == 2 && has_third && catalog.cluster().has_witnesses { 3 } else { odd(copies) }
}

/// Of an even number of replicas, one does not vote.
fn odd(replicas: usize) -> usize {
    replicas.saturating_sub(1) | 1
}
