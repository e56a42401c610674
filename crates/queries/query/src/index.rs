//! The keys of a document in an index.
//!
//! Evaluation uses them to maintain indexes, and validation to check them. The kind of the index gives the values of each key
//! (`indexing::IndexKind::entries`), and this module their stored form. A partial index has only documents that match its filter.
//!
//! A key that is too long for the store is cut: it has its first bytes and the hash of all. An entry also has a payload: the types of
//! the values in a plain index (`payload`), and otherwise what its kind stores.

mod all;
mod checkpoint;
pub(crate) mod legacy;
mod ordered;
mod payload;
mod run;

use std::collections::BTreeMap;

use base::limits::{INDEX_KEYS_PER_DOCUMENT_MAX, KEY_BYTES_MAX};
use base::{Code, Error, Result};
use bson::Bson;
use catalog::IndexSpec;
use document::key_values::{Others, add_arrays};
use document::sort::SortDirection;
use document::{Collation, DocRef, Value, key};
use indexing::{Entry, VisitEntry};
use smallvec::SmallVec;

pub(crate) use all::AllEntries;
pub use checkpoint::Checkpoint;
pub(crate) use payload::Cover;
pub use run::{ChangedDocuments, IndexRun, RunBuilder, RunPiece, Scanned};

/// Longer fields are cut. No release has stored such an entry whole.
const FIELDS_BYTES_MAX: usize = KEY_BYTES_MAX - crate::encoding::INDEX_PREFIX_BYTES - 1;
/// The bytes that stay of them.
pub(crate) const CUT_FIELDS_BYTES: usize = 1_024;
/// The same for an `_id` under a placement key, which the whole `_id` follows in its entry.
const CUT_ID_BYTES: usize = 256;

/// A document's keys in one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexKeys {
    /// The encoded fields of each key, sorted, without duplicates.
    pub keys: SmallVec<[Vec<u8>; 1]>,
    /// Where the document has arrays: the position of the field in the key, and the component of its path. Sorted. A
    /// wildcard has marks in place of components.
    pub arrays: SmallVec<[(u16, u16); 2]>,
    /// The number of keys, including duplicates.
    pub generated: usize,
    /// Their bytes, before any was cut.
    pub generated_bytes: usize,
    /// Whether one was cut.
    pub has_cut: bool,
    /// The payload of all keys that have none of their own.
    payload: payload::Payload,
    own_payloads: BTreeMap<Vec<u8>, payload::Payload>,
}

impl IndexKeys {
    /// The payload of one of the keys.
    pub fn payload(&self, fields: &[u8]) -> &[u8] {
        self.own_payloads.get(fields).unwrap_or(&self.payload)
    }
}

/// The keys of `document` in the index `spec`. Fails with `CannotIndexParallelArrays` (171) if two fields have
/// different arrays on their paths, with 16766 for an array in a hashed field, and with `CannotBuildIndexKeys` (201) if
/// the document has too many keys.
pub fn keys(spec: &IndexSpec, document: DocRef<'_>) -> Result<IndexKeys> {
    admitted_keys(spec, document, &mut |_| Ok(()))
}

/// Decides about each key before the next one is generated.
type Admit<'a> = dyn FnMut(&[u8]) -> Result<()> + 'a;

/// Like [`keys`]. Also fails at the first key for which `admit` fails.
pub(crate) fn admitted_keys(
    spec: &IndexSpec,
    document: DocRef<'_>,
    admit: &mut Admit<'_>,
) -> Result<IndexKeys> {
    keys_with(spec, (document, Others::Documents), admit)
}

/// One of the [`keys`]. The others are not generated.
pub(crate) fn first_key(spec: &IndexSpec, document: DocRef<'_>) -> Option<Vec<u8>> {
    let mut first = None;
    // The error only ends the walk.
    let _ = admitted_keys(spec, document, &mut |fields| {
        first = Some(fields.to_vec());
        Err(Error::new(Code::CANNOT_BUILD_INDEX_KEYS, "one key is enough"))
    });
    first
}

/// Whether a component of a path can be a position in an array.
pub(crate) fn is_position(component: &str) -> bool {
    component.bytes().all(|byte| byte.is_ascii_digit())
}

fn keys_with(spec: &IndexSpec, source: (DocRef<'_>, Others), admit: &mut Admit<'_>) -> Result<IndexKeys> {
    let mut found = IndexKeys::default();
    visit_entries(spec, source, &mut |entry| {
        let mut fields = encode(entry, spec.options.collation());
        admit(&fields)?;
        found.generated += 1;
        found.generated_bytes += fields.len();
        found.has_cut |= cut(spec, &mut fields);
        if !entry.payload.is_empty() {
            found.own_payloads.insert(fields.clone(), SmallVec::from_slice(entry.payload));
        }
        if found.keys.last() != Some(&fields) {
            found.keys.push(fields);
        }
        add_arrays(&mut found.arrays, entry.arrays);
        check_count(found.generated)
    })?;
    if spec.is_plain() && !found.has_cut && !found.keys.is_empty() {
        found.payload = payload::of_document(spec, source.0);
    }
    if found.keys.len() > 1 {
        found.keys.sort_unstable();
        found.keys.dedup();
    }
    Ok(found)
}

/// The values of the fields that are encoded in the key `fields`, for the `keyValue` of a duplicate key error. An
/// absent field is null. A wildcard has two values: the path and the value there.
pub fn values_of_key(spec: &IndexSpec, document: DocRef<'_>, fields: &[u8]) -> Option<Vec<Bson>> {
    let mut found = None;
    visit_entries(spec, (document, Others::Documents), &mut |entry| {
        let mut own = encode(entry, spec.options.collation());
        cut(spec, &mut own);
        if own == fields {
            found = Some(
                entry.values.iter().map(|value| value.map_or(Bson::Null, |value| value.to_bson())).collect(),
            );
        }
        Ok(())
    })
    .ok()?;
    found
}

/// Calls `visit` for every entry that the document has in the index. Entries may repeat.
fn visit_entries(spec: &IndexSpec, source: (DocRef<'_>, Others), visit: &mut VisitEntry<'_>) -> Result<()> {
    match &spec.options.partial_filter {
        Some(filter) if !filter.matches(source.0, spec.options.collation())? => Ok(()),
        _ => spec.kind().entries(spec, source, visit),
    }
}

/// The encoded fields of a key.
fn encode(entry: &Entry<'_>, collation: &Collation) -> Vec<u8> {
    let mut fields = Vec::with_capacity(16 * entry.values.len());
    encode_to(entry, collation, &mut fields);
    fields
}

#[inline]
fn encode_to(entry: &Entry<'_>, collation: &Collation, fields: &mut Vec<u8>) {
    for (kind, value) in entry.kinds.iter().zip(entry.values) {
        let value = value.as_ref().unwrap_or(&Value::Null);
        kind.properties().kind.encode(value, kind.direction(), collation, fields);
    }
}

/// The most bytes of the encoded fields of a key, and how many stay of longer ones.
fn cut_limits(spec: &IndexSpec) -> (usize, usize) {
    match spec.is_placed_ids_index() {
        true => (CUT_ID_BYTES, CUT_ID_BYTES),
        false => (FIELDS_BYTES_MAX, CUT_FIELDS_BYTES),
    }
}

/// Cuts the encoded fields of a key if they are too long. Returns whether they were.
pub(crate) fn cut(spec: &IndexSpec, fields: &mut Vec<u8>) -> bool {
    let (bytes_max, kept) = cut_limits(spec);
    let is_long = fields.len() > bytes_max;
    if is_long {
        *fields = [&fields[..kept], &key::wide_hash(fields)].concat();
    }
    is_long
}

/// Appends an encoded field of a key.
pub(crate) fn encode_field(value: Option<&Value<'_>>, direction: SortDirection, out: &mut Vec<u8>) {
    let value = value.unwrap_or(&Value::Null);
    match direction {
        SortDirection::Ascending => key::encode(value, out),
        SortDirection::Descending => key::encode_descending(value, out),
    }
}

fn check_count(keys: usize) -> Result<()> {
    if keys <= INDEX_KEYS_PER_DOCUMENT_MAX {
        return Ok(());
    }
    let message = format!("Generated more than {INDEX_KEYS_PER_DOCUMENT_MAX} keys for a single document");
    Err(Error::new(Code::CANNOT_BUILD_INDEX_KEYS, message))
}
