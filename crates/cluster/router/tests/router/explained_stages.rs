//! The rows of each stage in the `explain` of a pipeline, on one shard and on several. Times are only checked for their order.

use bson::{Bson, Document, doc};
use router::ReadBackend;
use router::command::{AggregateCommand, ExplainCommand, ReadSpec, Verbosity};

use crate::support::{Node, things};

async fn filled(shards: u32, documents: i32) -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, shards).await;
    node.insert((0..documents).map(|id| doc! { "_id": id, "kind": id % 50, "tags": [1, 2, 3] })).await;
    node
}

async fn explain(node: &Node, pipeline: &[Document]) -> Document {
    let pipeline = pipeline.iter().map(Bson::from).collect();
    let command =
        AggregateCommand { namespace: things(), pipeline, read: ReadSpec::default(), batch_size: None };
    let explained =
        node.router.explain(&node.cx, ExplainCommand::Aggregate(command), Verbosity::ExecutionStats);
    explained.await.expect("explains")
}

/// A figure of each stage that has it.
fn figures(explained: &Document, name: &str) -> Vec<i64> {
    let stages = explained.get_array("stages").expect("stages").iter();
    stages.filter_map(|stage| stage.as_document()?.get_i64(name).ok()).collect()
}

fn totals(explained: &Document) -> &Document {
    explained.get_document("executionStats").expect("executed")
}

#[tokio::test]
async fn each_stage_has_its_rows_wherever_it_runs() {
    let (some, unwind) = (doc! { "$match": { "kind": { "$lt": 20 } } }, doc! { "$unwind": "$tags" });
    let (group, limit) = (doc! { "$group": { "_id": "$kind", "n": { "$sum": 1 } } }, doc! { "$limit": 12 });
    let odd = doc! { "$addFields": { "odd": { "$mod": ["$_id", 2] } } };
    let join =
        doc! { "$lookup": { "from": "things", "localField": "tags", "foreignField": "_id", "as": "to" } };
    let cases: [(&[&Document], &[i64]); 11] = [
        (&[&some, &group, &doc! { "$sort": { "n": -1 } }, &limit], &[200, 20, 12, 12]),
        (
            &[&unwind, &doc! { "$match": { "tags": 2 } }, &doc! { "$sortByCount": "$kind" }],
            &[500, 1_500, 500, 50],
        ),
        (
            &[&odd, &doc! { "$match": { "odd": 1 } }, &doc! { "$project": { "odd": 1 } }],
            &[500, 500, 250, 250],
        ),
        (&[&odd, &doc! { "$sort": { "odd": 1 } }, &doc! { "$skip": 3 }, &limit], &[500, 500, 15, 12, 12]),
        // The filter runs first, so the stage before it has fewer rows.
        (&[&unwind, &some], &[200, 600, 600]),
        (&[&some, &join, &doc! { "$unwind": "$to" }, &doc! { "$count": "n" }], &[200, 600, 600, 1]),
        (&[&doc! { "$count": "n" }], &[500, 1]),
        (&[&doc! { "$facet": { "kinds": [&group] } }], &[500, 1]),
        (&[&group, &doc! { "$unionWith": "things" }], &[500, 50, 550]),
        (&[&group, &doc! { "$out": "copy" }], &[500, 50, 0]),
        (&[&doc! { "$match": { "kind": 99 } }, &group], &[0, 0]),
    ];
    for shards in [1, 12] {
        let node = filled(shards, 500).await;
        for (pipeline, rows) in cases {
            let explained = explain(&node, &Vec::from_iter(pipeline.iter().copied().cloned())).await;
            assert_eq!(figures(&explained, "nReturned"), rows, "{pipeline:?} on {shards}");
            let times = figures(&explained, "executionTimeMillisEstimate");
            assert!(times.len() == rows.len() && times.is_sorted(), "{times:?}");
        }
        assert!(node.all_of("copy").await.is_empty());
    }
}

#[tokio::test]
async fn a_limit_ends_the_explanation_as_it_ends_the_query() {
    for shards in [1, 12] {
        let (node, limit) = (filled(shards, 5_000).await, doc! { "$limit": 12 });
        for pipeline in [vec![limit.clone()], vec![doc! { "$unwind": "$tags" }, limit]] {
            let explained = explain(&node, &pipeline).await;
            let rows = figures(&explained, "nReturned");
            assert_eq!((rows.last(), totals(&explained).get_i64("nReturned").ok()), (Some(&12), Some(12)));
            assert!(shards > 1 || rows[0] < 5_000, "{rows:?}");
        }
    }
}

#[tokio::test]
async fn a_find_on_several_shards_returns_what_its_skip_and_its_limit_leave() {
    let node = filled(12, 500).await;
    for (skip, rows) in [(0, 12), (495, 5)] {
        let read = ReadSpec { skip, limit: Some(12), ..ReadSpec::default() };
        let find = ExplainCommand::Read { namespace: things(), read };
        let explained =
            node.router.explain(&node.cx, find, Verbosity::ExecutionStats).await.expect("explains");
        assert_eq!(totals(&explained).get_i64("nReturned").ok(), Some(rows));
    }
}

#[tokio::test]
async fn a_pipeline_that_fails_for_a_row_still_has_its_plan() {
    let node = filled(12, 50).await;
    let explained = explain(&node, &[doc! { "$project": { "ratio": { "$divide": [1, "$kind"] } } }]).await;
    assert_eq!(totals(&explained).get_bool("executionSuccess").ok(), Some(false));
    assert!(totals(&explained).get_str("errorMessage").is_ok_and(|message| message.contains("$divide")));
    assert!(explained.contains_key("queryPlanner") && figures(&explained, "nReturned").is_empty());
}

#[tokio::test]
async fn the_longest_pipeline_has_its_totals() {
    let node = filled(1, 3).await;
    let pipeline = vec![doc! { "$addFields": { "kind": { "$add": ["$kind", 1] } } }; 1_000];
    assert_eq!(totals(&explain(&node, &pipeline).await).get_i64("nReturned").ok(), Some(3));
}
