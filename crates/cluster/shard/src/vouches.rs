//! Writes that are answered before their commit, for a router whose own replica completes it (`docs/decisions/157-two-disks.md`).
//!
//! Always holds: an operation that has a vouch sends no further write, and reports no error, before that entry is committed.

use base::Result;
use cluster::context::offload::Vouching;
use cluster::{OperationContext, ShardHandle};
use futures::FutureExt;
use futures::future::Either;
use query::evaluate::{ShardCommand, ShardReply};

/// Sends a client's command to the owner loop. The caller counts the operation.
#[inline]
pub(crate) fn write<'a>(
    cx: &'a OperationContext,
    shard: &'a ShardHandle,
    command: ShardCommand,
) -> impl Future<Output = Result<ShardReply>> {
    match cx.offload.vouching().filter(|vouching| vouching.shard == shard.shard()) {
        None => Either::Left(shard.write_at_once(command)),
        Some(vouching) => Either::Right(write_vouched(vouching, shard, command).boxed()),
    }
}

async fn write_vouched(
    vouching: &Vouching,
    shard: &ShardHandle,
    command: ShardCommand,
) -> Result<ShardReply> {
    await_commit(vouching, shard).await?;
    let (reply, vouch) = shard.write_for(vouching.node, command).await?;
    *vouching.given.lock() = vouch;
    Ok(reply)
}

/// Waits until the operation no longer depends on a vouch. Fails if the outcome of its write is unknown.
pub(crate) async fn await_commit(vouching: &Vouching, shard: &ShardHandle) -> Result<()> {
    let given = *vouching.given.lock();
    if let Some(vouch) = given {
        shard.await_commit(vouch.entry).await?;
        *vouching.given.lock() = None;
    }
    Ok(())
}
