//! The difference between two versions of a document, as the change log stores it (`docs/internals/formats/CHANGE_LOGS.md`).
//!
//! A diff is a BSON document whose fields are steps through the fields of the old version. The first letter of a name says what
//! the step does, and the rest is the name of the field. So a diff needs no unique names, and keeps the order of fields.
//!
//! Always holds: [`apply`] of the old version and the diff gives the new version byte for byte.

mod describe;

use smallvec::SmallVec;

use crate::update::Reach;
use crate::value::{DocBuf, DocWriter, RawDoc, RawElement, Value};

pub use describe::{describe, mongodb_bytes};

/// Keeps as many fields as its value says. The fields after the last step are kept too.
const KEEP: u8 = b'k';
/// Removes a field.
const REMOVE: u8 = b'd';
/// Gives a field another value.
const SET: u8 = b'u';
/// Applies another diff to a document.
const IN_DOCUMENT: u8 = b's';
/// Applies another diff to an array.
const IN_ARRAY: u8 = b'a';
/// Removes the remaining elements of an array. Its value is the new length.
const TRUNCATE: u8 = b'l';
/// Adds a field after all others.
const APPEND: u8 = b'i';

const DOCUMENT: u8 = 0x03;
const NULL: u8 = 0x0A;

/// The diff of two versions. It looks into the values that `reach` says were written in parts.
pub fn between(old: RawDoc<'_>, new: RawDoc<'_>, reach: &Reach<'_>) -> DocBuf {
    compare(old, new, false, reach)
}

fn compare(old: RawDoc<'_>, new: RawDoc<'_>, is_array: bool, reach: &Reach<'_>) -> DocBuf {
    let mut out = DocWriter::with_capacity(64);
    let (mut old, mut new) = (old.iter(), new.iter());
    let (mut next, mut kept, mut length) = (new.next_element(), 0, 0);
    while let Some(was) = old.next_element() {
        let now = next.take_if(|now| now.name == was.name);
        if let Some(now) = &now {
            (next, length) = (new.next_element(), length + 1);
            if now.tag == was.tag && now.value == was.value {
                kept += 1;
                continue;
            }
        }
        if kept > 0 {
            write_count(&mut out, KEEP, std::mem::take(&mut kept));
        }
        match now {
            Some(now) => write_change(&mut out, &was, &now, reach),
            None if is_array && next.is_none() => {
                write_count(&mut out, TRUNCATE, length);
                break;
            }
            None => write_step(&mut out, REMOVE, &RawElement { tag: NULL, value: &[], ..was }),
        }
    }
    while let Some(added) = next {
        write_step(&mut out, APPEND, &added);
        next = new.next_element();
    }
    out.finish().expect("a diff has the names and the values of two documents")
}

fn write_change(out: &mut DocWriter, was: &RawElement<'_>, now: &RawElement<'_>, reach: &Reach<'_>) {
    let is_array = now.is_array();
    if was.tag != now.tag || !is_array && !now.is_document() {
        return write_step(out, SET, now);
    }
    let reach = reach.below(now.name);
    let inner = || compare(RawDoc::new(was.value), RawDoc::new(now.value), is_array, &reach);
    let inner = match reach {
        Reach::Whole => None,
        Reach::Appended => is_extended(was.value, now.value).then(inner),
        Reach::Computed => {
            Some(inner()).filter(|diff| mongodb_bytes(diff.as_raw(), is_array) < now.value.len())
        }
        Reach::Parts(ref parts) if parts.selects_elements() => {
            Some(inner()).filter(|diff| changes(diff.as_raw()).count() <= 1)
        }
        Reach::Parts(_) => Some(inner()),
    };
    match inner {
        Some(diff) => {
            let step = if is_array { IN_ARRAY } else { IN_DOCUMENT };
            write_step(out, step, &RawElement { tag: DOCUMENT, name: now.name, value: diff.bytes() });
        }
        None => write_step(out, SET, now),
    }
}

/// Whether an array had elements, and still begins with them.
fn is_extended(old: &[u8], new: &[u8]) -> bool {
    let elements = old.get(4..old.len().saturating_sub(1)).unwrap_or_default();
    !elements.is_empty() && new.get(4..).is_some_and(|new| new.starts_with(elements))
}

fn write_count(out: &mut DocWriter, step: u8, count: i32) {
    out.element(&RawElement { tag: 0x10, name: &[step], value: &count.to_le_bytes() });
}

fn write_step(out: &mut DocWriter, step: u8, element: &RawElement<'_>) {
    let mut name = SmallVec::<[u8; 64]>::new();
    name.push(step);
    name.extend_from_slice(element.name);
    out.element(&RawElement { tag: element.tag, name: &name, value: element.value });
}

/// The kind of a step, and the field that it is about.
fn split_step<'a>(step: &RawElement<'a>) -> Option<(u8, RawElement<'a>)> {
    let (kind, name) = step.name.split_first()?;
    Some((*kind, RawElement { tag: step.tag, name, value: step.value }))
}

/// The steps of a diff that change something.
fn changes(diff: RawDoc<'_>) -> impl Iterator<Item = (u8, RawElement<'_>)> {
    let mut steps = diff.iter();
    std::iter::from_fn(move || steps.next_element())
        .filter_map(|step| split_step(&step))
        .filter(|(kind, _)| *kind != KEEP)
}

/// The new version of a document. `None` if the diff does not fit the old version.
pub fn apply(old: RawDoc<'_>, diff: RawDoc<'_>) -> Option<DocBuf> {
    let mut out = DocWriter::with_capacity(old.bytes().len() + diff.bytes().len());
    apply_steps(old, diff, &mut out)?;
    out.finish()
}

fn apply_steps(old: RawDoc<'_>, diff: RawDoc<'_>, out: &mut DocWriter) -> Option<()> {
    let (mut old, mut steps) = (old.iter(), diff.iter());
    while let Some(step) = steps.next_element() {
        let (kind, field) = split_step(&step)?;
        let mut take = || old.next_element().filter(|was| was.name == field.name);
        match kind {
            KEEP => {
                let Value::Int32(count) = field.decode()? else { return None };
                (0..count).try_for_each(|_| old.next_element().map(|kept| out.element(&kept)))?;
            }
            REMOVE => take().map(drop)?,
            SET => take().map(|_| out.element(&field))?,
            IN_DOCUMENT | IN_ARRAY if field.is_document() => {
                let fits =
                    |was: &RawElement<'_>| if kind == IN_ARRAY { was.is_array() } else { was.is_document() };
                let (was, mut applied) = (take().filter(fits)?, None);
                out.nested(was.name, kind == IN_ARRAY, |out| {
                    applied = apply_steps(RawDoc::new(was.value), RawDoc::new(field.value), out);
                });
                applied?;
            }
            TRUNCATE => return Some(()),
            APPEND => {
                std::iter::from_fn(|| old.next_element()).for_each(|kept| out.element(&kept));
                out.element(&field);
            }
            _ => return None,
        }
    }
    std::iter::from_fn(|| old.next_element()).for_each(|kept| out.element(&kept));
    Some(())
}

#[cfg(test)]
mod tests;
