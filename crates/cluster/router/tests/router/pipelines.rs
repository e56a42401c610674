//! Pipelines with stages that read or write other collections.

use std::sync::Arc;

use base::{Code, Namespace, NodeId};
use bson::{Document, doc};
use catalog::{AccessName, CappedLimits, CollectionOptions};
use router::command::{AggregateCommand, CreateCommand, GetMoreCommand, ReadSpec};
use router::{
    ClientOperations, ClientRequest, CursorBackend, DefinitionBackend, OperationContext, ReadBackend,
    ShardSelector, ShardingBackend,
};

use crate::support::{Node, named, things};

/// The namespace of a pipeline without a collection.
fn no_collection() -> Namespace {
    Namespace { database: "shop".into(), collection: "$cmd.aggregate".into() }
}

/// Orders in `things`, and their customers and products in collections of their own.
async fn shop() -> Node {
    let node = Node::new().await;
    node.insert([
        doc! { "_id": 1, "customer": "ada", "items": ["pen", "ink"] },
        doc! { "_id": 2, "customer": "bob", "items": ["pen"] },
        doc! { "_id": 3, "customer": "eve", "items": [] },
    ])
    .await;
    node.insert_into("customers", [doc! { "_id": "ada", "vip": true }, doc! { "_id": "bob", "vip": false }])
        .await;
    node.insert_into("products", [doc! { "_id": "pen", "price": 3 }, doc! { "_id": "ink", "price": 5 }])
        .await;
    node
}

#[tokio::test]
async fn a_pipeline_can_begin_with_its_own_documents() {
    let node = Node::new().await;
    let stages =
        vec![doc! { "$documents": [{ "a": 1 }, { "a": { "$add": [1, 1] } }] }, doc! { "$match": { "a": 2 } }];
    assert_eq!(node.try_aggregate(no_collection(), stages).await, Ok(vec![doc! { "a": 2 }]));
    for wrong in [doc! { "$documents": 5 }, doc! { "$documents": [5] }] {
        let refusal = node.try_aggregate(no_collection(), vec![wrong]).await.expect_err("no documents");
        assert_eq!(refusal.code, Code(5_858_203));
    }
}

#[tokio::test]
async fn a_lookup_joins_by_fields_and_by_pipelines() {
    let node = shop().await;
    let first = doc! { "$match": { "_id": 1 } };
    let joined = async |lookup: Document| {
        let rows = node.aggregate(vec![first.clone(), doc! { "$lookup": lookup }]).await;
        rows.first().and_then(|row| row.get_array("x").ok()).cloned().expect("an array")
    };
    let by_field = doc! { "from": "products", "localField": "items", "foreignField": "_id", "as": "x" };
    assert_eq!(joined(by_field).await.len(), 2);
    let cheap = doc! {
        "from": "products", "localField": "items", "foreignField": "_id",
        "pipeline": [{ "$match": { "price": { "$lt": 4 } } }, { "$project": { "_id": 0 } }], "as": "x",
    };
    assert_eq!(joined(cheap).await, [doc! { "price": 3 }.into()]);
    let correlated = doc! {
        "from": "customers", "let": { "name": "$customer" },
        "pipeline": [{ "$match": { "$expr": { "$eq": ["$_id", "$$name"] } } }], "as": "x",
    };
    assert_eq!(joined(correlated).await, [doc! { "_id": "ada", "vip": true }.into()]);
    let nested = doc! {
        "from": "customers", "let": { "items": "$items" }, "as": "x",
        "pipeline": [
            { "$match": { "vip": true } },
            { "$lookup": {
                "from": "products", "as": "bought",
                "pipeline": [{ "$match": { "$expr": { "$in": ["$_id", "$$items"] } } }, { "$count": "n" }],
            } },
        ],
    };
    assert_eq!(joined(nested).await, [doc! { "_id": "ada", "vip": true, "bought": [{ "n": 2 }] }.into()]);
    let without_collection = doc! {
        "localField": "customer", "foreignField": "name", "as": "x",
        "pipeline": [{ "$documents": [{ "name": "ada" }, { "name": "bob" }] }],
    };
    assert_eq!(joined(without_collection).await, [doc! { "name": "ada" }.into()]);
    let absent = doc! { "from": "nothing", "localField": "items", "foreignField": "_id", "as": "x" };
    assert!(joined(absent).await.is_empty());
}

#[tokio::test]
async fn an_unwind_after_a_lookup_returns_a_row_for_each_document() {
    let node = shop().await;
    let lookup = doc! { "from": "products", "localField": "items", "foreignField": "_id", "as": "item" };
    let unwind = doc! { "path": "$item", "includeArrayIndex": "at", "preserveNullAndEmptyArrays": true };
    let show = doc! { "$project": { "item": "$item.price", "at": 1 } };
    let rows = node
        .aggregate(vec![
            doc! { "$lookup": lookup },
            doc! { "$unwind": unwind },
            show,
            doc! { "$sort": { "_id": 1, "item": 1 } },
            doc! { "$unset": "at" },
        ])
        .await;
    let expected = [
        doc! { "_id": 1, "item": 3 },
        doc! { "_id": 1, "item": 5 },
        doc! { "_id": 2, "item": 3 },
        doc! { "_id": 3 },
    ];
    assert_eq!(rows, expected);
}

#[tokio::test]
async fn a_sharded_collection_can_be_joined() {
    let node = shop().await;
    let (orders, whole) = (things(), ShardSelector::Hash(0));
    node.router.split_shard(&node.cx, &orders, &whole, 3).await.expect("splits");
    let lookup = |pipeline: Option<Document>| {
        let mut lookup =
            doc! { "from": "things", "localField": "_id", "foreignField": "customer", "as": "orders" };
        lookup.extend(pipeline.map(|stage| ("pipeline".to_owned(), vec![stage].into())));
        vec![doc! { "$lookup": lookup }, doc! { "$sort": { "_id": 1 } }]
    };
    for pipeline in [None, Some(doc! { "$match": {} })] {
        let rows = node.try_aggregate(named("customers"), lookup(pipeline)).await.expect("joins");
        let orders: Vec<usize> = rows.iter().map(|row| row.get_array("orders").map_or(0, Vec::len)).collect();
        assert_eq!(orders, [1, 1]);
    }
}

#[tokio::test]
async fn a_graph_lookup_follows_connections_up_to_its_depth() {
    let node = Node::new().await;
    let chain = (0..5).map(|id| doc! { "_id": id, "next": [(id + 1) % 5] });
    node.insert(chain).await;
    let reached = async |options: Document| {
        let mut lookup = doc! {
            "from": "things", "startWith": "$next", "connectFromField": "next", "connectToField": "_id", "as": "x",
        };
        lookup.extend(options);
        let rows =
            node.aggregate(vec![doc! { "$match": { "_id": 0 } }, doc! { "$graphLookup": lookup }]).await;
        let found = rows.first().and_then(|row| row.get_array("x").ok()).cloned().expect("an array");
        found.into_iter().filter_map(|each| each.as_document().cloned()).collect::<Vec<_>>()
    };
    assert_eq!(reached(doc! {}).await.len(), 5, "the search ends although the graph is a circle");
    let near = reached(doc! { "maxDepth": 1, "depthField": "steps" }).await;
    assert_eq!(
        near,
        [doc! { "_id": 1, "next": [2], "steps": 0_i64 }, doc! { "_id": 2, "next": [3], "steps": 1_i64 }]
    );
    assert_eq!(reached(doc! { "restrictSearchWithMatch": { "_id": { "$lt": 3 } } }).await.len(), 2);
    let from_null = doc! { "startWith": null, "connectToField": "missing" };
    assert_eq!(reached(from_null).await, [], "null is not connected to a missing field");
}

#[tokio::test]
async fn a_union_has_the_rows_of_both_pipelines() {
    let node = shop().await;
    let other = doc! { "coll": "customers", "pipeline": [{ "$match": { "vip": true } }] };
    let rows = node
        .aggregate(vec![
            doc! { "$project": { "_id": 1 } },
            doc! { "$unionWith": other },
            doc! { "$unionWith": { "pipeline": [{ "$documents": [{ "_id": 9 }] }] } },
        ])
        .await;
    assert_eq!(rows.len(), 5);
    assert_eq!(rows.last(), Some(&doc! { "_id": 9 }));
}

#[test]
fn long_nested_pipelines_fit_the_stack_of_a_query_thread() {
    let thread = std::thread::Builder::new().stack_size(base::limits::STACK_BYTES);
    thread.spawn(run_long_nested_pipelines).expect("starts").join().expect("passes");
}

#[tokio::main(flavor = "current_thread")]
async fn run_long_nested_pipelines() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    let nested = |stage: Document| {
        (0..3).fold(Vec::new(), |inner: Vec<Document>, _| {
            let union = doc! { "$unionWith": { "coll": things().collection, "pipeline": inner } };
            [vec![union], vec![stage.clone(); 999]].concat()
        })
    };
    assert_eq!(node.aggregate(nested(doc! { "$set": { "a": 1 } })).await.len(), 4);
    let joins =
        nested(doc! { "$lookup": { "from": "none", "localField": "a", "foreignField": "a", "as": "b" } });
    assert_eq!(node.try_aggregate(things(), joins).await.map_err(|error| error.code.0), Err(232));
}

#[tokio::test]
async fn a_facet_passes_all_rows_to_each_pipeline() {
    let node = Node::new().await;
    node.insert((0..2_000).map(|id| doc! { "_id": id })).await;
    let lookup = doc! { "from": "things", "localField": "_id", "foreignField": "_id", "as": "same" };
    let facet = doc! {
        "count": [{ "$count": "n" }],
        "first": [{ "$sort": { "_id": 1 } }, { "$limit": 1 }],
        "none": [{ "$match": { "_id": -1 } }],
        "joined": [{ "$match": { "_id": 7 } }, { "$lookup": lookup }],
    };
    let expected = doc! {
        "count": [{ "n": 2_000 }],
        "first": [{ "_id": 0 }],
        "none": [],
        "joined": [{ "_id": 7, "same": [{ "_id": 7 }] }],
    };
    assert_eq!(node.aggregate(vec![doc! { "$facet": facet }]).await, [expected]);
}

#[tokio::test]
async fn a_facet_has_the_same_results_if_the_shards_share_its_work() {
    let node = Node::new().await;
    node.insert((0..700).map(|id| doc! { "_id": id, "tags": [id % 3, id % 7] })).await;
    let facet = doc! { "$facet": {
        "count": [{ "$count": "n" }],
        "last": [{ "$sort": { "_id": -1 } }, { "$skip": 1 }, { "$limit": 2 }],
        "none": [{ "$match": { "_id": -1 } }, { "$count": "n" }],
        "tags": [{ "$unwind": "$tags" }, { "$sortByCount": "$tags" }, { "$limit": 1 }],
    } };
    let shared = node.aggregate(vec![facet.clone()]).await;
    assert_eq!(shared[0].get("tags"), Some(&bson::bson!([{ "_id": 0, "count": 334 }])));
    // After a limit, the router runs all of it.
    assert_eq!(shared, node.aggregate(vec![doc! { "$limit": 700 }, facet]).await);
}

#[tokio::test]
async fn a_cursor_continues_in_the_middle_of_a_tree_of_pipelines() {
    let node = Node::new().await;
    node.insert((0..300).map(|id| doc! { "_id": id, "group": id % 10 })).await;
    let lookup = doc! { "from": "things", "localField": "group", "foreignField": "_id", "as": "first" };
    let pipeline =
        [doc! { "$lookup": lookup }, doc! { "$unwind": "$first" }, doc! { "$unionWith": "things" }];
    let command = AggregateCommand {
        namespace: things(),
        pipeline: pipeline.into_iter().map(Into::into).collect(),
        read: ReadSpec::default(),
        batch_size: Some(7),
    };
    let mut reply = node.router.aggregate(&node.cx, command).await.expect("begins");
    let mut seen = reply.batch.len();
    while let Some(cursor) = reply.cursor {
        let command = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: Some(50) };
        reply = node.router.get_more(&node.cx, command).await.expect("continues");
        seen += reply.batch.len();
    }
    assert_eq!(seen, 600);
}

#[tokio::test]
async fn merge_inserts_updates_and_refuses_as_it_is_told() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "a": 10 }, doc! { "_id": 2, "a": 20 }]).await;
    let merged = async |options: Document| {
        let drop = node.router.drop_collection(&node.cx, named("out"));
        let _ = drop.await;
        node.insert_into("out", [doc! { "_id": 1, "old": true }]).await;
        let mut merge = doc! { "into": "out" };
        merge.extend(options);
        let outcome = node.try_aggregate(things(), vec![doc! { "$merge": merge }]).await;
        (outcome.map(|rows| rows.len()).map_err(|error| error.code), node.all_of("out").await)
    };
    let inserted = doc! { "_id": 2, "a": 20 };
    let cases = [
        (doc! {}, Ok(0), vec![doc! { "_id": 1, "old": true, "a": 10 }, inserted.clone()]),
        (doc! { "whenMatched": "replace" }, Ok(0), vec![doc! { "_id": 1, "a": 10 }, inserted.clone()]),
        (
            doc! { "whenMatched": "keepExisting" },
            Ok(0),
            vec![doc! { "_id": 1, "old": true }, inserted.clone()],
        ),
        (
            doc! { "whenMatched": "fail" },
            Err(Code::DUPLICATE_KEY),
            vec![doc! { "_id": 1, "old": true }, inserted.clone()],
        ),
        (doc! { "whenNotMatched": "discard" }, Ok(0), vec![doc! { "_id": 1, "old": true, "a": 10 }]),
        (doc! { "whenNotMatched": "fail" }, Err(Code(13_113)), vec![doc! { "_id": 1, "old": true, "a": 10 }]),
        (
            doc! { "whenMatched": [{ "$set": { "sum": { "$add": ["$$new.a", "$$more"] } } }], "let": { "more": "$a" } },
            Ok(0),
            vec![doc! { "_id": 1, "old": true, "sum": 20 }, inserted.clone()],
        ),
    ];
    for (options, outcome, documents) in cases {
        assert_eq!(merged(options.clone()).await, (outcome, documents), "{options}");
    }
    assert_eq!(merged(doc! { "on": "a" }).await.0, Err(Code(51_183)), "the field has no unique index");
}

#[tokio::test]
async fn out_replaces_a_collection_or_leaves_it_unchanged() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "a": 1 }, doc! { "_id": 2, "a": 1 }]).await;
    node.insert_into("out", [doc! { "_id": 9 }]).await;
    let mut stages = vec![doc! { "$addFields": { "_id": "same" } }, doc! { "$out": "out" }];
    let refusal = node.try_aggregate(things(), stages.clone()).await.expect_err("the ids are equal");
    assert_eq!(refusal.code, Code::DUPLICATE_KEY);
    assert_eq!(node.all_of("out").await, [doc! { "_id": 9 }]);
    stages.remove(0);
    assert_eq!(node.try_aggregate(things(), stages).await, Ok(Vec::new()));
    assert_eq!(node.all_of("out").await.len(), 2);
    let into_itself = vec![doc! { "$match": { "_id": 2 } }, doc! { "$out": "things" }];
    node.aggregate(into_itself).await;
    assert_eq!(node.all_of("things").await, [doc! { "_id": 2, "a": 1 }]);
    let listed = node.router.list_collections(&node.cx, "shop").await.expect("lists");
    let names: Vec<&str> = listed.iter().map(|collection| collection.name.as_str()).collect();
    assert_eq!(names, ["out", "things"], "no temporary collection is left");
    let capped = Some(CappedLimits { size_bytes: 4096, documents_max: None });
    let options = CollectionOptions { capped, ..CollectionOptions::default() };
    node.router.create(&node.cx, CreateCommand { namespace: named("log"), options }).await.expect("created");
    let refusal = node.try_aggregate(things(), vec![doc! { "$out": "log" }]).await.expect_err("it is capped");
    assert_eq!(refusal.code, Code(17_152));
}

#[tokio::test]
async fn index_statistics_are_rows() {
    let node = shop().await;
    node.create_index("customer", true).await.expect("created");
    let names = doc! { "$project": { "name": 1, "_id": 0 } };
    let rows = node.aggregate(vec![doc! { "$indexStats": {} }, names]).await;
    assert_eq!(rows, [doc! { "name": "_id_" }, doc! { "name": "customer_1" }]);
}

/// Two running operations: of `ada`, and of `bob`.
struct TwoOperations;

impl ClientOperations for TwoOperations {
    fn execute(&self, _: NodeId, _: &ClientRequest) -> Vec<Document> {
        let of = |name: &str| doc! { "effectiveUsers": [{ "user": name, "db": "admin" }] };
        vec![of("ada"), of("bob")]
    }
}

#[tokio::test]
async fn current_operations_are_those_of_the_client_unless_it_asks_for_all() {
    let node = Node::new().await;
    let operations: Arc<dyn ClientOperations> = Arc::new(TwoOperations);
    node.router.set_client_operations(Arc::downgrade(&operations));
    let listed = async |user: Option<&str>, options: Document| {
        let user_name = user.map(|name| Arc::new(AccessName::new("admin", name)));
        let cx = OperationContext { user_name, ..node.cx.clone() };
        let pipeline = vec![doc! { "$currentOp": options }.into()];
        let namespace = Namespace { database: "admin".into(), ..no_collection() };
        let command = AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size: None };
        node.router.aggregate(&cx, command).await.expect("lists").batch.len()
    };
    assert_eq!(listed(Some("ada"), doc! {}).await, 1);
    assert_eq!(listed(Some("ada"), doc! { "allUsers": true }).await, 2);
    assert_eq!(listed(Some("idle"), doc! {}).await, 0, "the user runs nothing");
    assert_eq!(listed(None, doc! {}).await, 2, "clients do not sign in");
}
