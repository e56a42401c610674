//! The simulated disk: records with a synced length, injected faults, and the effect of a crash. [`super::MemoryStore`]
//! and [`super::MemoryRaftLog`] use it for every write; tests and the simulator inject the faults.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{LogIndex, ReplicaId};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::raft_log::{LiveLog, MemoryRaftLog};
use super::store::{LiveStore, MemoryStore};
use crate::{DiskBudget, Fault, KeyspaceName, Result, Volume, codec};

/// The part of the disk that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPart {
    /// The state store.
    Store,
    /// The Raft log.
    RaftLog,
}

impl fmt::Display for DiskPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskPart::Store => "store",
            DiskPart::RaftLog => "Raft log",
        })
    }
}

/// A simulated disk. Clones are the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    pub(super) shared: Arc<Shared>,
}

/// The state that all handles of a disk share.
#[derive(Default)]
pub(super) struct Shared {
    /// The number of the current process. Handles of earlier processes return faults.
    incarnation: AtomicU64,
    disk: Mutex<Disk>,
    space: Space,
}

/// The free space that the disk reports, and a budget of it with the default reserve.
struct Space {
    free: Arc<FreeBytes>,
    budget: DiskBudget,
}

#[derive(Debug)]
struct FreeBytes(AtomicU64);

impl Default for Space {
    fn default() -> Space {
        let free = Arc::new(FreeBytes(u64::MAX.into()));
        let budget = DiskBudget::new(free.clone(), base::limits::DISK_RESERVE_BYTES_DEFAULT);
        Space { free, budget: budget.expect("measuring reads a number") }
    }
}

impl Volume for FreeBytes {
    fn free_bytes(&self) -> Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }

    fn ballast_bytes(&self) -> u64 {
        0
    }

    fn release_ballast(&self) -> bool {
        false
    }
}

/// The records on the disk, and the state of the process that uses it.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) store: Image,
    pub(super) log: Image,
    pub(super) live_store: LiveStore,
    pub(super) live_log: LiveLog,
    capacity_bytes: Option<u64>,
}

/// The records of one part of the disk, with its faults.
#[derive(Default)]
pub(super) struct Image {
    records: Vec<Record>,
    /// How many records at the front are synced.
    synced: usize,
    bytes: u64,
    fail_next_write: bool,
    fail_next_fsync: bool,
    /// After a failure, the fault that every write returns until a restart.
    poison: Option<Fault>,
}

/// One record. Records of a stream reach the disk in order, but streams may overtake each other, as tables and journals
/// do.
#[derive(Clone)]
struct Record {
    stream: Option<KeyspaceName>,
    bytes: Bytes,
}

impl MemoryDisk {
    /// An empty disk of unlimited size.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// Starts a process on the disk, which reads all records. Handles of the earlier process return faults from now on.
    /// Without a [`MemoryDisk::crash`] before it, nothing is lost, as when only the process was killed.
    pub fn open(&self) -> Result<(MemoryStore, MemoryRaftLog)> {
        let incarnation = self.shared.end_incarnation();
        let mut disk = self.shared.lock();
        let disk = &mut *disk;
        disk.live_store = LiveStore::replay(disk.store.reopen(DiskPart::Store)?, disk.store.synced)?;
        disk.live_log = LiveLog::replay(disk.log.reopen(DiskPart::RaftLog)?)?;
        let handle = Handle { shared: self.shared.clone(), incarnation };
        Ok((MemoryStore::new(handle.clone()), MemoryRaftLog::new(handle)))
    }

    /// Simulates a power failure: all handles become unusable, and synced records survive. `choose(bound)` returns a
    /// number below `bound`. It decides how many of the other records survive, separately for each keyspace, and
    /// whether the next one is torn.
    pub fn crash(&self, choose: &mut dyn FnMut(u64) -> u64) {
        self.shared.end_incarnation();
        let mut disk = self.shared.lock();
        disk.store.crash(choose);
        disk.log.crash(choose);
    }

    /// Sets the free space that the budget of this disk sees. Writes do not change it.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.shared.space.free.0.store(bytes, Ordering::Relaxed);
        self.shared.space.budget.measure().expect("measuring reads a number");
    }

    /// Another disk with the records that this one has now, like a snapshot or a copy of the directory.
    pub fn copy(&self) -> MemoryDisk {
        let (disk, copy) = (self.shared.lock(), MemoryDisk::new());
        let copied = |image: &Image| {
            let records = image.records.clone();
            Image { records, synced: image.synced, bytes: image.bytes, ..Image::default() }
        };
        *copy.shared.lock() = Disk { store: copied(&disk.store), log: copied(&disk.log), ..Disk::default() };
        copy
    }

    /// Makes the next fsync of `part` fail. A crash afterwards may or may not lose the unsynced records.
    pub fn fail_next_fsync(&self, part: DiskPart) {
        self.shared.lock().image(part).fail_next_fsync = true;
    }

    /// Makes the next write of `part` fail and leave a torn record on the disk.
    pub fn fail_next_write(&self, part: DiskPart) {
        self.shared.lock().image(part).fail_next_write = true;
    }

    /// Flips one bit of the value of `key`, so that later reads and the next open fail. Returns whether the key has a
    /// value with at least one byte.
    pub fn flip_store_bit(&self, name: KeyspaceName, key: &[u8], bit: usize) -> bool {
        let mut disk = self.shared.lock();
        let flipped = disk.live_store.flip_bit(name, key, bit);
        if flipped {
            disk.store.flip_bit(Some(name), |body| LiveStore::record_holds(body, key));
        }
        flipped
    }

    /// Flips one bit of a log entry's data, so that later reads and the next open fail. Returns whether the entry
    /// exists and has at least one byte of data.
    pub fn flip_log_bit(&self, replica: ReplicaId, index: LogIndex, bit: usize) -> bool {
        let mut disk = self.shared.lock();
        let flipped = disk.live_log.flip_bit(replica, index, bit);
        if flipped {
            disk.log.flip_bit(None, |body| LiveLog::record_holds(body, replica, index));
        }
        flipped
    }

    /// Sets the size of the disk; `None` for unlimited. A write that does not fit fails, as on a full disk.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.shared.lock().capacity_bytes = capacity_bytes;
    }

    /// Size of all records, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.shared.lock().used_bytes()
    }

    /// Free space, in bytes; `u64::MAX` on a disk of unlimited size.
    pub fn free_bytes(&self) -> u64 {
        let disk = self.shared.lock();
        disk.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(disk.used_bytes()))
    }
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Ends the running process, and returns the number of the next one.
    fn end_incarnation(&self) -> u64 {
        self.incarnation.fetch_add(1, Ordering::AcqRel) + 1
    }
}

/// A running process's access to the disk.
#[derive(Clone)]
pub(super) struct Handle {
    shared: Arc<Shared>,
    incarnation: u64,
}

impl Handle {
    pub(super) fn budget(&self) -> DiskBudget {
        self.shared.space.budget.clone()
    }

    /// Locks the disk. Fails if the process of this handle has ended.
    pub(super) fn lock(&self) -> Result<MutexGuard<'_, Disk>> {
        let disk = self.shared.lock();
        self.check_alive()?;
        Ok(disk)
    }

    pub(super) fn check_alive(&self) -> Result<()> {
        if self.shared.incarnation.load(Ordering::Acquire) == self.incarnation {
            return Ok(());
        }
        Err(Fault::io("the process that opened this simulated disk has ended"))
    }
}

impl Disk {
    /// Appends a record without an fsync.
    pub(super) fn append(&mut self, part: DiskPart, stream: Option<KeyspaceName>, body: &[u8]) -> Result<()> {
        let record = Bytes::from(codec::seal(body));
        let needed = self.used_bytes() + record.len() as u64;
        let full = self.capacity_bytes.is_some_and(|capacity| needed > capacity);
        let image = self.image(part);
        image.check_poison()?;
        if full {
            return Err(
                image.fail(Fault::io(format!("writing the {part} failed: no space left on the disk")))
            );
        }
        if std::mem::take(&mut image.fail_next_write) {
            let torn = record.slice(..record.len() / 2);
            image.push(Record { stream, bytes: torn });
            return Err(image.fail(Fault::io(format!("writing the {part} failed: simulated I/O error"))));
        }
        image.push(Record { stream, bytes: record });
        Ok(())
    }

    /// Makes all records of `part` durable.
    pub(super) fn sync(&mut self, part: DiskPart) -> Result<()> {
        let image = self.image(part);
        image.check_poison()?;
        if std::mem::take(&mut image.fail_next_fsync) {
            return Err(image.fail(Fault::io(format!("fsync of the {part} failed: simulated I/O error"))));
        }
        image.synced = image.records.len();
        Ok(())
    }

    pub(super) fn image(&mut self, part: DiskPart) -> &mut Image {
        match part {
            DiskPart::Store => &mut self.store,
            DiskPart::RaftLog => &mut self.log,
        }
    }

    fn used_bytes(&self) -> u64 {
        self.store.bytes + self.log.bytes
    }
}

impl Image {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Fails if an earlier write or fsync failed.
    pub(super) fn check_poison(&self) -> Result<()> {
        self.poison.clone().map_or(Ok(()), Err)
    }

    /// Replaces all records by `bodies`, atomically and durably, as a rename does.
    pub(super) fn replace(&mut self, bodies: Vec<(Option<KeyspaceName>, Vec<u8>)>) {
        self.records.clear();
        self.bytes = 0;
        for (stream, body) in bodies {
            self.push(Record { stream, bytes: codec::seal(&body).into() });
        }
        self.synced = self.records.len();
    }

    fn push(&mut self, record: Record) {
        self.bytes += record.bytes.len() as u64;
        self.records.push(record);
    }

    fn fail(&mut self, fault: Fault) -> Fault {
        self.poison = Some(fault.clone());
        fault
    }

    /// The bodies of all records after a restart. A damaged record in the unsynced tail is a torn write: it is dropped
    /// with all later records of its stream. A damaged record in the synced part is a fault.
    fn reopen(&mut self, part: DiskPart) -> Result<Vec<Bytes>> {
        self.poison = None;
        self.fail_next_write = false;
        self.fail_next_fsync = false;
        let mut bodies = Vec::with_capacity(self.records.len());
        let mut kept = Vec::with_capacity(self.records.len());
        let mut torn: BTreeMap<Option<KeyspaceName>, ()> = BTreeMap::new();
        for (position, record) in std::mem::take(&mut self.records).into_iter().enumerate() {
            let what = format!("record {position} of the {part}");
            match codec::unseal(record.bytes.clone(), &what) {
                Ok(_) if torn.contains_key(&record.stream) => {}
                Ok(body) => {
                    bodies.push(body);
                    kept.push(record);
                }
                Err(_) if position >= self.synced => {
                    torn.insert(record.stream, ());
                }
                Err(fault) => {
                    kept.push(record);
                    self.records = kept;
                    return Err(fault);
                }
            }
        }
        self.bytes = kept.iter().map(|record| record.bytes.len() as u64).sum();
        self.records = kept;
        Ok(bodies)
    }

    fn crash(&mut self, choose: &mut dyn FnMut(u64) -> u64) {
        let tail = self.records.split_off(self.synced.min(self.records.len()));
        let mut written: BTreeMap<Option<KeyspaceName>, u64> = BTreeMap::new();
        for record in &tail {
            *written.entry(record.stream).or_default() += 1;
        }
        let mut surviving: BTreeMap<Option<KeyspaceName>, u64> = BTreeMap::new();
        for (stream, count) in written {
            surviving.insert(stream, choose(count + 1));
        }
        let mut torn = None;
        for record in tail {
            let left = surviving.entry(record.stream).or_default();
            if *left > 0 && codec::unseal(record.bytes.clone(), "a record").is_err() {
                // This write failed midway: later records of its stream cannot be read either.
                *left = 0;
                torn.get_or_insert(record);
            } else if *left > 0 {
                *left -= 1;
                self.records.push(record);
            } else if torn.is_none() && choose(2) == 0 {
                let length = choose(record.bytes.len() as u64) as usize;
                torn = Some(Record { stream: record.stream, bytes: record.bytes.slice(..length) });
            }
        }
        self.synced = self.records.len();
        self.records.extend(torn);
        self.bytes = self.records.iter().map(|record| record.bytes.len() as u64).sum();
    }

    /// Flips a bit of the newest record of `stream` whose body satisfies `holds`.
    fn flip_bit(&mut self, stream: Option<KeyspaceName>, holds: impl Fn(Bytes) -> bool) {
        let found = self
            .records
            .iter_mut()
            .rev()
            .filter(|record| record.stream == stream)
            .find(|record| codec::unseal(record.bytes.clone(), "a record").is_ok_and(&holds));
        if let Some(record) = found {
            record.bytes = flipped(&record.bytes, record.bytes.len() * 8 - 1);
        }
    }
}

/// A copy of `bytes` with one bit changed; `bit` counts from the front and wraps around. `bytes` must not be empty.
pub(super) fn flipped(bytes: &Bytes, bit: usize) -> Bytes {
    let mut damaged = bytes.to_vec();
    let bit = bit % (damaged.len() * 8);
    if let Some(byte) = damaged.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
    damaged.into()
}

/// Bytes with a checksum from when they were written.
#[derive(Clone)]
pub(super) struct Checked {
    bytes: Bytes,
    crc: u32,
}

impl Checked {
    pub(super) fn new(bytes: Bytes) -> Checked {
        Checked { crc: crc32fast::hash(&bytes), bytes }
    }

    /// The bytes, if their checksum matches. `what` names them in the fault.
    pub(super) fn read(&self, what: impl FnOnce() -> String) -> Result<Bytes> {
        if crc32fast::hash(&self.bytes) == self.crc {
            return Ok(self.bytes.clone());
        }
        Err(Fault::corruption(format!("{} fails its checksum", what())))
    }

    pub(super) fn flip_bit(&mut self, bit: usize) -> bool {
        if self.bytes.is_empty() {
            return false;
        }
        self.bytes = flipped(&self.bytes, bit);
        true
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn as_ref(&self) -> &Bytes {
        &self.bytes
    }
}
