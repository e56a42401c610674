//! Transactions that shards stage. The simulator has their faults.

use std::time::Duration;

use base::Code;
use bson::{Document, doc};
use router::command::{CountCommand, FindCommand, GetMoreCommand, ReadSpec, WriteCommand, WriteStatement};
use router::{
    CursorBackend, MonitoringBackend, OperationContext, ReadBackend, TransactionBackend, WriteBackend,
};

use crate::support::{Node, insertion, matching, set, set_all, things, updating};

const DOCUMENTS: i32 = 300;

/// A node that stages early, with a unique index on `n`.
async fn filled() -> Node {
    let node = Node::new().await;
    node.router.set_staging_threshold(8 * 1024);
    node.create_index("n", true).await.expect("is built");
    node.insert((0..DOCUMENTS).map(|id| doc! { "_id": id, "n": id })).await;
    node
}

fn migration() -> Vec<WriteStatement> {
    vec![updating(set_all(doc! {}, doc! { "$inc": { "n": 1_000 } }))]
}

async fn count(node: &Node, cx: &OperationContext, filter: Document) -> u64 {
    node.router.count(cx, CountCommand { namespace: things(), read: matching(filter) }).await.expect("counts")
}

async fn await_removal(node: &Node) {
    while node.host.shards().iter().any(|shard| !shard.state().is_settled()) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_staged_transaction_reads_its_writes_and_its_cursor_keeps_their_earlier_state() {
    let node = filled().await;
    let (cx, reply) = node.begin(1, migration()).await;
    assert_eq!(reply.n_modified, 300);
    assert!(node.host.shards().iter().any(|shard| !shard.state().staged.is_empty()));
    let find = FindCommand {
        batch_size: Some(1),
        ..FindCommand::new(things(), matching(doc! { "n": { "$gte": 0 } }))
    };
    let first = node.router.find(&cx, find).await.expect("finds");
    let mut statements = migration();
    statements.push(WriteStatement::Delete(Box::new(matching(doc! { "n": { "$lt": 2_100 } }))));
    assert_eq!(node.router.write(&cx, WriteCommand::new(things(), statements)).await.expect("writes").n, 400);
    let more =
        GetMoreCommand { cursor: first.cursor.expect("more"), namespace: first.namespace, batch_size: None };
    let rest = node.router.get_more(&cx, more).await.expect("continues").batch;
    assert!(rest.iter().map(|found| found.to_document().get_i32("n").expect("a number")).eq(1_001..1_300));
    assert_eq!(count(&node, &node.cx, doc! { "n": { "$lt": 1_000 } }).await, 300, "nobody else sees it");
    node.router.commit_transaction(&cx, None).await.expect("commits");
    assert_eq!(count(&node, &node.cx, doc! {}).await, 200);
    assert_eq!(count(&node, &node.cx, doc! { "n": { "$gte": 2_100 } }).await, 200);
    assert_eq!(
        node.router.validate(&node.cx, things()).await.expect("runs").get_bool("valid").ok(),
        Some(true)
    );
    await_removal(&node).await;
}

#[tokio::test]
async fn a_staged_transaction_loses_against_an_earlier_write_and_is_removed() {
    let others = [
        updating(set(doc! { "_id": 7 }, doc! { "$set": { "other": 1 } })),
        insertion(&doc! { "n": 1_007, "_id": -1 }),
    ];
    for other in others {
        let node = filled().await;
        let (cx, _) = node.begin(1, migration()).await;
        assert_eq!(node.write(vec![other]).await.n, 1, "it does not wait for the commit");
        let refused = node.router.commit_transaction(&cx, None).await.expect_err("conflicts");
        assert_eq!(refused.code, Code::WRITE_CONFLICT);
        assert_eq!(count(&node, &node.cx, doc! { "n": { "$lt": 1_000 } }).await, 300);
        await_removal(&node).await;
    }
}

#[tokio::test]
async fn a_transaction_that_a_restart_has_ended_is_removed() {
    let node = filled().await;
    node.begin(1, migration()).await;
    let node = node.crash_and_reopen().await;
    let all =
        node.find(FindCommand::new(things(), ReadSpec { limit: Some(1), ..matching(doc! { "n": 0 }) })).await;
    assert_eq!(all.batch.len(), 1);
    await_removal(&node).await;
}

#[tokio::test]
async fn a_transaction_takes_more_than_16_mib() {
    let node = Node::new().await;
    node.insert((0..18).map(|id| doc! { "_id": id })).await;
    let grow = set_all(doc! {}, doc! { "$set": { "text": "x".repeat(1 << 20) } });
    let (cx, reply) = node.begin(1, vec![updating(grow)]).await;
    let is_committed = node.router.commit_transaction(&cx, None).await.is_ok();
    let grown = count(&node, &node.cx, doc! { "text": { "$exists": true } }).await;
    assert_eq!((reply.n_modified, is_committed, grown), (18, true, 18));
}
