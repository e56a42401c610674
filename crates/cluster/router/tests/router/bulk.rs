//! Unordered writes of many statements whose filters do not determine the shard.

use base::{Code, SessionId};
use bson::{Document, doc};
use futures::future::join_all;
use router::command::{UpdateStatement, WriteCommand, WriteReply, WriteStatement};
use router::{OperationContext, WriteBackend};

use crate::support::{Node, one, set, things, updating};

async fn users(key: &str, shards: u32) -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { key: 1 }, shards).await;
    node.insert((0..30).map(|id| doc! { "_id": id, "team": id, "mail": id, "n": 0 })).await;
    node.create_index("mail", true).await.expect("is built");
    node
}

fn upsert(mail: i32) -> WriteStatement {
    let update = doc! { "$inc": { "n": 1 }, "$setOnInsert": { "team": mail } };
    updating(UpdateStatement { upsert: true, ..set(doc! { "mail": mail }, update) })
}

async fn write(node: &Node, cx: &OperationContext, statements: Vec<WriteStatement>) -> WriteReply {
    let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), statements) };
    node.router.write(cx, command).await.expect("writes")
}

/// The documents without their `_id`s, which upserts generate.
async fn contents(node: &Node) -> Vec<Document> {
    node.aggregate(vec![doc! { "$sort": { "mail": 1 } }, doc! { "$unset": "_id" }]).await
}

#[tokio::test]
async fn a_shared_search_has_the_results_of_single_ones() {
    let mut statements: Vec<_> = (20..50).chain([25, 45, 45]).map(upsert).collect();
    statements.extend([1, 2, 99].map(|mail| WriteStatement::Delete(Box::new(one(doc! { "mail": mail })))));
    statements.push(updating(set(doc! { "mail": 3 }, doc! { "$push": { "n": 1 } })));
    statements.push(updating(set(doc! { "mail": 4 }, doc! { "$set": { "team": 77 } })));
    statements.push(updating(UpdateStatement {
        upsert: true,
        ..set(doc! { "mail": 98 }, doc! { "$set": { "_id": 5, "team": 5 } })
    }));
    statements.push(updating(set(doc! { "mail": 6 }, doc! { "$nothing": {} })));
    for key in ["_id", "team"] {
        let mut results = Vec::new();
        for shards in [1, 4] {
            let node = users(key, shards).await;
            let reply = write(&node, &node.cx, statements.clone()).await;
            let upserted: Vec<usize> = reply.upserted.iter().map(|(at, _)| *at).collect();
            let errors: Vec<(usize, Code)> =
                reply.write_errors.iter().map(|(at, error)| (*at, error.code)).collect();
            assert_eq!((reply.n, upserted.len(), errors.len()), (36, 20, 3), "{reply:?}");
            results.push((reply.n_modified, upserted, errors, contents(&node).await));
            node.validates().await;
        }
        assert_eq!(results[0], results[1], "{key}");
    }
}

#[tokio::test]
async fn a_shard_gets_its_statements_in_one_entry() {
    let node = users("_id", 4).await;
    let entries = || node.host.shards().iter().map(|shard| shard.commit_index().get()).sum::<u64>();
    let before = entries();
    assert_eq!(write(&node, &node.cx, (0..200).map(upsert).collect()).await.n, 200);
    assert!(entries() - before <= 8, "{} entries", entries() - before);
}

#[tokio::test]
async fn attempts_at_one_command_execute_each_statement_once() {
    for key in ["_id", "team"] {
        let node = users(key, 4).await;
        let cx = OperationContext {
            session: Some(SessionId([9; 16])),
            txn_number: Some(1),
            ..OperationContext::default()
        };
        let attempt = || write(&node, &cx, (26..34).map(upsert).collect());
        let mut replies = join_all([attempt(), attempt()]).await;
        node.reshard_by(doc! { key: 1 }, 3).await.expect("reshards");
        replies.push(attempt().await);
        for reply in &replies {
            assert_eq!((reply.n, &reply.upserted), (8, &replies[0].upserted));
        }
        assert_eq!((node.all(doc! { "n": 1 }).await.len(), node.all(doc! {}).await.len()), (8, 34));
    }
}

#[tokio::test]
async fn concurrent_commands_insert_each_key_once_and_lose_no_update() {
    let node = users("_id", 4).await;
    for reply in join_all((0..3).map(|_| write(&node, &node.cx, (0..60).map(upsert).collect()))).await {
        assert_eq!((reply.n, reply.write_errors), (60, Vec::new()));
    }
    assert_eq!((node.all(doc! { "n": 3 }).await.len(), node.all(doc! {}).await.len()), (60, 60));
}
