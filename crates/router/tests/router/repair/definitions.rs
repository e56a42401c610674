//! Definitions wait for messages and disks only. Where these take no time, neither do they.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::versions::SUPPORTED;
use bson::doc;
use catalog::{CollectionOptions, IndexSpec, KeyKind};
use futures::future::BoxFuture;
use router::command::{
    CreateCommand, CreateIndexesCommand, IndexSelector, RenameCommand, RenameTarget, WriteCommand,
};
use router::{DefinitionBackend, OperationContext, Router, ShardRequest, ShardingBackend, WriteBackend};
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use crate::support::{insertion, named};

/// Notes the commands that take time.
struct Stopwatch {
    /// The time between two commands.
    pause: Duration,
    delayed: Vec<(&'static str, Duration)>,
}

impl Stopwatch {
    async fn time<T>(&mut self, what: &'static str, command: BoxFuture<'_, base::Result<T>>) {
        let started = Instant::now();
        command.await.expect(what);
        self.delayed.extend(Some((what, started.elapsed())).filter(|(_, taken)| !taken.is_zero()));
        if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
    }
}

async fn define(router: &Router, watch: &mut Stopwatch) {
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
