//! The rules for the search indexes of a collection, and the command that replaces them.

use base::limits::{INDEXES_MAX, NESTING_MAX};
use base::{Code, CollectionId, Error, Result};
use document::validate::validate_nested;
use storage::KvBatch;

use super::preconditions::{active_collection, moved_on};
use crate::state::put_collection;
use crate::{Catalog, CollectionRecord, Reply, SearchIndexRecord};

/// The most bytes of the search indexes of a collection. Each change of the collection's record replicates them.
const DEFINITIONS_BYTES_MAX: usize = 512 * 1024;

/// Fails if the cluster cannot store the new ones among these search indexes of a collection.
pub fn check_search_indexes(record: &CollectionRecord, indexes: &[SearchIndexRecord]) -> Result<()> {
    let refused = |message: String| Err(Error::new(Code::CANNOT_CREATE_INDEX, message));
    let bytes: usize = indexes.iter().map(|index| document::record::to_vec(index).len()).sum();
    let is_known = |index: &SearchIndexRecord| {
        record.search_indexes.iter().any(|known| known.id == index.id && known.version == index.version)
    };
    for index in indexes.iter().filter(|index| !is_known(index)) {
        let (name, namespace, is_text) = (&index.name, &record.namespace, !index.kind.is_vector());
        if is_text && record.options.time_series.is_some() {
            return refused(format!(
                "{namespace} is a time series, which cannot have an index of the type \"search\""
            ));
        }
        if bytes > DEFINITIONS_BYTES_MAX {
            return refused(format!(
                "the definitions of the search indexes of {namespace} would have {bytes} bytes; the limit is {DEFINITIONS_BYTES_MAX}"
            ));
        }
        if !is_storable(index) {
            return refused(format!(
                "the definition of the search index '{name}' is nested too deeply, or has a field name of Extended JSON, such as $date"
            ));
        }
    }
    Ok(())
}

/// Replaces the search indexes of a collection.
pub(super) fn change_search_indexes(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    changes_seen: u64,
    indexes: &[SearchIndexRecord],
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    if record.search_indexes == indexes {
        return Ok(Reply::Done);
    }
    if record.search_index_changes != changes_seen {
        return Err(moved_on("the search indexes were changed"));
    }
    if indexes.len() > INDEXES_MAX {
        let message = format!("{} has too many search indexes: {}", record.namespace, indexes.len());
        return Err(Error::new(Code::CANNOT_CREATE_INDEX, message));
    }
    record.search_indexes = indexes.to_vec();
    record.search_index_changes += 1;

    put_collection(batch, &record);
    Ok(Reply::Done)
}

/// Whether the record is read as it was written. `serde` takes some field names for types.
fn is_storable(index: &SearchIndexRecord) -> bool {
    let stored = document::record::to_vec(index);
    let is_same = |read: SearchIndexRecord| document::record::to_vec(&read) == stored;
    validate_nested(&stored, NESTING_MAX).is_ok() && document::record::from_slice(&stored).is_ok_and(is_same)
}

#[cfg(test)]
mod tests {

    use base::versions::{SUPPORTED, Versions};
    use bson::{Document, doc};

    use super::super::tests::{create, founded_by, run};
    use super::*;
    use crate::SearchIndexKind::{self, Text, Vector};
    use crate::search_index::APPROXIMATE;
    use crate::settings::APPROXIMATE_VECTOR_SEARCH;
    use crate::{Command, IndexSpec, IndexState, KeyKind, SettingChange};

    fn with_collection(versions: Versions) -> Catalog {
        let mut catalog = founded_by(versions);
        run(&mut catalog, &create()).expect("created");
        catalog
    }

    fn index(kind: SearchIndexKind, definition: Document) -> SearchIndexRecord {
        SearchIndexRecord { id: definition.to_string(), name: "i".into(), kind, version: 0, definition }
    }

    fn vectors(approximate: Option<bool>) -> SearchIndexRecord {
        let mut definition = doc! { "fields": [{ "type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine" }] };
        definition.extend(approximate.map(|option| (APPROXIMATE.to_owned(), option.into())));
        index(Vector, definition)
    }

    fn set(catalog: &mut Catalog, index: SearchIndexRecord) -> Result<(), Code> {
        let (record, indexes) = (catalog.active().next().expect("created"), vec![index]);
        check_search_indexes(record, &indexes).map_err(|error| error.code)?;
        let command = Command::ChangeSearchIndexes {
            collection: record.id,
            changes_seen: record.search_index_changes,
            indexes,
        };
        run(catalog, &command).map(drop).map_err(|error| error.code)
    }

    fn implicit_states(catalog: &Catalog) -> Vec<IndexState> {
        let indexes = catalog.active().flat_map(|record| &record.indexes);
        indexes.filter(|(spec, _)| spec.options.is_implicit).map(|(_, state)| *state).collect()
    }

    fn approximation() -> Vec<SettingChange> {
        vec![SettingChange::set(APPROXIMATE_VECTOR_SEARCH.name, true).expect("a flag")]
    }

    #[test]
    fn implicit_vector_indexes_end_with_the_upgrade() {
        let mut catalog = with_collection(SUPPORTED);
        let mut record = CollectionRecord::clone(catalog.active().next().expect("created"));
        let mut spec = IndexSpec::new([("v".to_owned(), KeyKind::Vector)], false).with_id(record.next_index);
        spec.options.is_implicit = true;
        record.indexes.push((spec, IndexState::Ready));
        let mut batch = KvBatch::default();
        put_collection(&mut batch, &record);
        catalog.apply(&batch).expect("applies");
        std::sync::Arc::make_mut(&mut catalog.cluster).version = Versions::FIRST.max;
        run(&mut catalog, &Command::RaiseVersion { to: SUPPORTED.max }).expect("raised");
        assert_eq!(implicit_states(&catalog), [IndexState::Dropping]);
        set(&mut catalog, vectors(Some(false))).expect("replaced");
        assert_eq!(implicit_states(&catalog), [IndexState::Dropping]);
    }

    #[test]
    fn the_option_of_an_index_overrides_the_parameter() {
        let mut catalog = with_collection(SUPPORTED);
        let indexes = [vectors(None), vectors(Some(false)), vectors(Some(true)), index(Text, doc! {})];
        let answers =
            |catalog: &Catalog| indexes.each_ref().map(|index| catalog.settings().is_approximate(index));
        assert_eq!(answers(&catalog), [false, false, true, false]);
        run(&mut catalog, &Command::ChangeSettings { changes: approximation() }).expect("set");
        assert_eq!(answers(&catalog), [true, false, true, false]);
    }

    #[test]
    fn a_definition_is_refused_unless_it_is_stored_unchanged() {
        let mut catalog = with_collection(SUPPORTED);
        let large = doc! { "a": "a".repeat(DEFINITIONS_BYTES_MAX) };
        for mappings in [doc! { "$date": { "type": "date" } }, doc! { "$numberInt": "5" }, large] {
            assert_eq!(
                set(&mut catalog, index(Text, doc! { "mappings": mappings })),
                Err(Code::CANNOT_CREATE_INDEX)
            );
        }
        let kept = index(Text, doc! { "mappings": { "$": "dollar" }, "n": [1, 2_i64, 0.5, null] });
        set(&mut catalog, kept.clone()).expect("created");
        assert_eq!(catalog.active().next().expect("created").search_indexes, [kept]);
    }
}
