//! The payload of an entry of a plain index: what its key lacks to give back the document's fields.
//!
//! Equal values have equal keys, so a key has neither the type of a number, nor whether null stands for a missing field. The payload
//! has a byte for each field of the key, and a last one for `_id`: the field's rank in the document, and its type. Always holds: a
//! document that is made of an entry has the bytes that the stored one has of these fields, in the same order.

use std::collections::BTreeSet;

use catalog::IndexSpec;
use document::sort::SortDirection;
use document::{DocBuf, DocRef, DocWriter, Kind, Value, key};
use smallvec::SmallVec;

use crate::encoding::{IndexEntry, without_suffix};

/// The payload of a plain index fits in here.
pub(crate) type Payload = SmallVec<[u8; SLOTS_MAX]>;

/// A rank has four bits.
const SLOTS_MAX: usize = 16;
/// The key does not give the value back.
const UNKNOWN: u8 = 0;
const MISSING: u8 = 1;
/// The types with the codes from 2 on.
const KINDS: [Kind; 9] = [
    Kind::NULL,
    Kind::INT32,
    Kind::INT64,
    Kind::DOUBLE,
    Kind::STRING,
    Kind::OBJECT_ID,
    Kind::BOOLEAN,
    Kind::DATE,
    Kind::BINARY,
];

/// The payload of a document's entries. Empty if the index has too many fields, or the document is no stored one.
pub(super) fn of_document(spec: &IndexSpec, document: DocRef<'_>) -> Payload {
    let DocRef::Raw(document) = document else { return Payload::new() };
    let mut fields = document.iter();
    let fields = std::iter::from_fn(|| fields.next_element());
    of_slots(spec, fields.filter_map(|field| Some((slot_of(spec, field.name)?, code_of(field.decode())))))
}

/// The code of a value's type.
#[inline]
pub(super) fn code_of(value: Option<Value<'_>>) -> u8 {
    let kind = value.filter(key::can_decode).map(|value| value.kind());
    (2..).zip(KINDS).find(|(_, known)| Some(*known) == kind).map_or(UNKNOWN, |(code, _)| code)
}

/// The payload from the slots and the codes of a document's fields, in their order.
#[inline]
pub(super) fn of_slots(spec: &IndexSpec, fields: impl Iterator<Item = (usize, u8)>) -> Payload {
    let id_slot @ ..SLOTS_MAX = spec.key.len() else { return Payload::new() };
    let (mut payload, mut rank) = (Payload::from_buf_and_len([MISSING; SLOTS_MAX], id_slot + 1), 0_u8);
    let has_texts = spec.options.collation().is_simple();
    for (slot, code) in fields {
        let Some(byte) = payload.get_mut(slot) else { continue };
        let is_known =
            code != UNKNOWN && (has_texts || slot == id_slot || KINDS[usize::from(code - 2)] != Kind::STRING);
        // A name may occur twice.
        *byte = match *byte {
            MISSING if is_known => {
                rank += 1;
                (rank - 1) << 4 | code
            }
            _ => UNKNOWN,
        };
    }
    payload
}

/// The slot of a top-level field: the field of the key that has its value, or the last one for `_id`.
#[inline]
pub(super) fn slot_of(spec: &IndexSpec, name: &[u8]) -> Option<usize> {
    if name == b"_id" {
        return Some(spec.key.len());
    }
    spec.key
        .iter()
        .position(|(path, kind)| path.as_bytes() == name && kind.is_by_value() && !name.contains(&b'.'))
}

/// Makes documents with some top-level fields of the entries of an index.
#[derive(Debug)]
pub(crate) struct Cover {
    /// For each field of the key and for `_id`: how it is encoded, and its name if it is needed.
    slots: Vec<(bool, Option<String>)>,
    buffer: Vec<u8>,
}

impl Cover {
    /// `None` if the plain index lacks one of the fields.
    pub(crate) fn new(spec: &IndexSpec, fields: &BTreeSet<String>) -> Option<Cover> {
        let slot = |name: &str| slot_of(spec, name.as_bytes());
        fields.iter().try_for_each(|name| slot(name).map(drop))?;
        let directions = spec.key.iter().map(|(_, kind)| kind.direction() == SortDirection::Descending);
        let mut slots: Vec<_> =
            directions.chain([false]).map(|is_descending| (is_descending, None)).collect();
        for name in fields {
            slots.get_mut(slot(name)?)?.1 = Some(name.clone());
        }
        Some(Cover { slots, buffer: Vec::new() })
    }

    /// `None` if the entry does not tell one of the fields.
    pub(crate) fn document(&mut self, entry: IndexEntry<'_>) -> Option<DocBuf> {
        if entry.payload.len() != self.slots.len() {
            return None;
        }
        let (mut found, mut rest) = (SmallVec::<[(u8, &str, &[u8], bool); 4]>::new(), entry.fields);
        for (slot, ((is_descending, name), byte)) in self.slots.iter().zip(entry.payload).enumerate() {
            let mut encoded = entry.id;
            if slot + 1 < self.slots.len() {
                (encoded, rest) = rest.split_at_checked(key::encoded_len(rest, *is_descending)?)?;
            } else if name.is_some() {
                encoded = without_suffix(encoded);
            }
            if let Some(name) = name.as_deref().filter(|_| *byte != MISSING) {
                found.push((*byte, name, encoded, *is_descending));
            }
        }
        found.sort_unstable_by_key(|(byte, ..)| *byte);
        let mut writer = DocWriter::with_capacity(entry.fields.len() + 32 * (found.len() + 1));
        for (byte, name, encoded, is_descending) in found {
            let kind = KINDS.get(usize::from(byte & 0x0F).checked_sub(2)?)?;
            let value: Value<'_> = key::decode(encoded, is_descending, *kind, &mut self.buffer)?;
            writer.field(name, &value);
        }
        writer.finish()
    }
}
