//! Vector search in segments.

use bytes::Bytes;
use document::pipeline::VectorSearch;
use document::vector::VectorIndex;
use document::{DocBuf, DocRef, EvalContext};
use segments::{Builder, Kind, Output, Result, Snapshot};

/// Changes whenever the bytes of segments would.
pub const FORMAT: u32 = 0;

/// A vector index as a kind of segments.
#[derive(Clone, Debug)]
pub struct Definition;

/// A document that a search has found.
#[derive(Clone, Debug)]
pub struct Hit {
    /// Its exact score.
    pub score: f64,
    /// Its key in the store.
    pub key: Bytes,
    /// The whole document.
    pub document: DocBuf,
}

impl Definition {
    /// The segments of an index.
    pub fn new(_: &VectorIndex, _is_approximate: bool) -> Definition {
        Definition
    }

    /// The best documents, the best first. Equal scores are ordered by key.
    pub fn search(&self, search: &VectorSearch, snapshot: &Snapshot, cx: &EvalContext) -> Result<Vec<Hit>> {
        let mut hits: Vec<Hit> = Vec::new();
        let Some(wanted) = search.wanted() else { return Ok(hits) };
        for segment in snapshot.segments() {
            for row in segment.live().iter() {
                let key = segment.key(row)?;
                let document = snapshot.document(segment, &key)?;
                if search.filter().matches(document.as_doc(), cx)?
                    && let Some(score) = wanted.score(document.as_doc(), cx)?
                {
                    let place = hits.partition_point(|hit| (hit.score, &key) > (score, &hit.key));
                    hits.insert(place, Hit { score, key, document });
                    hits.truncate(search.limit() as usize);
                }
            }
        }
        Ok(hits)
    }
}

impl Kind for Definition {
    fn reads(&self, _: &str) -> bool {
        false
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(Definition)
    }
}

impl Builder for Definition {
    fn add(&mut self, _: DocRef<'_>, _: &mut Output) -> Result<()> {
        Ok(())
    }

    fn is_full(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>, _: &mut Output) -> Result<()> {
        Ok(())
    }
}
