//! The file `durable` in the directory of the store records the applied index of every keyspace as of the last fsync of
//! the store's journal, and the position in the journal that this fsync covered. It is written after each fsync and
//! compared with the tables when the store opens. It also reserves sequence numbers (see [`DurableNote::reserve`]).
//!
//! `fjall` ends the replay of its journal at the first damaged position, because it cannot distinguish a torn tail from
//! damaged synced data. A keyspace whose applied index is below its note has lost synced data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base::LogIndex;
use bytes::{BufMut, Bytes};

use super::journals::JournalPosition;
use crate::files::{PRIVATE_FILE, io, replace_file};
use crate::{Fault, KeyspaceName, Result, codec};

pub(super) const FILE_NAME: &str = "durable";

/// The contents of the file.
pub(super) struct DurableNote {
    directory: PathBuf,
    indexes: BTreeMap<KeyspaceName, LogIndex>,
    journal: JournalPosition,
    /// `fjall` has used no sequence number from this one on.
    unused_sequence: u64,
}

/// How many sequence numbers are reserved at a time, and how many must be left when a keyspace is created or dropped.
const RESERVE: u64 = 1 << 22;
const RESERVE_LEFT_MIN: u64 = 1 << 21;

impl DurableNote {
    /// Reads the note in the store's directory. If there is none, nothing is durable yet.
    pub(super) fn open(directory: &Path) -> Result<DurableNote> {
        let path = directory.join(FILE_NAME);
        let mut note = DurableNote {
            directory: directory.to_owned(),
            indexes: BTreeMap::new(),
            journal: JournalPosition::default(),
            unused_sequence: 0,
        };
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            bytes => note.decode(io("reading", &path, bytes)?.into(), &path)?,
        }
        Ok(note)
    }

    /// The position up to which the journal is known to be synced.
    pub(super) fn journal(&self) -> JournalPosition {
        self.journal
    }

    /// A fault if a keyspace with this applied index has lost durable data.
    pub(super) fn damage(&self, name: KeyspaceName, applied: LogIndex) -> Option<Fault> {
        let noted = *self.indexes.get(&name)?;
        (applied < noted).then(|| {
            Fault::corruption(format!(
                "the store lost data of keyspace {name}: everything up to applied index {noted} was synced, and \
                 what can be read ends at {applied}"
            ))
        })
    }

    /// Replaces the contents, durably.
    pub(super) fn write(
        &mut self,
        indexes: BTreeMap<KeyspaceName, LogIndex>,
        journal: JournalPosition,
    ) -> Result<()> {
        if self.indexes != indexes {
            self.indexes = indexes;
            self.journal = journal;
            self.save()?;
        }
        Ok(())
    }

    /// The sequence number from which `fjall` must continue after it opened. It does not restore the numbers used to
    /// create and drop keyspaces, and a write under a reused number, such as the removal of a keyspace, may have no
    /// effect.
    pub(super) fn unused_sequence(&self) -> u64 {
        self.unused_sequence
    }

    /// Ensures, durably, that the next sequence numbers are not reused after a restart. Called before a keyspace is
    /// created or dropped.
    pub(super) fn reserve(&mut self, next_sequence: u64) -> Result<()> {
        if next_sequence + RESERVE_LEFT_MIN > self.unused_sequence {
            self.unused_sequence = next_sequence + RESERVE;
            self.save()?;
        }
        Ok(())
    }

    /// Removes keyspaces from the note, durably.
    pub(super) fn forget(&mut self, names: &[KeyspaceName]) -> Result<()> {
        let before = self.indexes.len();
        self.indexes.retain(|name, _| !names.contains(name));
        if self.indexes.len() < before { self.save() } else { Ok(()) }
    }

    fn save(&self) -> Result<()> {
        replace_file(&self.directory.join(FILE_NAME), &codec::seal(&self.encode()), PRIVATE_FILE)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64_le(self.journal.file);
        out.put_u64_le(self.journal.bytes);
        out.put_u64_le(self.unused_sequence);
        for (&name, &applied) in &self.indexes {
            codec::put_keyspace(&mut out, name);
            out.put_u64_le(applied.get());
        }
        out
    }

    fn decode(&mut self, record: Bytes, path: &Path) -> Result<()> {
        let what = path.display().to_string();
        let mut reader = codec::Reader::new(codec::unseal(record, &what)?, &what);
        self.journal = JournalPosition { file: reader.u64()?, bytes: reader.u64()? };
        self.unused_sequence = reader.u64()?;
        while !reader.is_empty() {
            let name = codec::keyspace(&mut reader)?;
            self.indexes.insert(name, LogIndex(reader.u64()?));
        }
        Ok(())
    }
}
