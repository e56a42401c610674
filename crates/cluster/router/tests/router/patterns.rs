//! Exports, `$merge` and reads of a few fields: their answers, and their calls between nodes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::versions::SUPPORTED;
use bson::{Bson, Document, doc};
use catalog::{IndexSpec, KeyKind};
use document::DocBuf;
use router::command::{
    AggregateCommand, CreateIndexesCommand, CursorReply, FindCommand, GetMoreCommand, ReadSpec, WriteCommand,
};
use router::{
    CursorBackend, DefinitionBackend, OperationContext, ReadBackend, Router, ShardRequest, ShardSelector,
    ShardingBackend, WriteBackend,
};
use tokio::time::sleep;

use crate::repair::cluster::Cluster;
use crate::support::{Node, encode, insertion, matching, named, things};

/// Enough for an estimate from one shard to reach the 30,000 documents of a large collection.
const EXPORTED: i32 = 32_000;

async fn shard_things(router: &Router) {
    let request = ShardRequest {
        namespace: things(),
        key: doc! { "_id": "hashed" },
        shards: Some(12),
        unique_ids: None,
    };
    router.shard_collection(&OperationContext::default(), request).await.expect("shards");
    sleep(Duration::from_secs(2)).await;
}

/// The number of calls with operations since it was last asked.
fn calls(cluster: &Cluster) -> usize {
    std::mem::take(&mut *cluster.operations.lock()).len()
}

/// Reads the rest of an export, which must have the ids below `count` in order.
async fn expect_export(router: &Router, mut reply: CursorReply, count: i32) {
    let mut ids = Vec::new();
    loop {
        ids.extend(reply.batch.iter().map(|found| found.as_doc().get("_id").expect("stored").to_bson()));
        let Some(cursor) = reply.cursor else { break };
        let command = GetMoreCommand { cursor, namespace: things().to_string(), batch_size: Some(10_000) };
        reply = router.get_more(&OperationContext::default(), command).await.expect("continues");
    }
    assert!(ids.into_iter().eq((0..count).map(Bson::Int32)));
}

#[tokio::test(start_paused = true)]
async fn an_export_reads_its_own_node_and_outlasts_a_split_and_a_lost_node() {
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, &OperationContext::default());
    let node = cluster.node(1);
    let router = node.router();
    let insert = async |ids: std::ops::Range<i32>| {
        let command = WriteCommand::new(things(), ids.map(|id| insertion(&doc! { "_id": id })).collect());
        cluster.node(2).router().write(cx, WriteCommand { ordered: false, ..command }).await.expect("writes");
    };
    let open =
        async || router.find(cx, FindCommand::new(things(), ReadSpec::default())).await.expect("finds");
    shard_things(router).await;
    insert(0..EXPORTED).await;
    calls(&cluster);
    open().await;
    assert_eq!(calls(&cluster), 2, "without room in the cache, the primaries answer");

    node.store.has_spare_cache.store(true, Ordering::Relaxed);
    // The groups quiesce.
    sleep(Duration::from_secs(20)).await;
    expect_export(router, open().await, EXPORTED).await;
    assert_eq!(calls(&cluster), 0);
    insert(EXPORTED..EXPORTED + 1).await;
    expect_export(router, open().await, EXPORTED + 1).await;

    sleep(Duration::from_secs(3)).await;
    calls(&cluster);
    let (before_split, before_loss) = (open().await, open().await);
    assert_eq!(calls(&cluster), 0);
    router.split_shard(cx, &things(), &ShardSelector::Hash(u64::MAX), 2).await.expect("splits");
    expect_export(router, before_split, EXPORTED + 1).await;
    cluster.kill(3);
    expect_export(router, open().await, EXPORTED + 1).await;
    // The cursor needs a new view, and its leases have ended.
    sleep(Duration::from_secs(61)).await;
    expect_export(router, before_loss, EXPORTED + 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_a_merge_on_a_unique_field_share_their_calls() {
    const ROWS: usize = 300;
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, &OperationContext::default());
    let node = cluster.node(1);
    let router = node.router();
    shard_things(router).await;
    let indexes = vec![IndexSpec::new(vec![("key".to_owned(), KeyKind::Ascending)], true)];
    router.create_indexes(cx, CreateIndexesCommand { namespace: things(), indexes }).await.expect("builds");
    // Each key has two rows.
    let rows =
        (0..).take(ROWS).map(|id: i32| insertion(&doc! { "_id": id, "key": id / 2, "n": 1 })).collect();
    router.write(cx, WriteCommand::new(named("rows"), rows)).await.expect("writes");
    let add = vec![doc! { "$set": { "n": { "$add": ["$n", "$$new.n"] } } }];
    for (matched, n) in [(Bson::from("merge"), 1), (add.into(), 3)] {
        let merge = doc! { "$merge": { "into": "things", "on": "key", "whenMatched": matched } };
        let pipeline = vec![doc! { "$unset": "_id" }.into(), merge.into()];
        let command = AggregateCommand {
            namespace: named("rows"),
            pipeline,
            read: ReadSpec::default(),
            batch_size: None,
        };
        calls(&cluster);
        router.aggregate(cx, command).await.expect("merges");
        let made = calls(&cluster);
        assert!(made < ROWS, "{made} calls for n = {n}");
        let find =
            FindCommand { batch_size: Some(1_000), ..FindCommand::new(things(), matching(doc! { "n": n })) };
        assert_eq!(router.find(cx, find).await.expect("finds").batch.len(), ROWS / 2);
    }
}

#[tokio::test]
async fn a_large_field_that_no_read_needs_changes_no_answer() {
    let mut answers: Vec<Vec<Vec<Document>>> = Vec::new();
    for body in [String::new(), "x".repeat(5_000)] {
        let (node, mut found) = (Node::new().await, Vec::new());
        node.shard_by(doc! { "_id": "hashed" }, 3).await;
        let post = |n: i32| doc! { "_id": n, "z": n % 5, "a": [{ "b": n }, { "b": 1, "c": 2 }], "body": &body, "k": -n };
        node.insert((0..30).map(post)).await;
        node.create_index("k", false).await.expect("builds");
        for filter in [doc! {}, doc! { "_id": 7 }, doc! { "z": 2 }, doc! { "k": { "$lt": -9 }, "a.b": 1 }] {
            for projection in [
                doc! { "k": 1, "z": 1 },
                doc! { "_id": 0, "a.c": 1, "absent": 1 },
                doc! { "sum": { "$add": ["$z", "$k"] } },
                doc! { "has": { "$type": "$body" } },
                doc! { "fields": { "$size": { "$objectToArray": "$$ROOT" } } },
                doc! { "body": 0 },
            ] {
                let order = doc! { "z": -1, "k": 1 };
                for sort in [None, Some(encode(&order))] {
                    let read =
                        ReadSpec { sort, projection: Some(encode(&projection)), ..matching(filter.clone()) };
                    let reply = node.find(FindCommand::new(things(), read)).await;
                    found.push(reply.batch.iter().map(DocBuf::to_document).collect());
                }
                let stages = vec![
                    doc! { "$match": &filter },
                    doc! { "$sort": order },
                    doc! { "$project": projection },
                ];
                found.push(node.aggregate(stages).await);
            }
            let group = doc! { "$group": { "_id": null, "sum": { "$sum": "$k" } } };
            found.push(node.aggregate(vec![doc! { "$match": filter }, group]).await);
        }
        answers.push(found);
    }
    assert!(answers[0].iter().all(|rows| !rows.is_empty()));
    assert_eq!(answers[0], answers[1]);
}
