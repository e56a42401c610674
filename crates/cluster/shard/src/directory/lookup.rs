//! Asks the directory shards of keys, with one call for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Error, IndexId, RequestId, Result};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::context::ReadPreference;
use cluster::context::read_time::ReadAt;
use cluster::peer::{DirectoryCommand, DirectoryReply, Intent, KeyLookup, Layout, Operation, OperationReply};
use cluster::resolve::{ShardRef, mapped_shards};
use futures::future::BoxFuture;
use query::directory::HINTED;
use replica::bugs::Bug;

use super::Directory;

/// What a hint may take on its way, with its task and its message.
const HINT_BYTES: usize = 1_024;

/// Which shards may have each of some keys.
#[derive(PartialEq, Eq)]
pub struct Locations {
    /// For each key: positions in the shard map. `None` stands for all.
    pub shards: Vec<Option<Vec<usize>>>,
    /// The tables that have answered. They only grow, so if two answers are equal, they were true all the time in between.
    pub builds: Vec<RequestId>,
}

impl Directory {
    /// Looks keys up by their indexes and hashes, for the time of the operation. Fails if a directory shard does not answer.
    pub fn locations<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        keys: &'a [(IndexId, u64)],
        intent: Intent,
    ) -> BoxFuture<'a, Result<Locations>> {
        Box::pin(async move {
            let mut by_table: BTreeMap<(usize, IndexId), Vec<usize>> = BTreeMap::new();
            for (at, (index, hash)) in keys.iter().enumerate() {
                by_table.entry((record.shard_map.owner_position(*hash), *index)).or_default().push(at);
            }
            if keys.first().is_some_and(|(index, _)| *index == HINTED)
                && !matches!(intent, Intent::Register(_))
            {
                self.hinted.lock().insert(record.id);
            }
            let layout = Layout::of(record);
            let mut lookups = Vec::new();
            for (&(partition, index), positions) in &by_table {
                let hashes = positions.iter().map(|at| keys[*at].1).collect();
                let lookup = KeyLookup { layout: layout.clone(), index, hashes, intent };
                lookups.push((ShardRef::at(record, partition), DirectoryCommand::Lookup(lookup)));
            }
            let at = cx.at.chosen().map_or(ReadAt::Now, |at| ReadAt::Time(Arc::new(at.with_writes(None))));
            let reads = ReadPreference { cutoff: cx.reads.cutoff, ..ReadPreference::default() };
            let replies = self.ask(&OperationContext { at, reads, ..cx.clone() }, &lookups).await?;
            let mut locations = Locations { shards: vec![None; keys.len()], builds: Vec::new() };
            for (positions, reply) in by_table.values().zip(replies) {
                let DirectoryReply::Locations(listing) = reply else { return Err(malformed()) };
                let Some(listing) = listing else { continue };
                locations.builds.push(listing.build);
                positions.iter().for_each(|at| locations.shards[*at] = Some(Vec::new()));
                for (key, shard) in listing.locations {
                    let at =
                        positions.get(key).filter(|_| usize::from(shard) < record.shard_map.shards.len());
                    locations.shards[*at.ok_or_else(malformed)?].get_or_insert_default().push(shard.into());
                }
            }
            Ok(locations)
        })
    }

    /// Whether this node's clients have lately looked for documents of the collection by hints.
    pub fn uses_hints(&self, record: &CollectionRecord) -> bool {
        record.moves_documents() && self.hinted.lock().contains(&record.id)
    }

    /// Tells the directory shards in the background which shards have the documents with these hashes. A lost hint only costs a search.
    pub fn add_hints(
        self: &Arc<Self>,
        record: &Arc<CollectionRecord>,
        hints: &mut dyn Iterator<Item = (u64, ShardRef)>,
    ) {
        let (mut by_shard, mut memory) =
            (BTreeMap::<u16, Vec<(IndexId, u64)>>::new(), self.hint_memory.share());
        for (hash, shard_ref) in hints.take_while(|_| memory.grow(HINT_BYTES)) {
            if let Some(shard) = shard_ref.position() {
                by_shard.entry(shard).or_default().push((HINTED, hash));
            }
        }
        if by_shard.is_empty() {
            return;
        }
        let (directory, record) = (Arc::clone(self), Arc::clone(record));
        self.cluster.spawner.spawn(Box::pin(async move {
            let (cx, _memory) = (OperationContext::default(), memory);
            for (shard, keys) in by_shard {
                let _ = directory.locations(&cx, &record, &keys, Intent::Register(shard)).await;
            }
        }));
    }

    /// On return, no directory shard answers for an index that the record has dropped. Only then may a shard stop registering its keys.
    pub(crate) async fn revoke(&self, record: &Arc<CollectionRecord>) -> Result<()> {
        if self.cluster.host.has_bug(Bug::DroppedIndexNotRevoked) {
            return Ok(());
        }
        self.ask(&OperationContext::default(), &to_all(record, &DirectoryCommand::Revoke(Layout::of(record))))
            .await
            .map(drop)
    }

    /// Sends commands to the primaries of their shards.
    pub(super) async fn ask(
        &self,
        cx: &OperationContext,
        commands: &[(ShardRef, DirectoryCommand)],
    ) -> Result<Vec<DirectoryReply>> {
        let others = self
            .others
            .upgrade()
            .ok_or_else(|| Error::new(Code::SHUTDOWN_IN_PROGRESS, "the node is stopping"))?;
        let operations = || {
            commands
                .iter()
                .map(|(shard_ref, command)| (shard_ref.clone(), Operation::Directory(command.clone())))
                .collect()
        };
        let replies = match others.execute(cx, operations()).await {
            // The refusal has named the primary.
            Err(error) if error.code == Code::NOT_WRITABLE_PRIMARY => others.execute(cx, operations()).await,
            replies => replies,
        };
        let unwrapped =
            |reply| if let OperationReply::Directory(reply) = reply { Ok(reply) } else { Err(malformed()) };
        replies?.into_iter().map(unwrapped).collect()
    }
}

/// The same command for each shard of a collection.
pub(super) fn to_all(
    record: &Arc<CollectionRecord>,
    command: &DirectoryCommand,
) -> Vec<(ShardRef, DirectoryCommand)> {
    mapped_shards(record).into_iter().map(|shard_ref| (shard_ref, command.clone())).collect()
}

pub(super) fn malformed() -> Error {
    Error::new(Code::INTERNAL_ERROR, "a reply of the key directory does not fit its request")
}
