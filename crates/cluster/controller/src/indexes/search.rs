//! Creates, changes and drops search indexes.
//!
//! They are definitions in the catalog, from which each replica builds its segments. No command waits for that.
//! Always holds: the catalog has only definitions that their kind has accepted.

use base::{Code, Error, Namespace, Result};
use bson::Document;
use catalog::{Command, SearchIndexKind, SearchIndexRecord};
use cluster::command::search_index::{SearchIndexChange, SearchIndexSelector};
use document::DocRef;
use document::vector::VectorIndex;

use super::Indexes;

impl Indexes {
    /// Returns the search indexes that were to be created. One that exists with the same definition is kept. Errors:
    ///
    /// - `NamespaceNotFound` (26), `IndexNotFound` (27).
    /// - `IndexAlreadyExists` (68): the collection has another search index with the same name.
    pub async fn change_search_indexes(
        &self,
        namespace: &Namespace,
        change: SearchIndexChange,
    ) -> Result<Vec<SearchIndexRecord>> {
        let created = match &change {
            SearchIndexChange::Create(indexes) => self.new_search_indexes(indexes)?,
            _ => Vec::new(),
        };
        let record = self.cluster.names.existing(namespace).await?;
        self.cluster
            .catalog
            .change_seen(&|catalog| {
                let record = catalog.collection(record.id).unwrap_or(&record);
                let indexes = changed(record.search_indexes.clone(), &change, &created)?;
                catalog::check_search_indexes(record, &indexes)?;
                let changes_seen = record.search_index_changes;
                Ok(Command::ChangeSearchIndexes { collection: record.id, changes_seen, indexes })
            })
            .await?;
        let catalog = self.cluster.catalog.now().await?;
        let stored = |name: &str| catalog.collection(record.id)?.search_index(name).cloned();
        Ok(created.into_iter().map(|index| stored(&index.name).unwrap_or(index)).collect())
    }

    fn new_search_indexes(
        &self,
        indexes: &[(String, SearchIndexKind, Document)],
    ) -> Result<Vec<SearchIndexRecord>> {
        let mut records = Vec::new();
        for (name, kind, definition) in indexes.iter().cloned() {
            check_definition(kind, &definition)?;
            records.push(SearchIndexRecord {
                id: self.cluster.ids.new_object_id().to_hex(),
                name,
                kind,
                version: 0,
                definition,
            });
        }
        Ok(records)
    }
}

fn check_definition(kind: SearchIndexKind, definition: &Document) -> Result<()> {
    match kind {
        SearchIndexKind::Vector => VectorIndex::parse(DocRef::Tree(definition)).map(drop),
        SearchIndexKind::Text => {
            fulltext::Definition::parse(DocRef::Tree(definition))?;
            VectorIndex::of_mappings(DocRef::Tree(definition)).map(drop)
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
                match indexes.iter().find(|known| known.name == index.name) {
                    None => indexes.push(index.clone()),
                    Some(known) if known.kind == index.kind && known.definition == index.definition => {}
                    Some(_) => {
                        let message = format!("Search index '{}' already exists", index.name);
                        return Err(Error::new(Code::INDEX_ALREADY_EXISTS, message));
                    }
                }
            }
        }
        SearchIndexChange::Drop(selector) => {
            let at = position(&indexes, selector)?;
            indexes.remove(at);
        }
        SearchIndexChange::Update(selector, definition) => {
            let at = position(&indexes, selector)?;
            if let Some(index) = indexes.get_mut(at) {
                check_definition(index.kind, definition)?;
                index.definition.clone_from(definition);
                index.version += 1;
            }
        }
    }
    Ok(indexes)
}
