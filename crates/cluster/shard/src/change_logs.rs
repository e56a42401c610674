//! The change logs of this node's replicas: reports of how far they are closed, reads, and the removal of old records.
//!
//! Always holds: neither a report nor a read of a live shard wakes its group, or waits for its owner loop.

use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Error, Interrupt, Result, ShardId};
use cluster::context::offload;
use cluster::peer::{LogPages, PeerFailure, ReportReply, ReportRequest, ShardRead, ShardReads};
use cluster::{Cluster, OperationContext, ShardHandle};
use query::Failure;
use query::change_log::{self, ArchiveBatch, LogPage, TrimLimits};
use query::evaluate::{ShardCommand, ShardReply};
use replica::activity::ChangeNumber;
use replica::bugs::Bug;
use replica::pace::Kind;

/// The longest time for which a request for a report is held.
const HOLD_MAX: Duration = Duration::from_secs(10);
/// While only other shards make progress, a held request looks no more often than this.
const LOOK_INTERVAL: Duration = Duration::from_millis(1);
/// Most bytes of events that are read on a serving thread.
pub const SERVED_BYTES_MAX: u32 = 256 * 1024;
/// Most bytes of events in one reply, besides one large event.
pub const READ_BYTES_MAX: u32 = 4 * 1024 * 1024;

/// Reads and trims the change logs of this node's replicas.
pub struct LogReader {
    pub(crate) cluster: Arc<Cluster>,
}

impl LogReader {
    /// This node's report, when there is progress or the request's time is over.
    pub async fn report(&self, request: &ReportRequest) -> ReportReply {
        let since =
            request.since.filter(|(boot, _)| *boot == self.cluster.ids.boot).map(|(_, number)| number);
        let hold = Duration::from_millis(request.hold_ms.into()).min(HOLD_MAX);
        if let Some(time) = request.applied_until {
            let _ = tokio::time::timeout(hold, self.cluster.host.activity().await_applied(time)).await;
        } else if let Some(since) = since.filter(|_| request.hold_ms > 0) {
            let _ = tokio::time::timeout(hold, self.await_progress(since, request)).await;
        }
        self.report_now(since)
    }

    /// This node's report of what has changed after `since`.
    pub fn report_now(&self, since: Option<ChangeNumber>) -> ReportReply {
        let report =
            self.cluster.host.activity().report(&self.cluster.clock, since, self.cluster.host.injected_bug());
        if report
            .standings
            .iter()
            .any(|(shard, standing)| *shard == CATALOG_SHARD && standing.offer.is_some())
        {
            // The reader waits until its own replica of the catalog has applied as much.
            self.cluster.catalog.replica().announce_commit();
        }
        ReportReply { boot: self.cluster.ids.boot, report }
    }

    async fn await_progress(&self, since: ChangeNumber, request: &ReportRequest) {
        let (host, collections) = (&self.cluster.host, request.collections.as_ref());
        let matters = |shard: ShardId| {
            let collection = host.shard(shard).map(|replica| replica.state().collection);
            collection.zip(collections).is_none_or(|(collection, watched)| watched.contains(&collection))
        };
        let mut is_woken = false;
        loop {
            let mut progress = std::pin::pin!(host.activity().progress());
            progress.as_mut().enable();
            if host.activity().has_progressed(since, matters) {
                return;
            }
            if std::mem::replace(&mut is_woken, true) {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
            progress.await;
        }
    }

    /// Reads logs for another node. `interrupt` cancels it.
    pub async fn serve_log_reads(
        self: &Arc<Self>,
        reads: ShardReads,
        interrupt: &Interrupt,
    ) -> Result<LogPages, PeerFailure> {
        let (service, stop) = (Arc::clone(self), interrupt.clone());
        let read = |offload| async move {
            service
                .read_logs(
                    &OperationContext { interrupt: stop, offload, ..OperationContext::default() },
                    &reads,
                )
                .await
        };
        let pages =
            offload::run(|task| self.cluster.spawner.spawn_query(task), interrupt.clone(), read).await;
        pages.ok_or_else(|| PeerFailure::Lost("the request panicked on the node".to_owned()))
    }

    /// Reads logs of this node's replicas.
    pub async fn read_logs(&self, cx: &OperationContext, ShardReads(reads): &ShardReads) -> LogPages {
        let wanted_bytes: u64 = reads.iter().map(|one| u64::from(one.read.bytes_max)).sum();
        let may_be_long = |one: &ShardRead| one.read.takes_first || one.read.history.is_some();
        if wanted_bytes > SERVED_BYTES_MAX.into() || reads.iter().any(may_be_long) {
            self.cluster.threads.offload(cx).await;
        }
        let (mut pages, mut left) = (Vec::with_capacity(reads.len()), READ_BYTES_MAX);
        for one in reads {
            let read = change_log::LogRead { bytes_max: one.read.bytes_max.min(left), ..one.read.clone() };
            let page = self.read_log(cx, &ShardRead { read, ..*one }).await;
            let bytes: usize =
                page.iter().flat_map(|page| &page.events).map(|read| read.event.size_bytes()).sum();
            left = left.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
            pages.push(page.map_err(|error| PeerFailure::Refused { error, primary: None }));
        }
        LogPages(pages)
    }

    async fn read_log(
        &self,
        cx: &OperationContext,
        ShardRead { shard, applied, read }: &ShardRead,
    ) -> Result<LogPage> {
        cx.interrupt.check()?;
        let stale = || Error::new(Code::STALE_CONFIG, format!("this node does not have the log of {shard}"));
        let replica = self.cluster.host.shard(*shard).ok_or_else(stale)?;
        let (view, _) = match applied {
            None => replica.read_internal().await?,
            Some(applied) if replica.applied_index() >= *applied => replica.read_behind().await?,
            Some(_) => return Err(stale()),
        };
        self.cluster
            .replicas
            .step(*shard, change_log::read(&view, read, !self.cluster.host.has_bug(Bug::TrimmedUnnoticed)))
    }

    /// Removes the records that exceed the limits. Fails as stale if the replica does not lead.
    pub(crate) async fn trim_logs_here(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        limits: TrimLimits,
    ) -> Result<()> {
        self.cluster.threads.offload(cx).await;
        if limits.forgets_replies == Some(true) {
            let forget = |from| ShardCommand::ForgetReplies { until: limits.until, from };
            let mut reply = replica.write_internal(forget(None)).await?;
            while let ShardReply::RepliesForgotten { rest: Some(rest) } = reply {
                cx.check(self.cluster.clock.monotonic())?;
                reply = replica.write_internal(forget(Some(rest))).await?;
            }
        }
        loop {
            cx.check(self.cluster.clock.monotonic())?;
            let (view, _) = replica.read_internal().await?;
            let planned = change_log::plan_trim(&view, limits).map_err(Failure::from);
            let (trims, is_all) = self.cluster.replicas.step(replica.shard(), planned)?;
            if !trims.is_empty() {
                replica.write_internal(ShardCommand::TrimLogs(trims)).await?;
            }
            if is_all {
                return Ok(());
            }
        }
    }

    /// Adds records to the archive. Fails with `OutOfDiskSpace` (14031).
    pub(crate) async fn archive_here(&self, archive: &ShardHandle, batch: Box<ArchiveBatch>) -> Result<()> {
        archive.check_space(|| storage::Purpose::Background)?;
        let write = archive.write_internal(ShardCommand::Archive(batch));
        self.cluster.host.scheduler().serve(Kind::Archive, write).await.map(drop)
    }
}
