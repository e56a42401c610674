//! The manifest: which keyspaces exist, their applied indexes, and their tables. Nothing else makes a change of the store
//! durable.
//!
//! It is a header and a list of records. A record has the whole state of one keyspace, or says that it was dropped. The
//! header has the length and the checksum of the list, so a list that lost its end is damaged, and not merely older.
//!
//! There are two copies. A commit appends to the first, changes its header and fsyncs it, and then does the same with the
//! second. Invariant: at every moment one copy is intact and has every commit that has returned. At rest, both have.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::LogIndex;
use bytes::{BufMut, Bytes};

use super::file::{Extent, FileNumber};
use super::table::TableFacts;
use crate::codec::{self, Reader};
use crate::file_system::FileSystem;
use crate::files::{PRIVATE_FILE, io, synced};
use crate::{Fault, FaultKind, KeyspaceName, Result, StoreOptions};

const COPIES: [&str; 2] = ["manifest.1", "manifest.2"];
const HEADER_BYTES: usize = codec::SEAL_BYTES + 20;
/// The list is written anew when it is longer than this, and than three times its current records.
const LIST_BYTES_MIN: u64 = 256 << 10;

/// The durable state of a keyspace.
pub(super) struct KeyspaceRecord {
    pub(super) applied: LogIndex,
    /// Newest first.
    pub(super) runs: Vec<Vec<TableFacts>>,
}

pub(super) struct Manifest {
    system: Arc<dyn FileSystem>,
    folder: PathBuf,
    header: Header,
    /// The newest record of each keyspace, encoded.
    records: BTreeMap<KeyspaceName, Bytes>,
    records_bytes: u64,
    /// Whether both copies are known to have the header and its list.
    is_whole: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Header {
    commits: u64,
    list_bytes: u64,
    list_checksum: u32,
}

impl Manifest {
    /// Reads the newest intact copy, and changes no file. A folder without tables gets an empty manifest if it has none.
    pub(super) fn open(
        folder: &Path,
        options: &StoreOptions,
    ) -> Result<(Manifest, BTreeMap<KeyspaceName, KeyspaceRecord>)> {
        let mut manifest = Manifest {
            system: options.file_system.clone(),
            folder: folder.to_owned(),
            header: Header::default(),
            records: BTreeMap::new(),
            records_bytes: 0,
            is_whole: false,
        };
        let copies = manifest.read_copies()?;
        let Some((header, list)) = copies.iter().flatten().max_by_key(|(header, _)| header.commits) else {
            let is_used = |path: &PathBuf| path.extension().is_none_or(|extension| extension != "new");
            if manifest.system.list_folder(folder)?.iter().any(is_used) {
                let faults: Vec<_> =
                    copies.into_iter().filter_map(Result::err).map(|fault| fault.message).collect();
                return Err(Fault::corruption(faults.join(", and ")));
            }
            manifest.rewrite()?;
            return Ok((manifest, BTreeMap::new()));
        };
        manifest.header = *header;
        manifest.is_whole = manifest.matches(&copies);
        let mut reader = Reader::new(list.clone(), "the manifest");
        while !reader.is_empty() {
            manifest.set(codec::keyspace(&mut reader)?, Bytes::copy_from_slice(&reader.blob()?));
        }
        let decoded = manifest.records.iter().map(|(name, record)| Ok((*name, decode(record.clone())?)));
        let keyspaces = decoded.collect::<Result<_>>()?;
        Ok((manifest, keyspaces))
    }

    /// Makes changes durable, all or none. A keyspace without a record is dropped.
    pub(super) fn commit(&mut self, changes: &[(KeyspaceName, Option<KeyspaceRecord>)]) -> Result<()> {
        let mut added = Vec::new();
        for (name, record) in changes {
            let record = record.as_ref().map(encode).unwrap_or_default();
            put_record(&mut added, *name, &record);
            self.set(*name, record);
        }
        if !self.is_whole || self.header.list_bytes > LIST_BYTES_MIN.max(3 * self.records_bytes) {
            return self.rewrite();
        }
        let end = HEADER_BYTES as u64 + self.header.list_bytes;
        self.header = self.header.after(&added);
        for path in self.paths() {
            let Ok(file) = self.system.open_writable(&path) else {
                self.is_whole = false;
                return self.rewrite();
            };
            io("writing", &path, file.write_at(&added, end))?;
            io("writing", &path, file.write_at(&self.header.encode(), 0))?;
            synced(&path, file.sync())?;
        }
        Ok(())
    }

    /// Reads both copies, and restores them if one is damaged.
    pub(super) fn verify(&mut self) -> Result<()> {
        self.is_whole = self.matches(&self.read_copies()?);
        if self.is_whole { Ok(()) } else { self.rewrite() }
    }

    fn set(&mut self, name: KeyspaceName, record: Bytes) {
        self.records_bytes += record.len() as u64;
        let earlier =
            if record.is_empty() { self.records.remove(&name) } else { self.records.insert(name, record) };
        self.records_bytes -= earlier.map_or(0, |record| record.len() as u64);
    }

    /// Replaces both copies by the current records. A damaged copy is kept under another name.
    fn rewrite(&mut self) -> Result<()> {
        let mut list = Vec::new();
        self.records.iter().for_each(|(name, record)| put_record(&mut list, *name, record));
        self.header = Header { commits: self.header.commits, ..Header::default() }.after(&list);
        let contents = [self.header.encode(), list].concat();
        for path in self.paths() {
            if !self.is_whole
                && let Some(found) = self.system.read_if_present(&path)?
                && let Err(fault) = read_copy(&*self.system, &path)
            {
                tracing::warn!(%fault, "a copy of the manifest is restored");
                self.system.replace_file(&path.with_added_extension("damaged"), &found, PRIVATE_FILE)?;
            }
            self.system.replace_file(&path, &contents, PRIVATE_FILE)?;
        }
        self.is_whole = true;
        Ok(())
    }

    fn paths(&self) -> [PathBuf; 2] {
        COPIES.map(|name| self.folder.join(name))
    }

    /// Each copy, or its damage.
    fn read_copies(&self) -> Result<Vec<Result<(Header, Bytes)>>> {
        let read = |path: &PathBuf| match read_copy(&*self.system, path) {
            Err(fault) if fault.kind != FaultKind::Corruption => Err(fault),
            copy => Ok(copy),
        };
        self.paths().iter().map(read).collect()
    }

    fn matches(&self, copies: &[Result<(Header, Bytes)>]) -> bool {
        copies.iter().all(|copy| copy.as_ref().is_ok_and(|(header, _)| *header == self.header))
    }
}

impl Header {
    /// The header after a commit that adds these bytes to the list.
    fn after(self, added: &[u8]) -> Header {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.list_checksum);
        hasher.update(added);
        let list_bytes = self.list_bytes + added.len() as u64;
        Header { commits: self.commits + 1, list_bytes, list_checksum: hasher.finalize() }
    }

    fn encode(self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u64_le(self.commits);
        body.put_u64_le(self.list_bytes);
        body.put_u32_le(self.list_checksum);
        codec::seal(&body)
    }
}

fn read_copy(system: &dyn FileSystem, path: &Path) -> Result<(Header, Bytes)> {
    let what = path.display().to_string();
    let contents =
        system.read_if_present(path)?.ok_or_else(|| Fault::corruption(format!("{what} is missing")))?;
    let mut file = Reader::new(contents.into(), &what);
    let mut fields = Reader::new(codec::unseal(file.take(HEADER_BYTES)?, &what)?, &what);
    let header = Header { commits: fields.u64()?, list_bytes: fields.u64()?, list_checksum: fields.u32()? };
    let list = file.take(usize::try_from(header.list_bytes).unwrap_or(usize::MAX))?;
    if crc32fast::hash(&list) != header.list_checksum {
        return Err(Fault::corruption(format!("{what} fails its checksum")));
    }
    Ok((header, list))
}

fn put_record(out: &mut Vec<u8>, name: KeyspaceName, record: &[u8]) {
    codec::put_keyspace(out, name);
    codec::put_blob(out, record);
}

fn encode(record: &KeyspaceRecord) -> Bytes {
    let mut out = Vec::new();
    out.put_u64_le(record.applied.get());
    for run in &record.runs {
        out.put_u64_le(run.len() as u64);
        for table in run {
            out.put_u64_le(table.file.0);
            out.put_u64_le(table.start);
            for extent in [table.index, table.filter] {
                out.put_u64_le(extent.offset);
                out.put_u32_le(extent.bytes);
            }
            out.put_u64_le(table.entries);
            out.put_u64_le(table.tombstones);
            codec::put_blob(&mut out, &table.first);
            codec::put_blob(&mut out, &table.last);
        }
    }
    out.into()
}

fn decode(record: Bytes) -> Result<KeyspaceRecord> {
    let mut reader = Reader::new(record, "a record of the manifest");
    let (applied, mut runs) = (LogIndex(reader.u64()?), Vec::new());
    while !reader.is_empty() {
        runs.push((0..reader.u64()?).map(|_| decode_table(&mut reader)).collect::<Result<_>>()?);
    }
    Ok(KeyspaceRecord { applied, runs })
}

fn decode_table(reader: &mut Reader<'_>) -> Result<TableFacts> {
    Ok(TableFacts {
        file: FileNumber(reader.u64()?),
        start: reader.u64()?,
        index: Extent { offset: reader.u64()?, bytes: reader.u32()? },
        filter: Extent { offset: reader.u64()?, bytes: reader.u32()? },
        entries: reader.u64()?,
        tombstones: reader.u64()?,
        first: reader.blob()?,
        last: reader.blob()?,
    })
}
