//! The three keys of a measurement in a time series.
//!
//! | | consists of | is used for |
//! |---|---|---|
//! | document key | `d`, `_id`, suffix | its identity, which never changes |
//! | place | `l`, source, time, `_id`, suffix | the order in which it is stored and scanned |
//! | address | `d`, `_id`, suffix, source, time | what reads report as its key, and writes look up |
//!
//! Always holds: all three follow from the measurement and its suffix, in whichever shard and tier it is. Addresses have the order
//! of their document keys. If a document key has no suffix, the other two have zeros.

use std::ops::RangeInclusive;

use ahash::AHashMap;
use base::Timestamp;
use bytes::Bytes;
use catalog::TimeSeries;
use document::value::RawElement;
use document::{DocBuf, RawDoc, Value, key};
use storage::KeyRange;
use storage::kv::prefix_end;

use crate::encoding::{TAG_DOCUMENT, TAG_LOOSE, without_suffix};

/// A source begins with so many bytes of the key encoding of its value, so that short values keep their order.
const ORDERED_BYTES: usize = 24;
/// A hash of that encoding follows, and one of the BSON. So 1 and 1.0 are different sources next to each other.
pub(crate) const SOURCE_BYTES: usize = ORDERED_BYTES + 16;
const LOCATION_BYTES: usize = SOURCE_BYTES + 8;
pub(crate) const SUFFIX_BYTES: usize = 16;
/// The bytes of an address or a place besides its tag and its `_id`.
pub(crate) const EXTRA_BYTES: usize = SUFFIX_BYTES + LOCATION_BYTES;
const NO_SUFFIX: [u8; SUFFIX_BYTES] = [0; SUFFIX_BYTES];

/// A measurement of either tier.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// Its place.
    pub place: Bytes,
    /// Its bytes. They may share their memory with those of a whole bucket.
    pub document: DocBuf,
    /// The time of the entry that wrote it, or that of the newest one in its bucket.
    pub commit: Timestamp,
}

/// The places from `start` to before `end`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The lower bound.
    pub start: Bytes,
    /// The upper bound.
    pub end: Bytes,
}

impl Span {
    /// All places.
    pub const ALL: Span =
        Span { start: Bytes::from_static(&[TAG_LOOSE]), end: Bytes::from_static(&[TAG_LOOSE, u8::MAX]) };

    /// The places that begin with `first`, with `last`, or with anything between them.
    fn between(first: Vec<u8>, last: &[u8]) -> Span {
        Span { start: first.into(), end: prefix_end(last).unwrap_or(Span::ALL.end) }
    }

    /// The places of a [`source`], or of all sources that begin with these bytes.
    pub fn of_source(source: &[u8]) -> Span {
        let start = [&[TAG_LOOSE], source].concat();
        Span::between(start.clone(), &start)
    }

    /// The places of a source at these times.
    pub(crate) fn of_times(source: &[u8], times: &RangeInclusive<i64>) -> Span {
        let at = |time: i64| [&[TAG_LOOSE], source, &encode_time(time)].concat();
        Span::between(at(*times.start()), &at(*times.end()))
    }

    /// At least the places of the sources from `low` to `high`, without a collation.
    pub(crate) fn of_values(low: &Value<'_>, high: &Value<'_>) -> Span {
        let (mut low, mut high) = (begin_place(low), begin_place(high));
        if low != high {
            low.truncate(1 + ORDERED_BYTES);
            high.truncate(1 + ORDERED_BYTES);
        }
        Span::between(low, &high)
    }

    /// The places of both.
    #[must_use]
    pub fn within(self, other: &Span) -> Span {
        Span { start: self.start.max(other.start.clone()), end: self.end.min(other.end.clone()) }
    }

    /// Whether it has no places.
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(crate) fn contains(&self, place: &[u8]) -> bool {
        *self.start <= *place && *place < *self.end
    }

    /// The keys with this tag and one of its places.
    pub(crate) fn keys(&self, tag: u8) -> KeyRange {
        KeyRange::new(tagged(tag, &self.start), tagged(tag, (&self.end).max(&self.start)))
    }
}

/// The same key with another tag.
pub(crate) fn tagged(tag: u8, key: &[u8]) -> Bytes {
    [&[tag], key.get(1..).unwrap_or_default()].concat().into()
}

/// The lowest bound above a key.
pub(crate) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The field of a measurement that has its source.
pub(crate) fn source_field<'a>(series: &TimeSeries, document: RawDoc<'a>) -> Option<RawElement<'a>> {
    let (name, mut fields) = (series.meta_field.as_ref()?, document.iter());
    std::iter::from_fn(|| fields.next_element()).find(|field| field.name == name.as_bytes())
}

/// What the places of all sources begin with that equal this value.
fn begin_place(source: &Value<'_>) -> Vec<u8> {
    let mut place = Vec::with_capacity(256);
    place.push(TAG_LOOSE);
    key::encode(source, &mut place);
    let hash = key::hash(&place[1..]);
    place.resize(1 + ORDERED_BYTES, 0);
    place.extend_from_slice(&hash.to_be_bytes());
    place
}

/// The tag and the source with which the places of a `metaField` begin.
type Prefix = [u8; 1 + SOURCE_BYTES];

fn prefix_of(field: Option<RawElement<'_>>) -> Prefix {
    let mut prefix = begin_place(&field.as_ref().and_then(RawElement::decode).unwrap_or(Value::Null));
    let hash = field.map_or(0, |field| key::hash(field.value) ^ u64::from(field.tag));
    prefix.extend_from_slice(&hash.to_be_bytes());
    prefix.try_into().expect("a source has a fixed length")
}

/// The place of a measurement. `key` is its document key, or any address that it has had.
pub fn of(series: &TimeSeries, key: &[u8], document: RawDoc<'_>) -> Bytes {
    complete(&prefix_of(source_field(series, document)), series, key, document)
}

fn complete(prefix: &Prefix, series: &TimeSeries, key: &[u8], document: RawDoc<'_>) -> Bytes {
    let key = key.get(1..).unwrap_or_default();
    let (id, rest) = key.split_at(without_suffix(key).len());
    [&prefix[..], &time_in(document, &series.time_field), id, rest.first_chunk().unwrap_or(&NO_SUFFIX)]
        .concat()
        .into()
}

/// Makes the places of one batch, in which sources repeat. It encodes each source that is a document only once.
#[derive(Default)]
pub(crate) struct Places(Option<AHashMap<Box<[u8]>, Prefix>>);

impl Places {
    /// See [`of`].
    pub(crate) fn of(&mut self, series: &TimeSeries, key: &[u8], document: RawDoc<'_>) -> Bytes {
        let prefix = match source_field(series, document) {
            Some(field) if field.is_document() => {
                let known = self.0.get_or_insert_default();
                let found = known.get(field.value).copied();
                found.unwrap_or_else(|| *known.entry(field.value.into()).or_insert(prefix_of(Some(field))))
            }
            other => prefix_of(other),
        };
        complete(&prefix, series, key, document)
    }
}

/// The time of a measurement as its place has it.
pub(crate) fn time_in(document: RawDoc<'_>, field: &str) -> [u8; 8] {
    encode_time(if let Some(Value::DateTime(time)) = document.get(field) { time } else { i64::MIN })
}

fn encode_time(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

/// The bytes of a place that stand for its source. They are equal if the `metaField`s have equal bytes.
pub fn source(place: &[u8]) -> &[u8] {
    place.get(1..=SOURCE_BYTES).unwrap_or_default()
}

/// The time of a place, in milliseconds.
pub fn time(place: &[u8]) -> i64 {
    let bytes = place.get(1 + SOURCE_BYTES..).and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |bytes| i64::from_be_bytes(*bytes)) ^ i64::MIN
}

/// The first time that a bound within a source does not exclude, and the bytes after it. A bound may end within its time.
pub(crate) fn split_time(bound: &[u8]) -> (i64, &[u8]) {
    let bytes = std::array::from_fn(|nth| bound.get(1 + SOURCE_BYTES + nth).copied().unwrap_or(0));
    (i64::from_be_bytes(bytes) ^ i64::MIN, bound.get(1 + LOCATION_BYTES..).unwrap_or_default())
}

/// The encoded `_id` of a place.
pub(crate) fn id(place: &[u8]) -> &[u8] {
    place.get(1 + LOCATION_BYTES..place.len().saturating_sub(SUFFIX_BYTES)).unwrap_or_default()
}

/// The address of a place.
pub fn address(place: &[u8]) -> Bytes {
    let (location, rest) = place.split_at(place.len().min(1 + LOCATION_BYTES));
    [&[TAG_DOCUMENT], rest, location.get(1..).unwrap_or_default()].concat().into()
}

/// What precedes the source of an address, and the rest. `None` for any other key.
#[inline]
fn split_address(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let id_bytes = key.len().checked_sub(1 + EXTRA_BYTES)?;
    let is_address = without_suffix(key.strip_prefix(&[TAG_DOCUMENT])?).len() == id_bytes;
    is_address.then(|| key.split_at(key.len() - LOCATION_BYTES))
}

/// The place of an address. `None` for any other key.
#[inline]
pub fn of_address(key: &[u8]) -> Option<Bytes> {
    let (identity, location) = split_address(key)?;
    Some([&[TAG_LOOSE], location, identity.get(1..)?].concat().into())
}

/// The document key of an address. Any other key stays as it is.
#[inline]
pub fn document_key(key: &[u8]) -> &[u8] {
    split_address(key).map_or(key, |(identity, _)| identity.strip_suffix(&NO_SUFFIX).unwrap_or(identity))
}

/// What sorts addresses by their places, and other keys by themselves.
#[inline]
pub(crate) fn order(key: &[u8]) -> (&[u8], &[u8]) {
    split_address(key).map_or((&[], key), |(identity, location)| (location, identity))
}

/// Whether a key is an address.
pub(crate) fn is_address(key: &[u8]) -> bool {
    split_address(key).is_some()
}

/// Whether a statement that has processed its candidates up to `reached` has processed this one. A delete takes addresses in the order
/// of their places, and records an address. An update changes places, so it follows and records document keys.
pub(crate) fn is_reached(key: &[u8], reached: &[u8]) -> bool {
    if is_address(reached) {
        is_address(key) && order(key) <= order(reached)
    } else {
        document_key(key) <= reached
    }
}
