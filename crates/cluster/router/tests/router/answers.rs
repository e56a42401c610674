//! Corners of groups, joins and text searches. The expected answers are those of MongoDB 8.0.

use bson::doc;
use catalog::{IndexOptions, IndexSpec, KeyKind};
use router::DefinitionBackend;
use router::command::CreateIndexesCommand;

use crate::support::{Node, things};

#[tokio::test]
async fn only_a_group_key_with_one_field_has_null_for_a_missing_value() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    for (key, expected) in [
        (doc! { "x": "$x" }, doc! { "x": null }),
        (doc! { "x": "$$REMOVE" }, doc! { "x": null }),
        (doc! { "x": "$x", "y": "$y" }, doc! {}),
        (doc! { "x": { "y": "$y" } }, doc! { "x": {} }),
    ] {
        assert_eq!(node.aggregate(vec![doc! { "$group": { "_id": key } }]).await, [doc! { "_id": expected }]);
    }
}

#[tokio::test]
async fn the_mean_of_integers_comes_from_their_exact_sum() {
    let node = Node::new().await;
    node.insert((0..).zip([1_i64 << 61, 6, -1 << 61]).map(|(id, n)| doc! { "_id": id, "n": n })).await;
    let rows = node.aggregate(vec![doc! { "$group": { "_id": null, "mean": { "$avg": "$n" } } }]).await;
    assert_eq!(rows, [doc! { "_id": null, "mean": 2.0 }]);
}

#[tokio::test]
async fn an_unwound_join_without_documents_creates_the_parents_of_its_field() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "x": 5 }]).await;
    let unwind = doc! { "$unwind": { "path": "$x.y.z", "preserveNullAndEmptyArrays": true } };
    for mut lookup in
        [doc! { "localField": "x", "foreignField": "x" }, doc! { "pipeline": [{ "$limit": 1 }] }]
    {
        lookup.extend(doc! { "from": "nothing", "as": "x.y.z" });
        let rows = node.aggregate(vec![doc! { "$lookup": lookup }, unwind.clone()]).await;
        assert_eq!(rows, [doc! { "_id": 1, "x": { "y": {} } }]);
    }
}

#[tokio::test]
async fn a_text_index_keeps_the_stop_words_of_the_version_that_created_it() {
    // As cluster version 10 stores it.
    let stored = doc! { "unique": false, "text": { "weights": { "text": 1 }, "default_language": "English", "language_override": "language" } };
    let options: IndexOptions = bson::deserialize_from_document(stored).expect("decodes");
    let index =
        IndexSpec { options, ..IndexSpec::new([(KeyKind::TEXT_PATH.to_owned(), KeyKind::Text)], false) };
    let command = || CreateIndexesCommand { namespace: things(), indexes: vec![index.clone()] };
    let node = Node::new().await;
    node.router.create_indexes(&node.cx, command()).await.expect("builds");
    node.insert(["will", "would"].map(|word| doc! { "_id": word, "text": word })).await;
    let node = node.crash_and_reopen().await;
    node.router.create_indexes(&node.cx, command()).await.expect("it is the same index");
    assert_eq!(
        node.all(doc! { "$text": { "$search": "will would" } }).await,
        [doc! { "_id": "will", "text": "will" }]
    );
    node.assert_valid().await;
}
