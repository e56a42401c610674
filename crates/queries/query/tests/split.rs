//! Pipelines that are split between shards and the router give the same result as the whole pipeline.

use bson::{Bson, Document, doc};
use document::filter::Filter;
use document::pipeline::{Pipeline, Row, Stage};
use document::sort::SortSpec;
use document::{DocBuf, Variables, validate};
use proptest::prelude::*;
use query::read::ReadSpec;
use query::tree::{Exchange, LogicalPlan, Merge, ShardStages};

use crate::support::{context, operators, results};

/// Numbers of all types that can be added in any order without rounding.
fn number() -> impl Strategy<Value = Bson> {
    prop_oneof![
        3 => (-3_i32..4).prop_map(Bson::Int32),
        1 => Just(Bson::Int32(i32::MAX)),
        1 => prop::sample::select(vec![i64::MAX, i64::MIN, 1 << 53, -5]).prop_map(Bson::Int64),
        2 => (-9_i32..9).prop_map(|quarters| Bson::Double(f64::from(quarters) / 4.0)),
        1 => prop::sample::select(vec![1e100, -1e100, f64::INFINITY, f64::NEG_INFINITY, f64::NAN])
            .prop_map(Bson::Double),
        1 => prop::sample::select(vec!["0.10", "-7", "1E+3", "NaN", "Infinity"])
            .prop_map(|text| Bson::Decimal128(text.parse().expect("a decimal"))),
    ]
}

fn value() -> impl Strategy<Value = Bson> {
    let scalar = || {
        prop_oneof![
            6 => number(),
            1 => prop::sample::select(vec![Bson::Null, Bson::Undefined, Bson::Boolean(true), Bson::MinKey]),
            1 => prop::sample::select(vec!["", "x", "y"]).prop_map(|text| Bson::String(text.to_owned())),
        ]
    };
    prop_oneof![
        6 => scalar(),
        1 => prop::collection::vec(scalar(), 0..3).prop_map(Bson::Array),
        1 => scalar().prop_map(|value| Bson::Document(doc! { "b": value })),
    ]
}

fn row() -> impl Strategy<Value = Document> {
    prop::collection::vec((prop::sample::select(vec!["a", "b", "c"]), value()), 0..4)
        .prop_map(|fields| fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn group() -> impl Strategy<Value = Document> {
    let id = prop::sample::select(vec![
        Bson::Null,
        Bson::String("$a".to_owned()),
        Bson::String("$b".to_owned()),
        Bson::Document(doc! { "a": "$a", "c": "$c" }),
    ]);
    let operator =
        prop::sample::select(vec!["$sum", "$avg", "$min", "$max", "$first", "$last", "$push", "$addToSet"]);
    let argument = prop::sample::select(vec!["$a", "$b", "$c", "$c.b"]);
    let field = (prop::sample::select(vec!["a", "b", "c"]), operator, argument).prop_map(
        |(name, operator, argument)| (name.to_owned(), Bson::Document(doc! { operator: argument })),
    );
    let other = prop::sample::select(vec![
        // No other stage reads this field, because the last digits of a deviation depend on the grouping.
        ("deviation", doc! { "$stdDevPop": "$b" }),
        ("deviation", doc! { "$stdDevSamp": "$a" }),
        ("all", doc! { "$mergeObjects": "$$ROOT" }),
        ("n", doc! { "$count": {} }),
        ("selected", doc! { "$firstN": { "n": 2, "input": "$a" } }),
        ("selected", doc! { "$lastN": { "n": 2, "input": "$b" } }),
        ("selected", doc! { "$minN": { "n": 2, "input": "$a" } }),
        ("selected", doc! { "$maxN": { "n": 2, "input": "$b" } }),
        ("selected", doc! { "$top": { "sortBy": { "a": 1 }, "output": "$b" } }),
        ("selected", doc! { "$bottomN": { "n": 2, "sortBy": { "b": -1 }, "output": "$$ROOT" } }),
        (
            "selected",
            doc! { "$percentile": { "p": [0.1, 0.5, 1.0], "input": "$a", "method": "approximate" } },
        ),
        ("selected", doc! { "$median": { "input": "$b", "method": "approximate" } }),
    ]);
    let other = other.prop_map(|(name, argument)| (name.to_owned(), Bson::Document(argument)));
    (id, prop::collection::vec(prop_oneof![3 => field, 1 => other], 0..4)).prop_map(|(id, fields)| {
        let mut group = doc! { "_id": id };
        group.extend(fields);
        doc! { "$group": group }
    })
}

fn stage() -> impl Strategy<Value = Document> {
    prop_oneof![
        3 => group(),
        3 => prop::sample::select(vec![
            doc! { "$match": { "a": { "$gte": 0 } } },
            doc! { "$match": { "b": { "$ne": 1 } } },
            doc! { "$project": { "a": 1, "c": "$b" } },
            doc! { "$addFields": { "c": { "$ifNull": ["$c", "$a"] } } },
            doc! { "$unset": "b" },
            doc! { "$unset": "_id" },
            doc! { "$unwind": "$a" },
            doc! { "$unwind": { "path": "$c", "preserveNullAndEmptyArrays": true } },
            doc! { "$replaceWith": { "a": "$b", "b": "$a" } },
            doc! { "$redact": { "$cond": [{ "$eq": ["$b", 1] }, "$$PRUNE", "$$DESCEND"] } },
        ]),
        2 => prop::sample::select(vec![
            doc! { "$sort": { "a": 1 } },
            doc! { "$sort": { "b": -1, "a": 1 } },
            doc! { "$count": "a" },
            doc! { "$sortByCount": "$b" },
            doc! { "$bucket": { "groupBy": "$a", "boundaries": [-1, 1, 3], "default": "other" } },
            doc! { "$bucketAuto": { "groupBy": "$b", "buckets": 2, "output": { "a": { "$push": "$c" } } } },
            doc! { "$fill": { "sortBy": { "a": 1 }, "output": { "b": { "method": "locf" } } } },
            doc! { "$setWindowFields": {
                "partitionBy": "$b",
                "sortBy": { "a": 1 },
                "output": { "c": { "$push": "$a", "window": { "documents": [-1, 1] } } },
            } },
        ]),
        1 => (1..8_i32).prop_map(|count| doc! { "$limit": count }),
        1 => (0..4_i32).prop_map(|count| doc! { "$skip": count }),
    ]
}

/// Encodes and decodes rows, as if they came from another node.
fn sent(rows: Vec<Document>) -> Vec<Row> {
    let sent = rows.into_iter().map(|row| {
        let bytes = DocBuf::encode(&row).expect("encodes").into_bytes();
        validate::validate(&bytes).expect("valid BSON");
        Row::Raw(DocBuf::from_validated(bytes))
    });
    sent.collect()
}

fn run_rows(stages: &[Stage], rows: Vec<Row>) -> base::Result<Vec<Document>> {
    results(operators(stages, rows), context())
}

/// The exchange and the router's stages. Without a read, the router has all stages.
fn planned(read: Option<Box<ReadSpec>>, pipeline: &[Document]) -> (Option<Exchange>, Vec<Stage>) {
    let (given, variables) = (Vec::from_iter(pipeline.iter().map(Bson::from)), Variables::default());
    let parsed = Pipeline::parse(&given, &variables).expect("a valid pipeline");
    let mut plan = LogicalPlan::new(read, &given, parsed, None).optimized(&variables).expect("plans");
    (plan.exchange.take(), plan.into_stages())
}

/// The rows that a shard sends, each with the sort key of its document if the router merges by that.
fn shard_rows(exchange: &Exchange, documents: &[Document]) -> base::Result<Vec<(Vec<u8>, Document)>> {
    let request = exchange.read.parse(context()).expect("a valid read");
    let part = ShardStages::parse(&exchange.stages, &Variables::default()).expect("a shard can run it");
    let mut read = vec![Stage::Match(Filter::clone(&request.filter))];
    read.extend(request.sort.as_deref().map(|spec| Stage::sort(SortSpec::clone(spec))));
    read.extend(request.limit.map(|limit| Stage::Limit(request.skip + limit)));
    let found = sent(run_rows(&read, sent(documents.to_vec()))?);
    if exchange.merge != Merge::Sorted {
        return Ok(run_rows(&part.stages, found)?.into_iter().map(|row| (Vec::new(), row)).collect());
    }
    let (sort, mut rows) = (request.sort.expect("the read has an order"), Vec::new());
    for document in found {
        let key = sort.key(document.as_doc()).expect("the shard has sorted it");
        rows.extend(run_rows(&part.stages, vec![document])?.into_iter().map(|row| (key.clone(), row)));
    }
    assert!(rows.is_sorted_by_key(|(key, _)| key), "every shard's rows are sorted");
    Ok(rows)
}

/// Runs the two parts of a pipeline. Of rows with equal keys, those of an earlier shard come first.
fn divided(pipeline: &[Document], shards: &[Vec<Document>]) -> base::Result<Vec<Document>> {
    let (exchange, router) = planned(Some(Box::default()), pipeline);
    let exchange = exchange.expect("the plan has a read");
    let parts = shards.iter().map(|documents| shard_rows(&exchange, documents));
    let mut rows = parts.collect::<base::Result<Vec<_>>>()?.concat();
    rows.sort_by(|(a, _), (b, _)| a.cmp(b));
    let (skip, limit) = (exchange.read.skip, exchange.read.limit.unwrap_or(u64::MAX));
    let merged = rows.into_iter().skip(skip as usize).take(limit as usize).map(|(_, row)| row);
    run_rows(&router, sent(merged.collect()))
}

/// Whether two documents are equal, except for the last digits of finite deviations, at any depth.
fn same(a: &Document, b: &Document) -> bool {
    let equal = |(name, a): (&String, &Bson), (other, b): (&String, &Bson)| {
        name == other && if name == "deviation" { close(a, b) } else { same_value(a, b) }
    };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal(a, b))
}

fn same_value(a: &Bson, b: &Bson) -> bool {
    match (a, b) {
        (Bson::Document(a), Bson::Document(b)) => same(a, b),
        (Bson::Array(a), Bson::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_value(a, b))
        }
        (a, b) => format!("{a:?}") == format!("{b:?}"),
    }
}

fn close(a: &Bson, b: &Bson) -> bool {
    match (a, b) {
        (Bson::Double(a), Bson::Double(b)) if a.is_finite() && b.is_finite() => {
            (a - b).abs() <= 1e-9 * a.abs().max(b.abs()).max(1.0)
        }
        (a, b) => same_value(a, b),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1500) })]

    /// The rows are in the order of the shards, so that results that depend on the order are the same, too.
    #[test]
    fn a_split_pipeline_gives_the_same_result_as_the_whole_pipeline(
        mut shards in prop::collection::vec(prop::collection::vec(row(), 0..8), 1..6),
        stages in prop::collection::vec(stage(), 0..6),
    ) {
        for (id, row) in (0..).zip(shards.iter_mut().flatten()) {
            *row = doc! { "_id": id }.into_iter().chain(row.clone()).collect();
        }
        // Like a collection, a facet has its rows in no defined order.
        let given = Vec::from_iter(stages.iter().map(Bson::from));
        let (_, plan) = LogicalPlan::of_facet(&given, false, &Variables::default())?;
        let whole = run_rows(&plan.into_stages(), sent(shards.concat()));
        let parts = divided(&stages, &shards);
        let (Ok(whole), Ok(parts)) = (&whole, &parts) else {
            prop_assert_eq!(whole.is_ok(), parts.is_ok());
            return Ok(());
        };
        let equal = whole.len() == parts.len() && whole.iter().zip(parts).all(|(a, b)| same(a, b));
        prop_assert!(equal, "{whole:?}\nin parts: {parts:?}");
    }

    /// Which rows are drawn is random, so only their number and their origin are defined.
    #[test]
    fn a_sample_of_several_shards_has_rows_of_theirs(
        shards in prop::collection::vec(0_i32..8, 1..6),
        size in 1_i32..12,
    ) {
        let rows_of = |shard: i32, count: i32| (0..count).map(|row| doc! { "_id": 10 * shard + row }).collect();
        let shards: Vec<Vec<Document>> = (0..).zip(shards).map(|(shard, count)| rows_of(shard, count)).collect();
        let drawn = divided(&[doc! { "$sample": { "size": size } }], &shards)?;
        let all = shards.concat();
        prop_assert_eq!(drawn.len(), all.len().min(size as usize));
        let different: std::collections::BTreeSet<String> = drawn.iter().map(Document::to_string).collect();
        prop_assert_eq!(different.len(), drawn.len());
        prop_assert!(drawn.iter().all(|row| all.contains(row)));
    }

    #[test]
    fn an_invalid_partial_row_causes_an_error_and_no_panic(row in row(), parts in prop::collection::vec(value(), 0..4)) {
        let group = doc! { "_id": "$a", "sum": { "$sum": "$b" }, "avg": { "$avg": "$b" }, "last": { "$last": "$b" } };
        let (_, router) = planned(Some(Box::default()), &[doc! { "$group": group }]);
        for row in [row.clone(), doc! { "_id": 1, "p": parts }, doc! { "p": [row] }] {
            prop_assert!(run_rows(&router, sent(vec![row])).is_err());
        }
    }
}

#[test]
fn of_equal_rows_the_earlier_one_stays_on_any_shards() {
    let last = doc! { "$bottomN": { "n": 2, "sortBy": { "v": 1 }, "output": "$_id" } };
    let pipeline = [doc! { "$group": { "_id": null, "ids": last } }];
    let rows: Vec<Document> = (0..4).map(|id| doc! { "_id": id, "v": id / 3 }).collect();
    for (first, second) in (0..4).map(|at| rows.split_at(at)) {
        let found = divided(&pipeline, &[first.to_vec(), second.to_vec()]).expect("runs");
        assert_eq!(found, [doc! { "_id": null, "ids": [0, 3] }]);
    }
}

#[test]
fn a_sum_over_shards_keeps_its_type_and_its_digits() {
    let pipeline = [doc! { "$group": { "_id": null, "n": { "$sum": "$n" } } }];
    let total_of = |shards: &[&[Bson]]| {
        let rows = |numbers: &&[Bson]| numbers.iter().map(|number| doc! { "n": number.clone() }).collect();
        let shards: Vec<Vec<Document>> = shards.iter().map(rows).collect();
        divided(&pipeline, &shards).expect("runs").pop().and_then(|mut group| group.remove("n"))
    };
    let total = |numbers: &[Bson]| total_of(&numbers.chunks(1).collect::<Vec<_>>());
    assert_eq!(total(&[0.1.into(), 0.2.into(), 0.3.into()]), Some(Bson::Double(0.6)));
    let (first, second) = ([0.1.into(), 0.2.into()], [0.3.into()]);
    assert_eq!(total_of(&[&first, &second]), Some(Bson::Double(0.6)));
    assert_eq!(total(&[i64::MAX.into(), i64::MAX.into(), (-i64::MAX).into()]), Some(Bson::Int64(i64::MAX)));
    assert_eq!(total(&[i32::MAX.into(), 1.into()]), Some(Bson::Int64(i64::from(i32::MAX) + 1)));
    let decimal = |text: &str| Bson::Decimal128(text.parse().expect("a decimal"));
    assert_eq!(total(&[decimal("0.10"), 1.into(), decimal("0.20")]), Some(decimal("1.30")));
}

#[test]
fn the_deviation_of_large_numbers_with_small_differences_is_precise_over_shards() {
    let group = doc! { "_id": null, "pop": { "$stdDevPop": "$n" }, "samp": { "$stdDevSamp": "$n" } };
    let pipeline = [doc! { "$group": group }];
    let shards: Vec<Vec<Document>> = (0..4)
        .map(|shard| (0..25).map(|n| doc! { "n": 1e9 + f64::from(shard * 25 + n) }).collect())
        .collect();
    let found = divided(&pipeline, &shards).expect("runs").pop().expect("a group");
    let close = |name: &str, expected: f64| (found.get_f64(name).expect("a double") - expected).abs() < 1e-6;
    // The variance of 0, 1, ..., n - 1 is (n * n - 1) / 12.
    assert!(
        close("pop", (9_999.0_f64 / 12.0).sqrt())
            && close("samp", (9_999.0_f64 / 12.0 * 100.0 / 99.0).sqrt())
    );
}

#[test]
fn merging_groups_above_the_memory_limit_fails_with_code_292() {
    let group = doc! { "_id": null, "all": { "$push": "$text" } };
    let (_, router) = planned(Some(Box::default()), &[doc! { "$group": group }]);
    assert!(matches!(router.as_slice(), [Stage::MergeGroups(_)]));
    let rows = (0..1_000).map(|_| Row::Tree(doc! { "_id": null, "p": [["x".repeat(1024 * 1024)]] }));
    let refused = results(operators(&router, rows), context()).err();
    assert_eq!(refused.map(|error| error.code.0), Some(292));
}

#[test]
fn a_stage_does_not_fail_for_rows_or_orders_that_the_result_does_not_need() {
    let run = |rows: &[Document], pipeline: &[Document]| {
        divided(pipeline, &[rows.to_vec()]).map_err(|error| error.message)
    };
    let rows = [doc! { "_id": 1 }, doc! { "_id": 2, "a": 1 }];
    let merging = doc! { "$replaceWith": { "$mergeObjects": ["$a"] } };
    assert_eq!(run(&rows, &[merging, doc! { "$limit": 1 }]), Ok(vec![doc! {}]));
    let converting = doc! { "$set": { "x": { "$toInt": { "$concat": ["x", "$a"] } } } };
    assert_eq!(run(&rows, &[converting, doc! { "$match": { "a": 5 } }]), Ok(Vec::new()));

    let rows = [doc! { "_id": 1 }, doc! { "_id": 2, "a": [1], "b": [1] }];
    let sorts = [doc! { "$sort": { "a": 1, "b": 1 } }, doc! { "$sort": { "_id": -1 } }];
    assert_eq!(run(&rows, &sorts), Ok(rows.iter().rev().cloned().collect()));
    assert_eq!(run(&rows, &sorts[..1]), Err("cannot sort with keys that are parallel arrays".to_owned()));
}
