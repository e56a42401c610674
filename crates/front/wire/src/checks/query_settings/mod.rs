//! Query settings: which indexes the queries of one shape may use, and which queries are refused.
//!
//! `setQuerySettings` stores them as settings of the cluster (`catalog::settings`), by the hash of the shape. Every node follows
//! them. Always holds: without settings, a query costs one read of an atomic flag more.

mod shape;

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document};
use document::Value;
use router::command::Hint;

use self::shape::collection_of;
pub(crate) use self::shape::{hash, is_by_id, shape_of};
use crate::call::Call;
use crate::node::settings::QuerySettings;

/// The settings for a query, with the hash of its shape.
fn find<'s>(all: &'s QuerySettings, call: &Call<'_>) -> Result<Option<&'s Document>> {
    if let Some(known) = &all.namespaces
        && !known.contains(&(call.database.to_owned(), collection_of(call).to_owned()))
    {
        return Ok(None);
    }
    let Some(shape) = shape_of(call) else { return Ok(None) };
    Ok(all.by_hash.get(&hash(&shape)?))
}

/// The settings for a query.
pub(crate) fn settings_of(call: &Call<'_>) -> Result<Option<Document>> {
    let Some(all) = call.state.followed.query_settings() else { return Ok(None) };
    Ok(find(&all, call)?.cloned())
}

/// Fails with `QueryRejectedBySettings` (411) if the settings refuse the query.
pub(crate) fn check_allowed(call: &Call<'_>) -> Result<()> {
    match settings_of(call)? {
        Some(settings) if settings.get_bool("reject").unwrap_or(false) => {
            Err(Error::new(Code::QUERY_REJECTED_BY_SETTINGS, "Query rejected by admin query settings"))
        }
        _ => Ok(()),
    }
}

/// The indexes of the collection that the settings allow for a query. Empty for all.
pub(crate) fn allowed_indexes(call: &Call<'_>, namespace: &Namespace) -> Result<Vec<Hint>> {
    let Some(settings) = settings_of(call)? else { return Ok(Vec::new()) };
    let hints = settings.get_array("indexHints").map(Vec::as_slice).unwrap_or_default();
    let is_meant = |hint: &&Document| {
        hint.get_document("ns").is_ok_and(|names| {
            names.get_str("db").is_ok_and(|name| name == namespace.database)
                && names.get_str("coll").is_ok_and(|name| name == namespace.collection)
        })
    };
    let found = hints.iter().filter_map(Bson::as_document).find(is_meant);
    let allowed = found.and_then(|hint| hint.get_array("allowedIndexes").ok());
    let parse = |index: &Bson| Hint::parse(&Value::from(index)).transpose();
    allowed.into_iter().flatten().filter_map(parse).collect()
}
