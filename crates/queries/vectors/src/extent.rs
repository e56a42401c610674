//! A part of a segment that is read and cached as a whole.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use segments::{Output, Result, SegmentFile};

#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct Extent {
    #[n(0)]
    pub(crate) offset: u64,
    #[n(1)]
    pub(crate) bytes: usize,
}

impl Extent {
    pub(crate) fn append(contents: &[u8], out: &mut Output) -> Result<Extent> {
        let offset = out.position();
        out.append(contents).map(|()| Extent { offset, bytes: contents.len() })
    }

    pub(crate) fn read(self, file: &SegmentFile) -> Result<Bytes> {
        file.read(self.offset, self.bytes)
    }
}
