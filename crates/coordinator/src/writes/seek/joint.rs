//! Sends the search for one statement. The shards that a node leads share one plan and one scan, if they can be read as one.

use base::Result;
use base::versions::Feature;
use cluster::OperationContext;
use cluster::command::{JointOutcome, JointWork};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use shard::client::unexpected;

use super::Seeker;
use crate::together;

impl Seeker {
    /// The reply of each shard, in any order.
    pub(super) async fn ask_shards(
        &self,
        cx: &OperationContext,
        shard_refs: &[ShardRef],
        seek: &Operation,
    ) -> Result<Vec<(ShardRef, OperationReply)>> {
        let is_joint = cx.at.writes().is_none()
            && together::is_possible(&self.client, cx, shard_refs)
            && self.cluster.has(Feature::WriteQueues);
        let (true, Operation::Seek(command)) = (is_joint, seek) else {
            let replies = self.client.ask_all(cx, shard_refs.to_vec(), seek).await?;
            return Ok(shard_refs.iter().cloned().zip(replies).collect());
        };
        let (mut all, work) = (Vec::with_capacity(shard_refs.len()), JointWork::SeekOne(command.clone()));
        for ((first, others), outcome) in together::ask_groups(&self.client, cx, shard_refs, &work).await? {
            match outcome {
                JointOutcome::Sought(replies) if replies.len() == 1 + others.len() => {
                    all.extend(
                        std::iter::once(first)
                            .chain(others)
                            .zip(replies.into_iter().map(OperationReply::Seek)),
                    );
                }
                other => return Err(unexpected(&other)),
            }
        }
        Ok(all)
    }
}
