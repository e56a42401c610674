//! Global unique indexes: those whose keys do not determine the shard (`docs/decisions/028-global-unique-indexes.md`).
//!
//! Each shard has the entries of its own documents, as for any index. A command that adds keys takes three steps:
//! 1. The leader evaluates it, discards the changes, and *reserves* the new keys in its memory.
//! 2. The caller asks the leaders of the other shards that may have these keys ([`KeyCheck`]). If one of them has reserved a key too, the
//!    older reservation wins: the check cancels a younger one, and must be repeated after an older one. This is wound-wait
//!    (Rosenkrantz, Stearns and Lewis, "System Level Concurrency Control for Distributed Database Systems", 1978).
//! 3. The leader evaluates the command again. It keeps the changes if it still has the reservation, and otherwise begins again.
//!
//! A command that makes a document a stray takes the same steps. In the second, the caller has its values noted (`placement_key`).
//!
//! Always holds: of two shards that add the same key, the one that has reserved it later meets the reservation, the lock or the
//! entry of the other. A new leader has no reservations.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use base::Timestamp;
use bytes::Bytes;
use document::DocBuf;
use minicbor::{Decode, Encode};
use storage::{Direction, Fault, KeyRange, KvBatch};

use super::ascending::AscendingLookup;
use super::locks::{Locks, busy};
use super::write::check_serves;
use super::{Evaluation, Reader, ShardCommand, ShardReply, Stop, WriteContext, split};
use crate::staged::{self, Layer};
use crate::state::ShardState;
use crate::{encoding, placement_key};

/// Keys that a command is about to add. The reservation ends when its last reference is dropped.
#[derive(Debug)]
pub struct KeyReservation {
    age: ReservationAge,
    /// The wall clock of the first evaluation.
    now: bson::DateTime,
    keys: BTreeSet<Bytes>,
    strays: BTreeSet<u64>,
}

/// Orders the reservations of different shards. The lower one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct ReservationAge {
    /// The time of the command's first evaluation.
    #[n(0)]
    pub time: Timestamp,
    /// The first hash of its shard.
    #[n(1)]
    pub hash: u64,
}

/// A command whose new keys are reserved.
#[derive(Clone, Debug)]
pub struct ReservedCommand {
    /// The command.
    pub command: ShardCommand,
    /// Its keys.
    pub reservation: Arc<KeyReservation>,
    /// Those of them that other shards have. The caller must ask them before it sends the command again.
    pub taken: BTreeSet<Bytes>,
}

/// Asks a shard which of these keys it has. Fails with `LockBusy` (46) if a write is under way that decides this.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct KeyCheck {
    /// The age of the reservation that asks.
    #[n(0)]
    pub age: ReservationAge,
    /// The keys: the prefix of an index, and the encoded fields.
    #[cbor(n(1), encode_with = "base::cbor::bytes::encode", decode_with = "crate::cbor::decode_index_keys")]
    pub keys: Vec<Bytes>,
    /// Entries of this shard that do not count, because the transaction that asks removes them. Sorted.
    #[cbor(n(2), encode_with = "base::cbor::bytes::encode", decode_with = "crate::cbor::decode_index_keys")]
    pub removed: Vec<Bytes>,
    /// What that transaction has staged in this shard.
    #[n(3)]
    pub staged: Option<Layer>,
    /// Always true. Without it, a node of the last release forgets its tables of the key directory.
    #[n(4)]
    pub is_registered: Option<bool>,
}

impl PartialEq for ReservedCommand {
    /// A reservation belongs to one command.
    fn eq(&self, other: &ReservedCommand) -> bool {
        Arc::ptr_eq(&self.reservation, &other.reservation) && self.taken == other.taken
    }
}

impl KeyReservation {
    /// The reserved keys.
    pub fn keys(&self) -> &BTreeSet<Bytes> {
        &self.keys
    }

    /// The hashes of the values of a placement key that other shards must note.
    pub fn strays(&self) -> &BTreeSet<u64> {
        &self.strays
    }

    /// Its age.
    pub fn age(&self) -> ReservationAge {
        self.age
    }

    /// A context in which times and random numbers are those of the first evaluation, so that the keys are the same again.
    pub(super) fn context(&self, cx: &WriteContext) -> WriteContext {
        WriteContext { now: self.now, command_timestamp: self.age.time, ..cx.clone() }
    }
}

/// The keys that one evaluation adds to global unique indexes.
pub(super) struct NewKeys<'a> {
    reserved: Option<&'a ReservedCommand>,
    keys: RefCell<Vec<Bytes>>,
    strays: RefCell<BTreeSet<u64>>,
}

impl<'a> NewKeys<'a> {
    pub(super) fn new(reserved: Option<&'a ReservedCommand>) -> NewKeys<'a> {
        NewKeys { reserved, keys: RefCell::default(), strays: RefCell::default() }
    }

    /// Notes a key. Returns false if another shard is known to have it.
    pub(super) fn add(&self, key: Vec<u8>) -> bool {
        let is_free = self.reserved.is_none_or(|reserved| !reserved.taken.contains(key.as_slice()));
        self.keys.borrow_mut().push(key.into());
        is_free
    }

    /// Notes the values by which a new version of a document is a stray, unless the old one was a stray by them.
    pub(super) fn add_strays(&self, state: &ShardState, old: Option<&DocBuf>, new: &DocBuf) {
        let added = placement_key::new_values_outside(&state.shard_key, state.hash_range, old, new);
        if !added.is_empty() {
            self.strays.borrow_mut().extend(added);
        }
    }

    /// Whether the changes of this evaluation will be discarded, because it has a new key and no reservation.
    pub(super) fn only_reserves(&self) -> bool {
        self.reserved.is_none() && !self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.borrow().is_empty() && self.strays.borrow().is_empty()
    }
}

/// The reservations of a leader.
#[derive(Default)]
pub(super) struct Reservations(Vec<Weak<KeyReservation>>);

impl Reservations {
    pub(super) fn add(&mut self, reservation: &Arc<KeyReservation>) {
        self.0.retain(|known| known.strong_count() > 0);
        self.0.push(Arc::downgrade(reservation));
    }

    /// Ends the reservation of an evaluation. Returns whether it had all new keys, and nobody has cancelled it.
    pub(super) fn redeem(&mut self, new: &NewKeys<'_>) -> bool {
        let Some(ReservedCommand { reservation, .. }) = new.reserved else { return false };
        let own = self.0.extract_if(.., |known| known.as_ptr() == Arc::as_ptr(reservation)).count();
        own > 0
            && new.keys.borrow().iter().all(|key| reservation.keys.contains(key))
            && new.strays.borrow().is_subset(&reservation.strays)
    }

    /// Reserves the keys of an evaluation whose changes are discarded.
    pub(super) fn reserve(
        &mut self,
        state: &ShardState,
        cx: &WriteContext,
        command: &ShardCommand,
        new: NewKeys<'_>,
    ) -> ShardReply {
        let age = ReservationAge { time: cx.command_timestamp, hash: state.hash_range.first };
        let keys = new.keys.into_inner().into_iter().collect();
        let reservation =
            Arc::new(KeyReservation { age, now: cx.now, keys, strays: new.strays.into_inner() });
        self.add(&reservation);
        let command = command.clone();
        ShardReply::Reserved(Box::new(ReservedCommand { command, reservation, taken: BTreeSet::new() }))
    }

    /// Cancels the reservations of these keys. Fails if one of them is older than the check.
    fn yield_to(&mut self, check: &KeyCheck) -> base::Result<()> {
        let rival = |known: &Weak<KeyReservation>| {
            known.upgrade().filter(|known| check.keys.iter().any(|key| known.keys.contains(key)))
        };
        if self.0.iter().filter_map(rival).any(|rival| rival.age < check.age) {
            return Err(busy());
        }
        self.0.retain(|known| known.strong_count() > 0 && rival(known).is_none());
        Ok(())
    }
}

/// Answers a [`KeyCheck`].
pub(super) fn check(
    state: &ShardState,
    reservations: &mut Reservations,
    locks: &Locks,
    reader: &dyn Reader,
    check: &KeyCheck,
) -> Result<Evaluation, Fault> {
    let mut find = || -> Result<ShardReply, Stop> {
        check_serves(state)?;
        if check.staged.as_ref().is_some_and(|layer| state.area(layer).is_none()) {
            return Err(staged::discarded().into());
        }
        reservations.yield_to(check)?;
        let (mut taken, mut lookup) = (Vec::new(), lookup_for(reader, &check.keys));
        for key in &check.keys {
            if let Some(lookup) = &mut lookup
                && !lookup.has(key)?
            {
                locks.check_unique(reader, key)?;
            } else if is_taken(state, locks, reader, key, check)? {
                taken.push(key.clone());
            }
        }
        Ok(ShardReply::Taken(taken))
    };
    Ok(Evaluation::new(KvBatch::default(), split(find())?))
}

/// Adds the missing notes about the values of these hashes.
pub(super) fn note_strays(
    state: &ShardState,
    reader: &dyn Reader,
    hashes: &[u64],
) -> Result<Evaluation, Fault> {
    if let Err(error) = check_serves(state) {
        return Ok(Evaluation::refused(error));
    }
    Ok(Evaluation::new(placement_key::missing_notes(reader, hashes)?, Ok(ShardReply::Done)))
}

/// A lookup for these keys, if they are so many that one scan pays.
fn lookup_for<'r>(reader: &'r dyn Reader, keys: &[Bytes]) -> Option<AscendingLookup<'r>> {
    const KEYS_MIN: usize = 500;
    let last = keys.last().filter(|_| keys.len() >= KEYS_MIN && keys.is_sorted())?;
    Some(AscendingLookup::new(reader, last))
}

fn is_taken(
    state: &ShardState,
    locks: &Locks,
    reader: &dyn Reader,
    key: &Bytes,
    check: &KeyCheck,
) -> Result<bool, Stop> {
    locks.check_unique(reader, key)?;
    for pair in reader.scan(KeyRange::prefix(key.clone()), Direction::Forward) {
        let (entry, value) = pair?;
        let staged = check.staged.as_ref().map(|layer| layer.get(reader, &entry)).transpose()?.flatten();
        if check.removed.binary_search(&entry).is_err() && staged != Some(None) {
            // The owner may be about to lose the key.
            locks.check_unwritten(reader, &encoding::decode_index_entry(&entry, &value)?.document_key())?;
            // Entries of an index that is being dropped may be out of date.
            let mut maintained = state.indexes.iter().filter(|index| index.is_maintained());
            return Ok(maintained.any(|index| key.starts_with(&encoding::index_prefix(index.spec.id))));
        }
    }
    Ok(false)
}
