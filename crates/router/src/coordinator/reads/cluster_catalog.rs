//! `$listClusterCatalog`: the collections and views of a database, or of all databases, with how they are sharded.

use std::collections::BTreeSet;

use base::{Namespace, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use catalog::{Catalog, CollectionRecord};

use super::Reads;
use crate::OperationContext;
use crate::cluster::resolve::name_of;
use crate::command::CollectionInfo;

/// The database whose catalog has all others too.
const ADMIN: &str = "admin";

impl CollectionInfo {
    /// `collection`, `timeseries` or `view`.
    pub fn kind(&self) -> &'static str {
        match (&self.view, &self.options.time_series) {
            (Some(_), _) => "view",
            (None, Some(_)) => "timeseries",
            (None, None) => "collection",
        }
    }

    /// The entry of `listCollections`.
    pub fn to_document(&self) -> Document {
        let collation = &self.options.collation;
        if let Some(view) = &self.view {
            let mut options = doc! { "viewOn": &view.view_on, "pipeline": view.pipeline.clone() };
            if !collation.is_simple() {
                options.insert("collation", collation.to_document());
            }
            let info = doc! { "readOnly": true };
            return doc! { "name": &self.name, "type": self.kind(), "options": options, "info": info };
        }
        let options = self.options.to_document();
        if self.options.time_series.is_some() {
            let info = doc! { "readOnly": false };
            return doc! { "name": &self.name, "type": self.kind(), "options": options, "info": info };
        }
        let uuid = Binary { subtype: BinarySubtype::Uuid, bytes: self.uuid.to_vec() };
        let mut described = doc! {
            "name": &self.name,
            "type": self.kind(),
            "options": options,
            "info": { "readOnly": false, "uuid": uuid },
        };
        if self.options.clustered_index.is_none() {
            let mut id_index = doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" };
            if !collation.is_simple() {
                id_index.insert("collation", collation.to_document());
            }
            described.insert("idIndex", id_index);
        }
        described
    }
}

/// The rows of `$listClusterCatalog`, sorted by name. `shards` and `balancing` select optional fields.
pub(super) async fn cluster_catalog_rows(
    reads: &Reads,
    cx: &OperationContext,
    database: &str,
    shards: bool,
    balancing: bool,
) -> Result<Vec<Document>> {
    let databases = match database {
        ADMIN => {
            reads.definitions.list_databases(cx).await?.into_iter().map(|database| database.name).collect()
        }
        _ => vec![database.to_owned()],
    };
    let catalog = reads.cluster.catalog_now().await?;
    let mut rows = Vec::new();
    for database in databases {
        for collection in reads.definitions.list_collections(cx, &database).await? {
            let namespace = Namespace { database: database.clone(), collection: collection.name.clone() };
            let record = catalog.find(&namespace);
            let mut row = doc! { "db": &database, "ns": namespace.full_name() };
            row.extend(collection.to_document().into_iter().filter(|(name, _)| name != "name"));
            let is_sharded = record.is_some_and(|record| record.is_sharded());
            row.insert("sharded", is_sharded);
            if shards {
                row.insert("shards", record.map_or_else(Vec::new, |record| nodes_of(&catalog, record)));
            }
            if balancing && is_sharded {
                let enabled = catalog.cluster().balancer.enabled;
                row.insert("balancingConfiguration", doc! { "balancerEnabled": enabled });
            }
            rows.push(row);
        }
    }
    Ok(rows)
}

/// The names of the nodes that have the collection's data. Clients see them as shards.
fn nodes_of(catalog: &Catalog, record: &CollectionRecord) -> Vec<Bson> {
    let replicas = record.shard_map.shards.iter().flat_map(|shard| &shard.replicas);
    let names: BTreeSet<String> = replicas.map(|replica| name_of(catalog, replica.node)).collect();
    names.into_iter().map(Bson::String).collect()
}
