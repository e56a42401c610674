//! Sparse, partial, hashed and wildcard indexes: for random documents and filters, the planner uses only those that have
//! every matching document. Expired documents are those that a TTL index selects.

use std::sync::Arc;

use bson::{Bson, DateTime, Document, bson, doc};
use catalog::IndexOptions;
use document::filter::Filter;
use document::{DocRef, Variables};
use proptest::prelude::*;
use query::execute::{expired, expiry_filter};
use query::plan::{Access, Plan};

use crate::properties::{can_sort, document, filter, key_pattern, numbered};
use crate::shard::{Options, Shard, describe, index_options, insert_op, request};

/// Filters that a partial index can have.
fn partial_filter() -> impl Strategy<Value = Document> {
    let path = || prop::sample::select(vec!["a", "a.b", "a.0", "d", "_id"]);
    let value = || {
        prop_oneof![
            4 => (0..6).prop_map(Bson::Int32),
            1 => Just(Bson::Null),
            1 => Just(Bson::String("a".to_owned())),
            1 => Just(Bson::Array(vec![Bson::Int32(1)])),
        ]
    };
    let condition = move || {
        let operators = prop_oneof![
            3 => (prop::sample::select(vec!["$eq", "$gt", "$gte", "$lt", "$lte"]), value())
                .prop_map(|(operator, value)| doc! { operator: value }),
            2 => Just(doc! { "$exists": true }),
            1 => prop::collection::vec(value(), 1..3).prop_map(|values| doc! { "$in": values }),
            1 => Just(doc! { "$type": "number" }),
        ];
        (path(), operators).prop_map(|(path, operators)| doc! { path: operators })
    };
    prop_oneof![
        4 => condition(),
        1 => prop::collection::vec(condition(), 1..3).prop_map(|all| doc! { "$and": all }),
        1 => prop::collection::vec(condition(), 1..3).prop_map(|any| doc! { "$or": any }),
    ]
}

/// A key and options that leave out some documents.
fn index() -> impl Strategy<Value = (Document, Document)> {
    let hashed = prop::sample::select(vec!["a", "a.b", "d"]).prop_map(|path| doc! { path: "hashed" });
    let wildcard = prop::sample::select(vec![
        (doc! { "$**": 1 }, doc! {}),
        (doc! { "a.$**": -1 }, doc! {}),
        (doc! { "$**": 1 }, doc! { "wildcardProjection": { "a.b": 0 } }),
        (doc! { "d": 1, "$**": 1 }, doc! { "wildcardProjection": { "d": 0 } }),
    ]);
    prop_oneof![
        3 => key_pattern().prop_map(|key| (key, doc! { "sparse": true })),
        4 => (key_pattern(), partial_filter())
            .prop_map(|(key, filter)| (key, doc! { "partialFilterExpression": filter })),
        1 => hashed.prop_map(|key| (key, doc! {})),
        3 => wildcard,
    ]
}

fn ids(documents: &[Document]) -> Vec<i32> {
    let mut ids: Vec<i32> =
        documents.iter().map(|document| document.get_i32("_id").expect("an int")).collect();
    ids.sort_unstable();
    ids
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(600) })]

    #[test]
    fn an_index_that_the_planner_may_use_has_every_matching_document(
        documents in prop::collection::vec(document(), 0..25),
        (key, options) in index(),
        filter in filter(),
        sort in prop::option::of(key_pattern()),
    ) {
        let mut shard = Shard::new();
        let options = index_options(&options).expect("valid");
        shard.build_index(&key, options).expect("an empty shard takes any index");
        for document in numbered(&documents) {
            shard.write(request(vec![insert_op(&document)]));
        }
        let report = shard.validate();
        prop_assert!(report.is_valid(), "{:?}", report.errors);
        let Ok(parsed) = Filter::parse(DocRef::Tree(&filter), &Variables::default()) else { return Ok(()) };
        let parsed = Arc::new(parsed);
        let natural = Options { hint: Some(Bson::Document(doc! { "$natural": 1 })), ..Options::default() };
        let expected = shard.find(&filter, &natural).expect("scans");
        let sort = sort.filter(|sort| can_sort(&expected, sort));
        let expected = ids(&expected);
        let name = shard.state().indexes[0].spec.name.clone();
        let hinted = Options { hint: Some(Bson::String(name)), ..Options::default() };
        // A hint restricts a read to the documents of a partial index. If none of those can match, the plan shows no gap.
        let is_partial = shard.state().indexes[0].spec.options.partial_filter.is_some();
        let misses_none = |plan: Plan| match plan.access {
            Access::Index(access) => access.gap.is_none(),
            Access::Nothing => !is_partial,
            _ => true,
        };
        let hint = hinted.hint.clone().filter(|_| shard.plan(&parsed, &hinted).is_ok_and(misses_none));
        for hint in [None, hint] {
            let options = Options { sort: sort.clone(), hint, ..Options::default() };
            let plan = shard.plan(&parsed, &options).expect("plans");
            let found = ids(&shard.find(&filter, &options).expect("runs"));
            prop_assert_eq!(&found, &expected, "{}", describe(&plan));
            let unsorted = Options { sort: None, ..options };
            let plan = shard.plan(&parsed, &unsorted).expect("plans");
            let counted = shard.count(plan, Arc::clone(&parsed), &unsorted);
            prop_assert_eq!(counted, expected.len() as u64);
        }
    }
}

#[test]
fn a_ttl_index_selects_documents_by_their_earliest_date() {
    let date = |ms: i64| Bson::DateTime(DateTime::from_millis(ms));
    let mut shard = Shard::new();
    let options = doc! { "expireAfterSeconds": 0, "partialFilterExpression": { "kept": { "$lt": 1 } } };
    let options: IndexOptions = index_options(&options).expect("valid");
    shard.build_index(&doc! { "at": -1 }, options).expect("an empty shard takes any index");
    let documents = [
        doc! { "_id": 1, "at": date(10), "kept": 0 },
        doc! { "_id": 2, "at": date(11), "kept": 0 },
        doc! { "_id": 3, "at": [date(30), date(5)], "kept": 0 },
        doc! { "_id": 4, "at": 5, "kept": 0 },
        doc! { "_id": 5, "kept": 0 },
        doc! { "_id": 6, "at": date(-1), "kept": 0 },
        doc! { "_id": 7, "at": date(1), "kept": 1 },
    ];
    shard.write(request(documents.iter().map(insert_op).collect()));
    let index = shard.state().indexes[0].clone();
    let keys = expired(shard.view().as_ref(), &index, 10, 100).expect("readable");
    assert_eq!(keys.len(), 3);
    assert_eq!(expired(shard.view().as_ref(), &index, 10, 2).expect("readable").len(), 2);
    let filter = expiry_filter(&index, 10);
    let context = crate::support::context();
    let matches = |document: &&Document| filter.matches(DocRef::Tree(document), &context).expect("matches");
    assert_eq!(ids(&documents.iter().filter(matches).cloned().collect::<Vec<_>>()), [1, 3, 6]);
}

/// Random cases seldom have a number that is both a position and the name of a field, so this tries all combinations.
#[test]
fn an_index_on_positions_finds_what_a_scan_finds() {
    let elements = [
        bson!(2),
        bson!([2]),
        bson!({ "b": 2 }),
        bson!({ "0": 2 }),
        bson!({ "1": 2, "b": 3 }),
        bson!({ "0": { "b": 2 } }),
        bson!({ "0": [2, 3] }),
    ];
    let pairs = elements.iter().flat_map(|first| elements.iter().map(move |second| vec![first, second]));
    let arrays = elements.iter().map(|only| vec![only]).chain(pairs);
    let documents = numbered(&arrays.map(|array| doc! { "a": array }).collect::<Vec<_>>());
    let paths = ["a", "a.0", "a.1", "a.b", "a.0.b"];
    let keys = paths.iter().flat_map(|first| paths.map(|second| (*first, second)));
    for (first, second) in keys {
        let (mut shard, key) = (Shard::new(), doc! { first: 1, second: 1 });
        shard.build_index(&key, IndexOptions::default()).expect("an empty shard takes any index");
        for document in &documents {
            shard.write(request(vec![insert_op(document)]));
        }
        for value in [bson!(2), bson!(null), bson!([2]), bson!({ "$ne": 2 }), bson!({ "$exists": false })] {
            for filter in [doc! { first: &value }, doc! { second: &value }, doc! { first: 2, second: &value }]
            {
                let find = |hint: Document| {
                    ids(&shard
                        .find(&filter, &Options { hint: Some(hint.into()), ..Options::default() })
                        .expect("runs"))
                };
                assert_eq!(find(key.clone()), find(doc! { "$natural": 1 }), "index {key}, filter {filter}");
            }
        }
    }
}
