//! Decodes only those parts of a large value that an update reaches, and puts them back among the bytes of the other parts.
//!
//! `walk` changes such an *excerpt* as if it were the whole value. The excerpt of a document has the named fields. That of an array has
//! the elements that filters choose, or else placeholders for the elements that no operator reads.
//!
//! Invariant: the result has the bytes that decoding the whole value would give. An error may describe the excerpt, so the caller must
//! repeat a failed update without excerpts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::{Result, limits};
use bson::{Bson, Document};

use super::finish;
use super::operator::Operator;
use super::parse::Modifiers;
use super::splice::{push_field, push_header};
use super::tree::{Fields, Name, UpdateNode, element_index};
use crate::context::EvalContext;
use crate::value::{ArrayRef, ElementNames, RawDoc, RawElement, is_canonical};

/// A smaller value is decoded as a whole.
pub(super) const LARGE_BYTES_MIN: usize = 1024;

/// How an excerpt relates to the old value.
pub(super) struct Excerpt<'a> {
    old: RawElement<'a>,
    layout: Layout<'a>,
}

enum Layout<'a> {
    /// The pieces are fields. Any other field is new.
    Fields(Vec<Piece<'a>>),
    /// The pieces are elements. Those from `length` on are new.
    Elements { pieces: Vec<Piece<'a>>, length: usize },
    /// Each old element is a timestamp with its position here. Operators only move and drop these.
    Placeholders(Vec<RawElement<'a>>),
}

/// A field or an element that was decoded.
struct Piece<'a> {
    name: &'a str,
    /// Its position in the excerpt of an array.
    slot: usize,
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
    pub(super) cx: &'u EvalContext,
}

impl Excerpter<'_> {
    /// The excerpt of a top-level field.
    pub(super) fn of_field<'a>(&self, name: &str, old: RawElement<'a>) -> Decoded<'a> {
        // The checks of an update compare these fields with their old values.
        if old.value.len() < LARGE_BYTES_MIN || name == "_id" || name.starts_with('$') {
            return Ok(None);
        }
        let Some(node) = self.modifiers.fields.named.get(&Name(name.to_owned())) else { return Ok(None) };
        let decoded = self.decode(node, old)?;
        Ok(decoded
            .filter(|_| old.decode().is_some_and(|value| is_canonical(&value, limits::NESTING_MAX - 1))))
    }

    fn decode<'a>(&self, node: &UpdateNode, old: RawElement<'a>) -> Decoded<'a> {
        match node {
            _ if old.value.len() < LARGE_BYTES_MIN => Ok(None),
            UpdateNode::Fields(fields) if old.is_document() || old.is_array() => self.named(fields, old),
            UpdateNode::Elements(children) if old.is_array() && !children.contains_key("") => {
                self.chosen(children, old)
            }
            UpdateNode::Leaf(leaf) if old.is_array() && only_moves_elements(&leaf.operator) => {
                let elements: Vec<_> = parts(old).map(|(element, _)| element).collect();
                let placeholder = |increment| Bson::Timestamp(bson::Timestamp { time: 0, increment });
                let excerpt = Bson::Array((0..elements.len() as u32).map(placeholder).collect());
                Ok(Some((excerpt, Excerpt { old, layout: Layout::Placeholders(elements) })))
            }
            _ => Ok(None),
        }
    }

    fn named<'a>(&self, fields: &Fields, old: RawElement<'a>) -> Decoded<'a> {
        let children = fields.resolved(&self.array_index.unwrap_or(0).to_string(), &[])?;
        let is_alias = |name: &Name| element_index(&name.0).is_some_and(|index| index.to_string() != name.0);
        if old.is_array() && children.keys().any(is_alias) {
            return Ok(None);
        }
        let children: BTreeMap<&[u8], &UpdateNode> =
            children.iter().map(|(name, node)| (name.0.as_bytes(), &**node)).collect();
        let (mut pieces, mut values) = (Vec::new(), Vec::new());
        let reached =
            parts(old).enumerate().filter_map(|(slot, part)| Some((slot, *children.get(part.0.name)?, part)));
        for (slot, node, (part, bytes)) in reached.take(children.len()) {
            let (value, inner) = self.decode(node, part)?.unzip();
            values.push(value.unwrap_or_else(|| whole(&part)));
            pieces.push(Piece { name: name_of(&part), slot, bytes, inner });
        }
        if old.is_document() {
            let excerpt: Document = pieces.iter().map(|piece| piece.name.to_owned()).zip(values).collect();
            return Ok(Some((Bson::Document(excerpt), Excerpt { old, layout: Layout::Fields(pieces) })));
        }
        // The length of the array matters only if an operator may write beyond its end.
        let length = match pieces.last() {
            Some(last) if pieces.len() == children.len() => last.slot + 1,
            _ => ArrayRef::Raw(RawDoc::new(old.value)).len(),
        };
        let mut excerpt = vec![Bson::Null; length];
        pieces.iter().zip(values).for_each(|(piece, value)| excerpt[piece.slot] = value);
        Ok(Some((Bson::Array(excerpt), Excerpt { old, layout: Layout::Elements { pieces, length } })))
    }

    fn chosen<'a>(&self, children: &BTreeMap<String, UpdateNode>, old: RawElement<'a>) -> Decoded<'a> {
        let (mut pieces, mut excerpt) = (Vec::new(), Vec::new());
        for (element, bytes) in parts(old) {
            for identifier in children.keys() {
                if self.modifiers.array_filters.chooses_encoded(identifier, &element, self.cx)? {
                    pieces.push(Piece { name: name_of(&element), slot: excerpt.len(), bytes, inner: None });
                    excerpt.push(whole(&element));
                    break;
                }
            }
        }
        let layout = Layout::Elements { pieces, length: excerpt.len() };
        Ok(Some((Bson::Array(excerpt), Excerpt { old, layout })))
    }
}

/// Whether the operator reads no element, and adds none that looks like a placeholder.
fn only_moves_elements(operator: &Operator) -> bool {
    match operator {
        Operator::Push(push) => push
            .unsorted_values()
            .is_some_and(|values| !values.iter().any(|value| matches!(value, Bson::Timestamp(_)))),
        other => matches!(other, Operator::Pop(_)),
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

fn whole(part: &RawElement<'_>) -> Bson {
    part.decode().map(|value| value.to_bson()).unwrap_or_default()
}

impl Excerpt<'_> {
    /// Appends the whole field, given the changed excerpt.
    pub(super) fn write(&self, changed: Bson, out: &mut Vec<u8>) -> Result<()> {
        finish::check_depth(finish::depth(&changed))?;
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
            (Layout::Elements { pieces, length }, Bson::Array(mut elements)) => {
                self.write_pieces(
                    pieces,
                    &mut |piece| elements.get_mut(piece.slot).map(std::mem::take),
                    out,
                )?;
                for (position, element) in elements.into_iter().enumerate().skip(*length) {
                    push_field(&position.to_string(), element, out)?;
                }
            }
            (Layout::Placeholders(old), Bson::Array(elements)) => {
                let mut names = ElementNames::default();
                for element in elements {
                    let name = names.next_name();
                    match element
                        .as_timestamp()
                        .and_then(|placeholder| old.get(placeholder.increment as usize))
                    {
                        Some(kept) => {
                            push_header(kept.tag, name, out);
                            out.extend_from_slice(kept.value);
                        }
                        None => push_field(&String::from_utf8_lossy(name), element, out)?,
                    }
                }
            }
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
