//! The collections that show the catalog: the database `config`, in which MongoDB's routers keep theirs,
//! `system.views`, and the users and roles in `admin`. Also `system.profile`, whose entries are on all nodes.
//!
//! Always holds: each read uses the current catalog.

use std::sync::Arc;

use base::{Namespace, Result};
use bson::oid::ObjectId;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Document, Timestamp, doc};
use catalog::{Catalog, CollectionRecord, NodeRecord, NodeState, ShardPlacement, ViewRecord};
use cluster::command::config_database::{PROFILE_COLLECTION, VIEWS_COLLECTION, number_of_hash};
use cluster::{Cluster, OperationContext};
use controller::Status;
use document::Collation;
use query::read::Hint;
use storage::Direction;

use crate::changes::ChangeStreams;
use crate::dispatch::Dispatcher;

/// Makes the documents of these collections.
pub(crate) struct CatalogViews {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) status: Arc<Status>,
    pub(crate) changes: Arc<ChangeStreams>,
}

impl CatalogViews {
    /// Like [`CatalogViews::documents`], in the direction of a `$natural` hint.
    pub(crate) async fn scan(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        hint: Option<Hint>,
    ) -> Result<Vec<Document>> {
        let mut documents = self.documents(cx, namespace).await?;
        if hint == Some(Hint::Natural(Direction::Reverse)) {
            documents.reverse();
        }
        Ok(documents)
    }

    /// The entries of `system.profile`. Those from before a drop of the database are not for the next owner of its name.
    async fn profile(&self, cx: &OperationContext, database: &str) -> Result<Vec<Document>> {
        let time_of = |entry: &Document| {
            base::Timestamp::from_millis(entry.get_datetime("ts").map_or(0, |time| time.timestamp_millis()))
        };
        let mut entries = self.cluster.clients.profile_entries(cx, database).await?;
        if let Some(oldest) = entries.first().map(time_of) {
            let horizons = self.changes.horizons(cx, oldest).await?;
            entries.retain(|entry| !horizons.hides(database, time_of(entry)));
        }
        Ok(entries)
    }

    /// The documents of a collection that shows the catalog. Empty for any other name.
    pub(crate) async fn documents(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Vec<Document>> {
        if namespace.collection == PROFILE_COLLECTION {
            return self.profile(cx, &namespace.database).await;
        }
        let catalog = self.cluster.cutoffs.catalog_to_read(cx).await?;
        Ok(match namespace.collection.as_str() {
            "system.users" => catalog.access().users.values().map(|user| user.to_document()).collect(),
            "system.roles" => catalog.access().roles.values().map(|role| role.to_document()).collect(),
            VIEWS_COLLECTION => {
                let views = catalog.views().filter(|view| view.namespace.database == namespace.database);
                views.map(|view| view_definition(view)).collect()
            }
            "chunks" => self.chunks(&catalog),
            "collections" => catalog
                .active()
                .filter(|record| record.is_sharded())
                .map(|record| described(record))
                .collect(),
            "databases" => self.databases(&catalog),
            "mongos" => self.routers().await,
            "settings" => settings(&catalog),
            "shards" => data_nodes(&catalog).map(shard_of_node).collect(),
            "version" => vec![doc! { "_id": 1, "clusterName": &catalog.cluster().name }],
            _ => Vec::new(),
        })
    }

    /// One document for each shard of a sharded collection, in the order of hashes.
    fn chunks(&self, catalog: &Catalog) -> Vec<Document> {
        let sharded = catalog.active().filter(|record| record.is_sharded());
        let chunks = sharded.flat_map(|record| {
            let shards = record.shard_map.shards.iter().enumerate();
            shards.map(|(position, placement)| self.chunk(catalog, record, placement, position))
        });
        chunks.collect()
    }

    fn chunk(
        &self,
        catalog: &Catalog,
        record: &CollectionRecord,
        placement: &ShardPlacement,
        position: usize,
    ) -> Document {
        let (min, max) = bounds(record, placement);
        let major = u32::try_from(placement.since.get()).unwrap_or(u32::MAX);
        let minor = u32::try_from(position).unwrap_or(u32::MAX);
        let names: Vec<String> =
            placement.replicas.iter().map(|replica| catalog.name_of(replica.node)).collect();
        doc! {
            "_id": object_id(placement.shard.get()),
            "uuid": uuid(record),
            "min": min,
            "max": max,
            "shard": self.dispatcher.likely_primary(catalog, placement),
            "lastmod": Timestamp { time: major, increment: minor },
            "psdbShard": i64::try_from(placement.shard.get()).unwrap_or(i64::MAX),
            "psdbNodes": names,
        }
    }

    /// One document for each database that has a collection. Its primary is that of the first shard of its first
    /// collection.
    fn databases(&self, catalog: &Catalog) -> Vec<Document> {
        let mut databases: Vec<Document> = Vec::new();
        for record in catalog.active() {
            let name = &record.namespace.database;
            let is_known =
                databases.last().is_some_and(|last| last.get_str("_id").is_ok_and(|known| known == name));
            let Some(first) = record.shard_map.shards.first().filter(|_| !is_known) else { continue };
            databases.push(doc! {
                "_id": name,
                "primary": self.dispatcher.likely_primary(catalog, first),
                "version": { "uuid": uuid(record), "lastMod": 1 },
            });
        }
        databases
    }

    /// One document for each node, because all of them are routers. Only nodes that are up have a time.
    async fn routers(&self) -> Vec<Document> {
        let status = self.status.cluster_status().await;
        let nodes = status.get_array("nodes").into_iter().flatten().filter_map(Bson::as_document);
        let now_ms = self.cluster.clock.wall_ms();
        let router = |node: &Document| {
            let mut router = doc! { "_id": node.get_str("listen").unwrap_or_default() };
            if node.get_str("health").is_ok_and(|health| health == "up") {
                router.extend(doc! {
                    "ping": DateTime::from_millis(now_ms),
                    "up": node.get("uptimeSeconds").cloned().unwrap_or(Bson::Int64(0)),
                    "mongoVersion": node.get_str("version").unwrap_or_default(),
                });
            }
            router.extend(doc! { "waiting": true, "psdbNode": node.get_str("name").unwrap_or_default() });
            router
        };
        nodes.map(router).collect()
    }
}

fn described(record: &CollectionRecord) -> Document {
    let epoch = record.shard_map.epoch.get();
    let version = Timestamp {
        time: u32::try_from(record.id.get()).unwrap_or(u32::MAX),
        increment: u32::try_from(epoch).unwrap_or(u32::MAX),
    };
    let mut described = doc! {
        "_id": record.namespace.to_string(),
        "lastmod": DateTime::from_millis(i64::try_from(epoch).unwrap_or(i64::MAX)),
        "timestamp": version,
        "uuid": uuid(record),
        "key": record.shown_key(),
        "unique": false,
        "noBalance": false,
    };
    if record.has_unique_ids() {
        described.insert("uniqueIds", true);
    }
    described
}

/// The hash range of a shard as bounds on the fields of the shard key. The hash of all fields is shown in the first
/// one.
fn bounds(record: &CollectionRecord, placement: &ShardPlacement) -> (Document, Document) {
    let (first, last) = (placement.hashes.first, placement.hashes.last);
    let bound = |end: Option<Bson>, others: Bson| -> Document {
        let keys = record.shown_key();
        let value = |position: usize| match (position, &end) {
            (0, Some(hash)) => hash.clone(),
            _ => others.clone(),
        };
        keys.keys().enumerate().map(|(position, name)| (name.clone(), value(position))).collect()
    };
    let at = |hash: u64| Some(Bson::Int64(number_of_hash(hash)));
    let min = bound(if first == 0 { None } else { at(first) }, Bson::MinKey);
    let max = match last.checked_add(1) {
        None => bound(None, Bson::MaxKey),
        Some(next) => bound(at(next), Bson::MinKey),
    };
    (min, max)
}

fn settings(catalog: &Catalog) -> Vec<Document> {
    let balancer = catalog.cluster().balancer;
    let mode = if balancer.enabled { "full" } else { "off" };
    let megabytes = i64::try_from(balancer.split_bytes >> 20).unwrap_or(i64::MAX);
    vec![
        doc! { "_id": "balancer", "mode": mode, "stopped": !balancer.enabled },
        doc! { "_id": "chunksize", "value": megabytes },
    ]
}

fn data_nodes(catalog: &Catalog) -> impl Iterator<Item = &NodeRecord> {
    catalog.nodes().map(AsRef::as_ref).filter(|node: &&NodeRecord| node.is_member() && node.facts.storage)
}

/// A node that holds data. MongoDB calls such a place a shard.
fn shard_of_node(node: &NodeRecord) -> Document {
    let tags: Vec<String> = node.facts.labels.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    let mut shard = doc! {
        "_id": &node.facts.name,
        "host": format!("psdb/{}", node.facts.listen),
        "state": 1,
        "tags": tags,
    };
    if node.state == NodeState::Draining {
        shard.insert("draining", true);
    }
    shard
}

fn uuid(record: &CollectionRecord) -> Binary {
    Binary { subtype: BinarySubtype::Uuid, bytes: record.uuid.to_vec() }
}

/// The ObjectId that represents a number.
fn object_id(number: u64) -> ObjectId {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&number.to_be_bytes());
    ObjectId::from_bytes(bytes)
}

/// The document of a view in `system.views`.
fn view_definition(view: &ViewRecord) -> Document {
    let mut definition = doc! { "_id": view.namespace.to_string(), "viewOn": &view.view_on, "pipeline": view.pipeline.clone() };
    if view.collation != Collation::default() {
        definition.insert("collation", view.collation.to_document());
    }
    definition
}
