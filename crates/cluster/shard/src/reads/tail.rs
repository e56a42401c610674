//! One shard's part of a tailable cursor: the documents of a capped collection after a position, or those that are inserted
//! within a time.
//!
//! Always holds: the position in the reply covers every document of the view that was read, whether or not it matches. So the
//! next request examines only newer documents.

use std::time::Duration;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::command::{ScanCommand, ScanReply};
use cluster::resolve::ShardRef;

use super::Reader;
use super::scan::Started;

impl Reader {
    /// Reads the documents after the position of the command. If there are none, waits for writes to the shard, at most for
    /// `wait`. Fails with `CappedPositionLost` (136) if the document at the position was removed.
    pub(crate) async fn tail_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &ScanCommand,
        wait: Duration,
    ) -> Result<ScanReply> {
        let until = self.cluster.clock.monotonic() + wait;
        let mut after = command.after.clone();
        loop {
            let replica = self.cluster.replicas.shard_of(shard_ref)?;
            let (applied, leader) = (replica.applied_index(), replica.leader());
            let command = &ScanCommand { after: after.clone(), ..command.clone() };
            let mut reply = self.read_after(cx, shard_ref, command).await?;
            let left = until.since(self.cluster.clock.monotonic());
            if !reply.documents.is_empty() || left.is_zero() {
                return Ok(reply);
            }
            after = Some(std::mem::take(&mut reply.position)).filter(|position| !position.is_empty());
            tokio::select! {
                () = replica.changed(applied, leader) => {}
                () = tokio::time::sleep(left) => {}
                reason = cx.interrupt.raised() => return Err(reason.error()),
            }
        }
    }

    async fn read_after(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &ScanCommand,
    ) -> Result<ScanReply> {
        let Started::Scan(mut scan) = self.start_scan(cx, Some(shard_ref), command).await? else {
            return Err(Error::new(Code::STALE_CONFIG, "the collection was dropped meanwhile"));
        };
        let mut reply = ScanReply::default();
        let more = self.fill(cx, &mut scan, command.size, &mut reply).await?;
        if !more {
            let end = self.cluster.replicas.step(shard_ref.shard, scan.read.end_of_insertions())?;
            reply.position =
                end.map_or_else(|| command.after.clone().unwrap_or_default(), |end| end.encode());
        }
        Ok(reply)
    }
}
