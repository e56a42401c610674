//! Reads the store of data directory format 1, a database of the library `fjall` (`docs/internals/formats/STORE.md`).
//!
//! Each keyspace is a `tree` of tables, with newer changes in the `journal` that all trees share. The store's own `records` say which
//! keyspace a tree has, and how much of the journal was synced. The conversion reads such a store, and so does a stopped node.
//!
//! `fjall` itself is not used. It repairs what it opens, removes what does not fit a damaged file, and never opens a database in which
//! more than 1,000 trees need a flush or a compaction.
//!
//! Invariants: no file is changed. A keyspace has no part of a batch after its applied index. If that index is below the synced
//! one, or the journal or a file of its tree is damaged, the keyspace is listed as damaged.

mod records;
mod journal;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use storage::codec::{self, Reader};
use storage::files::list_folder;
use storage::store::USER_KEYS_START;
use storage::{
    Direction, Fault, FaultKind, KeyRange, KeyspaceName, KvBatch, Result, Scan, Store, StoreOptions, View,
};

use self::records::{DURABLE_FILE, Durable, TREES_FILE, Uses};
use self::tree::{Caches, Tree};

/// The file that says that a copy has replaced the store of format 1.
pub(crate) const MIGRATED_FILE: &str = "migrated";
const DATABASE_FOLDER: &str = "fjall";
const NAMES: [&str; 3] = [DATABASE_FOLDER, DURABLE_FILE, TREES_FILE];
/// The tree that has the names of the others. It does not use the journal.
const LIST_ID: u64 = 0;
/// The key of a name in that tree, before the id.
const NAME_PREFIX: &[u8] = b"n";

/// A store of format 1. It refuses writes. The views of a damaged keyspace show what is left of it, if its tables can be opened.
pub struct FjallStore {
    views: BTreeMap<KeyspaceName, Result<Arc<TreeView>>>,
    damaged: BTreeMap<KeyspaceName, Fault>,
}

struct TreeView {
    name: KeyspaceName,
    tree: Tree,
    applied: LogIndex,
}

/// Whether the folder of a store has format 1, or what is left of that.
pub(crate) fn exists(folder: &Path) -> bool {
    NAMES.iter().any(|name| folder.join(name).exists())
}

/// The files and folders that format 1 may have in the folder of a store. The first are those of a replacement that a kill has ended.
pub(crate) fn paths(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = NAMES.map(|name| folder.join(name));
    paths.clone().map(|path| path.with_added_extension("new")).into_iter().chain(paths)
}

impl FjallStore {
    /// Opens the store in `folder`; `None` if it has a later format. Fails for damage that leaves no keyspace readable.
    pub fn open(folder: &Path, options: &StoreOptions) -> Result<Option<FjallStore>> {
        if !exists(folder) || folder.join(MIGRATED_FILE).exists() {
            return Ok(None);
        }
        let (database, durable, uses) =
            (folder.join(DATABASE_FOLDER), Durable::read(folder)?, Uses::read(folder)?);
        let mut store = FjallStore { views: BTreeMap::new(), damaged: BTreeMap::new() };
        let (caches, mut folders) = (Caches::new(options), tree_folders(&database)?);
        options.progress.begin("opening the trees of the store", folders.len());
        let list = folders.remove(&LIST_ID).map_or(Ok(None), |path| Tree::open(&path, LIST_ID, &caches))?;
        let Some(list) = list else {
            let lost = Fault::corruption(format!("{} has lost the list of its trees", database.display()));
            // Otherwise the database was being created.
            return if folders.is_empty() && durable.applied.is_empty() {
                Ok(Some(store))
            } else {
                Err(lost)
            };
        };
        let mut trees = BTreeMap::new();
        for (id, path) in folders {
            options.progress.step();
            // A tree without a name was being created or deleted.
            let Some(text) = list.get(&[NAME_PREFIX, &id.to_be_bytes()].concat())? else { continue };
            let Some((name, applied_key)) = uses.keyspace_of(&text)? else { continue };
            match Tree::open(&path, id, &caches) {
                Ok(tree) => trees.extend(tree.map(|tree| (id, (tree, name, applied_key)))),
                Err(fault) => store.add(name, Err(fault), &durable)?,
            }
        }
        let replayed = journal::replay(&database, &durable, &options.progress, |sequence, id, change| {
            trees.get_mut(&id).into_iter().for_each(|(tree, ..)| tree.replay(sequence, &change));
        });
        for (tree, name, applied_key) in trees.into_values() {
            store.add(name, TreeView::new(name, tree, &applied_key), &durable)?;
        }
        for name in known_keyspaces(&list, &uses, &durable)? {
            if !store.views.contains_key(&name) {
                store.add(
                    name,
                    Err(Fault::corruption("its tree is missing, or the file that names it")),
                    &durable,
                )?;
            }
        }
        match replayed {
            // The batches before the damage are intact, but any keyspace may have had later ones.
            Err(fault) if fault.kind == FaultKind::Corruption && !store.views.is_empty() => {
                store.damaged.extend(store.views.keys().map(|name| (*name, fault.clone())));
            }
            replayed => replayed?,
        }
        Ok(Some(store))
    }

    /// Adds a keyspace, and notes its damage. Fails with any other fault.
    fn add(&mut self, name: KeyspaceName, view: Result<TreeView>, durable: &Durable) -> Result<()> {
        let view = view.map(Arc::new).map_err(|fault| in_keyspace(fault, name));
        match view.clone().and_then(|view| durable.check(name, view.applied)) {
            Err(fault) if fault.kind == FaultKind::Corruption => drop(self.damaged.insert(name, fault)),
            checked => checked?,
        }
        self.views.insert(name, view);
        Ok(())
    }

    fn get(&self, name: KeyspaceName) -> Result<Arc<TreeView>> {
        let missing = || Err(Fault::corruption(format!("the store has no keyspace {name}")));
        self.views.get(&name).cloned().unwrap_or_else(missing)
    }
}

/// The folders of the trees in a database, by their ids.
fn tree_folders(database: &Path) -> Result<BTreeMap<u64, PathBuf>> {
    let with_id = |path: PathBuf| Some((path.file_name()?.to_str()?.parse().ok()?, path));
    Ok(list_folder(&database.join("keyspaces"))?.into_iter().filter_map(with_id).collect())
}

/// The keyspaces that must have a tree. Only the list knows those of the first release, and only `durable` those of a lost `trees`.
fn known_keyspaces(list: &Tree, uses: &Uses, durable: &Durable) -> Result<BTreeSet<KeyspaceName>> {
    let mut names = BTreeSet::from_iter(uses.keyspaces());
    for pair in list.scan(&KeyRange::prefix(NAME_PREFIX), Direction::Forward) {
        match uses.keyspace_of(&pair?.1)? {
            Some((name, _)) if durable.applied.contains_key(&name) => names.extend([name]),
            None if !uses.has_file => return Ok(durable.applied.keys().copied().collect()),
            _ => {}
        }
    }
    Ok(names)
}

fn in_keyspace(fault: Fault, name: KeyspaceName) -> Fault {
    fault.context(format!("reading keyspace {name}"))
}

fn read_only() -> Result<()> {
    Err(Fault::io("a store of format 1 is only read"))
}

impl Store for FjallStore {
    fn create_keyspace(&self, _: KeyspaceName) -> Result<()> {
        read_only()
    }

    fn drop_keyspace(&self, _: KeyspaceName) -> Result<()> {
        read_only()
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        Ok(self.views.keys().copied().collect())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        Ok(self.views.contains_key(&name))
    }

    fn apply(&self, _: KeyspaceName, _: &KvBatch, _: LogIndex) -> Result<()> {
        read_only()
    }

    fn fill(&self, _: KeyspaceName, _: &KvBatch) -> Result<()> {
        read_only()
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        Ok(self.get(name)?.applied)
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.applied_index(name)
    }

    fn flush(&self) -> Result<()> {
        read_only()
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        Ok(self.get(name)?)
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        Ok(self.get(name)?.tree.size_bytes())
    }

    /// Only the damage that opening has found. A damaged block fails the reads that need it.
    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        self.damaged.clone().into_iter().collect()
    }

    /// Its users read every key, which checks every block that they need.
    fn verify(&self, _: u64) -> Result<bool> {
        Ok(true)
    }
}

impl TreeView {
    fn new(name: KeyspaceName, tree: Tree, applied_key: &[u8]) -> Result<TreeView> {
        let what = "its applied index";
        let decode = |record| Reader::new(codec::unseal(record, what)?, what).u64();
        let applied = LogIndex(tree.get(applied_key)?.map_or(Ok(0), decode)?);
        Ok(TreeView { name, tree, applied })
    }
}

impl View for TreeView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if key.first() < Some(&USER_KEYS_START) {
            return Ok(None);
        }
        self.tree.get(key).map_err(|fault| in_keyspace(fault, self.name))
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let (name, start) = (self.name, range.start.max(Bytes::from_static(&[USER_KEYS_START])));
        let pairs = self.tree.scan(&KeyRange { start, end: range.end }, direction);
        Box::new(pairs.map(move |pair| pair.map_err(|fault| in_keyspace(fault, name))))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        Ok(self.applied)
    }
}
