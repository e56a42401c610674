//! What a transaction has written, until it is committed.
//!
//! The coordinator keeps it. Each operation comes to a shard's node with what the transaction has written there, which the node
//! lays over the snapshot. A small transaction depends on nothing that the shards hold. When there is too much for a shard, it is staged
//! there (`query::staged`), and the buffer only names it.
//!
//! Always holds: what the buffer keeps for a shard is newer than what is staged there. It has all events that are not staged, or
//! none. Without any, the shards derive one for each changed document.

mod cached;
mod copies;
mod counters;
mod events;
mod locks;
mod message;
mod shard;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{Code, CollectionId, Epoch, Error, LogIndex, Reservation, Result, ShardId};
use bytes::Bytes;
use catalog::CollectionRecord;
use document::DocBuf;
use parking_lot::Mutex;
use query::change_log::{PendingEvent, TransactionEvents};
use query::encoding::{TAG_INDEX, TAG_META};
use query::evaluate::{Item, PieceTarget};
use query::layered::Changes;
use query::staged::{Owner, Size, Staging};
use query::transaction::{Retried, ShardAddress, TransactionId, check_size};
use storage::KvBatch;

pub use self::cached::CachedWrites;
use self::cached::{ChangedKeys, History, ReceivedEntries};
use self::counters::Counters;
pub use self::counters::{Counter, Counting};
use self::events::EventNumbers;
pub use self::events::Lane;
pub use self::locks::Unlocked;
pub use self::message::Needed;
pub use self::message::{Caching, Large, Locking, UniqueEntries, Written};
use self::message::{global_prefixes, with_prefixes};
use self::shard::{KEY_OVERHEAD_BYTES, SavepointNumber, ShardWrites};

/// Most bytes of the events of a transaction that cannot be staged. They are in its entries, with its documents and index entries.
const EVENT_BYTES_MAX: usize = 20 * 1024 * 1024;
/// Most bytes of its events in one reply of another node, which has the changes of its statements too.
const REPLY_EVENT_BYTES_MAX: usize = 2 * EVENT_BYTES_MAX;
/// Changes are also staged when statements have carried this many times their limit to another node. That costs about as much.
const CARRIED_FACTOR: usize = 4;

/// The savepoint of a received buffer before its operation.
const AS_RECEIVED: SavepointNumber = 1;

type Pairs = Vec<(Bytes, Option<Bytes>)>;

/// The uncommitted writes of one transaction, by shard.
pub struct WriteBuffer {
    state: Mutex<Buffered>,
    /// For an ordered insert: the revision of its collection, whose name and options its documents were validated by.
    inserts_revision: Option<Epoch>,
    /// The transaction, if it may be staged: it is a client's, and the cluster's version allows that.
    owner: Option<Owner>,
    /// The transaction as its client calls it.
    shown: Option<TransactionId>,
}

#[derive(Default)]
struct Buffered {
    shards: BTreeMap<ShardId, ShardWrites>,

    /// `None` unless primaries lock the documents of the transaction.
    locking: Option<Locking>,
    /// The earlier transactions that the anchor may forget when it commits this one.
    settled: Vec<TransactionId>,
    /// For the buffer of a cursor: its version in the history.
    frozen_at: Option<u64>,
    /// The collections that were created after the transaction's snapshot, usually by the transaction.
    new: BTreeSet<CollectionId>,
    /// Whether the only collection that this node knows of is such a collection.
    is_new_here: bool,
    /// Whether `cursor_bytes` includes a copy of the current changes.
    is_copy_reserved: bool,
    /// The memory that cursors may keep: copies of the map of changes, and values that were replaced since. Zero without cursors.
    cursor_bytes: usize,
    /// The buffer of each cursor has a reference.
    primaries: Arc<Mutex<Primaries>>,
    /// If the buffer was received from another node: what that gets with the reply.
    reply: Option<Box<Reply>>,
    moved: Vec<DocBuf>,
    retried: Option<Retried>,
    /// What another node has sent about the shards that are not in `shards`.
    unique: ReceivedEntries,
    numbers: EventNumbers,
    /// Whether it has given up its events, because they are too many.
    has_lost_events: bool,
    /// The latest savepoint of the current statement.
    savepoint: SavepointNumber,
    /// Whether the current statement is being repeated, perhaps because a node lacked the changes to stage it.
    sends_all: bool,
    unlocked: Vec<Unlocked>,
    /// The shard in which it has lost a document.
    lost: Option<ShardId>,
    counters: Counters,
    memory: Reservation,
}

/// What the router has learned from primaries on other nodes.
#[derive(Default)]
pub struct Primaries {
    history: History,
    /// For each shard: an index that no entry of the snapshot follows.
    closed: BTreeMap<ShardId, LogIndex>,
    /// Whether the router's cache is full, or one of its copies has failed to execute a statement.
    are_preferred: bool,
}

/// What was written since a buffer was received, and is not staged.
#[derive(Default)]
struct Reply {
    keys: BTreeSet<Bytes>,
    /// Each with the id of its statement.
    events: Vec<(u64, PendingEvent)>,
    event_bytes: usize,
    /// As it was received.
    large: Option<Box<Large>>,
    has_staged: bool,
    caching: Option<Caching>,
    closed: Option<LogIndex>,
}

impl Buffered {
    fn sum(&self, of: impl Fn(&shard::Content) -> usize) -> usize {
        self.shards.values().map(|writes| of(&writes.content)).sum()
    }

    fn reply_bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |reply| reply.event_bytes + reply.events.len() * KEY_OVERHEAD_BYTES)
    }

    fn memory_bytes(&self) -> usize {
        let history = self.primaries.lock().history.memory_bytes();
        self.sum(shard::Content::memory_bytes) + self.cursor_bytes + self.reply_bytes() + history
    }

    fn version(&self) -> u64 {
        self.frozen_at.unwrap_or_else(|| self.primaries.lock().history.version())
    }

    /// The changed entries with these prefixes in the other shards of a collection: all, or `only` some.
    fn unique_entries(
        &self,
        (collection, except): (CollectionId, ShardId),
        prefixes: &[Bytes],
        only: Option<&ChangedKeys>,
    ) -> Vec<UniqueEntries> {
        if prefixes.is_empty() {
            return Vec::new();
        }
        let own = self.shards.values().filter(|writes| writes.address.collection == collection).map(
            |ShardWrites { address, content, .. }| {
                (
                    address.shard,
                    content.changes.as_ref(),
                    content.staging.as_ref().map(|staging| &staging.layer),
                )
            },
        );
        let received =
            self.unique.shards.iter().map(|(shard, (changes, staged))| (*shard, changes, staged.as_ref()));
        let others = own.chain(received).filter(|(shard, ..)| *shard != except);
        let entries = others.filter_map(|(shard, changes, staged)| match only {
            None => UniqueEntries::new(shard, with_prefixes(changes, prefixes), staged),
            Some(only) => {
                let keys = only
                    .get(&shard)?
                    .iter()
                    .filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)));
                UniqueEntries::new(shard, keys.filter_map(|key| changes.get_key_value(key)), staged)
            }
        });
        entries.collect()
    }

    /// The least and the most that was written. A change in the buffer may replace one that is staged.
    fn size_bounds(&self) -> (Size, Size) {
        self.shards.values().fold(
            Default::default(),
            |(least, most): (Size, Size), ShardWrites { content, .. }| {
                let staged = content.staging.as_ref().map(|staging| staging.size);
                let known = staged.map_or(content.size, |staged| match content.keys {
                    0 => staged,
                    // Its documents may have become smaller.
                    _ => Size { document_bytes: 0, ..staged },
                });
                (least.plus(known), most.plus(content.size).plus(staged.unwrap_or_default()))
            },
        )
    }

    fn writes_mut(&mut self, shard: ShardAddress) -> &mut ShardWrites {
        self.shards.entry(shard.shard).or_insert_with(|| ShardWrites::new(shard))
    }

    fn replace_by(&mut self, shard: ShardAddress, staging: Staging, with_events: bool) {
        let (savepoint, is_shared) = (self.savepoint, self.cursor_bytes > 0);
        let writes = self.writes_mut(shard);
        let shared = is_shared && Arc::strong_count(&writes.content.changes) > 1;
        let kept_bytes = if shared { writes.content.size.bytes as usize } else { 0 };
        writes.replace_by(savepoint, staging, with_events);
        self.cursor_bytes += kept_bytes;
        self.primaries.lock().history.restart();
        self.memory.set_allocated(self.memory_bytes());
    }
}

/// A state of a [`WriteBuffer`] during the current statement.
#[derive(Clone, Copy, Debug)]
pub struct Savepoint {
    number: SavepointNumber,
    moved: usize,
}

impl fmt::Debug for WriteBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBuffer").field("shards", &self.shards()).field("size", &self.size()).finish()
    }
}

impl WriteBuffer {
    /// An empty buffer.
    pub fn new(memory: Reservation) -> WriteBuffer {
        let state = Mutex::new(Buffered { memory, ..Buffered::default() });
        WriteBuffer { state, inserts_revision: None, owner: None, shown: None }
    }

    /// An empty buffer for a transaction that only inserts into this collection. It sees the shards as empty and without
    /// indexes, so any node can evaluate its statements. The commit checks their keys against the current documents.
    pub fn of_inserts(record: &CollectionRecord, memory: Reservation) -> WriteBuffer {
        let buffer =
            WriteBuffer { inserts_revision: Some(record.revision.since), ..WriteBuffer::new(memory) };
        buffer.add_new(record.id);
        buffer
    }

    /// Whether the buffer was made by [`WriteBuffer::of_inserts`].
    pub fn only_inserts(&self) -> bool {
        self.inserts_revision.is_some()
    }

    /// Whether the collection of an ordered insert has had its name or its options changed since the documents were validated.
    pub fn is_outdated_by(&self, record: &CollectionRecord) -> bool {
        self.inserts_revision.is_some_and(|revision| revision != record.revision.since)
    }

    /// The same buffer for a client's transaction, which conflicts with others as soon as both have written a document. The
    /// primaries lock its documents, and it may be staged.
    pub fn of_client(mut self, shown: TransactionId, owner: Owner) -> WriteBuffer {
        self.state.get_mut().locking = Some(Locking::NoWait);
        WriteBuffer { shown: Some(shown), owner: Some(owner), ..self }
    }

    /// The transaction, if it may be staged.
    pub fn owner(&self) -> Option<Owner> {
        self.owner
    }

    /// Whether it was received from another node. Then it has the changes of only one shard.
    pub fn is_received(&self) -> bool {
        self.state.lock().reply.is_some()
    }

    /// Says which earlier transactions the anchor may forget when it commits this one.
    pub fn set_settled(&self, settled: Vec<TransactionId>) {
        self.state.lock().settled = settled;
    }

    /// See [`WriteBuffer::set_settled`].
    pub fn settled(&self) -> Vec<TransactionId> {
        self.state.lock().settled.clone()
    }

    /// The transaction as its events show it.
    pub fn shown(&self) -> Option<TransactionId> {
        self.shown
    }

    /// Notes that a statement of the transaction begins, or has ended.
    pub fn note_statement(&self) {
        let mut state = self.state.lock();

        state.shards.values_mut().for_each(ShardWrites::forget_savepoints);
        (state.savepoint, state.sends_all) = (0, false);
        state.locking = state.locking.and(Some(Locking::NoWait));
        state.numbers.begin_command();
        if state.cursor_bytes > 0 && Arc::strong_count(&state.primaries) == 1 {
            (state.cursor_bytes, state.is_copy_reserved) = (0, false);
            let bytes = state.memory_bytes();
            state.memory.set_allocated(bytes);
        }
    }

    /// The current state, to which [`WriteBuffer::roll_back`] can return until the statement ends.
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.state.lock();
        state.savepoint += 1;
        Savepoint { number: state.savepoint, moved: state.moved.len() }
    }

    /// Discards what was written after a savepoint. Its documents stay locked.
    pub fn roll_back(&self, savepoint: Savepoint) {
        let state = &mut *self.state.lock();
        state.moved.truncate(savepoint.moved);
        state.shards.values_mut().for_each(|writes| writes.roll_back(savepoint.number));
        state.shards.retain(|_, writes| !writes.is_empty());
        state.sends_all = true;
        state.primaries.lock().history.restart();
        state.memory.set_allocated(state.memory_bytes());
    }

    /// The buffer of another node's transaction. `cached` is what the message leaves out.
    pub fn received(
        written: Written,
        cached: Option<CachedWrites>,
        memory: Reservation,
    ) -> Result<WriteBuffer> {
        let Written {
            shard,
            pairs,
            is_new,
            retried,
            unique,
            events,
            large,
            locking,
            caching,
            settled,
            counting,
            ..
        } = written;
        let (content, mut entries) = cached.map(|cached| (cached.content, cached.unique)).unwrap_or_default();
        unique.into_iter().for_each(|unique| entries.add(unique));
        let (owner, shown) =
            (large.as_ref().map(|large| large.owner), events.as_ref().and_then(|events| events.transaction));
        let mut buffer = WriteBuffer { owner, shown, ..WriteBuffer::new(memory) };
        if let Some(shard) = shard {
            buffer.state.get_mut().writes_mut(shard).content = content;
            buffer.add(shard, pairs)?;
            let writes = buffer.state.get_mut().writes_mut(shard);
            writes.content.staging = large.as_ref().and_then(|large| large.staging.clone());
            for (number, event) in events.into_iter().flat_map(|events| events.events) {
                writes.add_event(0, number, event);
            }
        }
        let state = buffer.state.get_mut();
        state.shards.retain(|_, writes| !writes.is_empty());
        state.numbers.first_slot = large.as_ref().map_or(0, |large| large.slot);
        (state.is_new_here, state.retried, state.unique) = (is_new, retried, entries);
        (state.locking, state.settled) = (locking, settled.unwrap_or_default());
        state.counters = Counters::received(shard, counting);
        state.savepoint = if caching.is_some() { AS_RECEIVED } else { 0 };
        state.reply = Some(Box::new(Reply { large, caching, ..Reply::default() }));
        state.memory.set(state.memory_bytes())?;
        Ok(buffer)
    }

    /// A buffer with the same changes that does not get later ones, for a cursor. It shares the memory of this one.
    pub(crate) fn frozen(&self) -> WriteBuffer {
        let state = self.state.lock();
        let frozen = Buffered {
            shards: state.shards.iter().map(|(shard, writes)| (*shard, writes.frozen())).collect(),
            new: state.new.clone(),
            is_new_here: state.is_new_here,
            primaries: Arc::clone(&state.primaries),
            frozen_at: Some(state.version()),
            ..Buffered::default()
        };
        WriteBuffer { state: Mutex::new(frozen), inserts_revision: None, owner: self.owner, shown: None }
    }

    /// Reserves the memory of a cursor that stays open: the next write copies the map of changes that it shares.
    pub fn reserve_for_cursor(&self) -> Result<()> {
        let state = &mut *self.state.lock();
        if !std::mem::replace(&mut state.is_copy_reserved, true) {
            state.cursor_bytes += state.sum(|content| content.keys) * KEY_OVERHEAD_BYTES;
        }
        state.memory.set(state.memory_bytes())
    }

    /// About how much was written.
    pub fn size(&self) -> Size {
        self.state.lock().size_bounds().1
    }

    /// Fails with `TransactionTooLarge` (257) if too much was written. It is exact for shards that have staged all or nothing.
    pub fn check_size(&self) -> Result<()> {
        self.state.lock().size_bounds().0.check()
    }

    /// The shards that the transaction has written to. All transactions that write to the same shards have them in the same
    /// order.
    pub fn shards(&self) -> Vec<ShardAddress> {
        self.state.lock().shards.values().map(|writes| writes.address).collect()
    }

    /// The one that decides the transaction: that of its most used counter, or else the last one.
    pub fn anchor(&self) -> Option<ShardAddress> {
        let Buffered { shards, counters, .. } = &*self.state.lock();
        let counted = counters.anchor.and_then(|(_, shard)| shards.get(&shard));
        counted.or_else(|| shards.values().next_back()).map(|writes| writes.address)
    }

    /// The changes of a shard that are not staged. `None` if nothing was written to it.
    pub fn changes_of(&self, shard: ShardId) -> Option<Arc<Changes>> {
        self.state.lock().shards.get(&shard).map(|writes| Arc::clone(&writes.content.changes))
    }

    /// What a shard has staged.
    pub fn staging_of(&self, shard: ShardId) -> Option<Staging> {
        self.state.lock().shards.get(&shard)?.content.staging.clone()
    }

    /// Whether any shard has staged something.
    pub fn has_staged(&self) -> bool {
        self.state.lock().shards.values().any(|writes| writes.content.staging.is_some())
    }

    /// The shards that should stage what the buffer keeps for them, between two statements or `at_end`. `is_over` tells
    /// whether some memory is too much for a shard of a collection.
    pub fn due(&self, at_end: bool, is_over: &dyn Fn(CollectionId, usize) -> bool) -> Vec<ShardAddress> {
        let state = self.state.lock();
        let is_exact = at_end || state.size_bounds().1.check().is_err();
        let is_due = |ShardWrites { address, content, carried_bytes, .. }: &&ShardWrites| {
            let (bytes, carried) = (content.memory_bytes(), if at_end { 0 } else { *carried_bytes });
            bytes > 0
                && (is_exact && content.staging.is_some()
                    || is_over(address.collection, bytes.max(carried / CARRIED_FACTOR)))
        };
        state
            .shards
            .values()
            .filter(|_| self.owner.is_some())
            .filter(is_due)
            .map(|writes| writes.address)
            .collect()
    }

    /// The memory of what is kept for a shard.
    pub fn kept_bytes(&self, shard: ShardId) -> usize {
        let state = self.state.lock();
        state.shards.get(&shard).map_or(0, |writes| writes.content.memory_bytes()) + state.reply_bytes()
    }

    /// What a shard must stage, and what that follows. Fails as stale if the router has not sent all changes: it repeats the
    /// statement with all.
    pub fn unstaged(&self, shard: ShardId) -> Result<(PieceTarget, Vec<Item>)> {
        let Buffered { shards, reply, numbers, .. } = &mut *self.state.lock();
        let Some(ShardWrites { content, .. }) = shards.get(&shard) else {
            return Ok((PieceTarget::New, Vec::new()));
        };
        let mut events = content.events.clone();
        if let Some(Reply { large: Some(large), events: own, .. }) = reply.as_deref() {
            if large.is_partial {
                return Err(Error::new(
                    Code::STALE_CONFIG,
                    "a large statement needs all writes of its transaction",
                ));
            }
            for (statement, event) in own {
                events.push((
                    numbers.next(*statement, Some(large.lane)).ok_or_else(too_many_events)?,
                    event.clone(),
                ));
            }
        }
        let changes = content.changes.iter().filter(|(key, _)| key.first() != Some(&TAG_META));
        let mut items = Vec::from_iter(changes.map(|(key, value)| Item::Change(key.clone(), value.clone())));
        items.extend(events.into_iter().filter_map(|(number, event)| match event {
            PendingEvent::Made(event) => Some(Item::Event(number, event)),
            // Only ordered inserts have these, and they are never staged.
            PendingEvent::Insert(_) => None,
        }));
        Ok((content.staging.clone().map_or(PieceTarget::New, PieceTarget::After), items))
    }

    /// Notes that a shard has staged all that [`WriteBuffer::unstaged`] has returned.
    pub fn set_staged(&self, shard: ShardAddress, staging: Staging) {
        let mut state = self.state.lock();
        if let Some(reply) = &mut state.reply {
            reply.keys.retain(|key| key.first() == Some(&TAG_META));
            (reply.events, reply.event_bytes, reply.has_staged) = (Vec::new(), 0, true);
        }
        state.replace_by(shard, staging, true);
    }

    /// Notes that a collection was created after the transaction's snapshot.
    pub fn add_new(&self, collection: CollectionId) {
        self.state.lock().new.insert(collection);
    }

    /// Whether a collection was created after the transaction's snapshot, so that it was empty then.
    pub fn is_new(&self, collection: CollectionId) -> bool {
        let state = self.state.lock();
        state.is_new_here || state.new.contains(&collection)
    }

    /// What was written for these keys of global unique indexes in the shards of a collection, except in one.
    pub fn unique_entries(
        &self,
        record: &CollectionRecord,
        except: ShardId,
        keys: &[Bytes],
    ) -> Vec<UniqueEntries> {
        self.state.lock().unique_entries((record.id, except), keys, None)
    }

    /// What an operation on another node needs of what was written to a shard.
    pub fn message_for(&self, record: &CollectionRecord, shard: ShardId, mut needed: Needed) -> Written {
        let has_events = needed.events;
        let events = has_events.then(|| self.events_for(record, shard)).flatten();
        let state = &mut *self.state.lock();
        let version = needed.is_cached.then(|| state.version());
        let (caching, changed) =
            version.and_then(|version| state.primaries.lock().history.update_for(shard, version)).unzip();
        let changed = changed.flatten();
        needed.documents.take_if(|_| state.sends_all || caching.is_some());
        let prefixes = if needed.unique || caching.is_some() { global_prefixes(record) } else { Vec::new() };
        let mut written = Written {
            is_new: state.new.contains(&record.id),
            unique: state.unique_entries((record.id, shard), &prefixes, changed.as_ref()),
            events,
            locking: state.locking,
            counting: state.counters.message_for(shard),
            caching,
            settled: Some(state.settled.clone()).filter(|settled| !settled.is_empty()),
            ..Written::default()
        };
        let (mut staging, mut is_partial) = (None, false);
        if let Some(ShardWrites { address, content, carried_bytes, .. }) = state.shards.get_mut(&shard) {
            let pair = |key: &Bytes| Some((key.clone(), content.changes.get(key)?.clone()));
            written.pairs = match &changed {
                Some(changed) => changed.get(&shard).into_iter().flatten().filter_map(pair).collect(),
                None => needed.pairs(record, &content.changes),
            };
            (written.shard, written.retried) =
                (Some(*address), state.retried.as_ref().map(|retried| retried.for_shard(shard)));
            staging.clone_from(&content.staging);
            is_partial = caching.is_none() && written.pairs.len() < content.changes.len();
            let bytes = |(key, value): &(Bytes, Option<Bytes>)| {
                KEY_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len)
            };
            *carried_bytes += written.pairs.iter().map(bytes).sum::<usize>();
        }
        written.large = self.owner.map(|owner| {
            let shards = &record.shard_map.shards;
            let position = shards.iter().position(|placement| placement.shard == shard).unwrap_or_default();
            let lane = Lane { first: position as u32, step: shards.len() as u32 };
            Box::new(Large { owner, staging, is_partial, has_events, slot: state.numbers.first_slot, lane })
        });
        written
    }

    /// What was written since the buffer was received. Offers what was received to a `cache`, which returns whether it keeps that.
    pub fn take_reply(&self, cache: impl FnOnce(CachedWrites) -> bool) -> Option<Written> {
        let state = &mut *self.state.lock();
        let Reply { keys, events, large, has_staged, caching, closed, .. } = *state.reply.take()?;
        let mut written = Written { closed, counting: state.counters.take_reply(), ..Written::default() };
        if let Some(ShardWrites { address, content, .. }) =
            state.shards.values().next().filter(|_| has_staged || !keys.is_empty())
        {
            let change = |key: Bytes| content.changes.get(&key).cloned().map(|value| (key, value));
            let staged = |large: Box<Large>| Large {
                staging: content.staging.clone(),
                slot: state.numbers.next_slot,
                ..*large
            };
            (written.shard, written.pairs) = (Some(*address), keys.into_iter().filter_map(change).collect());
            written.events =
                (!events.is_empty()).then_some(TransactionEvents { events, ..Default::default() });
            written.large = large.filter(|_| has_staged).map(staged).map(Box::new);
            written.moved = std::mem::take(&mut state.moved);
        }
        if let Some(Caching { version, .. }) = caching.filter(|_| !has_staged) {
            state.shards.values_mut().for_each(|writes| writes.roll_back(AS_RECEIVED));
            let content = state.shards.pop_first().map(|(_, writes)| writes.content).unwrap_or_default();
            let (unique, memory) = (std::mem::take(&mut state.unique), std::mem::take(&mut state.memory));
            let fits = memory.set(base::memory::FREE_BYTES + content.memory_bytes() + unique.bytes).is_ok();
            written.caching =
                caching.filter(|_| fits && cache(CachedWrites { version, content, unique, memory }));
        }
        (written != Written::default()).then_some(written)
    }

    /// Adds what an operation on this shard has written on another node.
    pub fn add_reply(&self, asked: ShardId, written: Written) -> Result<()> {
        if let Some(cached) = written.caching {
            self.state.lock().primaries.lock().history.note_cached(asked, cached.version);
        }
        written.closed.inspect(|index| self.note_closed(asked, *index));
        let Written { shard: Some(shard), pairs, moved, events, large, counting, .. } = written else {
            return Ok(());
        };
        counting
            .into_iter()
            .flat_map(|own| own.counters)
            .for_each(|counter| self.add_counter(shard.shard, counter));
        if let Some(Large { staging: Some(staging), has_events, slot, .. }) = large.map(|large| *large) {
            let mut state = self.state.lock();
            state.numbers.next_slot = state.numbers.next_slot.max(slot);
            state.replace_by(shard, staging, has_events);
        }
        self.add_moved(moved);
        self.add(shard, pairs)?;
        self.add_events(shard.shard, events.map(|made| made.events).unwrap_or_default())
    }

    /// Adds documents that a statement has removed from their shard, because they belong to others now.
    pub fn add_moved(&self, documents: Vec<DocBuf>) {
        self.state.lock().moved.extend(documents);
    }

    /// The documents that the coordinator must insert where they belong now.
    pub fn take_moved(&self) -> Vec<DocBuf> {
        let mut state = self.state.lock();
        if !state.moved.is_empty() {
            // Their inserts follow their deletes.
            state.numbers.begin_command();
        }
        std::mem::take(&mut state.moved)
    }

    /// Adds the events of statements whose changes in a shard were added, each with the id of its statement.
    pub fn add_events(&self, shard: ShardId, events: Vec<(u64, PendingEvent)>) -> Result<()> {
        let state = &mut *self.state.lock();
        let Some(writes) =
            state.shards.get_mut(&shard).filter(|_| !events.is_empty() && !state.has_lost_events)
        else {
            return Ok(());
        };
        if let Some(reply) = &mut state.reply {
            reply.event_bytes += events.iter().map(|(_, event)| event.size_bytes()).sum::<usize>();
            reply.events.extend(events);
            if self.owner.is_none() && reply.event_bytes > REPLY_EVENT_BYTES_MAX {
                return Err(too_many_events());
            }
            return state.memory.set(state.memory_bytes());
        }
        for (statement, event) in events {
            match state.numbers.next(statement, None) {
                Some(number) => writes.add_event(state.savepoint, number, event),
                None if self.owner.is_some() => return Err(too_many_events()),
                None => state.has_lost_events = true,
            }
        }
        if self.owner.is_none()
            && (state.has_lost_events || state.sum(|content| content.event_bytes) > EVENT_BYTES_MAX)
        {
            state.has_lost_events = true;
            state.shards.values_mut().for_each(|writes| writes.content.clear_events());
        }
        state.memory.set(state.memory_bytes())
    }

    /// The events for the commit in a shard. `None` if the collection has never had a log.
    pub fn events_for(&self, record: &CollectionRecord, shard: ShardId) -> Option<TransactionEvents> {
        let events = self.state.lock().shards.get(&shard).map(|writes| writes.content.events.clone());
        let events =
            TransactionEvents { transaction: self.shown, events: events.unwrap_or_default(), stamp: None };
        (!record.log.switch.is_unused() || !events.events.is_empty()).then_some(events)
    }

    /// Says which command the transaction executes.
    pub fn set_retried(&self, retried: Retried) {
        self.state.lock().retried = Some(retried);
    }

    /// What a shard records of the command that the transaction executes.
    pub fn retried(&self, shard: ShardId) -> Option<Retried> {
        self.state.lock().retried.as_ref().map(|retried| retried.for_shard(shard))
    }

    /// Adds the changes of a statement. Fails with `TransactionTooLarge` (257) if they are too many, and cannot be staged.
    pub fn add_batch(&self, shard: ShardAddress, batch: KvBatch) -> Result<()> {
        self.add(shard, batch.ops.into_iter().map(|op| (op.key().clone(), op.value().cloned())).collect())
    }

    fn add(&self, shard: ShardAddress, pairs: Pairs) -> Result<()> {
        if pairs.is_empty() {
            return Ok(());
        }
        let state = &mut *self.state.lock();
        let added: usize =
            pairs.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum();
        state.memory.grow(added + pairs.len() * KEY_OVERHEAD_BYTES)?;
        state.is_copy_reserved = false;
        if let Some(reply) = &mut state.reply {
            reply.keys.extend(pairs.iter().map(|(key, _)| key.clone()));
        }
        {
            let history = &mut state.primaries.lock().history;
            pairs.iter().for_each(|(key, _)| history.add(shard.shard, key));
            history.limit(state.sum(shard::Content::memory_bytes) + added + pairs.len() * KEY_OVERHEAD_BYTES);
        }
        let savepoint = state.savepoint;
        if state.counters.are_allowed && state.reply.is_none() && withdraws_entry(state, shard.shard, &pairs)
        {
            // No commit checks a unique key that has existed only between two statements.
            state.counters.are_allowed = false;
        }
        let writes = state.writes_mut(shard);
        let replaced: usize = pairs.into_iter().map(|(key, value)| writes.add(savepoint, key, value)).sum();
        if state.cursor_bytes > 0 {
            state.cursor_bytes += replaced;
        }
        state.memory.set_allocated(state.memory_bytes());
        match self.owner {
            Some(_) => Ok(()),
            None => check_size(
                state.sum(|content| content.keys),
                state.sum(|content| content.size.bytes as usize),
            ),
        }
    }
}

/// Whether these changes remove an index entry that the transaction has added.
fn withdraws_entry(state: &Buffered, shard: ShardId, pairs: &Pairs) -> bool {
    let Some(ShardWrites { content, .. }) = state.shards.get(&shard) else { return false };
    let mut removed = pairs.iter().filter(|(key, value)| value.is_none() && key.first() == Some(&TAG_INDEX));
    removed.any(|(key, _)| content.changes.get(key).is_some_and(Option::is_some))
}

fn too_many_events() -> Error {
    let message =
        "One command of a transaction has more change events than the transaction can keep. Divide it.";
    Error::new(Code::TRANSACTION_TOO_LARGE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(buffer: &WriteBuffer, shard: u64, key: &'static str, value: Option<&'static str>) {
        let shard = ShardAddress {
            collection: CollectionId(1),
            hashes: document::HashRange::WHOLE,
            shard: ShardId(shard),
        };
        buffer.add(shard, vec![(key.into(), value.map(Bytes::from))]).expect("a small write");
    }

    #[test]
    fn a_replaced_value_takes_no_memory_unless_a_cursor_may_have_it() {
        let buffer = WriteBuffer::new(Reservation::default());
        let used_after_a_write = || {
            write(&buffer, 1, "key", Some("value"));
            buffer.state.lock().memory.used()
        };
        let alone = used_after_a_write();
        assert_eq!(used_after_a_write(), alone);
        let cursor = buffer.frozen();
        buffer.reserve_for_cursor().expect("little memory");
        buffer.note_statement();
        assert!(used_after_a_write() < used_after_a_write());
        drop(cursor);
        buffer.note_statement();
        assert_eq!(used_after_a_write(), alone);
    }

    #[test]
    fn a_rollback_restores_earlier_changes_and_forgets_shards_without_any() {
        let buffer = WriteBuffer::new(Reservation::default());
        write(&buffer, 1, "changed", Some("first"));
        write(&buffer, 1, "deleted", None);
        let state = || (buffer.shards(), buffer.changes_of(ShardId(1)), buffer.size());
        let (before, savepoint) = (state(), buffer.savepoint());
        write(&buffer, 1, "changed", Some("the second"));
        write(&buffer, 1, "changed", None);
        write(&buffer, 1, "deleted", Some("again"));
        write(&buffer, 2, "new", Some("value"));
        buffer.roll_back(savepoint);
        assert_eq!(state(), before);
    }
}
