//! Writes the entries of a shard's older documents for several indexes, from one scan.
//!
//! The scan proceeds in runs (`query::index::RunBuilder`), each of its own read view. After a run, the shard commits a checkpoint. Indexes with
//! different checkpoints join the scan when it reaches them. Always holds: a checkpoint is proposed only after all entries and backfills of its
//! run are committed. An index that fails or is dropped leaves the scan, and the others go on.

use std::sync::Arc;

use base::{IndexId, Result};
use bytes::Bytes;
use cluster::build_progress::ShardBuild;
use futures::future::join_all;
use query::encoding::document_range;
use query::evaluate::{ShardCommand, ShardReply};
use query::index::{ChangedDocuments, Checkpoint, IndexRun, RunBuilder, Scanned};
use query::series::{Span, source_index};
use replica::bugs::Bug;
use replica::pace::{Kind, Task};
use storage::KeyRange;
use tokio::sync::Semaphore;

use super::{Builder, Member};

/// Most documents in one backfill entry. Client writes are executed in between.
const BACKFILL_BATCH: usize = 500;
/// A run has at most one in so many documents of its shard, which is what a failover can cost.
const RUNS_MIN: u64 = 8;
/// Smaller runs are not worth a checkpoint.
const RUN_DOCUMENTS_MIN: u64 = 20_000;
/// See [`super::IndexBuilds::use_tiny_runs`].
const TINY_RUN_DOCUMENTS: u64 = 5;
/// The pieces that share an fsync while the node has no clients.
const PIECES_AT_A_TIME: usize = 4;

/// The scan of one shard.
pub(super) struct Scan<'b> {
    builder: &'b Builder,
    task: Task,
    /// The shard's documents when it began.
    documents: u64,
}

impl<'b> Scan<'b> {
    pub(super) fn new(builder: &'b Builder, documents: u64) -> Scan<'b> {
        let task =
            builder.builds.cluster.host.scheduler().begin(Kind::IndexBuild, Some(builder.shard.shard()));
        Scan { builder, task, documents }
    }

    /// Only few measurements of a time series need a backfill (`query::series::source_index`).
    pub(super) async fn add_measurements(&self, id: IndexId) -> Result<()> {
        let (Builder { builds, shard, .. }, mut rest) = (self.builder, Some(Span::ALL));
        while let Some(span) = rest {
            let ((view, state), task) = (shard.read_internal().await?, self.task.clone());
            let search = move || match state.options.time_series.as_ref().zip(state.index(id)) {
                Some((series, index)) => source_index::to_backfill(series, index, view.as_ref(), span),
                None => Ok((Vec::new(), None)),
            };
            let found = builds.cluster.threads.run(async move { task.run(search) }).await?;
            let (addresses, later) = found.map_err(|fault| shard.report(fault))?;
            self.task.pace(0).await;
            self.backfill(id, &addresses).await?;
            rest = later;
        }
        Ok(())
    }

    /// Completes the entries of the members that remain. Each run takes one of the `permits`.
    pub(super) async fn add_documents(&self, members: &mut Vec<Member>, permits: &Semaphore) -> Result<()> {
        let Builder { builds, shard, .. } = self.builder;
        let mut written = Vec::new();
        loop {
            let _permit = match permits.try_acquire() {
                Ok(permit) => Ok(permit),
                Err(_) => {
                    // The permits bound the memory of runs.
                    written.clear();
                    permits.acquire().await
                }
            };
            let changed = Arc::new(ChangedDocuments::default());
            self.task.wait_for(shard.write(ShardCommand::Watch(Arc::clone(&changed)))).await?;
            let (view, state) = self.task.wait_for(shard.read()).await?;
            self.builder.release_dropped(members, &state);
            let Some(start) = members.iter().map(|member| &member.checkpoint).min().cloned() else {
                return Ok(());
            };
            self.task.set_progress(start.documents.min(self.documents), self.documents);
            let is_due = |member: &Member| member.checkpoint.next == start.next;
            let joint = members
                .iter()
                .filter(|member| !is_due(member))
                .map(|member| &member.checkpoint.next)
                .min()
                .cloned();
            let range = KeyRange { start: start.next.clone(), end: joint.clone().or(document_range().end) };
            let specs =
                members.iter().filter(|member| is_due(member)).map(|member| member.spec.clone()).collect();
            let mut builder =
                RunBuilder::new(specs, state.has_rich_entries, view, range, self.run_documents());
            builder.reuse(written);
            let Scanned { mut runs, documents, next } = self.sorted(builder).await?;
            let end = next
                .or(joint)
                .map(|next| Checkpoint { next, documents: start.documents.saturating_add(documents) });
            let mut indexes = Vec::from_iter(runs.iter().map(|run| run.index));
            if let Some(end) =
                end.as_ref().filter(|_| builds.cluster.host.has_bug(Bug::CheckpointBeforeEntries))
            {
                self.commit_checkpoint(indexes.clone(), end).await?;
            }
            for run in &mut runs {
                let index = run.index;
                let member = members.iter().find(|member| member.spec.id == index).expect("it has a run");
                if let Err(error) = self.write(run, documents, &changed, &member.progress).await {
                    indexes.retain(|other| *other != index);
                    self.builder.fail(members, index, error).await?;
                }
            }
            written = runs;
            let Some(end) = end else { return Ok(()) };
            self.commit_checkpoint(indexes, &end).await?;
            members
                .iter_mut()
                .filter(|member| is_due(member))
                .for_each(|member| member.checkpoint = end.clone());
        }
    }

    fn run_documents(&self) -> u64 {
        let least = if self.builder.builds.has_tiny_runs() { TINY_RUN_DOCUMENTS } else { RUN_DOCUMENTS_MIN };
        self.documents.div_ceil(RUNS_MIN).max(least)
    }

    /// Makes the runs on the query threads.
    async fn sorted(&self, mut builder: RunBuilder) -> Result<Scanned> {
        let (task, cluster) = (self.task.clone(), Arc::clone(&self.builder.builds.cluster));
        let (shard, mut is_patient) = (self.builder.shard.shard(), true);
        let sorted = self.builder.builds.cluster.threads.run(async move {
            loop {
                let room = cluster.large_documents.await_room(shard, &mut is_patient).await;
                let Some(bytes) = task.run(|| builder.add_slice())? else { break };
                drop(room);
                task.pace(bytes).await;
                tokio::task::yield_now().await;
            }
            Ok(builder.finish())
        });
        sorted.await?.map_err(|fault| self.builder.shard.report(fault))
    }

    /// Commits all entries of the run of so many documents.
    async fn write(
        &self,
        run: &mut IndexRun,
        mut documents: u64,
        changed: &Arc<ChangedDocuments>,
        progress: &ShardBuild,
    ) -> Result<()> {
        let (mut left_out, mut entries_left) = (std::mem::take(&mut run.left_out), run.entry_count() as u64);
        let mut pieces = run.pieces(changed);
        while entries_left > 0 {
            let count =
                if self.builder.builds.cluster.host.scheduler().has_clients() { 1 } else { PIECES_AT_A_TIME };
            let group = self.task.run(|| Vec::from_iter(pieces.by_ref().take(count)));
            let entries: u64 = group.iter().map(|piece| piece.entry_count() as u64).sum();
            let writes = group
                .into_iter()
                .map(|piece| self.builder.write_unlocked(ShardCommand::AddEntries(Arc::new(piece))));
            for reply in self.task.wait_for(join_all(writes)).await {
                match reply? {
                    ShardReply::LeftOut(keys) => left_out.extend(keys),
                    other => unreachable!("a shard replied to entries with {other:?}"),
                }
            }
            // The entries are not in the order of their documents, so pieces count as their share of them.
            let share = documents * entries / entries_left;
            progress.add(share);
            (entries_left, documents) = (entries_left - entries, documents - share);
            self.task.pace(0).await;
        }
        left_out.sort_unstable();
        left_out.dedup();
        for keys in left_out.chunks(BACKFILL_BATCH) {
            self.backfill(run.index, keys).await?;
        }
        progress.add(documents);
        Ok(())
    }

    async fn backfill(&self, index: IndexId, mut keys: &[Bytes]) -> Result<()> {
        while !keys.is_empty() {
            let namespace = self.builder.namespace.clone();
            let command = ShardCommand::Backfill { namespace, index, document_keys: keys.to_vec() };
            match self.task.wait_for(self.builder.write_unlocked(command)).await? {
                ShardReply::Backfilled { documents, .. } => keys = &keys[documents..],
                other => unreachable!("a shard replied to a backfill with {other:?}"),
            }
            self.task.pace(0).await;
        }
        Ok(())
    }

    async fn commit_checkpoint(&self, indexes: Vec<IndexId>, checkpoint: &Checkpoint) -> Result<()> {
        let command = ShardCommand::Checkpoint(indexes, checkpoint.clone());
        self.task.wait_for(self.builder.shard.write(command)).await.map(drop)
    }
}
