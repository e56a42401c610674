//! Finds the tables that a requested compaction converts to the compressor of their keyspace.
//!
//! Only blocks name their compressor. A table is written with one compressor, so a few of its blocks tell which.
//!
//! Invariants: a conversion takes only the space that is left, so it never keeps a compaction from freeing space. Tables that grow leave
//! the disk's reserve. A request succeeds only when no table is left.

use super::block::Packed;
use super::job::{Conversion, Job};
use super::table::Table;
use crate::{KeyspaceName, Result};

/// Several, because blocks that do not shrink are plain under every compressor.
const SAMPLES: usize = 8;

/// Makes a job rewrite such tables too, within half of the spare bytes of the disk. They grow by at most half of `lasting_bytes`.
/// Returns about what that writes.
pub(super) fn add_to(job: &mut Job, spare_bytes: u64, lasting_bytes: u64) -> Result<u64> {
    let (mut added, mut growth, mut left_bytes) = (0, 0, 0);
    for table in job.unchanged_tables() {
        let Some(bytes) = converted_bytes(&table, job.keyspace.name)? else { continue };
        let more = bytes.saturating_sub(table.facts.bytes());
        if added + bytes <= spare_bytes / 2 && growth + more <= lasting_bytes / 2 {
            job.converted.insert(table.file.place(table.facts.start));
            (added, growth) = (added + bytes, growth + more);
        } else {
            left_bytes += table.facts.bytes();
        }
    }
    job.conversion = match (left_bytes, added) {
        (0, _) => Conversion::Complete,
        (_, 0) => Conversion::Stuck { left_bytes },
        _ => Conversion::Partial,
    };
    Ok(added)
}

/// About the size of a table after its conversion. `None` if it needs none.
fn converted_bytes(table: &Table, name: KeyspaceName) -> Result<Option<u64>> {
    let wanted = table.file.compressor_of(name);
    let (index, mut before, mut after) = (table.index(false)?, 0, 0);
    for position in (0..index.len()).step_by(index.len() / SAMPLES + 1) {
        let extent = table.extent(&index, position)?;
        let found = table.file.read_packed(extent)?.compressor();
        if found != wanted {
            let block = table.block(extent, false)?;
            let converted = Packed::compressed(block.bytes(), wanted);
            if converted.compressor() != found {
                before += u64::from(extent.bytes);
                after += converted.size_bytes() as u64;
            }
        }
    }
    Ok(table.facts.bytes().saturating_mul(after).checked_div(before))
}
