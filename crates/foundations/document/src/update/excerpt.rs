//! Decodes only those parts of a large value that an update reaches, and puts them back among the bytes of the other parts.
//!
//! `walk` changes such an *excerpt* as if it were the whole value. The excerpt of a document has the named fields. So has that of an array
//! whose elements are named by their indexes: it is a document. Otherwise it has the elements that filters choose, or is a stand-in
//! (`array_splice`).
//!
//! Invariant: the result has the bytes that decoding the whole value would give. An error may describe the excerpt, so the caller must
//! repeat a failed update without excerpts.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::{Result, limits};
use bson::{Bson, Document};

use super::array_splice::ArraySplice;
use super::finish;
use super::parse::Modifiers;
use super::splice::{push_field, push_header};
use super::tree::{Fields, Name, UpdateNode, element_index};
use super::walk::PADDING_MAX;
use crate::context::EvalContext;
use crate::value::{ArrayRef, RawDoc, RawElement, Value, is_canonical};

/// A smaller value is decoded as a whole.
pub(super) const LARGE_BYTES_MIN: usize = 1024;
/// The type of `null` in BSON.
const NULL_TAG: u8 = 0x0A;

/// How an excerpt relates to the old value.
pub(super) struct Excerpt<'a> {
    old: RawElement<'a>,
    layout: Layout<'a>,
}

enum Layout<'a> {
    /// The pieces are fields. Any other field is new.
    Fields(Vec<Piece<'a>>),
    /// The pieces are elements, named by their indexes. Any other one is beyond the end, and nulls fill the gap.
    Indexed {
        pieces: Vec<Piece<'a>>,
        length: usize,
    },
    /// The pieces are elements, in their order.
    Chosen(Vec<Piece<'a>>),
    Spliced(ArraySplice),
}

/// A field or an element that was decoded.
struct Piece<'a> {
    name: &'a str,
    /// Its place in the old value.
    bytes: Range<usize>,
    /// `None` if it was decoded as a whole.
    inner: Option<Excerpt<'a>>,
}

/// `None` if the value must be decoded as a whole.
type Decoded<'a> = Result<Option<(Bson, Excerpt<'a>)>>;

/// Makes the excerpts for one update of one document.
pub(super) struct Excerpter<'u> {
    pub(super) modifiers: &'u Modifiers,
    /// The index that replaces `$`.
    pub(super) array_index: Option<u32>,
    /// A smaller value is decoded as a whole.
    pub(super) bytes_min: usize,
    /// The most nulls that the arrays so far may get.
    pub(super) padding: Cell<usize>,
    pub(super) cx: &'u EvalContext,
}

impl Excerpter<'_> {
    /// The excerpt of a top-level field.
    pub(super) fn of_field<'a>(&self, name: &str, old: RawElement<'a>) -> Decoded<'a> {
        // The checks of an update compare these fields with their old values.
        if old.value.len() < self.bytes_min || name == "_id" || name.starts_with('$') {
            return Ok(None);
        }
        let Some(node) = self.modifiers.fields.named.get(&Name(name.to_owned())) else { return Ok(None) };
        let decoded = self.decode(node, old)?;
        Ok(decoded
            .filter(|_| old.decode().is_some_and(|value| is_canonical(&value, limits::NESTING_MAX - 1))))
    }

    fn decode<'a>(&self, node: &UpdateNode, old: RawElement<'a>) -> Decoded<'a> {
        match node {
            _ if old.value.len() < self.bytes_min => Ok(None),
            UpdateNode::Fields(fields) if old.is_document() || old.is_array() => self.named(fields, old),
            UpdateNode::Elements(children) if old.is_array() && !children.contains_key("") => {
                self.chosen(children, old)
            }
            UpdateNode::Leaf(leaf) if old.is_array() && old.value.len() >= LARGE_BYTES_MIN => {
                let spliced = ArraySplice::of(&leaf.operator, RawDoc::new(old.value), self.cx)?;
                Ok(spliced.map(|(stand_in, splice)| {
                    (Bson::Array(stand_in), Excerpt { old, layout: Layout::Spliced(splice) })
                }))
            }
            _ => Ok(None),
        }
    }

    fn named<'a>(&self, fields: &Fields, old: RawElement<'a>) -> Decoded<'a> {
        let children = fields.resolved(&self.array_index.unwrap_or(0).to_string(), &[])?;
        let is_index = |name: &Name| element_index(&name.0).is_some_and(|index| index.to_string() == name.0);
        // These are errors in an array, but not in a document.
        if old.is_array() && !(children.keys().all(is_index) && self.modifiers.renames.is_empty()) {
            return Ok(None);
        }
        let last_index = children.keys().next_back().and_then(|name| element_index(&name.0)).unwrap_or(0);
        let children: BTreeMap<&[u8], &UpdateNode> =
            children.iter().map(|(name, node)| (name.0.as_bytes(), &**node)).collect();
        let (mut pieces, mut excerpt) = (Vec::new(), Document::new());
        let reached = parts(old).filter_map(|part| Some((*children.get(part.0.name)?, part)));
        for (node, (part, bytes)) in reached.take(children.len()) {
            let (value, inner) = self.decode(node, part)?.unzip();
            excerpt.insert(name_of(&part), value.map_or_else(|| self.whole(&part), Ok)?);
            pieces.push(Piece { name: name_of(&part), bytes, inner });
        }
        if old.is_document() {
            return Ok(Some((Bson::Document(excerpt), Excerpt { old, layout: Layout::Fields(pieces) })));
        }
        // The length of the array matters only if an operator may write beyond its end.
        let length = if pieces.len() == children.len() {
            last_index + 1
        } else {
            ArrayRef::Raw(RawDoc::new(old.value)).len()
        };
        self.padding.set(self.padding.get() + last_index.saturating_sub(length));
        let layout = Layout::Indexed { pieces, length };
        Ok((self.padding.get() <= PADDING_MAX).then_some((Bson::Document(excerpt), Excerpt { old, layout })))
    }

    fn chosen<'a>(&self, children: &BTreeMap<String, UpdateNode>, old: RawElement<'a>) -> Decoded<'a> {
        let (mut pieces, mut excerpt) = (Vec::new(), Vec::new());
        for (element, bytes) in parts(old) {
            for identifier in children.keys() {
                if self.modifiers.array_filters.chooses_encoded(identifier, &element, self.cx)? {
                    self.cx.memory.grow(size_of::<Piece<'_>>())?;
                    pieces.push(Piece { name: name_of(&element), bytes, inner: None });
                    excerpt.push(self.whole(&element)?);
                    break;
                }
            }
        }
        Ok(Some((Bson::Array(excerpt), Excerpt { old, layout: Layout::Chosen(pieces) })))
    }

    fn whole(&self, part: &RawElement<'_>) -> Result<Bson> {
        part.decode().map_or(Ok(Bson::Null), |value| self.cx.decode(&value))
    }
}

/// The fields or the elements of a value, with their places in it.
fn parts(value: RawElement<'_>) -> impl Iterator<Item = (RawElement<'_>, Range<usize>)> {
    let (mut fields, length) = (RawDoc::new(value.value).iter(), value.value.len());
    std::iter::from_fn(move || {
        let start = length - fields.rest().len();
        let part = fields.next_element()?;
        Some((part, start..length - fields.rest().len()))
    })
}

fn name_of<'a>(part: &RawElement<'a>) -> &'a str {
    std::str::from_utf8(part.name).unwrap_or_default()
}

impl Excerpt<'_> {
    /// Appends the whole field, given the changed excerpt.
    pub(super) fn write(&self, changed: Bson, out: &mut Vec<u8>) -> Result<()> {
        finish::check_depth(finish::depth(&Value::from(&changed)))?;
        push_header(self.old.tag, self.old.name, out);
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        match (&self.layout, changed) {
            (Layout::Fields(pieces), Bson::Document(mut fields)) => {
                self.write_pieces(pieces, &mut |piece| fields.get_mut(piece.name).map(std::mem::take), out)?;
                let written: BTreeSet<&str> = pieces.iter().map(|piece| piece.name).collect();
                for (name, value) in fields.into_iter().filter(|(name, _)| !written.contains(name.as_str())) {
                    push_field(&name, value, out)?;
                }
            }
            (Layout::Indexed { pieces, length }, Bson::Document(mut elements)) => {
                // An element that is unset becomes null.
                let mut changed = |piece: &Piece<'_>| {
                    Some(elements.get_mut(piece.name).map(std::mem::take).unwrap_or_default())
                };
                self.write_pieces(pieces, &mut changed, out)?;
                let mut next = *length;
                for (name, value) in elements {
                    let Some(index) = element_index(&name).filter(|index| *index >= next) else { continue };
                    (next..index).for_each(|gap| push_header(NULL_TAG, gap.to_string().as_bytes(), out));
                    push_field(&name, value, out)?;
                    next = index + 1;
                }
            }
            (Layout::Chosen(pieces), Bson::Array(elements)) => {
                let mut elements = elements.into_iter();
                self.write_pieces(pieces, &mut |_| elements.next(), out)?;
            }
            (Layout::Spliced(splice), Bson::Array(_)) => splice.write(RawDoc::new(self.old.value), out)?,
            _ => unreachable!("no operator replaces a value of which it has an excerpt"),
        }
        out.push(0);
        let length = out.len() - start;
        finish::check_size(length)?;
        out[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
        Ok(())
    }

    /// Appends the old parts. `changed` returns the new value of a piece, unless it was removed.
    fn write_pieces(
        &self,
        pieces: &[Piece<'_>],
        changed: &mut dyn FnMut(&Piece<'_>) -> Option<Bson>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let (old, mut copied) = (self.old.value, 4);
        for piece in pieces {
            out.extend_from_slice(old.get(copied..piece.bytes.start).unwrap_or_default());
            copied = piece.bytes.end;
            match (changed(piece), &piece.inner) {
                (Some(value), Some(inner)) => inner.write(value, out)?,
                (Some(value), None) => push_field(piece.name, value, out)?,
                (None, _) => {}
            }
        }
        out.extend_from_slice(old.get(copied..old.len() - 1).unwrap_or_default());
        Ok(())
    }
}
