//! What a large transaction keeps in a shard: its *area* (`docs/decisions/051-large-transactions.md`).
//!
//! An area has the changed documents and index entries under their own keys, behind a prefix, and the events. They arrive in numbered
//! *pieces*, one for each entry. A piece counts only for a reader that names it ([`Layer`]), and the router names those whose statements
//! it has an answer to. So a lost, repeated or late statement has no effect, and a cursor keeps the state with which it began. A version
//! that a later piece displaces is kept under the number of its own piece.
//!
//! Always holds: nobody but its transaction reads an area before it is committed. From then on, all reads see it on top of the shard
//! ([`with_committed`]), until it is copied there.

use std::sync::Arc;

use base::limits::{TRANSACTION_DOCUMENT_BYTES_MAX, TRANSACTION_DOCUMENTS_MAX, TRANSACTION_STAGED_BYTES_MAX};
use base::{Code, Error, LogIndex, NodeId, ShardId, Timestamp};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::{Direction, KeyRange, Result, Scan, View};

use crate::encoding::{self, TAG_DOCUMENT, TAG_STAGED};
use crate::layered::{ChangeScan, merge};
use crate::reader::Reader;
use crate::transaction_id::TransactionId;

/// Bytes of the tag, the number of the area and the [`Part`].
const PREFIX_BYTES: usize = 10;
/// The longest key that can be staged. A displaced version has the number of its piece too.
pub(crate) const KEY_BYTES_MAX: usize = storage::KEY_BYTES_MAX - PREFIX_BYTES - size_of::<u32>();

/// The transaction of an area or a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct Owner {
    /// The transaction.
    #[n(0)]
    pub id: TransactionId,
    /// The time of its snapshot.
    #[n(1)]
    pub since: Timestamp,
    /// The node of its router.
    #[n(2)]
    pub router: NodeId,
}

/// How much a transaction has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Size {
    /// Documents that it has inserted, changed or deleted.
    #[n(0)]
    pub documents: u64,
    /// The BSON of their last versions.
    #[n(1)]
    pub document_bytes: u64,
    /// All keys, values and events.
    #[n(2)]
    pub bytes: u64,
}

impl Size {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Size) -> Size {
        Size {
            documents: self.documents.saturating_add(other.documents),
            document_bytes: self.document_bytes.saturating_add(other.document_bytes),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    /// Fails with `TransactionTooLarge` (257) if a transaction cannot write this much.
    pub fn check(self) -> base::Result<()> {
        let limit = if self.documents > TRANSACTION_DOCUMENTS_MAX {
            "a million documents".to_owned()
        } else if self.document_bytes > TRANSACTION_DOCUMENT_BYTES_MAX {
            format!("{} MiB of documents", TRANSACTION_DOCUMENT_BYTES_MAX >> 20)
        } else if self.bytes > TRANSACTION_STAGED_BYTES_MAX {
            format!(
                "{} GiB with its index entries, change events and earlier versions",
                TRANSACTION_STAGED_BYTES_MAX >> 30
            )
        } else {
            return Ok(());
        };
        Err(Error::new(
            Code::TRANSACTION_TOO_LARGE,
            format!("A transaction can write at most {limit}. Divide it."),
        ))
    }
}

/// Some pieces of an area.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Layer {
    /// The number of the area.
    #[n(0)]
    pub area: u64,
    /// The first and the last number of each run of pieces.
    #[n(1)]
    pub pieces: Vec<(u32, u32)>,
}

/// What a router knows of an area.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Staging {
    /// The pieces that count.
    #[n(0)]
    pub layer: Layer,
    /// What they contain.
    #[n(1)]
    pub size: Size,
    /// Whether they have an event.
    #[n(2)]
    pub has_events: bool,
}

/// An area, in the state of its shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Area {
    /// Its number, and from the lock on the pieces that count.
    #[n(0)]
    pub layer: Layer,
    /// Its transaction.
    #[n(1)]
    pub owner: Owner,
    /// What happens to it.
    #[n(2)]
    pub phase: Phase,
    /// The number of its last piece.
    #[n(3)]
    pub(crate) last_piece: u32,
    /// Once it is prepared: what its commit adds to the number of documents and to their bytes.
    #[n(4)]
    pub(crate) counted: (i64, i64),
    /// The transaction as its events show it.
    #[n(5)]
    pub(crate) shown: Option<TransactionId>,
    /// If it has no events: the number of documents of which one was derived.
    #[n(6)]
    pub(crate) derived: Option<u32>,
    /// The key at which the work of its phase continues. Empty at first.
    #[cbor(n(7), with = "base::cbor::bytes")]
    pub(crate) rest: Bytes,
}

/// The phases of an area, in their order. That of an aborted transaction goes to the last one at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub enum Phase {
    /// Statements add pieces. Nobody else is affected.
    #[n(0)]
    Open,
    /// Nobody else can write its documents and unique keys, while they are verified.
    #[n(1)]
    Locked,
    /// It waits for the decision, like any prepared transaction.
    #[n(2)]
    Prepared,
    /// It was committed at this time by this shard, and its events are copied to the change log.
    #[n(3)]
    Logging(#[n(0)] Timestamp, #[n(1)] ShardId),
    /// It was committed at this time, and its documents and index entries are copied to their keys.
    #[n(4)]
    Copying(#[n(0)] Timestamp),
    /// Its keys are deleted.
    #[n(5)]
    Discarded,
}

impl Area {
    /// Whether its shard may abort the transaction without asking the anchor.
    pub fn is_unprepared(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Locked)
    }

    /// Whether it keeps others from writing.
    pub fn is_locking(&self) -> bool {
        !matches!(self.phase, Phase::Open | Phase::Discarded)
    }

    /// The time of its commit, as long as it is not copied completely.
    pub fn committed(&self) -> Option<Timestamp> {
        match self.phase {
            Phase::Logging(time, _) | Phase::Copying(time) => Some(time),
            _ => None,
        }
    }

    /// The time of its commit, as long as the change log lacks some of its events.
    pub fn unlogged(&self) -> Option<Timestamp> {
        self.committed().filter(|_| matches!(self.phase, Phase::Logging(..)))
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        (self.phase, self.rest) = (phase, Bytes::new());
    }
}

/// The error of a transaction whose area was discarded.
pub fn discarded() -> Error {
    let message = "The transaction was aborted, and a shard has discarded its writes. Try again.";
    Error::new(Code::NO_SUCH_TRANSACTION, message)
}

/// The kinds of keys in an area.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    /// By the changed key: its newest [`Version`].
    Changes = 0,
    /// By its number and its piece: an event.
    Events = 1,
    /// By its piece and the changed key: an older [`Version`].
    Displaced = 2,
}

/// What one piece has done to a key.
pub(crate) struct Version {
    pub(crate) piece: u32,
    /// The piece of the version that it has displaced. Zero if there was none.
    pub(crate) previous: u32,
    /// `None` if the key is deleted.
    pub(crate) value: Option<Bytes>,
}

impl Version {
    pub(crate) fn encode(&self) -> Bytes {
        let value = self.value.as_deref().unwrap_or_default();
        encoding::encode_record(&[&self.piece.to_le_bytes(), &self.previous.to_le_bytes(), value].concat())
    }

    pub(crate) fn decode(key: &[u8], stored: &Bytes) -> Result<Version> {
        let &[a, b, c, d, e, f, g, h, ref value @ ..] = encoding::decode_record(key, stored)? else {
            return Err(encoding::damaged(key, "is too short for a staged change"));
        };
        Ok(Version {
            piece: u32::from_le_bytes([a, b, c, d]),
            previous: u32::from_le_bytes([e, f, g, h]),
            // Stored values are never empty.
            value: (!value.is_empty()).then(|| stored.slice_ref(value)),
        })
    }
}

impl Layer {
    pub(crate) fn has(&self, piece: u32) -> bool {
        self.pieces.iter().any(|(first, last)| (*first..=*last).contains(&piece))
    }

    pub(crate) fn add(&mut self, piece: u32) {
        match self.pieces.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(piece) => *last = piece,
            _ => self.pieces.push((piece, piece)),
        }
    }

    /// All keys of the area.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix([&[TAG_STAGED][..], &self.area.to_be_bytes()].concat())
    }

    pub(crate) fn key(&self, part: Part, rest: &[u8]) -> Vec<u8> {
        [&[TAG_STAGED][..], &self.area.to_be_bytes(), &[part as u8], rest].concat()
    }

    pub(crate) fn displaced_key(&self, piece: u32, key: &[u8]) -> Vec<u8> {
        self.key(Part::Displaced, &[&piece.to_be_bytes(), key].concat())
    }

    pub(crate) fn event_key(&self, number: u64, piece: u32) -> Vec<u8> {
        self.key(Part::Events, &[&number.to_be_bytes()[..], &piece.to_be_bytes()].concat())
    }

    /// The number of the event with this key, if its piece counts.
    pub(crate) fn event_number(&self, key: &[u8]) -> Option<u64> {
        let (number, piece) = key.get(PREFIX_BYTES..)?.split_first_chunk()?;
        self.has(u32::from_be_bytes(piece.try_into().ok()?)).then(|| u64::from_be_bytes(*number))
    }

    /// Where the changes of a range of keys are.
    pub(crate) fn range_of(&self, range: &KeyRange) -> KeyRange {
        let end = range
            .end
            .as_ref()
            .map_or_else(|| self.key(Part::Events, &[]), |end| self.key(Part::Changes, end));
        KeyRange::new(self.key(Part::Changes, &range.start), end)
    }

    /// The new value of a key, which is `None` if it is deleted. `None` if these pieces do not change it.
    pub fn get(&self, reader: &dyn Reader, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        let Some(newest) = reader.get(&self.key(Part::Changes, key))? else { return Ok(None) };
        self.find(reader, key, Version::decode(key, &newest)?)
    }

    /// The same, from the newest version of the key.
    pub(crate) fn find(
        &self,
        reader: &dyn Reader,
        key: &[u8],
        mut version: Version,
    ) -> Result<Option<Option<Bytes>>> {
        while !self.has(version.piece) {
            if version.previous == 0 {
                return Ok(None);
            }
            let displaced = self.displaced_key(version.previous, key);
            let stored = reader.get(&displaced)?.filter(|_| version.previous < version.piece);
            let stored = stored.ok_or_else(|| encoding::damaged(&displaced, "is missing"))?;
            version = Version::decode(&displaced, &stored)?;
        }
        Ok(Some(version.value))
    }

    /// The changed key and its new value, for a pair of [`Layer::range_of`]. `None` if these pieces do not change it.
    pub(crate) fn change(
        &self,
        reader: &dyn Reader,
        (key, newest): (Bytes, Bytes),
    ) -> Result<Option<(Bytes, Option<Bytes>)>> {
        let changed = key.slice(PREFIX_BYTES.min(key.len())..);
        let found = self.find(reader, &changed, Version::decode(&key, &newest)?)?;
        Ok(found.map(|value| (changed, value)))
    }

    /// The changes of a range of keys. `view` has the area.
    pub(crate) fn scan(&self, view: &Arc<dyn View>, range: &KeyRange, direction: Direction) -> ChangeScan {
        let pairs = View::scan(view.as_ref(), self.range_of(range), direction);
        let (layer, view) = (self.clone(), Arc::clone(view));
        Box::new(pairs.filter_map(move |pair| pair.and_then(|pair| layer.change(&view, pair)).transpose()))
    }

    /// Lays these pieces over a view. `store` has the area. The documents get the time of the `commit`, if there is one.
    pub fn over(
        &self,
        below: Arc<dyn View>,
        store: Arc<dyn View>,
        commit: Option<Timestamp>,
    ) -> Arc<dyn View> {
        Arc::new(StagedView { below, store, layer: self.clone(), commit })
    }
}

/// A view of a shard with the transactions that it has committed and not copied yet.
pub fn with_committed(store: Arc<dyn View>, areas: &[Area]) -> Arc<dyn View> {
    let committed = areas.iter().filter(|area| area.committed().is_some());
    committed
        .fold(Arc::clone(&store), |below, area| area.layer.over(below, Arc::clone(&store), area.committed()))
}

/// The same for a damaged shard, of which only documents are read. It leaves out an area whose documents cannot all be read.
pub fn with_readable(store: Arc<dyn View>, areas: &[Area]) -> Arc<dyn View> {
    let documents = encoding::document_range();
    let is_readable =
        |area: &&Area| area.layer.scan(&store, &documents, Direction::Forward).all(|change| change.is_ok());
    let readable = Vec::from_iter(areas.iter().filter(is_readable).cloned());
    with_committed(store, &readable)
}

/// The value of a staged key after a commit at this time.
pub(crate) fn stamped(key: &[u8], value: Option<Bytes>, commit: Option<Timestamp>) -> Result<Option<Bytes>> {
    match (&value, commit) {
        (Some(value), Some(commit)) if key.first() == Some(&TAG_DOCUMENT) => {
            Ok(Some(encoding::encode_document(encoding::document_bytes(key, value, true)?, commit)))
        }
        _ => Ok(value),
    }
}

struct StagedView {
    below: Arc<dyn View>,
    store: Arc<dyn View>,
    layer: Layer,
    commit: Option<Timestamp>,
}

impl View for StagedView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.layer.get(&self.store, key)? {
            Some(value) => stamped(key, value, self.commit),
            None => View::get(self.below.as_ref(), key),
        }
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        if range.is_empty() {
            return Box::new(std::iter::empty());
        }
        let commit = self.commit;
        let changes = self.layer.scan(&self.store, &range, direction).map(move |change| {
            let (key, value) = change?;
            stamped(&key, value, commit).map(|value| (key, value))
        });
        merge(View::scan(self.below.as_ref(), range, direction), Box::new(changes), direction)
    }

    fn applied_index(&self) -> Result<LogIndex> {
        self.below.applied_index()
    }

    fn overlaid_keys(&self, range: &KeyRange, keys: &mut Vec<Bytes>) -> Result<()> {
        for change in self.layer.scan(&self.store, range, Direction::Forward) {
            keys.push(Bytes::copy_from_slice(&change?.0));
        }
        self.below.overlaid_keys(range, keys)
    }

    fn size_bytes(&self, range: &KeyRange) -> Result<u64> {
        self.below.size_bytes(range)
    }
}
