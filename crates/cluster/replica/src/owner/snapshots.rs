//! When a leader offers a snapshot: to each replica that needs entries which are no longer in the Raft log.
//!
//! Always holds: an attempt is forgotten only after its answer was handled. Otherwise the replica would still seem to be
//! behind: the log would be compacted past the snapshot that it has just installed, and it would get another one.
//! A witness offers none, and its own snapshot has only the membership. A copy that does not lead offers that one on request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::id::CATALOG_SHARD;
use base::{LogIndex, ReplicaId};

use super::Owner;
use crate::bugs::Bug;
use crate::group::GroupOutput;
use crate::machine::StateMachine;
use crate::membership::stored_membership;
use crate::pace::{Kind, Priority};
use crate::snapshot::{Attempt, SnapshotHeader, SnapshotOffer};
use crate::trace::Event;
use crate::witness::WitnessView;

/// The snapshots that are being sent, by their receivers. An attempt may outlast the leadership.
#[derive(Default)]
pub(super) struct Sending(BTreeMap<ReplicaId, Sent>);

struct Sent {
    index: LogIndex,
    attempt: Arc<Attempt>,
    /// That of its task, whose lock all replicas share.
    priority: Priority,
    /// Whether it stays urgent, whatever the voters do.
    is_hurried: bool,
}

impl Sending {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The last entry of the snapshot that a replica is being sent.
    pub(super) fn index(&self, to: ReplicaId) -> Option<LogIndex> {
        self.0.get(&to).map(|sent| sent.index)
    }

    /// Asks for the rest of each snapshot to be sent without pauses.
    pub(super) fn hurry(&mut self) {
        for sent in self.0.values_mut() {
            sent.set_priority(Priority::Urgent);
            sent.is_hurried = true;
        }
    }

    fn ended(&self) -> Vec<ReplicaId> {
        let ended = self.0.iter().filter(|(_, sent)| sent.attempt.has_ended.load(Ordering::SeqCst));
        ended.map(|(to, _)| *to).collect()
    }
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
        for sent in self.0.values() {
            sent.attempt.is_cancelled.send_replace(true);
        }
    }
}

impl<M: StateMachine> Owner<M> {
    /// Tells the attempts what has changed. Handles the answers of the attempts that have ended, and then forgets these.
    pub(super) fn end_snapshots(&mut self) -> storage::Result<()> {
        if self.sending.is_empty() {
            return Ok(());
        }
        let priorities: Vec<_> = self.sending.0.keys().map(|to| self.snapshot_priority(*to)).collect();
        for ((to, sent), priority) in self.sending.0.iter_mut().zip(priorities) {
            if !self.memberships.current().nodes.contains_key(to) {
                sent.attempt.is_cancelled.send_replace(true);
            }
            let may_offer = self.group.leads() || self.memberships.current().is_witness(*to);
            if !may_offer || self.group.log().term_of(sent.index).is_none() {
                sent.attempt.is_outdated.store(true, Ordering::SeqCst);
            }
            // A follower does not hear from the other voters.
            if self.group.leads() {
                sent.set_priority(priority);
            }
        }
        let ended = self.sending.ended();
        if !ended.is_empty() {
            // One batch has room for the whole channel, so it has the answers.
            self.inbox.controls.receive_ready();
            self.handle_controls()?;
            // Messages that came before an answer still report the replica as behind.
            self.drive()?;
            self.sending.0.retain(|to, _| !ended.contains(to));
        }
        Ok(())
    }

    fn snapshot_priority(&self, to: ReplicaId) -> Priority {
        let membership = self.memberships.current();
        let is_lost = |voter: &ReplicaId| {
            *voter == to
                || self.sending.0.contains_key(voter)
                || *voter != self.shared.name.replica && !self.is_responding(*voter)
        };
        let blocks_majority = |voters: &[ReplicaId]| {
            voters.contains(&to) && 2 * voters.iter().filter(|voter| is_lost(voter)).count() >= voters.len()
        };
        if self.shard() == CATALOG_SHARD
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

    /// Offers snapshots, at most one at a time to each replica.
    pub(super) fn send_snapshots(&mut self, output: &GroupOutput) -> storage::Result<()> {
        for &to in &output.behind {
            let Some(&node) = self.memberships.current().nodes.get(&to) else { continue };
            let is_requested = self.peers.unborn_witness.take_if(|witness| *witness == to).is_some();
            if !(self.group.leads() || is_requested) || self.sending.index(to).is_some() {
                continue;
            }
            if M::IS_WITNESS && !self.context.has_bug(Bug::WitnessOffersSnapshot) {
                // The replica may yet be founded, or complete the snapshot of an earlier leader.
                self.group.probe_first_entry(to);
                continue;
            }
            let is_witness = self.memberships.current().is_witness(to);
            if !is_witness && (!self.has_room_for_snapshot(to) || self.awaits_founder(to)) {
                continue;
            }
            let mut view = self.context.options.store.view(self.shared.name)?;
            let mut index = view.applied_index()?;
            // A keyspace without a membership has applied no change of it, and none is durable.
            let stored = stored_membership(view.as_ref())?;
            let mut membership = stored.unwrap_or_else(|| self.memberships.durable().clone());
            membership.last_timestamp = self.entry_times.newest();
            if is_witness {
                (index, membership) = self.start_of_witness(index, membership)?;
                // The receiver learns its role from this membership, so the change that adds it must be applied.
                if !membership.is_witness(to) {
                    continue;
                }
                view = Arc::new(WitnessView { index, membership: membership.encode() });
            }
            let header = SnapshotHeader {
                shard: self.shard(),
                from: self.shared.name.replica,
                to,
                term: self.group.term(),
                index,
                index_term: self
                    .group
                    .log()
                    .term_of(index)
                    .expect("the log keeps the term of the applied index"),
                membership: membership.encode(),
            };
            self.trace(|| Event::Offers { to, index });
            let view = self.snapshot_view(view);

            let task = self.context.scheduler.begin(Kind::SnapshotSent, Some(self.shard()));
            let priority = self.snapshot_priority(to);
            task.set_peer(node);
            task.set_priority(priority);
            let attempt = Arc::new(Attempt::new(task));
            self.sending.0.insert(to, Sent { index, attempt: attempt.clone(), priority, is_hurried: false });
            let shared = self.shared.clone();
            let contain = Box::new(move |fault: &storage::Fault| shared.contain(fault));
            let offer = SnapshotOffer::new(header, view, M::check_pairs, contain, attempt);
            self.context.transport_to(node).send_snapshot(node, offer);
        }
        Ok(())
    }
}
