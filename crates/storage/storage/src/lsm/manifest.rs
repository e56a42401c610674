//! The manifest: which keyspaces exist, their applied indexes, and their tables. Nothing else makes a change of the store
//! durable.
//!
//! It is a header and a list of records. A `record` has the state of one keyspace, or says that it was dropped. The
//! header has the length and the checksum of the list, so a list that lost its end is damaged, and not merely older.
//!
//! There are two copies. A commit appends to the first, changes its header and fsyncs it, and then does the same with the
//! second. Invariant: at every moment one copy is intact and has every commit that has returned. At rest, both have.
//!
//! What a process finds at its start may not be durable: the one before may have ended before an fsync, or after a failed one. So
//! its first commit replaces the copies, and appends to none.

mod record;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use self::record::Replay;
pub(super) use self::record::{KeyspaceRecord, KeyspaceState};
use crate::codec::{self, Reader};
use crate::encryption::{KeyId, Location};
use crate::file_system::FileSystem;
use crate::files::{PRIVATE_FILE, if_present, io, synced};
use crate::{DiskBudget, Fault, FaultKind, Keyring, KeyspaceName, Result, StoreOptions};

const COPIES: [&str; 2] = ["manifest.1", "manifest.2"];
const HEADER_BYTES: usize = codec::SEAL_BYTES + 20;
/// The list is written anew when it is longer than this, and than three times its current records.
const LIST_BYTES_MIN: u64 = 256 << 10;
/// Also after so many commits: a start replays each of them.
const COMMITS_PER_LIST_MAX: u64 = 4_096;
/// An encrypted list begins with this in place of a keyspace. An envelope with the records of each commit follows.
const ENCRYPTED_MARK: [u8; 20] = [u8::MAX; 20];

pub(super) type Records = BTreeMap<KeyspaceName, KeyspaceRecord>;

pub(super) struct Manifest {
    system: Arc<dyn FileSystem>,
    budget: DiskBudget,
    keyring: Keyring,
    /// The key with which this process has last replaced the copies.
    rewritten_with: Option<KeyId>,
    folder: PathBuf,
    header: Header,
    records: BTreeMap<KeyspaceName, KeyspaceState>,
    records_bytes: u64,
    copies: Copies,
    /// Whether the list may have earlier records of a dropped keyspace.
    has_dropped: bool,
}

/// What is known about the two copies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// One is damaged, missing or older.
    Different,
    /// They were found equal, so the first one is durable.
    Equal,
    /// This process has made both durable.
    Written,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Header {
    commits: u64,
    list_bytes: u64,
    list_checksum: u32,
}

impl Manifest {
    /// Reads the newest intact copy, and changes no file. A folder without tables gets an empty manifest if it has none.
    /// The caller gives the tables of each record to [`Manifest::restore`].
    pub(super) fn open(folder: &Path, options: &StoreOptions) -> Result<(Manifest, Records)> {
        let mut manifest = Manifest {
            system: options.file_system.clone(),
            budget: options.budget.clone(),
            keyring: options.keyring.clone(),
            rewritten_with: None,
            folder: folder.to_owned(),
            header: Header::default(),
            records: BTreeMap::new(),
            records_bytes: 0,
            copies: Copies::Different,
            has_dropped: true,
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
        if manifest.matches(&copies) {
            manifest.copies = Copies::Equal;
        }
        Ok((manifest, replay(list.clone())?))
    }

    /// Takes the state of a keyspace that was made from its record.
    pub(super) fn restore(&mut self, name: KeyspaceName, state: KeyspaceState) {
        self.records_bytes += state.size_bytes();
        self.records.insert(name, state);
    }

    /// Whether the records are certain to survive a power loss. They are after any commit.
    pub(super) fn is_durable(&self) -> bool {
        self.copies != Copies::Different
    }

    /// Makes changes durable, all or none. A keyspace without a record is dropped.
    pub(super) fn commit(&mut self, changes: Vec<(KeyspaceName, Option<KeyspaceState>)>) -> Result<()> {
        let mut added = Vec::new();
        for (name, record) in changes {
            let previous = self.records.remove(&name);
            self.has_dropped |= previous.is_some() && record.is_none();
            self.records_bytes += record.as_ref().map_or(0, KeyspaceState::size_bytes);
            self.records_bytes -= previous.as_ref().map_or(0, KeyspaceState::size_bytes);
            let previous = previous.map(|state| state.runs).unwrap_or_default();
            let encoded = record.as_ref().map(|record| record.encode_edit(&previous));
            put_record(&mut added, name, &encoded.unwrap_or_default());
            self.records.extend(record.map(|record| (name, record)));
        }
        if self.copies != Copies::Written
            || self.header.list_bytes > LIST_BYTES_MIN.max(3 * self.records_bytes)
            || self.header.commits.is_multiple_of(COMMITS_PER_LIST_MAX)
        {
            return self.rewrite();
        }
        let end = HEADER_BYTES as u64 + self.header.list_bytes;
        let added = self.stored(added, self.header.list_bytes);
        self.header = self.header.after(&added);
        for path in self.paths() {
            let Some(file) =
                self.with_space(|| io("opening", &path, if_present(self.system.open_writable(&path))))?
            else {
                self.copies = Copies::Different;
                return self.rewrite();
            };
            self.with_space(|| io("writing", &path, file.write_at(&added, end)))?;
            self.with_space(|| io("writing", &path, file.write_at(&self.header.encode(), 0)))?;
            synced(&path, file.sync())?;
        }
        Ok(())
    }

    /// Reads both copies, and restores them if one is damaged.
    pub(super) fn verify(&mut self) -> Result<()> {
        if self.matches(&self.read_copies()?) {
            return Ok(());
        }
        self.copies = Copies::Different;
        self.rewrite()
    }

    /// Leaves nothing of the manifest that is not under the current key, not even a damaged copy.
    pub(super) fn rewrite_outdated(&mut self) -> Result<()> {
        if self.rewritten_with != self.keyring.current_id() {
            self.rewrite()?;
        }
        self.remove_damaged()
    }

    /// Notes that the first and last keys of replaced tables must be erased, like those of a dropped keyspace.
    pub(super) fn note_replaced_keys(&mut self) {
        self.has_dropped = true;
    }

    /// About what a rewrite writes, if the copies may have keys of a dropped keyspace.
    pub(super) fn bytes_to_erase(&self) -> Option<u64> {
        self.has_dropped.then_some(2 * (HEADER_BYTES as u64 + self.records_bytes))
    }

    /// Removes the damaged copies that were kept.
    pub(super) fn remove_damaged(&self) -> Result<()> {
        let mut kept = self
            .paths()
            .into_iter()
            .flat_map(|path| ["damaged", "damaged.new"].map(|end| path.with_added_extension(end)));
        kept.try_for_each(|path| self.system.remove_if_present(&path))
    }

    /// What the list has for the records of a commit, at an offset.
    fn stored(&self, records: Vec<u8>, offset: u64) -> Vec<u8> {
        let Some(key) = self.keyring.current() else { return records };
        let mut stored = if offset == 0 { ENCRYPTED_MARK.to_vec() } else { Vec::new() };
        let envelope = key.encrypt(&records, Location::Manifest { offset: offset + stored.len() as u64 });
        codec::put_blob(&mut stored, &envelope);
        stored
    }

    /// Replaces both copies by the current records. A damaged copy is kept under another name.
    pub(super) fn rewrite(&mut self) -> Result<()> {
        let mut list = Vec::new();
        for (name, record) in &self.records {
            put_record(&mut list, *name, &record.encode_edit(&[]));
        }
        self.rewritten_with = self.keyring.current_id();
        let list = self.stored(list, 0);
        self.header = Header { commits: self.header.commits, ..Header::default() }.after(&list);
        let contents = [self.header.encode(), list].concat();
        let replace = |path: &Path, contents: &[u8]| {
            self.with_space(|| self.system.replace_file(path, contents, PRIVATE_FILE))
        };
        for path in self.paths() {
            if self.copies == Copies::Different
                && let Some(found) = self.system.read_if_present(&path)?
                && let Err(fault) = read_copy(&*self.system, &path, &self.keyring)
            {
                tracing::warn!(%fault, "a copy of the manifest is restored");
                replace(&path.with_added_extension("damaged"), &found)?;
            }
            replace(&path, &contents)?;
        }
        (self.copies, self.has_dropped) = (Copies::Written, false);
        Ok(())
    }

    /// Repeats a step until the disk has room for it. A commit that has begun cannot be given up.
    fn with_space<T>(&self, step: impl Fn() -> Result<T>) -> Result<T> {
        loop {
            match step() {
                Err(fault) if fault.kind == FaultKind::Full && self.budget.wait_for_space() => {}
                result => return result,
            }
        }
    }

    fn paths(&self) -> [PathBuf; 2] {
        COPIES.map(|name| self.folder.join(name))
    }

    /// Each copy, or its damage.
    fn read_copies(&self) -> Result<Vec<Result<(Header, Bytes)>>> {
        let read = |path: &PathBuf| match read_copy(&*self.system, path, &self.keyring) {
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

/// The records of the newest copy that can be read, for a salvage.
pub(super) fn read(system: &dyn FileSystem, folder: &Path, keyring: &Keyring) -> Result<Records> {
    let [first, second] = COPIES.map(|name| read_copy(system, &folder.join(name), keyring));
    let commits = |copy: &Result<(Header, Bytes)>| copy.as_ref().ok().map(|(header, _)| header.commits);
    replay(std::cmp::max_by_key(second, first, commits)?.1)
}

fn read_copy(system: &dyn FileSystem, path: &Path, keyring: &Keyring) -> Result<(Header, Bytes)> {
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
    if let Some(id) = list.strip_prefix(&ENCRYPTED_MARK).and_then(KeyId::of_envelope) {
        keyring.check_has(id, &what)?;
    }
    Ok((header, records_in(list, keyring).ok_or_else(|| keyring.refusal(&what))?))
}

fn records_in(list: Bytes, keyring: &Keyring) -> Option<Bytes> {
    let Some(mut rest) = list.strip_prefix(&ENCRYPTED_MARK) else {
        return keyring.accepts_plaintext().then_some(list);
    };
    let mut records = Vec::new();
    loop {
        let (length, after) = rest.split_first_chunk()?;
        let (envelope, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        records.extend(
            keyring.decrypt(
                envelope.to_vec(),
                Location::Manifest { offset: (list.len() - rest.len()) as u64 },
            )?,
        );
        if after.is_empty() {
            return Some(records.into());
        }
        rest = after;
    }
}

fn put_record(out: &mut Vec<u8>, name: KeyspaceName, record: &[u8]) {
    codec::put_keyspace(out, name);
    codec::put_blob(out, record);
}

/// The last record of each keyspace in a list.
fn replay(list: Bytes) -> Result<Records> {
    let (mut reader, mut records) = (Reader::new(list, "the manifest"), BTreeMap::<_, Replay>::new());
    while !reader.is_empty() {
        let (name, record) = (codec::keyspace(&mut reader)?, reader.blob()?);
        match record.is_empty() {
            true => drop(records.remove(&name)),
            false => records.entry(name).or_default().apply(record)?,
        }
    }
    records.into_iter().map(|(name, replay)| Ok((name, replay.finish()?))).collect()
}

/// The name and the contents of a copy that has this list.
pub(super) fn copy_with(list: &[u8]) -> (&'static str, Vec<u8>) {
    (COPIES[0], [&Header::default().after(list).encode(), list].concat())
}
