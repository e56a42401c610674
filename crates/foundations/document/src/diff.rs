//! The difference between two versions of a document, as the change log stores it (`docs/internals/formats/CHANGE_LOGS.md`).
//!
//! A diff is a BSON document whose fields are steps through the fields of the old version. The first letter of a name says what
//! the step does, and the rest is the name of the field. So a diff needs no unique names, and keeps the order of fields.
//!
//! Always holds: [`apply`] of the old version and the diff gives the new version byte for byte.

mod describe;
mod edits;

use crate::diff_steps::{
    APPEND, IN_ARRAY, IN_DOCUMENT, KEEP, NULL, REMOVE, SET, TRUNCATE, changes, write_count, write_step,
};
use crate::update::Reach;
use crate::value::{DocBuf, DocWriter, RawDoc, RawElement};

pub use describe::{describe, mongodb_bytes};
pub use edits::{edits, edits_between};

pub use crate::diff_steps::{apply, reverse};

const DOCUMENT: u8 = 0x03;
/// Beyond this, the steps for a value are no larger than the value.
const STEPS_BYTES_MAX: usize = 1 << 20;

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
        Reach::Fields if is_array => None,
        Reach::Computed | Reach::Fields => {
            Some(inner()).filter(|diff| mongodb_bytes(diff.as_raw(), is_array) < now.value.len())
        }
        Reach::Parts(ref parts) if parts.selects_elements() => {
            Some(inner()).filter(|diff| changes(diff.as_raw()).count() <= 1)
        }
        // An array that was padded up to a far index has a step for each `null`.
        Reach::Parts(_) => {
            Some(inner()).filter(|diff| diff.bytes().len() <= now.value.len().max(STEPS_BYTES_MAX))
        }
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

#[cfg(test)]
mod tests;
