//! Concurrent clients mix every kind of write on few keys.
//!
//! Each write adds a known amount to a counter, or takes a document away, so the replies say what must be left.

use std::sync::Arc;

use base::{Code, SessionId, Timestamp};
use bson::{Document, doc};
use futures::future::join_all;
use query::evaluate::{ShardCommand, TransactionChanges, TransactionCommand};
use query::transaction::{DocumentChange, ShardAddress, TransactionId, TransactionStep};
use router::command::{FindAndModifyCommand, UpdateStatement, WriteCommand, WriteReply, WriteStatement};
use router::read_time::{ReadAt, TransactionStatement};
use router::{ExecutionBackend, OperationContext, TransactionBackend, WriteBackend};

use crate::support::{Node, insertion, matching, one, set, set_all, things, updating};

const CLIENTS: u64 = 6;
const WRITES: u64 = 40;
const KEYS: u64 = 3;

/// The seeded choices of a client.
struct Choices(u64);

impl Choices {
    fn below(&mut self, bound: u64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 33) % bound).cast_signed()
    }
}

/// What acknowledged writes have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Totals {
    documents: i64,
    /// The sum of the field `n`.
    sum: i64,
}

fn counter(document: &Document) -> i64 {
    document.get_i32("n").expect("has a counter").into()
}

/// Whether the write has succeeded. The only error that it may have is a duplicate key.
fn is_done(reply: &WriteReply) -> bool {
    assert!(reply.write_errors.iter().all(|(_, error)| error.code == Code::DUPLICATE_KEY), "{reply:?}");
    reply.write_errors.is_empty()
}

/// Commits one statement, and returns the number of its documents.
async fn in_transaction(node: &Node, session: u8, statement: WriteStatement) -> base::Result<u64> {
    let cx = |starts| OperationContext {
        session: Some(SessionId([session; 16])),
        at: ReadAt::Transaction(TransactionStatement { number: 1, starts }),
        ..OperationContext::default()
    };
    let reply = node.router.write(&cx(true), WriteCommand::new(things(), vec![statement])).await?;
    node.router.commit_transaction(&cx(false), None).await.map(|()| reply.n)
}

async fn client(node: &Node, seed: u64, totals: &mut Totals) {
    let (mut choices, number) = (Choices(seed), seed % CLIENTS);
    for write in 0..WRITES {
        let session = u8::try_from(number * WRITES + write).expect("there are few writes");
        let (key, other) = (choices.below(KEYS), choices.below(KEYS));
        let filter = if choices.below(4) == 0 {
            doc! { "_id": key, "k": key }
        } else {
            doc! { "k": key }
        };
        let increment = doc! { "$inc": { "n": 1 } };
        let statement = match choices.below(10) {
            0 => insertion(&doc! { "_id": other, "k": key, "n": 1 }),
            1 => updating(UpdateStatement { upsert: true, ..set(filter, increment) }),
            2..=4 => updating(UpdateStatement { upsert: true, ..set_all(filter, increment) }),
            5 => updating(set_all(doc! { "k": { "$gte": key } }, increment)),
            6 => updating(set(filter, doc! { "$set": { "k": other }, "$inc": { "n": 1 } })),
            7 => {
                match in_transaction(node, session, updating(set(filter, increment))).await {
                    Ok(matched) => totals.sum += matched.cast_signed(),
                    Err(error) => assert!(router::aborts_transaction(&error), "{error}"),
                }
                continue;
            }
            8 => {
                let command = FindAndModifyCommand {
                    namespace: things(),
                    statement: WriteStatement::Delete(Box::new(one(filter))),
                    return_new: false,
                };
                let removed = node.router.find_and_modify(&node.cx, command).await.expect("removes").value;
                totals.documents -= i64::from(removed.is_some());
                totals.sum -= removed.map_or(0, |removed| counter(&removed.to_document()));
                continue;
            }
            _ => {
                let new = WriteStatement::Delete(Box::new(matching(doc! { "k": key, "n": 1 })));
                let reply = node.write(vec![new]).await;
                assert_eq!(reply.write_errors, []);
                totals.documents -= reply.n.cast_signed();
                totals.sum -= reply.n.cast_signed();
                continue;
            }
        };
        let inserts = matches!(statement, WriteStatement::Insert(_));
        let upserts = matches!(&statement, WriteStatement::Update(update) if update.upsert);
        let reply = node.write(vec![statement]).await;
        assert!(!is_done(&reply) || !upserts || reply.n > 0, "an upsert has neither matched nor inserted");
        totals.documents += if inserts { reply.n } else { reply.upserted.len() as u64 }.cast_signed();
        totals.sum += reply.n.cast_signed();
    }
}

#[tokio::test]
async fn acknowledged_writes_of_concurrent_clients_add_up() {
    for (seed, shards) in (0..6).zip([1, 3].into_iter().cycle()) {
        let node = Node::new().await;
        node.shard_by(doc! { "_id": 1 }, shards).await;
        node.create_index("k", true).await.expect("is built");
        let mut totals = [Totals::default(); CLIENTS as usize];
        join_all((seed * CLIENTS..).zip(&mut totals).map(|(seed, own)| client(&node, seed, own))).await;
        let expected = Totals {
            documents: totals.iter().map(|own| own.documents).sum(),
            sum: totals.iter().map(|own| own.sum).sum(),
        };
        let left = node.all(doc! {}).await;
        let found = Totals { documents: left.len() as i64, sum: left.iter().map(counter).sum() };
        assert_eq!(found, expected, "seed {seed}");
        for key in 0..KEYS.cast_signed() {
            let having = left.iter().filter(|document| document.get_i64("k").ok() == Some(key)).count();
            assert!(having <= 1, "seed {seed}: {left:?}");
            assert_eq!(node.all(doc! { "k": key }).await.len(), having, "the index agrees");
        }
    }
}

#[tokio::test]
async fn concurrent_upserts_of_many_insert_once_and_count_every_time() {
    let node = Node::new().await;
    node.create_index("k", true).await.expect("is built");
    let upsert = || UpdateStatement { upsert: true, ..set_all(doc! { "k": 1 }, doc! { "$inc": { "n": 1 } }) };
    let replies = join_all((0..4).map(|_| node.update(upsert()))).await;
    assert!(replies.iter().all(is_done));
    assert_eq!(node.all(doc! {}).await.iter().map(counter).collect::<Vec<_>>(), [4]);
}

#[tokio::test]
async fn an_orphaned_prepare_is_aborted_although_the_hybrid_clock_is_ahead() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "n": 1 }]).await;
    node.router.observe_cluster_time(Timestamp::from_millis(node.router.operation_time().millis() + 240_000));
    let shard = node.host.shards().pop().expect("the collection has a shard");
    let state = shard.state();
    let key = query::encoding::document_key(&document::Value::Int32(2)).into();
    let change = DocumentChange {
        key,
        version: None,
        kept: None,
        document: Some(crate::support::encode(&doc! { "_id": 2 })),
    };
    let anchor =
        ShardAddress { collection: state.collection, hashes: state.hash_range, shard: shard.shard() };
    let prepare = TransactionCommand {
        settled: Vec::new(),
        namespace: things(),
        epoch: state.epoch,
        id: TransactionId { session: SessionId([1; 16]), number: 1 },
        step: TransactionStep::Prepare(anchor),
        changes: Some(TransactionChanges {
            since: node.router.operation_time(),
            options: state.options.clone(),
            documents: Arc::new(vec![change]),
            retried: None,
            events: None,
            counters: Vec::new(),
        }),
    };
    shard.write(ShardCommand::Transaction(Box::new(prepare))).await.expect("prepares");
    assert_eq!(node.insert([doc! { "_id": 2, "n": 1 }]).await.n, 1, "it waits for the abort");
}
