//! One tree of `fjall`: runs of tables, and the changes of the journal that no table has.
//!
//! `lsm-tree` reads the tables and merges them, but does not open the tree. It would read the list of tables without its checksum, and
//! remove every file that the list lacks.
//!
//! Invariant: a scan ends with its first fault. After that, older runs would show what the damaged one has replaced.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::{BoxedIterator, Cache, Checksum, DescriptorTable, InternalValue, Slice, Table, ValueType};
use storage::codec::Reader;
use storage::files::{list_folder, read_if_present};
use storage::{Direction, Fault, KeyRange, KvOp, Result, Scan, StoreOptions};

/// What all trees of a store share.
pub(super) struct Caches {
    blocks: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
}

pub(super) struct Tree {
    /// The newest first. The tables of each are in the order of their keys.
    runs: Vec<Vec<Table>>,
    /// The highest sequence number in the tables. They have all changes up to it.
    flushed: Option<u64>,
    /// The last change of each key in the journal.
    changes: Arc<BTreeMap<Slice, InternalValue>>,
}

/// The changes of the journal in a range, from either end.
struct Changes {
    all: Arc<BTreeMap<Slice, InternalValue>>,
    left: Bounds,
}

type Bounds = (Bound<Slice>, Bound<Slice>);

impl Caches {
    pub(super) fn new(options: &StoreOptions) -> Caches {
        Caches {
            blocks: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
            // The copy of the store has open files too.
            descriptors: Arc::new(DescriptorTable::new(options.open_tables_max.div_ceil(2))),
        }
    }
}

impl Tree {
    /// `None` if the creation of the tree was not completed.
    pub(super) fn open(folder: &Path, id: u64, caches: &Caches) -> Result<Option<Tree>> {
        let Some(list) = read_list(folder)? else { return Ok(None) };
        let (mut list, mut runs) = (Reader::new(list, "a list of tables"), Vec::new());
        for _level in 0..list.u8()? {
            for _run in 0..list.u8()? {
                let tables = (0..list.u32()?).map(|_| open_table(&mut list, folder, id, caches));
                runs.push(tables.collect::<Result<Vec<_>>>()?);
            }
        }
        let flushed = runs.iter().flatten().map(Table::get_highest_seqno).max();
        Ok(Some(Tree { runs, flushed, changes: Arc::default() }))
    }

    /// Takes a change of the journal, unless the tables have it or something newer. That also skips the changes of the tree's earlier
    /// keyspaces, because a tree got a table whenever it was emptied.
    pub(super) fn replay(&mut self, sequence: u64, change: &KvOp) {
        if Some(sequence) <= self.flushed {
            return;
        }
        // A slice would keep the whole file of the journal in memory.
        let key = Slice::from(&change.key()[..]);
        let entry = match change.value() {
            Some(value) => {
                InternalValue::from_components(key.clone(), &value[..], sequence, ValueType::Value)
            }
            None => InternalValue::new_tombstone(key.clone(), sequence),
        };
        Arc::make_mut(&mut self.changes).insert(key, entry);
    }

    pub(super) fn size_bytes(&self) -> u64 {
        let changes = self.changes.iter().map(|(key, entry)| (key.len() + entry.value.len()) as u64);
        self.runs.iter().flatten().map(|table| table.metadata.file_size).chain(changes).sum()
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let only = Bound::Included(Slice::from(key));
        let newest =
            self.layers(&(only.clone(), only)).into_iter().flatten().next().transpose().map_err(fault)?;
        Ok(newest.filter(|entry| !entry.is_tombstone()).map(|entry| entry.value.into()))
    }

    pub(super) fn scan(&self, range: &KeyRange, direction: Direction) -> Scan {
        if range.is_empty() {
            return Box::new(std::iter::empty());
        }
        let end = range.end.clone().map_or(Bound::Unbounded, |end| Bound::Excluded(end.into()));
        let entries =
            MvccStream::new(Merger::new(self.layers(&(Bound::Included(range.start.clone().into()), end))));
        let mut entries =
            Some(entries.filter(|entry| !entry.as_ref().is_ok_and(InternalValue::is_tombstone)));
        Box::new(std::iter::from_fn(move || {
            let entry = match direction {
                Direction::Forward => entries.as_mut()?.next()?,
                Direction::Reverse => entries.as_mut()?.next_back()?,
            };
            entries.take_if(|_| entry.is_err());
            Some(entry.map(|entry| (entry.key.user_key.into(), entry.value.into())).map_err(fault))
        }))
    }

    /// The entries of the journal and of each run within bounds, the newest layer first.
    fn layers(&self, bounds: &Bounds) -> Vec<BoxedIterator<'static>> {
        let borrowed = (bounds.0.as_ref().map(|key| &key[..]), bounds.1.as_ref().map(|key| &key[..]));
        let mut layers: Vec<BoxedIterator<'static>> =
            vec![Box::new(Changes { all: self.changes.clone(), left: bounds.clone() }.map(Ok))];
        for run in &self.runs {
            let tables = run.iter().filter(|table| table.metadata.key_range.overlaps_with_bounds(&borrowed));
            let (tables, bounds) = (Vec::from_iter(tables.cloned()), bounds.clone());
            layers.push(Box::new(tables.into_iter().flat_map(move |table| table.range(bounds.clone()))));
        }
        layers
    }
}

impl Changes {
    /// Takes the change at one end of what is left.
    fn take_at(&mut self, direction: Direction) -> Option<InternalValue> {
        // A map panics for these bounds, which both ends can reach together.
        if matches!(&self.left, (Bound::Excluded(start), Bound::Excluded(end)) if start == end) {
            return None;
        }
        let mut left = self.all.range::<Slice, _>(self.left.clone());
        let ((key, entry), bound) = match direction {
            Direction::Forward => (left.next()?, &mut self.left.0),
            Direction::Reverse => (left.next_back()?, &mut self.left.1),
        };
        *bound = Bound::Excluded(key.clone());
        Some(entry.clone())
    }
}

impl Iterator for Changes {
    type Item = InternalValue;

    fn next(&mut self) -> Option<InternalValue> {
        self.take_at(Direction::Forward)
    }
}

impl DoubleEndedIterator for Changes {
    fn next_back(&mut self) -> Option<InternalValue> {
        self.take_at(Direction::Reverse)
    }
}

/// The section of a tree's list that names its tables. The file `current` has the number of the list, and its checksum.
fn read_list(folder: &Path) -> Result<Option<Bytes>> {
    let path = folder.join("current");
    let damaged =
        || Fault::corruption(format!("{} or the list that it names is damaged or missing", path.display()));
    let Some(current) = read_if_present(&path)? else {
        return if list_folder(&folder.join("tables"))?.is_empty() { Ok(None) } else { Err(damaged()) };
    };
    let (number, rest) = current.split_first_chunk().ok_or_else(damaged)?;
    let checksum = u128::from_le_bytes(*rest.first_chunk().ok_or_else(damaged)?);
    let list = read_if_present(&folder.join(format!("v{}", u64::from_le_bytes(*number))))?;
    let list = list.filter(|list| xxhash_rust::xxh3::xxh3_128(list) == checksum).ok_or_else(damaged)?;
    let sections = sfa::Reader::from_reader(&mut std::io::Cursor::new(&list)).map_err(|_| damaged())?;
    let tables = sections.toc().section(b"tables").and_then(|section| list.get(section.pos() as usize..));
    Ok(Some(Bytes::copy_from_slice(tables.ok_or_else(damaged)?)))
}

/// Opens the next table of a list. Its item is its number, the kind (1 byte) and the value (16) of its checksum, and an offset for its
/// sequence numbers.
fn open_table(list: &mut Reader<'_>, folder: &Path, tree: u64, caches: &Caches) -> Result<Table> {
    let (number, _kind, low, high, offset) = (list.u64()?, list.u8()?, list.u64()?, list.u64()?, list.u64()?);
    let path = folder.join("tables").join(number.to_string());
    let checksum = Checksum::from_raw((u128::from(high) << 64) | u128::from(low));
    let (blocks, descriptors) = (caches.blocks.clone(), Some(caches.descriptors.clone()));
    Table::recover(path.clone(), checksum, offset, tree, blocks, descriptors, false, false)
        .map_err(|error| fault(error).context(path.display()))
}

/// Separates I/O errors from damage. A file that is missing or too short is damage.
fn fault(error: lsm_tree::Error) -> Fault {
    use ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    match error {
        lsm_tree::Error::Io(error)
            if !matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof) =>
        {
            Fault::io(format!("reading a table failed: {error}"))
        }
        error => Fault::corruption(format!("a table is damaged or missing: {error:?}")),
    }
}
