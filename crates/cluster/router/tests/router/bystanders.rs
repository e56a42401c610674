//! An operation waits for no node that has none of its data.

use std::time::Duration;

use base::versions::SUPPORTED;
use base::{Code, NodeId, SessionId};
use bson::doc;
use catalog::{CollectionOptions, IndexSpec, KeyKind};
use router::command::{
    CountCommand, CreateCommand, CreateIndexesCommand, FindCommand, ReadPreference, WriteCommand,
};
use router::read_time::{Cutoff, ReadAt, TransactionStatement};
use router::{
    DefinitionBackend, OperationContext, ReadBackend, Router, ShardRequest, ShardingBackend,
    TransactionBackend, WriteBackend,
};
use tokio::time::{Instant, sleep};

use crate::repair::cluster::{Cluster, FAR_ROUND_TRIP};
use crate::support::{insertion, matching, named, set, updating};

/// Creates a collection with two shards and a unique index on `key`.
pub(crate) async fn create(router: &Router, name: &str) {
    let cx = &OperationContext::default();
    let request =
        ShardRequest { namespace: named(name), key: doc! { "_id": 1 }, shards: Some(2), unique_ids: None };
    router.shard_collection(cx, request).await.expect("shards");
    let indexes = vec![IndexSpec::new(vec![("key".to_owned(), KeyKind::Ascending)], true)];
    router
        .create_indexes(cx, CreateIndexesCommand { namespace: named(name), indexes })
        .await
        .expect("builds");
    let documents = (0..40).map(|n| insertion(&doc! { "_id": n, "key": n })).collect();
    router.write(cx, WriteCommand::new(named(name), documents)).await.expect("writes");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_asks_no_node_without_replicas_and_those_can_still_continue_a_snapshot() {
    let cluster = Cluster::start(3, SUPPORTED).await;
    let first = cluster.node(1);
    create(first.router(), "a").await;
    cluster.add_node(4).await;
    sleep(Duration::from_secs(2)).await;
    let find = async |node, at| {
        let cx = OperationContext { session: Some(SessionId([1; 16])), at, ..OperationContext::default() };
        let found = cluster
            .node(node)
            .router()
            .find(&cx, FindCommand::new(named("a"), matching(doc! {})))
            .await
            .expect("reads");
        assert_eq!(found.batch.len(), 40);
        found.read_time
    };
    find(1, ReadAt::Transaction(TransactionStatement { number: 1, starts: true })).await;
    assert_eq!(*cluster.opened_times.lock(), [NodeId(2), NodeId(3)].into());

    let time = find(1, ReadAt::Snapshot(None)).await;
    create(first.router(), "b").await;
    assert_eq!(find(4, ReadAt::Snapshot(time)).await, time);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_does_not_wait_for_the_time_of_another_one_beyond_its_deadline() {
    let cluster = Cluster::start(3, SUPPORTED).await;
    let node = cluster.node(1);
    create(node.router(), "a").await;
    *cluster.far.lock() = Some(NodeId(3));
    let find = async |limit: Duration| {
        let (began, deadline) = (Instant::now(), Some(node.host().clock().monotonic() + limit));
        let cx = OperationContext { at: ReadAt::Snapshot(None), deadline, ..OperationContext::default() };
        let found = node.router().find(&cx, FindCommand::new(named("a"), matching(doc! {}))).await;
        (found.map(drop).map_err(|error| error.code), began.elapsed())
    };
    let (patient, hurried) = tokio::join!(biased; find(Duration::from_secs(10)), find(FAR_ROUND_TRIP / 10));
    assert_eq!((patient.0, hurried.0), (Ok(()), Err(Code::MAX_TIME_MS_EXPIRED)));
    assert!(patient.1 >= FAR_ROUND_TRIP && hurried.1 < FAR_ROUND_TRIP / 2, "{patient:?}, {hurried:?}");
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_of_the_catalog_collections_work_and_definitions_fail_soon() {
    let (cluster, cx) = (Cluster::start(7, SUPPORTED).await, &OperationContext::default());
    let (node, names) = (cluster.node(4), Vec::from_iter((0..12).map(|number| format!("c{number}"))));
    for name in &names {
        create(node.router(), name).await;
    }
    sleep(Duration::from_secs(10)).await;
    let catalog = node.host().catalog_state().expect("it has a copy");
    let keeps_majorities = |name: &&String| {
        let shards = &catalog.find(&named(name)).expect("it exists").shard_map.shards;
        shards.iter().all(|shard| shard.replicas.iter().filter(|replica| replica.node.get() <= 3).count() < 2)
    };
    let (router, namespace) =
        (node.router(), named(names.iter().find(keeps_majorities).expect("one of many")));
    cluster.kill(1);
    cluster.kill(2);
    cluster.kill(3);
    sleep(Duration::from_secs(11)).await;

    let started = Instant::now();
    let updates =
        (0..40).map(|n| updating(set(doc! { "_id": n }, doc! { "$set": { "seen": true } }))).collect();
    assert_eq!(
        router.write(cx, WriteCommand::new(namespace.clone(), updates)).await.map(|reply| reply.n),
        Ok(40)
    );
    let absent = vec![updating(set(doc! { "key": -1 }, doc! { "$set": { "seen": true } }))];
    assert_eq!(
        router.write(cx, WriteCommand::new(namespace.clone(), absent)).await.map(|reply| reply.n),
        Ok(0)
    );
    let count = CountCommand { namespace: namespace.clone(), read: matching(doc! { "seen": true }) };
    assert_eq!(router.count(cx, count).await, Ok(40));
    let cutoff = Cutoff::Wanted(node.host().clock().now());
    let causal = OperationContext {
        reads: ReadPreference { causal: true, cutoff, ..Default::default() },
        ..cx.clone()
    };
    for (cx, key, found) in [(cx, -1, 0), (&causal, 7, 1)] {
        let find = FindCommand::new(namespace.clone(), matching(doc! { "key": key }));
        assert_eq!(router.find(cx, find).await.map(|reply| reply.batch.len()), Ok(found));
    }
    let statement = |number, starts| OperationContext {
        session: Some(SessionId([1; 16])),
        at: ReadAt::Transaction(TransactionStatement { number, starts }),
        ..cx.clone()
    };
    let updates = (0..9).map(|n| updating(set(doc! { "key": n }, doc! { "$inc": { "key": 100 } }))).collect();
    let written = router.write(&statement(1, true), WriteCommand::new(namespace.clone(), updates)).await;
    assert_eq!(written.map(|reply| reply.n), Ok(9));
    assert_eq!(router.commit_transaction(&statement(1, false), None).await, Ok(()));
    let count =
        CountCommand { namespace: namespace.clone(), read: matching(doc! { "key": { "$gte": 100 } }) };
    assert_eq!(router.count(cx, count).await, Ok(9));
    let unknown = router.find(&statement(2, true), FindCommand::new(named("new"), matching(doc! {}))).await;
    let error = unknown.expect_err("only the catalog knows that it does not exist");
    assert!(error.message.contains("no quorum"), "{error}");
    let unknown = router.count(cx, CountCommand { namespace: named("new"), read: matching(doc! {}) }).await;
    assert_eq!(unknown.map_err(|error| error.code), Err(Code::HOST_UNREACHABLE));
    let create = CreateCommand { namespace: named("new"), options: CollectionOptions::default() };
    let error = router.create(cx, create).await.expect_err("needs the catalog");
    assert_eq!(error.code, Code::HOST_UNREACHABLE);
    assert!(error.message.contains("no quorum: of its 5 voters, n1, n2 and n3 cannot be reached"), "{error}");
    assert!(started.elapsed() < Duration::from_secs(5), "{:?} of simulated time", started.elapsed());
}
