//! Reads a Raft log without `raft-engine`, which writes when it opens one, and stops at the first damage.
//!
//! The footer of each batch lists its changes: entries of a region, values, and removals. They are replayed as the engine does, the
//! rewritten files first. After unreadable bytes, the search continues with the next batch whose checksums pass. So a replica's
//! log may have holes. Invariant: no file is changed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use base::{LogIndex, ReplicaId};
use bytes::Bytes;
use protobuf::{CodedInputStream, Message};
use raft::eraftpb::Entry;
use raft_engine::internals::LogQueue;

use super::format::{self, BATCH_HEADER_BYTES, LogFolder, QUEUES};
use super::record::Recorder;
use super::{INITIAL_KEY, LogOptions, NODE_REGION, STATE_KEY, check, from_engine};
use crate::encryption::Location;
use crate::files::io;
use crate::lost_range::{read_only, read_readable};
use crate::{Fault, Keyring, LogBatch, LogEntry, RaftLog, ReplicaLogState, Result, codec};

/// The kinds of items in a footer, of commands, and of changes of values.
const ENTRIES: u8 = 1;
const COMMAND: u8 = 2;
const VALUE: u8 = 3;
const CLEAN: u64 = 1;
const COMPACT: u64 = 2;
const PUT: u64 = 1;
const DELETE: u64 = 2;

/// What can be read of a Raft log. It refuses writes.
pub struct SalvagedLog {
    folder: LogFolder,
    keyring: Keyring,
    regions: BTreeMap<u64, Region>,
    damage: Option<Fault>,
}

#[derive(Default)]
struct Region {
    entries: BTreeMap<u64, EntryPlace>,
    values: BTreeMap<Vec<u8>, Bytes>,
}

struct EntryPlace {
    file: (LogQueue, u64),
    bytes: Range<usize>,
    checksum: u32,
}

impl SalvagedLog {
    /// Reads all files of the log in `path`. A missing log is empty.
    pub fn open(path: &Path, options: &LogOptions) -> Result<SalvagedLog> {
        let folder = LogFolder { system: options.file_system.clone(), path: path.to_owned() };
        let record = Recorder::open(&folder).map(|recorder| recorder.get());
        let mut log = SalvagedLog {
            folder: folder.clone(),
            keyring: options.keyring.clone(),
            regions: BTreeMap::new(),
            damage: record.clone().err(),
        };
        let (record, paths) = (record.ok().flatten(), folder.system.list_folder(path)?);
        for (position, queue) in QUEUES.into_iter().enumerate().rev() {
            let numbers = Vec::from_iter(paths.iter().filter_map(|path| format::number_of(path, queue)));
            let span = record.as_ref().map(|record| &record.queues[position]);
            log.damage = log
                .damage
                .or_else(|| check::check_queue(&folder, queue, &numbers, span, &options.progress).err());
            // Earlier files were purged, and wait to be recycled.
            let after_gap = numbers.windows(2).rfind(|pair| pair[0] + 1 != pair[1]).map_or(0, |pair| pair[1]);
            let first = span.map_or(after_gap, |span| span.first);
            for number in numbers.into_iter().filter(|number| *number >= first) {
                let contents =
                    read_readable(&*folder.system, &format::path_of(&folder, queue, number), 0..u64::MAX)?;
                log.add_file((queue, number), &contents);
            }
        }
        for replica in log.replicas()? {
            let Ok(Some(state)) = log.state(replica) else { continue };
            // The command that has removed entries may have been purged before them. Those of an older term were replaced.
            let last = log.bounds(replica)?.and_then(|(_, last)| log.entry(replica, last.get()).ok());
            let is_replaced = last.is_some_and(|last| last.term < state.truncated_term);
            let region = log.regions.entry(replica.get()).or_default();
            region.entries.retain(|index, _| !is_replaced && *index > state.truncated_index.get());
        }
        Ok(log)
    }

    /// The first damage. A torn end that was never synced is none.
    pub fn damage(&self) -> Option<&Fault> {
        self.damage.as_ref()
    }

    fn add_file(&mut self, file: (LogQueue, u64), contents: &[u8]) {
        let signature = if contents.starts_with(&format::file_header(1)) { 0 } else { file.1 as u32 };
        let mut start = 0;
        while let Some(rest) = contents.get(start..) {
            let Some((footer, length)) = format::layout(rest).filter(|_| format::is_batch(rest, signature))
            else {
                start += 1;
                continue;
            };
            if rest
                .get(footer..length)
                .and_then(|footer| self.add_batch(file, contents, start + BATCH_HEADER_BYTES, footer))
                .is_none()
            {
                let path = format::path_of(&self.folder, file.0, file.1);
                self.damage.get_or_insert(Fault::corruption(format!(
                    "{} has an invalid batch at byte {start}",
                    path.display()
                )));
            }
            start += length;
        }
    }

    /// Replays a footer, whose entries begin at `block`. Its numbers are encoded as in Protocol Buffers.
    fn add_batch(
        &mut self,
        file: (LogQueue, u64),
        contents: &[u8],
        block: usize,
        footer: &[u8],
    ) -> Option<()> {
        let (mut items, mut start) = (CodedInputStream::from_bytes(footer), block);
        for _ in 0..items.read_uint64().ok()? {
            let region = self.regions.entry(items.read_uint64().ok()?).or_default();
            match (items.read_raw_byte().ok()?, items.read_uint64().ok()?) {
                (ENTRIES, 0) => {}
                (ENTRIES, count) => {
                    let first = items.read_uint64().ok()?;
                    for index in first..first.checked_add(count)? {
                        let bytes = start..block + items.read_uint32().ok()? as usize;
                        start = bytes.end;
                        region.add(
                            index,
                            EntryPlace {
                                file,
                                checksum: crc32fast::hash(contents.get(bytes.clone())?),
                                bytes,
                            },
                        );
                    }
                }
                (COMMAND, CLEAN) => *region = Region::default(),
                (COMMAND, COMPACT) => region.entries = region.entries.split_off(&items.read_uint64().ok()?),
                (VALUE, PUT) => {
                    drop(region.values.insert(items.read_bytes().ok()?, items.read_bytes().ok()?.into()))
                }
                (VALUE, DELETE) => drop(region.values.remove(&items.read_bytes().ok()?)),
                _ => return None,
            }
        }
        Some(())
    }

    fn value(&self, region: u64, key: &[u8]) -> Result<Option<Bytes>> {
        let record = self.regions.get(&region).and_then(|region| region.values.get(key));
        record
            .map(|record| {
                self.keyring.unseal(
                    record.clone(),
                    Location::LogValue { region, key },
                    "a value in the Raft log",
                )
            })
            .transpose()
    }

    fn entry(&self, replica: ReplicaId, index: u64) -> Result<LogEntry> {
        let lost = || Fault::corruption(format!("the Raft log has lost entry {index} of replica {replica}"));
        let place = self
            .regions
            .get(&replica.get())
            .and_then(|region| region.entries.get(&index))
            .ok_or_else(lost)?;
        let (path, mut bytes) =
            (format::path_of(&self.folder, place.file.0, place.file.1), vec![0; place.bytes.len()]);
        io(
            "reading",
            &path,
            self.folder
                .system
                .open(&path)
                .and_then(|file| file.read_at(&mut bytes, place.bytes.start as u64)),
        )?;
        let entry = (crc32fast::hash(&bytes) == place.checksum).then(|| Entry::parse_from_bytes(&bytes).ok());
        from_engine(replica, LogIndex(index), entry.flatten().ok_or_else(lost)?, &self.keyring)
    }
}

impl Region {
    /// An entry replaces all from its index on. A copy by a rewrite does not, because a crash may have interrupted that.
    fn add(&mut self, index: u64, place: EntryPlace) {
        let is_copy = place.file.0 == LogQueue::Rewrite
            && self.entries.get(&index).is_some_and(|known| known.checksum == place.checksum);
        if !is_copy && self.entries.last_key_value().is_some_and(|(last, _)| *last >= index) {
            self.entries.split_off(&index);
        }
        self.entries.insert(index, place);
    }
}

impl RaftLog for SalvagedLog {
    fn replicas(&self) -> Result<Vec<ReplicaId>> {
        let with_state = self
            .regions
            .iter()
            .filter(|(id, region)| **id != NODE_REGION && region.values.contains_key(STATE_KEY));
        Ok(with_state.map(|(id, _)| ReplicaId(*id)).collect())
    }

    fn state(&self, replica: ReplicaId) -> Result<Option<ReplicaLogState>> {
        self.value(replica.get(), STATE_KEY)?.map(codec::decode_state).transpose()
    }

    fn initial(&self, replica: ReplicaId) -> Result<Option<Bytes>> {
        self.value(replica.get(), INITIAL_KEY)
    }

    fn bounds(&self, replica: ReplicaId) -> Result<Option<(LogIndex, LogIndex)>> {
        let ends = self
            .regions
            .get(&replica.get())
            .and_then(|region| region.entries.first_key_value().zip(region.entries.last_key_value()));
        Ok(ends.map(|((first, _), (last, _))| (LogIndex(*first), LogIndex(*last))))
    }

    /// Ends before a hole.
    fn entries(
        &self,
        replica: ReplicaId,
        low: LogIndex,
        high: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in low.get()..high.get() {
            match self.entry(replica, index) {
                Ok(entry) if entries.is_empty() || bytes < bytes_max => {
                    bytes += entry.data.len();
                    entries.push(entry);
                }
                Err(fault) if entries.is_empty() => return Err(fault),
                _ => break,
            }
        }
        Ok(entries)
    }

    fn node_value(&self, key: &str) -> Result<Option<Bytes>> {
        self.value(NODE_REGION, key.as_bytes())
    }

    fn write(&self, _: LogBatch) -> Result<()> {
        Err(read_only())
    }

    fn usage(&self, _kept_bytes: u64) -> Result<(u64, Vec<ReplicaId>)> {
        Err(read_only())
    }
}
