//! The keys of a document in an index.
//!
//! Evaluation uses them to maintain indexes, and validation to check them. An array on the path of a field has one key
//! for each element. An absent field is indexed as null, and an empty array as undefined. A sparse index has no key
//! without any field, a partial index has only documents that match its filter, a wildcard index has a key for each path
//! (`wildcard`), and indexes of locations and texts have parts of them (`special`). Always holds: in all other indexes,
//! every value that a filter can see at an indexed path has a key, so a scan of the right bounds misses no document.
//!
//! A key that is too long for the store is cut: it has its first bytes and the hash of all. An entry also has a payload: the types of
//! the values (`payload`), the score of a term, or a packed vector.

mod payload;
mod run;
mod special;
mod wildcard;

use std::collections::BTreeMap;

use base::limits::{INDEX_KEYS_PER_DOCUMENT_MAX, KEY_BYTES_MAX};
use base::{Code, Error, Result};
use bson::Bson;
use catalog::{IndexSpec, KeyKind};
use document::key_values::{Arrays, Others, add_arrays, walk};
use document::sort::SortDirection;
use document::{Collation, DocRef, Value, key};
use smallvec::SmallVec;

pub(crate) use payload::Cover;
pub use run::{ChangedDocuments, Run, RunBuilder, RunPiece};

/// Longer fields are cut. No release has stored such an entry whole.
const FIELDS_BYTES_MAX: usize = KEY_BYTES_MAX - crate::encoding::INDEX_PREFIX_BYTES - 1;
/// The bytes that stay of them.
pub(crate) const CUT_FIELDS_BYTES: usize = 1_024;

/// An array in a field of a hashed index.
const ARRAY_IN_HASHED_INDEX: Code = Code(16766);

/// A document's keys in one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexKeys {
    /// The encoded fields of each key, sorted, without duplicates.
    pub keys: SmallVec<[Vec<u8>; 1]>,
    /// Where the document has arrays: the position of the field in the key, and the component of its path. Sorted. For a
    /// wildcard, the component is always 0.
    pub arrays: SmallVec<[(u16, u16); 2]>,
    /// The number of keys, including duplicates.
    pub generated: usize,
    /// Their bytes, before any was cut.
    pub generated_bytes: usize,
    /// Whether one was cut.
    pub has_cut: bool,
    /// The payload of all keys that have no score.
    payload: payload::Payload,
    scores: BTreeMap<Vec<u8>, [u8; 4]>,
}

impl IndexKeys {
    /// The payload of one of the keys.
    pub fn payload(&self, fields: &[u8]) -> &[u8] {
        self.scores.get(fields).map_or(&self.payload, |score| score)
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

/// The keys for which earlier versions may have written entries of `document`, in addition to its [`keys`]. They are removed
/// with the document's other entries. Empty unless a path can take an element from a position.
pub(crate) fn former_keys(spec: &IndexSpec, document: DocRef<'_>) -> IndexKeys {
    match spec.key.iter().any(|(path, _)| path.split('.').skip(1).any(is_position)) {
        true => keys_with(spec, (document, Others::All), &mut |_| Ok(())).unwrap_or_default(),
        false => IndexKeys::default(),
    }
}

/// Whether a component of a path can be a position in an array.
pub(crate) fn is_position(component: &str) -> bool {
    component.bytes().all(|byte| byte.is_ascii_digit())
}

fn keys_with(spec: &IndexSpec, source: (DocRef<'_>, Others), admit: &mut Admit<'_>) -> Result<IndexKeys> {
    let (mut found, parts) = (IndexKeys::default(), special::Parts::of(spec, source.0)?);
    visit_keys(spec, source, &parts, &mut |kinds, values, arrays| {
        let mut fields = encode(kinds, values, spec.options.collation());
        admit(&fields)?;
        found.generated += 1;
        found.generated_bytes += fields.len();
        found.has_cut |= cut(&mut fields);
        found.scores.extend(parts.score(kinds, values).map(|score| (fields.clone(), score.to_le_bytes())));
        if found.keys.last() != Some(&fields) {
            found.keys.push(fields);
        }
        add_arrays(&mut found.arrays, arrays);
        check_count(found.generated)
    })?;
    let is_plain = !spec.key.iter().any(|(_, kind)| kind.is_special() || kind.is_wildcard());
    found.payload = match is_plain && !found.has_cut && !found.keys.is_empty() {
        true => payload::of_document(spec, source.0),
        false => parts.into_packed().into(),
    };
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
    let parts = special::Parts::of(spec, document).ok()?;
    visit_keys(spec, (document, Others::Documents), &parts, &mut |kinds, values, _| {
        let mut own = encode(kinds, values, spec.options.collation());
        cut(&mut own);
        if own == fields {
            found =
                Some(values.iter().map(|value| value.map_or(Bson::Null, |value| value.to_bson())).collect());
        }
        Ok(())
    })
    .ok()?;
    found
}

/// Gets the fields of a key: how each is indexed, and its value.
type VisitKey<'v> = dyn FnMut(&[KeyKind], &[Option<Value<'_>>], &Arrays) -> Result<()> + 'v;

/// Calls `visit` for every key that the document has in the index. Keys may repeat.
fn visit_keys(
    spec: &IndexSpec,
    (document, others): (DocRef<'_>, Others),
    parts: &special::Parts,
    visit: &mut VisitKey<'_>,
) -> Result<()> {
    if parts.is_left_out {
        return Ok(());
    }
    let kinds: SmallVec<[KeyKind; 4]> = spec.key.iter().map(|(_, kind)| *kind).collect();
    if kinds.iter().any(|kind| kind.is_wildcard()) {
        return wildcard::visit_keys(spec, &kinds, document, visit);
    }
    if kinds.iter().any(|kind| kind.is_special()) {
        return special::visit_keys(spec, &kinds, (document, others), parts, visit);
    }
    let paths = spec.key.iter().map(|(path, _)| path.as_str());
    walk(paths, document, others, &mut |values, arrays| {
        if spec.options.sparse && values.iter().all(Option::is_none) {
            return Ok(());
        }
        let is_hashed = |field: u16| kinds.get(usize::from(field)) == Some(&KeyKind::Hashed);
        if let Some((field, _)) = arrays.iter().find(|(field, _)| is_hashed(*field)) {
            return Err(hashed_array(spec, *field));
        }
        visit(&kinds, values, arrays)
    })
}

/// The encoded fields of a key.
fn encode(kinds: &[KeyKind], values: &[Option<Value<'_>>], collation: &Collation) -> Vec<u8> {
    let mut fields = Vec::with_capacity(16 * values.len());
    let mut kinds = kinds.iter().peekable();
    for value in values {
        let Some(kind) = kinds.next() else { break };
        let value = value.as_ref().unwrap_or(&Value::Null);
        match kind {
            KeyKind::Hashed => {
                let hash = Value::Int64(hash_of(value, collation));
                encode_field(Some(&hash), kind.direction(), &mut fields);
            }
            // The path before the value of a wildcard consists of names, to which collations do not apply.
            _ if kinds.peek().is_some_and(|next| next.is_wildcard()) => {
                encode_field(Some(value), kind.direction(), &mut fields);
            }
            _ => encode_collated(value, kind.direction(), collation, &mut fields),
        }
    }
    fields
}

/// Cuts the encoded fields of a key if they are too long. Returns whether they were.
fn cut(fields: &mut Vec<u8>) -> bool {
    let is_long = fields.len() > FIELDS_BYTES_MAX;
    if is_long {
        *fields = [&fields[..CUT_FIELDS_BYTES], &key::wide_hash(fields)].concat();
    }
    is_long
}

/// Appends an encoded value of a document.
pub(crate) fn encode_collated(
    value: &Value<'_>,
    direction: SortDirection,
    collation: &Collation,
    out: &mut Vec<u8>,
) {
    match direction {
        SortDirection::Ascending => collation.encode(value, out),
        SortDirection::Descending => collation.encode_descending(value, out),
    }
}

/// The hash by which a hashed index has a value. Values that are equal have the same hash.
pub(crate) fn hash_of(value: &Value<'_>, collation: &Collation) -> i64 {
    let mut encoded = Vec::with_capacity(16);
    collation.encode(value, &mut encoded);
    key::hash(&encoded).cast_signed()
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

fn hashed_array(spec: &IndexSpec, field: u16) -> Error {
    let path = spec.key.get(usize::from(field)).map_or("", |(path, _)| path.as_str());
    let message =
        format!("hashed indexes do not currently support array values. Found array at path: {path}");
    Error::new(ARRAY_IN_HASHED_INDEX, message)
}
