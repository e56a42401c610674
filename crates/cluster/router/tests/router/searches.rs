//! `$vectorSearch` with its search indexes, and `$rankFusion`.

use base::Code;
use bson::{Bson, Document, doc};
use catalog::SearchIndexKind;
use router::{DefinitionBackend, SearchIndexChange, SearchIndexSelector, ShardSelector, ShardingBackend};

use crate::support::{Node, things};

fn definition(similarity: &str) -> Document {
    doc! { "fields": [
        { "type": "vector", "path": "at", "numDimensions": 2, "similarity": similarity },
        { "type": "filter", "path": "kind" },
    ] }
}

fn by_name(name: &str) -> SearchIndexSelector {
    SearchIndexSelector::Name(name.to_owned())
}

/// Twenty documents on a line, with a search index.
async fn line() -> Node {
    let node = Node::new().await;
    node.insert((0..20).map(|id| doc! { "_id": id, "at": [id, 0], "kind": id % 2 })).await;
    let change = SearchIndexChange::Create(vec![(
        "near".to_owned(),
        SearchIndexKind::Vector,
        definition("euclidean"),
    )]);
    let created = node.router.change_search_indexes(&node.cx, &things(), change).await.expect("is new");
    assert_eq!(created.len(), 1);
    node
}

fn search(options: Document) -> Document {
    let mut search =
        doc! { "index": "near", "path": "at", "queryVector": [7.2, 0], "limit": 3, "exact": true };
    search.extend(options);
    doc! { "$vectorSearch": search }
}

fn ids(rows: &[Document]) -> Vec<i32> {
    rows.iter().filter_map(|row| row.get_i32("_id").ok()).collect()
}

#[tokio::test]
async fn a_vector_search_finds_the_best_documents_of_all_shards() {
    let node = line().await;
    for shards in [1, 4] {
        if shards > 1 {
            let whole = ShardSelector::Hash(0);
            node.router.split_shard(&node.cx, &things(), &whole, shards).await.expect("splits");
        }
        assert_eq!(ids(&node.aggregate(vec![search(doc! {})]).await), [7, 8, 6]);
        assert_eq!(ids(&node.aggregate(vec![search(doc! { "filter": { "kind": 0 } })]).await), [8, 6, 10]);
        let score = doc! { "$project": { "score": { "$meta": "vectorSearchScore" } } };
        let rows = node.aggregate(vec![search(doc! { "limit": 1 }), score]).await;
        let score = rows.first().and_then(|row| row.get_f64("score").ok()).expect("has a score");
        assert!((score - 1.0 / 1.04).abs() < 1e-6, "{score}");
    }
}

#[tokio::test]
async fn a_vector_search_needs_a_search_index_with_its_fields() {
    let node = line().await;
    assert!(node.aggregate(vec![search(doc! { "index": "other" })]).await.is_empty());
    let wrong = [doc! { "path": "kind" }, doc! { "queryVector": [1] }, doc! { "filter": { "other": 1 } }];
    for options in wrong {
        let refusal = node.try_aggregate(things(), vec![search(options)]).await.expect_err("is not indexed");
        assert_eq!(refusal.code, Code::UNKNOWN_ERROR);
    }
}

#[tokio::test]
async fn search_indexes_are_changed_and_dropped_by_name() {
    let node = line().await;
    let change = async |change| node.router.change_search_indexes(&node.cx, &things(), change).await;
    let again =
        SearchIndexChange::Create(vec![("near".to_owned(), SearchIndexKind::Vector, definition("cosine"))]);
    assert_eq!(change(again).await.expect_err("exists").code, Code::INDEX_ALREADY_EXISTS);
    change(SearchIndexChange::Update(by_name("near"), definition("dotProduct"))).await.expect("exists");
    let listed = node.aggregate(vec![doc! { "$listSearchIndexes": { "name": "near" } }]).await;
    let shown = listed.first().and_then(|index| index.get_document("latestDefinition").ok());
    assert_eq!(shown, Some(&definition("dotProduct")));
    change(SearchIndexChange::Drop(by_name("near"))).await.expect("exists");
    let refusal = change(SearchIndexChange::Drop(by_name("near"))).await.expect_err("is gone");
    assert_eq!(refusal.code, Code::INDEX_NOT_FOUND);
    assert!(node.aggregate(vec![doc! { "$listSearchIndexes": {} }]).await.is_empty());
}

#[tokio::test]
async fn a_rank_fusion_adds_the_scores_of_its_pipelines() {
    let node = Node::new().await;
    node.insert([
        doc! { "_id": 1, "a": 30, "b": 10 },
        doc! { "_id": 2, "a": 20, "b": 30 },
        doc! { "_id": 3, "a": 10, "b": 30 },
    ])
    .await;
    let pipelines = doc! {
        "x": [{ "$sort": { "a": -1 } }, { "$limit": 2 }],
        "y": [{ "$sort": { "b": -1 } }],
    };
    let fusion = doc! { "$rankFusion": {
        "input": { "pipelines": pipelines }, "combination": { "weights": { "x": 2 } }, "scoreDetails": true,
    } };
    let show = doc! { "$project": { "s": { "$meta": "score" }, "d": { "$meta": "scoreDetails" } } };
    let rows = node.aggregate(vec![fusion, show]).await;
    assert_eq!(ids(&rows), [1, 2, 3]);
    // Documents 2 and 3 are equal in `y`, so both are the first.
    let scores = [2.0 / 61.0 + 1.0 / 63.0, 2.0 / 62.0 + 1.0 / 61.0, 1.0 / 61.0];
    for (row, score) in rows.iter().zip(scores) {
        assert!((row.get_f64("s").expect("has a score") - score).abs() < 1e-12, "{row}");
    }
    let details = rows.last().and_then(|row| row.get_document("d").ok()?.get_array("details").ok());
    let expected: [Bson; 2] = [
        doc! { "inputPipelineName": "x", "rank": "NA" }.into(),
        doc! { "inputPipelineName": "y", "rank": 1, "weight": 1.0, "details": [] }.into(),
    ];
    assert_eq!(details.map(Vec::as_slice), Some(&expected[..]));
}

#[tokio::test]
async fn a_rank_fusion_can_search_vectors() {
    let node = line().await;
    let pipelines =
        doc! { "near": [search(doc! {})], "last": [{ "$sort": { "_id": -1 } }, { "$limit": 12 }] };
    let fusion = doc! { "$rankFusion": { "input": { "pipelines": pipelines } } };
    // Only document 8 is among the results of both.
    assert_eq!(ids(&node.aggregate(vec![fusion, doc! { "$limit": 1 }]).await), [8]);
}
