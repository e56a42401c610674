//! Scripts for pipelines. `documents` sets the input, and `let` defines a variable. `run` prints the resulting rows,
//! and `parse` the names of the stages that a pipeline stands for.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::limits;
use bson::{Bson, Document, doc};
use document::pipeline::{Pipeline, RouterStage, Row, Stage, stage_names};
use document::{Collation, DocBuf, DocRef, Variables};
use proptest::prelude::*;

use crate::support::{self, any, context, operators, parse, results, show};

#[test]
fn pipelines_pass_their_scripts() {
    support::run_scripts("pipeline", || {
        let mut documents: Vec<Document> = Vec::new();
        let mut variables = Variables::default();
        move |name: &str, arguments: &[&str]| match (name, arguments) {
            ("documents", texts) => {
                documents = texts.iter().map(|text| support::tree(text)).collect();
                Ok(String::new())
            }
            ("let", [name, text]) => {
                variables.insert(*name, parse(text)?);
                Ok(String::new())
            }
            ("run", [text]) => {
                let pipeline = with_bounded_sorts(Pipeline::parse(&stages(text)?, &variables)?);
                let rows = run(&pipeline.stages, &documents)?;
                let shown: Vec<_> = rows.into_iter().map(|row| show(&Bson::Document(row))).collect();
                Ok(shown.join("\n"))
            }
            ("parse", [text]) => {
                let pipeline = Pipeline::parse(&stages(text)?, &variables)?;
                Ok(Vec::from_iter(pipeline.stages.iter().map(Stage::name)).join(", "))
            }
            _ => Err(format!("unknown command {name}").into()),
        }
    });
}

fn stages(text: &str) -> Result<Vec<Bson>, Box<dyn Error>> {
    match parse(text)? {
        Bson::Array(stages) => Ok(stages),
        _ => Err("a pipeline is an array".into()),
    }
}

/// Lets each sort keep only the rows that the `$skip`s and the `$limit` after it need, as a planner does.
fn with_bounded_sorts(mut pipeline: Pipeline) -> Pipeline {
    let mut needed: Option<u64> = None;
    for stage in pipeline.stages.iter_mut().rev() {
        match stage {
            Stage::Limit(count) => needed = Some(*count),
            Stage::Skip(count) => needed = needed.map(|rows| rows.saturating_add(*count)),
            Stage::Sort { limit, .. } => *limit = needed.take(),
            _ => needed = None,
        }
    }
    pipeline
}

/// Runs the stages on raw documents, and checks that trees give the same result.
fn run(stages: &[Stage], documents: &[Document]) -> base::Result<Vec<Document>> {
    let raw =
        documents.iter().map(|document| DocBuf::encode(document).map(Row::Raw)).collect::<Result<_, _>>()?;
    let of_raw = run_rows(stages, raw);
    let of_trees = run_rows(stages, documents.iter().cloned().map(Row::Tree).collect());
    assert_eq!(format!("{of_raw:?}"), format!("{of_trees:?}"));
    of_raw
}

pub(crate) fn run_rows(stages: &[Stage], rows: Vec<Row>) -> base::Result<Vec<Document>> {
    results(operators(stages, rows), context())
}

/// A stage, usually with a valid argument.
fn any_stage() -> impl Strategy<Value = Document> {
    let names: Vec<&'static str> = stage_names().collect();
    let argument = prop_oneof![
        any::value(),
        any::document().prop_map(Bson::Document),
        (0..3_i32).prop_map(Bson::Int32),
        Just(Bson::String("$a".into())),
        Just(Bson::String("a".into())),
        Just(Bson::Document(doc! { "_id": "$a", "n": { "$sum": "$b" }, "all": { "$push": "$$ROOT" } })),
        Just(Bson::Document(doc! { "a": 1, "b": -1 })),
        Just(Bson::Document(
            doc! { "path": "$a", "includeArrayIndex": "b.i", "preserveNullAndEmptyArrays": true }
        )),
        Just(Bson::Document(doc! { "newRoot": { "$ifNull": ["$a", "$$ROOT"] } })),
    ];
    (proptest::sample::select(names), argument).prop_map(|(name, argument)| {
        let mut stage = Document::new();
        stage.insert(name, argument);
        stage
    })
}

pub(crate) fn parsed(stages: Vec<Document>) -> Pipeline {
    let stages: Vec<Bson> = stages.into_iter().map(Bson::Document).collect();
    with_bounded_sorts(Pipeline::parse(&stages, &Variables::default()).expect("a valid pipeline"))
}

/// Rows of a megabyte.
fn large_rows(count: i32) -> impl Iterator<Item = Row> + Send {
    (0..count).map(|id| Row::Tree(doc! { "_id": id, "text": "x".repeat(1024 * 1024) }))
}

/// Adds large rows until a stage fails. Returns the number of rows that it accepted.
fn rows_until_refused(stages: &[Stage]) -> (usize, base::Error) {
    let (mut root, mut cx) = (operators(stages, large_rows(1_000)), context());
    // Each of these rows fills a batch.
    (0..1_000)
        .find_map(|count| Some((count, root.next_now(&mut cx, 1).err()?)))
        .expect("the limit is enforced")
}

#[test]
fn a_sort_above_its_memory_limit_fails_with_code_292() {
    let (rows, error) = rows_until_refused(&parsed(vec![doc! { "$sort": { "_id": 1 } }]).stages);
    assert_eq!(error.code.0, 292);
    assert!(error.message.contains("Sort exceeded memory limit of 104857600 bytes"), "{error}");
    assert!(rows <= limits::SORT_MEMORY_BYTES_MAX / (1024 * 1024));
}

#[test]
fn a_group_above_its_memory_limit_fails_with_code_292() {
    let group = doc! { "$group": { "_id": null, "all": { "$push": "$text" } } };
    let whole = parsed(vec![group]).stages;
    let (partial, _) = whole[0].halves().expect("shards share a group");
    for stages in [whole, vec![partial]] {
        let (_, error) = rows_until_refused(&stages);
        assert_eq!(error.code.0, 292);
        assert!(error.message.contains("Exceeded memory limit for $group"), "{error}");
    }
}

#[test]
fn a_sort_followed_by_a_limit_holds_only_that_many_rows() {
    let pipeline = parsed(vec![doc! { "$sort": { "_id": -1 } }, doc! { "$limit": 3 }]);
    let out = results(operators(&pipeline.stages, large_rows(300)), context()).expect("they fit");
    let ids: Vec<_> = out.iter().map(|row| row.get_i32("_id").expect("an id")).collect();
    assert_eq!(ids, [299, 298, 297]);
}

#[test]
fn a_limit_ends_the_input_unless_it_follows_a_blocking_stage() {
    let run = |first: Document| {
        let made = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&made);
        let rows = large_rows(10).inspect(move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
        let pipeline = parsed(vec![first, doc! { "$limit": 2 }, doc! { "$count": "n" }]);
        assert_eq!(results(operators(&pipeline.stages, rows), context()), Ok(vec![doc! { "n": 2 }]));
        made.load(Ordering::Relaxed)
    };
    assert_eq!(run(doc! { "$match": {} }), 3, "the leaf looks one row ahead");
    assert_eq!(run(doc! { "$sort": { "_id": 1 } }), 10);
}

#[test]
fn a_lookup_finds_equal_values_and_array_elements_and_matches_missing_fields_with_null() {
    let lookup = doc! { "from": "other", "localField": "a.b", "foreignField": "f", "as": "x.found" };
    let pipeline = parsed(vec![doc! { "$lookup": lookup }]);
    let [Stage::Router(RouterStage::Lookup(lookup))] = pipeline.stages.as_slice() else {
        panic!("one lookup: {:?}", pipeline.stages);
    };
    let others = [doc! { "f": 1 }, doc! { "f": [2, 3] }, doc! { "f": null }, doc! { "g": 1 }];
    let found = |row: &Document| -> Vec<usize> {
        let filter = lookup.fields.as_ref().expect("fields").filter(DocRef::Tree(row), Collation::simple());
        let matches = |other: &Document| filter.matches(DocRef::Tree(other), &context()).expect("matches");
        (0..).zip(&others).filter(|(_, other)| matches(other)).map(|(index, _)| index).collect()
    };
    assert_eq!(found(&doc! { "a": { "b": 1.0 } }), [0]);
    assert_eq!(found(&doc! { "a": { "b": [1, 3] } }), [0, 1]);
    assert_eq!(found(&doc! { "a": [{ "b": 1 }, { "b": 2 }] }), [0, 1]);
    assert_eq!(found(&doc! {}), [2, 3]);
    let mut row = doc! { "_id": 1, "x": 5 };
    lookup.attach(&mut row, vec![doc! { "f": 1 }]);
    assert_eq!(row, doc! { "_id": 1, "x": { "found": [{ "f": 1 }] } });
}

#[test]
fn an_unwind_stops_at_a_following_limit() {
    let pipeline = parsed(vec![doc! { "$unwind": "$a" }, doc! { "$limit": 2 }]);
    let text = "x".repeat(8 * 1024 * 1024);
    let row = doc! { "a": (0..100_000).collect::<Vec<i32>>(), "text": text };
    let rows = run_rows(&pipeline.stages, vec![Row::Tree(row)]).expect("runs");
    assert_eq!(rows.len(), 2);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    #[test]
    fn a_limited_sort_returns_the_first_rows_of_the_full_sort(
        values in proptest::collection::vec((0..6_i32, 0..4_i32), 0..40),
        limit in 1..12_i64,
        skip in 0..4_i64,
    ) {
        let rows: Vec<_> = (0_i32..)
            .zip(values)
            .map(|(id, (a, b))| doc! { "_id": id, "a": a, "b": b })
            .collect();
        let sort = doc! { "$sort": { "a": 1, "b": -1 } };
        let whole = run(&parsed(vec![sort.clone()]).stages, &rows).expect("sorts");
        let stages = vec![sort, doc! { "$skip": skip }, doc! { "$limit": limit }];
        let first = run(&parsed(stages).stages, &rows).expect("sorts");
        let expected: Vec<_> = whole
            .into_iter()
            .skip(usize::try_from(skip).expect("small"))
            .take(usize::try_from(limit).expect("small"))
            .collect();
        prop_assert_eq!(first, expected);
    }

    #[test]
    fn no_pipeline_panics_and_trees_agree_with_bytes(
        stages in proptest::collection::vec(any_stage(), 1..4),
        documents in proptest::collection::vec(any::document(), 0..4),
    ) {
        let stages: Vec<Bson> = stages.into_iter().map(Bson::Document).collect();
        let pipeline = Pipeline::parse(&stages, &Variables::default()).unwrap_or_default();
        if !pipeline.stages.iter().any(|stage| matches!(stage, Stage::Router(_))) {
            let raw = documents.iter().map(|document| DocBuf::encode(document).map(Row::Raw));
            let of_raw = run_rows(&pipeline.stages, raw.collect::<Result<_, _>>()?);
            let of_trees = run_rows(&pipeline.stages, documents.into_iter().map(Row::Tree).collect());
            prop_assert_eq!(of_raw.map(|rows| rows.len()), of_trees.map(|rows| rows.len()));
        }
    }

    #[test]
    fn the_sums_of_the_groups_add_up_to_the_sum_of_the_rows(values in proptest::collection::vec((0..6_i32, -100..100_i32), 0..40)) {
        let rows: Vec<_> = values.iter().map(|(key, number)| doc! { "key": key, "n": number }).collect();
        let group = doc! { "$group": { "_id": "$key", "sum": { "$sum": "$n" }, "count": { "$count": {} } } };
        let groups = run(&parsed(vec![group]).stages, &rows).expect("groups");
        let total = |field: &str| groups.iter().map(|group| group.get_i32(field).expect("an int")).sum::<i32>();
        prop_assert_eq!(total("sum"), values.iter().map(|(_, number)| number).sum::<i32>());
        prop_assert_eq!(total("count"), i32::try_from(values.len()).expect("small"));
    }
}
