//! What a reader gets of an index.
//!
//! Invariant: each document of the view has exactly one live row, and each live row a document.

use std::sync::Arc;

use document::DocBuf;
use storage::View;

use crate::{Documents, Result, Segment};

/// The segments of an index for one view of the store. It keeps both.
pub struct Snapshot {
    pub(crate) segments: Arc<[Segment]>,
    pub(crate) view: Arc<dyn View>,
    pub(crate) documents: Documents,
}

impl Snapshot {
    /// Its segments, the largest first. Each has a live row.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// The document with the key of a segment's live row.
    pub fn document(&self, segment: &Segment, key: &[u8]) -> Result<DocBuf> {
        let value = self.view.get(key)?.ok_or_else(|| segment.file().damage("a live row has no document"))?;
        Ok((self.documents.decode)(key, &value)?)
    }
}
