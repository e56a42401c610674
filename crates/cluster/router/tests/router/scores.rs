//! `$score` and `$scoreFusion`. The expected scores are those of MongoDB 8.3.

use bson::{Document, doc};

use crate::support::Node;

async fn three_documents() -> Node {
    let node = Node::new().await;
    node.insert(
        [(1, 1, -2.5), (2, 4, 3.0), (3, 2, 0.0)].map(|(id, a, b)| doc! { "_id": id, "a": a, "b": b }),
    )
    .await;
    node
}

/// The `_id` and the score of each result, in thousandths.
async fn scores(node: &Node, mut stages: Vec<Document>) -> Vec<(i32, i32)> {
    stages.push(doc! { "$project": { "s": { "$toInt": { "$multiply": [{ "$meta": "score" }, 1000] } } } });
    let number = |row: &Document, name| row.get_i32(name).expect("a number");
    node.aggregate(stages).await.iter().map(|row| (number(row, "_id"), number(row, "s"))).collect()
}

fn fusion(normalization: &str, combination: Document) -> Document {
    let pipelines = doc! {
        "q": [{ "$match": { "a": { "$lt": 4 } } }, { "$score": { "score": "$b" } }],
        "p": [{ "$score": { "score": "$a" } }],
    };
    let input = doc! { "pipelines": pipelines, "normalization": normalization };
    doc! { "$scoreFusion": { "input": input, "combination": combination, "scoreDetails": true } }
}

#[tokio::test]
async fn a_score_fusion_normalizes_and_combines_scores() {
    let node = three_documents().await;
    let negated = doc! { "method": "expression", "expression": { "$multiply": ["$$p", -1] } };
    for (stage, expected) in [
        (fusion("none", doc! {}), [(2, 2000), (3, 1000), (1, 500)]),
        (fusion("sigmoid", doc! {}), [(3, 690), (2, 491), (1, 403)]),
        (fusion("minMaxScaler", doc! {}), [(3, 666), (2, 500), (1, 0)]),
        (fusion("none", doc! { "weights": { "p": 3 } }), [(2, 6000), (3, 3000), (1, 1500)]),
        (fusion("none", negated), [(1, -1000), (3, -2000), (2, -4000)]),
    ] {
        assert_eq!(scores(&node, vec![stage.clone()]).await, expected, "{stage}");
    }
}

#[tokio::test]
async fn the_details_of_a_fused_score_name_each_input() {
    let details = [doc! { "$replaceWith": { "$meta": "scoreDetails" } }, doc! { "$unset": "description" }];
    let stages = [fusion("none", doc! {}), doc! { "$limit": 1 }].into_iter().chain(details).collect();
    let expected = doc! { "value": 2.0, "normalization": "none", "combination": { "method": "average" }, "details": [
        { "inputPipelineName": "p", "inputPipelineRawScore": 4.0, "weight": 1.0, "value": 4.0, "details": [] },
        { "inputPipelineName": "q", "inputPipelineRawScore": 0, "weight": 1.0, "value": 0 },
    ] };
    assert_eq!(three_documents().await.aggregate(stages).await, [expected]);
}

#[tokio::test]
async fn joins_keep_the_scores_of_their_rows() {
    let (node, from) = (three_documents().await, crate::support::things().collection);
    let by_field = doc! { "$lookup": { "from": &from, "localField": "a", "foreignField": "a", "as": "x" } };
    let by_score = doc! { "$lookup": { "from": &from, "let": { "s": { "$meta": "score" } }, "as": "x",
        "pipeline": [{ "$match": { "$expr": { "$eq": ["$a", "$$s"] } } }],
    } };
    let of_search = doc! { "$lookup": {
        "from": &from, "localField": "a", "foreignField": "a", "pipeline": [fusion("none", doc! {})], "as": "x",
    } };
    let graph = doc! { "$graphLookup": {
        "from": &from, "startWith": "$a", "connectFromField": "a", "connectToField": "a", "as": "x",
    } };
    for join in [by_field, by_score, of_search, graph] {
        for next in [doc! { "$unwind": "$x" }, doc! { "$match": { "x": { "$size": 1 } } }] {
            let sort = doc! { "$sort": { "s": { "$meta": "score" } } };
            let stages = vec![doc! { "$score": { "score": "$a" } }, join.clone(), next, sort];
            assert_eq!(scores(&node, stages).await, [(2, 4000), (3, 2000), (1, 1000)], "{join}");
        }
    }
}
