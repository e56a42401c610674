//! Builds indexes while writes continue, and removes the entries of dropped indexes.
//!
//! `reconcile` starts one build for all indexes that a shard lacks, on the node of the shard's primary. A new primary continues it. Each of
//! these steps can be repeated:
//! 1. The shard commits that writes maintain the indexes. If it has no documents, it needs no further entry.
//! 2. One `scan` makes sorted runs of the entries of the older documents.
//! 3. They go through the owner loop in pieces. Documents that have changed meanwhile get a backfill, which uses their current version.
//! 4. The shard commits that the indexes are ready, and then the catalog does.
//!
//! If an index cannot be built, the catalog marks it as failed, with the reason for the client.

mod scan;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, CollectionId, Error, IndexId, Namespace, Result};
use catalog::{CollectionRecord, Command, IndexFailure, IndexSpec, IndexState};
use cluster::build_progress::{BuildKey, ShardBuild};
use cluster::peer::FailedWork;
use cluster::retry::ends_command;
use cluster::{Cluster, OperationContext, ShardHandle};
use futures::future::join_all;
use query::evaluate::{ConfigChange, ShardCommand, ShardReply};
use query::index::Checkpoint;
use query::state::{ShardIndex, ShardState};
use shard::ShardService;
use shard::definitions::dropped_indexes;
use storage::Purpose;
use tokio::sync::Semaphore;

use self::scan::Scan;
use crate::background::{Guard, PENDING_INTERVAL, Running};
use crate::loads::replica_size;

/// The builds of a node that have runs in memory at a time.
const RUNS_MAX: usize = 2;
/// Shards of up to this size have a limit of their own. Under a slow pace, the run of a large shard takes minutes.
const SMALL_SHARD_BYTES_MAX: u64 = 2 << 20;

/// The pause before the next attempt if a transaction keeps a shard from indexing a document.
const LOCKED_PAUSE: Duration = Duration::from_millis(5);

/// The index builds of the shards that this node leads.
pub(crate) struct IndexBuilds {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    running: Running<BuildKey>,
    /// Limits the memory of the builds.
    runs: Semaphore,
    small_runs: Semaphore,
    has_tiny_runs: AtomicBool,
}

impl IndexBuilds {
    pub(crate) fn new(cluster: &Arc<Cluster>, shards: &Arc<ShardService>) -> IndexBuilds {
        IndexBuilds {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            running: Running::default(),
            runs: Semaphore::new(RUNS_MAX),
            small_runs: Semaphore::new(RUNS_MAX),
            has_tiny_runs: AtomicBool::new(false),
        }
    }

    /// Lets even a small shard have several runs. For tests.
    pub(crate) fn use_tiny_runs(&self) {
        self.has_tiny_runs.store(true, Ordering::Relaxed);
    }

    fn has_tiny_runs(&self) -> bool {
        self.has_tiny_runs.load(Ordering::Relaxed)
    }

    /// Builds the indexes that a shard lacks in the background, except those that are already in progress.
    fn build_indexes(self: &Arc<Self>, record: &CollectionRecord, shard: &ShardHandle) {
        // The keys of the index on `_id` are those of the documents, which have no sort keys.
        let has = |spec: &IndexSpec| spec.id == IndexId(0) || is_ready(&shard.state(), spec.id);
        let member = |(spec, state): &(IndexSpec, IndexState)| {
            let is_rebuilt = match state {
                IndexState::Building if !is_built(record, spec.id, shard) => false,
                IndexState::Ready if !spec.options.collation().is_simple() && !has(spec) => true,
                _ => return None,
            };
            // No client would repeat these builds, so they wait for space instead of failing.
            if (is_rebuilt || spec.options.is_implicit) && shard.check_space(|| Purpose::Background).is_err()
            {
                return None;
            }
            Some(Member {
                _running: self.running.begin(vec![(shard.shard(), record.id, spec.id)])?,
                spec: spec.clone(),
                is_rebuilt,
                checkpoint: Checkpoint::default(),
                progress: Arc::default(),
            })
        };
        let members = Vec::from_iter(record.indexes.iter().filter_map(member));
        if !members.is_empty() {
            let (builds, namespace) = (Arc::clone(self), record.namespace.clone());
            let builder = Builder { builds, shard: shard.clone(), collection: record.id, namespace };
            self.cluster.spawner.spawn(Box::pin(builder.run(members)));
        }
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
                    shard.write(ShardCommand::PurgeIndex(index)).await?;
                }
                builds
                    .cluster
                    .catalog
                    .change(Command::ForgetIndexes { collection, indexes: indexes.clone() })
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
        self.build_indexes(record, replica);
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

/// An index that takes part in a build.
struct Member {
    spec: IndexSpec,
    /// Whether it is ready in the catalog, but this program has other sort keys for its collation than the one that has written the entries.
    /// The shard has already stopped using it.
    is_rebuilt: bool,
    checkpoint: Checkpoint,
    progress: Arc<ShardBuild>,
    _running: Guard<BuildKey>,
}

/// The build of some indexes in one shard.
struct Builder {
    builds: Arc<IndexBuilds>,
    shard: ShardHandle,
    collection: CollectionId,
    namespace: Namespace,
}

impl Builder {
    async fn run(self, mut members: Vec<Member>) {
        // This node's copy of the catalog may be behind.
        let Ok(catalog) = self.builds.cluster.catalog.now().await else { return };
        let Some(record) = catalog.collection(self.collection) else { return };
        members.retain(|Member { spec, is_rebuilt, .. }| {
            let wanted = if *is_rebuilt { IndexState::Ready } else { IndexState::Building };
            record.indexes.iter().any(|(own, state)| own.id == spec.id && *state == wanted)
                && !is_built(record, spec.id, &self.shard)
        });
        drop(catalog);
        if !members.is_empty() {
            let filled = self.fill(&mut members).await;
            self.conclude(members, filled).await;
        }
    }

    /// Steps 1 to 3. The result holds for the members that remain.
    async fn fill(&self, members: &mut Vec<Member>) -> Result<()> {
        let (cluster, shard) = (&self.builds.cluster, &self.shard);
        join_all(members.iter().map(|member| self.begin(member)))
            .await
            .into_iter()
            .collect::<Result<()>>()?;
        let (view, state) = shard.read_internal().await?;
        let (documents, bytes) = replica_size(cluster, shard).await.unwrap_or_default();
        for member in members.iter_mut() {
            let key = (shard.shard(), self.collection, member.spec.id);
            member.checkpoint =
                Checkpoint::load(member.spec.id, |key| view.get(key)).map_err(|fault| shard.report(fault))?;
            member.progress = cluster.builds.begin(&cluster.catalog.copy(), key, documents);
            member.progress.add(member.checkpoint.documents);
        }
        drop(view);
        let ready = Vec::from_iter(members.extract_if(.., |member| is_ready(&state, member.spec.id)));
        self.conclude(ready, Ok(())).await;
        if members.is_empty() {
            return Ok(());
        }
        let scan = Scan::new(self, documents);
        if !state.has_buckets() {
            let runs =
                if bytes <= SMALL_SHARD_BYTES_MAX { &self.builds.small_runs } else { &self.builds.runs };
            return scan.add_documents(members, runs).await;
        }
        while let Some(member) = members.pop() {
            let filled = scan.add_measurements(member.spec.id).await;
            self.conclude(vec![member], filled).await;
        }
        Ok(())
    }

    async fn begin(&self, member: &Member) -> Result<()> {
        if member.is_rebuilt {
            match self.shard.write(ShardCommand::PurgeIndex(member.spec.id)).await {
                // An earlier attempt has removed the old entries, and begun the new ones.
                Err(error) if error.code == Code::ILLEGAL_OPERATION => {}
                purged => drop(purged?),
            }
        }
        self.write_unlocked(ShardCommand::Configure(ConfigChange::BeginIndex(member.spec.clone())))
            .await
            .map(drop)
    }

    /// Ends the build of the indexes that the shard has dropped, so that they can be purged.
    fn release_dropped(&self, members: &mut Vec<Member>, state: &ShardState) {
        let is_dropped =
            |member: &mut Member| !state.index(member.spec.id).is_some_and(ShardIndex::is_maintained);
        // Outdated sort keys drop an index from the shard alone. Its next entry fails, which tells the catalog.
        let catalog = self.builds.cluster.catalog.copy();
        let indexes = catalog.collection(self.collection).map_or(&[][..], |record| &record.indexes[..]);
        let is_live = |member: &Member| {
            indexes.iter().any(|(spec, state)| spec.id == member.spec.id && state.is_live())
        };
        if members.extract_if(.., |member| is_dropped(member) && !is_live(member)).count() > 0 {
            self.builds.cluster.unreconciled.notify_one();
        }
    }

    /// Ends the build of one index with an error. Returns the error instead if it concerns all indexes.
    async fn fail(&self, members: &mut Vec<Member>, index: IndexId, error: Error) -> Result<()> {
        if ends_command(&error) {
            return Err(error);
        }
        let failed = Vec::from_iter(members.extract_if(.., |member| member.spec.id == index));
        self.conclude(failed, Err(error)).await;
        Ok(())
    }

    /// Ends the build of some indexes with the result of their scan.
    async fn conclude(&self, members: Vec<Member>, filled: Result<()>) {
        let outcomes = join_all(members.iter().map(|member| self.report(member, filled.clone()))).await;
        if let Some(error) = outcomes.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "an index build was interrupted");
            // Without a pause, a shard that is being removed would fail again and again.
            tokio::time::sleep(PENDING_INTERVAL).await;
            drop(members);
            self.builds.cluster.unreconciled.notify_one();
        }
    }

    /// Step 4, or the report of a failure. Fails if the build was only interrupted.
    async fn report(&self, member: &Member, mut built: Result<()>) -> Result<()> {
        let (cluster, collection, IndexSpec { id: index, name, options, .. }) =
            (&self.builds.cluster, self.collection, &member.spec);
        let index = *index;
        if built.is_ok() && !is_ready(&self.shard.state(), index) {
            built = self.shard.write(ShardCommand::Configure(ConfigChange::MarkReady(index))).await.map(drop);
        }
        let command = match built {
            Ok(()) if member.is_rebuilt => return Ok(()),
            Ok(()) => {
                member.progress.finish();
                Command::IndexReady { collection, index, shard: self.shard.shard() }
            }
            Err(error) if member.is_rebuilt => {
                // The next reconciliation tries again.
                tracing::warn!(code = %error.code, index = %name, "an index could not be built again");
                return Ok(());
            }
            Err(error) if error.code == Code::OUT_OF_DISK_SPACE && !options.is_implicit => {
                tracing::warn!(%error, index = %name, "an index build is given up");
                Command::IndexFailed { collection, failure: IndexFailure::new(index, &error) }
            }
            Err(error) if ends_command(&error) => return Err(error),
            Err(error) => {
                // The message can have values of documents. Clients see it in the reply to their command.
                tracing::warn!(code = %error.code, index = %name, "an index could not be built");
                let failure = cluster.withheld.withhold(FailedWork::Index(collection, index), &error);
                Command::IndexFailed { collection, failure: IndexFailure { index, failure } }
            }
        };
        // The next leader, or the next reconciliation, continues the build.
        if let Err(error) = cluster.catalog.change(command).await {
            tracing::debug!(%error, "could not report the result of an index build to the catalog");
        }
        Ok(())
    }

    /// Sends a command until no transaction that is being committed keeps the shard from executing it.
    async fn write_unlocked(&self, command: ShardCommand) -> Result<ShardReply> {
        loop {
            self.shard.check_space(|| Purpose::Background)?;
            match self
                .builds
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
