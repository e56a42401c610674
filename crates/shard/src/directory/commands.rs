//! Executes the directory's commands on a shard's leader. Apart from lookups, they serve the builds of other shards' tables.

use std::sync::Arc;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::peer::{DirectoryCommand, DirectoryPage, DirectoryReply};
use cluster::resolve::ShardRef;
use futures::FutureExt;
use query::Failure;
use query::directory::{scan_keys, scan_sessions};
use query::evaluate::ShardCommand;
use query::staged::Area;
use query::state::ShardState;
use replica::bugs::Bug;

use super::Directory;
use super::partition::serving;

impl Directory {
    /// Fails as stale if this node's replica does not lead.
    pub(crate) async fn directory_here(
        self: &Arc<Self>,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: DirectoryCommand,
    ) -> Result<DirectoryReply> {
        let view = || async {
            self.cluster.offload(cx).await;
            serving(&self.cluster.shard_of(shard_ref)?).await.map(|(_, view)| view)
        };
        let mut page = DirectoryPage::default();
        let rest = match command {
            DirectoryCommand::Lookup(lookup) => {
                return self.answer(cx, shard_ref, &lookup).await.map(DirectoryReply::Locations);
            }
            DirectoryCommand::Revoke(layout) => {
                self.cluster.shard_of(shard_ref)?.read_internal().await?;
                self.retain(shard_ref.shard, |table| table.layout == layout);
                return Ok(DirectoryReply::Done);
            }
            DirectoryCommand::Barrier => {
                return self.barrier(cx, shard_ref).boxed().await.map(|()| DirectoryReply::Done);
            }
            DirectoryCommand::Keys { index, ranges, from } => {
                scan_keys(view().await?, index, from, &mut |hash| {
                    let range = ranges.get(ranges.partition_point(|(_, last)| *last < hash));
                    page.hashes.extend(range.is_some_and(|(first, _)| *first <= hash).then_some(hash));
                })
            }
            DirectoryCommand::Sessions(from) => scan_sessions(view().await?, from, &mut |session, txn| {
                page.sessions.extend((txn > 0).then_some((session, txn)));
            }),
        };
        page.rest = self.cluster.step(shard_ref.shard, rest.map_err(Failure::from))?.unwrap_or_default();
        Ok(DirectoryReply::Page(page))
    }

    /// See [`DirectoryCommand::Barrier`]. Fails with `LockBusy` (46) while a large transaction is being committed.
    async fn barrier(&self, cx: &OperationContext, shard_ref: &ShardRef) -> Result<()> {
        let replica = self.cluster.shard_of(shard_ref)?;
        // A barrier that fails should not make other writes begin again.
        check_no_area(&replica.state())?;
        if !self.cluster.has_bug(Bug::ReservationOutlivesBarrier) {
            replica.write_internal(ShardCommand::CancelReservations).await?;
        }
        // The reply waits for everything that was proposed before.
        replica.write_internal(ShardCommand::RenewFences).await?;
        let state = replica.read_internal().await?.1;
        if self.cluster.has_bug(Bug::BuildWithoutPrepared) {
            return Ok(());
        }
        check_no_area(&state)?;
        self.views.await_decisions(cx, &replica, &state.prepared).await
    }
}

fn check_no_area(state: &ShardState) -> Result<()> {
    match state.staged.iter().any(Area::is_locking) {
        true => Err(Error::new(Code::LOCK_BUSY, "a large transaction is being committed")),
        false => Ok(()),
    }
}
