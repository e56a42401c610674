//! Reads the keys that a view has: a merge without its tombstones.
//!
//! Long rows of tombstones become `gaps`, which later scans jump over. Those that a scan still crosses are charged to their tables,
//! which are compacted when that is cheaper than crossing them again.

use bytes::Bytes;

use super::gaps::Gap;
use super::keyspace::{Current, Keyspace};
use super::merge::Merge;
use crate::kv::key_after;
use crate::{Direction, Result};

/// A scan does its bookkeeping once for so many tombstones.
const STRIDE: u64 = 8;
/// Fewer tombstones in a row are not worth a gap.
const GAP_TOMBSTONES_MIN: u64 = 2 * STRIDE;

/// Tombstones in a row, in the direction of the scan.
struct Row {
    /// The bound at which it begins.
    from: Bytes,
    /// The key that it has reached.
    to: Bytes,
    tombstones: u64,
}

/// Steps to the next entry that is no tombstone, or to the end. The merge is that of `view`.
#[inline]
pub(super) fn advance(merge: &mut Merge, keyspace: &Keyspace, view: &Current) -> Result<()> {
    if merge.advance()? && merge.pair().is_none() {
        return skip_tombstones(merge, keyspace, view);
    }
    Ok(())
}

#[inline(never)]
fn skip_tombstones(merge: &mut Merge, keyspace: &Keyspace, view: &Current) -> Result<()> {
    let is_forward = merge.direction() == Direction::Forward;
    let remember = |row: Option<Row>| {
        if let Some(Row { from, to, .. }) = row.filter(|row| row.tombstones >= GAP_TOMBSTONES_MIN) {
            let (start, end) = if is_forward { (from, to) } else { (to, from) };
            // Slices would keep their blocks in memory.
            let [start, end] = [start, end].map(|key| Bytes::copy_from_slice(&key));
            keyspace.add_gap(Gap { start, end, since: view.sequence }, &view.version);
        }
    };
    let (mut row, mut crossed) = (None::<Row>, 0_u64);
    loop {
        (crossed, merge.skipped) = (crossed + 1, merge.skipped + 1);
        if merge.skipped.is_multiple_of(STRIDE) {
            keyspace.count_skipped(STRIDE, merge.table());
        }
        if crossed.is_multiple_of(STRIDE)
            && let Some((key, _)) = merge.entry()
        {
            let gap = keyspace.gap_around(&key, view.sequence);
            row = Some(match row {
                Some(row) => Row { to: key, tombstones: row.tombstones + STRIDE, ..row },
                None => Row {
                    from: if is_forward { key.clone() } else { key_after(&key) },
                    to: key,
                    tombstones: 0,
                },
            });
            if let Some(gap) = gap {
                let far = if is_forward { gap.end } else { gap.start };
                remember(row.replace(Row { from: far.clone(), to: far.clone(), tombstones: 0 }));
                merge.jump_to(far);
            }
        }
        if !merge.advance()? || merge.pair().is_some() {
            remember(row);
            return Ok(());
        }
    }
}
