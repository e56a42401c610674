//! Reads of documents that are never cached, which are those with "cold" in their `_id`.

use std::sync::Arc;

use bson::{Document, doc};
use document::DocRef;
use document::filter::Filter;
use query::execute::{Found, Progress, Slice};
use storage::misses;

use crate::shard::{Options, Shard, insert_op, ranked, request};

fn id(number: i32) -> String {
    format!("cold{}", number * 37 % 100)
}

fn document(number: i32) -> Document {
    doc! { "_id": id(number), "n": number, "odd": number % 2 }
}

#[test]
fn a_scan_waits_once_for_many_documents() {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "n": 1 }, false).expect("built");
    shard.write(request((0..100).map(|number| insert_op(&document(number))).collect()));
    let tenths = Vec::from_iter((0..10).rev().map(|number| 10 * number));
    for (filter, limit, expected, waits_max) in [
        (doc! { "n": { "$lt": 50 } }, Some(10), Vec::from_iter((40..50).rev()), 2),
        (doc! { "n": { "$lt": 66 } }, None, Vec::from_iter((0..66).rev()), 4),
        (doc! { "n": { "$lt": 50 }, "odd": 1 }, Some(10), Vec::from_iter((30..50).rev().step_by(2)), 4),
        (doc! { "n": { "$in": &tenths } }, None, tenths.clone(), 2),
        (doc! { "_id": { "$in": Vec::from_iter(tenths.iter().copied().map(id)) } }, None, tenths.clone(), 3),
    ] {
        let hint = Some(
            if filter.contains_key("n") {
                doc! { "n": 1 }
            } else {
                doc! { "_id": 1 }
            }
            .into(),
        );
        let options = Options { sort: Some(doc! { "n": -1 }), limit, hint, ..Options::default() };
        let parsed = Arc::new(Filter::parse(DocRef::Tree(&filter), &options.variables()).expect("valid"));
        let mut read =
            shard.start(shard.plan(&parsed, &options).expect("planned"), parsed, &options, ranked());
        let (before, mut found) = (misses::waits(), Vec::new());
        let mut take = |row: Found<'_>| {
            found.push(row.document.to_document());
            Ok(())
        };
        while read.pull(&Slice::DEFAULT, &mut take).expect("runs") != Progress::Done {}
        assert_eq!(found, Vec::from_iter(expected.into_iter().map(document)), "{filter}");
        let waits = misses::waits() - before;
        assert!((1..=waits_max).contains(&waits), "{filter}: {waits} waits");
    }
}
