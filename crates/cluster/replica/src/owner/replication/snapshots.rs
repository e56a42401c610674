//! When a leader offers a snapshot: to each replica that needs entries which are no longer in the Raft log.
//!
//! Always holds: an attempt is forgotten only after its answer was handled. Otherwise the replica would still seem to be
//! behind: the log would be compacted past the snapshot that it has just installed, and it would get another one.
//! A witness offers none, and its own snapshot has only the membership. A copy that does not lead offers that one on request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::EntryType;

use super::catch_up::MissingVoters;
use super::space::GroupSpace;
use crate::bugs::Bug;
use crate::group::log_store::read_entries;
use crate::machine::StateMachine;
use crate::membership::{Membership, stored_membership};
use crate::owner::core::Core;
use crate::pace::{Kind, Priority};
use crate::snapshot::{Attempt, SnapshotHeader, SnapshotOffer};
use crate::trace::Event;
use crate::witness::WitnessView;

/// The snapshots that are being sent, by their receivers. An attempt may outlast the leadership.
#[derive(Default)]
pub(crate) struct Sending {
    sent: BTreeMap<ReplicaId, Sent>,
    /// The witness whose node has asked for its first snapshot in this turn.
    unborn_witness: Option<ReplicaId>,
}

struct Sent {
    index: LogIndex,
    attempt: Arc<Attempt>,
    /// That of its task, whose lock all replicas share.
    priority: Priority,
    /// Whether it stays urgent, whatever the voters do.
    is_hurried: bool,
}

impl Sent {
    fn set_priority(&mut self, priority: Priority) {
        if !self.is_hurried && self.priority != priority {
            self.priority = priority;
            self.attempt.task.set_priority(priority);
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        for sent in self.sent.values() {
            sent.attempt.is_cancelled.send_replace(true);
        }
    }
}

impl Sending {
    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// The last entry of the snapshot that a replica is being sent.
    pub(crate) fn index(&self, to: ReplicaId) -> Option<LogIndex> {
        self.sent.get(&to).map(|sent| sent.index)
    }

    /// Asks for the rest of each snapshot to be sent without pauses.
    pub(crate) fn hurry(&mut self) {
        for sent in self.sent.values_mut() {
            sent.set_priority(Priority::Urgent);
            sent.is_hurried = true;
        }
    }

    /// A witness asks for its first snapshot.
    pub(crate) fn note_unborn(&mut self, core: &mut Core, witness: ReplicaId) {
        if !core.shared.is_witness && core.members().is_witness(witness) {
            self.unborn_witness = Some(witness);
            core.group.log_mut().add_behind(witness);
        }
    }

    /// Tells the attempts what has changed. Returns the receivers of those that have ended.
    pub(crate) fn update(&mut self, core: &Core) -> Vec<ReplicaId> {
        let priorities: Vec<_> = self.sent.keys().map(|to| self.snapshot_priority(core, *to)).collect();
        for ((to, sent), priority) in self.sent.iter_mut().zip(priorities) {
            if !core.members().nodes.contains_key(to) {
                sent.attempt.is_cancelled.send_replace(true);
            }
            let may_offer = core.group.leads() || core.members().is_witness(*to);
            if !may_offer || core.group.log().term_of(sent.index).is_none() {
                sent.attempt.is_outdated.store(true, Ordering::SeqCst);
            }
            // A follower does not hear from the other voters.
            if core.group.leads() {
                sent.set_priority(priority);
            }
        }
        let ended = self.sent.iter().filter(|(_, sent)| sent.attempt.has_ended.load(Ordering::SeqCst));
        ended.map(|(to, _)| *to).collect()
    }

    pub(crate) fn forget(&mut self, ended: &[ReplicaId]) {
        self.sent.retain(|to, _| !ended.contains(to));
    }

    fn snapshot_priority(&self, core: &Core, to: ReplicaId) -> Priority {
        let membership = core.members();
        let is_lost = |voter: &ReplicaId| {
            *voter == to
                || self.sent.contains_key(voter)
                || *voter != core.own() && !core.is_responding(*voter)
        };
        let blocks_majority = |voters: &[ReplicaId]| {
            voters.contains(&to) && 2 * voters.iter().filter(|voter| is_lost(voter)).count() >= voters.len()
        };
        if core.is_catalog()
            || membership.is_witness(to)
            || blocks_majority(&membership.voters)
            || blocks_majority(&membership.voters_outgoing)
        {
            Priority::Urgent
        } else if membership.voters.iter().any(is_lost) {
            Priority::Repair
        } else {
            Priority::Growth
        }
    }

    /// Offers a snapshot to a replica that is behind, at most one at a time. `missing` is that of the leader.
    pub(crate) fn offer<M: StateMachine>(
        &mut self,
        core: &mut Core,
        space: &mut GroupSpace,
        missing: Option<&mut MissingVoters>,
        to: ReplicaId,
    ) -> storage::Result<()> {
        let Some(&node) = core.members().nodes.get(&to) else { return Ok(()) };
        let is_requested = self.unborn_witness.take_if(|witness| *witness == to).is_some();
        if !(core.group.leads() || is_requested) || self.index(to).is_some() {
            return Ok(());
        }
        if M::IS_WITNESS && !core.has_bug(Bug::WitnessOffersSnapshot) {
            // The replica may yet be founded, or complete the snapshot of an earlier leader.
            core.group.probe_first_entry(to);
            return Ok(());
        }
        let is_witness = core.members().is_witness(to);
        if !is_witness
            && (!space.has_room_for_snapshot(core, to)
                || missing.is_some_and(|missing| missing.awaits_founder(core, to)))
        {
            return Ok(());
        }
        let mut view = core.context.options.store.view(core.shared.name)?;
        let mut index = view.applied_index()?;
        // A keyspace without a membership has applied no change of it, and none is durable.
        let stored = stored_membership(view.as_ref())?;
        let mut membership = stored.unwrap_or_else(|| core.memberships.durable().clone());
        membership.last_timestamp = core.newest_time;
        if is_witness {
            (index, membership) = start_of_witness(core, index, membership)?;
            // The receiver learns its role from this membership, so the change that adds it must be applied.
            if !membership.is_witness(to) {
                return Ok(());
            }
            view = Arc::new(WitnessView { index, membership: membership.encode() });
        }
        let index_term = core.group.log().term_of(index);
        let header = SnapshotHeader {
            shard: core.shard(),
            from: core.own(),
            to,
            term: core.group.term(),
            index,
            index_term: index_term.expect("the log keeps the term of the applied index"),
            membership: membership.encode(),
        };
        core.trace(|| Event::Offers { to, index });
        let view = core.snapshot_view::<M>(view);

        let task = core.context.scheduler.begin(Kind::SnapshotSent, Some(core.shard()));
        let priority = self.snapshot_priority(core, to);
        task.set_peer(node);
        task.set_priority(priority);
        let attempt = Arc::new(Attempt::new(task));
        self.sent.insert(to, Sent { index, attempt: attempt.clone(), priority, is_hurried: false });
        let shared = core.shared.clone();
        let contain = Box::new(move |fault: &storage::Fault| shared.contain(fault));
        let offer = SnapshotOffer::new(header, view, M::check_pairs, contain, attempt);
        core.context.transport_to(node).send_snapshot(node, offer);
        Ok(())
    }
}

/// The last entry and the membership of a witness's snapshot, given those of this copy's store.
fn start_of_witness(
    core: &Core,
    applied: LogIndex,
    stored: Membership,
) -> storage::Result<(LogIndex, Membership)> {
    if !stored.is_joint() || !core.keeps_change() || core.has_bug(Bug::WitnessSkipsChange) {
        return Ok((applied, stored));
    }
    // Few entries follow the change, and this happens only while a copy or the witness fails during it.
    let (log, own) = (core.context.options.raft_log.as_ref(), core.own());
    for before in (core.group.log().truncated().0.get()..applied.get()).rev().map(LogIndex) {
        let entries = read_entries(log, own, before.next()..before.next().next(), 1)?;
        if entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal) {
            return Ok((before, stored.before_joint()));
        }
    }
    // This copy has got the change in a snapshot, from the other copy.
    Ok((applied, stored))
}
