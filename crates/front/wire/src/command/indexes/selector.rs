//! Names an index by its key pattern, for `dropIndexes` and `collMod`.

use base::{Code, Error, Result};
use document::DocRef;
use document::display::show_document;
use router::command::IndexSelector;

/// Selects the index with a key pattern. Fails with `IndexNotFound` (27) if no index can have it.
pub(crate) fn selector_of_key(key: DocRef<'_>) -> Result<IndexSelector> {
    indexing::stored_key(key).map(IndexSelector::Key).ok_or_else(|| {
        let message = format!("can't find index with key: {}", show_document(key));
        Error::new(Code::INDEX_NOT_FOUND, message)
    })
}
