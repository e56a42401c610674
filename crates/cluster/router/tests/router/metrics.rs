//! What operations report about their work.

use bson::{Document, doc};
use router::command::{AggregateCommand, CountCommand, FindCommand, GetMoreCommand, ReadSpec, WriteCommand};
use router::{
    CursorBackend, ExecutionBackend, MonitoringBackend, OperationContext, QueryMetrics, ReadBackend,
    WriteBackend, offload,
};

use crate::support::{Node, encode, matching, set, set_all, things, updating};

#[tokio::test]
async fn a_node_counts_what_reads_and_writes_examine() {
    let node = Node::new().await;
    node.insert((0..5).map(|id| doc! { "_id": id, "a": id })).await;
    assert_eq!(node.router.query_metrics(), QueryMetrics::default());
    node.aggregate(vec![doc! { "$sort": { "a": 1 } }]).await;
    let scanned = QueryMetrics { docs_examined: 5, collection_scans: 1, sorts: 1, ..QueryMetrics::default() };
    assert_eq!(node.router.query_metrics(), scanned);
    node.update(set(doc! { "_id": 1 }, doc! { "$set": { "b": 1 } })).await;
    assert_eq!(node.router.query_metrics(), QueryMetrics { keys_examined: 1, docs_examined: 6, ..scanned });
}

/// The context of a new operation of a client. It was moved to the query threads, so it never waits for that again.
async fn new_operation(node: &Node) -> OperationContext {
    let router = std::sync::Arc::clone(&node.router);
    let moved = |offload| async move {
        let cx = OperationContext { offload, ..OperationContext::default() };
        router.offload(&cx).await;
        cx
    };
    offload::run(|task| node.router.spawn_query(task), base::Interrupt::new(), moved).await.expect("is moved")
}

/// The first batch of a client's aggregation, and whether it has moved to the query threads.
async fn served(node: &Node, stages: &[Document]) -> (Vec<Document>, bool) {
    let (router, pipeline) = (std::sync::Arc::clone(&node.router), stages.iter().map(Into::into).collect());
    let command =
        AggregateCommand { namespace: things(), pipeline, read: ReadSpec::default(), batch_size: None };
    let run = |offload| async move {
        router.aggregate(&OperationContext { offload, ..OperationContext::default() }, command).await
    };
    let mut has_moved = false;
    let spawn = |task| {
        has_moved = true;
        node.router.spawn_query(task);
    };
    let reply = offload::run(spawn, base::Interrupt::new(), run).await.expect("ends").expect("succeeds");
    (reply.batch.iter().map(document::DocBuf::to_document).collect(), has_moved)
}

#[tokio::test]
async fn only_a_light_pipeline_with_little_input_stays_on_its_thread() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 3).await;
    // One by one, so that no read meets a transaction.
    for id in 0..40 {
        node.insert([
            doc! { "_id": id, "a": id / 2, "far": 39, "pad": "x".repeat(if id < 10 { 1 } else { 50_000 }) },
        ])
        .await;
    }
    let below = |id: i32| doc! { "$match": { "_id": { "$lt": id } } };
    let totals = doc! { "$group": { "_id": "$a", "n": { "$sum": "$_id" } } };
    let join = |field| doc! { "$lookup": { "from": "things", "localField": field, "foreignField": "_id", "as": "b" } };
    for (stages, moves) in [
        (vec![below(10), doc! { "$group": { "_id": 1, "n": { "$sum": 1 } } }], false),
        (vec![below(10), totals.clone(), doc! { "$sort": { "n": 1 } }], false),
        (vec![below(40), totals, doc! { "$sort": { "n": 1 } }], true),
        (vec![below(40), doc! { "$project": { "b": { "$add": ["$a", 1] }, "pad": 1 } }], true),
        // The scan leaves the large field out.
        (vec![below(40), doc! { "$project": { "b": { "$add": ["$a", 1] } } }], false),
        (vec![below(10), join("a")], false),
        (vec![below(10), join("far")], true),
        (vec![below(1), doc! { "$set": { "b": { "$range": [0, "$far"] } } }], true),
    ] {
        let (rows, has_moved) = served(&node, &stages).await;
        assert_eq!(has_moved, moves, "{stages:?}");
        assert!(!rows.is_empty() && rows == node.aggregate(stages.clone()).await, "{stages:?}");
    }
}

/// The summary, the examined index entries and documents, and whether the operation has sorted.
fn plans(cx: &OperationContext) -> (String, u64, u64, bool) {
    let plans = cx.offload.plan_statistics().expect("it has a plan");
    (plans.summary(), plans.keys_examined, plans.docs_examined, plans.has_sort_stage())
}

#[tokio::test]
async fn an_operation_has_the_plans_of_all_its_shards() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 3).await;
    node.insert((0..10).map(|id| doc! { "_id": id, "a": id })).await;

    let cx = new_operation(&node).await;
    let read = ReadSpec { sort: Some(encode(&doc! { "a": 1 })), ..ReadSpec::default() };
    let command = FindCommand { batch_size: Some(2), ..FindCommand::new(things(), read) };
    let cursor = node.router.find(&cx, command).await.expect("finds").cursor.expect("there are more");
    assert_eq!(plans(&cx), ("COLLSCAN".to_owned(), 0, 10, true));

    let cx = new_operation(&node).await;
    let command = GetMoreCommand { cursor, namespace: "shop.things".to_owned(), batch_size: None };
    node.router.get_more(&cx, command).await.expect("continues");
    assert_eq!(plans(&cx), ("COLLSCAN".to_owned(), 0, 0, true));

    let cx = new_operation(&node).await;
    let change = || doc! { "$set": { "b": 1 } };
    let statements = [set(doc! { "_id": 1 }, change()), set_all(doc! { "a": 2 }, change())].map(updating);
    node.router.write(&cx, WriteCommand::new(things(), statements.into())).await.expect("writes");
    assert_eq!(plans(&cx), ("COLLSCAN, EXPRESS_IXSCAN { _id: 1 }".to_owned(), 1, 11, false));

    node.create_index("a", false).await.expect("created");
    let cx = new_operation(&node).await;
    let command = CountCommand { namespace: things(), read: matching(doc! { "a": { "$gte": 7 } }) };
    node.router.count(&cx, command).await.expect("counts");
    assert_eq!(plans(&cx), ("IXSCAN { a: 1 }".to_owned(), 3, 0, false));
}
