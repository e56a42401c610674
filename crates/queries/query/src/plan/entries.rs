//! What an index entry tells without its document: whether it is within the bounds, where the next one within them can be,
//! whether its text matches a pattern, and its sort key.

use base::Result;
use document::filter::Regex;
use document::sort::{SortDirection, SortSpec};
use document::{Collation, EvalContext, Value, key};
use storage::kv::prefix_end;
use storage::{Direction, KeyRange};

use super::access::{IndexAccess, arrays_of, key_prefix};
use crate::encoding::{IndexEntry, TAG_DOCUMENT};
use crate::ties::Ties;

/// The number of rejected entries with the same first fields after which a seek is likely to be cheaper than more steps.
const STEPS_BEFORE_JUMP: u32 = 8;

/// The encoded values that a field of an entry may have, in ascending order.
#[derive(Clone, Debug)]
pub(super) struct FieldCheck {
    pub(super) field: usize,
    pub(super) allowed: Vec<KeyRange>,
}

/// A regular expression that a field of an entry must match.
#[derive(Clone, Debug)]
pub(super) struct FieldPattern {
    pub(super) field: usize,
    pub(super) regex: Regex,
}

/// Why an entry is outside of the bounds.
pub(crate) struct Rejection<'a> {
    /// The fields before the one that is outside, and its value.
    before: &'a [u8],
    value: &'a [u8],
    allowed: &'a [KeyRange],
}

/// Decides when a scan jumps over rejected entries.
#[derive(Debug, Default)]
pub(crate) struct Jumps {
    before: Vec<u8>,
    rejected: u32,
}

/// How the sort key of a document is made of the parts of its entry.
#[derive(Debug)]
pub(crate) struct EntryOrder {
    parts: Vec<OrderPart>,
    /// The parts that order ties, and the direction of the documents' keys. `None` if the entries lack such a part.
    ties: Option<(Vec<OrderPart>, Direction)>,
}

#[derive(Debug)]
struct OrderPart {
    /// `None` for the `_id`.
    field: Option<usize>,
    is_inverted: bool,
}

impl IndexAccess {
    /// Whether an entry with these encoded fields lies within the bounds, if it is known to be in the ranges.
    pub(crate) fn accepts(&self, fields: &[u8]) -> bool {
        self.rejection(fields).is_none()
    }

    /// Like [`IndexAccess::accepts`], with the reason.
    #[inline]
    pub(crate) fn rejection<'a>(&'a self, fields: &'a [u8]) -> Option<Rejection<'a>> {
        self.checks.iter().find_map(|FieldCheck { field, allowed }| {
            let (before, value) = self.field(*field, fields)?;
            let next = allowed.partition_point(|range| &range.start[..] <= value);
            let last = next.checked_sub(1).and_then(|last| allowed.get(last));
            (!last.is_some_and(|range| range.contains(value))).then_some(Rejection { before, value, allowed })
        })
    }

    /// Whether an entry within the bounds matches the regular expressions on its fields. Fails like they do.
    #[inline]
    pub(crate) fn matches_patterns(
        &self,
        fields: &[u8],
        text: &mut Vec<u8>,
        cx: &EvalContext,
    ) -> Result<bool> {
        for FieldPattern { field, regex } in &self.patterns {
            // The only value within the bounds that is no text is the regular expression itself, which matches.
            let value = self.field(*field, fields).map(|(_, value)| value);
            if let Some(text) =
                value.and_then(|value| key::decode_text(value, self.is_descending(*field), text))
            {
                cx.read(&Value::String(text))?;
                if !regex.is_match(text, cx)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The encoded fields of an entry before this one, and this one.
    pub(crate) fn field<'b>(&self, field: usize, fields: &'b [u8]) -> Option<(&'b [u8], &'b [u8])> {
        let length =
            |field: usize, start: usize| key::encoded_len(fields.get(start..)?, self.is_descending(field));
        let start = (0..field).try_fold(0, |start, field| Some(start + length(field, start)?))?;
        Some((fields.get(..start)?, fields.get(start..start + length(field, start)?)?))
    }

    /// Null or undefined, if an encoded value of a field is one of them.
    pub(crate) fn nullish(&self, field: usize, encoded: &[u8]) -> Option<Value<'static>> {
        let direction =
            if self.is_descending(field) { SortDirection::Descending } else { SortDirection::Ascending };
        [Value::Null, Value::Undefined].into_iter().find(|value| {
            let mut bytes = Vec::new();
            crate::index::encode_field(Some(value), direction, &mut bytes);
            bytes == encoded
        })
    }

    /// The part of a range that the scan visits after all entries that begin with these fields.
    pub(crate) fn after_fields(&self, fields: &[u8], range: &KeyRange) -> KeyRange {
        let prefix = [&key_prefix(self.index.spec.id)[..], fields].concat();
        match self.direction {
            Direction::Forward => {
                KeyRange { start: prefix_end(&prefix).expect("no tag is 0xFF"), end: range.end.clone() }
            }
            Direction::Reverse => KeyRange::new(range.start.clone(), prefix),
        }
    }

    /// How the entries give the sort keys of their documents. `None` if they do not.
    pub(crate) fn entry_order(
        &self,
        sort: &SortSpec,
        ties: Option<&Ties>,
        collation: &Collation,
    ) -> Option<EntryOrder> {
        let spec = &self.index.spec;
        if !self.is_plain() || self.is_on_id() || spec.options.collation() != collation {
            return None;
        }
        let part = |(path, direction): &(document::path::Path, SortDirection)| {
            let name = path.to_string();
            let field = spec.key.iter().position(|(path, kind)| *path == name && kind.is_by_value());
            let is_known = match field {
                Some(field) => arrays_of(&self.index, field).is_empty(),
                None => name == "_id" && collation.is_simple(),
            };
            let is_descending = field.is_some_and(|field| self.is_descending(field));
            is_known.then_some(OrderPart {
                field,
                is_inverted: is_descending != (*direction == SortDirection::Descending),
            })
        };
        let parts = |sort: &SortSpec| sort.keys.iter().map(part).collect::<Option<Vec<_>>>();
        let ties = match ties {
            Some(ties) => parts(&ties.further).map(|further| (further, ties.direction)),
            None => Some((Vec::new(), Direction::Forward)),
        };
        Some(EntryOrder { parts: parts(sort)?, ties })
    }

    fn is_descending(&self, field: usize) -> bool {
        self.scanned()
            .spec
            .key
            .get(field)
            .is_some_and(|(_, kind)| kind.direction() == SortDirection::Descending)
    }
}

impl EntryOrder {
    /// Whether its keys also order ties.
    pub(crate) fn is_complete(&self) -> bool {
        self.ties.is_some()
    }

    /// Replaces `key` by the sort key of the entry's document. Returns its length without what orders ties. `None` if the entry's fields
    /// are malformed.
    pub(crate) fn sort_key(
        &self,
        access: &IndexAccess,
        entry: IndexEntry<'_>,
        key: &mut Vec<u8>,
    ) -> Option<usize> {
        let append = |parts: &[OrderPart], key: &mut Vec<u8>| {
            for OrderPart { field, is_inverted } in parts {
                let value = match field {
                    Some(field) => access.field(*field, entry.fields)?.1,
                    None => crate::encoding::without_suffix(entry.id),
                };
                let mask = if *is_inverted { 0xFF } else { 0 };
                key.extend(value.iter().map(|byte| byte ^ mask));
            }
            Some(key.len())
        };
        key.clear();
        let length = append(&self.parts, key)?;
        if let Some((further, direction)) = &self.ties {
            append(further, key)?;
            if *direction == Direction::Reverse {
                key.extend([TAG_DOCUMENT].iter().chain(entry.id).map(|byte| !byte));
            }
        }
        Some(length)
    }
}

impl Jumps {
    /// Notes a rejected entry of a range. Returns what is left of the range, if the scan should jump there.
    pub(crate) fn after(
        &mut self,
        access: &IndexAccess,
        rejection: &Rejection<'_>,
        range: &KeyRange,
    ) -> Option<KeyRange> {
        let Rejection { before, value, allowed } = *rejection;
        if self.before != before {
            before.clone_into(&mut self.before);
            self.rejected = 0;
        }
        self.rejected += 1;
        if self.rejected < STEPS_BEFORE_JUMP {
            return None;
        }
        self.rejected = 0;
        let at = |bound: &[u8]| [&key_prefix(access.index.spec.id)[..], before, bound].concat();
        let next = allowed.partition_point(|range| &range.start[..] <= value);
        let within = match access.direction {
            Direction::Forward => allowed
                .get(next)
                .map(|next| KeyRange { start: at(&next.start).into(), end: range.end.clone() }),
            Direction::Reverse => {
                let end = next.checked_sub(1).and_then(|last| allowed.get(last)?.end.as_ref());
                end.map(|end| KeyRange::new(range.start.clone(), at(end)))
            }
        };
        Some(within.unwrap_or_else(|| access.after_fields(before, range)))
    }
}
