//! Checks witnesses by what the disks have, and not by what the replicas believe.
//!
//! - A voting witness has dropped only entries that each voting copy has fsynced. So one copy and the witness's log have every write.
//! - The store of a witness has no data, and the store of a copy has some.
//! - A witness evaluates nothing, has no lease, offers no snapshot, and is not asked to lead.
//! - No node has two votes in a group with a witness.
//!
//! The ledger calls it. Invariant: it draws no random number and writes no trace, so it changes no run.

use std::collections::{BTreeMap, BTreeSet};

use base::{LogIndex, ReplicaId, ShardId, Term};
use replica::Membership;
use replica::trace::Event;
use storage::ReplicaWrites;

/// The index of the state with which a group begins.
const INITIAL_INDEX: LogIndex = LogIndex(1);

/// What the disks have of each replica.
#[derive(Default)]
pub(crate) struct Witnesses {
    logs: BTreeMap<ReplicaId, SyncedLog>,
    /// Whether the store of each replica had data when the replica was first opened.
    has_data: BTreeMap<ReplicaId, bool>,
    /// The replicas that their nodes have removed. While a replaced shard is removed node by node, a leader that has not yet
    /// heard of that can create one again, from a snapshot that is older than the witness's log.
    removed: BTreeSet<ReplicaId>,
    /// The groups that have had a witness.
    groups: BTreeSet<ShardId>,
    /// The groups whose initial state every founder can create by itself. The other groups begin as tables on one disk.
    founded: BTreeSet<ShardId>,
    /// How often each check has run, and how often a witness has led.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// The part of a Raft log that is fsynced.
#[derive(Default)]
struct SyncedLog {
    /// The last entry that was compacted, or that a snapshot has replaced. `None` if the replica was removed.
    truncated: Option<(LogIndex, Term)>,
    terms: BTreeMap<LogIndex, Term>,
}

impl Witnesses {
    pub(crate) fn is_in(&self, shard: ShardId) -> bool {
        self.groups.contains(&shard)
    }

    pub(super) fn note_synced(&mut self, shard: ShardId, replica: ReplicaId, writes: &ReplicaWrites) {
        let log = self.logs.entry(replica).or_default();
        if writes.clean && writes.state.is_none() && log.truncated.is_some() {
            self.removed.insert(replica);
        }
        if writes.clean {
            *log = SyncedLog::default();
        }
        if let Some(first) = writes.entries.first() {
            log.terms.split_off(&first.index);
        }
        log.terms.extend(writes.entries.iter().map(|entry| (entry.index, entry.term)));
        if let Some(state) = &writes.state {
            log.truncated = Some((state.truncated_index, state.truncated_term));
        }
        if writes.initial.is_some() {
            self.founded.insert(shard);
        }
    }

    /// Records whether the store of a replica has data. That never changes.
    pub(super) fn note_store(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        has_data: bool,
    ) -> Result<(), String> {
        if !has_data {
            self.groups.insert(shard);
        }
        match (*self.has_data.entry(replica).or_insert(has_data), has_data) {
            (true, false) => Err(format!("the copy {replica} of {shard} has lost all its data")),
            (false, true) => Err(format!("the witness {replica} of {shard} stores data")),
            _ => Ok(()),
        }
    }

    pub(super) fn observe(&mut self, replica: ReplicaId, event: &Event) -> Result<(), String> {
        let is_witness = |replica| self.has_data.get(&replica) == Some(&false);
        match event {
            Event::Evaluates { .. }
            | Event::Proposed { .. }
            | Event::Leased { .. }
            | Event::Offers { .. }
                if is_witness(replica) =>
            {
                Err(format!("the witness {replica} {event}"))
            }
            Event::Transfers { to } if is_witness(*to) => {
                Err(format!("{replica} {event}, which is a witness"))
            }
            Event::Changed { membership } => check_votes(membership),
            Event::Leads { .. } if is_witness(replica) => {
                *self.counts.entry("elected").or_default() += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks the disks of a group with this newest membership.
    pub(super) fn check(&mut self, shard: ShardId, membership: &Membership) -> Result<(), String> {
        check_votes(membership)?;
        for replica in membership.replicas() {
            if self.has_data.get(&replica) == Some(&membership.is_witness(replica)) {
                return Err(format!("the store of {replica} does not fit its role in {membership:?}"));
            }
        }
        for voters in [&membership.voters, &membership.voters_outgoing] {
            let (witnesses, copies): (Vec<ReplicaId>, Vec<ReplicaId>) =
                voters.iter().partition(|voter| membership.is_witness(**voter));
            // Beside three copies, every majority has two of them.
            let ([witness], ..=2) = (witnesses.as_slice(), copies.len()) else { continue };
            let Some((index, term)) = self.logs.get(witness).and_then(|log| log.truncated) else { continue };
            if let Some(copy) = copies.into_iter().find(|copy| self.lacks(shard, *copy, index, term)) {
                return Err(format!(
                    "the log of the witness {witness} begins after {index} of {shard}, which the disk of {copy} lacks: {membership:?}"
                ));
            }
            *self.counts.entry("logs compared with the copies").or_default() += 1;
        }
        Ok(())
    }

    fn lacks(&self, shard: ShardId, copy: ReplicaId, index: LogIndex, term: Term) -> bool {
        match self.logs.get(&copy) {
            Some(_) if self.removed.contains(&copy) => false,
            Some(log) => {
                log.truncated.is_some_and(|(end, _)| end < index) && log.terms.get(&index) != Some(&term)
            }
            None => index > INITIAL_INDEX || !self.founded.contains(&shard),
        }
    }
}

fn check_votes(membership: &Membership) -> Result<(), String> {
    for voters in [&membership.voters, &membership.voters_outgoing] {
        let nodes = BTreeSet::from_iter(voters.iter().map(|voter| membership.nodes.get(voter)));
        if nodes.len() < voters.len() && !membership.witnesses.is_empty() {
            return Err(format!("a node has two votes in {membership:?}"));
        }
    }
    Ok(())
}
