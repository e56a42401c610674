//! Finds the edits of a diff (`crate::edit`).

use std::collections::BTreeMap;

use base::limits::DOCUMENT_BYTES_MAX;

use super::between;
use crate::diff_steps::{
    APPEND, IN_ARRAY, IN_DOCUMENT, INSERT, KEEP, REMOVE, SET, changes, reverse, split_step,
};
use crate::edit::{Edit, EditKind, held, is_same};
use crate::update::Reach;
use crate::value::{DocBuf, RawDoc, RawElement, Value};

/// The edits of a diff and its reverse, in the order for [`crate::edit::revert`]. `None` if these do not fit, or repeat long paths too often.
pub fn edits(diff: RawDoc<'_>, reversed: RawDoc<'_>) -> Option<Vec<Edit>> {
    let mut found = Found::default();
    found.add_steps("", diff, reversed).map(|()| found.edits)
}

/// The same for two versions.
pub fn edits_between(old: RawDoc<'_>, new: RawDoc<'_>) -> Option<Vec<Edit>> {
    let mut found = Found::default();
    found.add_between("", old, new).map(|()| found.edits)
}

#[derive(Default)]
struct Found {
    edits: Vec<Edit>,
    path_bytes: usize,
}

impl Found {
    fn add_between(&mut self, parent: &str, old: RawDoc<'_>, new: RawDoc<'_>) -> Option<()> {
        let diff = between(old, new, &Reach::Whole);
        self.add_steps(parent, diff.as_raw(), reverse(old, diff.as_raw())?.as_raw())
    }

    fn add_steps(&mut self, parent: &str, diff: RawDoc<'_>, reversed: RawDoc<'_>) -> Option<()> {
        let mut in_place = changes(diff).filter(|(kind, _)| !matches!(*kind, REMOVE | APPEND));
        // A diff moves a field by removing it, and adding it again.
        let mut appended = BTreeMap::new();
        for (_, field) in changes(diff).filter(|(kind, _)| *kind == APPEND) {
            appended.insert(field.name, field).is_none().then_some(())?;
        }
        let (mut steps, mut place) = (reversed.iter(), 0u32);
        while let Some(step) = steps.next_element() {
            let (kind, was) = split_step(&step)?;
            if kind == KEEP {
                let Value::Int32(count) = was.decode()? else { return None };
                place = place.checked_add_signed(count)?;
                continue;
            }
            let path = [parent, std::str::from_utf8(was.name).ok()?, "\0"].concat();
            self.path_bytes =
                Some(self.path_bytes + path.len()).filter(|bytes| *bytes <= DOCUMENT_BYTES_MAX)?;
            match (kind, matches!(kind, INSERT | REMOVE).then(|| appended.remove(was.name))) {
                (REMOVE, Some(None)) => {}
                (REMOVE, Some(Some(now))) => self.add(path, EditKind::Added(held(&now)?)),
                (INSERT, Some(None)) => self.add(path, EditKind::Removed(held(&was)?, place)),
                (INSERT, Some(Some(now))) => {
                    self.add(path.clone(), EditKind::Moved(place));
                    self.add_values(path, &was, &now)?;
                }
                _ => {
                    let (_, now) =
                        in_place.next().filter(|(own, now)| *own == kind && now.name == was.name)?;
                    self.add_in_place(kind, path, &was, &now)?;
                }
            }
            place = place.checked_add(1)?;
        }
        Some(())
    }

    fn add_in_place(
        &mut self,
        kind: u8,
        path: String,
        was: &RawElement<'_>,
        now: &RawElement<'_>,
    ) -> Option<()> {
        let owned = |diff: &RawElement<'_>| DocBuf::from_validated(diff.value.to_vec().into());
        match kind {
            SET => self.add_values(path, was, now)?,
            _ if !was.is_document() || !now.is_document() => return None,
            IN_DOCUMENT => self.add_steps(&path, RawDoc::new(now.value), RawDoc::new(was.value))?,
            IN_ARRAY => self.add(path, EditKind::Elements(owned(now), owned(was))),
            _ => return None,
        }
        Some(())
    }

    fn add_values(&mut self, path: String, was: &RawElement<'_>, now: &RawElement<'_>) -> Option<()> {
        if was.is_document() && now.is_document() {
            self.add_between(&path, RawDoc::new(was.value), RawDoc::new(now.value))?;
        } else if !is_same(was, now) {
            self.add(path, EditKind::Set(held(was)?, held(now)?));
        }
        Some(())
    }

    fn add(&mut self, path: String, kind: EditKind) {
        self.edits.push(Edit { path, kind });
    }
}
