//! Updates that move documents to other shards, and statements of transactions that need several requests.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use base::versions::SUPPORTED;
use base::{Code, SessionId};
use bson::doc;
use document::{DocRef, ShardKey};
use futures::future::join_all;
use futures::{FutureExt, join, poll};
use router::command::{FindAndModifyCommand, FindCommand, UpdateStatement, WriteCommand};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    OperationContext, ReadBackend, ShardRequest, ShardingBackend, TransactionBackend, WriteBackend,
};
use tokio::time::sleep;

use crate::repair::cluster::Cluster;
use crate::support::{Node, encode, insertion, matching, set, set_all, things, updating};

async fn one_document() -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { "team": 1 }, 4).await;
    node.insert([doc! { "_id": 0, "team": 0 }]).await;
    node
}

fn retryable(number: i32) -> OperationContext {
    OperationContext {
        session: Some(SessionId([1; 16])),
        txn_number: Some(number.into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_retried_move_returns_the_same_document() {
    let node = one_document().await;
    for team in 1..10 {
        let statement = updating(set(doc! { "team": team - 1 }, doc! { "$inc": { "team": 1 } }));
        let command = FindAndModifyCommand { namespace: things(), statement, return_new: true };
        for _ in 0..2 {
            let reply = node.router.find_and_modify(&retryable(team), command.clone()).await.expect("moves");
            assert_eq!(reply.value.map(|value| value.to_document()), Some(doc! { "_id": 0, "team": team }));
        }
    }
}

#[tokio::test]
async fn concurrent_attempts_move_a_document_once() {
    let node = one_document().await;
    for team in 1..10 {
        let statement = updating(set(doc! { "team": team - 1 }, doc! { "$inc": { "team": 1 } }));
        let (cx, command) = (retryable(team), WriteCommand::new(things(), vec![statement]));
        for reply in join_all((0..4).map(|_| node.router.write(&cx, command.clone()))).await {
            assert_eq!(reply.expect("moves").n_modified, 1);
        }
        assert_eq!(node.all(doc! {}).await, [doc! { "_id": 0, "team": team }]);
    }
}

#[tokio::test]
async fn a_move_that_the_new_shard_refuses_is_an_error_of_its_statement() {
    let node = one_document().await;
    node.create_index("team", true).await.expect("is built");
    for team in 1..10 {
        node.insert([doc! { "_id": team, "team": team }]).await;
        let refused = node.update(set(doc! { "_id": 0 }, doc! { "$set": { "team": team } })).await;
        assert_eq!((refused.n, refused.write_errors[0].1.code), (0, Code::DUPLICATE_KEY));
    }
    assert_eq!(node.all(doc! { "team": 0 }).await.len(), 1);
}

#[tokio::test]
async fn the_next_statement_of_a_transaction_finds_a_moved_document() {
    let node = one_document().await;
    let step = |team| updating(set(doc! { "team": team }, doc! { "$inc": { "team": 1 } }));
    let (cx, _) = node.begin(1, (0..10).map(step).collect()).await;
    node.router.commit_transaction(&cx, None).await.expect("commits");
    assert_eq!(node.all(doc! {}).await, [doc! { "_id": 0, "team": 10 }]);
}

#[tokio::test]
async fn a_transaction_counts_all_documents_of_a_large_update() {
    let node = Node::new().await;
    let count = base::limits::MULTI_WRITE_BATCH as i64 + 10;
    node.insert((0..count).map(|id| doc! { "_id": id })).await;
    let (_, reply) = node.begin(1, vec![updating(set_all(doc! {}, doc! { "$set": { "n": 1 } }))]).await;
    assert_eq!(reply.n_modified, count.unsigned_abs());
}

#[tokio::test]
async fn a_reshard_fails_if_it_would_put_documents_with_the_same_id_into_one_shard() {
    let node = one_document().await;
    for team in 1..20 {
        node.insert([doc! { "_id": 0, "team": team }]).await;
    }
    let refused = node.reshard_by(doc! { "team": 1 }, 1).await.expect_err("one would replace the others");
    assert_eq!(refused.code, Code::DUPLICATE_KEY);
    assert_eq!(node.all(doc! { "_id": 0 }).await.len(), 4);
}

#[tokio::test]
async fn an_upsert_without_the_shard_key_finds_a_document_that_is_moving() {
    let node = one_document().await;
    let client = async |first: i32| {
        for team in first..first + 50 {
            let update = doc! { "$set": { "team": team }, "$inc": { "moves": 1 } };
            let reply = node.update(UpdateStatement { upsert: true, ..set(doc! { "_id": 0 }, update) }).await;
            assert_eq!((reply.n_modified, reply.upserted.len(), reply.write_errors.len()), (1, 0, 0));
        }
    };
    join_all([100, 200, 300, 400].map(client)).await;
    assert_eq!(node.all(doc! { "moves": 200 }).await.len(), 1);
}

#[tokio::test]
async fn an_upsert_may_insert_another_shard_key_than_its_filter_has_and_does_so_once() {
    let node = one_document().await;
    for team in 1..10 {
        let update = set(doc! { "team": team }, doc! { "$set": { "team": -team } });
        let command = WriteCommand::new(things(), vec![updating(UpdateStatement { upsert: true, ..update })]);
        let mut ids = Vec::new();
        for _ in 0..2 {
            let reply = node.router.write(&retryable(team), command.clone()).await.expect("inserts");
            ids.extend(reply.upserted.into_iter().map(|(_, id)| id));
        }
        assert_eq!(ids, [ids[0].clone(), ids[0].clone()]);
        assert_eq!(node.all(doc! { "team": -team }).await, [doc! { "_id": &ids[0], "team": -team }]);
    }
    assert_eq!(node.all(doc! {}).await.len(), 10);
}

#[tokio::test]
async fn an_upsert_with_a_choice_of_shard_keys_inserts_once() {
    for key in ["_id", "team"] {
        let node = Node::new().await;
        node.shard_by(doc! { key: 1 }, 4).await;
        // Some of the pairs are in one shard, and some in two.
        let pairs = (1..10).map(|other| doc! { key: { "$in": [0, other] } });
        let others = [doc! { key: { "$in": [] } }, doc! { "$or": [{ key: 1, "a": 1 }, { key: 1, "b": 1 }] }];
        let mark = || doc! { "$set": { "new": true } };
        let updates =
            pairs.chain(others).flat_map(|filter| [set(filter.clone(), mark()), set_all(filter, mark())]);
        for (number, update) in (1..).zip(updates) {
            let command =
                WriteCommand::new(things(), vec![updating(UpdateStatement { upsert: true, ..update })]);
            for _ in 0..3 {
                let reply = node.router.write(&retryable(number), command.clone()).await.expect("inserts");
                assert_eq!(
                    (reply.n, reply.upserted.len(), reply.write_errors),
                    (1, 1, vec![]),
                    "{command:?}"
                );
            }
            assert_eq!(node.all(doc! {}).await.len(), number as usize, "{command:?}");
        }
    }
}

#[tokio::test]
async fn a_retried_batch_of_such_upserts_leaves_newer_matches_alone() {
    let node = Node::new().await;
    node.shard_by(doc! { "team": 1 }, 12).await;
    let upsert = |seat: i32| {
        let update = set(doc! { "seat": seat, "team": { "$in": [1, 2] } }, doc! { "$inc": { "n": 1 } });
        updating(UpdateStatement { upsert: true, ..update })
    };
    let command = WriteCommand::new(things(), (0..8).map(upsert).collect());
    let first = node.router.write(&retryable(1), command.clone()).await.expect("inserts");
    node.insert((0..8).map(|seat| doc! { "_id": seat, "seat": seat, "team": 1 })).await;
    let second = node.router.write(&retryable(1), command).await.expect("is recognised");
    assert_eq!(second.upserted, first.upserted);
    assert_eq!(node.all(doc! { "n": 1 }).await.len(), 8);
}

#[tokio::test]
async fn upserts_are_listed_in_their_order_although_some_have_moved() {
    let node = one_document().await;
    let upsert = |team: i32| {
        let update =
            set(doc! { "team": team }, doc! { "$set": { "team": if team < 10 { -team } else { team } } });
        updating(UpdateStatement { upsert: true, ..update })
    };
    let command =
        WriteCommand { ordered: false, ..WriteCommand::new(things(), (1..=10).map(upsert).collect()) };
    let reply = node.router.write(&node.cx, command).await.expect("inserts");
    assert_eq!(Vec::from_iter(reply.upserted.iter().map(|(at, _)| *at)), Vec::from_iter(0..10));
}

#[tokio::test]
async fn an_ordered_insert_of_a_transaction_ends_at_its_first_error() {
    let node = one_document().await;
    node.create_index("mail", true).await.expect("is built");
    for (session, duplicate) in (1..).zip(2..12) {
        let mail = |id: i32| if id == duplicate { 1 } else { id };
        let documents =
            (1..20).map(|id| insertion(&doc! { "_id": id, "team": id + duplicate, "mail": mail(id) }));
        let at = ReadAt::Transaction(TransactionStatement { number: 1, starts: true });
        let cx = OperationContext { session: Some(SessionId([session; 16])), at, ..Default::default() };
        let reply =
            node.router.write(&cx, WriteCommand::new(things(), documents.collect())).await.expect("writes");
        let failed: Vec<_> = reply.write_errors.iter().map(|(at, _)| *at as u64).collect();
        let before = u64::from(duplicate.unsigned_abs()) - 1;
        assert_eq!((reply.n, failed), (before, vec![before]));
    }
}

#[tokio::test]
async fn a_later_retryable_write_of_its_session_aborts_a_transaction() {
    let node = one_document().await;
    let (cx, _) = node.begin(1, vec![insertion(&doc! { "_id": 1 })]).await;
    let later = WriteCommand::new(things(), vec![insertion(&doc! { "_id": 2, "team": 2 })]);
    node.router.write(&retryable(2), later).await.expect("writes");
    let refused = node.router.commit_transaction(&cx, None).await.expect_err("is aborted");
    assert_eq!(refused.code, Code::NO_SUCH_TRANSACTION);
}

/// The first attempt hangs after each of its steps in turn. Meanwhile, its retry finds a better document in another shard.
#[tokio::test(start_paused = true)]
async fn overlapping_attempts_do_not_move_two_documents() {
    let (cluster, cx) = (Cluster::start(1, SUPPORTED).await, &OperationContext::default());
    let node = cluster.node(1);
    let router = node.router();
    let request =
        ShardRequest { namespace: things(), key: doc! { "team": 1 }, shards: Some(16), unique_ids: None };
    router.shard_collection(cx, request).await.expect("is sharded");
    let shard_of =
        |team: i32| ShardKey::new(["team"]).hash(DocRef::Tree(&doc! { "team": team })).expect("hashes") >> 60;
    let are_apart = |team: &i32| BTreeSet::from([0, 1, 10, 11].map(|more| shard_of(team + more))).len() == 4;
    let team = (0..100).find(are_apart).expect("most teams are");
    for steps in 1.. {
        let add_job = async |rank: i32| {
            let job =
                doc! { "_id": 2 * steps + rank, "round": steps, "rank": rank, "team": team + 10 * rank };
            router.write(cx, WriteCommand::new(things(), vec![insertion(&job)])).await.expect("inserts");
        };
        let mut statement = set(doc! { "round": steps }, doc! { "$inc": { "team": 1 } });
        statement.target.sort = Some(encode(&doc! { "rank": -1 }));
        let command =
            FindAndModifyCommand { namespace: things(), statement: updating(statement), return_new: true };
        let attempt =
            async || router.find_and_modify(&retryable(steps), command.clone()).await.expect("moves").value;
        add_job(0).await;
        let mut first = pin!(attempt());
        for _ in 0..steps {
            if poll!(&mut first).is_ready() {
                return assert!(steps > 5, "a move takes more than {steps} steps");
            }
            sleep(Duration::from_millis(5)).await;
        }
        add_job(1).await;
        let (retried, first) = join!(attempt(), sleep(Duration::from_millis(100)).then(|()| first));
        assert_eq!(first, retried, "after {steps} steps");
        let moved = matching(doc! { "round": steps, "team": { "$in": [team + 1, team + 11] } });
        let found = router.find(cx, FindCommand::new(things(), moved)).await.expect("finds");
        assert_eq!(found.batch.len(), 1, "after {steps} steps");
    }
}
