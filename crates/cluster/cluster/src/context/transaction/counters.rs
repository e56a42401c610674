//! The counters of a transaction, and the reads on which they depend (`docs/decisions/159-counters.md`).
//!
//! Always holds: a counter reaches its shard only if no other statement has seen its document, and if every reply of the transaction
//! depends on nothing but documents that the commit checks. The anchor changes only during a statement.

use std::collections::{BTreeMap, BTreeSet};

use base::{ShardId, Timestamp};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use query::encoding::decode_document;
use query::transaction::ShardAddress;
use query::write::UpdateStatement;
use replica::bugs::{Bug, InjectedBug};

use super::{Buffered, WriteBuffer};

/// Most counters of a transaction, and most documents that it may read beside them.
const COUNTERS_MAX: usize = 16;
const READS_MAX: usize = 256;
/// Most bytes of the keys of those documents.
const READ_BYTES_MAX: usize = 8 * 1024;

/// An increment of a contended document, which its shard may evaluate again.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Counter {
    /// The document.
    #[cbor(
        n(0),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_one_document_key"
    )]
    pub key: Bytes,
    /// The statement.
    #[n(1)]
    pub statement: UpdateStatement,
    /// Whether the document is not validated.
    #[n(2)]
    pub bypasses_validator: bool,
    /// The time in the value that the statement has written, by which a later write is noticed.
    #[n(3)]
    pub written: Timestamp,
    /// How often the document was a counter lately.
    #[n(4)]
    pub uses: u32,
}

/// The counters of a transaction in one shard, and the documents that it has only read there.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Counting {
    /// The counters.
    #[n(0)]
    pub counters: Vec<Counter>,
    /// The keys of the documents.
    #[cbor(
        n(1),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_document_keys"
    )]
    pub reads: Vec<Bytes>,
    /// Up to this time, the collections of the transaction are known to keep their names. No counter is committed over a later version.
    #[n(2)]
    pub names_until: Timestamp,
}

/// What a buffer knows of its counters.
#[derive(Default)]
pub(super) struct Counters {
    /// Whether the transaction may have any.
    pub(super) are_allowed: bool,
    of_shards: BTreeMap<ShardId, Vec<Counter>>,
    reads: BTreeMap<ShardId, (ShardAddress, BTreeSet<Bytes>)>,
    read_bytes: usize,
    /// The shard of the most used counter, and its uses.
    pub(super) anchor: Option<(u32, ShardId)>,
    /// For the commit: what each shard gets.
    settled: BTreeMap<ShardId, Counting>,
}

impl Counters {
    /// Those of a buffer that has arrived at a shard.
    pub(super) fn received(shard: Option<ShardAddress>, counting: Option<Box<Counting>>) -> Counters {
        let are_allowed = counting.is_some();
        let settled = shard.map(|address| address.shard).zip(counting.map(|counting| *counting));
        Counters { are_allowed, settled: settled.into_iter().collect(), ..Counters::default() }
    }

    /// What a request to a shard carries. `None` if its statement must not become a counter.
    pub(super) fn message_for(&self, shard: ShardId) -> Option<Box<Counting>> {
        self.settled.get(&shard).cloned().or_else(|| self.has_room().then(Counting::default)).map(Box::new)
    }

    /// What the reply of a shard carries.
    pub(super) fn take_reply(&mut self) -> Option<Box<Counting>> {
        self.of_shards.pop_first().map(|(_, counters)| Box::new(Counting { counters, ..Counting::default() }))
    }

    fn has_room(&self) -> bool {
        self.are_allowed && self.of_shards.values().map(Vec::len).sum::<usize>() < COUNTERS_MAX
    }
}

impl WriteBuffer {
    /// Whether the current statement may become a counter, as far as the transaction's earlier ones decide that.
    pub fn may_count(&self) -> bool {
        self.state.lock().counters.has_room()
    }

    /// Says whether the transaction may have counters. It must not once a reply has depended on documents that nobody can name.
    pub fn allow_counters(&self, are_allowed: bool) {
        self.state.lock().counters.are_allowed = are_allowed;
    }

    /// Adds a counter whose change the buffer gets in the same statement.
    pub fn add_counter(&self, shard: ShardId, counter: Counter) {
        let counters = &mut self.state.lock().counters;
        counters.anchor = counters.anchor.max(Some((counter.uses, shard)));
        let own = counters.of_shards.entry(shard).or_default();
        // The statement may have been repeated.
        own.retain(|earlier| earlier.key != counter.key);
        own.push(counter);
    }

    /// Notes that a reply has depended on a document, or on its absence.
    pub fn add_read(&self, shard: ShardAddress, key: Bytes) {
        let Counters { are_allowed, reads, read_bytes, .. } = &mut self.state.lock().counters;
        let bytes = key.len().max(READ_BYTES_MAX / READS_MAX);
        if *are_allowed && reads.entry(shard.shard).or_insert((shard, BTreeSet::new())).1.insert(key) {
            *read_bytes += bytes;
            *are_allowed = *read_bytes <= READ_BYTES_MAX;
        }
    }

    /// Gives the counters to their shards for the commit. If there is one, the shards that were only read take part too. Returns whether there is.
    pub fn settle_counters(&self, bug: InjectedBug) -> bool {
        let anchor = self.anchor();
        let state = &mut *self.state.lock();
        state.take_ordinary(bug);
        let Counters { are_allowed, of_shards, reads, settled, .. } = &mut state.counters;
        let own = std::mem::take(of_shards).into_iter().filter(|(_, counters)| !counters.is_empty());
        *settled =
            own.map(|(shard, counters)| (shard, Counting { counters, ..Counting::default() })).collect();
        let (has_any, reads) = (!settled.is_empty(), std::mem::take(reads));
        *are_allowed = false;
        if has_any && !bug.is(Bug::CounterWithoutReads) {
            state.counters.anchor = anchor.map(|anchor| (u32::MAX, anchor.shard));
            for (address, mut keys) in reads.into_values() {
                let written = &state.writes_mut(address).content.changes;
                keys.retain(|key| !written.contains_key(key));
                state.counters.settled.entry(address.shard).or_default().reads = Vec::from_iter(keys);
            }
        }
        has_any
    }

    /// Gives the settled counters their [`Counting::names_until`].
    pub fn set_names_until(&self, time: Timestamp) {
        let settled = &mut self.state.lock().counters.settled;
        settled.values_mut().filter(|own| !own.counters.is_empty()).for_each(|own| own.names_until = time);
    }

    /// Whether the commit in a shard has counters, or reads on which counters depend.
    pub fn is_counting(&self, shard: ShardId) -> bool {
        self.state.lock().counters.settled.get(&shard).is_some_and(|own| *own != Counting::default())
    }

    /// What the commit in a shard has to evaluate again and to check.
    pub fn counting_in(&self, shard: ShardId) -> Counting {
        self.state.lock().counters.settled.get(&shard).cloned().unwrap_or_default()
    }
}

impl Buffered {
    /// Removes the counters that have become ordinary writes. Returns their documents.
    pub(super) fn take_ordinary(&mut self, bug: InjectedBug) -> Vec<(ShardId, Bytes)> {
        let (mut all, mut ordinary) = (std::mem::take(&mut self.counters.of_shards), Vec::new());
        for (shard, counters) in &mut all {
            let counts = |counter: &Counter| {
                let is_read =
                    self.counters.reads.get(shard).is_some_and(|(_, keys)| keys.contains(&counter.key));
                self.counters.are_allowed
                    && self.shards.values().all(|writes| writes.content.staging.is_none())
                    && self.has_only(*shard, counter)
                    && (!is_read || bug.is(Bug::CounterWasRead))
            };
            ordinary.extend(
                counters.extract_if(.., |counter| !counts(counter)).map(|counter| (*shard, counter.key)),
            );
        }
        self.counters.of_shards = all;
        ordinary
    }

    /// Whether the change of a document is that of its counter.
    fn has_only(&self, shard: ShardId, Counter { key, written, .. }: &Counter) -> bool {
        let value = self.shards.get(&shard).and_then(|writes| writes.content.changes.get(key)?.as_ref());
        value
            .and_then(|value| decode_document(key, value).ok())
            .is_some_and(|stored| stored.commit == *written)
    }
}
