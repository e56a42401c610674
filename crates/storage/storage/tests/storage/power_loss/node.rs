//! One process of a node, which uses the Raft log and the store as replicas do, and the model of what it has promised.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{LogIndex, ReplicaId, Term};
use bytes::Bytes;
use storage::memory::MemoryFileSystem;
use storage::{
    Direction, DiskBudget, DiskStore, EngineRaftLog, Fault, FaultKind, KeyRange, Keyring, KvBatch, LogEntry,
    LogErasure, LogOptions, RaftLog, ReplicaWrites, Store, StoreOptions, View, Volume,
};

use super::log_files::LogFiles;
use crate::lsm::Map;
use crate::support::{append, chooser, keyspace, state, writes};

pub(super) type Choose<'a> = &'a mut dyn FnMut(u64) -> u64;

/// Why a process ends.
pub(super) enum End {
    Crash,
    Fault(Fault),
    Violation(String),
}

/// What the processes so far have acknowledged.
#[derive(Default)]
pub(super) struct Model {
    replicas: BTreeMap<u64, Replica>,
    last_id: u64,
    pub(super) keyring: Keyring,
    /// Keyspaces whose drop a flush has followed.
    gone: BTreeSet<u64>,
}

#[derive(Default)]
struct Replica {
    /// The seeds of its entries' batches. The last one may not be acknowledged.
    entries: Vec<u64>,
    acknowledged: u64,
    /// The highest index that the store has called durable.
    durable: u64,
    contents: Map,
}

pub(super) struct Node<'a> {
    system: MemoryFileSystem,
    store: DiskStore,
    log: EngineRaftLog<LogFiles>,
    has_threads: bool,
    model: &'a mut Model,
    dropped: BTreeSet<u64>,
    erasure: Option<LogErasure>,
    views: Vec<(Arc<dyn View>, Map)>,
}

/// A disk with a gigabyte free, and ballast for each write that fails.
#[derive(Debug)]
struct Disk;

impl Volume for Disk {
    fn free_bytes(&self) -> storage::Result<u64> {
        Ok(1 << 30)
    }

    fn ballast_bytes(&self) -> u64 {
        0
    }

    fn release_ballast(&self) -> bool {
        true
    }
}

impl From<Fault> for End {
    fn from(fault: Fault) -> End {
        End::Fault(fault)
    }
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), End> {
    if holds { Ok(()) } else { Err(End::Violation(what())) }
}

/// A key of one of three kinds. Some are long.
fn key(kind: u64, number: u64) -> Bytes {
    let mut key = vec![b'd' + kind as u8, number as u8];
    key.resize(if number % 16 < 2 { 300 } else { 2 }, b'k');
    key.into()
}

fn range(choose: Choose<'_>) -> KeyRange {
    let kind = choose(3);
    KeyRange {
        start: key(kind, choose(100)),
        end: (choose(8) > 0).then(|| key(kind + choose(4) / 3, choose(200))),
    }
}

fn batch_of(seed: u64) -> KvBatch {
    let (mut batch, choose) = (KvBatch::default(), &mut chooser(seed));
    for _ in 0..choose(4) {
        let (kind, first) = (choose(3), choose(140));
        match choose(16) {
            0 => batch.delete_range(range(choose)),
            1..3 => (first..first + choose(60)).for_each(|number| batch.delete(key(kind, number))),
            3..5 => {
                (first..first + choose(40)).for_each(|number| batch.put(key(kind, number), seed.to_string()))
            }
            5 => batch.put(key(kind, first), vec![seed as u8; choose(3_000) as usize]),
            6..9 => batch.delete(key(kind, first)),
            _ => batch.put(key(kind, first), (0..choose(60)).map(|_| choose(256) as u8).collect::<Bytes>()),
        }
    }
    batch
}

fn entry_of(index: u64, seed: u64) -> LogEntry {
    LogEntry {
        index: LogIndex(index),
        term: Term(1),
        kind: 0,
        data: seed.to_le_bytes().repeat(1 + seed as usize % 60).into(),
    }
}

fn apply(contents: &mut Map, batch: &KvBatch) {
    batch.deleted_ranges.iter().for_each(|range| contents.retain(|key, _| !range.contains(key)));
    for op in &batch.ops {
        match op.value() {
            Some(value) => contents.insert(op.key().clone(), value.clone()),
            None => contents.remove(op.key()),
        };
    }
}

fn compare(view: &Arc<dyn View>, contents: &Map, range: KeyRange, choose: Choose<'_>) -> Result<(), End> {
    let direction = [Direction::Forward, Direction::Reverse][choose(2) as usize];
    let mut found = view.scan(range.clone(), direction).collect::<storage::Result<Vec<_>>>()?;
    if direction == Direction::Reverse {
        found.reverse();
    }
    let is_equal = found
        .iter()
        .map(|(key, value)| (key, value))
        .eq(contents.iter().filter(|(key, _)| range.contains(key)));
    require(is_equal, || format!("a scan differs from the model: {direction:?}, {range:?}"))?;
    let mut cursor = view.clone().cursor();
    (0..6).try_for_each(|_| {
        let key = key(choose(3), choose(200));
        require(cursor.get(&key)?.as_ref() == contents.get(&key), || {
            format!("{key:?} differs from the model")
        })
    })
}

impl<'a> Node<'a> {
    /// Opens the engines with random options.
    pub(super) fn open(
        system: &MemoryFileSystem,
        folder: &Path,
        has_threads: bool,
        model: &'a mut Model,
        choose: Choose<'_>,
    ) -> Result<Node<'a>, End> {
        // Within its reserve, a node frees space in other ways.
        let budget =
            if choose(4) == 0 { DiskBudget::new(Arc::new(Disk), 2 << 30)? } else { DiskBudget::default() };
        let options = StoreOptions {
            cache_bytes: 256 << choose(10),
            memtable_bytes_max: 4_096 << choose(7),
            block_bytes: 32 << choose(6),
            table_bytes: 512 << choose(10),
            calm_after: [Duration::from_millis(has_threads.into()), Duration::from_secs(3_600)]
                [choose(2) as usize],
            open_tables_max: 1_000,
            cores: if has_threads { 1 << choose(5) } else { 1 },
            saves_verification: true,
            has_threads,
            file_system: Arc::new(system.clone()),
            budget: budget.clone(),
            keyring: model.keyring.clone(),
            ..StoreOptions::default()
        };
        let (file_system, file_bytes) = (options.file_system.clone(), 512 << choose(4));
        let log_options = LogOptions {
            purge_threshold_bytes: file_bytes * (1 + choose(4)),
            file_bytes,
            file_system,
            budget,
            keyring: model.keyring.clone(),
            ..LogOptions::default()
        };
        let store = DiskStore::open(&folder.join("store"), options)?;
        let files =
            LogFiles::new(system, &folder.join("raft")).map_err(|error| Fault::io(error.to_string()))?;
        let log = EngineRaftLog::open_with_file_system(&folder.join("raft"), &log_options, files)?;
        Ok(Node {
            system: system.clone(),
            store,
            log,
            has_threads,
            model,
            dropped: BTreeSet::new(),
            erasure: None,
            views: Vec::new(),
        })
    }

    /// Compares the engines with the model, and replays the Raft log.
    pub(super) fn recover(&mut self, choose: Choose<'_>) -> Result<(), End> {
        self.log.begin_recording()?;
        for id in 1..=self.model.last_id {
            let exists = self.store.contains(keyspace(id))?;
            require(!exists || !self.model.gone.contains(&id), || format!("keyspace {id} is back"))?;
            if self.model.replicas.contains_key(&id) {
                self.replay(id, choose)?;
            } else if exists {
                self.remove(id)?;
            }
        }
        require(self.store.damaged().is_empty(), || format!("{:?}", self.store.damaged()))
    }

    fn replay(&mut self, id: u64, choose: Choose<'_>) -> Result<(), End> {
        let state =
            self.log.state(ReplicaId(id))?.ok_or_else(|| End::Violation(format!("replica {id} is lost")))?;
        let truncated = state.truncated_index.get();
        let last = self.log.bounds(ReplicaId(id))?.map_or(truncated, |(_, last)| last.get());
        self.store.create_keyspace(keyspace(id))?;
        let applied = self.store.applied_index(keyspace(id))?.get();
        self.is_alive()?;
        let replica = self.model.replicas.get_mut(&id).expect("it exists");
        let order =
            [truncated, replica.durable, applied, replica.acknowledged, last, replica.entries.len() as u64];
        require(order.is_sorted(), || {
            format!("replica {id}: truncated, durable, applied, acknowledged, last, written are {order:?}")
        })?;
        // A replica takes what it finds in its log for durable.
        replica.entries.truncate(last as usize);
        (replica.acknowledged, replica.contents) = (last, Map::new());
        replica.entries[..applied as usize]
            .iter()
            .for_each(|seed| apply(&mut replica.contents, &batch_of(*seed)));
        compare(&self.store.view(keyspace(id))?, &replica.contents, KeyRange::prefix(""), choose)?;
        let logged =
            self.log.entries(ReplicaId(id), LogIndex(truncated + 1), LogIndex(last + 1), usize::MAX)?;
        let expected = (1..).zip(replica.entries.iter().copied());
        let is_equal =
            expected.clone().skip(truncated as usize).map(|(index, seed)| entry_of(index, seed)).eq(logged);
        require(is_equal, || format!("replica {id} has other entries"))?;
        for (index, seed) in expected.skip(applied as usize) {
            let batch = batch_of(seed);
            apply(&mut replica.contents, &batch);
            self.store.apply(keyspace(id), &batch, LogIndex(index))?;
        }
        Ok(())
    }

    /// Does something at random.
    pub(super) fn step(&mut self, choose: Choose<'_>) -> Result<(), End> {
        self.is_alive()?;
        // The oldest replica becomes large.
        let Some(&id) = self.model.replicas.keys().nth(choose(6).saturating_sub(3) as usize) else {
            return self.create();
        };
        let (name, contents) = (keyspace(id), &self.model.replicas[&id].contents);
        match choose(100) {
            0..45 => self.write(id, choose(1 << 30))?,
            45..57 => self.flush()?,
            57..67 => self.truncate(id)?,
            67..75 if !self.has_threads => drop(self.store.step()?),
            75..79 => drop(self.log.usage(0)?),
            79..84 => self.log.record()?,
            84..86 => self.views.push((self.store.view(name)?, contents.clone())),
            86..88 => self
                .views
                .pop()
                .map_or(Ok(()), |(view, contents)| compare(&view, &contents, range(choose), choose))?,
            88 => self.store.compact(name, Box::new(drop)),
            89 => drop((self.store.verify(choose(50_000))?, self.log.verify(choose(50_000))?)),
            90 if choose(2) == 0 => self.remove(id)?,
            91 if self.model.keyring.is_on() => self.model.keyring.add_key(),
            92..98 if self.model.keyring.is_on() => self.rewrite()?,
            98 => self.erase()?,
            _ => compare(&self.store.view(name)?, contents, range(choose), choose)?,
        }
        Ok(())
    }

    /// A call that has returned before the crash was acknowledged.
    fn is_alive(&self) -> Result<(), End> {
        if self.system.has_crashed() { Err(End::Crash) } else { Ok(()) }
    }

    fn create(&mut self) -> Result<(), End> {
        self.model.last_id += 1;
        let id = self.model.last_id;
        self.log.write(writes(id, ReplicaWrites { state: Some(state(0, 0)), ..ReplicaWrites::default() }))?;
        self.is_alive()?;
        self.model.replicas.insert(id, Replica::default());
        Ok(self.store.create_keyspace(keyspace(id))?)
    }

    fn remove(&mut self, id: u64) -> Result<(), End> {
        self.model.replicas.remove(&id);
        self.log.write(writes(id, ReplicaWrites { clean: true, ..ReplicaWrites::default() }))?;
        self.dropped.insert(id);
        Ok(self.store.drop_keyspace(keyspace(id))?)
    }

    fn write(&mut self, id: u64, seed: u64) -> Result<(), End> {
        self.replica(id).entries.push(seed);
        let (index, batch) = (self.replica(id).acknowledged + 1, batch_of(seed));
        self.log.write(append(id, vec![entry_of(index, seed)]))?;
        self.is_alive()?;
        self.replica(id).acknowledged = index;
        apply(&mut self.replica(id).contents, &batch);
        Ok(self.store.apply(keyspace(id), &batch, LogIndex(index))?)
    }

    /// Once the engines say that they are done, any plaintext that they still need is damage.
    fn rewrite(&mut self) -> Result<(), End> {
        let is_done = |result: storage::Result<bool>| {
            result.or_else(|fault| (fault.kind == FaultKind::Full).then_some(false).ok_or(fault))
        };
        if [is_done(self.store.rewrite_outdated())?, is_done(self.log.rewrite_outdated())?] == [true; 2] {
            self.is_alive()?;
            self.model.keyring.refuse_plaintext();
        }
        Ok(())
    }

    /// Other steps come between the beginning and the end of an erasure.
    fn erase(&mut self) -> Result<(), End> {
        let of_log = match self.erasure.take() {
            Some(mut erasure) => self.log.finish_erasure(&mut erasure).map(drop),
            None => self.log.begin_erasure().map(|erasure| self.erasure = Some(erasure)),
        };
        match of_log.and_then(|()| self.store.erase_dropped()) {
            Err(fault) if fault.kind != FaultKind::Full => Err(fault.into()),
            _ => Ok(()),
        }
    }

    fn flush(&mut self) -> Result<(), End> {
        match self.store.flush() {
            Err(fault) if fault.kind == FaultKind::Full => return Ok(()),
            flushed => flushed?,
        }
        self.is_alive()?;
        self.model.gone.append(&mut self.dropped);
        self.model.replicas.values_mut().for_each(|replica| replica.durable = replica.acknowledged);
        Ok(())
    }

    /// Removes the entries that the store calls durable from the Raft log.
    fn truncate(&mut self, id: u64) -> Result<(), End> {
        let reported = self.store.durable_index(keyspace(id))?.get();
        self.is_alive()?;
        let to = self.replica(id).durable.max(reported);
        self.replica(id).durable = to;
        let (state, compact_to) = (Some(state(to, to)), Some(LogIndex(to)));
        Ok(self.log.write(writes(id, ReplicaWrites { state, compact_to, ..ReplicaWrites::default() }))?)
    }

    fn replica(&mut self, id: u64) -> &mut Replica {
        self.model.replicas.get_mut(&id).expect("it exists")
    }
}
