//! What `explain` says about pages, covered reads and large filters. `crates/queries/query/tests/scripts/plan/examined` has the other plans.

use bson::{Bson, Document, doc};
use catalog::IndexOptions;
use document::DocBuf;
use query::demand::Demand;
use router::ReadBackend;
use router::command::{AggregateCommand, CountCommand, ExplainCommand, FindCommand, ReadSpec, Verbosity};

use crate::plans::create_indexes;
use crate::support::{Node, encode, matching, things};

async fn feed(shards: u32, documents: i32) -> Node {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, shards).await;
    create_indexes(&node, &[(&[("at", -1), ("_id", -1)], IndexOptions::default())]).await;
    node.insert((0..documents).map(|id| doc! { "_id": id, "at": id / 300, "text": "x" })).await;
    node
}

async fn explain(node: &Node, command: ExplainCommand) -> Document {
    let whole = node.router.explain(&node.cx, command, Verbosity::ExecutionStats).await.expect("explains");
    let first = whole.get_array("stages").ok().and_then(|stages| stages[0].as_document());
    first.map_or(&whole, |first| first.get_document("$cursor").expect("the read")).clone()
}

fn total(explained: &Document, name: &str) -> i64 {
    let stats = explained.get_document("executionStats").expect("executed");
    stats.get_i64(name).or_else(|_| stats.get_i32(name).map(i64::from)).expect("a count")
}

fn of_read(read: ReadSpec) -> ExplainCommand {
    ExplainCommand::Read { namespace: things(), read }
}

#[tokio::test]
async fn each_shard_examines_one_page_after_a_key() {
    for shards in [1, 12] {
        let node = feed(shards, 1_500).await;
        for (after, direction) in [("$lt", -1), ("$gt", 1)] {
            let filter = doc! { "$or": [{ "at": { after: 2 } }, { "at": 2, "_id": { after: 610 } }] };
            let sort = doc! { "at": direction, "_id": direction };
            let read = ReadSpec { sort: Some(encode(&sort)), limit: Some(20), ..matching(filter.clone()) };
            let page = node.find(FindCommand::new(things(), read.clone())).await.batch;
            let ids = page.iter().map(|found| found.to_document().get_i32("_id").expect("a number"));
            assert!(ids.eq((1..=20).map(|step| 610 + step * direction)));
            let pipeline = [doc! { "$match": filter }, doc! { "$sort": sort }, doc! { "$limit": 20 }]
                .map(Bson::from)
                .into();
            let aggregate = AggregateCommand {
                namespace: things(),
                pipeline,
                read: ReadSpec::default(),
                batch_size: None,
            };
            for command in [of_read(read), ExplainCommand::Aggregate(aggregate)] {
                assert_eq!(
                    total(&explain(&node, command).await, "totalKeysExamined"),
                    20 * i64::from(shards)
                );
            }
        }
    }
}

#[tokio::test]
async fn only_a_plan_that_fetches_documents_has_a_fetch() {
    let node = feed(1, 10).await;
    let read = || matching(doc! { "at": 0 });
    let projecting =
        |field: &str| of_read(ReadSpec { projection: Some(encode(&doc! { field: 1 })), ..read() });
    for (command, fetches) in [
        (projecting("at"), false),
        (projecting("text"), true),
        (ExplainCommand::Count(CountCommand { namespace: things(), read: read() }), false),
        (of_read(ReadSpec { demand: Some(Demand::Values("at".to_owned())), ..read() }), false),
    ] {
        let explained = explain(&node, command).await;
        assert_eq!(explained.to_string().contains("FETCH"), fetches, "{explained}");
        assert_eq!(total(&explained, "totalDocsExamined") > 0, fetches, "{explained}");
    }
}

#[tokio::test]
async fn the_explanation_of_a_large_filter_fits_into_a_reply() {
    let node = feed(12, 10).await;
    let values: Vec<Bson> =
        (0..500).map(|number| format!("{number:01000}").into()).chain([0.into()]).collect();
    let explained = explain(&node, of_read(matching(doc! { "at": { "$in": values } }))).await;
    assert!(DocBuf::encode(&explained).expect("encodes").bytes().len() <= base::limits::DOCUMENT_BYTES_MAX);
    assert_eq!(total(&explained, "nReturned"), 10);
}

#[tokio::test]
async fn a_scan_that_skips_finds_the_entries_of_all_shards() {
    let node = feed(12, 1_500).await;
    let ids = [1_499, 1_200, 1_199, 767, 255, 254, 0];
    let filter = doc! { "at": { "$gte": 0 }, "_id": { "$in": ids.to_vec() } };
    let read =
        ReadSpec { hint: Some(query::read::Hint::Key(doc! { "at": -1, "_id": -1 })), ..matching(filter) };
    let found = node.find(FindCommand::new(things(), read.clone())).await.batch;
    assert!(found.iter().map(|found| found.to_document().get_i32("_id").expect("a number")).eq(ids));
    assert!(total(&explain(&node, of_read(read)).await, "totalKeysExamined") < 1_000);
}
