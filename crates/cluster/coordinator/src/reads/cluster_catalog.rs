//! `$listClusterCatalog`: the collections and views of a database, or of all databases, with how they are sharded.

use std::collections::BTreeSet;

use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::{Catalog, CollectionRecord};
use cluster::OperationContext;

use super::Reads;

/// The database whose catalog has all others too.
const ADMIN: &str = "admin";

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
    let catalog = reads.cluster.catalog.now().await?;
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
    let names: BTreeSet<String> = replicas.map(|replica| catalog.name_of(replica.node)).collect();
    names.into_iter().map(Bson::String).collect()
}
