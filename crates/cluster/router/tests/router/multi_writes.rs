//! Write commands and statements for many documents that take several requests or attempts.

use std::cell::Cell;

use base::limits::MULTI_WRITE_BATCH;
use base::{Code, SessionId};
use bson::doc;
use router::command::{RenameCommand, RenameTarget, UpdateStatement, WriteCommand, WriteStatement};
use router::{DefinitionBackend, KeyRequest, OperationContext, ShardRequest, ShardingBackend, WriteBackend};

use crate::support::{Node, insertion, matching, named, set, set_all, things, updating};

/// Replaces the documents of a user by one.
fn replacing(user: i32) -> [WriteStatement; 2] {
    let deletion = WriteStatement::Delete(Box::new(matching(doc! { "user": user })));
    [deletion, insertion(&doc! { "_id": user, "user": user })]
}

/// An upsert that names its document, and an update that must search.
fn two_steps(id: i32, user: i32) -> [WriteStatement; 2] {
    let step = |filter| set_all(filter, doc! { "$inc": { "n": 1 } });
    [UpdateStatement { upsert: true, ..step(doc! { "_id": id }) }, step(doc! { "user": user })].map(updating)
}

#[tokio::test]
async fn unchanged_matches_count_in_all_batches() {
    let (node, count) = (Node::new().await, 2 * MULTI_WRITE_BATCH as i32 + 7);
    node.insert((0..count).map(|id| doc! { "_id": id, "on": id != 3 })).await;
    for modified in [1, 0] {
        let reply = node.update(set_all(doc! {}, doc! { "$set": { "on": true } })).await;
        assert_eq!((reply.n, reply.n_modified), (count as u64, modified));
    }
}

#[tokio::test]
async fn a_shard_does_not_repeat_a_statement_after_later_ones() {
    let node = Node::new().await;
    let cx = OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
    for shards in [1_u32, 3, 2] {
        let mut statements = vec![updating(set_all(doc! {}, doc! { "$set": { "old": true } }))];
        statements.extend(replacing(1));
        let reply = node.router.write(&cx, WriteCommand::new(things(), statements)).await.expect("writes");
        assert_eq!((reply.n, node.all(doc! {}).await), (1, vec![doc! { "_id": 1, "user": 1 }]));
        node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
    }
}

#[tokio::test]
async fn an_ordered_command_keeps_its_order_across_reshards() {
    let (node, has_ended) = (Node::new().await, Cell::new(false));
    node.write(replacing(0).into()).await;
    let reshard = async {
        for shards in [2_u32, 1, 3, 5, 2] {
            node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
            if shards == 3 {
                let (path, reason) = (Some("user".to_owned()), String::new());
                let request = KeyRequest {
                    namespace: things(),
                    path,
                    spread: Vec::new(),
                    reason,
                    is_pinned: true,
                    judged: None,
                };
                node.router.choose_key(&node.cx, request).await.expect("places");
            }
        }
        has_ended.set(true);
    };
    let write = async {
        let mut users = 1;
        while !has_ended.get() {
            let reply = node.write((users..users + 20).flat_map(replacing).collect()).await;
            assert_eq!((reply.n, reply.write_errors), (20, Vec::new()));
            users += 20;
        }
        users
    };
    let ((), users) = tokio::join!(reshard, write);
    assert_eq!(node.all(doc! {}).await.len(), users as usize);
}

#[tokio::test]
async fn an_upsert_that_has_matched_inserts_nothing_after_a_merge() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "n": 0 }]).await;
    let cx = OperationContext { session: Some(SessionId([1; 16])), txn_number: Some(1), ..node.cx.clone() };
    for shards in [3_u32, 1] {
        node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
        let step = UpdateStatement { upsert: true, ..set_all(doc! { "n": 0 }, doc! { "$inc": { "n": 1 } }) };
        let reply =
            node.router.write(&cx, WriteCommand::new(things(), vec![updating(step)])).await.expect("writes");
        assert_eq!((reply.n, node.all(doc! {}).await), (1, vec![doc! { "_id": 1, "n": 1 }]));
    }
}

#[tokio::test]
async fn statements_by_the_shard_key_keep_their_counts_across_reshards() {
    let (node, has_ended) = (&Node::new().await, &Cell::new(false));
    node.insert((0..6).map(|id| doc! { "_id": id, "user": id, "n": 0 })).await;
    let reshard = async {
        for shards in [3_u32, 1, 2, 5] {
            node.router.set_shard_count(&node.cx, &things(), shards.into()).await.expect("reshards");
        }
        has_ended.set(true);
    };
    let write = |id: i32| async move {
        let mut sum = 0;
        while !has_ended.get() {
            let mut command = WriteCommand::new(things(), (0..10).flat_map(|_| two_steps(id, id)).collect());
            command.ordered = id % 2 == 0;
            let reply = node.router.write(&node.cx, command).await.expect("writes");
            assert_eq!((reply.n, reply.n_modified), (20, 20));
            sum += 20;
        }
        assert_eq!(node.all(doc! { "_id": id }).await, [doc! { "_id": id, "user": id, "n": sum }]);
    };
    tokio::join!(reshard, futures::future::join_all((0..6).map(write)));
}

#[tokio::test]
async fn a_begun_command_is_not_repeated_in_a_new_collection_of_its_name() {
    let node = &Node::new().await;
    for round in 0..8 {
        node.write((-8..0).flat_map(replacing).collect()).await;
        let write = |user: i32| async move {
            let steps = (0..50).flat_map(|step| two_steps(100 * -user + step, user));
            node.router.write(&node.cx, WriteCommand::new(things(), steps.collect())).await
        };
        let rename = async {
            while node.all(doc! { "_id": 100 }).await.is_empty() {
                tokio::task::yield_now().await;
            }
            let to = named(&format!("old{round}"));
            let command = RenameCommand { from: things(), to, target: RenameTarget::Keep };
            node.router.rename_collection(&node.cx, command).await.expect("renames");
        };
        let (outcomes, ()) = tokio::join!(futures::future::join_all((-8..0).map(write)), rename);
        assert!(
            outcomes.into_iter().filter_map(Result::err).all(|error| error.code == Code::QUERY_PLAN_KILLED)
        );
        assert_eq!(node.all(doc! { "_id": 100 }).await, []);
    }
}

#[tokio::test]
async fn a_command_that_moves_documents_reports_a_rename() {
    let node = Node::new().await;
    let request =
        ShardRequest { namespace: things(), key: doc! { "user": 1 }, shards: Some(2), unique_ids: None };
    node.router.shard_collection(&node.cx, request).await.expect("creates the collection");
    node.insert([doc! { "_id": 0, "user": 0 }]).await;
    let steps = (0..200).map(|user| updating(set(doc! { "user": user }, doc! { "$inc": { "user": 1 } })));
    let rename = async {
        while node.all(doc! { "user": { "$gte": 5 } }).await.is_empty() {
            tokio::task::yield_now().await;
        }
        let command = RenameCommand { from: things(), to: named("old"), target: RenameTarget::Keep };
        node.router.rename_collection(&node.cx, command).await.expect("renames");
    };
    let write = node.router.write(&node.cx, WriteCommand::new(things(), steps.collect()));
    let (outcome, ()) = tokio::join!(write, rename);
    match outcome.and_then(|mut reply| reply.write_errors.pop().map_or(Ok(reply.n), |(_, error)| Err(error)))
    {
        Ok(updated) => assert_eq!(updated, 200),
        Err(error) => assert_eq!(error.code, Code::QUERY_PLAN_KILLED, "{error}"),
    }
    assert_eq!(node.all_of("old").await.len(), 1);
}
