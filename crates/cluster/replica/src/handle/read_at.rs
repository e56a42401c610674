//! Reads of a replica's state at a time in the past.
//!
//! A shard must be closed at the time first: then no entry with a time up to it can follow. The leader closes it. After that,
//! every replica that has applied the entries until then can answer. Always holds: a view at a time contains exactly the
//! entries up to that time, or there is none.

use std::sync::Arc;

use base::{Code, Error, LogIndex, NodeId, ReplicaId, Timestamp};

use super::ReplicaHandle;
use crate::bugs::Bug;
use crate::inbox::Control;
use crate::machine::{ReadView, StateMachine};
use crate::membership::Membership;

impl<M: StateMachine> ReplicaHandle<M> {
    /// Closes the shard at a time that these nodes have `promised` before this call ([`base::HybridClock::promise`]). Returns the index of the
    /// last entry that may have an earlier time. Fails with `NotWritablePrimary` if this replica does not lead.
    pub async fn close_at(&self, time: Timestamp, promised: &[NodeId]) -> base::Result<LogIndex> {
        self.close(time, promised, None).await
    }

    /// The same for a time that the clock of another node has reached.
    pub async fn close_for(&self, time: Timestamp, node: Option<NodeId>) -> base::Result<LogIndex> {
        self.close(time, &[], node).await
    }

    async fn close(
        &self,
        time: Timestamp,
        promised: &[NodeId],
        reached_on: Option<NodeId>,
    ) -> base::Result<LogIndex> {
        let (closed, index) = *self.shared.closed.lock();
        if time <= closed {
            return Ok(index);
        }
        let clock = &self.context.options.clock;
        clock.hear(time).await.map_err(|ahead| Error::new(Code::INVALID_OPTIONS, ahead.to_string()))?;
        if self.context.has_bug(Bug::CloseWithoutMajority) {
            return Ok(self.commit_index());
        }
        let (reached, index) = self
            .ask(|answer| Control::Close { time, promised: promised.to_vec(), reached_on, answer })
            .await??;
        let mut closed = self.shared.closed.lock();
        *closed = (*closed).max((reached, index));
        Ok(index)
    }

    /// Advances the node's clock to a time, and then tells where this replica stands.
    pub async fn position_after(&self, time: Timestamp) -> base::Result<crate::Position> {
        let clock = &self.context.options.clock;
        clock.hear(time).await.map_err(|ahead| Error::new(Code::INVALID_OPTIONS, ahead.to_string()))?;
        self.ask(Control::Position).await
    }

    /// The same for the catalog and a time that is still ahead. The clock reaches it before this replica proposes or votes again.
    pub async fn position_before(&self, time: Timestamp) -> base::Result<crate::Position> {
        match self.context.options.clock.promise_for_catalog(time) {
            true => self.ask(Control::Position).await,
            false => Err(Error::new(Code::INVALID_OPTIONS, "the time is too far ahead to be promised")),
        }
    }

    /// The last index of the catalog's log. This node acknowledges later entries only after all times that it has promised so far.
    pub fn appended_index(&self) -> LogIndex {
        LogIndex(self.shared.appended.load(std::sync::atomic::Ordering::SeqCst))
    }

    /// Whether the state at a read time has every write that was acknowledged before the time was chosen. `silent` are the
    /// nodes that did not confirm the time, so their clocks may have been ahead of it. An acknowledged write is known to a
    /// majority of the voters. So at least one of these must have confirmed the time, and they must be the voters still.
    pub fn covers(&self, time: Timestamp, silent: &[NodeId]) -> bool {
        let are_same =
            self.shared.members_since.time() <= time || self.context.has_bug(Bug::VotersChangeIgnored);
        are_same && need_others(&self.membership(), silent)
    }

    /// Whether this replica leads, and has committed nothing after a time. Its state then has every acknowledged write, whichever nodes
    /// were silent.
    pub async fn is_unchanged_since(&self, time: Timestamp) -> base::Result<bool> {
        self.read_internal().await?;
        Ok(self.shared.applied_time.time() <= time)
    }

    /// The state that was kept for a read time, because later entries are applied. Keeps the time open for longer.
    pub fn kept_at(&self, time: Timestamp) -> Option<ReadView<M::State>> {
        self.context.read_times.renew(time, self.context.options.clock.monotonic());
        self.context.read_times.kept(self.shard(), time)
    }

    /// The times and the published states of the snapshots that may still read this replica.
    pub fn snapshots_in_use(&self) -> Vec<(Timestamp, Arc<M::State>)> {
        let (current, applied) = (self.state(), self.shared.applied_time.time());
        let times = self.context.read_times.in_use(self.shard(), self.context.options.clock.monotonic());
        let unchanged = |time| (applied <= time).then(|| Arc::clone(&current));
        times.into_iter().filter_map(|(time, kept)| Some((time, kept.or_else(|| unchanged(time))?))).collect()
    }

    /// The published state that [`ReplicaHandle::read_at`] would return now.
    pub fn state_at(&self, time: Timestamp) -> Option<Arc<M::State>> {
        let current = self.state();
        match self.shared.applied_time.time() <= time {
            true => Some(current),
            false => self.kept_at(time).map(|(_, state)| state),
        }
    }

    /// The state at a time. The shard must be closed at it, and this replica must have applied the index until then.
    /// `None` if later entries are applied and the state was not kept.
    pub async fn read_at(&self, time: Timestamp) -> base::Result<Option<ReadView<M::State>>> {
        if let Some(kept) = self.kept_at(time) {
            return Ok(Some(kept));
        }
        let current = self.read_behind().await?;
        if self.shared.applied_time.time() <= time {
            return Ok(Some(current));
        }
        // A later entry may have been applied meanwhile.
        Ok(self.kept_at(time))
    }
}

/// Whether the voters on these nodes are too few to commit an entry without the others.
fn need_others(membership: &Membership, silent: &[NodeId]) -> bool {
    let is_silent = |voter: &&ReplicaId| membership.nodes.get(voter).is_none_or(|node| silent.contains(node));
    let mut configurations = [&membership.voters, &membership.voters_outgoing].into_iter();
    configurations.all(|voters| voters.iter().filter(is_silent).count() <= voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_the_voters_may_be_silent() {
        let voters =
            |count: u32| Membership::of_voters((1..=count).map(|id| (ReplicaId(id.into()), NodeId(id))));
        assert!(need_others(&voters(1), &[NodeId(2)]) && !need_others(&voters(1), &[NodeId(1)]));
        assert!(need_others(&voters(3), &[NodeId(2)]) && !need_others(&voters(3), &[NodeId(1), NodeId(3)]));
        let joint = Membership { voters_outgoing: vec![ReplicaId(3)], ..voters(3) };
        assert!(need_others(&joint, &[NodeId(2)]) && !need_others(&joint, &[NodeId(3)]));
    }
}
