//! Updates the encoded document in place of a decoded one, so that only the written fields are decoded and encoded.
//!
//! [`apply`] is the hot path of small updates: it supports the operators that depend on one top-level field only. For
//! all other updates, `walk` runs between [`decode_fields`] and [`replace_fields`]. The result equals that of decoding
//! the whole document (a property test checks this), and the bytes of all other fields stay the same.

use std::collections::{BTreeMap, BTreeSet};

use base::{Error, Result};
use bson::{Bson, Document};
use smallvec::SmallVec;

use super::excerpt::{Excerpt, Excerpter};
use super::finish;
use super::operator::{Change, Operator, Site};
use super::tree::{Fields, UpdateNode};
use crate::context::EvalContext;
use crate::value::{DocBuf, RawDoc, RawElement, Value};

/// Most fields of an update that is spliced: each of them is compared with each field of the document.
const FIELDS_MAX: usize = 16;

/// Whether an update of these fields can be spliced into every document.
pub(super) fn suits(fields: &Fields) -> bool {
    fields.positional.is_none()
        && fields.named.len() <= FIELDS_MAX
        && fields.named.iter().all(|(name, node)| match node {
            UpdateNode::Leaf(leaf) => {
                name.0 != "_id" && !name.0.starts_with('$') && is_simple(&leaf.operator)
            }
            _ => false,
        })
}

/// Applies the update. Returns `None` when it changes nothing.
pub(super) fn apply(fields: &Fields, old: RawDoc<'_>, cx: &EvalContext) -> Result<Option<DocBuf>> {
    let mut site = Site { cx, inserting: false, renamed: Vec::new(), id: None, path: Vec::new() };
    let mut splices = Splices { old: old.bytes(), pieces: SmallVec::new() };
    let targets = locate(fields, old);
    let mut appended = Vec::new();
    for (target, (name, node)) in targets.iter().zip(&fields.named) {
        let UpdateNode::Leaf(leaf) = node else { continue };
        let operator = &leaf.operator;
        match target {
            Some(target) => splices.modify(operator, &name.0, target, old, &mut site)?,
            None => append(operator, &name.0, &site, &mut appended)?,
        }
    }
    if splices.pieces.is_empty() && appended.is_empty() {
        return Ok(None);
    }
    splices.assemble(&appended).map(Some)
}

/// The fields of which only excerpts were decoded, by their names.
pub(super) type Excerpts<'a> = BTreeMap<&'a str, Excerpt<'a>>;

/// Decodes the fields with these names, and `_id`. Without an excerpter, it decodes each as a whole.
pub(super) fn decode_fields<'a>(
    old: RawDoc<'a>,
    names: &BTreeSet<String>,
    excerpter: Option<&Excerpter<'_>>,
    cx: &EvalContext,
) -> Result<(Document, Excerpts<'a>)> {
    let (mut document, mut excerpts) = (Document::new(), Excerpts::new());
    let mut elements = old.iter();
    while let Some(element) = elements.next_element() {
        let Some(name) = name_of(&element) else { continue };
        if (names.contains(name) || name == "_id")
            && !document.contains_key(name)
            && let Some(value) = element.decode()
        {
            let (part, excerpt) =
                excerpter.map_or(Ok(None), |excerpter| excerpter.of_field(name, element))?.unzip();
            excerpts.extend(excerpt.map(|excerpt| (name, excerpt)));
            document.insert(name, part.map_or_else(|| cx.decode(&value), Ok)?);
        }
    }
    Ok((document, excerpts))
}

/// The old document with these fields replaced by those of `new`: existing fields keep their position, fields that are
/// absent in `new` are removed, and new ones are appended.
pub(super) fn replace_fields(
    old: RawDoc<'_>,
    names: &BTreeSet<String>,
    mut new: Document,
    excerpts: &Excerpts<'_>,
) -> Result<DocBuf> {
    let mut bytes = Vec::with_capacity(old.bytes().len() + 64);
    bytes.extend_from_slice(&[0; 4]);
    let mut written = BTreeSet::new();
    let mut elements = old.iter();
    while let Some(element) = elements.next_element() {
        match name_of(&element) {
            Some(name) if names.contains(name) && written.insert(name) => {
                if let Some(value) = new.get_mut(name) {
                    match excerpts.get(name) {
                        Some(excerpt) => excerpt.write(std::mem::take(value), &mut bytes)?,
                        None => push_field(name, std::mem::take(value), &mut bytes)?,
                    }
                }
            }
            _ => {
                push_header(element.tag, element.name, &mut bytes);
                bytes.extend_from_slice(element.value);
            }
        }
    }
    for (name, value) in new {
        if names.contains(&name) && !written.contains(name.as_str()) {
            push_field(&name, value, &mut bytes)?;
        }
    }
    bytes.push(0);
    finish::check_size(bytes.len())?;
    let len = i32::try_from(bytes.len()).map_err(|_| too_long())?;
    bytes.splice(..4, len.to_le_bytes());
    Ok(DocBuf::from_validated(bytes.into()))
}

fn name_of<'a>(element: &RawElement<'a>) -> Option<&'a str> {
    std::str::from_utf8(element.name).ok()
}

/// Appends the start of a field.
pub(super) fn push_header(tag: u8, name: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(name);
    out.push(0);
}

/// Appends a field. Fails if it nests too deep for a top-level field.
pub(super) fn push_field(name: &str, value: Bson, out: &mut Vec<u8>) -> Result<()> {
    finish::check_depth(finish::depth(&Value::from(&value)))?;
    let start = out.len();
    push_header(0, name.as_bytes(), out);
    let tag = encode_value(value, out)?;
    out[start] = tag;
    Ok(())
}

/// Appends the value's bytes and returns its type byte.
pub(super) fn encode_value(value: Bson, out: &mut Vec<u8>) -> Result<u8> {
    match value {
        Bson::Int32(number) => {
            out.extend_from_slice(&number.to_le_bytes());
            Ok(0x10)
        }
        Bson::Int64(number) => {
            out.extend_from_slice(&number.to_le_bytes());
            Ok(0x12)
        }
        Bson::Double(number) => {
            out.extend_from_slice(&number.to_le_bytes());
            Ok(0x01)
        }
        Bson::Null => Ok(0x0A),
        other => {
            let wrapped = DocBuf::encode(&[(String::new(), other)].into_iter().collect())?;
            let element = wrapped.as_raw().iter().next_element();
            let element = element.expect("a document of one field has an element");
            out.extend_from_slice(element.value);
            Ok(element.tag)
        }
    }
}

fn is_simple(operator: &Operator) -> bool {
    matches!(
        operator,
        Operator::Set(_)
            | Operator::SetOnInsert(_)
            | Operator::Unset
            | Operator::CurrentDate(_)
            | Operator::Arithmetic(_)
            | Operator::MinMax(_)
    )
}

/// The position of an updated field in the old document.
#[derive(Clone, Copy)]
struct FieldSpan<'a> {
    start: usize,
    element: RawElement<'a>,
}

impl FieldSpan<'_> {
    fn value_start(&self) -> usize {
        self.start + 1 + self.element.name.len() + 1
    }

    fn end(&self) -> usize {
        self.value_start() + self.element.value.len()
    }
}

/// The position of each updated field, in the order of `fields`.
fn locate<'a>(fields: &Fields, old: RawDoc<'a>) -> SmallVec<[Option<FieldSpan<'a>>; 4]> {
    let mut targets: SmallVec<[Option<FieldSpan<'a>>; 4]> = SmallVec::from_elem(None, fields.named.len());
    let mut missing = fields.named.len();
    let mut elements = old.iter();
    let mut start = 4;
    while missing > 0 {
        let Some(element) = elements.next_element() else { break };
        for (target, name) in targets.iter_mut().zip(fields.named.keys()) {
            if target.is_none() && name.0.as_bytes() == element.name {
                *target = Some(FieldSpan { start, element });
                missing -= 1;
            }
        }
        start += 1 + element.name.len() + 1 + element.value.len();
    }
    targets
}

/// Replacements of byte ranges in the old document.
struct Splices<'a> {
    old: &'a [u8],
    /// Start and end in the old document, and the new bytes.
    pieces: SmallVec<[(usize, usize, Vec<u8>); 4]>,
}

impl Splices<'_> {
    fn modify(
        &mut self,
        operator: &Operator,
        name: &str,
        target: &FieldSpan<'_>,
        old: RawDoc<'_>,
        site: &mut Site<'_>,
    ) -> Result<()> {
        match operator {
            Operator::SetOnInsert(_) => {}
            Operator::Set(assign) => {
                let RawElement { tag, value: bytes, .. } = assign.encoded();
                if tag != target.element.tag || bytes != target.element.value {
                    finish::check_depth(assign.depth)?;
                    self.replace(target, name, tag, bytes);
                }
            }
            Operator::Unset => self.pieces.push((target.start, target.end(), Vec::new())),
            other => {
                let Some(value) = target.element.decode() else { return Ok(()) };
                let mut value = value.to_bson();
                let change = other.modify(&mut value, site).or_else(|_| {
                    // Only an error message needs the `_id` and the path: run the operator again with both.
                    site.id = old.get("_id").map(|id| id.to_bson());
                    site.path = vec![name.to_owned()];
                    other.modify(&mut value, site)
                })?;
                if change == Change::Written {
                    finish::check_depth(finish::depth(&Value::from(&value)))?;
                    let mut bytes = Vec::new();
                    let tag = encode_value(value, &mut bytes)?;
                    self.replace(target, name, tag, &bytes);
                }
            }
        }
        Ok(())
    }

    fn replace(&mut self, target: &FieldSpan<'_>, name: &str, tag: u8, bytes: &[u8]) {
        let end = target.end();
        if tag == target.element.tag {
            self.pieces.push((target.value_start(), end, bytes.to_vec()));
        } else {
            self.pieces.push((target.start, end, element(tag, name, bytes)));
        }
    }

    fn assemble(mut self, appended: &[u8]) -> Result<DocBuf> {
        self.pieces.sort_by_key(|piece| piece.0);
        let added: usize = self.pieces.iter().map(|piece| piece.2.len()).sum();
        let removed: usize = self.pieces.iter().map(|piece| piece.1 - piece.0).sum();
        let len = self.old.len() - removed + added + appended.len();
        finish::check_size(len)?;
        let mut bytes = Vec::with_capacity(len);
        bytes.extend_from_slice(&i32::try_from(len).map_err(|_| too_long())?.to_le_bytes());
        let mut copied = 4;
        for (start, end, new) in &self.pieces {
            bytes.extend_from_slice(self.old.get(copied..*start).unwrap_or_default());
            bytes.extend_from_slice(new);
            copied = *end;
        }
        let body_end = self.old.len().saturating_sub(1);
        bytes.extend_from_slice(self.old.get(copied..body_end).unwrap_or_default());
        bytes.extend_from_slice(appended);
        bytes.push(0);
        assert_eq!(bytes.len(), len, "a spliced document has the length that its pieces add up to");
        Ok(DocBuf::from_validated(bytes.into()))
    }
}

fn append(operator: &Operator, name: &str, site: &Site<'_>, out: &mut Vec<u8>) -> Result<()> {
    if let Operator::Set(assign) = operator {
        finish::check_depth(assign.depth)?;
        let encoded = assign.encoded();
        out.extend_from_slice(&element(encoded.tag, name, encoded.value));
        return Ok(());
    }
    match operator.create(site)? {
        Some(value) => push_field(name, value, out),
        None => Ok(()),
    }
}

fn element(tag: u8, name: &str, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(name.len() + value.len() + 2);
    push_header(tag, name.as_bytes(), &mut bytes);
    bytes.extend_from_slice(value);
    bytes
}

fn too_long() -> Error {
    Error::bad_value("the document is too long")
}
