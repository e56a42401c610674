//! The edits of one document that an undo still has to take back.
//!
//! Two edits *overlap* if their fields are the same, or one is inside the other. Always holds: the edits that overlap one that stays, stay
//! too. So they can be taken back in the reverse of their order.

use std::collections::BTreeMap;
use std::ops::Bound;

use document::edit::{Edit, EditKind};

/// See the module's comment.
#[derive(Default)]
pub(super) struct Pending {
    /// By their paths, each with its number.
    written: BTreeMap<String, Vec<(u64, Edit)>>,
    /// These change no value, so they overlap nothing.
    moved: Vec<(u64, Edit)>,
    count: u64,
    /// At least their size.
    pub(super) bytes: usize,
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.written.is_empty() && self.moved.is_empty()
    }

    /// Adds the edits of the next event.
    pub(super) fn add(&mut self, edits: Vec<Edit>) {
        for edit in edits.into_iter().rev() {
            self.count += 1;
            self.bytes += edit.size_bytes();
            if matches!(edit.kind, EditKind::Moved(_)) {
                self.moved.push((self.count, edit));
            } else if !self.join(&edit) {
                self.written.entry(edit.path.clone()).or_default().push((self.count, edit));
            }
        }
    }

    /// Lets the last edit of a field end with the value of this one, if nothing is in between. So a counter needs one edit.
    fn join(&mut self, edit: &Edit) -> bool {
        let EditKind::Set(before, newest) = &edit.kind else { return false };
        let last_number = |path: &String| Some(self.written.get(path)?.last()?.0);
        let latest = self.overlapping(&edit.path).filter_map(last_number).max();
        let last = self.written.get_mut(&edit.path).and_then(|edits| edits.last_mut());
        match last.filter(|(number, _)| Some(*number) == latest).map(|(_, last)| &mut last.kind) {
            Some(EditKind::Added(after) | EditKind::Set(_, after)) if after == before => {
                self.bytes -= edit.size_bytes() - newest.bytes().len().saturating_sub(after.bytes().len());
                *after = newest.clone();
                true
            }
            _ => false,
        }
    }

    /// Whether a later edit has written what one of these has.
    pub(super) fn is_overwritten_by(&self, later: &Edit) -> bool {
        !matches!(later.kind, EditKind::Moved(_)) && self.overlapping(&later.path).next().is_some()
    }

    /// Gives up what a later edit has overwritten. Returns the outermost field of all that.
    pub(super) fn give_up(&mut self, later: &Edit) -> String {
        let outermost = self.overlapping(&later.path).next().filter(|path| path.len() < later.path.len());
        let path = outermost.unwrap_or(&later.path).clone();
        for inner in Vec::from_iter(self.overlapping(&path).cloned()) {
            self.written.remove(&inner);
        }
        Edit { path, kind: EditKind::Moved(0) }.field()
    }

    /// The paths that overlap one, from the outside in.
    fn overlapping<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a String> {
        let parents =
            path.match_indices('\0').filter_map(|(end, _)| self.written.get_key_value(path.get(..=end)?));
        let inner = self.written.range::<str, _>((Bound::Excluded(path), Bound::Unbounded));
        parents.chain(inner.take_while(move |(inner, _)| inner.starts_with(path))).map(|(path, _)| path)
    }

    /// The edits in the order in which they are taken back.
    pub(super) fn into_edits(self) -> Vec<Edit> {
        let mut all = self.moved;
        all.extend(self.written.into_values().flatten());
        all.retain(|(_, edit)| !matches!(&edit.kind, EditKind::Set(before, after) if before == after));
        all.sort_unstable_by_key(|(number, _)| std::cmp::Reverse(*number));
        all.into_iter().map(|(_, edit)| edit).collect()
    }
}
