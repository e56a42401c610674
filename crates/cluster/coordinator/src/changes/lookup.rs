//! Looks up the current versions of updated documents. The streams that share a change also share its lookup, if the document is small.

use base::{Error, Result};
use bson::{Bson, doc};
use catalog::CollectionState;
use cluster::OperationContext;
use cluster::catalog::CatalogClient;
use cluster::command::{CursorReply, FindCommand, ReadSpec};
use document::{Collation, DocBuf};
use futures::future::BoxFuture;

use super::change::{Change, SHARED_LOOKUP_BYTES_MAX, What};

/// Finds documents for a stream. Each request brings one, so that a stream in a cursor keeps nothing alive that owns the cursors.
pub trait Finder: Sync {
    /// Runs a `find`.
    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>>;
}

/// The current version of an updated document, for `fullDocument: "updateLookup"`.
pub(super) async fn current_version(
    catalog: &CatalogClient,
    finder: &dyn Finder,
    cx: &OperationContext,
    change: &Change,
) -> Result<Option<DocBuf>> {
    let What::Document { collection, event, .. } = &change.what else { return Ok(None) };
    let Some(key) =
        event.key.as_ref().filter(|_| matches!(event.change, query::change_log::Change::Update { .. }))
    else {
        return Ok(None);
    };
    let mut own = None;
    let find = async {
        own = find_by_key(catalog, finder, cx, collection.id, key).await?;
        let is_small = own.as_ref().is_none_or(|found| found.bytes().len() <= SHARED_LOOKUP_BYTES_MAX);
        // A copy, because the document may share a large block of the store.
        let copy = |found: &DocBuf| DocBuf::from_validated(bytes::Bytes::copy_from_slice(found.bytes()));
        Ok::<_, Error>(is_small.then(|| own.as_ref().map(copy)))
    };
    match change.looked_up.get_or_try_init(|| find).await? {
        Some(shared) => Ok(shared.clone()),
        None if own.is_some() => Ok(own),
        None => find_by_key(catalog, finder, cx, collection.id, key).await,
    }
}

async fn find_by_key(
    catalog: &CatalogClient,
    finder: &dyn Finder,
    cx: &OperationContext,
    collection: base::CollectionId,
    key: &DocBuf,
) -> Result<Option<DocBuf>> {
    let equal = |(name, value): (String, Bson)| (name, Bson::Document(doc! { "$eq": value }));
    let filter = DocBuf::encode(&key.to_document().into_iter().map(equal).collect())?;
    let name = || {
        let catalog = catalog.copy();
        let record = catalog.collection(collection).filter(|record| record.state == CollectionState::Active);
        record.map(|record| record.namespace.clone())
    };
    while let Some(namespace) = name() {
        let read = ReadSpec {
            filter: Some(filter.clone()),
            limit: Some(1),
            collation: Some(Collation::default()),
            ..ReadSpec::default()
        };
        let find = FindCommand { single_batch: true, ..FindCommand::new(namespace.clone(), read) };
        let cx = OperationContext { reads: cluster::command::ReadPreference::default(), ..cx.clone() };
        let found = finder.find(&cx, find).await?.batch.pop();
        // Another collection may have had the name meanwhile.
        if name() == Some(namespace) {
            return Ok(found);
        }
    }
    Ok(None)
}
