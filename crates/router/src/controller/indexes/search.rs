//! Creates, changes and drops search indexes.
//!
//! They are definitions in the catalog. On return, a search on any node can use the new ones.

use base::{Code, Error, Namespace, Result};
use bson::Bson;
use catalog::{Command, SearchIndexRecord};

use super::Indexes;
use crate::command::search_index::{SearchIndexChange, SearchIndexSelector};

impl Indexes {
    /// Returns the search indexes that were created. Errors:
    ///
    /// - `NamespaceNotFound` (26), `IndexNotFound` (27).
    /// - `IndexAlreadyExists` (68): the collection has a search index with the same name.
    pub(crate) async fn change_search_indexes(
        &self,
        namespace: &Namespace,
        change: SearchIndexChange,
    ) -> Result<Vec<SearchIndexRecord>> {
        let created = match &change {
            SearchIndexChange::Create(indexes) => indexes
                .iter()
                .map(|(name, kind, definition)| SearchIndexRecord {
                    id: self.new_search_index_id(),
                    name: name.clone(),
                    kind: *kind,
                    version: 0,
                    definition: definition.clone(),
                })
                .collect(),
            _ => Vec::new(),
        };
        let record = self.cluster.existing_collection(namespace).await?;
        self.cluster
            .change_seen_catalog(&|catalog| {
                let record = catalog.collection(record.id).unwrap_or(&record);
                let indexes = changed(record.search_indexes.clone(), &change, &created)?;
                let changes_seen = record.search_index_changes;
                Ok(Command::ChangeSearchIndexes { collection: record.id, changes_seen, indexes })
            })
            .await?;
        Ok(created)
    }

    fn new_search_index_id(&self) -> String {
        match self.cluster.new_object_id() {
            Bson::ObjectId(id) => id.to_hex(),
            other => other.to_string(),
        }
    }
}

/// The search indexes after a change.
fn changed(
    mut indexes: Vec<SearchIndexRecord>,
    change: &SearchIndexChange,
    created: &[SearchIndexRecord],
) -> Result<Vec<SearchIndexRecord>> {
    let position = |indexes: &[SearchIndexRecord], selector: &SearchIndexSelector| {
        let found = indexes.iter().position(|index| selector.selects(index));
        found.ok_or_else(|| Error::new(Code::INDEX_NOT_FOUND, format!("Search index {selector} not found")))
    };
    match change {
        SearchIndexChange::Create(_) => {
            for index in created {
                if indexes.iter().any(|known| known.name == index.name) {
                    let message = format!("Search index '{}' already exists", index.name);
                    return Err(Error::new(Code::INDEX_ALREADY_EXISTS, message));
                }
                indexes.push(index.clone());
            }
        }
        SearchIndexChange::Drop(selector) => {
            let at = position(&indexes, selector)?;
            indexes.remove(at);
        }
        SearchIndexChange::Update(selector, definition) => {
            let at = position(&indexes, selector)?;
            if let Some(index) = indexes.get_mut(at) {
                index.definition.clone_from(definition);
                index.version += 1;
            }
        }
    }
    Ok(indexes)
}
