//! Which changes the scan of a source has already seen, so that their notes need not be followed.
//!
//! Each piece of a scan has its own view, with all changes up to the last note in that view. Without this record, the documents of a load
//! beside the scan would be copied twice.
//!
//! Always holds: every piece that has covered a key above a mark had a view with the mark's note. So only the run that has made all
//! pieces may keep marks. Any mark can be left out.

use base::Timestamp;
use bytes::Bytes;
use storage::{Direction, View};

use crate::encoding;
use crate::state::Reached;

/// With so many marks, every other one is removed.
const MARKS_MAX: usize = 4_096;
const MARK_KEY_BYTES_MAX: usize = 256;

/// The times of the views of a scan.
#[derive(Clone, Debug, Default)]
pub struct SeenChanges {
    /// Keys, each with the time of the last note when the scan first went beyond it. Both ascend.
    marks: Vec<(Bytes, Timestamp)>,
    /// The end of the farthest piece.
    farthest: Reached,
}

impl SeenChanges {
    /// Records a piece from the key `after` to `reached`. Its view is no older than those of earlier pieces.
    pub fn add(&mut self, view: &dyn View, after: &Bytes, reached: &Reached) -> storage::Result<()> {
        let Reached { scanned, all_scanned, .. } = &self.farthest;
        let is_new = !all_scanned && after >= scanned;
        if (reached.all_scanned, &reached.scanned) > (*all_scanned, scanned) {
            self.farthest = reached.clone();
        }
        if !is_new || after.len() > MARK_KEY_BYTES_MAX {
            return Ok(());
        }
        let newer =
            encoding::notes_after(self.marks.last().map_or_else(Timestamp::default, |(_, time)| *time));
        if let Some((key, value)) = view.scan(newer, Direction::Reverse).next().transpose()? {
            if self.marks.len() >= MARKS_MAX {
                self.marks = self.marks.drain(..).step_by(2).collect();
            }
            // The key itself would keep its block in memory.
            self.marks.push((Bytes::copy_from_slice(after), encoding::decode_note(&key, &value)?.0));
        }
        Ok(())
    }

    /// Whether the scan has seen the change of a key that the note of this time lists.
    pub(super) fn has(&self, key: &Bytes, note: Timestamp) -> bool {
        let below = self.marks.partition_point(|(after, _)| after < key);
        self.marks[..below].last().is_some_and(|(_, time)| note <= *time)
    }
}
