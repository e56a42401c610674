//! What the name in a query stands for.
//!
//! A read of a view is an aggregation of the collection under it, which begins with the stages of the view. The buckets of a time series
//! are read in the same way.

use std::sync::Arc;

use base::{Namespace, Result};
use bson::{Bson, doc};
use catalog::{CollectionRecord, ResolvedView};
use cluster::collation::{use_collation_of_view, use_default};
use cluster::command::ReadSpec;
use cluster::command::buckets::{self, is_buckets, series_of};
use cluster::command::config_database::is_catalog_view;
use cluster::retry::unavailable;
use cluster::{Cluster, OperationContext};

/// The kind of source that a namespace resolves to.
#[derive(Clone)]
pub(super) enum Relation {
    Collection(Arc<CollectionRecord>),
    View,
    /// A collection that shows the catalog.
    Catalog,
    /// It has no documents.
    Missing,
}

impl Relation {
    /// Unless it finds a collection, this node's copy of the catalog is current afterwards.
    pub(super) async fn named(
        cluster: &Cluster,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Relation> {
        if is_catalog_view(namespace) {
            return Ok(Relation::Catalog);
        }
        Ok(
            match cluster
                .names
                .collection_for(cx, namespace)
                .await
                .map_err(|error| unavailable(namespace, error))?
            {
                Some(record) => Relation::Collection(record),
                None if cluster.names.catalog_for(cx).view(namespace).is_some() || is_buckets(namespace) => {
                    Relation::View
                }
                None => Relation::Missing,
            },
        )
    }

    /// Gives a read the default collation. Fails with `OptionNotSupportedOnView` (167) if it names another than that of a view.
    pub(super) fn fill_in_collation(
        &self,
        cluster: &Cluster,
        cx: &OperationContext,
        namespace: &Namespace,
        read: &mut ReadSpec,
    ) -> Result<()> {
        match self {
            Relation::Collection(record) => use_default(read, record),
            Relation::View => cluster
                .names
                .catalog_for(cx)
                .view(namespace)
                .map_or(Ok(()), |view| use_collation_of_view(read, view))?,
            Relation::Catalog | Relation::Missing => {}
        }
        Ok(())
    }
}

/// The collection under a view. `None` if there is no view with this name. Fails with `ViewDepthLimitExceeded` (165).
pub(super) fn resolve_view(
    cluster: &Cluster,
    cx: &OperationContext,
    namespace: &Namespace,
) -> Result<Option<ResolvedView>> {
    let catalog = cluster.names.catalog_for(cx);
    match series_of(namespace) {
        Some(series) => buckets::view(&catalog, series).map(Some),
        None => catalog.resolve_view(namespace),
    }
}

/// The stages that do what a read does.
pub(super) fn stages_of(read: &ReadSpec) -> Vec<Bson> {
    let mut stages = Vec::new();
    let mut add = |name: &str, argument: Bson| stages.push(Bson::Document(doc! { name: argument }));
    let whole =
        |document: &document::DocBuf| Some(document.to_document()).filter(|document| !document.is_empty());
    if let Some(filter) = read.filter.as_ref().and_then(whole) {
        add("$match", filter.into());
    }
    // The natural order is that of the collection, for which the read gets a hint.
    let sort = read.sort.as_ref().and_then(whole).filter(|sort| !sort.contains_key("$natural"));
    if let Some(sort) = sort {
        add("$sort", sort.into());
    }
    if read.skip > 0 {
        add("$skip", Bson::Int64(i64::try_from(read.skip).unwrap_or(i64::MAX)));
    }
    if let Some(limit) = read.limit {
        add("$limit", Bson::Int64(i64::try_from(limit).unwrap_or(i64::MAX)));
    }
    if let Some(projection) = read.projection.as_ref().and_then(whole) {
        add("$project", projection.into());
    }
    stages
}

/// The options of a read that are not in its stages.
pub(super) fn rest_of(mut read: ReadSpec) -> ReadSpec {
    if let Ok((_, hint)) = read.parse_order() {
        read.hint = hint;
    }
    ReadSpec { filter: None, sort: None, projection: None, skip: 0, limit: None, ..read }
}
