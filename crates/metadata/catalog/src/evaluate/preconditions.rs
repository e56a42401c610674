//! The checks that many commands share: the catalog may have changed since the proposer read it.

use base::{Code, CollectionId, Error, Result};

use crate::{Catalog, CollectionRecord, CollectionState};

pub(super) fn active_collection(catalog: &Catalog, id: CollectionId) -> Result<CollectionRecord> {
    let record = catalog.collections.get(&id).filter(|record| record.state == CollectionState::Active);
    let record = record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"))?;
    Ok(record.as_ref().clone())
}

/// The error for a command whose proposer read an old catalog.
pub(super) fn moved_on(what: &str) -> Error {
    Error::new(Code::WRITE_CONFLICT, format!("{what} since the proposer read the catalog"))
}
