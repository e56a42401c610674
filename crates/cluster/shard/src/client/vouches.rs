//! The router's part in a vouched write: it waits for its own replica's disk (`docs/decisions/157-two-disks.md`).
//!
//! Always holds: a reply with a vouch is passed on only when its entry is committed. Otherwise it counts as lost.

use std::time::Duration;

use base::versions::Feature;
use base::{NodeId, ShardId};
use cluster::OperationContext;
use cluster::command::JointWork;
use cluster::peer::{Operation, PeerFailure, PeerRequest};
use cluster::retry::PRIMARY_CHANGED;
use query::transaction::TransactionStep;
use replica::Vouch;
use replica::bugs::Bug;

use super::ShardClient;

/// How much later than the leader's this node's disk may be, if two round trips are shorter.
const LATENESS_MIN: Duration = Duration::from_millis(10);
/// For how long this node takes no vouch after its disk was later than that.
const PAUSE: Duration = Duration::from_secs(2);

impl ShardClient {
    /// Whether the reply to an operation may come with a vouch. It must be a write that a client waits for.
    pub(super) fn takes_vouch(&self, cx: &OperationContext, shard: ShardId, operation: &Operation) -> bool {
        let is_awaited = match operation {
            Operation::Write(_) | Operation::FindAndModify(_) => cx.at.writes().is_none(),
            Operation::Joint(command) => matches!(command.work, JointWork::Write { .. }),
            Operation::Transaction(TransactionStep::Prepare(_) | TransactionStep::Commit(_)) => {
                cx.at.writes().is_some_and(|writes| !writes.has_staged())
            }
            _ => false,
        };
        is_awaited
            && self.cluster.catalog.version().has(Feature::Vouches)
            && self.cluster.host.with_shard(shard, |_| ()).is_some()
            && self.cluster.clock.monotonic() >= *self.vouches_paused_until.lock()
    }

    /// Waits until an entry is committed that `leader` has vouched for.
    pub(super) async fn confirm(
        &self,
        cx: &OperationContext,
        (leader, shard): (NodeId, ShardId),
        vouch: Vouch,
    ) -> Result<(), PeerFailure> {
        let lost = || PeerFailure::Unreachable(PRIMARY_CHANGED.to_owned());
        let replica = self.cluster.host.shard(shard).ok_or_else(lost)?;
        if replica.has_confirmed(vouch) || self.cluster.host.has_bug(Bug::VouchNotConfirmed) {
            return Ok(());
        }
        let ask_leader = async {
            tokio::time::sleep(LATENESS_MIN.max(2 * self.cluster.peers.round_trip(leader))).await;
            *self.vouches_paused_until.lock() = self.cluster.clock.monotonic() + PAUSE;
            self.cluster.peers.call(leader, PeerRequest::AwaitCommit(shard, vouch.entry), Duration::MAX).await
        };
        tokio::select! {
            biased;
            confirmed = replica.confirm(vouch) => confirmed.map_err(|_| lost()),
            // No failure of this question says that the write was not executed.
            committed = ask_leader => committed.map(drop).map_err(|_| lost()),
            reason = cx.cancelled(&self.cluster.clock) => Err(PeerFailure::Refused { error: reason.error(), primary: None }),
        }
    }
}
