//! Ordered updates and deletes, which are committed in runs, and writes that want the same documents.

use std::time::Duration;

use base::{Code, SessionId};
use bson::{Bson, Document, bson, doc};
use futures::future::join_all;
use router::command::{
    AggregateCommand, CursorId, FindAndModifyCommand, GetMoreCommand, ReadSpec, UpdateStatement,
    WriteCommand, WriteReply, WriteStatement,
};
use router::{CursorBackend, MonitoringBackend, OperationContext, ReadBackend, WriteBackend};

use crate::support::{Node, encode, one, set, things, updating};

const USERS: i32 = 24;

async fn users(key: &str, shards: u32) -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { key: 1 }, shards).await;
    let mail = |id: i32| if id % 12 == 0 { bson!([id, id + USERS]) } else { id.into() };
    node.insert((0..USERS).map(|id| doc! { "_id": id, "team": id, "mail": mail(id), "seat": id, "n": 0 }))
        .await;
    for field in ["mail", "seat"] {
        node.create_index(field, true).await.expect("is built");
    }
    node
}

fn upsert(filter: Document, update: Document) -> WriteStatement {
    updating(UpdateStatement { upsert: true, ..set(filter, update) })
}

fn increment(field: &str, id: i32) -> WriteStatement {
    upsert(
        doc! { field: id },
        doc! { "$inc": { "n": 1 }, "$setOnInsert": { "team": id, "mail": id, "seat": id } },
    )
}

fn entries(node: &Node) -> u64 {
    node.host.shards().iter().map(|shard| shard.commit_index().get()).sum()
}

fn errors(reply: &WriteReply) -> Vec<(usize, Code)> {
    reply.write_errors.iter().map(|(at, error)| (*at, error.code)).collect()
}

/// A command whose filters match one document at most. The shard key of a document follows from its `_id`.
fn random_statements(below: &mut impl FnMut(i32) -> i32) -> Vec<WriteStatement> {
    let (field, is_conditional) = (["_id", "mail", "team"][below(3) as usize], below(3) == 0);
    let statement = |_| {
        let id = below(2 * USERS);
        let (mut filter, whole) =
            (doc! { field: id }, doc! { "_id": id, "team": id, "mail": id, "seat": id });
        if is_conditional {
            filter.insert("n", doc! { "$ne": below(2) });
        }
        match below(100) {
            0 => updating(set(filter, doc! { "$push": { "n": 1 } })),
            1..8 => updating(set(filter, doc! { "$set": { "seat": below(6 * USERS) } })),
            8..18 => WriteStatement::Delete(Box::new(one(filter))),
            18..28 => updating(set(filter, whole)),
            28..55 if !is_conditional => upsert(filter, doc! { "$inc": { "n": 1 }, "$setOnInsert": whole }),
            _ => updating(set(filter, doc! { "$set": { "n": below(2) } })),
        }
    };
    (0..30).map(statement).collect()
}

/// The reply that a command must have.
async fn one_by_one(node: &Node, statements: &[WriteStatement]) -> WriteReply {
    let mut total = WriteReply::default();
    for (at, statement) in statements.iter().enumerate() {
        let WriteReply { n, n_modified, upserted, mut write_errors, .. } =
            node.write(vec![statement.clone()]).await;
        if let Some((_, error)) = write_errors.pop() {
            total.write_errors.push((at, error));
            break;
        }
        (total.n, total.n_modified) = (total.n + n, total.n_modified + n_modified);
        total.upserted.extend(upserted.into_iter().map(|(_, id)| (at, id)));
        total.counts.push(router::command::StatementCount { at, n, n_modified });
    }
    total
}

async fn watch(node: &Node) -> CursorId {
    let pipeline = vec![
        bson!({ "$changeStream": {} }),
        bson!({ "$unset": ["clusterTime", "wallTime", "documentKey.team"] }),
    ];
    let command =
        AggregateCommand { namespace: things(), pipeline, read: ReadSpec::default(), batch_size: None };
    node.router.aggregate(&node.cx, command).await.expect("watches").cursor.expect("stays open")
}

/// All events so far, without their tokens.
async fn events(node: &Node, cursor: CursorId) -> Vec<Document> {
    assert_eq!(node.insert([doc! { "_id": "last", "team": 0 }]).await.n, 1);
    let mut events: Vec<Document> = Vec::new();
    while events.last().is_none_or(|event| event["documentKey"] != bson!({ "_id": "last" })) {
        let command = GetMoreCommand { cursor, namespace: things().to_string(), batch_size: None };
        let reply = node.router.get_more(&node.cx, command).await.expect("continues");
        events.extend(
            reply.batch.iter().map(|event| event.to_document().into_iter().skip(1).collect::<Document>()),
        );
    }
    events
}

/// Executes commands on one shard and on several, and compares all effects with those of single statements.
async fn compare(commands: &[Vec<WriteStatement>]) {
    let model = users("_id", 1).await;
    let (stream, mut replies) = (watch(&model).await, Vec::new());
    for statements in commands {
        replies.push((one_by_one(&model, statements).await, model.all(doc! {}).await));
    }
    let expected_events = events(&model, stream).await;
    for (key, shards) in [("_id", 1), ("_id", 4), ("team", 4)] {
        let node = users(key, shards).await;
        let stream = watch(&node).await;
        for (statements, (expected, documents)) in commands.iter().zip(&replies) {
            let command = WriteCommand { counts: true, ..WriteCommand::new(things(), statements.clone()) };
            let reply = node.router.write(&node.cx, command).await.expect("writes");
            let summary = |reply: &WriteReply| {
                (errors(reply), WriteReply { write_errors: Vec::new(), ..reply.clone() })
            };
            assert_eq!(summary(&reply), summary(expected), "{shards} by {key}: {statements:?}");
            assert_eq!(&node.all(doc! {}).await, documents, "{shards} by {key}: {statements:?}");
        }
        assert_eq!(events(&node, stream).await, expected_events, "{shards} by {key}");
        node.validates().await;
    }
}

#[tokio::test]
async fn runs_have_the_results_and_events_of_single_statements() {
    let mut state = crate::seed::seed();
    let mut below = |bound: i32| {
        state = document::key::hash(&state.to_le_bytes());
        (state >> 33) as i32 % bound
    };
    compare(&Vec::from_iter((0..20).map(|_| random_statements(&mut below)))).await;
}

#[tokio::test]
async fn a_unique_key_is_free_only_after_the_statement_that_gives_it_up() {
    let seat = |(id, seat): &(i32, i32)| updating(set(doc! { "_id": id }, doc! { "$set": { "seat": seat } }));
    let command = |seats: &[(i32, i32)]| {
        (10..USERS).map(|id| increment("_id", id)).chain(seats.iter().map(seat)).collect()
    };
    let too_early = (2..5).map(|other| command(&[(1, other), (other, 100)]));
    let for_a_moment = (2..5).map(|other| command(&[(1, other), (1, 100)]));
    compare(&Vec::from_iter(too_early.chain(for_a_moment).chain([command(&[(2, 100), (1, 2)])]))).await;
}

#[tokio::test]
async fn a_condition_sees_what_was_written_under_another_element_of_an_array() {
    let step = |mail: i32| {
        updating(set(doc! { "mail": mail, "n": { "$gte": mail / USERS } }, doc! { "$inc": { "n": 1 } }))
    };
    compare(&[(1..20).chain([12 + USERS]).map(step).collect()]).await;
}

#[tokio::test]
async fn a_run_with_repeated_keys_takes_two_entries_in_each_shard() {
    for (shards, field) in [(1, "mail"), (4, "mail"), (4, "_id")] {
        let node = users("_id", shards).await;
        // The first new keys start builds of the key directory, which make a run begin again.
        node.write(vec![increment("mail", 99)]).await;
        let built = async {
            while shards > 1 && node.router.directory_metrics().builds < 2 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), built).await.expect("the directory is built");
        let before = entries(&node);
        let reply = node.write((0..200).map(|at| increment(field, 100 + at % 20)).collect()).await;
        assert_eq!((reply.n, reply.upserted.len(), node.all(doc! { "n": 10 }).await.len()), (200, 20, 20));
        assert!(entries(&node) - before <= u64::from(2 * shards + 1), "{} entries", entries(&node) - before);
    }
}

#[tokio::test]
async fn attempts_at_a_run_execute_each_statement_once_beside_other_commands() {
    for (key, field) in [("_id", "_id"), ("_id", "mail"), ("team", "team")] {
        let node = users(key, 4).await;
        let attempt = async |session: u8| {
            let cx = OperationContext {
                session: Some(SessionId([session; 16])),
                txn_number: Some(1),
                ..node.cx.clone()
            };
            let statements = (0..24).map(|at| increment(field, 100 + at % 12)).collect();
            let reply =
                node.router.write(&cx, WriteCommand::new(things(), statements)).await.expect("writes");
            assert_eq!((reply.n, errors(&reply)), (24, Vec::new()), "{field}");
            reply.upserted
        };
        let upserted = join_all([1, 1].map(attempt)).await;
        join_all([2, 3].map(attempt)).await;
        node.reshard_by(doc! { key: 1 }, 3).await.expect("reshards");
        assert_eq!(upserted, vec![attempt(1).await; 2]);
        assert_eq!(node.all(doc! { "n": 6 }).await.len(), 12);
    }
}

#[tokio::test]
async fn workers_take_each_job_once_in_order_and_seldom_in_vain() {
    const JOBS: i32 = 160;
    let target = ReadSpec { sort: Some(encode(&doc! { "_id": 1 })), ..one(doc! { "taken": false }) };
    let update =
        UpdateStatement { target: target.clone(), ..set(doc! {}, doc! { "$set": { "taken": true } }) };
    let statements = [updating(update), WriteStatement::Delete(Box::new(target))];
    for (shards, statement) in [1, 1, 4, 4].into_iter().zip(statements.iter().cycle()) {
        let node = Node::new().await;
        node.shard_by(doc! { "_id": 1 }, shards).await;
        node.insert((0..JOBS).map(|id| doc! { "_id": id, "taken": false })).await;
        let work = async |_| {
            let command =
                FindAndModifyCommand { namespace: things(), statement: statement.clone(), return_new: false };
            let mut taken = Vec::new();
            while let Some(job) =
                node.router.find_and_modify(&node.cx, command.clone()).await.expect("takes").value
            {
                taken.extend(job.to_document().get("_id").and_then(Bson::as_i32));
                assert_eq!(node.all(doc! { "taken": false, "_id": { "$lt": taken.last() } }).await, []);
            }
            taken
        };
        let mut taken = join_all((0..8).map(work)).await.concat();
        taken.sort_unstable();
        assert_eq!(taken, Vec::from_iter(0..JOBS));
        let conflicts = node.router.query_metrics().write_conflicts;
        assert!(conflicts < JOBS as u64, "{conflicts} conflicts in {shards} shards");
    }
}
