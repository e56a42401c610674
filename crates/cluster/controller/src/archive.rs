//! Moves the change log of an ended shard to the archive of its database: of the source of a reshard, or of a dropped collection.
//! A large log of a source stays where it is, as long as it can (`in_place`).
//!
//! The node of the shard's primary does it, and the next one starts again. Always holds: the catalog records the end only when the
//! log is final. The replicas are removed after that record, so a reader finds the events in them or in the archive, or learns that
//! they are lost. A log waits for its archive however long that takes. If space is what it waits for, its shard deletes its documents.
//! Only the log of a dropped collection is ever discarded, and only while writes are refused without its space.

mod in_place;
mod replace;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use base::{Code, CollectionId, Error, Result, ShardId};
use catalog::confinement::NO_ARCHIVE;
use catalog::{CollectionRecord, CollectionState, Command, ShardPlacement};
use cluster::context::offload;
use cluster::peer::Operation;
use cluster::resolve::sole_shard;
use cluster::retry::is_stale;
use cluster::{Cluster, OperationContext, ShardHandle};
use query::change_log::{ArchiveBatch, LogHead, LogId};
use query::evaluate::ShardCommand;
use query::staged::Area;
use query::{Failure, change_log};
use replica::bugs::Bug;
use replica::pace::Kind;
use shard::ShardService;
use shard::client::ShardClient;
use storage::View;

use crate::transactions::{Resolver, can_have_primary};
use crate::transfers::Transfers;
use crate::witness_log;

/// After this time without an answer of the archive, the copy frees its read view and begins again.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// The nodes have measured their disks again by then.
const SPACE_NOTICED_AFTER: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A larger log stays in its shard while a copy of the archive is away, because the archive's witness would have to keep it.
const WITNESSED_BYTES_MAX: u64 = 256 << 10;
/// A dropped shard whose log and files are both smaller frees too little on a full disk to give up its events.
const DISCARDED_BYTES_MIN: u64 = 1 << 20;

/// Archives the logs of the ended shards that this node leads.
pub(crate) struct Archiver {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    client: Arc<ShardClient>,
    resolver: Arc<Resolver>,
    transfers: Arc<Transfers>,
    vacates_small: AtomicBool,
}

impl Archiver {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        client: &Arc<ShardClient>,
        resolver: &Arc<Resolver>,
        transfers: &Arc<Transfers>,
    ) -> Archiver {
        Archiver {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            client: Arc::clone(client),
            resolver: Arc::clone(resolver),
            transfers: Arc::clone(transfers),
            vacates_small: AtomicBool::new(false),
        }
    }

    /// This node's replica of an ended shard, if it must stay for its log. One whose group has lost its majority for good need not.
    pub(crate) fn replica_to_archive(
        &self,
        record: &CollectionRecord,
        placement: &ShardPlacement,
    ) -> Option<ShardHandle> {
        let replica =
            self.cluster.host.shard(placement.shard).filter(|_| record.must_archive(placement.shard));
        replica.filter(|replica| can_have_primary(&replica.membership(), placement))
    }

    /// Archives the log of a shard that no longer serves, in the background, if this node's replica leads.
    pub(crate) fn archive_log(self: &Arc<Self>, collection: CollectionId, replica: ShardHandle) {
        self.in_background(replica, move |archiver, replica| async move {
            archiver.archive(collection, &replica).await
        });
    }

    fn in_background<F>(
        self: &Arc<Self>,
        replica: ShardHandle,
        work: impl FnOnce(Arc<Self>, ShardHandle) -> F,
    ) where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let Some(guard) = self
            .cluster
            .replicas
            .is_leader(&replica)
            .then(|| self.transfers.running.begin(vec![replica.shard()]))
            .flatten()
        else {
            return;
        };
        let (shard, work) = (replica.shard(), work(Arc::clone(self), replica));
        self.cluster.spawner.spawn(Box::pin(async move {
            let _guard = guard;
            if let Err(error) = work.await {
                // The next reconciliation tries again.
                tracing::debug!(%error, %shard, "the change log of an ended shard is not archived yet");
            }
        }));
    }

    async fn archive(self: &Arc<Self>, collection: CollectionId, replica: &ShardHandle) -> Result<()> {
        if self.leaves_in_place(replica).await? {
            return Ok(());
        }
        let (shard, (mut view, mut state)) = (replica.shard(), replica.read_internal().await?);
        let is_skipped = match state.prepared.is_empty() {
            true => self.cluster.host.has_bug(Bug::RemoveWithCommitRecord),
            false => self.cluster.host.has_bug(Bug::ArchivedWithPrepared),
        };
        // Nobody can ask the shard for an outcome afterwards, and the events of what it has prepared are not in its log yet.
        if state.has_open_transactions() && !is_skipped {
            self.resolver.settle(collection, replica, &state).await?;
            let is_unlogged = |area: &Area| area.unlogged().is_some();
            self.shards.participant.advance_areas(replica, &is_unlogged).await?;
            (view, state) = replica.read_internal().await?;
            if !state.prepared.is_empty() || state.staged.iter().any(is_unlogged) {
                return Err(Error::new(Code::LOCK_BUSY, "the shard has not resolved its transactions"));
            }
        }
        let head =
            self.cluster.replicas.step(shard, LogHead::read(&view, LogId::Own).map_err(Failure::from))?;
        let mut area = Some(NO_ARCHIVE.to_owned());
        if head.bytes > 0 {
            match self.copy_log(replica, view, (collection, shard), None).await {
                Err(error) if error.code != Code::OUT_OF_DISK_SPACE => return Err(error),
                Err(error) => {
                    if !self.fills_witness_log(replica).await && !self.vacate(replica, head.bytes).await? {
                        return Err(error);
                    }
                    tracing::warn!(%error, %shard, "the change log of a dropped collection is discarded, so that writes can go on");
                }
                Ok(key) => area = key,
            }
        }
        let newest = head.newest.map(|newest| newest.time);
        self.cluster.catalog.change(Command::LogArchived { shard, newest, area }).await.map(drop)
    }

    /// Frees the documents of a shard whose log waits for space. Returns whether it was dropped and is still large, and full disks
    /// refuse writes even so.
    async fn vacate(&self, replica: &ShardHandle, log_bytes: u64) -> Result<bool> {
        let state = replica.state();
        if !state.is_vacated && state.may_be_vacated() {
            replica.write_internal(ShardCommand::Vacate).await?;
        }
        let is_in_the_way = || -> Result<bool> {
            Ok(self.is_drop_on_full_disk(replica)
                && log_bytes.max(self.stored_bytes(replica)?) >= DISCARDED_BYTES_MIN)
        };
        if !is_in_the_way()? {
            return Ok(false);
        }
        match replica.compact().await {
            Err(error) if error.code != Code::OUT_OF_DISK_SPACE => return Err(error),
            _ => tokio::time::sleep(SPACE_NOTICED_AFTER).await,
        }
        is_in_the_way()
    }

    fn stored_bytes(&self, replica: &ShardHandle) -> Result<u64> {
        let host = &self.cluster.host;
        let own = host.replicas().into_iter().find(|listed| listed.name.replica == replica.replica());
        let size = own.map_or(Ok(0), |own| host.store().size_bytes(own.name));
        self.cluster.replicas.step(replica.shard(), size.map_err(query::Failure::from))
    }

    /// Whether the collection of a shard was dropped, and writes are refused while a running node with one of its copies is full.
    fn is_drop_on_full_disk(&self, replica: &ShardHandle) -> bool {
        let catalog = self.cluster.catalog.copy();
        let Some((record, placement)) = catalog.placement(replica.shard()) else { return false };
        let mut running =
            placement.members().filter(|placed| !self.cluster.roster.is_disconnected(placed.node));
        record.state == CollectionState::Dropping
            && record.kept_drop.is_none()
            && replica.check_space(|| storage::Purpose::Write).is_err()
            && (!self.cluster.host.disk().allows(storage::Purpose::Write)
                || running.any(|placed| catalog.node(placed.node).is_some_and(|node| node.lacks_space)))
    }

    /// Whether writes are refused for a full log, of which the dropped collection of this shard has a large part.
    async fn fills_witness_log(&self, replica: &ShardHandle) -> bool {
        let catalog = self.cluster.catalog.copy();
        let Some((record, placement)) = catalog.placement(replica.shard()) else { return false };
        record.state == CollectionState::Dropping
            && !replica.membership().witnesses.is_empty()
            && replica.check_space(|| storage::Purpose::Write).is_err()
            && witness_log::is_filled_by(&self.cluster, record, placement).await
    }

    /// Whether the witness of an archive would have to keep what is written to it.
    fn lacks_copy(&self, archive: CollectionId) -> bool {
        let catalog = self.cluster.catalog.copy();
        let shards = catalog.collection(archive).into_iter().flat_map(|record| &record.shard_map.shards);
        let mut copies = shards.filter(|shard| shard.witness.is_some()).flat_map(ShardPlacement::members);
        copies.any(|placed| self.cluster.roster.is_disconnected(placed.node))
    }

    /// The archive that takes the logs of a collection. Creates it if necessary. `last_database` is for a collection that is gone.
    async fn archive_of(
        &self,
        collection: CollectionId,
        last_database: Option<&str>,
    ) -> Result<Arc<CollectionRecord>> {
        loop {
            // The name and the archive come from one state of the catalog, so any later rename finds the database in that archive.
            let catalog = self.cluster.catalog.now().await?;
            let database = catalog
                .collection(collection)
                .map(|record| record.namespace.database.as_str())
                .or(last_database);
            let database = database
                .ok_or_else(|| Error::new(Code::WRITE_CONFLICT, "the collection has gone meanwhile"))?;
            let database =
                if self.cluster.host.has_bug(Bug::ArchivedOutsideArea) { "local" } else { database };
            match catalog.confinement().open_archive_of(database) {
                Some(archive) => return Ok(Arc::clone(archive)),
                None => {
                    self.cluster
                        .catalog
                        .change(Command::OpenArchive { database: database.to_owned() })
                        .await?
                }
            };
        }
    }

    /// Copies the log of a shard from a view of its own replica, or of an outdated archive. Returns the key of its archive.
    async fn copy_log(
        self: &Arc<Self>,
        replica: &ShardHandle,
        view: Arc<dyn View>,
        (collection, shard): (CollectionId, ShardId),
        last_database: Option<&str>,
    ) -> Result<Option<String>> {
        let (archive, holder, mut after) =
            (self.archive_of(collection, last_database).await?, replica.shard(), None);
        let log = if holder == shard { LogId::Own } else { LogId::Archived(shard) };
        let task = self.cluster.host.scheduler().begin(Kind::Archive, Some(shard));
        let bytes =
            self.cluster.replicas.step(holder, LogHead::read(&view, log).map_err(Failure::from))?.bytes;
        loop {
            if bytes > WITNESSED_BYTES_MAX && self.lacks_copy(archive.id) {
                return Err(Error::new(
                    Code::OUT_OF_DISK_SPACE,
                    "the log would fill the witness of the archive",
                ));
            }
            let (cluster, view, reading) = (Arc::clone(&self.cluster), Arc::clone(&view), task.clone());
            let bytes_wanted = self.transfers.archive_bytes(self.ended_logs(collection));
            let read = |offload: offload::Offload| async move {
                offload.leave(u64::MAX).await;
                cluster.replicas.step(
                    holder,
                    reading
                        .run(|| change_log::archive_batch(&view, log, shard, after, bytes_wanted))
                        .map_err(Failure::from),
                )
            };
            let batch =
                offload::run(|task| self.cluster.spawner.spawn_query(task), base::Interrupt::new(), read)
                    .await;
            let batch =
                batch.unwrap_or_else(|| Err(Error::new(Code::INTERNAL_ERROR, "reading the log panicked")))?;
            task.wait_for(self.send_to_archive(replica, &batch, archive.id)).await?;
            if batch.is_last {
                return Ok(archive.archive_key().map(str::to_owned));
            }
            after = batch.end();
            task.pace(batch.size_bytes() as u64).await;
        }
    }

    /// The number of the collection's shards that have ended, and whose logs are not archived yet.
    fn ended_logs(&self, collection: CollectionId) -> usize {
        self.cluster.catalog.copy().collection(collection).map_or(0, |record| {
            let serving =
                if record.state == CollectionState::Active { record.shard_map.shards.len() } else { 0 };
            record.logging_shards().count().saturating_sub(serving)
        })
    }

    /// Fails if the archive does not answer for long.
    async fn send_to_archive(
        &self,
        source: &ShardHandle,
        batch: &ArchiveBatch,
        archive: CollectionId,
    ) -> Result<()> {
        let (cx, until) = (OperationContext::default(), self.cluster.clock.monotonic() + ATTEMPT_MAX);
        while self.cluster.replicas.is_leader(source) && !source.is_stopped() {
            let catalog = self.cluster.catalog.copy();
            let record = catalog
                .collection(archive)
                .filter(|record| !catalog.confinement().is_outdated_archive(record));
            let replaced = || Error::new(Code::WRITE_CONFLICT, "the archive is being replaced");
            let shard_ref = record.and_then(sole_shard).ok_or_else(replaced)?;
            if catalog.confinement().would_spread_abroad(source.shard(), shard_ref.shard) {
                // With this code, the shard deletes its documents while its log waits for the balancer.
                return Err(Error::new(Code::OUT_OF_DISK_SPACE, "the archive is not in its area yet"));
            }
            match self.client.attempt(&cx, &shard_ref, Operation::Archive(Box::new(batch.clone()))).await {
                Err(error) if is_stale(&error) && self.cluster.clock.monotonic() >= until => {
                    tracing::warn!(%error, shard = %source.shard(), "a change log waits for its archive, which does not answer");
                    return Err(error);
                }
                Err(error) if is_stale(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                sent => return sent.map(drop),
            }
        }
        Err(Error::new(Code::NOT_WRITABLE_PRIMARY, "the ended shard has another primary"))
    }
}
