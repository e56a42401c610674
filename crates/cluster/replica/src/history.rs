//! Detects that a node runs on an old directory, or on one of two copies of a directory.
//!
//! Raft assumes that a node never forgets a vote or an acknowledgement. A restored disk snapshot breaks that, and so does a
//! copy. So each node counts its writes to the Raft log, in the same writes. A [`Mark`] is such a count with the id of the
//! process that made the write, and a directory's [`History`] has the last mark of every process that has run on it. A node
//! sends its history when it connects, and its count with all later messages. The other nodes remember the newest mark. A
//! directory whose history lacks a remembered mark is not the one that this node last ran on
//! (`docs/decisions/037-old-and-copied-directories.md`).
//!
//! The server and the simulator put a [`HistoryKeeper`] in front of the log writer. Always holds: a count is told to others only
//! after it is fsynced, so a crash never looks like an old directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{BootId, NodeId};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use storage::{Fault, LogBatch, LogWriter, RaftLog, WriteDone};

use crate::bugs::{Bug, InjectedBug};

/// Keys among the node's values in the Raft log: the history at the last start, the count since then, and the marks of
/// other nodes.
const HISTORY_KEY: &str = "history";
const COUNT_KEY: &str = "writes";
const PEERS_KEY: &str = "peers";
/// Number of processes that a history keeps.
const PROCESSES_MAX: usize = 128;
/// Under load, the marks of other nodes are stored with one of this many writes.
const PEERS_EVERY_WRITES: u64 = 64;

/// A point in the life of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Mark {
    /// The process that ran on it.
    #[n(0)]
    pub boot: BootId,
    /// The number of writes to its Raft log, by all processes.
    #[cbor(n(1), decode_with = "base::cbor::counter")]
    pub writes: u64,
}

/// The processes that have run on a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct History {
    /// The last process.
    #[n(0)]
    newest: Mark,
    /// The last marks of those before it, the oldest first.
    #[n(1)]
    earlier: Vec<Mark>,
    /// The writes of processes that are no longer listed.
    #[n(2)]
    unlisted_writes: u64,
}

impl History {
    fn first(boot: BootId) -> History {
        History { newest: Mark { boot, writes: 1 }, earlier: Vec::new(), unlisted_writes: 0 }
    }

    fn restart(mut self, boot: BootId) -> History {
        self.earlier.push(self.newest);
        if self.earlier.len() > PROCESSES_MAX {
            self.unlisted_writes = self.earlier.remove(0).writes;
        }
        History { newest: Mark { boot, writes: self.newest.writes + 1 }, ..self }
    }

    /// Whether the directory has everything that was written up to the mark.
    pub fn contains(&self, mark: Mark) -> bool {
        let reaches = |last: &Mark| last.boot == mark.boot && last.writes >= mark.writes;
        mark.writes <= self.unlisted_writes || reaches(&self.newest) || self.earlier.iter().any(reaches)
    }

    /// The last process.
    pub fn boot(&self) -> BootId {
        self.newest.boot
    }
}

/// A log writer that keeps this node's history, and the marks of other nodes.
pub struct HistoryKeeper {
    writer: Arc<dyn LogWriter>,
    at_start: History,
    /// The count of the last submitted write. Locked while one is submitted, so that counts ascend in the log.
    submitted: Mutex<u64>,
    durable: Arc<AtomicU64>,
    peers: Mutex<Peers>,
    bug: InjectedBug,
}

struct Peers {
    marks: BTreeMap<NodeId, Mark>,
    is_stored: bool,
}

impl HistoryKeeper {
    /// Adds this process to the history in `log`, durably. All later writes must go through the keeper to `writer`.
    pub fn open(
        log: &dyn RaftLog,
        writer: Arc<dyn LogWriter>,
        boot: BootId,
    ) -> storage::Result<HistoryKeeper> {
        let at_start = match stored::<History>(log, HISTORY_KEY)? {
            Some(mut history) => {
                history.newest.writes = history.newest.writes.max(stored(log, COUNT_KEY)?.unwrap_or(0));
                history.restart(boot)
            }
            None => History::first(boot),
        };
        let marks = stored(log, PEERS_KEY)?.unwrap_or_default();
        log.write(LogBatch { replicas: Vec::new(), node: vec![value(HISTORY_KEY, &at_start)] })?;
        let writes = at_start.newest.writes;
        Ok(HistoryKeeper {
            writer,
            at_start,
            submitted: Mutex::new(writes),
            durable: Arc::new(AtomicU64::new(writes)),
            peers: Mutex::new(Peers { marks, is_stored: true }),
            bug: InjectedBug::default(),
        })
    }

    /// The same keeper with the bug that a simulation injects.
    #[must_use]
    pub fn with_bug(self, bug: InjectedBug) -> HistoryKeeper {
        HistoryKeeper { bug, ..self }
    }

    /// The number of fsynced writes. Read it after the message that it accompanies is complete.
    pub fn writes(&self) -> u64 {
        self.durable.load(Ordering::SeqCst)
    }

    /// The history of this node's directory.
    pub fn history(&self) -> History {
        History { newest: Mark { writes: self.writes(), ..self.at_start.newest }, ..self.at_start.clone() }
    }

    /// The newest mark of another node.
    pub fn mark_of(&self, node: NodeId) -> Option<Mark> {
        self.peers.lock().marks.get(&node).copied()
    }

    /// Accepts a process as another node, if its directory has all that this node has seen of that node. Fails with the
    /// mark that it lacks.
    pub fn admit(&self, node: NodeId, history: &History) -> Result<(), Mark> {
        // The history of a known process may have been overtaken by its later messages.
        if self.hear(node, history.newest).is_ok() {
            return Ok(());
        }
        {
            let mut peers = self.peers.lock();
            if let Some(known) = peers.marks.get(&node).filter(|known| known.boot != history.boot())
                && !history.contains(*known)
                && !(self.bug.is(Bug::ForkJudgedByCount) && history.newest.writes >= known.writes)
            {
                return Err(*known);
            }
            peers.marks.insert(node, history.newest);
            peers.is_stored = false;
        }
        // A fault also fails the next write of a replica, which stops the node.
        self.submit(LogBatch::default(), Box::new(drop));
        Ok(())
    }

    /// Notes the mark that comes with a message. Fails if its process is not the one that was last admitted as the node.
    pub fn hear(&self, node: NodeId, mark: Mark) -> Result<(), Superseded> {
        let mut peers = self.peers.lock();
        let known = peers.marks.get_mut(&node).filter(|known| known.boot == mark.boot).ok_or(Superseded)?;
        if mark.writes > known.writes {
            *known = mark;
            peers.is_stored = false;
        }
        Ok(())
    }

    /// The marks of other nodes, if they have changed since the last call.
    fn take_peers(&self) -> Option<(String, Bytes)> {
        let mut peers = self.peers.lock();
        (!std::mem::replace(&mut peers.is_stored, true)).then(|| value(PEERS_KEY, &peers.marks))
    }
}

/// Another process has been admitted as the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superseded;

impl LogWriter for HistoryKeeper {
    fn fsyncs(&self) -> base::DurationReading {
        self.writer.fsyncs()
    }

    fn stall(&self) -> std::time::Duration {
        self.writer.stall()
    }

    fn last_write_age(&self) -> Option<std::time::Duration> {
        self.writer.last_write_age()
    }

    fn submit(&self, mut batch: LogBatch, done: WriteDone) {
        let mut submitted = self.submitted.lock();
        *submitted += 1;
        let (writes, durable) = (*submitted, self.durable.clone());
        if self.bug.is(Bug::CountToldBeforeFsync) {
            durable.fetch_max(writes, Ordering::SeqCst);
        }
        // The bound of the clock is a batch without replicas, and is written every few seconds.
        if batch.replicas.is_empty() || writes.is_multiple_of(PEERS_EVERY_WRITES) {
            batch.node.extend(self.take_peers());
        }
        batch.node.push(value(COUNT_KEY, &writes));
        let counted = move |result: storage::Result<()>| {
            if result.is_ok() {
                durable.fetch_max(writes, Ordering::SeqCst);
            }
            done(result);
        };
        self.writer.submit(batch, Box::new(counted));
    }
}

fn value(key: &str, value: &impl Encode<()>) -> (String, Bytes) {
    let bytes = base::cbor::encode_with_capacity(value, 16).expect("numbers always encode");
    (key.to_owned(), bytes.into())
}

fn stored<T: for<'b> Decode<'b, ()>>(log: &dyn RaftLog, key: &str) -> storage::Result<Option<T>> {
    let damaged = |error| Fault::corruption(format!("the value '{key}' in the Raft log is damaged: {error}"));
    log.node_value(key)?.map(|bytes| minicbor::decode(&bytes).map_err(damaged)).transpose()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use storage::memory::{MemoryDisk, MemoryRaftLog};

    use super::*;

    const PEER: NodeId = NodeId(2);

    /// Makes each batch durable at once, or never.
    struct Writer(Option<MemoryRaftLog>);

    impl LogWriter for Writer {
        fn submit(&self, batch: LogBatch, done: WriteDone) {
            if let Some(log) = &self.0 {
                done(log.write(batch));
            }
        }
    }

    fn new_log() -> MemoryRaftLog {
        MemoryDisk::new().open().expect("an empty disk").1
    }

    fn copy(log: &MemoryRaftLog) -> MemoryRaftLog {
        let value = |key: &str| Some((key.to_owned(), log.node_value(key).expect("read")?));
        let node = [HISTORY_KEY, COUNT_KEY, PEERS_KEY].into_iter().filter_map(value).collect();
        let copy = new_log();
        copy.write(LogBatch { replicas: Vec::new(), node }).expect("written");
        copy
    }

    fn start(log: &MemoryRaftLog, boot: u64) -> HistoryKeeper {
        HistoryKeeper::open(log, Arc::new(Writer(Some(log.clone()))), BootId(boot)).expect("opens")
    }

    fn write(keeper: &HistoryKeeper) {
        keeper.submit(LogBatch::default(), Box::new(drop));
    }

    #[test]
    fn of_two_copies_only_the_first_to_connect_is_admitted_even_after_a_restart_of_the_keeper() {
        let (own, original) = (new_log(), new_log());
        let keeper = start(&own, 1);
        assert_eq!(keeper.admit(PEER, &start(&original, 2).history()), Ok(()));
        let first = start(&copy(&original), 3).history();
        assert_eq!(keeper.admit(PEER, &first), Ok(()));
        let second = start(&original, 4);
        // More writes do not make up for the missing process.
        (0..10).for_each(|_| write(&second));
        assert_eq!(start(&own, 5).admit(PEER, &second.history()), Err(first.newest));
        assert_eq!(keeper.hear(PEER, Mark { boot: BootId(2), writes: 9 }), Err(Superseded));
    }

    #[test]
    fn a_write_is_not_counted_before_it_is_durable() {
        let keeper = HistoryKeeper::open(&new_log(), Arc::new(Writer(None)), BootId(1)).expect("opens");
        let before = keeper.history();
        write(&keeper);
        assert_eq!(keeper.history(), before);
    }

    #[test]
    fn a_node_that_has_restarted_very_often_is_admitted_by_one_that_was_away() {
        let (keeper, log) = (start(&new_log(), 0), new_log());
        assert_eq!(keeper.admit(PEER, &start(&log, 1).history()), Ok(()));
        (2..300).for_each(|boot| drop(start(&log, boot)));
        let history = start(&log, 300).history();
        assert_eq!(history.earlier.len(), PROCESSES_MAX);
        assert_eq!(keeper.admit(PEER, &history), Ok(()));
    }

    proptest! {
        /// Each step is a restart or a write, which the keeper sees or misses.
        #[test]
        fn a_snapshot_is_refused_exactly_if_the_keeper_has_seen_something_later(
            steps in prop::collection::vec((any::<bool>(), any::<bool>()), 1..20),
            taken in any::<prop::sample::Index>(),
        ) {
            let (keeper, log) = (start(&new_log(), 0), new_log());
            let mut process = start(&log, 1);
            let (mut snapshot, mut is_old) = (None, false);
            for (at, (restarts, is_seen)) in steps.iter().enumerate() {
                if at == taken.index(steps.len()) {
                    snapshot = Some(copy(&log));
                }
                match restarts {
                    true => process = start(&log, 2 + at as u64),
                    false => write(&process),
                }
                if *is_seen {
                    prop_assert_eq!(keeper.admit(PEER, &process.history()), Ok(()));
                    is_old |= snapshot.is_some();
                }
            }
            let restored = start(&snapshot.expect("taken"), 100);
            prop_assert_eq!(keeper.admit(PEER, &restored.history()).is_err(), is_old);
        }
    }
}
