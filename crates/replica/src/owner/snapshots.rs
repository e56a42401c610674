//! When a leader offers a snapshot: to each replica that needs entries which are no longer in the Raft log.
//!
//! Always holds: an attempt is forgotten only after its answer was handled. Otherwise the replica would still seem to be
//! behind: the log would be compacted past the snapshot that it has just installed, and it would get another one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::id::CATALOG_SHARD;
use base::versions::Feature;
use base::{LogIndex, NodeId, ReplicaId};

use super::Owner;
use crate::group::GroupOutput;
use crate::machine::StateMachine;
use crate::membership::stored_membership;
use crate::pace::{Kind, Priority, Task};
use crate::snapshot::{Attempt, SnapshotHeader, SnapshotOffer};
use crate::trace::Event;

/// The snapshots that are being sent, by their receivers. An attempt may outlast the leadership.
#[derive(Default)]
pub(super) struct Sending(BTreeMap<ReplicaId, (LogIndex, Arc<Attempt>)>);

impl Sending {
    /// The last entry of the snapshot that a replica is being sent.
    pub(super) fn index(&self, to: ReplicaId) -> Option<LogIndex> {
        self.0.get(&to).map(|(index, _)| *index)
    }

    /// Asks for the rest of each snapshot to be sent without pauses.
    pub(super) fn hurry(&self) {
        self.0.values().for_each(|(_, attempt)| attempt.task.set_priority(Priority::Urgent));
    }

    fn ended(&self) -> Vec<ReplicaId> {
        let ended = self.0.iter().filter(|(_, (_, attempt))| attempt.has_ended.load(Ordering::SeqCst));
        ended.map(|(to, _)| *to).collect()
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.0.values().for_each(|(_, attempt)| attempt.is_outdated.store(true, Ordering::SeqCst));
    }
}

impl<M: StateMachine> Owner<M> {
    /// Marks the attempts that are outdated. Handles the answers of the attempts that have ended, and then forgets these.
    pub(super) fn end_snapshots(&mut self) -> storage::Result<()> {
        for (to, (index, attempt)) in &self.sending.0 {
            let is_member = self.memberships.current().nodes.contains_key(to);
            if !self.group.leads() || !is_member || self.group.log().term_of(*index).is_none() {
                attempt.is_outdated.store(true, Ordering::SeqCst);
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

    fn snapshot_task(&self, to: ReplicaId, node: NodeId) -> Task {
        let task = self.context.scheduler.begin(Kind::SnapshotSent, Some(self.shard()));
        task.set_peer(node);
        let is_lost = |voter: &ReplicaId| {
            *voter == to || *voter != self.shared.name.replica && !self.is_responding(*voter)
        };
        if self.shard() == CATALOG_SHARD {
            task.set_priority(Priority::Urgent);
        } else if self.memberships.current().voters.iter().any(is_lost) {
            task.set_priority(Priority::Repair);
        }
        task
    }

    /// Offers snapshots, at most one at a time to each replica.
    pub(super) fn send_snapshots(&mut self, output: &GroupOutput) -> storage::Result<()> {
        for &to in &output.behind {
            let Some(&node) = self.memberships.current().nodes.get(&to) else { continue };
            if !self.group.leads() || self.sending.index(to).is_some() || !self.has_room_for_snapshot(to) {
                continue;
            }
            if self.awaits_founder(to) {
                continue;
            }
            let view = self.context.options.store.view(self.shared.name)?;
            let index = view.applied_index()?;
            let index_term = self.group.log().term_of(index);
            // A keyspace without a membership has applied no change of it, and none is durable.
            let stored = stored_membership(view.as_ref())?;
            let mut membership = stored.unwrap_or_else(|| self.memberships.durable().clone());
            membership.last_timestamp = self.entry_times.newest();
            let header = SnapshotHeader {
                shard: self.shard(),
                from: self.shared.name.replica,
                to,
                term: self.group.term(),
                index,
                index_term: index_term.expect("the log keeps the term of the applied index"),
                membership: membership.encode(),
            };
            self.trace(|| Event::Offers { to, index });
            let view = self.snapshot_view(view);
            let has_blocks = self.context.cluster_version.get().has(Feature::ResumedSnapshots);
            let attempt = Arc::new(Attempt::new(self.snapshot_task(to, node), has_blocks));
            self.sending.0.insert(to, (index, attempt.clone()));
            let shared = self.shared.clone();
            let contain = Box::new(move |fault: &storage::Fault| shared.contain(fault));
            let offer = SnapshotOffer::new(header, view, M::check_pairs, contain, attempt);
            self.context.options.transport.send_snapshot(node, offer);
        }
        Ok(())
    }
}
