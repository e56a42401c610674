//! Linearizable reads of a follower, under a lease of its leader (`owner::replication::read_leases`).

use base::{MonoTime, NodeId};
use tokio::sync::oneshot;

use super::ReplicaHandle;
use crate::inbox::Control;
use crate::machine::{ReadView, StateMachine};
use crate::shared::{READ_LEASE_MAX, ReadLease};

impl<M: StateMachine> ReplicaHandle<M> {
    /// A lease for the follower on a node. `None` if this replica does not lead, if writes would wait long for that follower, or if
    /// there were more entries than `entries_max` since its last renewal.
    pub async fn grant_read_lease(&self, node: NodeId, entries_max: u64) -> Option<ReadLease> {
        if !self.shared.lease.holds(self.context.options.clock.as_ref()) {
            // The leader of a quiesced group has no lease to share. A read makes it prove its leadership at once.
            let _ = tokio::time::timeout(READ_LEASE_MAX / 4, self.read_internal()).await;
        }
        let (answer, answered) = oneshot::channel();
        self.owner.controls.try_send(Control::GrantReadLease { node, entries_max, answer }).ok()?;
        answered.await.ok()?
    }

    /// Takes the lease of a request that was sent after `asked`, and after this handle was made.
    pub fn accept_read_lease(&self, lease: ReadLease, asked: MonoTime) {
        self.shared.read_lease.accept(lease, asked);
    }

    /// Whether [`ReplicaHandle::read_leased`] would return a view at this time.
    pub fn has_read_lease(&self, now: MonoTime) -> bool {
        self.shared.read_lease.current_until(&self.shared.applied).is_some_and(|until| now < until)
    }

    /// As [`ReplicaHandle::read`] on a follower. `None` without a lease, and while an entry is being committed.
    pub fn read_leased(&self) -> base::Result<Option<ReadView<M::State>>> {
        let Some(until) = self.shared.read_lease.current_until(&self.shared.applied) else { return Ok(None) };
        if self.context.latch.is_set() || self.shared.is_over() {
            return Ok(None);
        }
        self.count_operation();
        // The time is checked last: a later view could be ahead of the leader's reads.
        Ok(self.view_with_state()?.filter(|_| self.context.options.clock.monotonic() < until))
    }
}
