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
    pub(crate) views: Vec<Arc<dyn View>>,
    pub(crate) documents: Documents,
}

impl Snapshot {
    /// Adds the snapshots of other shards, which have other keys. A search of the union can skip more than one of each.
    #[must_use]
    pub fn union(mut self, others: Vec<Snapshot>) -> Snapshot {
        if others.is_empty() {
            return self;
        }
        let mut segments = self.segments.to_vec();
        for other in others {
            for mut segment in other.segments.iter().cloned() {
                segment.view += self.views.len();
                segments.push(segment);
            }
            self.views.extend(other.views);
        }
        segments.sort_by_key(|segment| std::cmp::Reverse(segment.live().count()));
        Snapshot { segments: segments.into(), ..self }
    }

    /// Its segments, the largest first. Each has a live row.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// The document with the key of a segment's live row.
    pub fn document(&self, segment: &Segment, key: &[u8]) -> Result<DocBuf> {
        let value = self.views[segment.view]
            .get(key)?
            .ok_or_else(|| segment.file().damage("a live row has no document"))?;
        Ok((self.documents.decode)(key, &value)?)
    }
}
