//! How a leader sends a follower the entries that are only on its disk.
//!
//! The consensus library finds such entries "temporarily unavailable". A task reads the next batch, and the owner loop then lets the
//! library send it. These entries are committed, so a batch cannot become wrong while it is read.
//!
//! Always holds: the owner loop never waits for the disk here, and memory is bounded on both sides. From its read to its acknowledgement,
//! a batch takes a part of a window that all groups share for the follower's node. No batch is read for a follower that reports a backlog
//! of entries to apply (`admission`).

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{LogIndex, NodeId, ReplicaId};
use raft::ProgressState;
use raft::eraftpb::Entry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::Owner;
use crate::group::log_store::read_entries;
use crate::group::{HEARTBEAT_TICKS, INITIAL_INDEX};
use crate::machine::StateMachine;
use crate::trace::Event;

/// The size of a batch, unless its one entry is larger.
const BATCH_BYTES: usize = 1 << 20;
/// The engine allocates for all entries that it is asked for, however few of them fit a batch.
const BATCH_ENTRIES_MAX: u64 = 4_096;
/// The size of a batch that may be rejected or repeated, because the end of the follower's log is not known.
const PROBE_BYTES: usize = 64 << 10;
/// The window for one node, in batches. It leaves most of the transport's queue to new entries.
const WINDOW_BATCHES: u32 = 16;
/// Applied entries stay in memory for a follower that is this close. Otherwise it would always be one read behind.
const CLOSE_BYTES_MAX: u64 = 4 << 20;
/// The same for all followers of the node's leaders together.
const ALL_CLOSE_BYTES_MAX: u64 = 32 << 20;
/// For so many ticks, a returning node may learn from the catalog that it is a founder of a group.
const FOUNDER_TICKS: u64 = 100;

/// The followers that get entries from the disk.
#[derive(Default)]
pub(super) struct CatchUps(BTreeMap<ReplicaId, CatchUp>);

impl CatchUps {
    pub(super) fn note_backlog(&mut self, follower: ReplicaId, has_backlog: bool) {
        if let Some(catch_up) = self.0.get_mut(&follower) {
            catch_up.has_backlog = has_backlog;
        }
    }
}

#[derive(Default)]
struct CatchUp {
    /// Counts the catch-ups of the node.
    all: Arc<()>,
    reading: Option<oneshot::Receiver<Batch>>,
    /// The last entry of each batch that is not acknowledged, with its part of the window.
    in_flight: Vec<(LogIndex, OwnedSemaphorePermit)>,
    has_backlog: bool,
    /// The tick of the last append.
    sent_at: u64,
}

struct Batch {
    first: LogIndex,
    entries: storage::Result<Vec<Entry>>,
    permit: OwnedSemaphorePermit,
}

impl<M: StateMachine> Owner<M> {
    /// Whether a snapshot waits, because its receiver may have been absent since the group began. It then creates its replica itself, and
    /// the whole log was kept for it. A small group is not worth the wait.
    pub(super) fn awaits_founder(&mut self, to: ReplicaId) -> bool {
        let (log, now) = (self.log_sizes.between(INITIAL_INDEX, self.applied), self.ticks.now());
        let awaits = self.group.log().truncated().0 == INITIAL_INDEX
            && (log.bytes > BATCH_BYTES as u64 || log.reaches(self.context.options.compaction.usual_log()))
            && self.memberships.current().voters.contains(&to)
            && self
                .role
                .leader_mut()
                .is_some_and(|leader| now < *leader.missing_since.entry(to).or_insert(now) + FOUNDER_TICKS);
        if awaits {
            self.group.probe_first_entry(to);
        }
        awaits
    }

    /// Sends the batches that were read, and begins to read the next ones.
    pub(super) fn catch_up_followers(&mut self) -> storage::Result<()> {
        if !self.group.log_mut().take_missed() && self.catch_ups.0.is_empty() {
            return Ok(());
        }
        let mut earlier = std::mem::take(&mut self.catch_ups.0);
        for follower in Vec::from_iter(self.responding()) {
            let new = || CatchUp {
                all: self.context.catching_up.clone(),
                sent_at: self.ticks.now(),
                ..CatchUp::default()
            };
            let mut catch_up = earlier.remove(&follower).unwrap_or_else(new);
            self.send_batch(follower, &mut catch_up)?;
            if self.continue_catch_up(follower, &mut catch_up) {
                self.catch_ups.0.insert(follower, catch_up);
            }
        }
        self.evict_applied(self.applied.min(self.group.commit()));
        Ok(())
    }

    /// Frees the memory of applied entries. The library returns an entry as committed only if it is durable here, so it can be read again.
    pub(super) fn evict_applied(&mut self, applied: LogIndex) {
        let close = self.catch_ups.0.iter().filter_map(|(follower, catch_up)| {
            let sent = LogIndex(self.group.progress(*follower)?.next_idx - 1);
            let bytes_max =
                CLOSE_BYTES_MAX.min(ALL_CLOSE_BYTES_MAX / Arc::strong_count(&catch_up.all) as u64);
            (self.log_sizes.between(sent, applied).bytes <= bytes_max).then_some(sent)
        });
        let end = close.chain(self.held_witness().map(|(_, sent)| sent)).fold(applied, LogIndex::min);
        self.group.log_mut().evict(end);
    }

    fn send_batch(&mut self, to: ReplicaId, catch_up: &mut CatchUp) -> storage::Result<()> {
        let Some(Ok(Batch { first, entries, permit })) =
            catch_up.reading.as_mut().map(oneshot::Receiver::try_recv)
        else {
            return Ok(());
        };
        catch_up.reading = None;
        // A read fails without any damage if a compaction overtakes it. A batch that is held back would never return its permit.
        if self.next_on_disk(to) == Some(first) && !self.peers.backlogged.contains(&to) {
            let entries = entries?;
            let last = entries.last().map_or(first, |entry| LogIndex(entry.index));
            self.trace(|| Event::ReadFor { to, first, last });
            self.group.send_read(to, entries);
            catch_up.in_flight.push((last, permit));
            catch_up.sent_at = self.ticks.now();
        }
        Ok(())
    }

    /// Returns whether the follower is still catching up.
    fn continue_catch_up(&mut self, to: ReplicaId, catch_up: &mut CatchUp) -> bool {
        let progress = self.group.progress(to).filter(|progress| progress.state != ProgressState::Snapshot);
        let (Some(progress), Some(&node)) = (progress, self.memberships.current().nodes.get(&to)) else {
            return false;
        };
        let (is_probed, is_paused) = (progress.state == ProgressState::Probe, progress.is_paused());
        // The library probes again when it takes the earlier appends for lost.
        catch_up.in_flight.retain(|(last, _)| last.get() > progress.matched && (!is_probed || is_paused));
        let Some(first) = self.next_on_disk(to) else {
            catch_up.reading = None;
            // After a snapshot, nothing acknowledges these batches.
            return !catch_up.in_flight.is_empty()
                && progress.next_idx > self.group.log().truncated().0.get();
        };
        if self.skips_entries(to, LogIndex(first.get() - 1)) {
            self.group.log_mut().add_behind(to);
            return false;
        }
        if catch_up.reading.is_none() && !catch_up.has_backlog && !is_paused {
            catch_up.reading =
                Some(self.read_batch(node, first, if is_probed { PROBE_BYTES } else { BATCH_BYTES }));
        }
        // Lost batches would fill the window for ever. The follower rejects an empty append after them.
        if !is_paused && self.ticks.now() >= catch_up.sent_at + HEARTBEAT_TICKS {
            self.group.send_read(to, Vec::new());
            catch_up.sent_at = self.ticks.now();
        }
        true
    }

    /// The next entry for a follower, if it is in the log and not in memory.
    fn next_on_disk(&self, follower: ReplicaId) -> Option<LogIndex> {
        let (next, log) = (LogIndex(self.group.progress(follower)?.next_idx), self.group.log());
        (log.truncated().0 < next && next <= log.evicted()).then_some(next)
    }

    fn read_batch(&self, node: NodeId, first: LogIndex, bytes_max: usize) -> oneshot::Receiver<Batch> {
        let (context, shared) = (self.context.clone(), self.shared.clone());
        let entries_max = context.options.compaction.entries_max.clamp(1, BATCH_ENTRIES_MAX);
        let end = self.group.log().evicted().next().min(LogIndex(first.get() + entries_max));
        let first_bytes = self.log_sizes.between(LogIndex(first.get() - 1), first).bytes;
        let batches = first_bytes.div_ceil(BATCH_BYTES as u64).clamp(1, WINDOW_BATCHES.into()) as u32;
        let new_window = || Arc::new(Semaphore::new(WINDOW_BATCHES as usize));
        let window = context.catch_up_windows.lock().entry(node).or_insert_with(new_window).clone();
        let (tell, told) = oneshot::channel();
        self.context.options.spawner.spawn(Box::pin(async move {
            let permit = window.acquire_many_owned(batches).await.expect("a window is never closed");
            let _turn = if M::IS_WITNESS { context.witness_reads.acquire().await.ok() } else { None };
            if tell.is_closed() {
                return;
            }
            let (log, replica) = (context.options.raft_log.clone(), shared.name.replica);
            let entries =
                context.blocking(move |_| read_entries(log.as_ref(), replica, first..end, bytes_max)).await;
            if tell.send(Batch { first, entries, permit }).is_ok() {
                shared.owner.notify_one();
            }
        }));
        told
    }
}
