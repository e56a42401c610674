//! Two sites and a distant witness: no client waits for it, until it has to stand in for a site.

use std::sync::atomic::Ordering;

use base::{Code, NodeId, SessionId};
use catalog::NodeFacts;
use router::read_time::{Cutoff, ReadAt, TransactionStatement};
use router::{ClientRequest, ClusterBackend, Router, TransactionBackend};
use tokio::time::Instant;

use super::cluster::FAR_ROUND_TRIP;
use super::definitions::{Stopwatch, define};
use super::*;
use crate::support::matching;

const WITNESS: u32 = 3;

/// Two nodes with the two shards of `shop.things`, and the witness.
async fn two_sites() -> Arc<Cluster> {
    let cluster = Cluster::start(2, SUPPORTED).await;
    let (first, facts) =
        (cluster.node(1), NodeFacts { storage: false, witness: true, ..cluster.facts(WITNESS) });
    *cluster.far.lock() = Some(NodeId(WITNESS));
    first.router().join_node("witness".to_owned(), facts).await.expect("joins");
    cluster.start_node(WITNESS).await;
    crate::bystanders::create(first.router(), "things").await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(first.router().replication_progress().await.expect("answers").pending, 0);
    assert!(first.router().has_witness(Some(&things())));
    cluster
}

/// Reads and writes in every way. Each round has a higher `number`.
async fn operate(router: &Router, number: i64, watch: &mut Stopwatch) {
    let cx = OperationContext::default();
    let find = || FindCommand::new(things(), matching(doc! {}));
    let update = |keys: Range<i32>| {
        let each = keys.map(|key| updating(set(doc! { "key": key }, doc! { "$inc": { "n": 1 } })));
        WriteCommand::new(things(), each.collect())
    };
    let statement = |starts| OperationContext {
        session: Some(SessionId([1; 16])),
        at: ReadAt::Transaction(TransactionStatement { number, starts }),
        ..cx.clone()
    };
    watch.time("a write by a unique key", router.write(&cx, update(0..1))).await;
    watch.time("a write that finds nothing", router.write(&cx, update(-1..0))).await;
    watch.time("a read", router.find(&cx, find())).await;
    watch
        .time(
            "a snapshot",
            router.find(&OperationContext { at: ReadAt::Snapshot(None), ..cx.clone() }, find()),
        )
        .await;
    for mode in [ReadMode::Primary, ReadMode::SecondaryPreferred] {
        let cutoff = Cutoff::Wanted(Default::default());
        let reads = ReadPreference { mode, causal: true, cutoff, ..Default::default() };
        watch.time("a causal read", router.find(&OperationContext { reads, ..cx.clone() }, find())).await;
    }
    watch.time("a transaction", router.write(&statement(true), update(0..9))).await;
    watch.time("its commit", router.commit_transaction(&statement(false), None)).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_waits_for_the_witness() {
    let (cluster, mut delayed) = (two_sites().await, Vec::new());
    cluster.is_instant.store(true, Ordering::Relaxed);
    // In the last round, the groups quiesce between the commands.
    for (number, node, pause_s) in [(1, 1, 0), (2, 2, 0), (3, 2, 6)] {
        let mut watch = Stopwatch { pause: Duration::from_secs(pause_s), delayed: Vec::new() };
        operate(cluster.node(node).router(), number, &mut watch).await;
        watch
            .time(
                "two copies",
                cluster.node(node).router().await_copies(&OperationContext::default(), &things(), 2),
            )
            .await;
        define(cluster.node(node).router(), &mut watch).await;
        crate::bystanders::create(cluster.node(node).router(), "things").await;
        delayed.extend(
            watch
                .delayed
                .into_iter()
                .filter(|(_, taken)| *taken >= FAR_ROUND_TRIP / 2)
                .map(|step| (number, step)),
        );
    }
    assert!(delayed.is_empty(), "{delayed:#?}");
}

#[tokio::test(start_paused = true)]
async fn everything_works_without_any_one_node() {
    for (lost, left) in [(1, 2), (2, 1), (WITNESS, 1)] {
        let cluster = two_sites().await;
        let mut watch = Stopwatch { pause: Duration::ZERO, delayed: Vec::new() };
        cluster.kill(lost);
        let (node, killed) = (cluster.node(left), Instant::now());
        operate(node.router(), 1, &mut watch).await;
        assert!(killed.elapsed() < Duration::from_secs(5), "without n{lost}: {:#?}", watch.delayed);
        define(node.router(), &mut watch).await;
        watch.delayed.retain(|(_, taken)| *taken >= Duration::from_secs(5));
        assert!(watch.delayed.is_empty(), "without n{lost}: {:#?}", watch.delayed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_witness_confirms_a_snapshot_for_an_absent_copy_but_is_no_second_copy() {
    let cluster = two_sites().await;
    let node = cluster.node(1);
    let asks_witness = async |number| {
        let at = ReadAt::Transaction(TransactionStatement { number, starts: true });
        let cx = OperationContext { session: Some(SessionId([1; 16])), at, ..Default::default() };
        node.router().find(&cx, FindCommand::new(things(), matching(doc! {}))).await.expect("reads");
        cluster.opened_times.lock().remove(&NodeId(WITNESS))
    };
    let two_copies = async || {
        let deadline = Some(node.host().clock().monotonic() + Duration::from_secs(10));
        let cx = OperationContext { deadline, ..Default::default() };
        node.router().await_copies(&cx, &things(), 2).await.map_err(|error| error.code)
    };
    assert!(!asks_witness(1).await);
    cluster.kill(2);
    cluster.insert(1, 100..101).await;
    assert!(asks_witness(2).await);
    assert_eq!(two_copies().await, Err(Code::MAX_TIME_MS_EXPIRED));
    cluster.start_node(2).await;
    assert_eq!(two_copies().await, Ok(()));
    // The first snapshot finds that the copy answers again.
    assert_eq!([asks_witness(3).await, asks_witness(4).await], [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_list_of_operations_asks_the_witness_only_while_it_runs() {
    let cluster = two_sites().await;
    let node = cluster.node(1);
    let waits = async || {
        let began = Instant::now();
        node.router().client_operations(None, ClientRequest::List { idle: false }).await.expect("lists");
        began.elapsed() >= FAR_ROUND_TRIP / 2
    };
    assert!(waits().await, "it may have clients");
    cluster.kill(WITNESS);
    assert!(!waits().await);
}
