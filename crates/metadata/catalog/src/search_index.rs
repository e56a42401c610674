//! Search indexes of a collection: the definitions of full-text and vector indexes.
//!
//! Only the definition is replicated. Each replica derives the index from its own documents (`segments`).
//!
//! Always holds: a vector index is stored as it was before there were other kinds, so older programs read it.

use std::borrow::Cow;

use base::Result;
use bson::Document;
use document::DocRef;
use document::vector::VectorIndex;
use serde::{Deserialize, Serialize};

/// The option of a vector index that allows or forbids approximate results.
pub const APPROXIMATE: &str = "approximate";

/// What the id of mapped vectors has after that of their text index.
const MAPPED_SUFFIX: &str = "/vectors";

/// What a search index finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchIndexKind {
    /// Similar vectors, for `$vectorSearch`.
    #[default]
    Vector,
    /// Words and values, for `$search` and `$searchMeta`.
    Text,
}

impl SearchIndexKind {
    /// The `type` that clients write.
    pub fn name(self) -> &'static str {
        match self {
            SearchIndexKind::Vector => "vectorSearch",
            SearchIndexKind::Text => "search",
        }
    }

    /// The kind with this `type`.
    pub fn find(name: &str) -> Option<SearchIndexKind> {
        [SearchIndexKind::Vector, SearchIndexKind::Text].into_iter().find(|kind| kind.name() == name)
    }

    /// Whether it is [`SearchIndexKind::Vector`].
    pub fn is_vector(&self) -> bool {
        *self == SearchIndexKind::Vector
    }
}

/// A search index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SearchIndexRecord {
    /// Its random id, which clients see.
    pub id: String,
    /// Its name, which is unique in the collection.
    pub name: String,
    /// What it finds. This never changes.
    #[serde(default, skip_serializing_if = "SearchIndexKind::is_vector")]
    pub kind: SearchIndexKind,
    /// The number of changes of its definition.
    pub version: i64,
    /// Its definition as the client wrote it, which was checked.
    pub definition: Document,
}

impl SearchIndexRecord {
    /// The parsed definition of a vector index.
    pub fn vectors(&self) -> Result<VectorIndex> {
        let definition = DocRef::Tree(&self.definition);
        let mapped =
            if self.id.ends_with(MAPPED_SUFFIX) { VectorIndex::of_mappings(definition)? } else { None };
        mapped.map_or_else(|| VectorIndex::parse(definition), Ok)
    }

    /// The vector index that comes with a text index whose mappings have vectors. It is never stored or listed.
    pub fn mapped_vectors(&self) -> Option<SearchIndexRecord> {
        let has_vectors = !self.kind.is_vector()
            && matches!(VectorIndex::of_mappings(DocRef::Tree(&self.definition)), Ok(Some(_)));
        has_vectors.then(|| SearchIndexRecord {
            id: format!("{}{MAPPED_SUFFIX}", self.id),
            kind: SearchIndexKind::Vector,
            ..self.clone()
        })
    }

    /// All that replicas build for it: the index itself, and then its [mapped vectors](SearchIndexRecord::mapped_vectors).
    pub fn parts(&self) -> impl Iterator<Item = Cow<'_, SearchIndexRecord>> {
        let mapped = std::iter::once_with(|| self.mapped_vectors()).flatten();
        std::iter::once(Cow::Borrowed(self)).chain(mapped.map(Cow::Owned))
    }

    /// The option [`APPROXIMATE`], or else false if a field asks for MongoDB's exhaustive search. `None` if the cluster's parameter decides.
    pub fn approximate(&self) -> Option<bool> {
        let mut fields =
            self.definition.get_array("fields").into_iter().flatten().filter_map(bson::Bson::as_document);
        let is_flat = fields.any(|field| matches!(field.get_str("indexingMethod"), Ok("flat")));
        self.definition.get_bool(APPROXIMATE).ok().or(is_flat.then_some(false))
    }
}

/// The collections from which the definition of a text index takes synonyms. They are in the database of the index.
pub fn synonym_sources(definition: &Document) -> impl Iterator<Item = &str> {
    // One mapping can stand for an array.
    let mappings = definition
        .get("synonyms")
        .map(|given| given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice));
    mappings.into_iter().flatten().filter_map(|mapping| {
        let source = mapping.as_document()?.get_document("source").ok()?;
        DocRef::Tree(source).get("collection")?.as_str()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flat_field_keeps_an_index_exact_unless_it_has_the_option() {
        let cases = [("hnsw", None, None), ("flat", None, Some(false)), ("flat", Some(true), Some(true))];
        for (method, option, expected) in cases {
            let mut definition = bson::doc! { "fields": [{ "indexingMethod": method }] };
            definition.extend(option.map(|flag| (APPROXIMATE.to_owned(), bson::Bson::Boolean(flag))));
            let index = SearchIndexRecord {
                id: String::new(),
                name: String::new(),
                kind: SearchIndexKind::Vector,
                version: 0,
                definition,
            };
            assert_eq!(index.approximate(), expected);
        }
    }
}
