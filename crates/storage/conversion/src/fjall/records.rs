//! The two files that the store of format 1 kept beside the database of `fjall`: `trees` and `durable`. Both are sealed records.
//!
//! Invariant: `trees` was replaced before a keyspace counted as durable, and before the tree of a dropped keyspace was emptied. So a tree
//! that it gives no keyspace has nothing that the Raft log could not replay.

use std::collections::BTreeMap;
use std::path::Path;

use base::{Generation, LogIndex, ReplicaId, ShardId};
use storage::codec::{self, Reader};
use storage::files::read_if_present;
use storage::{Fault, KeyspaceName, Result};

pub(super) const TREES_FILE: &str = "trees";
pub(super) const DURABLE_FILE: &str = "durable";
/// The key of the applied index. In a tree that had other keyspaces before, their number follows.
const APPLIED_KEY: &[u8] = b"\0applied";

/// What the numbered trees are used for.
#[derive(Default)]
pub(super) struct Uses {
    /// The keyspace of each tree that has one, and how many keyspaces the tree had before.
    by_number: BTreeMap<u64, (KeyspaceName, u32)>,
    pub(super) has_file: bool,
}

/// What the last fsync of the journal has covered. Only this tells a torn tail of the journal from the loss of synced data.
#[derive(Default)]
pub(super) struct Durable {
    /// The number of the journal's newest file at that time, and the synced bytes of this file.
    pub(super) file: u64,
    pub(super) bytes: u64,
    /// It may also name a keyspace that was dropped during the fsync.
    pub(super) applied: BTreeMap<KeyspaceName, LogIndex>,
}

impl Uses {
    pub(super) fn read(folder: &Path) -> Result<Uses> {
        read_record(&folder.join(TREES_FILE), |reader| {
            let mut uses = BTreeMap::new();
            while !reader.is_empty() {
                let (number, earlier) = (reader.u64()?, reader.u32()?);
                if reader.u8()? != 0 {
                    uses.insert(number, (codec::keyspace(reader)?, earlier));
                }
            }
            Ok(Uses { by_number: uses, has_file: true })
        })
    }

    pub(super) fn keyspaces(&self) -> impl Iterator<Item = KeyspaceName> {
        self.by_number.values().map(|(name, _)| *name)
    }

    /// The keyspace of the tree with this name, and the key of its applied index. `None` for an unused tree.
    pub(super) fn keyspace_of(&self, tree: &[u8]) -> Result<Option<(KeyspaceName, Vec<u8>)>> {
        let tree = String::from_utf8_lossy(tree);
        if let Some(name) = named_keyspace(&tree) {
            return Ok(Some((name, APPLIED_KEY.to_vec())));
        }
        let number = tree.strip_prefix("tree-").and_then(|number| number.parse().ok());
        let unknown = || Fault::corruption(format!("the store has a tree of the unknown name {tree}"));
        Ok(self.by_number.get(&number.ok_or_else(unknown)?).map(|&(name, earlier)| match earlier {
            0 => (name, APPLIED_KEY.to_vec()),
            _ => (name, [APPLIED_KEY, &earlier.to_be_bytes()].concat()),
        }))
    }
}

impl Durable {
    pub(super) fn read(folder: &Path) -> Result<Durable> {
        read_record(&folder.join(DURABLE_FILE), |reader| {
            let (file, bytes, _unused_sequence) = (reader.u64()?, reader.u64()?, reader.u64()?);
            let mut applied = BTreeMap::new();
            while !reader.is_empty() {
                applied.insert(codec::keyspace(reader)?, LogIndex(reader.u64()?));
            }
            Ok(Durable { file, bytes, applied })
        })
    }

    /// Fails if a keyspace with this applied index has lost synced data.
    pub(super) fn check(&self, name: KeyspaceName, applied: LogIndex) -> Result<()> {
        match self.applied.get(&name) {
            Some(&synced) if applied < synced => Err(Fault::corruption(format!(
                "the store lost data of keyspace {name}: everything up to applied index {synced} was synced, and \
                 what can be read ends at {applied}"
            ))),
            _ => Ok(()),
        }
    }
}

/// The default if there is no such file.
fn read_record<T: Default>(path: &Path, decode: impl FnOnce(&mut Reader<'_>) -> Result<T>) -> Result<T> {
    let Some(record) = read_if_present(path)? else { return Ok(T::default()) };
    let what = path.display().to_string();
    decode(&mut Reader::new(codec::unseal(record.into(), &what)?, &what))
}

/// The first release named each tree after its keyspace: shard, replica, generation.
fn named_keyspace(tree: &str) -> Option<KeyspaceName> {
    let mut parts = tree.split('-');
    let mut next = |prefix| parts.next()?.strip_prefix(prefix)?.parse::<u64>().ok();
    let (shard, replica, generation) = (next('s')?, next('r')?, next('g')?);
    let generation = Generation(u32::try_from(generation).ok()?);
    Some(KeyspaceName { shard: ShardId(shard), replica: ReplicaId(replica), generation })
}
