//! What a search compares the vectors of documents with: a vector, a path and a similarity.

use super::{Elements, QueryVector, Similarity, value_at};
use crate::context::EvalContext;
use crate::path::Path;
use crate::value::DocRef;

/// What a search compares the vectors of documents with.
#[derive(Clone, Debug)]
pub struct WantedVector {
    path: Path,
    query: QueryVector,
    similarity: Similarity,
}

impl WantedVector {
    pub(crate) fn new(path: Path, query: QueryVector, similarity: Similarity) -> WantedVector {
        WantedVector { path, query, similarity }
    }

    /// Where documents have their vectors.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The elements of the query's vector.
    pub fn elements(&self) -> &Elements {
        &self.query.elements
    }

    /// How vectors are compared.
    pub fn similarity(&self) -> Similarity {
        self.similarity
    }

    /// The score of a document. `None` if it has no vector that can be compared. Fails if the operation was cancelled.
    pub fn score(&self, document: DocRef<'_>, cx: &EvalContext) -> base::Result<Option<f64>> {
        let Some(vector) = value_at(document, &self.path) else { return Ok(None) };
        cx.read(&vector)?;
        Ok(self.query.score(&vector, self.similarity))
    }
}
