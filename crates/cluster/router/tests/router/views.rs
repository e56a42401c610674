//! Views: reads of them, and what is refused.

use base::{Code, Result};
use bson::{Document, doc};
use catalog::CollectionOptions;
use document::{Collation, DocBuf, DocRef};
use router::command::{
    CountCommand, CreateCommand, CreateIndexesCommand, CreateViewCommand, DistinctCommand, ExplainCommand,
    FindCommand, ReadSpec, Verbosity, ViewChange, WriteCommand,
};
use router::{DefinitionBackend, ReadBackend, WriteBackend};

use crate::support::{Node, encode, insertion, matching, named, things};

pub(crate) async fn create(node: &Node, name: &str, view_on: &str, stages: Vec<Document>) -> Result<()> {
    let pipeline = stages.into_iter().map(Into::into).collect();
    let collation = Collation::default();
    let command =
        CreateViewCommand { namespace: named(name), view_on: view_on.to_owned(), pipeline, collation };
    node.router.create_view(&router::OperationContext::default(), command).await
}

/// Ten documents, of which the view `large` has those with `n` above 5.
async fn node_with_view() -> Node {
    let node = Node::new().await;
    node.insert((0..10).map(|id| doc! { "_id": id, "n": id, "even": id % 2 == 0 })).await;
    create(&node, "large", "things", vec![doc! { "$match": { "n": { "$gt": 5 } } }]).await.expect("created");
    node
}

#[tokio::test]
async fn system_views_shows_the_views_of_its_database() {
    let node = node_with_view().await;
    let found = node.find(FindCommand::new(named("system.views"), ReadSpec::default())).await;
    let found: Vec<Document> = found.batch.iter().map(DocBuf::to_document).collect();
    let stage = doc! { "$match": { "n": { "$gt": 5 } } };
    assert_eq!(found, [doc! { "_id": named("large").to_string(), "viewOn": "things", "pipeline": [stage] }]);
    let elsewhere = base::Namespace::new("elsewhere", "system.views").expect("a valid name");
    assert!(node.find(FindCommand::new(elsewhere, ReadSpec::default())).await.batch.is_empty());
}

#[tokio::test]
async fn every_read_of_a_view_applies_its_pipeline() {
    let node = node_with_view().await;
    let read = ReadSpec {
        sort: Some(encode(&doc! { "_id": -1 })),
        limit: Some(2),
        projection: Some(encode(&doc! { "n": 1 })),
        ..matching(doc! { "even": false })
    };
    let found = node.find(FindCommand::new(named("large"), read)).await;
    let found: Vec<Document> = found.batch.iter().map(DocBuf::to_document).collect();
    assert_eq!(found, [doc! { "_id": 9, "n": 9 }, doc! { "_id": 7, "n": 7 }]);
    let count = |read| node.router.count(&node.cx, CountCommand { namespace: named("large"), read });
    assert_eq!(count(ReadSpec::default()).await, Ok(4));
    assert_eq!(count(matching(doc! { "n": 1 })).await, Ok(0));
    let distinct =
        DistinctCommand { namespace: named("large"), key: "even".into(), read: matching(doc! { "n": 8 }) };
    assert_eq!(
        node.router.distinct(&node.cx, distinct).await.map(|reply| reply.values),
        Ok(vec![true.into()])
    );
    let rows = node.try_aggregate(named("large"), vec![doc! { "$count": "n" }]).await;
    assert_eq!(rows, Ok(vec![doc! { "n": 4 }]));
    let explained = ExplainCommand::Read { namespace: named("large"), read: ReadSpec::default() };
    let explained =
        node.router.explain(&node.cx, explained, Verbosity::QueryPlanner).await.expect("explains");
    assert!(explained.to_string().contains("$gt"), "{explained}");
}

#[tokio::test]
async fn views_can_be_on_views_and_in_joins() {
    let node = node_with_view().await;
    create(&node, "even", "large", vec![doc! { "$match": { "even": true } }]).await.expect("created");
    assert_eq!(node.all_of("even").await.len(), 2);
    let lookup = doc! { "from": "even", "localField": "_id", "foreignField": "_id", "as": "x" };
    let rows = node.aggregate(vec![doc! { "$lookup": lookup }, doc! { "$unwind": "$x" }]).await;
    assert_eq!(rows.len(), 2);
    let cycle = create(&node, "large2", "large2", Vec::new()).await.expect_err("it would read itself");
    assert_eq!(cycle.code, Code::GRAPH_CONTAINS_CYCLE);
}

#[tokio::test]
async fn writes_and_indexes_of_a_view_are_refused() {
    let node = node_with_view().await;
    let insert = WriteCommand::new(named("large"), vec![insertion(&doc! { "_id": 1 })]);
    let refusal = node.router.write(&node.cx, insert).await.expect_err("a view");
    assert_eq!(refusal.code, Code::COMMAND_NOT_SUPPORTED_ON_VIEW);
    let indexes = CreateIndexesCommand { namespace: named("large"), indexes: Vec::new() };
    let refusal = node.router.create_indexes(&node.cx, indexes).await.expect_err("a view");
    assert_eq!(refusal.code, Code::COMMAND_NOT_SUPPORTED_ON_VIEW);
    let refusal = node.router.list_indexes(&node.cx, named("large")).await.expect_err("a view");
    assert_eq!(refusal.code, Code::COMMAND_NOT_SUPPORTED_ON_VIEW);
    let create = CreateCommand { namespace: named("large"), options: CollectionOptions::default() };
    let refusal = node.router.create(&node.cx, create).await.expect_err("a view");
    assert_eq!(refusal.code, Code::NAMESPACE_EXISTS);
}

#[tokio::test]
async fn a_view_is_listed_changed_and_dropped() {
    let node = node_with_view().await;
    let listed = node.router.list_collections(&node.cx, "shop").await.expect("lists");
    assert_eq!(listed.iter().map(|each| each.name.as_str()).collect::<Vec<_>>(), ["large", "things"]);
    let change = ViewChange { view_on: None, pipeline: Some(vec![doc! { "$match": { "n": 1 } }.into()]) };
    node.router.change_view(&named("large"), change).await.expect("changed");
    assert_eq!(node.all_of("large").await.len(), 1);
    node.router.drop_collection(&node.cx, named("large")).await.expect("dropped");
    assert_eq!(node.all_of("large").await.len(), 0);
    assert_eq!(node.all_of("things").await.len(), 10);
    node.router.drop_database(&node.cx, "shop").await.expect("dropped");
    assert_eq!(node.try_aggregate(things(), Vec::new()).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_view_has_a_collation_of_its_own() {
    let node = Node::new().await;
    node.insert([doc! { "_id": "a" }, doc! { "_id": "A" }]).await;
    let collation = Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 2 })).expect("valid");
    let view = |name: &str, view_on: &str, collation: &Collation| CreateViewCommand {
        namespace: named(name),
        view_on: view_on.to_owned(),
        pipeline: Vec::new(),
        collation: collation.clone(),
    };
    node.router
        .create_view(&router::OperationContext::default(), view("any_case", "things", &collation))
        .await
        .expect("created");
    let refused = node
        .router
        .create_view(&router::OperationContext::default(), view("nested", "any_case", &Collation::default()))
        .await;
    assert_eq!(refused.expect_err("another collation").code, Code::OPTION_NOT_SUPPORTED_ON_VIEW);

    let count = |collation: Option<Collation>| {
        let read = ReadSpec { collation, ..matching(doc! { "_id": "a" }) };
        node.router.count(&node.cx, CountCommand { namespace: named("any_case"), read })
    };
    assert_eq!(count(None).await, Ok(2), "the view's collation is the default");
    assert_eq!(count(Some(collation)).await, Ok(2));
    let refused = count(Some(Collation::default())).await.expect_err("another collation");
    assert_eq!(refused.code, Code::OPTION_NOT_SUPPORTED_ON_VIEW);
    let joined = node.try_aggregate(things(), vec![doc! { "$unionWith": "any_case" }]).await;
    assert_eq!(joined.expect_err("another collation").code, Code::OPTION_NOT_SUPPORTED_ON_VIEW);
}

#[tokio::test]
async fn views_and_their_catalog_are_read_in_reverse_natural_order() {
    let node = node_with_view().await;
    create(&node, "whole", "things", Vec::new()).await.expect("created");
    for name in ["large", "system.views"] {
        let read = |direction: i32| {
            let sort = Some(encode(&doc! { "$natural": direction }));
            node.find(FindCommand::new(named(name), ReadSpec { sort, ..ReadSpec::default() }))
        };
        let (forward, backward) = (read(1).await.batch, read(-1).await.batch);
        assert!(forward.len() > 1 && forward.iter().rev().eq(&backward), "{name}");
    }
}
