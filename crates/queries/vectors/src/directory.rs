//! Where a segment has its parts. The directory is CBOR at the end of the segment, followed by its offset in eight bytes.

use std::sync::Arc;

use minicbor::{Decode, Encode};
use segments::{Output, Result, SegmentFile};

use crate::column::Column;
use crate::lists::Lists;
use crate::postings::PostingsRun;
use crate::query::ElementType;

/// Changes whenever the bytes of segments would.
pub const FORMAT: u32 = 1;

/// The position of a vector field in the definition, and a type of elements.
pub(crate) type ColumnId = (usize, ElementType);

#[derive(Encode, Decode)]
pub(crate) struct Directory {
    #[n(0)]
    pub(crate) columns: Vec<(ColumnId, Column, Option<Lists>)>,
    /// The runs of each filter field, in the order of the definition.
    #[n(1)]
    pub(crate) filters: Vec<Vec<PostingsRun>>,
}

impl Directory {
    pub(crate) fn write(&self, out: &mut Output) -> Result<()> {
        let offset = out.position();
        out.append(&minicbor::to_vec(self).expect("writing to memory cannot fail"))?;
        out.append(&offset.to_le_bytes())
    }

    pub(crate) fn open(file: &SegmentFile) -> Result<Arc<Directory>> {
        file.decoded(0, || {
            let (end, mut bytes) = (file.bytes().saturating_sub(8), Vec::new());
            file.read_into(end, 8, &mut bytes)?;
            let offset = bytes.first_chunk().map_or(end, |offset| u64::from_le_bytes(*offset));
            file.read_into(offset, end.saturating_sub(offset) as usize, &mut bytes)?;
            let directory: Directory = minicbor::decode(&bytes).map_err(|error| file.damage(error))?;
            let columns = directory.columns.iter().map(|(_, column, lists)| {
                column.memory_bytes() + lists.as_ref().map_or(0, Lists::memory_bytes)
            });
            let memory = columns
                .chain(directory.filters.iter().map(|runs| size_of::<PostingsRun>() * runs.capacity()))
                .sum();
            Ok((directory, memory))
        })
    }
}
