//! The trees of `fjall`, which it calls keyspaces too: each keyspace of the store has one, and a tree is used again
//! after its keyspace was dropped.
//!
//! `fjall` writes its list of trees anew whenever one is created or deleted, and frees nothing of the earlier lists
//! before it is closed (`docs/decisions/023-trees-are-reused.md`). So the store deletes no trees, and removes the files
//! of earlier lists itself.
//!
//! The file `trees` in the directory of the store says which keyspace each tree holds. It is replaced before a change of that is
//! reported as durable, and before the tree of a dropped keyspace is emptied. Creating a tree and emptying one take several
//! fsyncs, so both happen in the background (`maintenance`), which keeps some empty trees ready. Always holds: a tree that gets a
//! keyspace is empty, also if the journal is replayed later.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::BufMut;
use fjall::AbstractTree;
use lsm_tree::SequenceNumberCounter;

use super::fault;
use crate::{Fault, KeyspaceName, Result, codec};

/// The name of the file.
pub(super) const FILE_NAME: &str = "trees";
/// The names of trees: this and their number.
const NAME_PREFIX: &str = "tree-";
/// The key of the applied index. In a tree that had another keyspace before, the number of its use follows.
const APPLIED_KEY: &[u8] = b"\0applied";
/// The only key of a tree without a keyspace. It stays in the tree.
const UNUSED_KEY: &[u8] = b"\0unused";
/// The number of trees that are created before the files of earlier lists are removed.
const LISTS_MAX: u64 = 32;

/// All trees of a store but those of its first version.
#[derive(Default)]
pub(super) struct Trees {
    /// What each tree is used for, by its number.
    uses: BTreeMap<u64, Use>,
    /// Whether the file has other uses.
    is_changed: bool,
    /// Keyspaces that were dropped since the file was written.
    released: Vec<KeyspaceName>,
    /// Empty trees without a keyspace.
    unused: Vec<(u64, fjall::Keyspace)>,
    /// The trees of dropped keyspaces, which must be emptied.
    dropped: Vec<(u64, fjall::Keyspace)>,
    /// The sequence number at which a tree was last emptied, while views may still need its tables.
    emptied_at: Option<fjall::SeqNo>,
}

/// What must become durable after keyspaces were created and dropped.
pub(super) struct Changes {
    /// The new contents of the file.
    pub(super) contents: Vec<u8>,
    /// The keyspaces that were dropped.
    pub(super) dropped: Vec<KeyspaceName>,
}

/// Creates trees. Only one is created at a time.
#[derive(Default)]
pub(super) struct TreeMaker {
    /// Trees created since the files of earlier lists were removed.
    created: u64,
}

/// The use of a tree.
#[derive(Clone, Copy)]
struct Use {
    /// How many keyspaces the tree had before this one.
    earlier: u32,
    keyspace: Option<KeyspaceName>,
}

impl Trees {
    /// Reads the file in the store's directory. If there is none, there are no trees yet.
    pub(super) fn open(directory: &Path) -> Result<Trees> {
        let path = directory.join(FILE_NAME);
        let uses = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            bytes => decode(super::io("reading", &path, bytes)?.into(), &path)?,
        };
        Ok(Trees { uses, ..Trees::default() })
    }

    /// Adds a tree that `fjall` has opened. Returns its keyspace and the key of its applied index, or `None` if it has
    /// none. Fails if its name is not one of this module.
    pub(super) fn add(&mut self, tree: &fjall::Keyspace) -> Result<Option<(KeyspaceName, Vec<u8>)>> {
        let number = tree.name().strip_prefix(NAME_PREFIX).and_then(|number| number.parse().ok());
        let number: u64 = number.ok_or_else(|| {
            Fault::corruption(format!("the store has a tree of the unknown name {}", &**tree.name()))
        })?;
        // A tree without a use was created right before a crash.
        let found = *self.uses.entry(number).or_insert(Use { earlier: 0, keyspace: None });
        if let Some(keyspace) = found.keyspace {
            return Ok(Some((keyspace, applied_key(found.earlier))));
        }
        self.unused.push((number, tree.clone()));
        Ok(None)
    }

    /// The keyspace of the tree with this name, and the key of its applied index.
    pub(super) fn keyspace_of(&self, tree: &str) -> Option<(KeyspaceName, Vec<u8>)> {
        if let Some(name) = super::keyspace_from_text(tree) {
            return Some((name, first_applied_key()));
        }
        let found = self.uses.get(&tree.strip_prefix(NAME_PREFIX)?.parse().ok()?)?;
        Some((found.keyspace?, applied_key(found.earlier)))
    }

    /// Empties unused trees that a crash left with the keys of their last keyspace.
    pub(super) fn empty_unused(&self) -> fjall::Result<()> {
        for (_, tree) in &self.unused {
            if !is_empty(tree)? {
                empty(tree)?;
            }
        }
        Ok(())
    }

    /// Fails if a keyspace of the file has no tree.
    pub(super) fn check_complete(&self, found: impl Fn(KeyspaceName) -> bool) -> Result<()> {
        match self.uses.values().filter_map(|found| found.keyspace).find(|keyspace| !found(*keyspace)) {
            Some(keyspace) => {
                Err(Fault::corruption(format!("the store has lost the tree of keyspace {keyspace}")))
            }
            None => Ok(()),
        }
    }

    /// An empty tree for a new keyspace, and the key of its applied index. `None` if no empty tree is left.
    pub(super) fn assign(&mut self, keyspace: KeyspaceName) -> Option<(fjall::Keyspace, Vec<u8>)> {
        let (number, tree) = self.unused.pop()?;
        let found = self.uses.entry(number).or_insert(Use { earlier: 0, keyspace: None });
        found.keyspace = Some(keyspace);
        self.is_changed = true;
        Some((tree, applied_key(found.earlier)))
    }

    /// The number of empty trees.
    pub(super) fn unused(&self) -> usize {
        self.unused.len()
    }

    /// A number that no tree has had.
    pub(super) fn new_number(&mut self) -> u64 {
        let number = self.uses.last_key_value().map_or(1, |(last, _)| last + 1);
        self.uses.insert(number, Use { earlier: 0, keyspace: None });
        number
    }

    /// Takes the tree of a dropped keyspace out of use. Returns whether it is one of this list, and not one of the store's first
    /// version.
    pub(super) fn release(&mut self, keyspace: KeyspaceName, tree: &fjall::Keyspace) -> bool {
        let found = self.uses.iter_mut().find(|(_, found)| found.keyspace == Some(keyspace));
        let Some((&number, found)) = found else { return false };
        *found = Use { earlier: found.earlier.wrapping_add(1), keyspace: None };
        self.is_changed = true;
        self.released.push(keyspace);
        self.dropped.push((number, tree.clone()));
        true
    }

    /// The trees to empty. The file must be written before that: until then, it says that they have a keyspace.
    pub(super) fn take_dropped(&mut self) -> Vec<(u64, fjall::Keyspace)> {
        std::mem::take(&mut self.dropped)
    }

    /// Makes an empty tree available for the next keyspace.
    pub(super) fn add_unused(&mut self, number: u64, tree: fjall::Keyspace) {
        self.unused.push((number, tree));
    }

    /// The same for a tree that was emptied. `sequence` is the next sequence number.
    pub(super) fn add_emptied(&mut self, number: u64, tree: fjall::Keyspace, sequence: fjall::SeqNo) {
        self.unused.push((number, tree));
        self.emptied_at = Some(sequence);
    }

    /// Lets `fjall` delete the tables of emptied trees as soon as no view needs them. It looks for such tables only when
    /// it begins a new memtable, which may not happen for long.
    pub(super) fn delete_tables(&mut self, db: &fjall::Database) -> fjall::Result<()> {
        let (Some(emptied_at), Some((_, tree))) = (self.emptied_at, self.unused.last()) else {
            return Ok(());
        };
        tree.insert(UNUSED_KEY, b"")?;
        tree.rotate_memtable()?;
        if db.supervisor.snapshot_tracker.get_seqno_safe_to_gc() > emptied_at {
            self.emptied_at = None;
        }
        Ok(())
    }

    /// The changes since the last call, if there are any. The caller writes them.
    pub(super) fn take_changes(&mut self) -> Option<Changes> {
        if !std::mem::take(&mut self.is_changed) {
            return None;
        }
        let mut body = Vec::new();
        for (&number, found) in &self.uses {
            body.put_u64_le(number);
            body.put_u32_le(found.earlier);
            body.put_u8(u8::from(found.keyspace.is_some()));
            if let Some(keyspace) = found.keyspace {
                codec::put_keyspace(&mut body, keyspace);
            }
        }
        Some(Changes { contents: codec::seal(&body), dropped: std::mem::take(&mut self.released) })
    }
}

impl TreeMaker {
    /// Removes the files of earlier lists of trees, after some were written. `fjall` no longer reads them, but would
    /// keep them until it is closed. When a tree is opened, `lsm-tree` removes all files that its newest version does not
    /// need, so the list is opened a second time. Nobody changes it meanwhile.
    pub(super) fn remove_earlier_lists(&mut self, directory: &Path) -> Result<()> {
        self.created += 1;
        if self.created < LISTS_MAX {
            return Ok(());
        }
        self.created = 0;
        let list = directory.join("fjall/keyspaces/0");
        let unused = SequenceNumberCounter::default();
        let opened = lsm_tree::Config::new(list, unused.clone(), unused).open();
        opened.map(drop).map_err(|error| fault("opening the list of trees failed", &error.into()))
    }
}

/// The name of the tree with this number.
pub(super) fn name_of(number: u64) -> String {
    format!("{NAME_PREFIX}{number}")
}

/// Removes all keys and tables of a tree, durably. Views that are open stay readable.
pub(super) fn empty(tree: &fjall::Keyspace) -> fjall::Result<()> {
    // Meanwhile no table may be added.
    let flushing = tree.tree.get_flush_lock();
    // `clear` alone would leave the files of the tables until a restart.
    tree.tree.drop_range::<&[u8], _>(..)?;
    tree.tree.clear()?;
    // A replay of the journal skips all changes that are older than the newest one in a table. So this key, which is
    // never removed, keeps the removed ones from coming back.
    tree.insert(UNUSED_KEY, b"")?;
    tree.tree.rotate_memtable();
    tree.tree.flush(&flushing, 0)?;
    Ok(())
}

fn is_empty(tree: &fjall::Keyspace) -> fjall::Result<bool> {
    for item in tree.iter() {
        if *item.key()? != *UNUSED_KEY {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The key of the applied index differs for each keyspace that a tree has had. So an index from before the tree was
/// emptied, which a damaged journal can bring back, is never taken for that of the present keyspace.
fn applied_key(earlier: u32) -> Vec<u8> {
    let mut key = APPLIED_KEY.to_vec();
    if earlier > 0 {
        key.extend_from_slice(&earlier.to_be_bytes());
    }
    key
}

/// The key of the applied index in trees of the store's first version.
pub(super) fn first_applied_key() -> Vec<u8> {
    applied_key(0)
}

fn decode(record: bytes::Bytes, path: &Path) -> Result<BTreeMap<u64, Use>> {
    let what = path.display().to_string();
    let mut reader = codec::Reader::new(codec::unseal(record, &what)?, &what);
    let mut uses = BTreeMap::new();
    while !reader.is_empty() {
        let (number, earlier) = (reader.u64()?, reader.u32()?);
        let keyspace = match reader.u8()? {
            0 => None,
            _ => Some(codec::keyspace(&mut reader)?),
        };
        uses.insert(number, Use { earlier, keyspace });
    }
    Ok(uses)
}
