//! When a leader offers a snapshot: to each replica that needs entries which are no longer in the Raft log.

use super::Owner;
use crate::group::GroupOutput;
use crate::machine::StateMachine;
use crate::membership::stored_membership;
use crate::snapshot::{DoneGuard, SnapshotHeader, SnapshotOffer};
use crate::trace::Event;

impl<M: StateMachine> Owner<M> {
    /// Offers snapshots, at most one at a time to each replica.
    pub(super) fn send_snapshots(&mut self, output: &GroupOutput) -> storage::Result<()> {
        for &to in &output.behind {
            let Some(&node) = self.memberships.current().nodes.get(&to) else { continue };
            if !self.group.leads() || self.shared.sending.lock().contains_key(&to) {
                continue;
            }
            let view = self.context.options.store.view(self.shared.name)?;
            let index = view.applied_index()?;
            self.shared.sending.lock().insert(to, index);
            let index_term = self.group.log().term_of(index)?;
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
            let shared = self.shared.clone();
            let done = DoneGuard::new(move || {
                shared.sending.lock().remove(&to);
            });
            let shared = self.shared.clone();
            let contain = Box::new(move |fault: &storage::Fault| shared.contain(fault));
            let offer = SnapshotOffer::new(header, view, M::check, contain, done);
            self.context.options.transport.send_snapshot(node, offer);
        }
        Ok(())
    }
}
