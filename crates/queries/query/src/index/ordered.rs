//! The keys of one document in several ordered indexes, from a single pass over its fields and without allocations. Runs use it (`run`).
//!
//! Always holds: keys, arrays and payloads equal those of [`super::keys`], except that keys are not cut, and may repeat.

use base::Result;
use catalog::IndexSpec;
use document::key_values::{Arrays, Others};
use document::{DocRef, RawDoc, Value};
use smallvec::SmallVec;

use super::payload::{self, Payload};

/// The names of the top-level fields that any of the indexes needs.
pub(super) struct Names(Vec<String>);

/// Those fields of a document in its order, each with the position of its name and its code in payloads. A malformed one has no value.
pub(super) type Fields<'d> = SmallVec<[(usize, u8, Option<Value<'d>>); 16]>;

/// How an index finds its values among the [`Fields`].
pub(super) struct OrderedKey {
    /// For each path: the position of its first name, and its other names.
    paths: Vec<(usize, Vec<String>)>,
    /// For each name: its slot in the payload.
    slots: Vec<Option<usize>>,
}

impl Names {
    pub(super) fn new() -> Names {
        Names(vec!["_id".to_owned()])
    }

    /// Adds the names of an index. `None` if the index is not ordered.
    pub(super) fn add(&mut self, spec: &IndexSpec) -> Option<OrderedKey> {
        let mut paths = Vec::new();
        for (path, kind) in &spec.key {
            if !kind.is_ordered() || path.split('.').any(str::is_empty) {
                return None;
            }
            let mut names = path.split('.').map(str::to_owned);
            let first = names.next()?;
            let known = self.0.iter().position(|name| *name == first);
            paths.push((known.unwrap_or(self.0.len()), names.collect()));
            self.0.extend(known.is_none().then_some(first));
        }
        let slots = self.0.iter().map(|name| payload::slot_of(spec, name.as_bytes())).collect();
        Some(OrderedKey { paths, slots })
    }

    pub(super) fn find<'d>(&self, document: RawDoc<'d>, found: &mut Fields<'d>) {
        let mut fields = document.iter();
        while let Some(field) = fields.next_element() {
            // Names are too short for a call to pay off.
            let is_equal = |name: &String| {
                name.len() == field.name.len() && name.bytes().zip(field.name).all(|(a, b)| a == *b)
            };
            if let Some(name) = self.0.iter().position(is_equal) {
                let value = field.decode();
                found.push((name, payload::code_of(value), value));
            }
        }
    }
}

impl OrderedKey {
    pub(super) fn payload(&self, spec: &IndexSpec, fields: &Fields<'_>) -> Payload {
        payload::of_slots(
            spec,
            fields.iter().filter_map(|(name, code, _)| Some(((*self.slots.get(*name)?)?, *code))),
        )
    }

    /// Calls `visit` with the encoded fields of each key, which it makes in `buffer`, and with the arrays that the key comes from.
    pub(super) fn visit(
        &self,
        spec: &IndexSpec,
        (document, fields): (RawDoc<'_>, &Fields<'_>),
        buffer: &mut Vec<u8>,
        mut visit: impl FnMut(&[u8], &Arrays) -> Result<()>,
    ) -> Result<()> {
        if spec.options.partial_filter.is_none() && self.encode_single(spec, fields, buffer) {
            return visit(buffer, &Arrays::new());
        }
        super::visit_entries(spec, (DocRef::Raw(document), Others::Documents), &mut |entry| {
            buffer.clear();
            super::encode_to(entry, spec.options.collation(), buffer);
            visit(buffer, entry.arrays)
        })
    }

    /// Encodes the only key of a document. Returns false if a path has an array, or if a sparse index has no key.
    pub(super) fn encode_single(&self, spec: &IndexSpec, fields: &Fields<'_>, out: &mut Vec<u8>) -> bool {
        out.clear();
        let mut has_key = !spec.options.sparse;
        for ((first, rest), (_, kind)) in self.paths.iter().zip(&spec.key) {
            let mut value = fields.iter().find(|(name, ..)| name == first).and_then(|(.., value)| *value);
            for name in rest {
                value = match value {
                    Some(Value::Document(document)) => document.get(name),
                    Some(Value::Array(_)) => return false,
                    _ => None,
                };
            }
            if matches!(value, Some(Value::Array(_))) {
                return false;
            }
            has_key |= value.is_some();
            kind.properties().kind.encode(
                &value.unwrap_or(Value::Null),
                kind.direction(),
                spec.options.collation(),
                out,
            );
        }
        has_key
    }
}
