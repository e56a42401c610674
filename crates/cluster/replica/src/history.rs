//! Detects that a node runs on an old directory, or on one of two copies of a directory.
//!
//! Raft assumes that a node never forgets a vote or an acknowledgement. A restored disk snapshot breaks that, and so does a
//! copy. So each node counts its writes to the Raft log, in the same writes. A [`Mark`] is such a count with the id of the
//! process that made the write, and a directory's [`History`] has the last mark of every process that has run on it. A node
//! sends its history when it connects, and its count with all later messages. The other nodes remember the newest mark. A
//! directory whose history lacks a remembered mark is not the one that this node last ran on
//! (`docs/decisions/037-old-and-copied-directories.md`).
//!
//! A restored node may meet only nodes that have missed its later state, and form majorities with them. Its directory then has two
//! histories, each with Raft entries that the other lacks: a **fork**. Raft cannot see that, because both sides may have used the
//! same terms. So nodes also keep each other's whole histories, and compare them when they connect (`docs/decisions/139-forks.md`).
//!
//! The server and the simulator put a [`HistoryKeeper`] in front of the log writer. Always holds: a count is told to others only
//! after it is fsynced, so a crash never looks like an old directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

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
/// The histories of other nodes, which are stored only when a process changes, and their [`Appends`].
const PEER_HISTORIES_KEY: &str = "peer-histories";
const APPENDS_KEY: &str = "appends";
/// Number of other nodes whose histories are kept. Those with the lowest ids go first.
const PEER_HISTORIES_MAX: usize = 256;
/// Number of processes that a history keeps.
const PROCESSES_MAX: usize = 128;
/// Under load, the marks of other nodes are stored with one of this many writes.
const PEERS_EVERY_WRITES: u64 = 64;
/// After another node has appended entries, they are stored with the next write. A large cluster waits, to average this many marks a write.
const MARKS_PER_WRITE: u64 = 8;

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
    /// The count of the last write with Raft entries, after its process had admitted another node. Since version 27.
    #[n(3)]
    appended: Option<u64>,
}

/// [`History::appended`] of all nodes. It is stored with their marks.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct Appends {
    /// The count of this node's writes up to which this is complete. Other nodes may have the entries of later ones.
    #[n(0)]
    known_until: u64,
    #[n(1)]
    own: Option<u64>,
    #[n(2)]
    peers: BTreeMap<NodeId, u64>,
}

impl History {
    fn first(boot: BootId) -> History {
        History { newest: Mark { boot, writes: 1 }, earlier: Vec::new(), unlisted_writes: 0, appended: None }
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

    /// Whether each of two histories of one node has Raft entries that the other lacks.
    pub fn is_fork_of(&self, other: &History) -> bool {
        self.has_entries_beyond(other) && other.has_entries_beyond(self)
    }

    fn has_entries_beyond(&self, other: &History) -> bool {
        let shared = self.marks().find_map(|own| {
            other.marks().find(|mark| mark.boot == own.boot).map(|mark| mark.writes.min(own.writes))
        });
        let shared = shared.unwrap_or(self.unlisted_writes.max(other.unlisted_writes));
        // The two counts of a message are read one after the other.
        self.appended.is_some_and(|appended| appended.min(self.newest.writes) > shared)
    }

    /// The newest first.
    fn marks(&self) -> impl Iterator<Item = &Mark> {
        std::iter::once(&self.newest).chain(self.earlier.iter().rev())
    }
}

/// A log writer that keeps this node's history, and the marks of other nodes.
pub struct HistoryKeeper {
    writer: Arc<dyn LogWriter>,
    at_start: History,
    /// The count of the last submitted write. Locked while one is submitted, so that counts ascend in the log.
    submitted: Mutex<u64>,
    durable: Arc<DurableCounts>,
    /// Entries that a process writes before it has admitted a peer cannot have reached another node.
    has_peer: AtomicBool,
    /// Whether this process has submitted such entries. The first are recorded at once, so that a fork is still seen after a crash.
    has_appended: AtomicBool,
    peers: Mutex<Peers>,
    /// The next write whose count is a multiple of this stores the marks.
    peers_every_writes: AtomicU64,
    bug: InjectedBug,
}

struct DurableCounts {
    writes: AtomicU64,
    /// 0 for none.
    appended: AtomicU64,
}

struct Peers {
    marks: BTreeMap<NodeId, Mark>,
    /// Each ends with its node's mark. Earlier programs have stored only marks.
    histories: BTreeMap<NodeId, History>,
    is_stored: bool,
    are_histories_stored: bool,
    /// The count of this process's own first append.
    first_append: Option<u64>,
}

impl Peers {
    /// `writes` is the count of the last write to the log.
    fn load(log: &dyn RaftLog, appends: &Appends, writes: u64) -> storage::Result<Peers> {
        let marks: BTreeMap<NodeId, Mark> = stored(log, PEERS_KEY)?.unwrap_or_default();
        let mut histories: BTreeMap<NodeId, History> = stored(log, PEER_HISTORIES_KEY)?.unwrap_or_default();
        histories.retain(|node, history| {
            let Some(mark) = marks.get(node).filter(|mark| mark.boot == history.boot()) else { return false };
            history.newest = *mark;
            history.appended = match writes > appends.known_until {
                // The other nodes may have appended what this one has written since.
                true => Some(mark.writes),
                false => appends.peers.get(node).copied(),
            };
            true
        });
        Ok(Peers { marks, histories, is_stored: true, are_histories_stored: true, first_append: None })
    }

    /// Takes a history that is not older than the known one. Returns whether it is that of another process.
    fn set(&mut self, node: NodeId, history: &History) -> bool {
        if self.histories.get(&node).is_some_and(|known| known.boot() == history.boot()) {
            self.raise(node, history.newest, history.appended);
            return false;
        }
        let mut history = history.clone();
        // A history may have been overtaken by later messages of its process.
        if let Some(known) = self.marks.get(&node).filter(|known| known.boot == history.boot()) {
            history.newest.writes = history.newest.writes.max(known.writes);
        }
        // A process that has crashed may have told more than it has stored.
        let known = self.histories.get(&node).filter(|known| history.contains(known.newest));
        history.appended = history.appended.max(known.and_then(|known| known.appended));
        self.marks.insert(node, history.newest);
        self.histories.insert(node, history);
        if self.histories.len() > PEER_HISTORIES_MAX {
            self.histories.pop_first();
        }
        (self.is_stored, self.are_histories_stored) = (false, false);
        true
    }

    /// Returns whether the mark is one of the known process.
    fn raise(&mut self, node: NodeId, mark: Mark, appended: Option<u64>) -> bool {
        let Some(known) = self.marks.get_mut(&node).filter(|known| known.boot == mark.boot) else {
            return false;
        };
        if mark.writes > known.writes {
            (*known, self.is_stored) = (mark, false);
        }
        if let Some(history) = self.histories.get_mut(&node) {
            self.is_stored &= appended <= history.appended;
            (history.newest, history.appended) = (*known, history.appended.max(appended));
        }
        true
    }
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
        let (appends, writes) =
            (stored::<Appends>(log, APPENDS_KEY)?.unwrap_or_default(), at_start.newest.writes);
        let peers = Peers::load(log, &appends, writes - 1)?;
        log.write(LogBatch { replicas: Vec::new(), node: vec![value(HISTORY_KEY, &at_start)] })?;
        let appended = appends.own.unwrap_or(0).into();
        Ok(HistoryKeeper {
            writer,
            at_start,
            submitted: Mutex::new(writes),
            durable: Arc::new(DurableCounts { writes: writes.into(), appended }),
            has_peer: false.into(),
            has_appended: false.into(),
            peers: Mutex::new(peers),
            peers_every_writes: PEERS_EVERY_WRITES.into(),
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
        self.durable.writes.load(Ordering::SeqCst)
    }

    /// The count of the last of them with Raft entries that other nodes may have too.
    pub fn appended(&self) -> Option<u64> {
        Some(self.durable.appended.load(Ordering::SeqCst)).filter(|count| *count > 0)
    }

    /// The history of this node's directory.
    pub fn history(&self) -> History {
        let (appended, newest) = (self.appended(), Mark { writes: self.writes(), ..self.at_start.newest });
        History { newest, appended, ..self.at_start.clone() }
    }

    /// The histories of the other nodes, as far as this node knows them.
    pub fn peer_histories(&self) -> BTreeMap<NodeId, History> {
        self.peers.lock().histories.clone()
    }

    /// Takes what a third node knows of another node, if that is later than what this node knows. Of two states that have parted,
    /// the one with Raft entries counts as later. The caller has ruled out a fork. `is_heard` says that the known process runs, so that a
    /// fresh copy of its directory must not displace it.
    pub fn learn(&self, node: NodeId, history: &History, is_heard: bool) {
        let mut peers = self.peers.lock();
        let is_later = peers.marks.get(&node).is_none_or(|mark| !is_heard && history.contains(*mark))
            || peers.histories.get(&node).is_some_and(|known| history.has_entries_beyond(known));
        if is_later {
            peers.set(node, history);
        }
    }

    /// The newest mark of another node.
    pub fn mark_of(&self, node: NodeId) -> Option<Mark> {
        self.peers.lock().marks.get(&node).copied()
    }

    /// Accepts a process as another node, if its directory has all that this node has seen of that node. Fails with the
    /// mark that it lacks.
    pub fn admit(&self, node: NodeId, history: &History) -> Result<(), Mark> {
        let is_new = {
            let mut peers = self.peers.lock();
            if let Some(known) = peers.marks.get(&node).filter(|known| known.boot != history.boot())
                && !history.contains(*known)
                && !(self.bug.is(Bug::ForkJudgedByCount) && history.newest.writes >= known.writes)
            {
                return Err(*known);
            }
            peers.set(node, history)
        };
        self.has_peer.store(true, Ordering::SeqCst);
        if is_new {
            self.store_peers();
        }
        Ok(())
    }

    /// Notes the counts that come with a message, and returns whether the node has appended further entries. Fails if its process is not
    /// the one that was last admitted as the node.
    pub fn hear(&self, node: NodeId, mark: Mark, appended: Option<u64>) -> Result<bool, Superseded> {
        let mut peers = self.peers.lock();
        let has_appended = peers.histories.get(&node).is_some_and(|known| appended > known.appended);
        if !peers.raise(node, mark, appended) {
            return Err(Superseded);
        }
        if has_appended {
            let writes = (peers.histories.len() as u64 / MARKS_PER_WRITE).max(1);
            self.peers_every_writes.store(writes, Ordering::Relaxed);
        }
        Ok(has_appended)
    }

    /// Stores what is known of other nodes in a write of its own.
    pub fn store_peers(&self) {
        // A fault also fails the next write of a replica, which stops the node.
        self.submit(LogBatch::default(), Box::new(drop));
    }

    /// What has changed about other nodes since the last call, for the write with this count.
    fn take_peers(&self, writes: u64, appends: bool, is_first_append: bool) -> Vec<(String, Bytes)> {
        let mut peers = self.peers.lock();
        self.peers_every_writes.store(PEERS_EVERY_WRITES, Ordering::Relaxed);
        if std::mem::replace(&mut peers.is_stored, true) && !is_first_append {
            return Vec::new();
        }
        // An earlier append may not be durable yet. It will be before this write is.
        peers.first_append = peers.first_append.or(is_first_append.then_some(writes));
        let own = peers.first_append.max(self.appended());
        let appended = peers.histories.iter().filter_map(|(node, history)| Some((*node, history.appended?)));
        let appends = Appends { known_until: writes - u64::from(appends), own, peers: appended.collect() };
        let mut values = vec![value(PEERS_KEY, &peers.marks), value(APPENDS_KEY, &appends)];
        if !std::mem::replace(&mut peers.are_histories_stored, true) {
            values.push(value(PEER_HISTORIES_KEY, &peers.histories));
        }
        values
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
            durable.writes.fetch_max(writes, Ordering::SeqCst);
        }
        let appends = self.has_peer.load(Ordering::SeqCst)
            && batch.replicas.iter().any(|(_, changes)| !changes.entries.is_empty());
        let is_first_append = appends && !self.has_appended.swap(true, Ordering::Relaxed);
        let is_due = writes.is_multiple_of(self.peers_every_writes.load(Ordering::Relaxed));
        // The bound of the clock is a batch without replicas, and is written every few seconds.
        if is_first_append || batch.replicas.is_empty() || is_due {
            batch.node.extend(self.take_peers(writes, appends, is_first_append));
        }
        batch.node.push(value(COUNT_KEY, &writes));
        let counted = move |result: storage::Result<()>| {
            if result.is_ok() {
                durable.writes.fetch_max(writes, Ordering::SeqCst);
                if appends {
                    durable.appended.fetch_max(writes, Ordering::SeqCst);
                }
            }
            done(result);
        };
        self.writer.submit(batch, Box::new(counted));
    }
}

fn value(key: &str, value: &impl Encode<()>) -> (String, Bytes) {
    let bytes = base::cbor::encode(value).expect("numbers always encode");
    (key.to_owned(), bytes.into())
}

fn stored<T: for<'b> Decode<'b, ()>>(log: &dyn RaftLog, key: &str) -> storage::Result<Option<T>> {
    let damaged = |error| Fault::corruption(format!("the value '{key}' in the Raft log is damaged: {error}"));
    log.node_value(key)?.map(|bytes| minicbor::decode(&bytes).map_err(damaged)).transpose()
}

#[cfg(test)]
mod tests {
    use base::{LogIndex, ReplicaId, Term};
    use proptest::prelude::*;
    use storage::memory::{MemoryDisk, MemoryRaftLog};
    use storage::{LogEntry, ReplicaWrites};

    use super::*;

    const PEER: NodeId = NodeId(2);

    /// Makes each batch durable at once, or never.
    struct Writer(Option<MemoryRaftLog>);

    impl LogWriter for Writer {
        fn submit(&self, batch: LogBatch, done: WriteDone) {
            if let Some(log) = &self.0 {
                done(log.write(LogBatch { replicas: Vec::new(), ..batch }));
            }
        }
    }

    fn new_log() -> MemoryRaftLog {
        MemoryDisk::new().open().expect("an empty disk").1
    }

    fn copy(log: &MemoryRaftLog) -> MemoryRaftLog {
        let value = |key: &str| Some((key.to_owned(), log.node_value(key).expect("read")?));
        let node = [HISTORY_KEY, COUNT_KEY, PEERS_KEY, PEER_HISTORIES_KEY, APPENDS_KEY]
            .into_iter()
            .filter_map(value)
            .collect();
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

    /// Appends an entry in a process that has a peer. The log ignores it, because only the keeper's values matter.
    fn append(keeper: &HistoryKeeper) {
        assert_eq!(keeper.admit(NodeId(9), &History::first(BootId(9))), Ok(()));
        let entry = LogEntry { index: LogIndex(2), term: Term(1), kind: 0, data: Bytes::new() };
        let changes = ReplicaWrites { entries: vec![entry], ..ReplicaWrites::default() };
        keeper.submit(LogBatch { replicas: vec![(ReplicaId(1), changes)], node: Vec::new() }, Box::new(drop));
    }

    #[test]
    fn a_fork_is_seen_after_a_crash_that_has_lost_the_last_counts() {
        let (own, original) = (new_log(), new_log());
        let (keeper, process) = (start(&own, 1), start(&original, 2));
        let snapshot = copy(&original);
        write(&process);
        assert_eq!(keeper.admit(PEER, &process.history()), Ok(()));
        append(&keeper);
        append(&process);
        let restored = start(&snapshot, 3);
        append(&restored);
        assert!(start(&own, 4).peer_histories()[&PEER].is_fork_of(&start(&snapshot, 5).history()));
    }

    #[test]
    fn a_fork_is_seen_although_the_snapshot_is_only_two_entries_older_than_the_crash() {
        let (own, original) = (new_log(), new_log());
        let (keeper, process) = (start(&own, 1), start(&original, 2));
        assert_eq!(keeper.admit(PEER, &process.history()), Ok(()));
        let commit = || {
            append(&keeper);
            append(&process);
            assert_eq!(keeper.hear(PEER, process.history().newest, process.appended()), Ok(true));
        };
        commit();
        let snapshot = copy(&original);
        commit();
        commit();
        let restored = start(&snapshot, 3);
        append(&restored);
        assert!(start(&own, 4).peer_histories()[&PEER].is_fork_of(&restored.history()));
    }

    #[test]
    fn a_node_that_was_told_of_a_later_state_refuses_the_snapshot_that_it_has_admitted() {
        let (keeper, original) = (start(&new_log(), 1), new_log());
        let process = start(&original, 2);
        let restored = start(&copy(&original), 3);
        append(&process);
        assert_eq!(keeper.admit(PEER, &restored.history()), Ok(()));
        keeper.learn(PEER, &process.history(), true);
        assert_eq!(keeper.hear(PEER, restored.history().newest, None), Err(Superseded));
        keeper.learn(PEER, &restored.history(), false);
        assert_eq!(keeper.admit(PEER, &restored.history()), Err(process.history().newest));
    }

    #[test]
    fn the_marks_of_an_earlier_program_still_refuse_an_old_directory() {
        let (own, mark) = (new_log(), Mark { boot: BootId(2), writes: 7 });
        let node = vec![value(PEERS_KEY, &BTreeMap::from([(PEER, mark)]))];
        own.write(LogBatch { replicas: Vec::new(), node }).expect("written");
        let (keeper, old) = (start(&own, 1), start(&new_log(), 3));
        append(&old);
        keeper.learn(PEER, &old.history(), false);
        assert_eq!(keeper.admit(PEER, &old.history()), Err(mark));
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
        assert_eq!(keeper.hear(PEER, Mark { boot: BootId(2), writes: 9 }, None), Err(Superseded));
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

    /// Runs a process through steps, of which 0 is a restart, 1 a write and 2 an append. Returns its history after each.
    fn live(log: &MemoryRaftLog, process: &mut HistoryKeeper, steps: &[u8], boot: u64) -> Vec<History> {
        let step = |(boot, step): (u64, &u8)| {
            match step {
                0 => {
                    // As a node does every few seconds.
                    process.peers.lock().is_stored = false;
                    write(process);
                    *process = start(log, boot);
                }
                1 => write(process),
                _ => append(process),
            }
            process.history()
        };
        (boot..).zip(steps).map(step).collect()
    }

    proptest! {
        #[test]
        fn histories_are_a_fork_exactly_if_both_have_appended_since_the_snapshot(
            before in prop::collection::vec(0..3_u8, 0..8),
            after in prop::array::uniform2(prop::collection::vec(0..3_u8, 1..8)),
        ) {
            let log = new_log();
            let mut process = start(&log, 1);
            let mut line = live(&log, &mut process, &before, 100);
            let snapshot = copy(&log);
            line.extend(live(&log, &mut process, &after[0], 200));
            let restored = live(&snapshot, &mut start(&snapshot, 2), &after[1], 300);
            let is_fork = process.history().is_fork_of(restored.last().expect("it has a step"));
            prop_assert_eq!(is_fork, after.iter().all(|steps| steps.contains(&2)));
            prop_assert!(line.iter().all(|one| line.iter().all(|other| !one.is_fork_of(other))));
        }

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
