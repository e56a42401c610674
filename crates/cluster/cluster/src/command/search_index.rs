//! The changes of search indexes that clients request.

use std::fmt;

use bson::Document;
use catalog::{SearchIndexKind, SearchIndexRecord};

/// A change of a collection's search indexes.
#[derive(Clone, Debug, PartialEq)]
pub enum SearchIndexChange {
    /// `createSearchIndexes`: the name, the kind and the definition of each.
    Create(Vec<(String, SearchIndexKind, Document)>),
    /// `dropSearchIndex`
    Drop(SearchIndexSelector),
    /// `updateSearchIndex`, with the new definition.
    Update(SearchIndexSelector, Document),
}

/// Selects a search index.
#[derive(Clone, Debug, PartialEq)]
pub enum SearchIndexSelector {
    /// By its id.
    Id(String),
    /// By its name.
    Name(String),
}

impl SearchIndexSelector {
    /// Whether this is the index.
    pub fn selects(&self, index: &SearchIndexRecord) -> bool {
        match self {
            SearchIndexSelector::Id(id) => index.id == *id,
            SearchIndexSelector::Name(name) => index.name == *name,
        }
    }
}

impl fmt::Display for SearchIndexSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SearchIndexSelector::Id(id) => write!(f, "with the id {id}"),
            SearchIndexSelector::Name(name) => write!(f, "'{name}'"),
        }
    }
}
