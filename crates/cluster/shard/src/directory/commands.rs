//! Executes the directory's commands on a shard's leader. Apart from lookups, they serve the builds of other shards' tables.

use std::sync::Arc;

use base::{Code, Error, IndexId, Result};
use bytes::Bytes;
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
use replica::pace::{Kind, Priority};

use super::Directory;
use super::partition::{changed, serving};

impl Directory {
    /// Fails as stale if this node's replica does not lead.
    pub(crate) async fn directory_here(
        self: &Arc<Self>,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: DirectoryCommand,
    ) -> Result<DirectoryReply> {
        match command {
            DirectoryCommand::Lookup(lookup) => {
                return self.answer(cx, shard_ref, &lookup).await.map(DirectoryReply::Locations);
            }
            DirectoryCommand::Keys { index, ranges, from, priority } => {
                let page =
                    self.keys(cx, shard_ref, (index, from), &ranges, priority.unwrap_or(Priority::Urgent));
                return page.boxed().await.map(DirectoryReply::Page);
            }
            DirectoryCommand::Sessions(from) => {
                return self.sessions(cx, shard_ref, from).boxed().await.map(DirectoryReply::Page);
            }
            DirectoryCommand::Revoke(layout) => {
                let replica = self.cluster.replicas.shard_of(shard_ref)?;
                let term = replica.term();
                replica.read_internal().await?;
                (replica.term() == term).then_some(()).ok_or_else(|| changed(shard_ref.shard))?;
                self.partition(shard_ref, term)?
                    .tables
                    .retain(|_, table| table.layout.indexes == layout.indexes);
            }
            DirectoryCommand::Barrier => {
                self.barrier(cx, shard_ref).boxed().await?;
                self.pages.forget(shard_ref.shard);
            }
            DirectoryCommand::Succeed(predecessor) => self.succeed(shard_ref, predecessor).boxed().await?,
        }
        Ok(DirectoryReply::Done)
    }

    /// See [`DirectoryCommand::Keys`]. A request that needs a scan is answered at this node's pace.
    async fn keys(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        (index, from): (IndexId, Bytes),
        ranges: &[(u64, u64)],
        priority: Priority,
    ) -> Result<DirectoryPage> {
        self.cluster.threads.offload(cx).await;
        let (shard, replica) = (shard_ref.shard, self.cluster.replicas.shard_of(shard_ref)?);
        let term = serving(&replica).await?.0;
        let shared = self.pages.at((shard, term, index), &from);
        let task = self.cluster.host.scheduler().begin(Kind::KeyDirectory, Some(shard));
        task.set_priority(priority);
        let scan = || async {
            // The first view may be older than a barrier that has not met this page.
            let ((_, view), mut hashes) = (serving(&replica).await?, Vec::new());
            let rest = task.run(|| scan_keys(view, index, from, &mut |hash| hashes.push(hash)));
            let rest = self.cluster.replicas.step(shard, rest.map_err(Failure::from))?.unwrap_or_default();
            task.run(|| hashes.sort_unstable());
            Ok::<_, Error>(DirectoryPage { hashes, sessions: Vec::new(), rest })
        };
        let whole = shared.content.get_or_try_init(scan).await?;
        let (mut hashes, mut later) = (Vec::new(), &whole.hashes[..]);
        for (first, last) in ranges {
            let (earlier, rest) = later.split_at(later.partition_point(|hash| hash <= last));
            hashes.extend_from_slice(&earlier[earlier.partition_point(|hash| hash < first)..]);
            later = rest;
        }
        task.pace(0).await;
        Ok(DirectoryPage { hashes, sessions: Vec::new(), rest: whole.rest.clone() })
    }

    async fn sessions(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        from: Bytes,
    ) -> Result<DirectoryPage> {
        self.cluster.threads.offload(cx).await;
        let ((_, view), mut sessions) =
            (serving(&self.cluster.replicas.shard_of(shard_ref)?).await?, Vec::new());
        let rest = scan_sessions(view, from, &mut |session, txn| {
            sessions.extend((txn > 0).then_some((session, txn)))
        });
        let rest =
            self.cluster.replicas.step(shard_ref.shard, rest.map_err(Failure::from))?.unwrap_or_default();
        Ok(DirectoryPage { hashes: Vec::new(), sessions, rest })
    }

    /// See [`DirectoryCommand::Barrier`]. Fails with `LockBusy` (46) while a large transaction is being committed.
    async fn barrier(&self, cx: &OperationContext, shard_ref: &ShardRef) -> Result<()> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        // A barrier that fails should not make other writes begin again.
        check_no_area(&replica.state())?;
        if !self.cluster.host.has_bug(Bug::ReservationOutlivesBarrier) {
            replica.write_internal(ShardCommand::CancelReservations).await?;
        }
        // The reply waits for everything that was proposed before.
        replica.write_internal(ShardCommand::RenewFences).await?;
        let state = replica.read_internal().await?.1;
        if self.cluster.host.has_bug(Bug::BuildWithoutPrepared) {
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
