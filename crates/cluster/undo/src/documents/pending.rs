//! Joins the edits of one document that an undo takes back, so that a counter needs one edit.
//!
//! Always holds: edits that overlap keep their order.

use std::collections::BTreeMap;

use document::edit::{Edit, EditKind};

use super::paths::overlapping;

/// The edits of one document that are still to be taken back.
#[derive(Default)]
pub(super) struct Pending {
    /// Oldest first.
    edits: Vec<Edit>,
    /// The position of the last edit at each path.
    last: BTreeMap<String, usize>,
}

impl Pending {
    /// Takes and returns edits in the order in which they are taken back.
    pub(super) fn joined(edits: Vec<Edit>) -> Vec<Edit> {
        if edits.len() < 2 {
            return edits;
        }
        let mut pending = Pending::default();
        edits.into_iter().rev().for_each(|edit| pending.add(edit));
        let changes = |edit: &Edit| !matches!(&edit.kind, EditKind::Set(before, after) if before == after);
        pending.edits.into_iter().rev().filter(changes).collect()
    }

    fn add(&mut self, edit: Edit) {
        if let EditKind::Set(before, newest) = &edit.kind
            && let Some(latest) = overlapping(&self.last, &edit.path).map(|(_, at)| *at).max()
            && let Some(Edit { path, kind: EditKind::Added(after) | EditKind::Set(_, after) }) =
                self.edits.get_mut(latest)
            && (&*path, &*after) == (&edit.path, before)
        {
            return after.clone_from(newest);
        }
        if !matches!(edit.kind, EditKind::Moved(_)) {
            self.last.insert(edit.path.clone(), self.edits.len());
        }
        self.edits.push(edit);
    }
}
