//! The scan of a source whose targets are built from tables: the source's primary divides its pieces into pages, which the builders
//! fetch (`build`). It also replaces the targets whose builders have gone silent.
//!
//! Always holds: the view of each piece is newer than the entry with which the source began its notes. So the notes correct any mix of
//! pages, also of several primaries, and no view outlives its piece.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, NodeId, ReshardId, Result, ShardId};
use catalog::{Command, ReshardStep, ShardPlacement};
use cluster::OperationContext;
use cluster::peer::{Operation, SourcePage, SourcePageRequest};
use cluster::resolve::ShardRef;
use cluster::retry::is_stale;
use document::HashRange;
use parking_lot::Mutex;
use query::copy::{Copy, PieceSize, SeenChanges};
use query::state::Reached;
use replica::bugs::Bug;
use replica::pace::{CopyLead, Kind, Task};
use shard::definitions::is_dropped;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::birth_pace::BirthPace;
use super::queues::{PieceKeys, Queues};
use super::{Copier, ReshardCopies, TINY_PIECE_KEYS};
use crate::background::PENDING_INTERVAL;
use crate::loads::replica_size;

/// The size of a page if memory allows it. A larger one would delay the requests of clients on its connection.
const PAGE_BYTES: usize = 256 << 10;
/// One piece of each source together, on the node that scans them, and about the same on a node that gets their pages.
const NODE_PIECES_BYTES: usize = 8 << 20;
const PIECE_BYTES_MIN: usize = 32 << 10;
const PIECE_BYTES_MAX: usize = 2 << 20;
/// About the memory of a pair beside its value, in a builder.
const PAIR_BYTES: usize = 128;
/// How long a request waits for its page.
const POLL_MAX: Duration = Duration::from_secs(2);
/// A target is replaced if its builder's node has been silent for so long. A restart loses the builder's work anyway.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// What the scan of one source shares with the requests of builders.
struct Feed {
    reshard: ReshardId,
    targets: Vec<HashRange>,
    task: Task,
    queues: Mutex<Queues>,
    requested: Notify,
    scanned: Notify,
}

/// The running scans of this node, by their sources.
#[derive(Default)]
pub(super) struct Feeds {
    running: Mutex<BTreeMap<ShardId, Arc<Feed>>>,
    begun: Notify,
}

impl ReshardCopies {
    /// The next page for a builder. `None` if it is not ready after a while. Fails as stale unless this node leads the source.
    pub async fn source_page(&self, request: &SourcePageRequest) -> Result<Option<SourcePage>> {
        if !self
            .cluster
            .host
            .shard(request.source)
            .is_some_and(|source| self.cluster.replicas.is_leader(&source))
        {
            let message = format!("shard {} has no primary on this node", request.source);
            return Err(Error::new(Code::NOT_WRITABLE_PRIMARY, message));
        }
        let deadline = Instant::now() + POLL_MAX;
        let find = || {
            let feed = self
                .feeds
                .running
                .lock()
                .get(&request.source)
                .filter(|feed| feed.reshard == request.reshard)
                .cloned()?;
            Some((feed.targets.iter().position(|hashes| *hashes == request.hashes)?, feed))
        };
        let Some((target, feed)) = await_some(&self.feeds.begun, deadline, find).await else {
            return Ok(None);
        };
        feed.queues.lock().request(target, &request.after, Instant::now());
        feed.requested.notify_one();
        let page =
            await_some(&feed.scanned, deadline, || feed.queues.lock().page(target, &request.after)).await;
        Ok(page.map(|page| SourcePage { page, priority: feed.task.priority() }))
    }
}

async fn await_some<T>(changed: &Notify, deadline: Instant, find: impl Fn() -> Option<T>) -> Option<T> {
    loop {
        let mut notified = std::pin::pin!(changed.notified());
        notified.as_mut().enable();
        if let Some(found) = find() {
            return Some(found);
        }
        timeout_at(deadline, notified).await.ok()?;
    }
}

impl Copier<'_> {
    /// Scans for the builders until all targets are born. `is_first` says that no earlier run has scanned this source.
    pub(super) async fn feed_builders(&mut self, is_first: bool) -> Result<()> {
        let (copies, shard, targets) = (self.copies, self.source.shard(), &self.reshard.targets);
        if !targets.iter().any(ShardPlacement::is_unborn) {
            return Ok(());
        }
        let feed = Arc::new(Feed {
            reshard: self.reshard.id,
            targets: targets.iter().map(|target| target.hashes).collect(),
            task: copies.cluster.host.scheduler().begin(Kind::Reshard, Some(shard)),
            queues: Mutex::new(Queues::new(targets.iter().map(|target| is_first && target.is_unborn()))),
            requested: Notify::new(),
            scanned: Notify::new(),
        });
        if is_first {
            // Only a check: the builders ask the budget for each of their writes.
            drop(self.reserve_space().await?);
            let (documents, _) = replica_size(&copies.cluster, &self.source).await.unwrap_or_default();
            feed.task.set_progress(0, documents);
        }
        copies.feeds.running.lock().insert(shard, Arc::clone(&feed));
        copies.feeds.begun.notify_waiters();
        let seen = self.scan_until_born(&feed).await;
        copies.feeds.running.lock().remove(&shard);
        let seen = seen?;
        if is_first || copies.cluster.host.has_bug(Bug::LaterScanSkipsNotes) {
            Arc::make_mut(&mut self.copy).seen = seen;
        }
        Ok(())
    }

    async fn scan_until_born(&mut self, feed: &Feed) -> Result<SeenChanges> {
        let (copy, mut seen) = (Arc::clone(&self.copy), SeenChanges::default());
        let (mut lead, mut next_review) = (self.lead(&feed.task), Instant::now());
        let mut births = BirthPace::default();
        loop {
            self.follow_targets()?;
            if !self.reshard.targets.iter().any(ShardPlacement::is_unborn) {
                return Ok(seen);
            }
            if Instant::now() >= next_review && self.replace_silent_builders().await {
                next_review = Instant::now() + SILENCE_MAX;
            }
            if feed.queues.lock().is_scanned() {
                births.follow(self.copies, &self.reshard, &mut lead).await;
            }
            let due = feed.queues.lock().due(Instant::now());
            match due {
                Some(keys) => seen = self.scan_piece(feed, &copy, keys, seen, &mut lead).await?,
                None => drop(timeout(PENDING_INTERVAL, feed.requested.notified()).await),
            }
        }
    }

    /// Takes the current targets from the catalog. Fails if this run must end.
    fn follow_targets(&mut self) -> Result<()> {
        let catalog = self.copies.cluster.catalog.copy();
        let now = catalog
            .collection(self.collection)
            .and_then(|record| Some((record, record.reshard_part(self.source.shard())?)));
        let leads = !self.source.is_stopped() && self.copies.cluster.replicas.is_leader(&self.source);
        let Some((record, part)) =
            now.filter(|(_, part)| leads && part.id == self.reshard.id && self.should_continue())
        else {
            return Err(Error::new(Code::ILLEGAL_OPERATION, "this node no longer copies the shard"));
        };
        self.targets = part.targets.iter().map(|target| ShardRef::of_placement(record, target)).collect();
        self.reshard = part;
        Ok(())
    }

    /// Reads a piece, and adds it to the queues and to `seen`.
    async fn scan_piece(
        &self,
        feed: &Feed,
        copy: &Arc<Copy>,
        PieceKeys { after, through }: PieceKeys,
        mut seen: SeenChanges,
        lead: &mut CopyLead,
    ) -> Result<SeenChanges> {
        let (cluster, view) = (&self.copies.cluster, self.source.read_internal().await?.0);
        let (copy, size, start) =
            (Arc::clone(copy), self.piece_size(), Reached { scanned: after.clone(), ..Reached::default() });
        let scan = move || {
            let piece = copy.scan_pages(view.as_ref(), &start, through.as_ref(), size)?;
            seen.add(view.as_ref(), &start.scanned, &piece.reached)?;
            Ok((piece, seen))
        };
        let (piece, seen) =
            cluster.replicas.step(self.source.shard(), self.copies.compute(&feed.task, scan).await?)?;
        lead.scanned(piece.examined, piece.reached.all_scanned);
        let bytes = feed.queues.lock().push(&after, piece.pairs, &piece.reached, Instant::now());
        feed.scanned.notify_waiters();
        self.copies.counts.bytes.fetch_add(bytes, Ordering::Relaxed);
        feed.task.add_progress(piece.examined as u64);
        feed.task.pace_transfer(bytes).await;
        Ok(seen)
    }

    fn piece_size(&self) -> PieceSize {
        let (sources, targets) = (self.reshard.sources.len(), self.reshard.targets.len());
        let builders = self
            .copies
            .cluster
            .catalog
            .copy()
            .nodes()
            .filter(|node| node.takes_replicas())
            .take(targets)
            .count();
        let sharing = self.copies.feeds.running.lock().len().max(sources.div_ceil(builders.max(1)));
        let bytes_wanted =
            (PAGE_BYTES * targets).min(NODE_PIECES_BYTES / sharing).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        let keys_max =
            if self.copies.has_tiny_pieces() { TINY_PIECE_KEYS } else { bytes_wanted / PAIR_BYTES };
        PieceSize { keys_max, bytes_wanted }
    }

    /// Returns whether it has asked the catalog for any replacement.
    async fn replace_silent_builders(&self) -> bool {
        let (cluster, catalog) = (&self.copies.cluster, self.copies.cluster.catalog.copy());
        let outage = |node: NodeId| (node != cluster.node).then(|| cluster.peers.outage(node)).flatten();
        let is_lost = |node: NodeId| {
            catalog.node(node).is_none_or(|node| node.dead || !node.is_member())
                || outage(node).is_some_and(|outage| outage.duration >= SILENCE_MAX)
        };
        let mut has_asked = false;
        for target in &self.reshard.targets {
            if !target.is_unborn() || !target.builder_node().is_none_or(is_lost) {
                continue;
            }
            let builder = catalog::possible_builders(&catalog, target).find(|node| outage(*node).is_none());
            if builder.is_none() && catalog::possible_builders(&catalog, target).next().is_some() {
                continue;
            }
            tracing::info!(shard = %target.shard, "the node that builds a new shard is lost, and the shard is replaced");
            let step = ReshardStep::Rebuild { target: target.shard, builder };
            let command =
                Command::StepReshard { collection: self.collection, reshard: self.reshard.id, step };
            if let Err(error) = cluster.catalog.change(command).await {
                tracing::debug!(%error, "the new shard is not replaced yet");
            }
            has_asked = true;
        }
        has_asked
    }

    /// Lets the targets adopt the changes of the collection's definition, whose commands have not waited for unborn targets.
    pub(super) async fn update_definitions(&mut self) -> Result<()> {
        // One source is enough, because the seal waits for all. But a dropped index could refuse the changes of any source.
        if self.reshard.sources.first() != Some(&self.source.shard())
            && self.has_dropped_index() == Some(false)
        {
            return Ok(());
        }
        let cx = OperationContext::default();
        loop {
            match self.copies.client.ask_all(&cx, self.targets.clone(), &Operation::Reconcile).await {
                Err(error) if is_stale(&error) => tokio::time::sleep(PENDING_INTERVAL).await,
                asked => return asked.map(drop),
            }
            self.follow_targets()?;
        }
    }

    /// Whether an index with which the targets have begun is dropped.
    fn has_dropped_index(&self) -> Option<bool> {
        let catalog = self.copies.cluster.catalog.copy();
        let record = catalog.collection(self.collection)?;
        Some(
            record
                .birth(self.reshard.targets.first()?)?
                .indexes
                .iter()
                .any(|spec| is_dropped(record, spec.id)),
        )
    }
}
