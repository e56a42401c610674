//! Random conditions and stages draw once for each row, wherever a plan puts them. The node's random numbers are seeded.

use bson::{Document, doc};
use router::command::WriteStatement;

use crate::support::{Node, matching, set_all};
use crate::views::create;

/// Filters that match half of the documents.
fn coins() -> [Document; 3] {
    let heads = doc! { "$lt": [{ "$rand": {} }, 0.5] };
    [doc! { "$expr": &heads }, doc! { "$sampleRate": 0.5 }, doc! { "$nor": [{ "$expr": { "$not": heads } }] }]
}

fn assert_half_of_1000(count: u64, coin: &Document) {
    assert!((400..600).contains(&count), "{count} by {coin}");
}

#[tokio::test]
async fn a_random_filter_stays_after_an_unwind() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 0, "items": vec![0; 1_000] }]).await;
    for coin in coins() {
        let rows = node.aggregate(vec![doc! { "$unwind": "$items" }, doc! { "$match": &coin }]).await;
        assert_half_of_1000(rows.len() as u64, &coin);
    }
}

#[tokio::test]
async fn a_write_draws_once_for_each_document() {
    for coin in coins() {
        let node = Node::new().await;
        node.insert((0..1_000).map(|id| doc! { "_id": id })).await;
        let by_ids = doc! { "_id": { "$in": Vec::from_iter(0..1_000) }, "$and": [&coin] };
        for filter in [coin.clone(), by_ids] {
            assert_half_of_1000(node.update(set_all(filter, doc! { "$inc": { "n": 1 } })).await.n, &coin);
        }
        assert_half_of_1000(
            node.write(vec![WriteStatement::Delete(matching(coin.clone()).into())]).await.n,
            &coin,
        );
    }
}

#[tokio::test]
async fn a_lookup_draws_for_each_row() {
    let node = Node::new().await;
    node.insert((0..20).map(|id| doc! { "_id": id, "kind": 1 })).await;
    let sample = doc! { "$sample": { "size": 1 } };
    create(&node, "drawn", "things", vec![sample.clone()]).await.expect("created");
    let stages = coins()
        .map(|coin| doc! { "$match": coin })
        .into_iter()
        .chain([sample, doc! { "$unionWith": "drawn" }]);
    let of_view = [
        doc! { "from": "drawn", "pipeline": [] },
        doc! { "from": "drawn", "localField": "kind", "foreignField": "kind" },
    ];
    for mut lookup in stages.map(|stage| doc! { "from": "things", "pipeline": [stage] }).chain(of_view) {
        lookup.insert("as", "found");
        let rows = node.aggregate(vec![doc! { "$lookup": &lookup }]).await;
        assert_eq!(rows.len(), 20);
        assert!(rows.iter().any(|row| row.get("found") != rows[0].get("found")), "{lookup}");
    }
}
