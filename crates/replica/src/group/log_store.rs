//! The Raft log of one replica as the consensus library reads it: recent entries in memory, older ones on disk.
//!
//! The library owns it, and [`crate::group::Group`] changes it. Always holds: the cache has all entries from some index
//! to the end of the log, among them all that are not applied or not durable. So the library never waits for the disk
//! to return a committed entry. If the disk has a fault, the replica or the node stops, and the library gets the
//! error "temporarily unavailable".

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{LogIndex, ReplicaId, Term};
use parking_lot::Mutex;
use protobuf::ProtobufEnum;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};
use storage::{Fault, LogEntry, RaftLog};

use crate::bugs::{Bug, InjectedBug};
use crate::shared::ReplicaFaults;

/// Bytes of entries that are read at a time while a replica is opened.
const OPEN_CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// See the module's comment.
pub(crate) struct LogStore {
    replica: ReplicaId,
    raft_log: Arc<dyn RaftLog>,
    faults: Arc<ReplicaFaults>,
    initial: RaftState,
    truncated: (LogIndex, Term),
    cache: VecDeque<Entry>,
    /// The last entry that was removed from the cache. The library may ask for its term, and would panic if it could
    /// not be read.
    evicted: (LogIndex, Term),
    last: (LogIndex, Term),
    /// Replicas that need compacted entries.
    behind: Mutex<BTreeSet<ReplicaId>>,
    /// The injected bug.
    pub(crate) bug: InjectedBug,
}

/// What [`LogStore::open`] needs to know.
pub(crate) struct LogStoreOptions {
    pub(crate) replica: ReplicaId,
    pub(crate) raft_log: Arc<dyn RaftLog>,
    pub(crate) faults: Arc<ReplicaFaults>,
    pub(crate) hard_state: HardState,
    pub(crate) conf_state: ConfState,
    pub(crate) truncated: (LogIndex, Term),
    pub(crate) last: LogIndex,
    pub(crate) applied: LogIndex,
}

impl LogStore {
    /// Reads every entry after `applied` into memory. Faults if one is missing or damaged.
    pub(crate) fn open(options: LogStoreOptions) -> storage::Result<LogStore> {
        let LogStoreOptions { replica, raft_log, faults, hard_state, conf_state, truncated, last, applied } =
            options;
        let mut store = LogStore {
            replica,
            raft_log,
            faults,
            initial: RaftState { hard_state, conf_state },
            truncated,
            cache: VecDeque::new(),
            evicted: truncated,
            last: truncated,
            behind: Mutex::default(),
            bug: InjectedBug::default(),
        };
        if applied > truncated.0 && applied <= last {
            store.evicted = (applied, store.read_one(applied)?.term);
            store.last = store.evicted;
        }
        let mut next = applied.next();
        while next <= last {
            for entry in store.raft_log.entries(replica, next, last.next(), OPEN_CHUNK_BYTES)? {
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
        if store.last.0 < last {
            store.last = (last, store.read_one(last)?.term);
        }
        Ok(store)
    }

    /// Injects a bug.
    pub(crate) fn with_bug(self, bug: InjectedBug) -> LogStore {
        LogStore { bug, ..self }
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
            self.evicted = (LogIndex(entry.index), Term(entry.term));
        }
        if self.cache.is_empty() {
            self.cache.shrink_to(64);
        }
    }

    /// Records that entries up to `index` are compacted.
    pub(crate) fn compact(&mut self, index: LogIndex, term: Term) {
        assert!(index > self.truncated.0, "compaction goes forward");
        self.truncated = (index, term);
        self.evict(index);
    }

    /// Replicas that have needed compacted entries since the last call.
    pub(crate) fn take_behind(&mut self) -> BTreeSet<ReplicaId> {
        std::mem::take(self.behind.get_mut())
    }

    /// The term of an entry of the log, or of the last compacted one.
    pub(crate) fn term_of(&self, index: LogIndex) -> storage::Result<Option<Term>> {
        if index < self.truncated.0 || index > self.last.0 {
            return Ok(None);
        }
        if index == self.truncated.0 {
            return Ok(Some(self.truncated.1));
        }
        if let Some((_, term)) = [self.last, self.evicted].into_iter().find(|known| known.0 == index) {
            return Ok(Some(term));
        }
        match self.cached(index.get()) {
            Some(entry) => Ok(Some(Term(entry.term))),
            None => self.read_one(index).map(|entry| Some(entry.term)),
        }
    }

    fn cached(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.cache.front()?.index)?;
        self.cache.get(usize::try_from(offset).ok()?)
    }

    fn read_one(&self, index: LogIndex) -> storage::Result<LogEntry> {
        let found = self.raft_log.entries(self.replica, index, index.next(), usize::MAX)?;
        found.into_iter().next().ok_or_else(|| {
            Fault::corruption(format!("entry {index} of the Raft log of {} is missing", self.replica))
        })
    }

    fn read_range(&self, low: u64, high: u64, bytes_max: usize) -> storage::Result<Vec<Entry>> {
        let first_cached = self.cache.front().map_or(u64::MAX, |entry| entry.index);
        let disk_high = high.min(first_cached);
        let read = self.raft_log.entries(self.replica, LogIndex(low), LogIndex(disk_high), bytes_max)?;
        let mut entries = read.into_iter().map(to_raft).collect::<storage::Result<Vec<_>>>()?;
        if entries.len() as u64 == disk_high - low {
            entries.extend((disk_high..high).map_while(|index| self.cached(index).cloned()));
        }
        Ok(entries)
    }

    /// Reports a fault. The library gets the error `answer`.
    fn give_up(&self, fault: Fault, answer: StorageError) -> raft::Error {
        self.faults.report(fault.context(format!("Raft log of {}", self.replica)));
        raft::Error::Store(answer)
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
        } else {
            let bytes_max = max_size.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX));
            self.read_range(low, high, bytes_max)
                .map_err(|fault| self.give_up(fault, StorageError::LogTemporarilyUnavailable))?
        };
        raft::util::limit_size(&mut entries, max_size);
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let index = LogIndex(index);
        // The library panics on every error but "unavailable" here, and on that one when it reads entries.
        match self.term_of(index).map_err(|fault| self.give_up(fault, StorageError::Unavailable))? {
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
