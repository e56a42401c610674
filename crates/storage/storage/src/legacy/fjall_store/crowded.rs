//! Reads a store of format 1 that `fjall` cannot open.
//!
//! At a start, `fjall` sends a message for each tree that needs a flush or a compaction, into a channel of 1,000, and starts the
//! threads that receive them afterwards. With more such trees it waits for ever. So this module opens the trees with
//! `lsm-tree`, and replays the journals into their memtables. It writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Cache, DescriptorTable, Guard, SeqNo, SequenceNumberCounter};

use super::durable_note::DurableNote;
use super::journal_reader::JournalReader;
use super::trees::Trees;
use super::{DATABASE, check, decode_applied, fault, journals};
use crate::store::USER_KEYS_START;
use crate::{KeyspaceName, KvOp, Result, Scan, StoreOptions};

/// The capacity of the channel.
const MESSAGES_MAX: usize = 1_000;
const CACHE_BYTES: u64 = 8 << 20;

/// One keyspace of such a store.
pub(crate) struct CrowdedKeyspace {
    pub(crate) name: KeyspaceName,
    pub(crate) applied: LogIndex,
    /// Of its tables and its memtable.
    pub(crate) bytes: u64,
    tree: AnyTree,
}

impl CrowdedKeyspace {
    /// All keys with their values.
    pub(crate) fn scan(&self) -> Scan {
        let items = self.tree.range([USER_KEYS_START].., SeqNo::MAX, None);
        Box::new(
            items.map(|item| {
                engine(item.into_inner()).map(|(key, value)| (Bytes::from(key), Bytes::from(value)))
            }),
        )
    }
}

/// The keyspaces of the store in `folder`; `None` if `fjall` can open it.
pub(crate) fn read_crowded(folder: &Path, options: &StoreOptions) -> Result<Option<Vec<CrowdedKeyspace>>> {
    let database = folder.join(DATABASE);
    let folders = check::tree_folders(&database)?;
    if folders.len() <= MESSAGES_MAX {
        return Ok(None);
    }
    let note = DurableNote::open(folder)?;
    check::check(&database, &note, &options.progress)?;
    options.progress.begin("opening the trees of the store", folders.len());
    let cache = Arc::new(Cache::with_capacity_bytes(CACHE_BYTES));
    let descriptors = Arc::new(DescriptorTable::new(options.open_tables_max / 2));
    let mut trees = BTreeMap::new();
    for (id, path) in folders.into_iter().filter(|(_, path)| path.join("current").exists()) {
        let config =
            lsm_tree::Config::new(path, SequenceNumberCounter::default(), SequenceNumberCounter::default());
        trees.insert(
            id,
            engine(config.use_cache(cache.clone()).use_descriptor_table(Some(descriptors.clone())).open())?,
        );
        options.progress.step();
    }
    let Some(list) = trees.remove(&0) else { return Ok(None) };
    let unflushed = replay(&database, &trees, options)?;
    if trees.iter().filter(|(id, tree)| unflushed.contains(id) || tree.l0_run_count() > 0).count()
        <= MESSAGES_MAX
    {
        return Ok(None);
    }
    let (uses, mut keyspaces) = (Trees::open(folder)?, Vec::new());
    for (id, tree) in trees {
        let text = engine(list.get([&b"n"[..], &id.to_be_bytes()].concat(), SeqNo::MAX))?;
        let found = text.and_then(|text| uses.keyspace_of(&String::from_utf8_lossy(&text)));
        let Some((name, applied_key)) = found else { continue };
        let applied = decode_applied(name, engine(tree.get(applied_key, SeqNo::MAX))?.map(Bytes::from))?;
        note.damage(name, applied).map_or(Ok(()), Err)?;
        keyspaces.push(CrowdedKeyspace {
            name,
            applied,
            bytes: tree.disk_space() + tree.active_memtable().size(),
            tree,
        });
    }
    let names: BTreeSet<_> = keyspaces.iter().map(|keyspace| keyspace.name).collect();
    uses.check_complete(|name| names.contains(&name))?;
    Ok(Some(keyspaces))
}

/// Inserts the changes that no table has. Returns the trees that have some in a finished journal.
fn replay(database: &Path, trees: &BTreeMap<u64, AnyTree>, options: &StoreOptions) -> Result<BTreeSet<u64>> {
    let numbers = journals::numbers(database)?;
    options.progress.begin("replaying the journals of the store", numbers.len());
    let persisted: BTreeMap<_, _> =
        trees.iter().map(|(id, tree)| (*id, (tree, tree.get_highest_persisted_seqno()))).collect();
    let mut unflushed = BTreeSet::new();
    for number in &numbers {
        for batch in JournalReader::open(&journals::path_of(database, *number))? {
            for (id, change) in batch.items {
                let Some((tree, _)) =
                    persisted.get(&id).filter(|(_, highest)| Some(batch.sequence) > *highest)
                else {
                    continue;
                };
                match change {
                    Some(KvOp::Put { key, value }) => drop(tree.insert(&key[..], &value[..], batch.sequence)),
                    Some(KvOp::Delete { key }) => drop(tree.remove(&key[..], batch.sequence)),
                    // The store empties trees without the journal.
                    None => return Err(crate::Fault::corruption("a journal of the store clears a tree")),
                }
                unflushed.extend((Some(number) != numbers.last()).then_some(id));
            }
        }
        options.progress.step();
    }
    Ok(unflushed)
}

fn engine<T>(result: lsm_tree::Result<T>) -> Result<T> {
    result.map_err(|error| fault("reading a tree of the store failed", &error.into()))
}
