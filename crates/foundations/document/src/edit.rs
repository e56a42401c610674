//! Edits: a diff as changes of single fields, which can be taken back in a document that has other changes since.
//!
//! A diff counts the fields that it keeps, so it fits only one version. An edit names its field by a path through nested documents. An
//! array is one field, because its positions shift.
//!
//! Always holds: [`revert`] of the new version and all edits gives the old version byte for byte. It overwrites no value but the one
//! that an edit has written.

use base::{Code, Error, Result};
use minicbor::{Decode, Encode};

use crate::context::EvalContext;
use crate::diff_steps::{IN_ARRAY, IN_DOCUMENT, REMOVE, TRUNCATE, apply, changes};
use crate::value::{DocBuf, DocWriter, RawDoc, RawElement, Value};

/// The bytes of an edit besides its path and its values, roughly.
const OVERHEAD_BYTES: usize = 128;
/// Copying so many bytes of a document counts as a step.
const STEP_BYTES: usize = 256;

/// The change of one field.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Edit {
    /// The names on the way to the field, each followed by a NUL. So a path begins with those of its parents.
    #[n(0)]
    pub path: String,
    /// What has happened to it.
    #[n(1)]
    pub kind: EditKind,
}

/// What has happened to a field. A value is the only field of its [`DocBuf`], and a place is a position among the old fields.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub enum EditKind {
    /// It was added with this value.
    #[n(0)]
    Added(#[n(0)] DocBuf),
    /// It had the first value, and got the second.
    #[n(1)]
    Set(#[n(0)] DocBuf, #[n(1)] DocBuf),
    /// It had this value and this place.
    #[n(2)]
    Removed(#[n(0)] DocBuf, #[n(1)] u32),
    /// Its array was changed by the first diff, of which the second is the reverse.
    #[n(3)]
    Elements(#[n(0)] DocBuf, #[n(1)] DocBuf),
    /// It had this place. That is no change of its value.
    #[n(4)]
    Moved(#[n(0)] u32),
}

impl Edit {
    /// The code with which [`revert`] refuses a document. The details of that error have the top-level `field`.
    pub const MISMATCH: Code = Code::CONFLICTING_UPDATE_OPERATORS;

    /// The name of the top-level field.
    pub fn top(&self) -> &str {
        self.path.split('\0').next().unwrap_or_default()
    }

    /// The path as clients write it.
    pub fn field(&self) -> String {
        self.path.strip_suffix('\0').unwrap_or_default().replace('\0', ".")
    }

    /// About as many bytes as it takes.
    pub fn size_bytes(&self) -> usize {
        let values = match &self.kind {
            EditKind::Added(value) | EditKind::Removed(value, _) => value.bytes().len(),
            EditKind::Set(one, other) | EditKind::Elements(one, other) => {
                one.bytes().len() + other.bytes().len()
            }
            EditKind::Moved(_) => 0,
        };
        OVERHEAD_BYTES + self.path.len() + values
    }

    /// The values that it has overwritten, and those that it has written. Of an array's diff, these are only the changed parts.
    pub fn values(&self) -> [Vec<RawElement<'_>>; 2] {
        let whole = |held| Vec::from_iter(value_of(held));
        match &self.kind {
            EditKind::Added(after) => [Vec::new(), whole(after)],
            EditKind::Set(before, after) => [whole(before), whole(after)],
            EditKind::Removed(before, _) => [whole(before), Vec::new()],
            EditKind::Elements(diff, reversed) => [written_by(reversed.as_raw()), written_by(diff.as_raw())],
            EditKind::Moved(_) => [Vec::new(), Vec::new()],
        }
    }
}

fn written_by(diff: RawDoc<'_>) -> Vec<RawElement<'_>> {
    let mut values = Vec::new();
    for (kind, step) in changes(diff) {
        match kind {
            REMOVE | TRUNCATE => {}
            IN_ARRAY | IN_DOCUMENT if step.is_document() => {
                values.extend(written_by(RawDoc::new(step.value)))
            }
            _ => values.push(step),
        }
    }
    values
}

/// The value that an edit holds.
pub fn value_of(held: &DocBuf) -> Option<RawElement<'_>> {
    held.as_raw().iter().next_element()
}

/// The inverse of [`value_of`].
pub fn held(value: &RawElement<'_>) -> Option<DocBuf> {
    let mut out = DocWriter::with_capacity(value.value.len() + 8);
    out.element(&RawElement { name: b"", ..*value });
    out.finish()
}

pub(crate) fn is_same(one: &RawElement<'_>, other: &RawElement<'_>) -> bool {
    one.tag == other.tag && one.value == other.value
}

/// Takes edits back, in their order. Fails with [`Edit::MISMATCH`] if a field does not have what its edit has written.
pub fn revert(document: RawDoc<'_>, edits: &[Edit], cx: &EvalContext) -> Result<DocBuf> {
    let mut reverted: Option<DocBuf> = None;
    for edit in edits {
        let current = reverted.as_ref().map_or(document, DocBuf::as_raw);
        cx.step(1 + current.bytes().len() / STEP_BYTES)?;
        let mut out = DocWriter::with_capacity(current.bytes().len() + edit.size_bytes());
        match revert_in(current, &edit.path, &edit.kind, &mut out).and_then(|()| out.finish()) {
            Some(earlier) => reverted = Some(earlier),
            None if matches!(edit.kind, EditKind::Moved(_)) => {}
            None => return Err(mismatch(edit)),
        }
    }
    Ok(reverted.unwrap_or_else(|| DocBuf::from_validated(document.bytes().to_vec().into())))
}

/// Writes the fields of a document as they were before an edit at this path in it.
fn revert_in(document: RawDoc<'_>, path: &str, kind: &EditKind, out: &mut DocWriter) -> Option<()> {
    let (name, below) = path.split_once('\0')?;
    let (name, mut elements) = (name.as_bytes(), document.iter());
    let mut fields = Vec::from_iter(std::iter::from_fn(|| elements.next_element()));
    let found = fields.iter().position(|field| field.name == name).map(|at| (at, fields.remove(at)));
    let (parent, array);
    let earlier = match (kind, found) {
        (_, Some((at, now))) if !below.is_empty() && now.is_document() => {
            let mut inner = DocWriter::with_capacity(now.value.len());
            revert_in(RawDoc::new(now.value), below, kind, &mut inner)?;
            parent = inner.finish()?;
            Some((at, RawElement { value: parent.bytes(), ..now }))
        }
        _ if !below.is_empty() => return None,
        (EditKind::Added(after), Some((_, now))) if is_same(&now, &value_of(after)?) => None,
        (EditKind::Set(before, after), Some((at, now))) if is_same(&now, &value_of(after)?) => {
            Some((at, value_of(before)?))
        }
        (EditKind::Removed(before, place), None) => Some((*place as usize, value_of(before)?)),
        (EditKind::Elements(diff, reversed), Some((at, now))) if now.is_array() => {
            array = apply(RawDoc::new(now.value), reversed.as_raw())?;
            // Only the array that the diff has left comes back from it.
            (apply(array.as_raw(), diff.as_raw())?.bytes() == now.value).then_some(())?;
            Some((at, RawElement { value: array.bytes(), ..now }))
        }
        (EditKind::Moved(place), Some((_, now))) => Some((*place as usize, now)),
        _ => return None,
    };
    if let Some((at, value)) = earlier {
        fields.insert(at.min(fields.len()), RawElement { name, ..value });
    }
    fields.iter().for_each(|field| out.element(field));
    Some(())
}

#[cold]
fn mismatch(edit: &Edit) -> Error {
    let error = Error::new(Edit::MISMATCH, "The field was written while the undo ran");
    match DocWriter::of([("field", Value::String(edit.top()))]) {
        Some(details) => error.with_details(details.bytes().to_vec()),
        None => error,
    }
}
