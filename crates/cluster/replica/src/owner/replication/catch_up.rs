//! How a leader sends a follower the entries that are only on its disk.
//!
//! The consensus library finds such entries "temporarily unavailable". A task reads the next batch, and the owner loop then lets the
//! library send it. These entries are committed, so a batch cannot become wrong while it is read.
//!
//! Always holds: the owner loop never waits for the disk here, and memory is bounded on both sides. From its read to its acknowledgement,
//! a batch takes a part of a window that all groups share for the follower's node. No batch is read for a follower that reports a backlog
//! of entries to apply (`backlog`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{LogIndex, NodeId, ReplicaId};
use raft::ProgressState;
use raft::eraftpb::{Entry, Message};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::backlog::{NO_ENTRIES, NO_OLD_ENTRIES};
use super::space::has_report;
use crate::group::log_store::read_entries;
use crate::group::{HEARTBEAT_TICKS, INITIAL_INDEX};
use crate::membership::Membership;
use crate::owner::core::Core;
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
pub(crate) struct CatchUps {
    running: BTreeMap<ReplicaId, CatchUp>,
    /// The members whose entries are held back, because their nodes have too many unapplied ones.
    backlogged: BTreeSet<ReplicaId>,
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

impl CatchUps {
    /// Takes the report of a member's response.
    pub(crate) fn note_backlog(&mut self, core: &mut Core, message: &Message) {
        if !has_report(message) {
            return;
        }
        let sender = ReplicaId(message.from);
        if let Some(catch_up) = self.running.get_mut(&sender) {
            catch_up.has_backlog = message.commit_term >= NO_OLD_ENTRIES;
        }
        if message.commit_term >= NO_ENTRIES {
            self.backlogged.insert(sender);
            core.group.close_window(sender);
        } else if self.backlogged.remove(&sender) {
            core.group.release_entries(sender);
        }
    }

    /// Forgets replicas that have left the group.
    pub(crate) fn retain_members(&mut self, members: &Membership) {
        self.backlogged.retain(|replica| members.nodes.contains_key(replica));
    }

    /// Sends the batches that were read, and begins to read the next ones.
    pub(crate) fn send_batches(
        &mut self,
        core: &mut Core,
        held: Option<(ReplicaId, LogIndex)>,
    ) -> storage::Result<()> {
        if !core.group.log_mut().take_missed() && self.running.is_empty() {
            return Ok(());
        }
        let mut earlier = std::mem::take(&mut self.running);
        for follower in Vec::from_iter(core.responding()) {
            let new = || CatchUp {
                all: core.context.catching_up.clone(),
                sent_at: core.ticks.now(),
                ..CatchUp::default()
            };
            let mut catch_up = earlier.remove(&follower).unwrap_or_else(new);
            self.send_batch(core, follower, &mut catch_up)?;
            if catch_up.advance(core, follower) {
                self.running.insert(follower, catch_up);
            }
        }
        self.evict_applied(core, held, core.applied.min(core.group.commit()));
        Ok(())
    }

    /// Frees the memory of applied entries. The library returns an entry as committed only if it is durable here, so it can be read again.
    /// `held` is a witness whose entries are held, with the last one that it was sent.
    pub(crate) fn evict_applied(
        &self,
        core: &mut Core,
        held: Option<(ReplicaId, LogIndex)>,
        applied: LogIndex,
    ) {
        let close = self.running.iter().filter_map(|(follower, catch_up)| {
            let sent = LogIndex(core.group.progress(*follower)?.next_idx - 1);
            let bytes_max =
                CLOSE_BYTES_MAX.min(ALL_CLOSE_BYTES_MAX / Arc::strong_count(&catch_up.all) as u64);
            (core.log_sizes.between(sent, applied).bytes <= bytes_max).then_some(sent)
        });
        let end = close.chain(held.map(|(_, sent)| sent)).fold(applied, LogIndex::min);
        core.group.log_mut().evict(end);
    }

    fn send_batch(&self, core: &mut Core, to: ReplicaId, catch_up: &mut CatchUp) -> storage::Result<()> {
        let Some(Ok(Batch { first, entries, permit })) =
            catch_up.reading.as_mut().map(oneshot::Receiver::try_recv)
        else {
            return Ok(());
        };
        catch_up.reading = None;
        // A read fails without any damage if a compaction overtakes it. A batch that is held back would never return its permit.
        if next_on_disk(core, to) == Some(first) && !self.backlogged.contains(&to) {
            let entries = entries?;
            let last = entries.last().map_or(first, |entry| LogIndex(entry.index));
            core.trace(|| Event::ReadFor { to, first, last });
            core.group.send_read(to, entries);
            catch_up.in_flight.push((last, permit));
            catch_up.sent_at = core.ticks.now();
        }
        Ok(())
    }
}

impl CatchUp {
    /// Returns whether the follower is still catching up.
    fn advance(&mut self, core: &mut Core, to: ReplicaId) -> bool {
        let progress = core.group.progress(to).filter(|progress| progress.state != ProgressState::Snapshot);
        let (Some(progress), Some(&node)) = (progress, core.members().nodes.get(&to)) else {
            return false;
        };
        let (is_probed, is_paused) = (progress.state == ProgressState::Probe, progress.is_paused());
        // The library probes again when it takes the earlier appends for lost.
        self.in_flight.retain(|(last, _)| last.get() > progress.matched && (!is_probed || is_paused));
        let Some(first) = next_on_disk(core, to) else {
            self.reading = None;
            // After a snapshot, nothing acknowledges these batches.
            return !self.in_flight.is_empty() && progress.next_idx > core.group.log().truncated().0.get();
        };
        if core.skips_entries(to, LogIndex(first.get() - 1)) {
            core.group.log_mut().add_behind(to);
            return false;
        }
        if self.reading.is_none() && !self.has_backlog && !is_paused {
            self.reading =
                Some(read_batch(core, node, first, if is_probed { PROBE_BYTES } else { BATCH_BYTES }));
        }
        // Lost batches would fill the window for ever. The follower rejects an empty append after them.
        if !is_paused && core.ticks.now() >= self.sent_at + HEARTBEAT_TICKS {
            core.group.send_read(to, Vec::new());
            self.sent_at = core.ticks.now();
        }
        true
    }
}

/// The next entry for a follower, if it is in the log and not in memory.
fn next_on_disk(core: &Core, follower: ReplicaId) -> Option<LogIndex> {
    let (next, log) = (LogIndex(core.group.progress(follower)?.next_idx), core.group.log());
    (log.truncated().0 < next && next <= log.evicted()).then_some(next)
}

fn read_batch(core: &Core, node: NodeId, first: LogIndex, bytes_max: usize) -> oneshot::Receiver<Batch> {
    let (context, shared) = (core.context.clone(), core.shared.clone());
    let entries_max = context.options.compaction.entries_max.clamp(1, BATCH_ENTRIES_MAX);
    let end = core.group.log().evicted().next().min(LogIndex(first.get() + entries_max));
    let first_bytes = core.log_sizes.between(LogIndex(first.get() - 1), first).bytes;
    let batches = first_bytes.div_ceil(BATCH_BYTES as u64).clamp(1, WINDOW_BATCHES.into()) as u32;
    let new_window = || Arc::new(Semaphore::new(WINDOW_BATCHES as usize));
    let window = context.catch_up_windows.lock().entry(node).or_insert_with(new_window).clone();
    let (tell, told) = oneshot::channel();
    core.context.options.spawner.spawn(Box::pin(async move {
        let permit = window.acquire_many_owned(batches).await.expect("a window is never closed");
        let _turn = if shared.is_witness { context.witness_reads.acquire().await.ok() } else { None };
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

/// The tick in which the leader of a term first found that each voter does not exist.
#[derive(Default)]
pub(crate) struct MissingVoters(BTreeMap<ReplicaId, u64>);

impl MissingVoters {
    /// Whether a snapshot waits, because its receiver may have been absent since the group began. It then creates its replica itself, and
    /// the whole log was kept for it. A small group is not worth the wait.
    pub(crate) fn awaits_founder(&mut self, core: &mut Core, to: ReplicaId) -> bool {
        let (log, now) = (core.log_sizes.between(INITIAL_INDEX, core.applied), core.ticks.now());
        let awaits = core.group.log().truncated().0 == INITIAL_INDEX
            && (log.bytes > BATCH_BYTES as u64 || log.reaches(core.context.options.compaction.usual_log()))
            && core.members().voters.contains(&to)
            && now < *self.0.entry(to).or_insert(now) + FOUNDER_TICKS;
        if awaits {
            core.group.probe_first_entry(to);
        }
        awaits
    }
}
