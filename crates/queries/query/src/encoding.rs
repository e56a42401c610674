//! The encoding of keys and values in a shard's keyspace. `docs/internals/formats/SHARDS.md` describes it.
//!
//! Keys begin with a tag for their kind, and have the order of the BSON values in them. Every value begins with a
//! format version and a CRC-32 of the rest. Always holds: a value with a wrong version or checksum is a
//! `storage::Fault`, never data.

use base::{IndexId, SessionId, ShardId, Timestamp};
use bytes::Bytes;
use document::{DocBuf, Value, key};
use storage::{Fault, KeyRange, Result};

use crate::transaction_id::TransactionId;

/// Tag of the shard's own records: its state and its counters.
pub const TAG_META: u8 = b'm';
/// Tag of documents.
pub const TAG_DOCUMENT: u8 = b'd';
/// Tag of index entries.
pub const TAG_INDEX: u8 = b'i';
/// Tag of retry records.
pub const TAG_RETRY: u8 = b'r';
/// Tag of change notes.
pub const TAG_CHANGE: u8 = b'c';
/// Tag of the insertion order of a capped collection.
pub const TAG_ORDER: u8 = b'o';

/// Under a placement key: tag of the notes about values that other shards may have too.
pub const TAG_STRAYS: u8 = b'y';
/// Tag of where documents were under a former placement key.
pub const TAG_FORMER: u8 = b'f';

/// Tag of the records of the change log.
pub const TAG_EVENT: u8 = b'e';
/// In the archive: tag of the records of the change logs of ended shards.
pub const TAG_ARCHIVED: u8 = b'a';

/// Tag of transactions that were prepared.
pub const TAG_PREPARED: u8 = b'x';
/// Tag of what large transactions have staged.
pub const TAG_STAGED: u8 = b's';

/// In a time series: tag of the measurements and tombstones that are not packed yet.
pub const TAG_LOOSE: u8 = b'l';
/// Tag of the heads of its buckets.
pub const TAG_BUCKET: u8 = b'b';
/// Tag of their bodies.
pub const TAG_COLUMNS: u8 = b'v';
/// Tag of the index entries of its sources.
pub const TAG_SOURCE: u8 = b'n';

/// The tags that a vacated shard has deleted: those of documents, and of all that is derived from them.
pub const VACATED_TAGS: [u8; 10] = [
    TAG_BUCKET,
    TAG_CHANGE,
    TAG_DOCUMENT,
    TAG_FORMER,
    TAG_INDEX,
    TAG_LOOSE,
    TAG_SOURCE,
    TAG_ORDER,
    TAG_COLUMNS,
    TAG_STRAYS,
];

/// Key of the shard's state.
pub const STATE_KEY: &[u8] = b"mstate";
/// Key of the shard's open transactions, if its state does not contain them.
pub const TRANSACTIONS_KEY: &[u8] = b"mtransactions";
/// An entry writes one of these empty records to tell every replica that it commits a transaction: of several documents in this shard
/// alone, or of several shards. A new replica and the target of a reshard get them too. Before cluster version 31, it deletes the key.
pub const COMMIT_MARK: &[u8] = b"mcommit";
/// See [`COMMIT_MARK`].
pub const SPANNING_COMMIT_MARK: &[u8] = b"mspanning";
/// The same for a transaction that only takes one document to another shard.
pub const MOVE_MARK: &[u8] = b"mmove";
/// All of them.
pub const MARKS: [&[u8]; 3] = [MOVE_MARK, COMMIT_MARK, SPANNING_COMMIT_MARK];
/// Key of the count of documents and of their bytes.
pub const COUNT_KEY: &[u8] = b"mcount";
/// Key of the number of commands that have changed the buckets of a time series.
pub(crate) const GENERATION_KEY: &[u8] = b"mgeneration";
/// The key of an index build's checkpoint. The id of the index follows.
pub(crate) const CHECKPOINT_PREFIX: &[u8] = b"mbuild";
/// Prefix of the notes of a reshard's target about documents with the same `_id` in several sources.
pub(crate) const DISPLACED_PREFIX: &[u8] = b"mdisplaced";

/// The only format version so far.
const FORMAT_VERSION: u8 = 1;
/// Bytes before a document's BSON: version, checksum, commit timestamp.
pub const DOCUMENT_HEADER_BYTES: usize = 13;
/// Bytes of the key of a shard's own retry record: tag and session.
const RETRY_KEY_BYTES: usize = 17;
/// After `TAG_ORDER`: a place in the order, with the key of its document.
const PLACES: u8 = b'o';
/// After `TAG_ORDER`: a document, with the key of its place.
const PLACED: u8 = b'd';
/// Bytes of a document's key in the key of a note about it.
const DISPLACED_KEY_BYTES_MAX: usize = 1_024;
/// Bytes before an index entry's own: tag and index id.
pub(crate) const INDEX_PREFIX_BYTES: usize = 5;

/// The key of the document whose `_id` is `id`.
pub fn document_key(id: &Value<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    out.push(TAG_DOCUMENT);
    key::encode(id, &mut out);
    out
}

/// The encoded `_id` in a document's key without its tag. In a time series, a suffix may follow it (`evaluate::measurement`).
#[inline]
pub(crate) fn without_suffix(id: &[u8]) -> &[u8] {
    key::encoded_len(id, false).and_then(|length| id.get(..length)).unwrap_or(id)
}

/// Whether the key of a document has more than its `_id`.
pub(crate) fn has_suffix(document_key: &[u8]) -> bool {
    document_key.get(1..).is_some_and(|id| without_suffix(id).len() < id.len())
}

/// The key of the note about displaced versions of a document. The document's own key may be too long for a prefix.
pub(crate) fn displaced_key(document_key: &[u8]) -> Vec<u8> {
    let start = document_key.get(..DISPLACED_KEY_BYTES_MAX).unwrap_or(document_key);
    [DISPLACED_PREFIX, &key::hash(document_key).to_be_bytes(), start].concat()
}

/// All documents.
pub fn document_range() -> KeyRange {
    KeyRange::prefix(&[TAG_DOCUMENT][..])
}

/// The value of a document: version, CRC-32 of what follows, commit timestamp, BSON.
pub fn encode_document(document: &[u8], commit: Timestamp) -> Bytes {
    let mut out = Vec::with_capacity(DOCUMENT_HEADER_BYTES + document.len());
    out.extend_from_slice(&[FORMAT_VERSION, 0, 0, 0, 0]);
    out.extend_from_slice(&commit.to_u64().to_be_bytes());
    out.extend_from_slice(document);
    seal(out)
}

/// A stored document with its commit timestamp. Shares the buffer of the value.
#[derive(Clone, Debug)]
pub struct StoredDocument {
    /// The document.
    pub document: DocBuf,
    /// The time of the entry that wrote it.
    pub commit: Timestamp,
}

/// Decodes the value of a document. Returns a fault that names `key` if the version, the checksum or the length is
/// wrong.
pub fn decode_document(key: &[u8], value: &Bytes) -> Result<StoredDocument> {
    let body = open(key, value)?;
    let (Some(commit), true) = (body.first_chunk::<8>(), body.len() >= 13) else {
        return Err(damaged(key, "is too short for a document"));
    };
    let commit = Timestamp::from_u64(u64::from_be_bytes(*commit));
    Ok(StoredDocument { document: DocBuf::from_validated(value.slice(DOCUMENT_HEADER_BYTES..)), commit })
}

/// The BSON in the value of a document. Fails like [`decode_document`], but leaves out the checksum if the value has passed
/// another one.
#[inline]
pub(crate) fn document_bytes<'a>(key: &[u8], value: &'a [u8], is_checked: bool) -> Result<&'a [u8]> {
    if !is_checked || value.first() != Some(&FORMAT_VERSION) {
        open(key, value)?;
    }
    let document = value.get(DOCUMENT_HEADER_BYTES..).filter(|document| document.len() >= 5);
    document.ok_or_else(|| damaged(key, "is too short for a document"))
}

/// The key of a place in the insertion order of a capped collection. `number` distinguishes documents that were inserted in the
/// same entry. The value is a record with the key of the document.
pub fn order_key(commit: Timestamp, number: u32) -> Vec<u8> {
    let mut out = order_prefix(commit);
    out.extend_from_slice(&number.to_be_bytes());
    out
}

/// The number in the key of a place.
pub(crate) fn order_number(order_key: &[u8]) -> Option<u32> {
    order_key.last_chunk::<4>().map(|number| u32::from_be_bytes(*number))
}

/// The prefix of the places of documents that were inserted at this time.
pub(crate) fn order_prefix(commit: Timestamp) -> Vec<u8> {
    let mut out = vec![TAG_ORDER, PLACES];
    out.extend_from_slice(&commit.to_u64().to_be_bytes());
    out
}

/// All places, from that of the oldest document to that of the newest.
pub fn order_range() -> KeyRange {
    KeyRange::prefix(&[TAG_ORDER, PLACES][..])
}

/// The key under which a document's place is recorded. The value is a record with the key of the place.
pub fn place_key(document_key: &[u8]) -> Vec<u8> {
    let mut out = vec![TAG_ORDER, PLACED];
    out.extend_from_slice(document_key.get(1..).unwrap_or_default());
    out
}

/// The prefix of the keys of an index.
pub fn index_prefix(index: IndexId) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    out.push(TAG_INDEX);
    out.extend_from_slice(&index.get().to_be_bytes());
    out
}

/// All entries of one index.
pub fn index_range(index: IndexId) -> KeyRange {
    KeyRange::prefix(index_prefix(index))
}

/// The key of an index entry: `fields` from `index::keys`, then the document's key without its tag.
pub fn index_entry_key(index: IndexId, fields: &[u8], document_key: &[u8]) -> Vec<u8> {
    let id = document_key.get(1..).unwrap_or_default();
    let mut out = Vec::with_capacity(INDEX_PREFIX_BYTES + fields.len() + id.len());
    out.push(TAG_INDEX);
    out.extend_from_slice(&index.get().to_be_bytes());
    out.extend_from_slice(fields);
    out.extend_from_slice(id);
    out
}

/// The value of an index entry: version, CRC-32, the number of bytes that the fields take in the key, and the payload. The checksum
/// also covers the key.
pub fn index_entry_value(entry_key: &[u8], fields_bytes: usize, payload: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(9 + payload.len());
    write_entry_value(crc_of_key(entry_key), fields_bytes, payload, &mut out);
    Bytes::from(out)
}

/// Appends the key and the value of an index entry. Returns where the value begins.
pub(crate) fn write_index_entry(
    index: IndexId,
    (fields, document_key): (&[u8], &[u8]),
    payload: &[u8],
    out: &mut Vec<u8>,
) -> usize {
    let start = out.len();
    let (length, id) = (length_of_fields(fields.len()), document_key.get(1..).unwrap_or_default());
    out.push(TAG_INDEX);
    out.extend_from_slice(&index.get().to_be_bytes());
    out.extend_from_slice(fields);
    out.extend_from_slice(id);
    let value = out.len();
    out.extend_from_slice(&length);
    out.extend_from_slice(payload);
    // One checksum of adjacent bytes costs much less than one of three parts.
    let crc = crc32fast::hash(&out[start..]);
    out.truncate(value);
    write_checked_value(crc, length, payload, out);
    value
}

fn length_of_fields(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a document's fields are shorter than 4 GiB").to_le_bytes()
}

fn write_entry_value(mut crc: crc32fast::Hasher, fields_bytes: usize, payload: &[u8], out: &mut Vec<u8>) {
    let length = length_of_fields(fields_bytes);
    crc.update(&length);
    crc.update(payload);
    write_checked_value(crc.finalize(), length, payload, out);
}

#[inline]
fn write_checked_value(crc: u32, length: [u8; 4], payload: &[u8], out: &mut Vec<u8>) {
    out.push(FORMAT_VERSION);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&length);
    out.extend_from_slice(payload);
}

/// A decoded index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry<'a> {
    /// The encoded fields.
    pub fields: &'a [u8],
    /// The document's key, without its tag.
    pub id: &'a [u8],
    /// What else the entry tells of the document (`index`). May be empty.
    pub payload: &'a [u8],
}

impl IndexEntry<'_> {
    /// The key of the document that the entry points to.
    pub fn document_key(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(1 + self.id.len());
        out.push(TAG_DOCUMENT);
        out.extend_from_slice(self.id);
        out
    }
}

/// Decodes an index entry. Returns a fault if its version, checksum or length is wrong.
pub fn decode_index_entry<'a>(entry_key: &'a [u8], value: &'a [u8]) -> Result<IndexEntry<'a>> {
    if let Some((&[version, c0, c1, c2, c3], rest)) = value.split_first_chunk::<5>() {
        check_version(entry_key, version)?;
        let mut crc = crc_of_key(entry_key);
        crc.update(rest);
        if u32::from_le_bytes([c0, c1, c2, c3]) != crc.finalize() {
            return Err(damaged(entry_key, "has a wrong checksum"));
        }
    }
    split_index_entry(entry_key, value)
}

/// Like [`decode_index_entry`], for bytes that have passed another checksum.
#[inline]
pub(crate) fn split_index_entry<'a>(entry_key: &'a [u8], value: &'a [u8]) -> Result<IndexEntry<'a>> {
    let short = || damaged(entry_key, "is too short for an index entry");
    let &[version, _, _, _, _, l0, l1, l2, l3, ref payload @ ..] = value else { return Err(short()) };
    check_version(entry_key, version)?;
    let rest = entry_key.get(INDEX_PREFIX_BYTES..).ok_or_else(short)?;
    let (fields, id) =
        rest.split_at_checked(u32::from_le_bytes([l0, l1, l2, l3]) as usize).ok_or_else(short)?;
    Ok(IndexEntry { fields, id, payload })
}

impl<'a> IndexEntry<'a> {
    /// The entry with this key, whose `id` is known to have this length. It has no payload.
    pub(crate) fn of_key(entry_key: &'a [u8], id_bytes: usize) -> IndexEntry<'a> {
        let rest = entry_key.get(INDEX_PREFIX_BYTES..).unwrap_or_default();
        let (fields, id) = rest.split_at(rest.len().saturating_sub(id_bytes));
        IndexEntry { fields, id, payload: &[] }
    }
}

/// The decoded key of a page of a retry record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryKey {
    /// The session.
    pub session: SessionId,
    /// The number of the page.
    pub page: i32,
    /// The shard from which the record was copied; `None` for the shard's own records.
    pub origin: Option<ShardId>,
}

/// The key of a page of a session's retry record.
pub fn retry_key(session: SessionId, page: i32) -> Vec<u8> {
    let mut out = Vec::with_capacity(RETRY_KEY_BYTES + 4);
    out.push(TAG_RETRY);
    out.extend_from_slice(&session.0);
    if page != 0 {
        out.extend_from_slice(&page.to_be_bytes());
    }
    out
}

/// The key of a retry record that was copied from the shard `origin`.
pub fn taken_retry_key(own_key: &[u8], origin: ShardId) -> Vec<u8> {
    let mut out = Vec::with_capacity(own_key.len() + 8);
    out.extend_from_slice(own_key);
    out.extend_from_slice(&origin.get().to_be_bytes());
    out
}

/// Decodes the key of a retry record. Returns a fault if its length is wrong.
pub fn parse_retry_key(key: &[u8]) -> Result<RetryKey> {
    let wrong = || damaged(key, "is not the key of a retry record");
    let (&[_, ref session @ ..], rest) = key.split_first_chunk::<RETRY_KEY_BYTES>().ok_or_else(wrong)?;
    // A page number has half the length of a shard id, so the length alone tells which of them the key contains.
    let (page, origin) = if rest.len() % 8 == 4 { rest.split_at(4) } else { rest.split_at(0) };
    let page = match page {
        [] => 0,
        page => i32::from_be_bytes(page.try_into().map_err(|_| wrong())?),
    };
    let origin = match origin {
        [] => None,
        origin => Some(ShardId(u64::from_be_bytes(origin.try_into().map_err(|_| wrong())?))),
    };
    Ok(RetryKey { session: SessionId(*session), page, origin })
}

/// The retry records of a session, including those that were copied from other shards.
pub fn retry_range_of(session: SessionId) -> KeyRange {
    KeyRange::prefix(retry_key(session, 0))
}

/// The key of a transaction that the shard has prepared. `since` is the time of its snapshot.
pub fn prepared_key(since: Timestamp, id: TransactionId) -> Vec<u8> {
    let mut out = Vec::with_capacity(33);
    out.push(TAG_PREPARED);
    out.extend_from_slice(&since.to_u64().to_be_bytes());
    out.extend_from_slice(&id.session.0);
    out.extend_from_slice(&id.number.to_be_bytes());
    out
}

/// The transactions that were prepared, with snapshots before this time.
pub fn prepared_before(time: Timestamp) -> KeyRange {
    let mut range = KeyRange::prefix(&[TAG_PREPARED][..]);
    let mut end = vec![TAG_PREPARED];
    end.extend_from_slice(&time.to_u64().to_be_bytes());
    range.end = Some(end.into());
    range
}

/// The key of the change note of the entry with this time.
pub fn note_key(commit: Timestamp) -> Vec<u8> {
    let mut out = Vec::with_capacity(9);
    out.push(TAG_CHANGE);
    out.extend_from_slice(&commit.to_u64().to_be_bytes());
    out
}

/// The change notes of entries after `commit`.
pub fn notes_after(commit: Timestamp) -> KeyRange {
    let mut range = KeyRange::prefix(&[TAG_CHANGE][..]);
    // The addition never saturates: the highest timestamp lies in the year 2106.
    range.start = note_key(Timestamp::from_u64(commit.to_u64().saturating_add(1))).into();
    range
}

/// The value of a change note: version, CRC-32, and the changed keys, each after its length.
pub fn encode_note<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Bytes {
    let mut body = Vec::new();
    for key in keys {
        let length = u16::try_from(key.len()).expect("keys are limited to 16-bit lengths");
        body.extend_from_slice(&length.to_be_bytes());
        body.extend_from_slice(key);
    }
    encode_record(&body)
}

/// The time of the note's entry, and the keys that it changed.
pub fn decode_note(key: &[u8], value: &[u8]) -> Result<(Timestamp, Vec<Bytes>)> {
    let wrong = || damaged(key, "is not a change note");
    let commit = key.get(1..).and_then(|commit| commit.try_into().ok()).ok_or_else(wrong)?;
    let mut rest = decode_record(key, value)?;
    let mut keys = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk::<2>() {
        let (changed, after) =
            after.split_at_checked(usize::from(u16::from_be_bytes(*length))).ok_or_else(wrong)?;
        keys.push(Bytes::copy_from_slice(changed));
        rest = after;
    }
    if rest.is_empty() { Ok((Timestamp::from_u64(u64::from_be_bytes(commit)), keys)) } else { Err(wrong()) }
}

/// All retry records.
pub fn retry_range() -> KeyRange {
    KeyRange::prefix(&[TAG_RETRY][..])
}

/// The value of a record: version and CRC-32, then `body`.
pub fn encode_record(body: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(5 + body.len());
    out.extend_from_slice(&[FORMAT_VERSION, 0, 0, 0, 0]);
    out.extend_from_slice(body);
    seal(out)
}

/// The record whose body is the CBOR of a value, which has about this many bytes.
pub(crate) fn encode_as_record(value: &impl minicbor::Encode<()>, bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(32 + bytes);
    out.extend_from_slice(&[FORMAT_VERSION, 0, 0, 0, 0]);
    minicbor::encode(value, InlinedWriter(&mut out)).expect("numbers and bytes can be encoded");
    seal(out)
}

/// The library's own writer for a `Vec` costs two calls for each byte of a header.
struct InlinedWriter<'a>(&'a mut Vec<u8>);

impl minicbor::encode::Write for InlinedWriter<'_> {
    type Error = std::convert::Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> std::result::Result<(), Self::Error> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// The body of a record. Returns a fault that names `key` if the version or the checksum is wrong.
pub fn decode_record<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8]> {
    open(key, value)
}

/// Returns a fault if the value of a key could not be read: its version or its checksum is wrong.
pub fn check_value(key: &[u8], value: &[u8]) -> Result<()> {
    match key.first() {
        Some(&TAG_DOCUMENT) => document_bytes(key, value, false).map(|_| ()),
        Some(&TAG_INDEX) => decode_index_entry(key, value).map(|_| ()),
        _ => decode_record(key, value).map(|_| ()),
    }
}

/// The shard's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Documents in the shard.
    pub documents: u64,
    /// The total size of their BSON.
    pub bytes: u64,
}

/// The change of a shard's counters by a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CountChange {
    pub(crate) documents: i64,
    pub(crate) bytes: i64,
}

impl Count {
    /// The counters after `change`. Returns a fault if one would be negative.
    pub(crate) fn moved(self, change: CountChange) -> Result<Count> {
        let negative = || Fault::corruption("the shard's counters would become negative");
        Ok(Count {
            documents: self.documents.checked_add_signed(change.documents).ok_or_else(negative)?,
            bytes: self.bytes.checked_add_signed(change.bytes).ok_or_else(negative)?,
        })
    }

    /// The same modulo 2^64.
    pub(crate) fn wrapping_moved(self, change: CountChange) -> Count {
        Count {
            documents: self.documents.wrapping_add_signed(change.documents),
            bytes: self.bytes.wrapping_add_signed(change.bytes),
        }
    }

    /// The stored form.
    pub fn encode(self) -> Bytes {
        let mut body = [0; 16];
        let (documents, bytes) = body.split_at_mut(8);
        documents.copy_from_slice(&self.documents.to_le_bytes());
        bytes.copy_from_slice(&self.bytes.to_le_bytes());
        encode_record(&body)
    }

    /// Decodes the stored form. An absent record means zero.
    pub fn decode(value: Option<&[u8]>) -> Result<Count> {
        let Some(value) = value else { return Ok(Count::default()) };
        let body = decode_record(COUNT_KEY, value)?;
        let read = |at: usize| body.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes);
        match (read(0), read(8)) {
            (Some(documents), Some(bytes)) => Ok(Count { documents, bytes }),
            _ => Err(damaged(COUNT_KEY, "is too short for the counters")),
        }
    }
}

/// A corruption fault for the value of `key`.
#[cold]
pub(crate) fn damaged(key: &[u8], what: &str) -> Fault {
    Fault::corruption(format!("the value under key {} {what}", hex::encode(&key[..key.len().min(64)])))
}

/// Fills in the checksum of a value that starts with the version and four reserved bytes.
fn seal(mut value: Vec<u8>) -> Bytes {
    let crc = value.get(5..).map_or(0, crc32fast::hash);
    if let Some(slot) = value.get_mut(1..5) {
        slot.copy_from_slice(&crc.to_le_bytes());
    }
    Bytes::from(value)
}

/// Checks the version and the checksum, and returns the rest of the value.
fn open<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8]> {
    let Some((&[version, c0, c1, c2, c3], body)) = value.split_first_chunk::<5>() else {
        return Err(damaged(key, "is too short"));
    };
    check_version(key, version)?;
    if u32::from_le_bytes([c0, c1, c2, c3]) != crc32fast::hash(body) {
        return Err(damaged(key, "has a wrong checksum"));
    }
    Ok(body)
}

#[inline]
fn check_version(key: &[u8], version: u8) -> Result<()> {
    if version == FORMAT_VERSION {
        return Ok(());
    }
    Err(damaged(key, &format!("has format version {version}; this build reads {FORMAT_VERSION}")))
}

fn crc_of_key(entry_key: &[u8]) -> crc32fast::Hasher {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(entry_key);
    hasher
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn a_document_is_stored_with_its_commit_timestamp() {
        let document = DocBuf::encode(&doc! { "_id": 1, "name": "Ada" }).expect("encodes");
        let commit = Timestamp { seconds: 7, counter: 3 };
        let value = encode_document(document.bytes(), commit);
        let stored = decode_document(b"d1", &value).expect("intact");
        assert_eq!((stored.document, stored.commit), (document, commit));
    }

    #[test]
    fn any_changed_byte_of_a_value_is_a_corruption() {
        let document = DocBuf::encode(&doc! { "_id": 1 }).expect("encodes");
        let value = encode_document(document.bytes(), Timestamp { seconds: 1, counter: 1 });
        for at in 0..value.len() {
            let mut changed = value.to_vec();
            changed[at] ^= 0x20;
            let fault = decode_document(b"d1", &Bytes::from(changed)).expect_err("damaged");
            assert_eq!(fault.kind, storage::fault::FaultKind::Corruption);
        }
        assert!(decode_document(b"d1", &value.slice(..8)).is_err());
    }

    #[test]
    fn an_index_entry_contains_its_fields_and_the_key_of_its_document() {
        let document_key = document_key(&Value::Int32(5));
        let key = index_entry_key(IndexId(2), b"fields", &document_key);
        let value = index_entry_value(&key, 6, b"more");
        let entry = decode_index_entry(&key, &value).expect("intact");
        assert_eq!(
            (entry.fields, entry.payload, entry.document_key()),
            (&b"fields"[..], &b"more"[..], document_key)
        );
        assert!(index_range(IndexId(2)).contains(&key) && !index_range(IndexId(3)).contains(&key));
        let mut moved = key.clone();
        moved[1] ^= 1;
        assert!(decode_index_entry(&moved, &value).is_err(), "the checksum covers the key");
    }
}
