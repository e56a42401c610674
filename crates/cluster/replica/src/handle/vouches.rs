//! Commits that one node learns from another, without waiting for the next message of the group (`docs/decisions/157-two-disks.md`).

use base::{Code, Error, NodeId};
use tokio::sync::oneshot;

use super::ReplicaHandle;
use crate::inbox::{Control, Vouchee};
use crate::machine::StateMachine;
use crate::shared::wait_until;
use crate::vouch::{EntryId, Vouch};

impl<M: StateMachine> ReplicaHandle<M> {
    /// As [`ReplicaHandle::write_internal`], for a client on another node. A reply with a vouch counts only when that is confirmed.
    pub async fn write_for(
        &self,
        node: NodeId,
        command: M::Command,
    ) -> base::Result<(M::Reply, Option<Vouch>)> {
        let (vouch, mut vouched) = oneshot::channel();
        let reply = self.submit(command, Some(Box::new(Vouchee { node, vouch }))).await?;
        Ok((reply, vouched.try_recv().ok()))
    }

    /// Whether this replica has sent the acknowledgement that a vouch waits for.
    pub fn has_confirmed(&self, Vouch { entry, follower }: Vouch) -> bool {
        let newest = *self.shared.acknowledged.lock();
        follower == self.replica()
            && newest.is_some_and(|newest| newest.term == entry.term && newest.index >= entry.index)
    }

    /// Waits until it has. Fails like [`ReplicaHandle::await_commit`].
    pub async fn confirm(&self, vouch: Vouch) -> base::Result<()> {
        tokio::select! {
            biased;
            () = wait_until(&self.shared.acknowledgements, || self.has_confirmed(vouch)) => Ok(()),
            committed = self.await_commit(vouch.entry) => committed,
        }
    }

    /// Waits until an entry is committed in its own term. Fails if that term ends before, so that the outcome is unknown.
    pub async fn await_commit(&self, entry: EntryId) -> base::Result<()> {
        // A term is published before the commits in it.
        let is_committed = || self.commit_index() >= entry.index && self.term() == entry.term;
        let is_over = || self.term() > entry.term || self.leader().is_none() || self.is_stopped();
        wait_until(&self.shared.readers, || is_committed() || is_over()).await;
        let message = "the shard's primary has changed before the outcome was known";
        is_committed()
            .then_some(())
            .ok_or_else(|| Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, message))
    }

    /// The applied index with the current term. If that entry is of an earlier term, no follower's log matches the result, and it is ignored.
    pub fn last_applied(&self) -> EntryId {
        // An earlier term could name an entry that was overwritten.
        let index = self.applied_index();
        EntryId { term: self.term(), index }
    }

    /// Lets this follower apply an entry that another replica has applied.
    pub fn learn_commit(&self, entry: EntryId) {
        if self.commit_index() < entry.index {
            // The leader's next message tells the same.
            let _ = self.owner.controls.try_send(Control::Committed(entry));
        }
    }
}
