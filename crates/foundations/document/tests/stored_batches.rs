//! Batches of stored columns give the results and the errors of the row evaluator, and assemble few rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bson::{Bson, DateTime, Document, bson, doc};
use document::batch::Batch;
use document::filter::{Filter, Summary};
use document::path::{Leaf, Need, Part, Path, walk};
use document::pipeline::{Pipeline, Stage, needed_paths};
use document::{DocBuf, DocRef, Random, Value, Variables, order};

use crate::batches::{run, run_batches, stored};
use crate::support::block::Block;
use crate::support::context;
use crate::support::generator::Generator;
use crate::support::seed::seed;

fn generators(cases: usize) -> impl Iterator<Item = Generator> {
    let seeds = Random::new(seed());
    (0..cases).map(move |_| Generator::new(seeds.next_u64()))
}

fn block(documents: &[Document], is_whole: &dyn Fn() -> bool) -> Arc<Block> {
    Block::of(
        &documents.iter().map(|document| DocBuf::encode(document).expect("encodes")).collect::<Vec<_>>(),
        is_whole,
    )
}

/// The documents as a selection of a block.
fn batch(generator: &Generator, documents: &[Document]) -> Batch {
    let (mut all, rarity, dead) = (
        documents.to_vec(),
        generator.pick(&[1, 8, usize::MAX, usize::MAX]),
        generator.pick(&[0, documents.len() / 2]),
    );
    all.insert(dead, generator.document());
    Batch::of_stored(
        block(&all, &|| generator.below(rarity) == 0),
        (0..all.len() as u32).filter(|row| *row as usize != dead),
    )
}

/// The stages, in which a sort knows the limit after it.
fn parse(given: &[Bson], variables: &Variables) -> Option<Vec<Stage>> {
    let mut stages = Pipeline::parse(given, variables).ok()?.stages;
    for position in 0..stages.len() {
        if let [Stage::Sort { limit, .. }, Stage::Limit(count), ..] = &mut stages[position..] {
            *limit = Some(*count);
        }
    }
    Some(stages)
}

fn prune(value: &Bson, paths: &[(&[Part], Need)]) -> Bson {
    let field = |(name, value): (&String, &Bson)| {
        let below = paths.iter().filter(|(path, _)| path.first().is_some_and(|first| first.name == *name));
        let below: Vec<_> = below.map(|(path, need)| (&path[1..], *need)).collect();
        (!below.is_empty()).then(|| (name.clone(), prune(value, &below)))
    };
    match value {
        _ if paths.contains(&(&[], Need::Whole)) => value.clone(),
        Bson::Document(document) => Bson::Document(document.iter().filter_map(field).collect()),
        Bson::Array(elements) => elements.iter().map(|element| prune(element, paths)).collect(),
        _ => value.clone(),
    }
}

/// As text, because NaN differs from itself, and the order of fields matters.
#[track_caller]
fn assert_same(
    actual: &(Vec<Document>, Option<base::Error>),
    expected: &(Vec<Document>, Option<base::Error>),
    given: &[Bson],
) {
    let given = Bson::from(given.to_vec());
    for (actual, expected) in actual.0.iter().zip(&expected.0) {
        assert_eq!(format!("{actual:?}"), format!("{expected:?}"), "{given}");
    }
    // The error of `$replaceRoot` shows its input, which has only the needed fields.
    let shown =
        |error: &base::Error| (error.code, error.message.split("Input document").next().map(str::to_owned));
    assert_eq!(
        (actual.0.len(), actual.1.as_ref().map(shown)),
        (expected.0.len(), expected.1.as_ref().map(shown)),
        "{given}"
    );
}

/// The documents with only the paths that the stages need. `None` if they need all.
fn with_needed_paths(
    documents: &[Document],
    stages: &[Stage],
    variables: &Variables,
) -> Option<Vec<Document>> {
    let paths = needed_paths(&Filter::everything(), None, None, stages, variables)?;
    let paths: Vec<_> = paths.iter().map(|(path, need)| (path.parts(), need)).collect();
    documents.iter().map(|document| prune(&document.into(), &paths).as_document().cloned()).collect()
}

#[test]
fn a_replaced_field_is_needed_for_its_place() {
    let given = [bson!({ "$set": { "a": 7 } }), bson!({ "$project": { "b": 1, "a": 1 } })];
    let stages = parse(&given, &Variables::default()).expect("valid");
    let needed =
        with_needed_paths(&[doc! { "a": { "x": 1 }, "b": 2, "c": 3 }], &stages, &Variables::default());
    assert_eq!(needed, Some(vec![doc! { "a": {}, "b": 2 }]));
}

#[test]
fn an_error_does_not_show_an_array_without_its_unneeded_fields() {
    let given = [bson!({ "$replaceWith": "$in" }), bson!({ "$project": { "b": 1 } })];
    let stages = parse(&given, &Variables::default()).expect("valid");
    let whole = vec![doc! { "in": [{ "a": 2 }] }];
    let needed = with_needed_paths(&whole, &stages, &Variables::default()).expect("pruned");
    assert_ne!(needed, whole);
    let [actual, expected] =
        [needed, whole].map(|documents| run(&stages, &stored(documents), true, &context()));
    assert!(expected.1.is_some());
    assert_same(&actual, &expected, &given);
}

#[test]
fn columns_of_the_needed_paths_give_the_rows_and_the_errors_of_the_row_evaluator() {
    const CASES: usize = 800;
    let (mut answered, mut failed, mut pruned) = (0, 0, 0);
    for generator in generators(CASES) {
        let given = Vec::from_iter((0..=generator.below(3)).flat_map(|_| generator.stages()));
        let variables = generator.variables();
        let Some(stages) = parse(&given, &variables) else { continue };
        // Long runs and small dictionaries have loops of their own.
        let repeats = if generator.below(20) == 0 { 20 } else { 1 };
        let mut documents = Vec::from_iter((0..36).flat_map(|_| vec![generator.document(); repeats]));
        let cx = context().with_variables(variables.clone());
        let expected = run(&stages, &stored(documents.clone()), true, &cx);
        if let Some(needed) = with_needed_paths(&documents, &stages, &variables) {
            documents = needed;
            pruned += 1;
        }
        let batches = documents
            .chunks(repeats * generator.pick(&[17, 33]))
            .map(|documents| batch(&generator, documents));
        assert_same(&run_batches(&stages, batches.collect(), false, &cx), &expected, &given);
        answered += usize::from(!expected.0.is_empty());
        failed += usize::from(expected.1.is_some());
    }
    assert!(
        answered > CASES / 3 && failed > CASES / 50 && pruned > CASES / 5,
        "{answered} have rows, {failed} fail, {pruned} are pruned"
    );
}

#[test]
fn dates_near_the_changes_of_clocks_and_years_have_the_results_of_rows() {
    // The epoch, the start and the end of summer time in Paris, and a new year.
    const CHANGES_S: [i64; 4] = [0, 1_774_746_000, 1_792_890_000, 1_798_761_600];
    for generator in generators(800) {
        let given = [bson!({ "$set": { "b": generator.of_date("$a".into()) } })];
        let Some(stages) = parse(&given, &Variables::default()) else { continue };
        let change = 1_000 * generator.pick(&CHANGES_S);
        let step = generator.pick(&[1, 900_000, 30_000_000, 999_999_999]);
        let documents =
            Vec::from_iter((-6..6).map(|steps| doc! { "a": DateTime::from_millis(change + steps * step) }));
        let batch = Batch::of_stored(block(&documents, &|| false), 0..12);
        let expected = run(&stages, &stored(documents), true, &context());
        assert_same(&run_batches(&stages, vec![batch], false, &context()), &expected, &given);
    }
}

#[test]
fn packed_groups_merge_like_partial_rows() {
    for generator in generators(400) {
        let (given, variables) = ([generator.group()], generator.variables());
        let Some((Stage::PartialGroup(mut group), merging)) =
            parse(&given, &variables).and_then(|stages| stages[0].halves())
        else {
            continue;
        };
        let (documents, cx) =
            (Vec::from_iter((0..48).map(|_| generator.document())), context().with_variables(variables));
        let [expected, actual] = [false, true].map(|packs| {
            let partials = documents.chunks(16).flat_map(|documents| {
                group.packs_states = packs && generator.below(6) > 0;
                run(&[Stage::PartialGroup(group.clone())], &stored(documents.to_vec()), false, &cx).0
            });
            run(&merging, &stored(partials), false, &cx)
        });
        assert_same(&actual, &expected, &given);
    }
}

#[test]
fn a_packed_row_with_a_wrong_column_is_refused() {
    let given = [
        bson!({ "$group": { "_id": "$a", "sum": { "$sum": "$b" }, "set": { "$addToSet": "$a" }, "all": { "$push": "$b" } } }),
    ];
    let halves = parse(&given, &Variables::default()).and_then(|stages| stages[0].halves());
    let Some((Stage::PartialGroup(mut group), merging)) = halves else { panic!("a group has halves") };
    group.packs_states = true;
    let rows = stored([doc! { "a": "x", "b": 1 }, doc! { "a": "y", "b": 2.5 }]);
    let packed = run(&[Stage::PartialGroup(group)], &rows, false, &context()).0.remove(0);
    assert_eq!(run(&merging, &stored([packed.clone()]), false, &context()).0.len(), 2);
    let faults: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.truncate(9),
        |bytes| bytes.push(0),
        |bytes| bytes[4] = 0x14,
        |bytes| *bytes = vec![0; 4],
    ];
    for (field, column) in [(0, 1), (0, 4), (1, 1), (1, 2), (2, 1)] {
        for fault in faults {
            let mut row = packed.clone();
            let columns = row.get_array_mut("s").expect("states")[field].as_array_mut().expect("columns");
            let Bson::Binary(binary) = &mut columns[column] else { panic!("a column is binary") };
            fault(&mut binary.bytes);
            assert!(run(&merging, &stored([row]), false, &context()).1.is_some(), "{field} {column}");
        }
    }
}

/// A window over all rows has the general state of each accumulator.
#[test]
fn flat_states_have_the_results_of_general_ones() {
    for generator in generators(400) {
        let (name, path) = (
            generator.pick(&["$sum", "$avg", "$min", "$max", "$addToSet"]),
            format!("${}", generator.path().0),
        );
        let (documents, variables) =
            (Vec::from_iter((0..40).map(|_| generator.document())), generator.variables());
        let group = [bson!({ "$group": { "_id": null, "a": { name: &path } } }), bson!({ "$unset": "_id" })];
        let window = [
            bson!({ "$setWindowFields": { "output": { "a": { name: &path } } } }),
            bson!({ "$project": { "a": 1 } }),
            bson!({ "$limit": 1 }),
        ];
        let [actual, expected] = [&group[..], &window].map(|given| {
            let batches = documents.chunks(17).map(|documents| batch(&generator, documents)).collect();
            run_batches(
                &parse(given, &variables).expect("valid"),
                batches,
                false,
                &context().with_variables(variables.clone()),
            )
        });
        assert_same(&actual, &expected, &group);
    }
}

/// The values that a filter tests at a path.
fn values_at<'a>(documents: &'a [Document], path: &[Part]) -> Vec<Option<Value<'a>>> {
    let mut values = Vec::new();
    for document in documents {
        let _ = walk(DocRef::Tree(document), path, Leaf::Traverse, None, &mut |value, _| {
            values.push(value);
            std::ops::ControlFlow::Continue(())
        });
    }
    values
}

#[test]
fn a_summary_decides_as_each_row_does() {
    let mut decided = [0, 0];
    for generator in generators(3_000) {
        let (given, variables) = (generator.filter(1), generator.variables());
        let Ok(filter) = Filter::parse(DocRef::Tree(&given), &variables) else { continue };
        let (documents, cx) =
            ([generator.document(), generator.document()], context().with_variables(variables));
        let verdict = filter.decide(&|path| {
            let values = values_at(&documents, path.parts());
            let present = || {
                values
                    .iter()
                    .flatten()
                    .copied()
                    .filter(|value| !matches!(value, Value::Null | Value::Array(_)))
            };
            let mut along =
                (1..=path.parts().len()).flat_map(|parts| values_at(&documents, &path.parts()[..parts]));
            Some(Summary {
                bounds: present().min_by(order::compare).zip(present().max_by(order::compare)),
                has_nulls: values.iter().any(|value| matches!(value, None | Some(Value::Null))),
                has_arrays: along.any(|value| matches!(value, Some(Value::Array(_)))),
            })
        });
        if let Some(verdict) = verdict {
            documents.iter().for_each(|document| {
                assert_eq!(filter.matches(DocRef::Tree(document), &cx), Ok(verdict), "{given} {document}")
            });
            decided[usize::from(verdict)] += 1;
        }
    }
    assert!(decided.iter().all(|count| *count > 50), "{decided:?}");
}

#[test]
fn the_rows_for_distinct_have_all_values() {
    let mut dropped = 0;
    for generator in generators(300) {
        let (documents, path) =
            (Vec::from_iter((0..20).map(|_| generator.document())), Path::parse(generator.path().0));
        let mut batch = batch(&generator, &documents);
        batch.keep_distinct(&path);
        let kept: Vec<_> = (0..batch.len()).map(|row| documents[batch.origin(row)].clone()).collect();
        let [actual, expected] = [&kept, &documents].map(|documents| {
            let values = values_at(documents, path.parts())
                .into_iter()
                .flatten()
                .filter(|value| value.as_array().is_none());
            values.map(|value| format!("{value:?}")).collect::<BTreeSet<_>>()
        });
        assert_eq!(actual, expected, "{path}");
        dropped += documents.len() - kept.len();
    }
    assert!(dropped > 1_000, "{dropped}");
}

#[test]
fn reports_assemble_only_the_rows_that_they_return() {
    let order = |n: i32| {
        let line = |at: i32| doc! { "part": n * 7 + at, "price": if at == 1 { Bson::from(n) } else { (f64::from(n) / 7.0).into() }, "mode": format!("m{at}") };
        doc! { "n": n, "date": DateTime::from_millis(i64::from(n) * 36_000_000), "lines": Vec::from_iter((0..n % 8).map(line)) }
    };
    let (documents, unwind) = (Vec::from_iter((0..1_300).map(order)), bson!({ "$unwind": "$lines" }));
    let (block, count, limit) =
        (block(&documents, &|| false), bson!({ "$count": "n" }), bson!({ "$limit": 3 }));
    let by = |id: Bson, field: Bson| bson!({ "$group": { "_id": id, "a": field } });
    let month =
        bson!({ "$dateToString": { "date": "$date", "format": "%Y-%m", "timezone": "Europe/Paris" } });
    let dear = bson!({ "$filter": { "input": "$lines", "cond": { "$gt": ["$$this.price", { "$divide": ["$n", 2] }] } } });
    for (given, written) in [
        (
            vec![
                unwind.clone(),
                by("$lines.part".into(), bson!({ "$sum": "$lines.price" })),
                bson!({ "$sort": { "a": -1 } }),
                limit.clone(),
            ],
            0,
        ),
        (
            vec![
                unwind,
                bson!({ "$set": { "m": { "$toUpper": "$lines.mode" } } }),
                by(month, bson!({ "$addToSet": "$m" })),
            ],
            0,
        ),
        (
            vec![
                bson!({ "$match": { "lines.mode": { "$regex": "3" }, "lines": { "$elemMatch": { "price": { "$lt": 90 } } } } }),
                count,
            ],
            0,
        ),
        (
            vec![
                bson!({ "$project": { "dear": dear } }),
                by(bson!({ "$size": "$dear" }), bson!({ "$avg": { "$sum": "$dear.price" } })),
            ],
            0,
        ),
        (
            vec![by(
                bson!({ "$year": "$date" }),
                bson!({ "$bottom": { "sortBy": { "date": 1 }, "output": ["$n", "$date"] } }),
            )],
            2,
        ),
        (vec![bson!({ "$sort": { "date": -1 } }), limit], 3),
    ] {
        let stages = parse(&given, &Variables::default()).expect("valid");
        let actual = run_batches(&stages, vec![Batch::of_stored(block.clone(), 0..1_300)], false, &context());
        assert_same(&actual, &run(&stages, &stored(documents.clone()), true, &context()), &given);
        assert_eq!(
            (block.written.swap(0, Ordering::Relaxed), actual.1),
            (written, None),
            "{}",
            Bson::from(given)
        );
    }
}

#[test]
fn values_that_multiply_meet_the_memory_limit_of_rows() {
    let given = vec![bson!({ "$set": { "a": vec!["$a"; 40] } }); 6];
    let batch = Batch::of_stored(block(&[doc! { "a": "x".repeat(10_000) }], &|| false), [0]);
    let (_, error) =
        run_batches(&parse(&given, &Variables::default()).expect("valid"), vec![batch], false, &context());
    assert_eq!(error.map(|error| error.code), Some(base::Code::EXCEEDED_MEMORY_LIMIT));
}

#[test]
fn copies_of_sets_and_of_empty_arrays_meet_the_memory_limit_of_rows() {
    let documents = [doc! { "a": Vec::from_iter(0..3_000_i32), "empty": [] }];
    let (empty, copies) =
        (bson!({ "$map": { "input": "$empty", "in": 1 } }), bson!({ "$map": { "input": "$a", "in": "$a" } }));
    for mut given in [
        vec![bson!({ "$unwind": "$a" }), bson!({ "$group": { "_id": null, "a": { "$addToSet": "$a" } } })],
        vec![bson!({ "$project": { "a": { "$map": { "input": "$a", "in": empty } } } })],
    ] {
        given.push(bson!({ "$project": { "size": { "$bsonSize": { "copies": copies.clone() } } } }));
        let stages = parse(&given, &Variables::default()).expect("valid");
        let batch = Batch::of_stored(block(&documents, &|| false), [0]);
        let (_, error) = run_batches(&stages, vec![batch], false, &context());
        assert_eq!(error.map(|error| error.code), Some(base::Code::EXCEEDED_MEMORY_LIMIT), "{given:?}");
    }
}
