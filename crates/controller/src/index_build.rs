//! Builds an index while writes continue, and removes the entries of a dropped index.
//!
//! `reconcile` starts a build on the node of the shard's primary, and a new primary starts it again. Each of these
//! steps can be repeated:
//! 1. The shard commits that writes maintain the index. If it has no documents, it needs no further entry.
//! 2. The entries of the older documents are made of read views and sorted, one run after the other (`query::index::Run`).
//! 3. They go through the owner loop in pieces. Documents that have changed meanwhile get a backfill, which uses their current version.
//! 4. The shard commits that the index is ready, and then the catalog does.
//!
//! If an index cannot be built, the catalog marks it as failed, with the reason for the client.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, CollectionId, IndexId, Namespace, Result};
use bytes::Bytes;
use catalog::{CollectionRecord, Command, IndexFailure, IndexSpec, IndexState};
use cluster::build_progress::{BuildKey, ShardBuild};
use cluster::peer::FailedWork;
use cluster::retry::ends_command;
use cluster::{Cluster, OperationContext, ShardHandle};
use query::evaluate::{ConfigChange, ShardCommand, ShardReply};
use query::index::{ChangedDocuments, Run, RunBuilder};
use query::series::{Span, source_index};
use query::state::ShardState;
use shard::ShardService;
use shard::definitions::dropped_indexes;
use storage::Purpose;
use tokio::sync::Semaphore;

use crate::background::{PENDING_INTERVAL, Running};
use crate::loads::replica_size;

/// Most documents in one backfill entry. Client writes are executed in between.
const BACKFILL_BATCH: usize = 500;
/// The runs that a node has in memory at a time.
const RUNS_MAX: usize = 2;
/// The documents that are added to a run before other queries have their turn.
const RUN_SLICE: usize = 500;
/// Number of index entries that one purge entry removes.
const PURGE_BATCH: usize = 2_000;

/// The pause before the next attempt if a transaction keeps a shard from indexing a document.
const LOCKED_PAUSE: Duration = Duration::from_millis(5);

/// The index builds of the shards that this node leads.
pub(crate) struct IndexBuilds {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    running: Running<BuildKey>,
    /// Limits the memory of the builds.
    runs: Arc<Semaphore>,
}

impl IndexBuilds {
    pub(crate) fn new(cluster: &Arc<Cluster>, shards: &Arc<ShardService>) -> IndexBuilds {
        IndexBuilds {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            running: Running::default(),
            runs: Arc::new(Semaphore::new(RUNS_MAX)),
        }
    }

    /// Builds an index in the background, unless this is already in progress.
    fn build_index(self: &Arc<Self>, record: &Arc<CollectionRecord>, spec: &IndexSpec, shard: &ShardHandle) {
        // No client would repeat the build of an implicit index, so it waits for space instead of failing.
        if spec.options.is_implicit && shard.check_space(|| Purpose::Background).is_err() {
            return;
        }
        let Some(running) = self.running.begin(vec![(shard.shard(), record.id, spec.id)]) else { return };
        let builder = self.builder(record, spec, shard);
        let (builds, collection) = (Arc::clone(self), record.id);
        self.cluster.spawner.spawn(Box::pin(async move {
            if !builds.still_building(collection, builder.spec.id, &builder.shard).await {
                return;
            }
            let built = builder.run().await;
            let index = builder.spec.id;
            let command = match built {
                Ok(()) => Command::IndexReady { collection, index, shard: builder.shard.shard() },
                Err(error) if error.code == Code::OUT_OF_DISK_SPACE && !builder.spec.options.is_implicit => {
                    tracing::warn!(%error, index = %builder.spec.name, "an index build is given up");
                    Command::IndexFailed { collection, failure: IndexFailure::new(index, &error) }
                }
                Err(error) if ends_command(&error) => {
                    tracing::debug!(%error, index = %builder.spec.name, "an index build was interrupted");
                    // Without a pause, a shard that is being removed would fail again and again.
                    tokio::time::sleep(PENDING_INTERVAL).await;
                    drop(running);
                    builds.cluster.unreconciled.notify_one();
                    return;
                }
                Err(error) => {
                    // The message can have values of documents. Clients see it in the reply to their command.
                    tracing::warn!(code = %error.code, index = %builder.spec.name, "an index could not be built");
                    let failure = builds.cluster.withhold(FailedWork::Index(collection, index), &error);
                    Command::IndexFailed { collection, failure: IndexFailure { index, failure } }
                }
            };
            // The next leader, or the next reconciliation, builds the index again.
            if let Err(error) = builds.cluster.change_catalog(command).await {
                tracing::debug!(%error, "could not report the result of an index build to the catalog");
            }
            drop(running);
        }));
    }

    /// Builds an index again in one shard, because this program has other sort keys for its collation than the one that has
    /// written the entries. The shard has already stopped using it. Runs in the background.
    fn rebuild_index(&self, record: &Arc<CollectionRecord>, spec: &IndexSpec, shard: &ShardHandle) {
        if shard.check_space(|| Purpose::Background).is_err() {
            return;
        }
        let Some(running) = self.running.begin(vec![(shard.shard(), record.id, spec.id)]) else { return };
        let builder = self.builder(record, spec, shard);
        self.cluster.spawner.spawn(Box::pin(async move {
            let _running = running;
            let rebuild = async {
                purge_index(&builder.shard, builder.spec.id).await?;
                builder.run().await
            };
            if let Err(error) = rebuild.await {
                // The next reconciliation tries again.
                tracing::warn!(code = %error.code, index = %builder.spec.name, "an index could not be built again");
            }
        }));
    }

    fn builder(&self, record: &CollectionRecord, spec: &IndexSpec, shard: &ShardHandle) -> Builder {
        let (shards, namespace) = (Arc::clone(&self.shards), record.namespace.clone());
        let (cluster, runs) = (Arc::clone(&self.cluster), Arc::clone(&self.runs));
        Builder {
            cluster,
            runs,
            shards,
            shard: shard.clone(),
            collection: record.id,
            namespace,
            spec: spec.clone(),
        }
    }

    /// Whether the index must still be built, according to the current catalog. This node's copy may be behind.
    async fn still_building(&self, collection: CollectionId, index: IndexId, shard: &ShardHandle) -> bool {
        let Ok(catalog) = self.cluster.catalog_now().await else { return false };
        let record = catalog.collection(collection);
        let building = |record: &Arc<CollectionRecord>| {
            record.indexes.iter().any(|(spec, state)| spec.id == index && *state == IndexState::Building)
                && !is_built(record, index, shard)
        };
        record.is_some_and(building)
    }

    /// Removes the entries of dropped indexes in the background, and then the indexes from the catalog.
    fn purge_indexes(
        self: &Arc<Self>,
        record: Arc<CollectionRecord>,
        shard: &ShardHandle,
        indexes: Vec<IndexId>,
    ) {
        let collection = record.id;
        let keys = indexes.iter().map(|index| (shard.shard(), collection, *index)).collect();
        let Some(running) = self.running.begin(keys) else { return };
        let (builds, shard) = (Arc::clone(self), shard.clone());
        self.cluster.spawner.spawn(Box::pin(async move {
            let _running = running;
            let purge = async {
                builds.shards.definitions.stop_using_dropped_indexes(&record, &shard).await?;
                for &index in &indexes {
                    purge_index(&shard, index).await?;
                }
                builds
                    .cluster
                    .change_catalog(Command::ForgetIndexes { collection, indexes: indexes.clone() })
                    .await
            };
            if let Err(error) = purge.await {
                // The next reconciliation tries again.
                tracing::debug!(%error, "dropped indexes are not purged yet");
            }
        }));
    }

    /// The leader's work for the indexes of a shard: builds new ones and those whose sort keys have changed, and removes
    /// dropped ones.
    pub(crate) async fn reconcile(
        self: &Arc<Self>,
        record: &Arc<CollectionRecord>,
        replica: &ShardHandle,
    ) -> Result<()> {
        // The keys of the index on `_id` are those of the documents, which have no sort keys.
        let has = |spec: &IndexSpec| spec.id == IndexId(0) || is_ready(&replica.state(), spec.id);
        for (spec, state) in &record.indexes {
            match state {
                IndexState::Building if !is_built(record, spec.id, replica) => {
                    self.build_index(record, spec, replica)
                }
                IndexState::Ready if !spec.options.collation().is_simple() && !has(spec) => {
                    self.rebuild_index(record, spec, replica);
                }
                _ => {}
            }
        }
        self.shards.definitions.adopt_index_options(record, replica).await?;
        let dropped = dropped_indexes(record, &replica.state());
        if !dropped.is_empty() {
            self.purge_indexes(Arc::clone(record), replica, dropped);
        }
        Ok(())
    }
}

/// Whether the catalog knows that the shard has an index which other shards are still building. After a recovery, the shard may
/// be older than the catalog.
fn is_built(record: &CollectionRecord, index: IndexId, shard: &ShardHandle) -> bool {
    record.built.contains(&(index, shard.shard())) && is_ready(&shard.state(), index)
}

fn is_ready(state: &ShardState, index: IndexId) -> bool {
    state.index(index).is_some_and(|index| index.state == IndexState::Ready && index.has_known_keys())
}

/// What a build needs.
struct Builder {
    cluster: Arc<Cluster>,
    runs: Arc<Semaphore>,
    shards: Arc<ShardService>,
    shard: ShardHandle,
    collection: CollectionId,
    namespace: Namespace,
    spec: IndexSpec,
}

impl Builder {
    async fn run(&self) -> Result<()> {
        let shard = &self.shard;
        self.write_unlocked(ShardCommand::Configure(ConfigChange::BeginIndex(self.spec.clone()))).await?;
        let (_, state) = shard.read_internal().await?;
        let (documents, _) = replica_size(&self.cluster, shard).await.unwrap_or_default();
        let key = (shard.shard(), self.collection, self.spec.id);
        let progress = self.cluster.builds.begin(&self.cluster.catalog_copy(), key, documents);
        if !is_ready(&state, self.spec.id) {
            match state.has_buckets() {
                true => self.add_measurements().await?,
                false => self.add_documents(&progress).await?,
            }
            shard.write(ShardCommand::Configure(ConfigChange::MarkReady(self.spec.id))).await?;
        }
        progress.finish();
        Ok(())
    }

    /// Only few measurements of a time series need a backfill (`query::series::source_index`).
    async fn add_measurements(&self) -> Result<()> {
        let mut rest = Some(Span::ALL);
        while let Some(span) = rest {
            let ((view, state), id) = (self.shard.read_internal().await?, self.spec.id);
            let search = move || match state.options.time_series.as_ref().zip(state.index(id)) {
                Some((series, index)) => source_index::to_backfill(series, index, view.as_ref(), span),
                None => Ok((Vec::new(), None)),
            };
            let found = self.cluster.on_query_threads(async move { search() }).await?;
            let (addresses, later) = found.map_err(|fault| self.shard.report(fault))?;
            self.backfill(&addresses).await?;
            rest = later;
        }
        Ok(())
    }

    async fn add_documents(&self, progress: &ShardBuild) -> Result<()> {
        let shard = &self.shard;
        let mut rest = Some(query::encoding::document_range());
        while let Some(documents) = rest {
            let _permit = self.runs.acquire().await;
            let changed = Arc::new(ChangedDocuments::default());
            shard.write(ShardCommand::Watch(Arc::clone(&changed))).await?;
            let (view, state) = shard.read().await?;
            let mut run = self
                .sorted(RunBuilder::new(self.spec.clone(), state.has_rich_entries, view, documents))
                .await?;
            let mut left_out = std::mem::take(&mut run.left_out);
            // The entries are not in the order of their documents, so a piece counts as its share of them.
            let (mut entries_left, mut documents_left) = (run.entry_count() as u64, run.documents);
            for piece in run.pieces(&changed) {
                let entries = piece.entry_count() as u64;
                let documents = documents_left * entries / entries_left;
                match self.write_unlocked(ShardCommand::AddEntries(Box::new(piece))).await? {
                    ShardReply::LeftOut(keys) => left_out.extend(keys),
                    other => unreachable!("a shard replied to entries with {other:?}"),
                }
                progress.add(documents);
                (entries_left, documents_left) = (entries_left - entries, documents_left - documents);
            }
            progress.add(documents_left);
            left_out.sort_unstable();
            left_out.dedup();
            for keys in left_out.chunks(BACKFILL_BATCH) {
                self.backfill(keys).await?;
                progress.add(keys.len() as u64);
            }
            rest = run.rest;
        }
        Ok(())
    }

    /// Makes a run on the query threads.
    async fn sorted(&self, mut run: RunBuilder) -> Result<Run> {
        let sorted = self.cluster.on_query_threads(async move {
            while run.add(RUN_SLICE)? {
                tokio::task::yield_now().await;
            }
            Ok(run.finish())
        });
        sorted.await?.map_err(|fault| self.shard.report(fault))
    }

    async fn backfill(&self, mut keys: &[Bytes]) -> Result<()> {
        while !keys.is_empty() {
            let (namespace, index) = (self.namespace.clone(), self.spec.id);
            match self
                .write_unlocked(ShardCommand::Backfill { namespace, index, document_keys: keys.to_vec() })
                .await?
            {
                ShardReply::Backfilled { documents, .. } => keys = &keys[documents..],
                other => unreachable!("a shard replied to a backfill with {other:?}"),
            }
        }
        Ok(())
    }

    /// Sends a command until no transaction that is being committed keeps the shard from executing it.
    async fn write_unlocked(&self, command: ShardCommand) -> Result<ShardReply> {
        loop {
            self.shard.check_space(|| Purpose::Background)?;
            match self
                .shards
                .participant
                .write_unique(&OperationContext::default(), &self.shard, command.clone())
                .await
            {
                Err(error) if error.code == Code::LOCK_BUSY => tokio::time::sleep(LOCKED_PAUSE).await,
                done => return done,
            }
        }
    }
}

async fn purge_index(shard: &ShardHandle, index: IndexId) -> Result<()> {
    loop {
        match shard.write(ShardCommand::PurgeIndex { index, limit: PURGE_BATCH }).await? {
            ShardReply::Purged { done: true, .. } => return Ok(()),
            ShardReply::Purged { .. } => {}
            other => unreachable!("a shard replied to a purge with {other:?}"),
        }
    }
}
