//! Measurements of a time series that have equal `_id`s.

use base::SessionId;
use bson::{Bson, DateTime, Document, doc};
use catalog::{CollectionOptions, TimeSeries, TimeSpacing};
use document::{Collation, DocBuf, DocRef};
use router::command::{CreateCommand, FindCommand, ReadSpec, WriteCommand, WriteStatement};
use router::{DefinitionBackend, OperationContext, WriteBackend};

use crate::support::{Node, encode, insertion, matching, one, set_all, things};

async fn series(collation: Collation) -> Node {
    let node = Node::new().await;
    let series = TimeSeries {
        time_field: "at".to_owned(),
        meta_field: Some("source".to_owned()),
        spacing: TimeSpacing::Seconds,
    };
    let options = CollectionOptions { time_series: Some(series), collation, ..CollectionOptions::default() };
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await.expect("creates");
    node
}

fn measurement(id: impl Into<Bson>, number: i32) -> Document {
    doc! { "_id": id.into(), "at": DateTime::from_millis(number.into()), "source": number % 5, "n": number }
}

/// The sorted numbers of a read, in batches of three.
async fn numbers(node: &Node, read: ReadSpec) -> Vec<i32> {
    let first = node.find(FindCommand { batch_size: Some(3), ..FindCommand::new(things(), read) }).await;
    let found = first.batch.iter().map(DocBuf::to_document).chain(node.rest(first.cursor, 3).await);
    let mut numbers: Vec<i32> = found.map(|found| found.get_i32("n").expect("a number")).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn all_measurements_of_an_id_are_found_in_every_layout() {
    let node = series(Collation::default()).await;
    let mut count = 0;
    for (key, shards) in [("_id", 1), ("_id", 3), ("source", 4), ("source", 1), ("_id", 2)] {
        if count > 0 {
            node.reshard_by(doc! { key: 1 }, shards).await.expect("reshards");
        } else {
            node.shard_by(doc! { key: 1 }, shards).await;
        }
        // Some ids are new in each layout, and the others are in all.
        let id = |number: i32| if number % 4 == 3 { 100 + number / 24 } else { number % 4 };
        let reply = node.insert((count..count + 24).map(|number| measurement(id(number), number))).await;
        assert_eq!((reply.n, reply.write_errors), (24, Vec::new()));
        count += 24;
        let having = |ids: &[i32]| (0..count).filter(|number| ids.contains(&id(*number))).collect::<Vec<_>>();
        assert_eq!(numbers(&node, matching(doc! { "_id": 1 })).await, having(&[1]));
        assert_eq!(numbers(&node, matching(doc! { "_id": { "$in": [0, 2] } })).await, having(&[0, 2]));
        assert_eq!(numbers(&node, matching(doc! { "_id": { "$gt": 0, "$lte": 2 } })).await, having(&[1, 2]));
        let by_index = matching(doc! { "source": { "$gte": 0 }, "at": { "$gte": DateTime::from_millis(0) } });
        assert_eq!(numbers(&node, by_index).await, (0..count).collect::<Vec<_>>());
        node.validates().await;
    }
}

#[tokio::test]
async fn writes_reach_all_measurements_of_an_id_and_a_retry_adds_none() {
    let node = series(Collation::default()).await;
    node.shard_by(doc! { "_id": 1 }, 3).await;
    let cx = OperationContext {
        session: Some(SessionId([9; 16])),
        txn_number: Some(1),
        ..OperationContext::default()
    };
    let inserts = WriteCommand::new(
        things(),
        (0..40).map(|number| insertion(&measurement(number % 4, number))).collect(),
    );
    for _ in 0..2 {
        assert_eq!(node.router.write(&cx, inserts.clone()).await.expect("writes").n, 40);
        assert_eq!(node.all(doc! {}).await.len(), 40);
    }
    assert_eq!(
        node.update(set_all(doc! { "_id": 1 }, doc! { "$set": { "source": 9 } })).await.n_modified,
        10
    );
    for (target, deleted) in
        [(one(doc! { "_id": 1 }), 1), (one(doc! { "_id": 1 }), 1), (matching(doc! { "_id": 1 }), 8)]
    {
        assert_eq!(node.write(vec![WriteStatement::Delete(Box::new(target))]).await.n, deleted);
    }
    node.validates().await;
}

#[tokio::test]
async fn entries_give_the_id_and_its_order_without_the_rest_of_the_key() {
    let node = series(Collation::default()).await;
    let id = Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: vec![1, 2] });
    node.insert([10, 5, 0].map(|number| measurement(id.clone(), number))).await;
    let (sort, projection) = (Some(encode(&doc! { "_id": 1, "at": 1 })), Some(encode(&doc! { "at": 1 })));
    let read = ReadSpec { sort, projection, limit: Some(2), ..matching(doc! { "source": 0 }) };
    let found = node.find(FindCommand::new(things(), read)).await.batch;
    let expected = [0, 5].map(|at| doc! { "_id": id.clone(), "at": DateTime::from_millis(at) });
    assert_eq!(found.iter().map(DocBuf::to_document).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn ids_may_be_equal_under_the_collation_too() {
    let collation =
        Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 2 })).expect("is valid");
    let node = series(collation).await;
    assert_eq!(node.insert([measurement("a", 0), measurement("A", 1), measurement("a", 2)]).await.n, 3);
    assert_eq!(numbers(&node, matching(doc! { "_id": "a" })).await, [0, 1, 2]);
    node.validates().await;
}
