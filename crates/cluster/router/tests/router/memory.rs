//! The memory of operations and cursors is counted, and returned when they end.

use base::Code;
use bson::{Bson, Document, bson, doc};
use router::command::{AggregateCommand, FindCommand, GetMoreCommand, ReadSpec};
use router::{CursorBackend, ReadBackend};

use crate::support::{Node, matching, things};

const MIB: usize = 1024 * 1024;

fn aggregate(stages: &[Document], batch_size: u64) -> AggregateCommand {
    let pipeline = stages.iter().cloned().map(Bson::Document).collect();
    AggregateCommand {
        namespace: things(),
        pipeline,
        read: ReadSpec::default(),
        batch_size: Some(batch_size),
    }
}

#[tokio::test]
async fn an_open_cursor_holds_its_memory_until_it_is_closed() {
    let node = Node::new().await;
    node.insert((0..30).map(|id| doc! { "_id": id, "text": "x".repeat(100_000) })).await;
    for stages in [
        [doc! { "$sort": { "text": 1 } }],
        [doc! { "$group": { "_id": "$_id", "all": { "$push": "$text" } } }],
    ] {
        let opened = node.router.aggregate(&node.cx, aggregate(&stages, 1)).await.expect("runs");
        assert!(node.memory.reserved() >= MIB, "{stages:?}");
        let cursor = opened.cursor.expect("there is more");
        // The batch has its own memory until it is sent.
        drop(opened);
        let killed = node.router.kill_cursors(&node.cx, &[cursor], &|_| false).await;
        assert_eq!(killed, Ok(vec![cursor]));
        assert_eq!(node.memory.reserved(), 0, "{stages:?}");
    }
}

#[tokio::test]
async fn large_results_of_small_documents_are_computed_one_after_the_other() {
    let node = Node::new().await;
    node.insert((0..60).map(|id| doc! { "_id": id })).await;
    // All of them together need more memory than the node has.
    let large = doc! { "$project": { "numbers": { "$range": [0, 50_000] } } };
    let grouped = [doc! { "$group": { "_id": "$_id" } }, large.clone()];
    for stages in [&[large][..], &grouped[..]] {
        let mut reply = node.router.aggregate(&node.cx, aggregate(stages, 1_000)).await.expect("runs");
        let mut seen = reply.batch.len();
        while let Some(cursor) = reply.cursor {
            let more = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: None };
            reply = node.router.get_more(&node.cx, more).await.expect("continues");
            seen += reply.batch.len();
        }
        assert_eq!(seen, 60);
        drop(reply.memory);
        assert_eq!(node.memory.reserved(), 0);
    }
}

#[tokio::test]
async fn an_operation_that_needs_too_much_memory_fails_and_returns_it() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    let many = vec![bson!({ "$range": [0, 800_000] }); 16];
    let zip = doc! { "$project": { "n": { "$size": { "$zip": { "inputs": many } } } } };
    let failed = node.router.aggregate(&node.cx, aggregate(&[zip], 1)).await;
    assert_eq!(failed.map_err(|error| error.code).err(), Some(Code::EXCEEDED_MEMORY_LIMIT));
    assert_eq!(node.memory.reserved(), 0);
}

#[tokio::test]
async fn a_scan_of_a_multikey_index_counts_the_keys_that_it_remembers() {
    let node = Node::new().await;
    node.create_index("tags", false).await.expect("is built");
    node.insert((0..100).map(|id| doc! { "_id": format!("{id:>30000}"), "tags": [1, 2] })).await;
    let read = ReadSpec { skip: 90, ..matching(doc! { "tags": { "$gte": 1 } }) };
    let cursor =
        node.find(FindCommand { batch_size: Some(1), ..FindCommand::new(things(), read) }).await.cursor;
    assert!(node.memory.reserved() >= 2 * MIB);
    node.router.kill_cursors(&node.cx, &Vec::from_iter(cursor), &|_| false).await.expect("closes it");
    assert_eq!(node.memory.reserved(), 0);
}

#[tokio::test]
async fn an_unwound_join_streams_more_matches_than_fit_into_memory() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 0 }, doc! { "_id": 1 }, doc! { "_id": 2 }]).await;
    for id in 0..101 {
        node.insert_into("others", [doc! { "_id": id, "k": 1, "text": "x".repeat(MIB) }]).await;
    }
    node.insert_into("others", [doc! { "_id": 101, "k": 2 }]).await;
    let by_fields = doc! { "from": "others", "localField": "_id", "foreignField": "k", "as": "found" };
    let mut with_stages = by_fields.clone();
    with_stages.insert("pipeline", bson!([{ "$skip": 0 }]));
    for lookup in [by_fields, with_stages] {
        let unwind = doc! { "path": "$found", "includeArrayIndex": "at", "preserveNullAndEmptyArrays": true };
        let group = doc! { "_id": "$_id", "last": { "$last": "$at" } };
        let rows = node
            .aggregate(vec![doc! { "$lookup": lookup }, doc! { "$unwind": unwind }, doc! { "$group": group }])
            .await;
        assert_eq!(
            rows,
            [
                doc! { "_id": 0, "last": null },
                doc! { "_id": 1, "last": 100_i64 },
                doc! { "_id": 2, "last": 0_i64 }
            ]
        );
    }
}
