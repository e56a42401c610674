//! Copies a source of a reshard to its targets.
//!
//! `reconcile` starts the copy on the node of the source's primary. A new primary continues where the targets say
//! that the previous one stopped. The steps are:
//! 1. The source commits that it records its changes in notes.
//! 2. Its documents are scanned. Builders fetch them and write the targets' tables (`feed`, `build`). A target without a builder gets them
//!    through its Raft log.
//! 3. The changes are sent until few are left. Then this source is reported to the catalog as caught up. Writers that outrun this step or the
//!    scan are slowed (`replica::pace::CopyLead`).
//! 4. When all sources have caught up, the catalog starts the sealing phase, and the source commits that it is sealed.
//! 5. Transactions on several shards that the source takes part in are completed. The last changes are sent, and this source is reported to the catalog as complete.
//!
//! Always holds: each target has committed the whole scan before it receives changes, and those in order. A source is complete in the catalog only after every
//! target has committed all of its documents, and a paired target has them on both disks.

mod birth_pace;
mod build;
mod delivery;
mod feed;
mod queues;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base::histogram::DurationHistogram;
use base::{Code, CollectionId, Error, Result};
use catalog::{
    Catalog, CollectionRecord, CollectionState, Command, Failure, Reshard, ReshardPhase, ReshardStep,
};
use cluster::resolve::{ShardRef, mapped_shards};
use cluster::retry::ends_command;
use cluster::{Cluster, OperationContext, ShardHandle};
use document::ShardKey;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use query::copy::{Copy, Pairs, Piece, PieceSize, has_notes_after};
use query::evaluate::{ConfigChange, ShardCommand};
use query::staged::Area;
use query::state::{Driver, Reached, ShardState};
use replica::bugs::Bug;
use replica::pace::{CopyLead, Kind, Task};
use shard::client::ShardClient;
use storage::{DiskReservation, Purpose};

use self::delivery::bytes_of;
use crate::background::PENDING_INTERVAL;
use crate::disk_space::reshard_bytes;
use crate::loads::replica_size;
use crate::transactions::Resolver;
use crate::transfers::{PIECE, Transfers};

const TINY_PIECE_KEYS: usize = 8;
/// An idle node has so many pieces under way. They keep the network, the disks and the cores busy together.
const PIECES_UNDER_WAY: usize = 4;
/// Changes are sent one piece at a time, and each costs an entry in every target. So the piece grows with the targets, up to a multiple.
const TARGETS_OF_A_PIECE: usize = 4;
const CHANGES_PIECES_MAX: usize = 3;
/// A source has caught up if all its notes fit into one piece, and are at most this many. They wait for others or for the seal, because
/// each piece costs an entry in every target.
const TAIL_NOTES_MAX: usize = 64;
const TAIL_BYTES_MAX: u64 = 256 * 1024;
/// How long it lets the targets build their search indexes. Under heavy writes, they may need the reshard to catch up.
const BUILD_WAIT: Duration = Duration::from_secs(10 * 60);
/// The pause before the next attempt if a source has not converted its time series yet.
const CONVERSION_WAIT: Duration = Duration::from_millis(500);
/// How long a source waits for the second copies of paired targets before it sends more changes, and how long once it is sealed.
const SECOND_COPY_LOOK: Duration = Duration::from_secs(2);
const SECOND_COPY_WAIT: Duration = Duration::from_secs(10);

/// What this node has copied for reshards since it started, for the metrics page.
#[derive(Debug, Default)]
pub struct CopyCounts {
    /// Number of shards that were copied completely.
    pub shards: AtomicU64,
    /// Bytes of keys and values that were sent, including those of aborted copies.
    pub bytes: AtomicU64,
    /// How long each of these shards was sealed.
    pub sealed: DurationHistogram,
}

/// Runs a [`Copier`] for each source of a reshard that this node leads, and builds the targets whose builders are here.
pub struct ReshardCopies {
    cluster: Arc<Cluster>,
    client: Arc<ShardClient>,
    resolver: Arc<Resolver>,
    transfers: Arc<Transfers>,
    counts: CopyCounts,
    feeds: feed::Feeds,
    builds: build::Builds,
    /// See [`ReshardCopies::use_tiny_pieces`].
    has_tiny_pieces: AtomicBool,
}

impl ReshardCopies {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        client: &Arc<ShardClient>,
        resolver: &Arc<Resolver>,
        transfers: &Arc<Transfers>,
    ) -> ReshardCopies {
        ReshardCopies {
            cluster: Arc::clone(cluster),
            client: Arc::clone(client),
            resolver: Arc::clone(resolver),
            transfers: Arc::clone(transfers),
            counts: CopyCounts::default(),
            feeds: feed::Feeds::default(),
            builds: build::Builds::default(),
            has_tiny_pieces: AtomicBool::new(false),
        }
    }

    /// See [`CopyCounts`].
    pub fn counts(&self) -> &CopyCounts {
        &self.counts
    }

    /// Lets even small shards be scanned in several pieces, which overlap also beside clients. For tests.
    pub fn use_tiny_pieces(&self) {
        self.has_tiny_pieces.store(true, Ordering::Relaxed);
    }

    fn has_tiny_pieces(&self) -> bool {
        self.has_tiny_pieces.load(Ordering::Relaxed)
    }

    /// Copies a source of the reshard in the background, unless this is already in progress.
    fn copy_shard(self: &Arc<Self>, collection: CollectionId, reshard: &Reshard, source: &ShardHandle) {
        let Some(guard) = self.transfers.running.begin(vec![source.shard()]) else { return };
        let (copies, reshard, source) = (Arc::clone(self), reshard.clone(), source.clone());
        self.cluster.spawner.spawn(Box::pin(async move {
            let id = reshard.id;
            let copied = match Copier::begin(&copies, collection, reshard, source).await {
                Ok(Some(copier)) => copier.run().await,
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            };
            if let Err(error) = copied {
                copies.end_copying(collection, id, error).await;
            }
            drop(guard);
            copies.cluster.unreconciled.notify_one();
        }));
    }

    /// Aborts a reshard that cannot succeed. After other errors, the current leader of the source tries again.
    async fn end_copying(&self, collection: CollectionId, reshard: base::ReshardId, error: Error) {
        if error.code == Code::OUT_OF_DISK_SPACE {
            tracing::warn!(%error, "a reshard is given up, which frees the space of its copies");
        } else if ends_command(&error) || error.code == Code::ILLEGAL_OPERATION {
            tracing::debug!(%error, "the copy of a shard was interrupted");
            tokio::time::sleep(PENDING_INTERVAL).await;
            return;
        }
        // The message can have values of documents. Clients see it in the reply to their command.
        tracing::warn!(code = %error.code, "the reshard failed and is being aborted");
        let failure = match error.code {
            Code::OUT_OF_DISK_SPACE => Failure::new(&error),
            _ => self
                .cluster
                .withheld
                .withhold(cluster::peer::FailedWork::Reshard(collection, reshard), &error),
        };
        let step = ReshardStep::Abort { failure };
        if let Err(error) =
            self.cluster.catalog.change(Command::StepReshard { collection, reshard, step }).await
        {
            tracing::debug!(%error, "could not report to the catalog that a reshard is aborted");
        }
    }

    /// Reopens a shard that still records its changes, or is sealed, for an aborted reshard. `catalog` must be
    /// current.
    async fn reopen_shard(&self, catalog: &Catalog, replica: &ShardHandle) -> Result<()> {
        let Some(noting) = replica.state().noting else { return Ok(()) };
        let Some((record, _)) = catalog.placement(replica.shard()) else { return Ok(()) };
        let is_mapped = record.shard_map.shards.iter().any(|shard| shard.shard == replica.shard());
        let is_under_way = record.reshard.as_ref().is_some_and(|reshard| reshard.id == noting);
        if is_mapped && !is_under_way && noting.get() <= record.reshards {
            replica.write(ShardCommand::Configure(ConfigChange::Reopen(noting))).await?;
            replica.write(ShardCommand::PurgeNotes).await?;
        }
        Ok(())
    }

    /// The leader's work for a shard that is, or was, a source of a reshard.
    pub(crate) async fn reconcile(
        self: &Arc<Self>,
        record: &CollectionRecord,
        replica: &ShardHandle,
    ) -> Result<()> {
        let reshard = record.reshard.as_deref();
        if let Some(reshard) = reshard.filter(|reshard| reshard.sources.contains(&replica.shard())) {
            if !reshard.paused && !reshard.complete.contains(&replica.shard()) {
                self.copy_shard(record.id, reshard, replica);
            }
            return Ok(());
        }
        if replica.state().noting.is_some() {
            // The shard may record its changes for a reshard that this node's copy of the catalog does not have yet.
            let now = self.cluster.catalog.now().await?;
            self.reopen_shard(&now, replica).await?;
        }
        Ok(())
    }
}

/// The copy of one source.
struct Copier<'a> {
    copies: &'a ReshardCopies,
    collection: CollectionId,
    /// Only the group of this source.
    reshard: Reshard,
    source: ShardHandle,
    targets: Vec<ShardRef>,
    driver: Driver,
    copy: Arc<Copy>,
    numbers: Vec<u64>,
    reached: Reached,
}

impl<'a> Copier<'a> {
    /// Makes the source record its changes, and asks the targets for their progress. `None` if there is nothing to
    /// do.
    async fn begin(
        copies: &'a ReshardCopies,
        collection: CollectionId,
        reshard: Reshard,
        source: ShardHandle,
    ) -> Result<Option<Copier<'a>>> {
        // This node's copy of the catalog may be old, and the targets may be gone.
        let catalog = copies.cluster.catalog.now().await?;
        let Some(record) = catalog.collection(collection) else { return Ok(None) };
        let is_current = |now: &&Reshard| now.id == reshard.id && !now.complete.contains(&source.shard());
        let Some(now) = record.reshard.as_deref().filter(is_current) else { return Ok(None) };
        if now.paused {
            return Ok(None);
        }
        let Some(reshard) = record.reshard_part(source.shard()) else { return Ok(None) };
        let driver = Driver { term: source.term(), run: copies.cluster.ids.next_request().sequence };
        // The source may still record its changes for a reshard that was aborted just before this one began.
        copies.reopen_shard(&catalog, &source).await?;
        if record.reshards_to_buckets() == Some(true) && !source.state().has_buckets() {
            tokio::time::sleep(CONVERSION_WAIT).await;
            return Ok(None);
        }
        let is_first = source.read_internal().await?.1.noting.is_none();
        source.write(ShardCommand::Configure(ConfigChange::Note(reshard.id))).await?;
        let (_, state) = source.read_internal().await?;
        let targets: Vec<ShardRef> =
            reshard.targets.iter().map(|placement| ShardRef::of_placement(record, placement)).collect();
        let ranges = reshard.targets.iter().map(|target| target.hashes).collect();
        let shard_key = ShardKey::from(reshard.shard_key.clone());
        let mut copy = Copy::new(source.shard(), &state, shard_key, ranges);
        if reshard.sources.len() > 1 {
            let mut sources = mapped_shards(record);
            sources.retain(|shard| reshard.sources.contains(&shard.shard));
            copy.newest = copies.client.service().directory.newest_transactions(sources).await;
        }
        let numbers = vec![0; targets.len()];
        let (copy, reached) = (Arc::new(copy), Reached::default());
        let mut copier =
            Copier { copies, collection, reshard, source, targets, driver, copy, numbers, reached };
        copier.feed_builders(is_first).await?;
        copier.ask_targets(&state).await?;
        Ok(Some(copier))
    }

    /// Registers with every target, and continues where the target with the least progress stopped.
    async fn ask_targets(&mut self, state: &ShardState) -> Result<()> {
        let reached = self.begin_run(state).await?;
        let may_be_built = reached.iter().any(|reached| reached.all_scanned);
        if may_be_built && !self.reshard.caught_up.contains(&self.source.shard()) {
            self.update_definitions().await?;
        }
        let least = reached.into_iter().filter(|reached| !reached.complete).min_by(|a, b| {
            (a.all_scanned, &a.scanned, a.followed).cmp(&(b.all_scanned, &b.scanned, b.followed))
        });
        self.reached = match least {
            // An incomplete scan is followed by all notes, from the first one.
            Some(least) if !least.all_scanned => Reached { followed: Default::default(), ..least },
            Some(least) => least,
            None => Reached { all_scanned: true, ..Reached::default() },
        };
        Ok(())
    }

    /// Reserves this node's share of a copy that begins. Fails with `OutOfDiskSpace` (14031).
    async fn reserve_space(&self) -> Result<DiskReservation> {
        let (cluster, targets) = (&self.copies.cluster, &self.reshard.targets);
        let here = targets
            .iter()
            .filter(|target| target.members().any(|placed| placed.node == cluster.node))
            .count();
        let mut bytes = 0;
        if here > 0 && self.reached == Reached::default() {
            self.source.check_space(|| Purpose::Background)?;
            let (_, document_bytes) =
                replica_size(&self.copies.cluster, &self.source).await.unwrap_or_default();
            bytes =
                reshard_bytes(self.source.size_bytes()?, document_bytes) / targets.len() as u64 * here as u64;
        }
        let reserved = cluster.host.disk().reserve(Purpose::Background, bytes);
        reserved.map_err(|shortage| {
            shortage.error(format_args!("shard {} cannot be copied", self.source.shard()))
        })
    }

    async fn run(mut self) -> Result<()> {
        let mut space = self.reserve_space().await?;
        let task = self.copies.cluster.host.scheduler().begin(Kind::Reshard, Some(self.source.shard()));
        // The targets say at which key a scan continues, but not how many documents are before it.
        if self.reached == Reached::default()
            && let Some((documents, _)) = replica_size(&self.copies.cluster, &self.source).await
        {
            task.set_progress(0, documents);
        }
        let mut lead = self.lead(&task);
        while !self.reached.all_scanned {
            if !self.should_continue() {
                return Ok(());
            }
            if !self.reached.scanned.is_empty() && self.may_overlap() {
                let reached = self.scan_overlapping(&task, &mut lead, &mut space).await?;
                self.send(vec![Pairs::new(); self.targets.len()], reached).await?;
                continue;
            }
            let piece = self.scan_at_pace(&task, &mut lead, &self.reached, &mut space).await?;
            self.send(piece.pairs, piece.reached).await?;
        }
        drop(space);
        // The seal would abort the large transactions that have begun. Later ones delay it only while they commit.
        let awaited = self.source.state();
        let builds_end = tokio::time::Instant::now() + BUILD_WAIT;
        loop {
            let (notes, is_last) = self.follow_at_pace(&task, &mut lead).await?;
            // A sealed source would stop all its clients until such a commit is complete.
            let is_committing = self.source.state().staged.iter().any(Area::is_locking);
            // A source that has caught up refuses large transactions, so it does not say so while other groups are still scanned.
            let is_awaited = is_committing
                || self.now().is_some_and(|all| all.targets.iter().any(catalog::ShardPlacement::is_unborn))
                || awaited.staged.iter().any(|area| self.source.state().area(&area.layer).is_some());
            match self.phase() {
                None => return Ok(()),
                // Other sources may be sealed already, so this one does not wait for a pause of its writers.
                Some(ReshardPhase::Sealing) if notes <= TAIL_NOTES_MAX && !is_committing => break,
                Some(ReshardPhase::Copying) if !self.should_continue() => return Ok(()),
                Some(_) if notes > TAIL_NOTES_MAX || !is_last => {}
                Some(_) if is_awaited => tokio::time::sleep(PENDING_INTERVAL).await,
                Some(_) if tokio::time::Instant::now() < builds_end && self.are_targets_building().await => {
                    tokio::time::sleep(PENDING_INTERVAL).await
                }
                Some(_) if self.await_second_copies(SECOND_COPY_LOOK).await.is_err() => {
                    tokio::time::sleep(PENDING_INTERVAL).await
                }
                Some(_) => {
                    let replica = self.copies.cluster.catalog.replica();
                    let changed = replica.changed(replica.applied_index(), replica.leader());
                    self.tell(ReshardStep::CaughtUp { source: self.source.shard() }).await?;
                    // There may be new notes, whether or not the catalog has changed.
                    let _ = tokio::time::timeout(PENDING_INTERVAL, changed).await;
                }
            }
        }
        self.finish().await
    }

    /// Keeps a task of this copy ahead of the source's writers.
    fn lead(&self, task: &Task) -> CopyLead {
        let (catalog, own) = (self.copies.cluster.catalog.copy(), self.source.state().hash_range);
        let batches = catalog.collection(self.collection).and_then(|record| {
            // The balancer splits the other shards of this width next. Its reshards have no token.
            let all = record
                .reshard
                .as_ref()
                .filter(|all| all.token == 0 && all.targets.len() > all.sources.len())?;
            let widths = record.shard_map.shards.iter().map(|shard| shard.hashes.last - shard.hashes.first);
            Some(
                widths
                    .filter(|width| *width / 3 > (own.last - own.first) / 4)
                    .count()
                    .div_ceil(all.sources.len()),
            )
        });
        CopyLead::new(task, self.source.shard(), batches.unwrap_or(1).max(1))
    }

    /// Sends the next piece of changes, unless it can wait for the seal. Returns the number of its notes, and whether they were the last.
    async fn follow_at_pace(&mut self, task: &Task, lead: &mut CopyLead) -> Result<(usize, bool)> {
        // A full piece would keep a saturated node from answering its peers.
        let read = task.wait_for(self.changes()).await?;
        let (piece, is_last) =
            self.copies.cluster.replicas.step(self.source.shard(), self.copies.compute(task, read).await?)?;
        let (notes, mut sent) = (piece.examined, 0);
        let is_caught_up = notes <= TAIL_NOTES_MAX && is_last;
        if !is_caught_up || bytes_of(&piece.pairs) > TAIL_BYTES_MAX {
            add_writes(task, &piece);
            sent = piece.noted.max(notes);
            self.send(piece.pairs, piece.reached).await?;
        }
        lead.followed(sent, is_caught_up);
        // If an earlier primary has caught up, other sources may be sealed at any time.
        if self.reshard.phase == ReshardPhase::Copying
            && !self.reshard.caught_up.contains(&self.source.shard())
        {
            task.pace(0).await;
        }
        Ok((notes, is_last))
    }

    /// Waits until both copies of each paired target have all that it was sent. The source's second copy is removed after the switch.
    async fn await_second_copies(&self, patience: Duration) -> Result<()> {
        let paired = |catalog: &Catalog| -> Vec<base::ShardId> {
            let targets = self.targets.iter().map(|target| target.shard);
            let is_awaited = !self.copies.cluster.host.has_bug(Bug::ReshardToOneDisk);
            let is_paired = |shard: &base::ShardId| is_awaited && catalog.pairs().is_paired(*shard);
            let mut paired = Vec::from_iter(targets.filter(is_paired));
            // A recovery from the second node must know the targets, because it finds the source sealed.
            paired.extend(
                Some(base::id::CATALOG_SHARD).filter(|catalog| !paired.is_empty() && is_paired(catalog)),
            );
            paired
        };
        self.copies.client.await_pairs(&OperationContext::default(), patience, &paired).await
    }

    /// Whether searches would have to wait if the targets took over now.
    async fn are_targets_building(&self) -> bool {
        let mut asked = Vec::new();
        for target in &self.reshard.targets {
            asked.extend(
                target
                    .replicas
                    .iter()
                    .map(|placed| self.copies.cluster.search.is_building(placed.node, target.shard)),
            );
        }
        futures::future::join_all(asked).await.contains(&true)
    }

    /// Seals the source and sends the remaining changes.
    async fn finish(mut self) -> Result<()> {
        let sealed_at = self.copies.cluster.clock.monotonic();
        self.seal().await?;
        tracing::info!(source = %self.source.shard(), "a shard is sealed for its reshard");
        self.copies
            .client
            .service()
            .directory
            .announce_seal(self.collection, self.reshard.id, &self.source)
            .await;
        self.await_transactions().await?;
        let mut last = self.last_changes().await?;
        let marked = Copy::add_marks(self.source.read_internal().await?.0.as_ref(), &mut last);
        self.copies.cluster.replicas.step(self.source.shard(), marked)?;
        self.send(last.pairs, Reached { complete: true, ..last.reached }).await?;
        let (collection, reshard) = (self.collection, self.reshard.id);
        if let Err(error) = self.await_second_copies(SECOND_COPY_WAIT).await {
            // The clients of the sealed source cannot wait for that node.
            let step =
                ReshardStep::Abort { failure: Failure::new(&Error::new(Code::INTERRUPTED, error.message)) };
            return self
                .copies
                .cluster
                .catalog
                .change(Command::StepReshard { collection, reshard, step })
                .await
                .map(drop);
        }
        let step = ReshardStep::Complete { source: self.source.shard() };
        self.copies.cluster.catalog.change(Command::StepReshard { collection, reshard, step }).await?;
        let sealed = self.copies.cluster.clock.monotonic().since(sealed_at);
        self.copies.counts.sealed.record(sealed);
        self.copies.counts.shards.fetch_add(1, Ordering::Relaxed);
        let sealed_ms = sealed.as_millis();
        tracing::info!(source = %self.source.shard(), %sealed_ms, "a shard was copied to its targets");
        Ok(())
    }

    async fn seal(&self) -> Result<()> {
        if self.copies.cluster.host.has_bug(Bug::ServeAfterSeal) {
            return Ok(());
        }
        // The targets may lack a dropped index, whose keys they would not register.
        if let Some(record) = self.copies.cluster.catalog.copy().collection(self.collection) {
            self.copies.client.service().definitions.stop_using_dropped_indexes(record, &self.source).await?;
        }
        self.source.write(ShardCommand::Configure(ConfigChange::Seal(self.reshard.id))).await.map(drop)
    }

    /// Waits until all shards know the outcome of the transactions that this one takes part in. A sealed shard begins no others.
    async fn await_transactions(&self) -> Result<()> {
        if self.copies.cluster.host.has_bug(Bug::CompleteWithPrepared) {
            return Ok(());
        }
        // The published state may lack the last entries before the seal, which a read waits for.
        while self.source.read_internal().await?.1.has_open_transactions() {
            self.copies.resolver.settle_transactions(self.collection, &self.source, Duration::ZERO);
            let next = self.source.applied_index().next();
            let _ = tokio::time::timeout(PENDING_INTERVAL, self.source.applied(next)).await;
            if self.phase().is_none() || self.source.is_stopped() {
                return Err(Error::new(Code::ILLEGAL_OPERATION, "the reshard is over"));
            }
        }
        Ok(())
    }

    /// Sends all pieces of changes but the last one.
    async fn last_changes(&mut self) -> Result<Piece> {
        loop {
            let read = self.changes().await?;
            let (mut piece, is_last) = self.copies.cluster.replicas.step(self.source.shard(), read())?;
            if self.copies.cluster.host.has_bug(Bug::TailNotSent) {
                piece.pairs.iter_mut().for_each(Vec::clear);
            }
            if is_last {
                return Ok(piece);
            }
            self.send(piece.pairs, piece.reached).await?;
        }
    }

    /// A function that reads the next piece of changes, and says whether the source has no further notes. A single note of a bulk write can
    /// fill a piece.
    async fn changes(&self) -> Result<impl FnOnce() -> Result<(Piece, bool), query::Failure> + Send + use<>> {
        let view = self.source.read_internal().await?.0;
        let (copy, reached) = (Arc::clone(&self.copy), self.reached.clone());
        let times = (self.targets.len() / TARGETS_OF_A_PIECE).clamp(1, CHANGES_PIECES_MAX);
        let size = PieceSize { keys_max: PIECE.keys_max * times, bytes_wanted: PIECE.bytes_wanted * times };
        Ok(move || {
            let piece = copy.follow(view.as_ref(), &reached, size)?;
            let is_last = !has_notes_after(view.as_ref(), piece.reached.followed)?;
            Ok((piece, is_last))
        })
    }

    /// The piece after `reached`, as soon as it may be sent.
    async fn scan_at_pace(
        &self,
        task: &Task,
        lead: &mut CopyLead,
        reached: &Reached,
        space: &mut DiskReservation,
    ) -> Result<Piece> {
        let (cluster, view) = (&self.copies.cluster, self.source.read_internal().await?.0);
        let size = match self.copies.has_tiny_pieces() {
            true => PieceSize { keys_max: TINY_PIECE_KEYS, ..PIECE },
            false => self.copies.transfers.piece(self.reshard.sources.len(), self.targets.len()),
        };
        let piece = task.run(|| self.copy.scan(view.as_ref(), reached, size));
        drop(view);
        let piece = cluster.replicas.step(self.source.shard(), piece)?;
        let bytes = bytes_of(&piece.pairs);
        // It goes to the Raft log and to the store.
        space.give_back(2 * bytes);
        add_writes(task, &piece);
        lead.scanned(piece.examined, piece.reached.all_scanned);
        task.add_progress(piece.examined as u64);
        task.pace(bytes).await;
        Ok(piece)
    }

    /// Whether several pieces may be under way. Capped collections and buckets keep the order in which their documents arrive.
    fn may_overlap(&self) -> bool {
        let state = self.source.state();
        let is_capped = state
            .options
            .capped
            .or(self.reshard.options.as_ref().and_then(|options| options.capped))
            .is_some();
        (self.copies.transfers.is_alone() || self.copies.has_tiny_pieces())
            && !is_capped
            && !state.has_buckets()
    }

    /// Scans while pieces may overlap. Returns how far, when the targets have committed all of them.
    async fn scan_overlapping(
        &self,
        task: &Task,
        lead: &mut CopyLead,
        space: &mut DiskReservation,
    ) -> Result<Reached> {
        let (mut scanned, mut committed) = (self.reached.clone(), self.reached.clone());
        let mut under_way = FuturesOrdered::new();
        loop {
            while let Some(Some(done)) = under_way.next().now_or_never() {
                committed = done?;
            }
            if under_way.len() < PIECES_UNDER_WAY
                && !scanned.all_scanned
                && self.may_overlap()
                && self.should_continue()
            {
                let Piece { pairs, reached, .. } = self.scan_at_pace(task, lead, &scanned, space).await?;
                scanned = reached.clone();
                under_way.push_back(self.send_unordered(pairs, committed.clone()).map_ok(|()| reached));
                continue;
            }
            match under_way.next().await {
                Some(done) => committed = done?,
                None => return Ok(committed),
            }
        }
    }

    async fn tell(&self, step: ReshardStep) -> Result<()> {
        let known = |reshard: &Reshard| reshard.caught_up.contains(&self.source.shard());
        if self.now().is_some_and(|reshard| known(&reshard)) {
            return Ok(());
        }
        let (collection, reshard) = (self.collection, self.reshard.id);
        self.copies.cluster.catalog.change(Command::StepReshard { collection, reshard, step }).await.map(drop)
    }

    /// The reshard in this node's copy of the catalog. `None` if it is over, also by a drop: the source then stays until its log is
    /// archived, which waits for this copy to end.
    fn now(&self) -> Option<Reshard> {
        let catalog = self.copies.cluster.catalog.copy();
        let record =
            catalog.collection(self.collection).filter(|record| record.state == CollectionState::Active);
        let reshard = record?.reshard.as_deref()?;
        (reshard.id == self.reshard.id).then(|| reshard.clone())
    }

    fn phase(&self) -> Option<ReshardPhase> {
        self.now().map(|reshard| reshard.phase)
    }

    /// Whether to continue: the reshard is neither over nor paused, and this node still leads the source.
    fn should_continue(&self) -> bool {
        self.now().is_some_and(|reshard| !reshard.paused) && self.source.term() == self.driver.term
    }
}

/// Lets a task pay for what the targets do with a piece.
fn add_writes(task: &Task, piece: &Piece) {
    task.add_writes(piece.pairs.iter().map(Vec::len).sum(), bytes_of(&piece.pairs) as usize);
}
