//! Search indexes of a collection: definitions that name the fields with vectors.
//!
//! A search reads the documents themselves, so a search index has no entries, and the shards do not know it.

use base::Result;
use bson::Document;
use document::DocRef;
use document::vector::VectorIndex;
use serde::{Deserialize, Serialize};

/// A search index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SearchIndexRecord {
    /// Its random id, which clients see.
    pub id: String,
    /// Its name, which is unique in the collection.
    pub name: String,
    /// The number of changes of its definition.
    pub version: i64,
    /// Its definition as the client wrote it, which was checked.
    pub definition: Document,
}

impl SearchIndexRecord {
    /// The parsed definition.
    pub fn vectors(&self) -> Result<VectorIndex> {
        VectorIndex::parse(DocRef::Tree(&self.definition))
    }
}
