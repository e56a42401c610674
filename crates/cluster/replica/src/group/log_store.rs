//! The Raft log of one replica as the consensus library reads it: recent entries in memory, older ones on disk.
//!
//! The library owns it, and [`crate::group::Group`] changes it. Always holds: the cache has all entries from some index
//! to the end of the log, among them all that are not applied or not durable. The terms of all entries are in memory too.
//! So the library never waits for the disk. Older entries are "temporarily unavailable" until `owner::replication::catch_up` has read them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use base::{LogIndex, ReplicaId, Term};
use parking_lot::Mutex;
use protobuf::ProtobufEnum;
use raft::eraftpb::{Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};
use storage::{Fault, LogEntry, RaftLog, ReplicaLogState};

use crate::bugs::{Bug, InjectedBug};
use crate::membership::Membership;

/// Bytes of entries that are read at a time while a replica is opened.
const OPEN_CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// The consensus library's storage: the terms of all entries, and a cache of recent entries.
pub(crate) struct LogStore {
    initial: RaftState,
    truncated: (LogIndex, Term),
    cache: VecDeque<Entry>,
    /// The last entry that is not in the cache.
    evicted: LogIndex,
    /// The first entry of each term that begins after `truncated`, up to `evicted`.
    term_starts: Vec<(LogIndex, Term)>,
    /// The entries from the disk that the library is about to ask for.
    read: Mutex<Option<Vec<Entry>>>,
    /// Whether the library has asked in vain for entries on the disk.
    missed: AtomicBool,
    last: (LogIndex, Term),
    /// Replicas that need compacted entries.
    behind: Mutex<BTreeSet<ReplicaId>>,
    /// The injected bug.
    pub(crate) bug: InjectedBug,
}

impl LogStore {
    /// Reads every entry after `applied` into memory. Faults if one is missing or damaged.
    pub(crate) fn open(
        raft_log: &dyn RaftLog,
        replica: ReplicaId,
        state: &ReplicaLogState,
        membership: &Membership,
        applied: LogIndex,
        last: LogIndex,
        bug: InjectedBug,
    ) -> storage::Result<LogStore> {
        let hard_state = HardState {
            term: state.term.get(),
            vote: state.vote.map_or(raft::INVALID_ID, ReplicaId::get),
            commit: state.commit.max(applied).get(),
            ..HardState::default()
        };
        let truncated = (state.truncated_index, state.truncated_term);
        let mut store = LogStore {
            initial: RaftState { hard_state, conf_state: membership.conf_state() },
            truncated,
            cache: VecDeque::new(),
            evicted: applied,
            term_starts: Vec::new(),
            read: Mutex::default(),
            missed: AtomicBool::new(false),
            last: truncated,
            behind: Mutex::default(),
            bug,
        };
        if applied > truncated.0 {
            let term_at = |index: LogIndex| {
                let found = read_entries(raft_log, replica, index..index.next(), usize::MAX)?;
                found.first().map(|entry| Term(entry.term)).ok_or_else(|| {
                    Fault::corruption(format!("entry {index} of the Raft log of {replica} is missing"))
                })
            };
            store.last = (applied, term_at(applied)?);
            store.find_term_starts(truncated, store.last, &term_at)?;
        }
        let mut next = applied.next();
        while next <= last {
            for entry in raft_log.entries(replica, next, last.next(), OPEN_CHUNK_BYTES)? {
                if entry.index != next {
                    let message =
                        format!("the Raft log of {replica} has entry {} in place of {next}", entry.index);
                    return Err(Fault::corruption(message));
                }
                store.last = (entry.index, entry.term);
                store.cache.push_back(to_raft(entry)?);
                next = next.next();
            }
        }
        Ok(store)
    }

    /// Bisects the log between two entries. Terms ascend, so no term begins between two entries of the same term.
    fn find_term_starts(
        &mut self,
        low: (LogIndex, Term),
        high: (LogIndex, Term),
        term_at: &dyn Fn(LogIndex) -> storage::Result<Term>,
    ) -> storage::Result<()> {
        if low.1 == high.1 {
            return Ok(());
        }
        if low.0.next() == high.0 {
            self.term_starts.push(high);
            return Ok(());
        }
        // A log that was never compacted begins with a new term.
        let index =
            if low == self.truncated { low.0.next() } else { LogIndex(low.0.get().midpoint(high.0.get())) };
        let middle = (index, term_at(index)?);
        self.find_term_starts(low, middle, term_at)?;
        self.find_term_starts(middle, high, term_at)
    }

    /// Index and term of the last compacted entry.
    pub(crate) fn truncated(&self) -> (LogIndex, Term) {
        self.truncated
    }

    /// Appends entries. They overwrite those from the first one's index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index <= self.last.0.get() + 1, "a Raft log has no holes");
        let keeps = self.bug.is(Bug::CacheKeepsTruncated);
        while !keeps && self.cache.pop_back_if(|cached| cached.index >= first.index).is_some() {}
        let cached = self.cache.back().map_or(0, |cached| cached.index);
        self.cache.extend(entries.iter().filter(|entry| entry.index > cached).cloned());
        if let Some(last) = entries.last() {
            self.last = (LogIndex(last.index), Term(last.term));
        }
    }

    /// Removes entries up to `index` from the cache. They are durable and applied. Followers that need them get them
    /// from disk.
    pub(crate) fn evict(&mut self, index: LogIndex) {
        while let Some(entry) = self.cache.pop_front_if(|cached| cached.index <= index.get()) {
            self.evicted = LogIndex(entry.index);
            if self.term_starts.last().unwrap_or(&self.truncated).1 != Term(entry.term) {
                self.term_starts.push((self.evicted, Term(entry.term)));
            }
        }
        if self.cache.is_empty() {
            self.cache.shrink_to(64);
        }
    }

    /// Records that entries up to `index` are compacted.
    pub(crate) fn compact(&mut self, index: LogIndex, term: Term) {
        assert!(index > self.truncated.0, "compaction goes forward");
        self.evict(index);
        self.truncated = (index, term);
        self.term_starts.retain(|(start, _)| *start > index);
    }

    /// The last entry that is not in memory.
    pub(crate) fn evicted(&self) -> LogIndex {
        self.evicted
    }

    /// Sets the answer to the library's next request for entries on the disk.
    pub(super) fn set_read(&mut self, entries: Option<Vec<Entry>>) {
        *self.read.get_mut() = entries;
    }

    /// Whether the library has missed entries on the disk since the last call.
    pub(crate) fn take_missed(&mut self) -> bool {
        std::mem::take(self.missed.get_mut())
    }

    /// Asks for a snapshot for a replica, although the log has its entries.
    pub(crate) fn add_behind(&mut self, replica: ReplicaId) {
        self.behind.get_mut().insert(replica);
    }

    /// Replicas that have needed compacted entries since the last call.
    pub(crate) fn take_behind(&mut self) -> BTreeSet<ReplicaId> {
        std::mem::take(self.behind.get_mut())
    }

    /// The term of an entry of the log, or of the last compacted one.
    pub(crate) fn term_of(&self, index: LogIndex) -> Option<Term> {
        if index < self.truncated.0 || index > self.last.0 {
            return None;
        }
        if index == self.last.0 {
            return Some(self.last.1);
        }
        if index > self.evicted {
            return self.cached(index.get()).map(|entry| Term(entry.term));
        }
        Some(self.term_starts.iter().rfind(|(start, _)| *start <= index).unwrap_or(&self.truncated).1)
    }

    fn cached(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.cache.front()?.index)?;
        self.cache.get(usize::try_from(offset).ok()?)
    }
}

impl raft::Storage for LogStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        assert!(high <= self.last.0.get() + 1, "the library asks only for entries that it appended");
        if low <= self.truncated.0.get() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let max_size = max_size.into();
        let mut entries = if self.cached(low).is_some() {
            (low..high).map_while(|index| self.cached(index).cloned()).collect()
        } else if let Some(read) = self.read.lock().take() {
            assert!(
                read.first().is_none_or(|entry| entry.index == low),
                "these entries were read for this request"
            );
            read
        } else {
            self.missed.store(true, Ordering::Relaxed);
            return Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable));
        };
        raft::util::limit_size(&mut entries, max_size);
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let index = LogIndex(index);
        match self.term_of(index) {
            Some(term) => Ok(term.get()),
            None if index < self.truncated.0 => Err(raft::Error::Store(StorageError::Compacted)),
            None => Err(raft::Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated.0.get() + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.0.get())
    }

    /// Snapshots do not pass through the library. This records which replica needs one.
    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        self.behind.lock().insert(ReplicaId(to));
        Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

/// Reads at least one entry of a range from the disk, and about `bytes_max` at most.
pub(crate) fn read_entries(
    raft_log: &dyn RaftLog,
    replica: ReplicaId,
    range: Range<LogIndex>,
    bytes_max: usize,
) -> storage::Result<Vec<Entry>> {
    raft_log.entries(replica, range.start, range.end, bytes_max)?.into_iter().map(to_raft).collect()
}

/// An entry of the library in the form of the log writer. Shares the data.
pub(crate) fn to_log(entry: &Entry) -> LogEntry {
    LogEntry {
        index: LogIndex(entry.index),
        term: Term(entry.term),
        kind: u8::try_from(entry.entry_type.value()).expect("three kinds"),
        data: entry.data.clone(),
    }
}

fn to_raft(entry: LogEntry) -> storage::Result<Entry> {
    let entry_type = EntryType::from_i32(i32::from(entry.kind)).ok_or_else(|| {
        Fault::corruption(format!("Raft entry {} is of unknown kind {}", entry.index, entry.kind))
    })?;
    Ok(Entry {
        entry_type,
        term: entry.term.get(),
        index: entry.index.get(),
        data: entry.data,
        ..Entry::default()
    })
}
