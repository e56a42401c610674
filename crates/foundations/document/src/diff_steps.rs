//! The steps that a diff consists of, and how they are applied and reversed. `diff` finds them.

use smallvec::SmallVec;

use crate::value::{DocBuf, DocWriter, RawDoc, RawElement, Value};

/// Keeps as many fields as its value says. The fields after the last step are kept too.
pub(crate) const KEEP: u8 = b'k';
/// Removes a field.
pub(crate) const REMOVE: u8 = b'd';
/// Gives a field another value.
pub(crate) const SET: u8 = b'u';
/// Applies another diff to a document.
pub(crate) const IN_DOCUMENT: u8 = b's';
/// Applies another diff to an array.
pub(crate) const IN_ARRAY: u8 = b'a';
/// Removes the remaining elements of an array. Its value is the new length.
pub(crate) const TRUNCATE: u8 = b'l';
/// Adds a field after all others.
pub(crate) const APPEND: u8 = b'i';
/// Adds a field here. Only a [`reverse`] diff has this step.
pub(crate) const INSERT: u8 = b'n';

pub(crate) const NULL: u8 = 0x0A;

pub(crate) fn write_count(out: &mut DocWriter, step: u8, count: i32) {
    out.element(&RawElement { tag: 0x10, name: &[step], value: &count.to_le_bytes() });
}

pub(crate) fn write_step(out: &mut DocWriter, step: u8, element: &RawElement<'_>) {
    let mut name = SmallVec::<[u8; 64]>::new();
    name.push(step);
    name.extend_from_slice(element.name);
    out.element(&RawElement { tag: element.tag, name: &name, value: element.value });
}

/// The kind of a step, and the field that it is about.
pub(crate) fn split_step<'a>(step: &RawElement<'a>) -> Option<(u8, RawElement<'a>)> {
    let (kind, name) = step.name.split_first()?;
    Some((*kind, RawElement { tag: step.tag, name, value: step.value }))
}

/// The steps of a diff that change something.
pub(crate) fn changes(diff: RawDoc<'_>) -> impl Iterator<Item = (u8, RawElement<'_>)> {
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
            INSERT => out.element(&field),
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

/// The diff that gives the old version from the new one. It has only what `diff` overwrites. `None` if that does not fit.
pub fn reverse(old: RawDoc<'_>, diff: RawDoc<'_>) -> Option<DocBuf> {
    let mut out = DocWriter::with_capacity(diff.bytes().len() + 16);
    reverse_steps(old, diff, &mut out)?;
    out.finish()
}

fn reverse_steps(old: RawDoc<'_>, diff: RawDoc<'_>, out: &mut DocWriter) -> Option<()> {
    let (mut old, mut steps) = (old.iter(), diff.iter());
    while let Some(step) = steps.next_element() {
        let (kind, field) = split_step(&step)?;
        let mut rest = std::iter::from_fn(|| old.next_element());
        match kind {
            KEEP => {
                let Value::Int32(count) = field.decode()? else { return None };
                (0..count).try_for_each(|_| rest.next().map(drop))?;
                out.element(&step);
            }
            REMOVE => write_step(out, INSERT, &rest.next()?),
            SET => write_step(out, SET, &rest.next()?),
            IN_DOCUMENT | IN_ARRAY if field.is_document() => {
                let (was, mut reversed) =
                    (rest.next().filter(|was| was.is_document() || was.is_array())?, None);
                out.nested(step.name, false, |out| {
                    reversed = reverse_steps(RawDoc::new(was.value), RawDoc::new(field.value), out);
                });
                reversed?;
            }
            TRUNCATE => rest.for_each(|cut| write_step(out, INSERT, &cut)),
            APPEND => {
                if let kept @ 1.. = i32::try_from(rest.count()).ok()? {
                    write_count(out, KEEP, kept);
                }
                write_step(out, REMOVE, &RawElement { tag: NULL, value: &[], ..field });
            }
            _ => return None,
        }
    }
    Some(())
}
