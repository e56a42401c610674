//! Collations of collections, indexes and commands.

use base::Code;
use bson::{Bson, Document, doc};
use catalog::CollectionOptions;
use catalog::{IndexOptions, IndexSpec};
use document::sort::SortDirection;
use document::{Collation, DocBuf, DocRef};
use router::command::{
    AggregateCommand, CreateCommand, CreateIndexesCommand, ExplainCommand, FindCommand, ReadSpec, Verbosity,
    WriteStatement,
};
use router::{DefinitionBackend, ReadBackend, ShardRequest, ShardingBackend};

use crate::support::{Node, encode, matching, one, set, things};

/// The rules of English with this strength. Below 3, case is ignored.
fn english(strength: i32) -> Collation {
    let options = doc! { "locale": "en", "strength": strength };
    Collation::parse(DocRef::Tree(&options)).expect("valid")
}

/// The `_id` of each document that matches, in this order.
async fn ids(node: &Node, read: ReadSpec) -> Vec<String> {
    let command = FindCommand { batch_size: Some(1_000), ..FindCommand::new(things(), read) };
    let id = |document: &DocBuf| document.to_document().get("_id").expect("has an id").to_string();
    node.find(command).await.batch.iter().map(id).collect()
}

#[tokio::test]
async fn the_collation_of_a_collection_is_the_default_of_its_indexes_and_commands() {
    let node = Node::new().await;
    let options = CollectionOptions { collation: english(2), ..CollectionOptions::default() };
    let create = CreateCommand { namespace: things(), options };
    node.router.create(&node.cx, create).await.expect("creates");
    node.insert([doc! { "_id": "a", "name": "Apple" }, doc! { "_id": "b", "name": "pear" }]).await;
    let refused = node.insert([doc! { "_id": "A" }]).await;
    assert_eq!(refused.write_errors[0].1.code, Code::DUPLICATE_KEY);
    node.create_index("name", true).await.expect("builds");
    let refused = node.insert([doc! { "_id": "c", "name": "PEAR" }]).await;
    assert_eq!(refused.write_errors[0].1.code, Code::DUPLICATE_KEY);

    let node = node.crash_and_reopen().await;
    assert_eq!(ids(&node, matching(doc! { "_id": "B" })).await, ["\"b\""]);
    assert_eq!(ids(&node, matching(doc! { "name": "apple" })).await, ["\"a\""]);
    let binary = |filter| ReadSpec { collation: Some(Collation::default()), ..matching(filter) };
    assert!(ids(&node, binary(doc! { "name": "apple" })).await.is_empty());
    assert!(ids(&node, binary(doc! { "_id": "B" })).await.is_empty());
    let indexes = node.router.list_indexes(&node.cx, things()).await.expect("lists");
    let shown = indexes.iter().map(|index| index.options.collation().clone());
    assert_eq!(shown.collect::<Vec<_>>(), [english(2), english(2)]);

    assert_eq!(node.update(set(doc! { "_id": "A" }, doc! { "$set": { "n": 1 } })).await.n_modified, 1);
    assert_eq!(node.write(vec![WriteStatement::Delete(Box::new(one(doc! { "name": "PEAR" })))]).await.n, 1);
    assert_eq!(ids(&node, ReadSpec::default()).await, ["\"a\""]);
}

#[tokio::test]
async fn an_index_provides_strings_only_for_reads_with_its_collation() {
    let node = Node::new().await;
    node.insert((0..300).map(|id| doc! { "_id": id, "v": if id % 2 == 0 { "x" } else { "X" }, "n": id }))
        .await;
    let mut index = IndexSpec::new([("v".to_owned(), SortDirection::Ascending)], false);
    index.options = IndexOptions { collation: Some(english(2)), ..IndexOptions::default() };
    let command = CreateIndexesCommand { namespace: things(), indexes: vec![index] };
    node.router.create_indexes(&node.cx, command).await.expect("builds");
    let plan = async |read: ReadSpec| {
        let command = ExplainCommand::Read { namespace: things(), read };
        node.router.explain(&node.cx, command, Verbosity::QueryPlanner).await.expect("explains").to_string()
    };
    let by = |strength, filter| ReadSpec { collation: Some(english(strength)), ..matching(filter) };
    let own = plan(by(2, doc! { "v": "x" })).await;
    assert!(own.contains("IXSCAN") && own.contains("CollationKey(0x"), "{own}");
    for (read, stage) in [
        (by(3, doc! { "v": "x" }), "COLLSCAN"),
        (matching(doc! { "v": "x" }), "COLLSCAN"),
        (matching(doc! { "v": 5 }), "IXSCAN"),
    ] {
        let plan = plan(read).await;
        assert!(plan.contains(stage), "{plan}");
    }
    assert_eq!(ids(&node, by(2, doc! { "v": "x" })).await.len(), 300);
    assert_eq!(ids(&node, by(3, doc! { "v": "x" })).await.len(), 150);
    assert_eq!(ids(&node, matching(doc! { "v": "X" })).await.len(), 150);
}

#[tokio::test]
async fn shards_sort_and_are_merged_by_the_collation() {
    let node = Node::new().await;
    let request =
        ShardRequest { namespace: things(), key: doc! { "_id": 1 }, shards: Some(3), unique_ids: None };
    node.router.shard_collection(&node.cx, request).await.expect("creates the collection");
    let names = ["b", "A", "á", "a", "C", "B", "c", "Á", "d", "D"];
    node.insert(names.map(|name| doc! { "_id": name })).await;
    let sorted = |strength, filter: Document| ReadSpec {
        sort: Some(encode(&doc! { "_id": 1 })),
        collation: Some(english(strength)),
        ..matching(filter)
    };
    let expected = ["a", "A", "á", "Á", "b", "B", "c", "C", "d", "D"].map(|name| format!("{name:?}"));
    assert_eq!(ids(&node, sorted(3, doc! {})).await, expected);
    // The shard key is a hash of bytes, so all shards may have equal strings.
    assert_eq!(ids(&node, sorted(1, doc! { "_id": "A" })).await.len(), 4);
    let groups =
        vec![doc! { "$group": { "_id": "$_id", "n": { "$sum": 1 } } }, doc! { "$sort": { "_id": 1 } }];
    let command = AggregateCommand {
        namespace: things(),
        pipeline: groups.into_iter().map(Bson::Document).collect(),
        read: ReadSpec { collation: Some(english(1)), ..ReadSpec::default() },
        batch_size: None,
    };
    let reply = node.router.aggregate(&node.cx, command).await.expect("aggregates");
    let counts = reply.batch.iter().map(|group| group.to_document().get_i32("n").ok());
    assert_eq!(counts.collect::<Vec<_>>(), [Some(4), Some(2), Some(2), Some(2)]);
}
