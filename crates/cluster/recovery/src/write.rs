//! Writes a survivor's part of a plan to an empty store and an empty Raft log.
//!
//! Invariant: on return, both are durable. Before that they are of no use, and the caller begins again with empty ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, ReplicaId, Timestamp};
use bytes::Bytes;
use query::encoding::{self, COUNT_KEY, Count, StoredDocument};
use query::series::source_index;
use query::staged::with_committed;
use query::state::ShardState;
use replica::offline::{self, NewGroup};
use storage::{Direction, KeyspaceName, KvBatch, RaftLog, Store, View};

use crate::catch_up::{BATCH_BYTES, FLUSH_BYTES, catch_up};
use crate::replayed::everything;
use crate::shard_copy::{salvage, salvaged_view};
use crate::{Plan, ShardPlan, Survivor, series};

impl Plan {
    /// About how many bytes the survivor's part takes on disk.
    pub fn size_bytes(&self, survivor: &Survivor) -> storage::Result<u64> {
        let names = survivor.keyspaces()?;
        let (mut kept, mut temporary) = (0, 0);
        for copy in self.shards_on(survivor.node).filter_map(|shard| shard.copy.as_ref()) {
            let stored =
                names.get(&copy.replica).and_then(|keyspace| survivor.store.size_bytes(keyspace.name).ok());
            let logged = copy.continuation.as_ref().map(|continuation| continuation.log.bytes);
            let bytes = stored.unwrap_or(0) + logged.unwrap_or(0);
            kept += bytes;
            if logged.is_some() {
                temporary = bytes.max(temporary);
            }
        }
        Ok(kept + temporary)
    }

    /// Writes the survivor's part.
    pub fn write(&self, survivor: &Survivor, store: &dyn Store, log: &dyn RaftLog) -> storage::Result<()> {
        let mut unflushed_bytes = 0;
        self.write_with(survivor, store, log, |shard, state, name, mut view| {
            let temporary = KeyspaceName { generation: name.generation.next(), ..name };
            if let Some(copy) = &shard.copy
                && let Some(continuation) = &copy.continuation
            {
                view = catch_up(store, temporary, view.as_ref(), copy.damage.is_some(), continuation)?;
            }
            let mut filler = Filler {
                store,
                name,
                batch: KvBatch::default(),
                batch_bytes: 0,
                count: Count { documents: 0, bytes: 0 },
                unflushed_bytes: &mut unflushed_bytes,
            };
            match shard.copy.as_ref().filter(|copy| copy.damage.is_some()) {
                Some(damaged) => filler.salvage(salvaged_view(damaged, view).as_ref(), state)?,
                // The counters must include a large transaction that was committed and is not copied yet.
                None => filler.copy(with_committed(view, &state.staged).as_ref(), state)?,
            }
            filler.batch.put(COUNT_KEY, filler.count.encode());
            store.drop_keyspace(temporary)?;
            Ok(filler.batch)
        })
    }

    /// The same, where `fill` puts the contents of a copy into its new keyspace, and returns the last of them. It tells
    /// the state their layout.
    pub(crate) fn write_with(
        &self,
        survivor: &Survivor,
        store: &dyn Store,
        log: &dyn RaftLog,
        mut fill: impl FnMut(&ShardPlan, &mut ShardState, KeyspaceName, Arc<dyn View>) -> storage::Result<KvBatch>,
    ) -> storage::Result<()> {
        let names = survivor.keyspaces()?;
        let mut replicas: Vec<(ReplicaId, &NewGroup)> = Vec::new();
        for shard in self.shards_on(survivor.node) {
            let name = shard.group.keyspace(shard.placed.replica);
            store.create_keyspace(name)?;
            let (mut last, mut state) = (KvBatch::default(), shard.state.clone());
            if let Some(copy) = &shard.copy {
                last = fill(shard, &mut state, name, survivor.contents(copy, names.get(&copy.replica))?)?;
            }
            last.ops.extend(state.initial_batch().ops);
            shard.group.complete(store, name.replica, last)?;
            replicas.push((name.replica, &shard.group));
        }
        let group = &self.catalog_group;
        for (replica, _) in group.membership.nodes.iter().filter(|(_, node)| **node == survivor.node) {
            store.create_keyspace(group.keyspace(*replica))?;
            group.complete(store, *replica, self.catalog.clone())?;
            replicas.push((*replica, group));
        }
        store.flush()?;
        offline::begin(log, &replicas, self.clock)
    }

    fn shards_on(&self, node: NodeId) -> impl Iterator<Item = &ShardPlan> {
        self.shards.iter().filter(move |shard| shard.placed.node == node)
    }
}

/// Gives the salvaged documents of a capped collection the order of their last writes.
#[derive(Default)]
pub(crate) struct NewOrder(BTreeMap<Timestamp, u32>);

impl NewOrder {
    /// The records of a document's place.
    pub(crate) fn place(&mut self, key: &[u8], commit: Timestamp) -> [(Bytes, Bytes); 2] {
        let number = self.0.entry(commit).and_modify(|number| *number += 1).or_default();
        let place = encoding::order_key(commit, *number);
        [
            (encoding::place_key(key).into(), encoding::encode_record(&place)),
            (place.into(), encoding::encode_record(key)),
        ]
    }
}

/// Fills one keyspace.
struct Filler<'a> {
    store: &'a dyn Store,
    name: KeyspaceName,
    batch: KvBatch,
    batch_bytes: usize,
    count: Count,
    unflushed_bytes: &'a mut usize,
}

impl Filler<'_> {
    /// Copies everything that a shard with this state uses.
    fn copy(&mut self, view: &dyn View, state: &ShardState) -> storage::Result<()> {
        let indexes: Vec<Vec<u8>> =
            state.indexes.iter().map(|index| encoding::index_prefix(index.spec.id)).collect();
        for pair in view.scan(everything(), Direction::Forward) {
            let (key, value) = pair?;
            match key.first() {
                Some(&encoding::TAG_DOCUMENT) => {
                    self.put_document(key.clone(), value.clone(), &encoding::decode_document(&key, &value)?)?;
                }
                Some(&encoding::TAG_INDEX) if !indexes.iter().any(|prefix| key.starts_with(prefix)) => {}
                Some(&encoding::TAG_SOURCE)
                    if !state
                        .indexes
                        .iter()
                        .any(|index| source_index::range(index.spec.id).contains(&key)) => {}
                // The state and the counters are written anew, and the rest belongs to reshards.
                Some(&(encoding::TAG_META | encoding::TAG_CHANGE)) => {}
                _ if offline::is_of_group(&key) => {}
                _ => self.put(key, value)?,
            }
        }
        if state.has_buckets() {
            self.count = Count::decode(view.get(COUNT_KEY)?.as_deref())?;
        }
        Ok(())
    }

    /// Copies the documents that can be read.
    fn salvage(&mut self, view: &dyn View, state: &mut ShardState) -> storage::Result<()> {
        if let Some(count) = series::keep_buckets(view, state) {
            self.count = count;
            let mut pairs =
                series::ranges().into_iter().flat_map(|range| view.scan(range, Direction::Forward));
            return pairs.try_for_each(|pair| pair.and_then(|(key, value)| self.put(key, value)));
        }
        let mut order = NewOrder::default();
        for (key, value, stored) in salvage(view).chain(series::as_documents(view)) {
            if state.options.capped.is_some() {
                order
                    .place(&key, stored.commit)
                    .into_iter()
                    .try_for_each(|(key, value)| self.put(key, value))?;
            }
            self.put_document(key, value, &stored)?;
        }
        Ok(())
    }

    fn put_document(&mut self, key: Bytes, value: Bytes, stored: &StoredDocument) -> storage::Result<()> {
        self.count.documents += 1;
        self.count.bytes += stored.document.bytes().len() as u64;
        self.put(key, value)
    }

    fn put(&mut self, key: Bytes, value: Bytes) -> storage::Result<()> {
        self.batch_bytes += key.len() + value.len();
        *self.unflushed_bytes += key.len() + value.len();
        self.batch.put(key, value);
        if self.batch_bytes >= BATCH_BYTES {
            self.store.fill(self.name, &std::mem::take(&mut self.batch))?;
            self.batch_bytes = 0;
        }
        if *self.unflushed_bytes >= FLUSH_BYTES {
            self.store.flush()?;
            *self.unflushed_bytes = 0;
        }
        Ok(())
    }
}
