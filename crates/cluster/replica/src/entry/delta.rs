//! Large values as differences against stored ones (`docs/decisions/075-deltas-and-definitions.md`).
//!
//! While a leader evaluates the commands of an entry, it keeps the large values that they read ([`Bases`]). A new value that mostly
//! repeats these is written as a [`Delta`]: its own bytes, copies from the bases, and a checksum of the result. Each replica rebuilds
//! the value from its store when it applies the entry.
//!
//! Invariants: a base is the value of its key *before the entry*, so the deltas of an entry do not depend on each other. A rebuilt
//! value has passed its checksum. The bases of a delta, and the rebuilt values of an entry, have limited sizes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::matching::{self, Match, WindowIndex};
use super::{Reader, push_length, push_slice, structure};
use crate::damage::divergence;

/// A shorter value costs less to replicate than its base costs a follower to read.
pub(crate) const VALUE_BYTES_MIN: usize = 4096;
/// Most bytes of the bases of an entry.
const BASES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most bytes of the values that the deltas of an entry stand for.
pub(super) const REBUILT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How the value of a key takes part in deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeltaRole {
    /// It is always written whole.
    None,
    /// It may be a base, so all replicas must have the same bytes. It is itself rebuilt only from its previous version, so that
    /// the loss of one such value spoils no other.
    Original,
    /// It may contain versions of originals, and is rebuilt from any of them.
    Derived,
}

/// Returns the value that a key has before an entry.
pub type StoredValues<'a> = &'a dyn Fn(&[u8]) -> storage::Result<Option<Bytes>>;

/// The large originals that the commands of an entry have read.
#[derive(Debug)]
pub(crate) struct Bases {
    role: fn(&[u8]) -> DeltaRole,
    /// Most entries have none.
    list: RefCell<Option<Box<BaseList>>>,
}

#[derive(Debug, Default)]
struct BaseList {
    /// The position of each key in the lists.
    numbers: BTreeMap<Bytes, usize>,
    keys: Vec<Bytes>,
    values: Vec<Bytes>,
    bytes: usize,
    index: WindowIndex,
}

impl Bases {
    pub(super) fn new(role: fn(&[u8]) -> DeltaRole) -> Bases {
        Bases { role, list: RefCell::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.borrow().is_none()
    }

    /// Keeps the large value that a key has before the entry, if it can be a base.
    pub(crate) fn add(&self, key: &[u8], value: &Bytes) {
        if (self.role)(key) != DeltaRole::Original || value.len() > BASES_BYTES_MAX {
            return;
        }
        let mut list = self.list.borrow_mut();
        let list = list.get_or_insert_default();
        if list.bytes + value.len() <= BASES_BYTES_MAX && !list.numbers.contains_key(key) {
            let key = Bytes::copy_from_slice(key);
            list.numbers.insert(key.clone(), list.keys.len());
            list.keys.push(key);
            list.values.push(value.clone());
            list.bytes += value.len();
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.list.borrow().as_ref().and_then(|list| Some(list.values[*list.numbers.get(key)?].clone()))
    }

    /// The delta of a new value, if that has at most half of its size.
    pub(super) fn encode(&mut self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let BaseList { numbers, keys, values, index, .. } = self.list.get_mut().as_deref_mut()?;
        let (keys, matches) = match (self.role)(key) {
            DeltaRole::None => return None,
            DeltaRole::Original => {
                let own = *numbers.get(key)?;
                (&keys[own..=own], matching::find(value, &values[own..=own], &mut WindowIndex::default()))
            }
            DeltaRole::Derived => (&keys[..], matching::find(value, values, index)),
        };
        let (copied, half) = (matches.iter().map(|found| found.length).sum::<usize>(), value.len() / 2);
        (copied >= half).then(|| write(value, keys, &matches)).filter(|delta| delta.len() <= half)
    }
}

/// The length and the checksum of the value, the keys of the bases that it uses, and then own bytes and copies in turns.
fn write(value: &[u8], keys: &[Bytes], matches: &[Match]) -> Vec<u8> {
    let mut used = Vec::from_iter(matches.iter().map(|found| found.base));
    used.sort_unstable();
    used.dedup();
    let mut out = Vec::with_capacity(128);
    push_length(&mut out, value.len());
    out.extend_from_slice(&crc32fast::hash(value).to_le_bytes());
    push_length(&mut out, used.len());
    used.iter().for_each(|base| push_slice(&mut out, &keys[*base]));
    let mut written = 0;
    for found in matches {
        push_slice(&mut out, &value[written..found.at]);
        for number in [used.partition_point(|base| *base < found.base), found.from, found.length] {
            push_length(&mut out, number);
        }
        written = found.end();
    }
    push_slice(&mut out, &value[written..]);
    out
}

/// A new value, as a difference against values that the store has before the entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    length: usize,
    checksum: u32,
    pub(crate) bases: Vec<Bytes>,
    pieces: Bytes,
}

enum Piece<'a> {
    Own(&'a [u8]),
    Copied(Match),
}

impl Delta {
    /// Reads a delta, and checks all that does not depend on its bases. `bytes_left` is what the entry's deltas may still stand for.
    pub(super) fn read(data: &Bytes, bytes_left: &mut usize) -> storage::Result<Delta> {
        let mut reader = Reader { data, at: 0, end: data.len() };
        let length = reader.length()?;
        *bytes_left = bytes_left.checked_sub(length).ok_or_else(structure)?;
        let checksum = u32::from_le_bytes([reader.byte()?, reader.byte()?, reader.byte()?, reader.byte()?]);
        let count = reader.length()?;
        if length < VALUE_BYTES_MIN || count > BASES_BYTES_MAX / VALUE_BYTES_MIN {
            return Err(structure());
        }
        let bases = (0..count).map(|_| reader.slice()).collect::<storage::Result<_>>()?;
        let delta = Delta { length, checksum, bases, pieces: data.slice(reader.at..) };
        delta.for_each_piece(&mut |_| Ok(()))?;
        Ok(delta)
    }

    fn for_each_piece(&self, visit: &mut dyn FnMut(Piece<'_>) -> storage::Result<()>) -> storage::Result<()> {
        let (mut reader, mut at) = (Reader { data: &self.pieces, at: 0, end: self.pieces.len() }, 0);
        loop {
            let own = self.pieces.get(reader.range()?).ok_or_else(structure)?;
            at += own.len();
            visit(Piece::Own(own))?;
            if reader.at == reader.end {
                return if at == self.length { Ok(()) } else { Err(structure()) };
            }
            let copied =
                Match { at, base: reader.length()?, from: reader.length()?, length: reader.length()? };
            at = copied.end();
            if copied.base >= self.bases.len() || at > self.length {
                return Err(structure());
            }
            visit(Piece::Copied(copied))?;
        }
    }

    /// The value. Faults if the stored values are not those that the leader had.
    pub fn rebuild(&self, stored: StoredValues<'_>) -> storage::Result<Bytes> {
        let mismatch = || divergence("a stored value differs from the one that the primary has changed");
        let (mut bases, mut bytes_left) = (Vec::with_capacity(self.bases.len()), BASES_BYTES_MAX);
        for key in &self.bases {
            let base = stored(key)?.ok_or_else(mismatch)?;
            bytes_left = bytes_left.checked_sub(base.len()).ok_or_else(mismatch)?;
            bases.push(base);
        }
        let mut value = Vec::with_capacity(self.length);
        self.for_each_piece(&mut |piece| {
            value.extend_from_slice(match piece {
                Piece::Own(bytes) => bytes,
                Piece::Copied(Match { base, from, length, .. }) => {
                    bases.get(base).and_then(|base| base.get(from..)?.get(..length)).ok_or_else(mismatch)?
                }
            });
            Ok(())
        })?;
        if crc32fast::hash(&value) == self.checksum { Ok(value.into()) } else { Err(mismatch()) }
    }
}

#[cfg(test)]
mod tests {
    use base::Timestamp;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use storage::{KeyRange, KvBatch};

    use super::super::{
        EntryBuilder, SENDABLE_BYTES_MAX, WITH_DELTAS, compress, decode, expanded_bytes, seal,
    };
    use super::*;

    fn noise(seed: u64, bytes: usize) -> Vec<u8> {
        let word =
            |number: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&number.to_le_bytes(), seed).to_le_bytes();
        (0..).flat_map(word).take(bytes).collect()
    }

    /// Records that differ only in their numbers.
    fn records(padding: usize, bytes: usize) -> Vec<u8> {
        (0..).flat_map(|n| format!("{n}: {}", "x".repeat(padding)).into_bytes()).take(bytes).collect()
    }

    /// The entry of a command that has read `old` under the key `d`.
    fn encode(old: &Bytes, batches: &[&KvBatch]) -> Vec<u8> {
        let role = |key: &[u8]| if key == b"e" { DeltaRole::Derived } else { DeltaRole::Original };
        let mut builder = EntryBuilder::quoting(|key| key == b"e");
        builder.allow_deltas(role);
        builder.bases().add(b"d", old);
        batches.iter().for_each(|batch| builder.push(batch));
        builder.finish(Timestamp::default())
    }

    fn rebuilt(old: &Bytes, data: Vec<u8>) -> storage::Result<KvBatch> {
        decode(&data.into())?.into_batch(&|key| Ok((key == b"d").then(|| old.clone())))
    }

    fn put(key: &'static str, value: &[u8]) -> KvBatch {
        let mut batch = KvBatch::default();
        batch.put(key, value.to_vec());
        batch
    }

    /// The size of the entry of a change whose event has both versions.
    fn round_trip(old: &[u8], new: &[u8]) -> usize {
        let (event, old) = ([b"event", new, b"before", old].concat(), Bytes::copy_from_slice(old));
        let data = encode(&old, &[&put("d", new), &put("e", &event)]);
        let (bytes, expanded) = (data.len(), expanded_bytes(&data));
        let batch = rebuilt(&old, data).expect("the base is right");
        assert!(batch.last_write(b"d").flatten().is_some_and(|value| value == new));
        assert!(batch.last_write(b"e").flatten().is_some_and(|value| *value == event));
        assert!(batch.size_bytes() <= expanded);
        bytes
    }

    #[test]
    fn a_change_takes_about_its_own_size_whatever_the_value_repeats() {
        let size = 200_000;
        let values =
            [noise(1, size), vec![b'x'; size], records(3, size), records(90, size), records(1_000, size)];
        for (kind, old) in values.iter().enumerate() {
            for (removed, added) in [(4, 4), (0, 3), (50, 0), (10, 300), (5_000, 0), (0, 9_000)] {
                let mut new = old.clone();
                for at in [190_000, 100_000, 30] {
                    new.splice(at..at + removed, noise(at as u64, added));
                }
                let bytes = round_trip(old, &new);
                assert!(
                    bytes < 6 * added + 600,
                    "{bytes} bytes for {added} instead of {removed} in value {kind}"
                );
            }
        }
    }

    #[test]
    fn another_base_or_none_is_a_fault() {
        let old = noise(1, 5_000);
        let data = encode(&old.clone().into(), &[&put("d", &[&old[..], b"more"].concat())]);
        assert!(rebuilt(&[&old[..4_000], b"?", &old[4_001..]].concat().into(), data.clone()).is_err());
        assert!(rebuilt(&old[..4_999].to_vec().into(), data.clone()).is_err());
        assert!(decode(&data.into()).expect("intact").into_batch(&|_| Ok(None)).is_err());
    }

    #[test]
    fn the_last_change_of_a_key_wins_whatever_its_form() {
        let (old, mut deleted, mut cleared) =
            (Bytes::from(noise(1, 5_000)), KvBatch::default(), KvBatch::default());
        deleted.delete("d");
        cleared.delete_range(KeyRange::prefix("d"));
        let changes = [put("d", &old[1..]), put("d", &old[2..]), put("d", b"small"), deleted, cleared];
        for (first, last) in changes.iter().flat_map(|first| changes.iter().map(move |last| (first, last))) {
            let batch = rebuilt(&old, encode(&old, &[first, last])).expect("the base is right");
            assert_eq!(batch.last_write(b"d"), last.last_write(b"d"));
        }
    }

    #[test]
    fn an_entry_that_is_too_large_to_send_can_be_compressed_despite_a_delta() {
        let old = Bytes::from(noise(1, 5_000));
        let data = encode(&old, &[&put("d", &old[1..]), &put("i", &vec![0; SENDABLE_BYTES_MAX])]);
        let batch = rebuilt(&old, compress(&data).expect("zeros shrink")).expect("intact");
        assert_eq!(batch.last_write(b"d"), Some(Some(&old.slice(1..))));
    }

    proptest! {
        #[test]
        fn any_edits_read_back(
            padding in prop::option::of(0..600_usize),
            edits in prop::collection::vec((any::<Index>(), 0..900_usize, 0..900_usize), 0..12),
            rotation: Option<Index>,
        ) {
            let old = padding.map_or_else(|| noise(0, 10_000), |padding| records(padding, 10_000));
            let mut new = old.clone();
            new.rotate_left(rotation.map_or(0, |at| at.index(old.len())));
            for (at, removed, added) in edits {
                let at = at.index(new.len());
                new.splice(at..new.len().min(at + removed), noise(1 + at as u64, added));
            }
            round_trip(&old, &new);
        }

        #[test]
        fn no_entry_with_a_valid_checksum_grows_beyond_what_it_declares(changes: [(Index, u8); 2]) {
            let old = Bytes::from(records(90, 5_000));
            let mut data = encode(&old, &[&put("d", &[&old[..], b"and", &old[..]].concat())]);
            for (at, byte) in changes {
                *at.get_mut(&mut data) = byte;
            }
            let data = seal(data, WITH_DELTAS, Timestamp::default());
            let bytes_max = data.len() + expanded_bytes(&data);
            prop_assert!(bytes_max <= 3 * data.len() + REBUILT_BYTES_MAX);
            prop_assert!(rebuilt(&old, data).map_or(0, |batch| batch.size_bytes()) <= bytes_max);
        }
    }
}
