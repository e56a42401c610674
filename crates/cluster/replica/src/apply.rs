//! The apply side: writes committed entries to the store, in log order.
//!
//! The owner loop submits committed entries. They are applied on other threads, because the store may block, and one
//! after the other for each replica. Small ones are applied at once if the store has room. Always holds: changes and applied index reach the store in one atomic batch. If
//! the changes contain a new published state, it is published together with them. Nothing is applied after the node has
//! a fault or the replica is damaged. An open read time never lies between two entries of one batch (`read_times`).
//! An entry with deltas is the first of its batch, so the store has their bases, and one such entry at a time is expanded.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{LogIndex, Timestamp};
use bytes::Bytes;
use storage::{Fault, KeyspaceName, KvBatch, Store, misses};

use crate::activity::Slot;
use crate::bugs::Bug;
use crate::entry;
use crate::fault::FaultLatch;
use crate::host_context::HostContext;
use crate::machine::{Milestone, StateMachine};
use crate::membership::MEMBERSHIP_KEY;
use crate::metrics::count;
use crate::shared::{Published, Shared};
use crate::trace::Event;

/// Up to this many bytes of entries take less time to apply than to wake another thread for them.
const AT_ONCE_BYTES_MAX: usize = 16 * 1024;
/// About the memory of a waiting entry besides its data.
const ENTRY_OVERHEAD_BYTES: u64 = 160;

/// After the base of a delta was on the disk, the bases of so many further entries are read ahead.
const READ_AHEAD_ENTRIES: usize = 1_024;

/// A method of the store that applies a batch.
type Apply = fn(&dyn Store, KeyspaceName, &KvBatch, LogIndex) -> storage::Result<()>;

/// A committed entry.
pub(crate) struct Committed {
    pub(crate) index: LogIndex,
    pub(crate) change: Change,
}

/// What a committed entry changes in the store.
pub(crate) enum Change {
    /// The entry's data. Empty for the first entry of a term.
    Data(Bytes),
    /// A new membership, in its stored form.
    Membership(Bytes),
}

impl Change {
    fn len(&self) -> usize {
        match self {
            Change::Data(data) => entry::expanded_bytes(data),
            Change::Membership(data) => data.len(),
        }
    }

    fn has_deltas(&self) -> bool {
        matches!(self, Change::Data(data) if entry::has_deltas(data))
    }
}

/// Stops the node when applying panics. Otherwise nothing more would be applied, and nobody would notice.
struct PanicGuard<'a>(&'a FaultLatch);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.set(Fault::corruption("applying committed entries panicked"));
        }
    }
}

/// Applies the entries of one replica.
pub(crate) struct Applier<M: StateMachine> {
    context: Arc<HostContext>,
    shared: Arc<Shared>,
    pub(crate) published: Arc<Published<M::State>>,
    slot: Arc<Slot>,
    /// Submissions that another thread has not finished.
    queued: AtomicUsize,
    /// What is left of [`READ_AHEAD_ENTRIES`].
    reads_ahead: AtomicUsize,
    /// The batch that the injected bug holds back.
    delayed: parking_lot::Mutex<KvBatch>,
}

impl<M: StateMachine> Applier<M> {
    pub(crate) fn new(
        context: Arc<HostContext>,
        shared: Arc<Shared>,
        published: Arc<Published<M::State>>,
        slot: Arc<Slot>,
    ) -> Applier<M> {
        let (queued, reads_ahead, delayed) = Default::default();
        Applier { context, shared, published, slot, queued, reads_ahead, delayed }
    }

    /// Applies or queues entries that follow those of the last call. Never waits for the store.
    pub(crate) fn submit(self: &Arc<Self>, entries: Vec<Committed>) {
        if self.is_quick(&entries) {
            return self.run(&entries, |store, name, batch, index| store.apply_at_once(name, batch, index));
        }
        for entry in &entries {
            if let Change::Data(data) = &entry.change
                && entry::has_deltas(data)
                && self
                    .reads_ahead
                    .update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(1))
                    > 0
            {
                self.read_ahead(data.clone());
            }
        }
        self.queued.fetch_add(1, Ordering::SeqCst);
        let bytes = entries.iter().map(|entry| entry.change.len() as u64 + ENTRY_OVERHEAD_BYTES).sum();
        self.context.backlog.committed.fetch_add(bytes, Ordering::Relaxed);
        let applier = self.clone();
        let work = Box::new(move || {
            applier.run(&entries, |store, name, batch, index| store.apply(name, batch, index));
            applier.context.backlog.committed.fetch_sub(bytes, Ordering::Relaxed);
            applier.queued.fetch_sub(1, Ordering::SeqCst);
        });
        self.context.options.spawner.apply(self.shared.name.replica, work);
    }

    /// Brings the bases of an entry into the cache, while earlier entries are applied. Applying it reports any fault.
    fn read_ahead(&self, data: Bytes) {
        let (store, name) = (self.context.options.store.clone(), self.shared.name);
        self.context.options.spawner.read(Box::new(move || {
            if let (Ok(entry), Ok(view)) = (entry::decode(&data), store.view(name)) {
                let bases = Vec::from_iter(entry.deltas.into_values().flat_map(|delta| delta.bases));
                misses::get_ahead(view.as_ref(), &bases, &mut |_, _| {});
            }
        }));
    }

    /// The base of a delta may be on the disk.
    fn is_quick(&self, entries: &[Committed]) -> bool {
        let name = self.shared.name;
        self.queued.load(Ordering::SeqCst) == 0
            && entries.iter().map(|entry| entry.change.len()).sum::<usize>() <= AT_ONCE_BYTES_MAX
            && !entries.iter().any(|entry| entry.change.has_deltas())
            && self.context.options.store.has_room(name)
    }

    /// Applies entries, and reports a fault.
    fn run(&self, entries: &[Committed], apply: Apply) {
        let _guard = PanicGuard(&self.context.latch);
        if !self.context.latch.is_set()
            && !self.shared.faults.is_damaged()
            && let Err(fault) = self.apply(entries, apply)
        {
            let name = self.shared.name;
            self.shared.report(fault.context(format!("applying to {} of {}", name.replica, name.shard)));
        }
    }

    /// Applies entries. Small ones share a batch.
    fn apply(&self, entries: &[Committed], apply: Apply) -> storage::Result<()> {
        let mut batch = KvBatch::default();
        let mut batch_bytes = 0;
        let (mut first, mut last) = (None, LogIndex(0));
        let wanted = self.shared.wanted_views.indexes();
        for (position, Committed { index, change }) in entries.iter().enumerate() {
            if let Change::Data(data) = change
                && let Some(time) = entry::time_of(data)
            {
                if self.is_read_before(time) {
                    if let Some(first) = first.take().filter(|_| !self.context.has_bug(Bug::KeepPartOfState))
                    {
                        self.apply_batch(first, last, std::mem::take(&mut batch), batch_bytes, apply)?;
                        batch_bytes = 0;
                    }
                    self.keep_state_before(time)?;
                }
                self.shared.applied_time.raise(time.to_u64());
            }
            last = *index;
            first.get_or_insert(*index);
            match change {
                Change::Data(data) if data.is_empty() => {}
                Change::Data(data) => {
                    let changes =
                        self.changes_of(data).map_err(|fault| fault.context(format!("entry {index}")))?;
                    match batch.is_empty() {
                        true => batch = changes,
                        false => batch.append(changes),
                    }
                }
                Change::Membership(stored) => batch.put(MEMBERSHIP_KEY, stored.clone()),
            }
            batch_bytes += change.len();
            let is_last = entries.get(position + 1).is_none_or(|Committed { change: next, .. }| {
                batch_bytes + next.len() > base::limits::ENTRY_BYTES_MAX
                    || next.has_deltas() && !self.context.has_bug(Bug::DeltaOnStaleBase)
            });
            if is_last || wanted.contains(index) {
                self.apply_batch(
                    first.take().unwrap_or(*index),
                    *index,
                    std::mem::take(&mut batch),
                    batch_bytes,
                    apply,
                )?;
                batch_bytes = 0;
            }
        }
        Ok(())
    }

    fn changes_of(&self, data: &Bytes) -> storage::Result<KvBatch> {
        let entry = entry::decode(data)?;
        if entry.deltas.is_empty() {
            return Ok(entry.batch);
        }
        let discount = entry::rebuilt_bytes(data) - entry::rebuild_cost(data);
        self.context.discounted_bytes.fetch_add(discount as u64, Ordering::Relaxed);
        let view = self.context.options.store.view(self.shared.name)?;
        entry.into_batch(&|key| {
            let (waits, base) = (misses::waits(), view.get(key));
            if misses::waits() > waits && self.reads_ahead.swap(READ_AHEAD_ENTRIES, Ordering::Relaxed) == 0 {
                self.read_ahead(data.clone());
            }
            base
        })
    }

    /// Whether a snapshot read may need the state before an entry with this time.
    fn is_read_before(&self, next: Timestamp) -> bool {
        let (read_times, applied) = (&self.context.read_times, self.shared.applied_time.time());
        read_times.may_follow(applied) && read_times.are_between(self.shared.name.shard, applied, next)
    }

    fn keep_state_before(&self, next: Timestamp) -> storage::Result<()> {
        let view = self.context.options.store.view(self.shared.name)?;
        let applied = self.shared.applied_time.time();
        self.context.read_times.keep(self.shared.name.shard, applied, next, &(view, self.published.state()));
        Ok(())
    }

    fn apply_batch(
        &self,
        first: LogIndex,
        last: LogIndex,
        batch: KvBatch,
        bytes: usize,
        apply: Apply,
    ) -> storage::Result<()> {
        let shared = &self.shared;
        let next_state = M::next_state(&self.published.state(), &batch)?;
        let held =
            next_state.as_ref().map(M::held_open).filter(|_| !self.context.has_bug(Bug::ClosedOverPrepared));
        let completes = |next| M::is_complete(next) && !M::is_complete(&self.published.state());
        let mut passed = [false; Milestone::ALL.len()];
        passed[Milestone::Write as usize] = next_state.as_ref().is_some_and(completes);
        batch.ops.iter().filter_map(|op| M::milestone(op.key())).for_each(|own| passed[own as usize] = true);
        for milestone in Milestone::ALL.into_iter().filter(|own| passed[*own as usize]) {
            shared.pass(milestone, self.context.options.clock.monotonic());
        }
        let changes = batch.ops.len();
        let batch = self.swap_delayed(batch);
        let change = || apply(self.context.options.store.as_ref(), shared.name, &batch, last);
        match next_state {
            Some(state) => self.published.change_together(state, change)?,
            None => change()?,
        }
        shared.unflushed.store(true, Ordering::SeqCst);
        self.context.trace(shared.name.replica, || Event::Applied { first, last, changes });
        shared.applied.raise(last.get());
        self.context.activity.note_applied(&self.slot, last, shared.applied_time.time(), held);
        shared.readers.notify_waiters();
        if shared.awaits_applied.load(Ordering::SeqCst) {
            shared.owner.notify_one();
        }
        self.count(first, last, bytes);
        shared.wanted_views.serve(last, || self.context.options.store.view(shared.name))
    }

    fn count(&self, first: LogIndex, last: LogIndex, bytes: usize) {
        let metrics = &self.context.metrics;
        metrics.entries_applied.fetch_add(last.get() - first.get() + 1, Ordering::Relaxed);
        count(&metrics.batches_applied, 1);
        let before = self.context.unflushed_bytes.fetch_add(bytes as u64, Ordering::SeqCst);
        let discounted = self.context.discounted_bytes.load(Ordering::Relaxed);
        if (before + bytes as u64).saturating_sub(discounted)
            >= self.context.options.compaction.unflushed_bytes_max
        {
            self.context.flush_wanted.notify_one();
        }
    }

    /// With the injected bug, the store gets the previous batch instead of this one.
    fn swap_delayed(&self, batch: KvBatch) -> KvBatch {
        if !self.context.has_bug(Bug::AppliedIndexBeforeBatch) {
            return batch;
        }
        std::mem::replace(&mut *self.delayed.lock(), batch)
    }
}
