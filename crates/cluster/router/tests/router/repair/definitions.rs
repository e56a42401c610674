//! Definitions hold on all nodes when they are acknowledged, and wait for messages and disks only.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::NodeId;
use base::versions::SUPPORTED;
use bson::{Bson, Document, doc};
use catalog::{CollectionOptions, IndexSpec, KeyKind};
use futures::future::BoxFuture;
use router::command::{
    AggregateCommand, CreateCommand, CreateIndexesCommand, IndexSelector, ReadSpec, RenameCommand,
    RenameTarget, WriteCommand,
};
use router::{
    DefinitionBackend, OperationContext, ReadBackend, Router, ShardRequest, ShardingBackend, WriteBackend,
};
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use crate::support::{insertion, named};

/// Notes the commands that take time.
pub(super) struct Stopwatch {
    /// The time between two commands.
    pub(super) pause: Duration,
    pub(super) delayed: Vec<(&'static str, Duration)>,
}

impl Stopwatch {
    pub(super) async fn time<T>(&mut self, what: &'static str, command: BoxFuture<'_, base::Result<T>>) {
        let started = Instant::now();
        command.await.expect(what);
        self.delayed.extend(Some((what, started.elapsed())).filter(|(_, taken)| !taken.is_zero()));
        if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
    }
}

pub(super) async fn define(router: &Router, watch: &mut Stopwatch) {
    let cx = &OperationContext::default();
    let insert = |name| router.write(cx, WriteCommand::new(named(name), vec![insertion(&doc! { "_id": 1 })]));
    let index = |name, field: &str, unique| {
        let indexes = vec![IndexSpec::new(vec![(field.to_owned(), KeyKind::Ascending)], unique)];
        router.create_indexes(cx, CreateIndexesCommand { namespace: named(name), indexes })
    };
    let shard = |name| {
        router.shard_collection(
            cx,
            ShardRequest {
                namespace: named(name),
                key: doc! { "_id": "hashed" },
                shards: Some(4),
                unique_ids: None,
            },
        )
    };
    let change =
        |options: &CollectionOptions| Ok(CollectionOptions { keeps_images: true, ..options.clone() });

    let create = CreateCommand { namespace: named("a"), options: CollectionOptions::default() };
    watch.time("create", router.create(cx, create)).await;
    watch.time("the drop of a new collection", router.drop_collection(cx, named("a"))).await;
    watch.time("the first write", insert("a")).await;
    watch.time("the first index", index("b", "x", false)).await;
    watch.time("sharding a new collection", shard("c")).await;
    watch.time("the first write to shards", insert("c")).await;
    watch.time("sharding documents", shard("a")).await;
    for name in ["b", "c"] {
        watch.time("a unique index", index(name, "y", true)).await;
        watch.time("dropIndexes", router.drop_indexes(cx, named(name), IndexSelector::All)).await;
        watch.time("the same index again", index(name, "y", true)).await;
        watch.time("collMod", router.change_options(cx, &named(name), &change)).await;
    }
    let rename = RenameCommand { from: named("b"), to: named("a"), target: RenameTarget::Replace };
    watch.time("rename", router.rename_collection(cx, rename)).await;
    watch.time("drop", router.drop_collection(cx, named("c"))).await;
    watch.time("dropDatabase", router.drop_database(cx, "shop")).await;
}

#[tokio::test(start_paused = true)]
async fn no_definition_waits_for_a_timer() {
    let mut delayed = Vec::new();
    for nodes in [1, 3] {
        let cluster = Cluster::start(nodes, SUPPORTED).await;
        cluster.is_instant.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(1)).await;
        // In the last round, the groups quiesce between the commands.
        for (node, pause_s) in (1..=nodes).map(|node| (node, 0)).chain([(nodes, 6)]) {
            let mut watch = Stopwatch { pause: Duration::from_secs(pause_s), delayed: Vec::new() };
            define(cluster.node(node).router(), &mut watch).await;
            delayed.extend(
                watch
                    .delayed
                    .iter()
                    .map(|step| format!("n{node} of {nodes}, pauses of {pause_s} s: {step:?}")),
            );
        }
    }
    assert!(delayed.is_empty(), "{delayed:#?}");
}

#[tokio::test(start_paused = true)]
async fn an_index_takes_one_entry_in_each_empty_shard() {
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, OperationContext::default());
    let (node, namespace) = (cluster.node(2), named("a"));
    let request = ShardRequest {
        namespace: namespace.clone(),
        key: doc! { "_id": 1 },
        shards: Some(4),
        unique_ids: None,
    };
    node.router().shard_collection(&cx, request).await.expect("shards");
    let entries = async || {
        sleep(Duration::from_secs(1)).await;
        node.host().shards().iter().map(|shard| shard.commit_index().get()).sum::<u64>()
    };
    let (before, indexes) =
        (entries().await, vec![IndexSpec::new(vec![("x".to_owned(), KeyKind::Ascending)], false)]);
    node.router().create_indexes(&cx, CreateIndexesCommand { namespace, indexes }).await.expect("builds");
    assert_eq!(entries().await - before, 4);
}

#[tokio::test(start_paused = true)]
async fn a_new_index_is_found_although_a_copy_of_the_catalog_is_behind() {
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, &OperationContext::default());
    let (first, last) = (cluster.node(1), cluster.node(3));
    for (name, shards) in [("places", 6), ("copies", 1)] {
        let request = ShardRequest {
            namespace: named(name),
            key: doc! { "_id": 1 },
            shards: Some(shards),
            unique_ids: None,
        };
        first.router().shard_collection(cx, request).await.expect("shards");
    }
    let places = (0..12).map(|n| insertion(&doc! { "_id": n, "n": n, "at": [n, 0] })).collect();
    first.router().write(cx, WriteCommand::new(named("places"), places)).await.expect("writes");
    sleep(Duration::from_secs(1)).await;
    *cluster.late_catalog.lock() = Some((NodeId(3), Duration::from_millis(300)));

    let index = async |name, field: &str, kind, unique| {
        let indexes = vec![IndexSpec::new(vec![(field.to_owned(), kind)], unique)];
        let command = CreateIndexesCommand { namespace: named(name), indexes };
        first.router().create_indexes(cx, command).await.expect("builds");
    };
    let aggregate = async |router: &Router, pipeline: Vec<Document>| {
        let (namespace, pipeline) = (named("places"), pipeline.into_iter().map(Bson::from).collect());
        let command = AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size: None };
        router.aggregate(cx, command).await.map(|reply| reply.batch.len())
    };
    index("places", "at", KeyKind::Sphere, false).await;
    let near = doc! { "near": { "type": "Point", "coordinates": [0, 0] }, "distanceField": "d" };
    assert_eq!(aggregate(first.router(), vec![doc! { "$geoNear": near }]).await, Ok(12));
    index("copies", "n", KeyKind::Ascending, true).await;
    let merge = doc! { "$merge": { "into": "copies", "on": "n" } };
    assert_eq!(aggregate(last.router(), vec![merge]).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_write_concern_waits_only_for_listed_nodes_that_can_satisfy_it() {
    let (cluster, cx) = (Cluster::start(2, SUPPORTED).await, &OperationContext::default());
    let first = cluster.node(1);
    let waited_s = async |copies, listed| {
        let started = Instant::now();
        first.router().await_listed_nodes(cx, copies, listed).await;
        (started.elapsed().as_secs(), first.router().copies_max())
    };
    assert_eq!([waited_s(3, 2).await, waited_s(4, 5).await, waited_s(3, 3).await], [(0, 2), (0, 2), (30, 2)]);
    let joins = async {
        sleep(Duration::from_secs(5)).await;
        cluster.add_node(3).await;
    };
    assert_eq!(tokio::join!(waited_s(3, 3), joins).0, (5, 3));
}
