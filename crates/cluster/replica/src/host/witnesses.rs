//! The witnesses of a node ([`crate::witness`]).
//!
//! They are listed apart from the copies, and nobody outside gets a handle of one. So nothing can read from a witness, or take it for a
//! copy. While a shard's members change, a node may have both a copy and a witness of that shard.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{LogIndex, NodeId, ReplicaId, ShardId, Term};
use raft::eraftpb::{Message, MessageType};
use storage::KvBatch;

use super::{HostOf, is_intact, list};
use crate::group::response_to;
use crate::handle::ReplicaHandle;
use crate::machine::StateMachine;
use crate::membership::{MEMBERSHIP_KEY, Membership};
use crate::witness::{UNBORN_CONTEXT, WitnessLog, WitnessMachine};

/// Witnesses take no entries while so many bytes wait for their disk. No leader waits for a witness while the copies commit, so nothing
/// else would bound that memory.
const UNLOGGED_BYTES_MAX: u64 = 48 << 20;

/// The status of a witness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessStatus {
    /// The shard.
    pub shard: ShardId,
    /// The witness.
    pub replica: ReplicaId,
    /// The membership at its commit index.
    pub membership: Arc<Membership>,
    /// Current term.
    pub term: Term,
    /// Whether it leads, until a copy has caught up.
    pub leads: bool,
    /// The node of the leader, as far as the witness knows.
    pub leader_node: Option<NodeId>,
    /// Highest index known committed.
    pub commit: LogIndex,
    /// Highest index applied.
    pub applied: LogIndex,
    /// The first entry of its log. It follows `last_index` if the log is empty.
    pub first_index: LogIndex,
    /// The last entry of its log.
    pub last_index: LogIndex,
    /// About the size of these entries.
    pub log_bytes: u64,
    /// The entries that a copy lacks. Only these count in the node's budget.
    pub kept_entries: u64,
    /// Their size.
    pub kept_bytes: u64,
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// Creates the witness of a new shard. On return, it is fsynced and runs. Does nothing if it exists.
    pub async fn create_witness(
        &self,
        shard: ShardId,
        replica: ReplicaId,
        membership: &Membership,
    ) -> base::Result<()> {
        assert!(membership.is_witness(replica), "the membership names a witness as such");
        let _changing = self.inner.changing.lock().await;
        match self.witness_handle(shard) {
            Some(present) if present.replica() == replica => return Ok(()),
            None if !self.is_dropped(replica) => {}
            _ => return Err(self.inner.context.refusal(shard)),
        }
        let mut initial = KvBatch::default();
        initial.put(MEMBERSHIP_KEY, membership.encode());
        let opened = self.create_and_open(shard, replica, membership, initial).await?;
        list(&self.inner.witnesses, shard, opened);
        self.deliver_early_messages(shard);
        Ok(())
    }

    /// Lets a candidate create a witness that has got its vote while this node was away. Its group may have no leader without it.
    ///
    /// The caller has proved that this node has never dropped the witness. Otherwise an outdated copy could get a forgotten vote.
    pub fn expect_witness(&self, shard: ShardId, replica: ReplicaId) {
        let mut expected = self.inner.expected_witnesses.lock();
        if self.witness_handle(shard).is_none() {
            expected.insert(replica);
        }
    }

    /// Whether a witness is expected, and does not exist yet.
    pub fn expects_witness(&self, replica: ReplicaId) -> bool {
        self.inner.expected_witnesses.lock().contains(&replica)
    }

    /// The request for a snapshot, if the message is a pre-vote for an expected witness.
    pub(super) fn response_of_expected_witness(&self, message: &Message) -> Option<Message> {
        let is_pre_vote = message.get_msg_type() == MessageType::MsgRequestPreVote;
        (is_pre_vote && self.expects_witness(ReplicaId(message.to))).then(|| Message {
            reject: true,
            context: UNBORN_CONTEXT.into(),
            ..response_to(message, MessageType::MsgRequestPreVoteResponse)
        })
    }

    /// The witnesses of this node, by shard.
    pub fn witnesses(&self) -> Vec<WitnessStatus> {
        self.witness_handles().iter().map(status).collect()
    }

    /// The witness of a shard on this node.
    pub fn witness(&self, shard: ShardId) -> Option<WitnessStatus> {
        self.witness_handle(shard).as_ref().map(status)
    }

    /// What the witnesses of this node keep for lagging copies, and what they may keep.
    pub fn witness_log(&self) -> WitnessLog {
        self.inner.context.witness_log()
    }

    pub(super) fn witness_handle(&self, shard: ShardId) -> Option<ReplicaHandle<WitnessMachine>> {
        self.inner.witnesses.load().get(&shard).filter(is_intact).cloned()
    }

    pub(super) fn witness_handles(&self) -> Vec<ReplicaHandle<WitnessMachine>> {
        let witnesses = self.inner.witnesses.load();
        witnesses.values().filter(is_intact).cloned().collect()
    }

    /// Whether a witness has the memory for a message. The leader sends dropped entries again.
    pub(super) fn witnesses_take(&self, message: &Message) -> bool {
        message.entries.is_empty()
            || self.inner.context.witnessed.unlogged_bytes.load(Ordering::Relaxed) <= UNLOGGED_BYTES_MAX
    }
}

fn status(witness: &ReplicaHandle<WitnessMachine>) -> WitnessStatus {
    let (after, amount, kept) = *witness.shared.witnessed.lock();
    WitnessStatus {
        shard: witness.shard(),
        replica: witness.replica(),
        membership: witness.membership(),
        term: witness.term(),
        leads: witness.leader() == Some(witness.replica()),
        leader_node: witness.leader_node(),
        commit: witness.commit_index(),
        applied: witness.applied_index(),
        first_index: after.next(),
        last_index: LogIndex(after.get() + amount.entries),
        log_bytes: amount.bytes,
        kept_entries: kept.entries,
        kept_bytes: kept.bytes,
    }
}
