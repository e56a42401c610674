//! Open transactions in a cluster with paused time: who waits for their locks, and what their statements carry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::versions::SUPPORTED;
use base::{Clock, Code, InterruptReason, Result, SessionId};
use bson::{Document, doc};
use catalog::{IndexSpec, KeyKind};
use futures::future::join_all;
use futures::join;
use router::command::{CreateIndexesCommand, FindCommand, WriteCommand, WriteReply, WriteStatement};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    DefinitionBackend, ExecutionBackend, OperationContext, ReadBackend, ShardRequest, ShardingBackend,
    TransactionBackend, WriteBackend, offload,
};
use tokio::time::{Instant, sleep};

use crate::repair::cluster::{Cluster, Process};
use crate::support::{insertion, matching, one, set, set_all, things, updating};

const DOCUMENTS: i32 = 12;

/// A client of one node.
struct Client {
    node: Arc<Process>,
    cx: OperationContext,
}

impl Client {
    fn plain(cluster: &Cluster, node: u32) -> Client {
        Client { node: cluster.node(node), cx: OperationContext::default() }
    }

    fn transaction(cluster: &Cluster, node: u32, session: u8) -> Client {
        let at = ReadAt::Transaction(TransactionStatement { number: 1, starts: true });
        Client {
            node: cluster.node(node),
            cx: OperationContext {
                session: Some(SessionId([session; 16])),
                at,
                ..OperationContext::default()
            },
        }
    }

    fn next_context(&mut self) -> OperationContext {
        let cx = self.cx.clone();
        if let ReadAt::Transaction(statement) = &mut self.cx.at {
            statement.starts = false;
        }
        cx
    }

    async fn try_write(&mut self, statements: Vec<WriteStatement>) -> Result<WriteReply> {
        let (node, cx) = (Arc::clone(&self.node), self.next_context());
        let write = |offload| async move {
            node.router()
                .write(&OperationContext { offload, ..cx }, WriteCommand::new(things(), statements))
                .await
        };
        offload::run(|task| drop(tokio::spawn(task)), self.cx.interrupt.clone(), write)
            .await
            .expect("it does not panic")
    }

    /// The number of documents that it has written.
    async fn write(&mut self, statement: WriteStatement) -> u64 {
        self.try_write(vec![statement]).await.expect("writes").n
    }

    /// The values of `n`, by `_id`.
    async fn read(&mut self, filter: Document) -> BTreeMap<i32, i32> {
        let (cx, find) = (
            self.next_context(),
            FindCommand { batch_size: Some(1_000), ..FindCommand::new(things(), matching(filter)) },
        );
        let found = self.node.router().find(&cx, find).await.expect("finds").batch;
        found
            .iter()
            .map(|found| ["_id", "n"].map(|name| found.to_document().get_i32(name).expect("a number")).into())
            .collect()
    }

    async fn commit_after(&self, ms: u64) -> Result<(), Code> {
        pause(ms).await;
        self.node.router().commit_transaction(&self.cx, None).await.map_err(|error| error.code)
    }
}

async fn filled(nodes: u32, shards: u32) -> Arc<Cluster> {
    let cluster = Cluster::start(nodes, SUPPORTED).await;
    let mut client = Client::plain(&cluster, 1);
    let request = ShardRequest {
        namespace: things(),
        key: doc! { "_id": "hashed" },
        shards: Some(shards),
        unique_ids: None,
    };
    client.node.router().shard_collection(&client.cx, request).await.expect("shards");
    client.try_write((0..DOCUMENTS).map(new).collect()).await.expect("inserts");
    pause(1_000).await;
    cluster
}

fn new(id: i32) -> WriteStatement {
    insertion(&doc! { "_id": id, "key": id, "n": 0 })
}

fn increment(id: i32) -> WriteStatement {
    updating(set(doc! { "_id": id }, doc! { "$inc": { "n": 1 } }))
}

fn increment_all() -> WriteStatement {
    updating(set_all(doc! {}, doc! { "$inc": { "n": 1 } }))
}

async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

/// The result, and the whole tenths of a second that it has taken.
async fn timed<T>(action: impl Future<Output = T>) -> (T, u128) {
    let began = Instant::now();
    (action.await, began.elapsed().as_millis() / 100)
}

#[tokio::test(start_paused = true)]
async fn plain_writes_of_every_kind_wait_for_the_commit_and_others_do_not() {
    for shards in [1, 4] {
        let cluster = filled(3, shards).await;
        let kinds = [
            (increment(5), vec![increment(5)], 1),
            (increment(5), vec![updating(set(doc! { "key": 5 }, doc! { "$inc": { "n": 1 } }))], 1),
            (increment(5), vec![increment_all()], 12),
            (increment(5), (4..7).map(increment).collect(), 3),
            (increment(6), vec![WriteStatement::Delete(Box::new(one(doc! { "key": 6 })))], 1),
            (new(20), vec![new(20)], 0),
            (new(32), (30..40).map(new).collect(), 2),
        ];
        for (number, (locking, statements, count)) in (0_u8..).zip(kinds) {
            let mut transaction = Client::transaction(&cluster, u32::from(number) % 2 + 1, number);
            transaction.write(locking).await;
            let (mut plain, mut other) =
                (Client::plain(&cluster, u32::from(number) % 3 + 1), Client::plain(&cluster, 1));
            let other = async {
                pause(100).await;
                timed(other.write(increment(11))).await
            };
            let ((reply, tenths), other, committed) =
                join!(timed(plain.try_write(statements)), other, transaction.commit_after(300));
            assert_eq!(
                (reply.expect("writes").n, tenths, other, committed),
                (count, 3, (1, 0), Ok(())),
                "kind {number}"
            );
        }
        let counters = Client::plain(&cluster, 1).read(doc! {}).await;
        assert_eq!([0, 4, 5, 11].map(|id| counters[&id]), [1, 2, 8, 8]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_waits_two_seconds_in_all_and_then_wins() {
    let cluster = filled(3, 4).await;
    let mut transaction = Client::transaction(&cluster, 1, 1);
    transaction.write(increment_all()).await;
    let (reply, tenths) =
        timed(Client::plain(&cluster, 2).try_write((0..DOCUMENTS).map(increment).collect())).await;
    assert_eq!((reply.expect("writes").n, tenths), (12, 20));
    assert_eq!(transaction.commit_after(0).await, Err(Code::WRITE_CONFLICT));
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_with_the_transaction_or_the_command() {
    let cluster = filled(3, 1).await;
    for case in 0..12_u8 {
        let (node, id) = (u32::from(case) % 3 + 1, case.into());
        let (mut transaction, mut plain) =
            (Client::transaction(&cluster, node, case), Client::plain(&cluster, node));
        transaction.write(increment(id)).await;
        plain.cx.interrupt = base::Interrupt::new();
        plain.cx.deadline = (case / 3 == 3).then(|| cluster.monotonic() + Duration::from_millis(300));
        let (router, interrupt) = (transaction.node.router(), plain.cx.interrupt.clone());
        let end = async {
            pause(300).await;
            match case / 3 {
                0 => router.abort_transaction(&transaction.cx, None).await.expect("aborts"),
                1 => router.end_sessions(&|_, _| true),
                2 => interrupt.raise(InterruptReason::Killed),
                _ => {}
            }
        };
        let ((reply, tenths), ()) = join!(timed(plain.try_write(vec![increment(id)])), end);
        let expected =
            [None, None, Some(Code::INTERRUPTED), Some(Code::MAX_TIME_MS_EXPIRED)][usize::from(case / 3)];
        assert_eq!((reply.err().map(|error| error.code), tenths), (expected, 3), "case {case}");
        assert_eq!(transaction.commit_after(0).await.is_ok(), expected.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_the_transaction_of_a_lost_router() {
    let cluster = filled(3, 1).await;
    let primary = cluster.node(1).host().shards()[0].leader_node().expect("elected").get();
    Client::transaction(&cluster, primary % 3 + 1, 1).write(increment(0)).await;
    cluster.kill(primary % 3 + 1);
    assert_eq!(timed(Client::plain(&cluster, primary).write(increment(0))).await, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn transactions_and_a_stream_of_plain_writes_take_turns() {
    let cluster = &filled(3, 4).await;
    let plain = |node| async move {
        for _ in 0..15 {
            let (_, tenths) = timed(Client::plain(cluster, node).write(increment(0))).await;
            assert!(tenths <= 2, "it has waited for more than one transaction");
        }
    };
    let transactions = async {
        for number in 1..12 {
            let mut transaction = Client::transaction(cluster, u32::from(number) % 3 + 1, number);
            transaction.write(increment(0)).await;
            transaction.write(increment(number.into())).await;
            assert_eq!(transaction.commit_after(200).await, Ok(()));
        }
    };
    join!(join_all([1, 2, 3].map(plain)), transactions);
    assert_eq!(Client::plain(cluster, 1).read(doc! {}).await[&0], 3 * 15 + 11);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_another_node_gets_a_document_only_when_its_holder_has_ended_or_is_idle() {
    let cluster = filled(3, 1).await;
    let [mut first, mut second, mut third, mut fourth] =
        [1, 2, 3, 4].map(|number| Client::transaction(&cluster, u32::from(number) % 3 + 1, number));
    first.write(increment(0)).await;
    second.write(increment(1)).await;
    // Its router's copy evaluates the write, so the next command reports the conflict.
    assert_eq!(second.write(increment(0)).await, 1);
    assert_eq!(timed(second.commit_after(0)).await, (Err(Code::WRITE_CONFLICT), 0));
    assert_eq!(join!(third.write(increment(0)), first.commit_after(50)), (1, Ok(())));
    assert_eq!(third.write(increment(1)).await, 1);
    pause(6_000).await;
    fourth.write(increment(0)).await;
    assert_eq!(
        (fourth.commit_after(0).await, third.commit_after(0).await),
        (Ok(()), Err(Code::WRITE_CONFLICT))
    );
}

#[tokio::test(start_paused = true)]
async fn statements_see_all_earlier_writes_and_do_not_carry_them_again() {
    let cluster = filled(5, 4).await;
    let mut plain = Client::plain(&cluster, 1);
    let indexes = vec![IndexSpec::new([("key".to_owned(), KeyKind::Ascending)], true)];
    plain
        .node
        .router()
        .create_indexes(&plain.cx, CreateIndexesCommand { namespace: things(), indexes })
        .await
        .expect("builds");
    let (mut transaction, mut expected) = (Client::transaction(&cluster, 1, 1), plain.read(doc! {}).await);
    for id in DOCUMENTS..150 {
        if id == 100 {
            cluster.operations.lock().clear();
        }
        assert_eq!(transaction.write(new(id)).await, 1);
        expected.insert(id, 0);
        assert_eq!(
            transaction.write(updating(set(doc! { "key": id / 2 }, doc! { "$inc": { "n": 1 } }))).await,
            1
        );
        expected.entry(id / 2).and_modify(|n| *n += 1);
        let deleted = transaction.write(WriteStatement::Delete(Box::new(one(doc! { "_id": id / 4 })))).await;
        assert_eq!(deleted == 1, expected.remove(&(id / 4)).is_some());
        assert_eq!(transaction.read(doc! {}).await, expected);
    }
    let largest = cluster.operations.lock().iter().max().copied();
    assert!(largest.is_some_and(|bytes| bytes < 2_000), "{largest:?}");
    for key in 3..30 {
        assert_eq!(
            transaction.write(insertion(&doc! { "_id": 200 + key, "key": key, "n": 0 })).await,
            1,
            "the key is free again"
        );
        expected.insert(200 + key, 0);
    }
    assert_eq!((transaction.commit_after(0).await, plain.read(doc! {}).await), (Ok(()), expected));
    for session in 2..8 {
        let mut transaction = Client::transaction(&cluster, 1, session);
        for id in 300..340 {
            transaction.write(new(id)).await;
        }
        let reply = transaction
            .try_write(vec![insertion(&doc! { "_id": -i32::from(session), "key": 300 })])
            .await
            .expect("runs");
        assert_eq!(reply.write_errors[0].1.code, Code::DUPLICATE_KEY);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_reads_its_own_nodes_replicas_once_they_have_the_snapshot() {
    let cluster = filled(3, 6).await;
    let mut transaction = Client::transaction(&cluster, 1, 1);
    transaction.write(increment_all()).await;
    Client::plain(&cluster, 2).try_write((20..40).map(new).collect()).await.expect("inserts");
    pause(1_000).await;
    cluster.operations.lock().clear();
    assert_eq!(transaction.read(doc! {}).await, (0..DOCUMENTS).map(|id| (id, 1)).collect());
    assert!(cluster.operations.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_anchor_forgets_a_transaction_with_the_next_commit() {
    let cluster = filled(1, 2).await;
    let shards = cluster.node(1).host().shards();
    let entries = || shards.iter().map(|shard| shard.applied_index().get()).sum::<u64>();
    let before = entries();
    for session in 0..10 {
        let mut transaction = Client::transaction(&cluster, 1, session);
        transaction.write(increment_all()).await;
        assert_eq!(transaction.commit_after(10).await, Ok(()));
    }
    pause(300).await;
    assert_eq!(entries() - before, 10 * 3 + 1);
    assert!(shards.iter().all(|shard| !shard.state().has_open_transactions()));
}
