//! Batches give the results and the errors of the row evaluator. Trees have no columns, so a run of single trees is the oracle.

use base::{Code, Error, Interrupt, InterruptReason, Result};
use bson::{Bson, Document, doc};
use document::batch::{Batch, Row};
use document::pipeline::{Pipeline, Stage, Step};
use document::{DocBuf, EvalContext, Random};

use crate::pipeline::parsed;
use crate::support::context;
use crate::support::generator::Generator;
use crate::support::seed::seed;

/// Passes a batch through steps. Returns whether they need more. For the oracle, each row passes alone, as a tree.
fn feed(
    steps: &mut [Box<dyn Step>],
    batch: Batch,
    is_oracle: bool,
    cx: &EvalContext,
    out: &mut Vec<Row>,
) -> Result<bool> {
    if steps.is_empty() {
        out.extend(batch.into_rows());
        return Ok(true);
    }
    let alone = |row: Row| Batch::from(vec![Row::Tree(row.into_tree())]);
    for batch in if is_oracle { batch.into_rows().into_iter().map(alone).collect() } else { vec![batch] } {
        steps[0].push(batch, cx)?;
        if !drain(steps, is_oracle, cx, out)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn drain(steps: &mut [Box<dyn Step>], is_oracle: bool, cx: &EvalContext, out: &mut Vec<Row>) -> Result<bool> {
    while let Some(batch) = steps[0].next(Batch::ROWS_MAX, cx)? {
        assert!(!batch.is_empty() && cx.memory.used() == 0);
        if !feed(&mut steps[1..], batch, is_oracle, cx, out)? {
            return Ok(false);
        }
    }
    Ok(!steps[0].is_done())
}

/// The rows up to the error, and the error.
pub(crate) fn run(
    stages: &[Stage],
    rows: &[Row],
    is_oracle: bool,
    cx: &EvalContext,
) -> (Vec<Document>, Option<Error>) {
    run_batches(stages, rows.chunks(12).map(|rows| Batch::from(rows.to_vec())).collect(), is_oracle, cx)
}

pub(crate) fn run_batches(
    stages: &[Stage],
    batches: Vec<Batch>,
    is_oracle: bool,
    cx: &EvalContext,
) -> (Vec<Document>, Option<Error>) {
    let (mut steps, mut out): (Vec<_>, _) = (stages.iter().map(Stage::step).collect(), Vec::new());
    let run = || {
        for batch in batches {
            if !feed(&mut steps, batch, is_oracle, cx, &mut out)? {
                break;
            }
        }
        for first in 0..steps.len() {
            if !steps[first..].iter().any(|step| step.is_done()) {
                while steps[first].end_input(cx)? == document::batch::Flow::More {}
                drain(&mut steps[first..], is_oracle, cx, &mut out)?;
            }
        }
        Ok(())
    };
    let error = run().err();
    (out.into_iter().map(Row::into_tree).collect(), error)
}

pub(crate) fn stored(documents: impl IntoIterator<Item = Document>) -> Vec<Row> {
    documents.into_iter().map(|document| Row::Raw(DocBuf::encode(&document).expect("encodes"))).collect()
}

#[test]
fn batches_give_the_rows_and_the_errors_of_the_row_evaluator() {
    const CASES: usize = 2_000;
    let (seeds, mut answered, mut failed) = (Random::new(seed()), 0, 0);
    for _ in 0..CASES {
        let generator = Generator::new(seeds.next_u64());
        let variables = generator.variables();
        let stages: Vec<Bson> = (0..=generator.below(2)).flat_map(|_| generator.stages()).collect();
        let Ok(pipeline) = Pipeline::parse(&stages, &variables) else { continue };
        let rows = stored((0..24).map(|_| generator.document()));
        let [expected, actual] = [true, false].map(|is_oracle| {
            run(&pipeline.stages, &rows, is_oracle, &context().with_variables(variables.clone()))
        });
        // As text, because NaN differs from itself, and the order of fields matters.
        assert_eq!(format!("{actual:?}"), format!("{expected:?}"), "{}", Bson::Array(stages));
        answered += usize::from(!expected.0.is_empty());
        failed += usize::from(expected.1.is_some());
    }
    assert!(answered > CASES / 3 && failed > CASES / 50, "{answered} have rows, and {failed} fail");
}

#[test]
fn a_row_fails_only_if_it_is_needed() {
    let rows = stored([4, 2, 1, 0, 1].map(|number| doc! { "a": number }));
    let outcome = |stages| {
        let (rows, error) = run(&parsed(stages).stages, &rows, false, &context());
        (rows.len(), error.map(|error| error.code))
    };
    let quotient = doc! { "$divide": [4, "$a"] };
    let (set, matching) = (doc! { "$set": { "q": &quotient } }, doc! { "$match": { "q": { "$gt": 0 } } });
    assert_eq!(outcome(vec![set.clone(), matching.clone(), doc! { "$limit": 3 }]), (3, None));
    assert_eq!(outcome(vec![set, matching, doc! { "$limit": 4 }]), (3, Some(Code::BAD_VALUE)));
    assert_eq!(outcome(vec![doc! { "$match": { "$expr": &quotient } }, doc! { "$limit": 3 }]), (3, None));
    assert_eq!(outcome(vec![doc! { "$set": { "q": { "$cond": ["$a", &quotient, 0] } } }]), (5, None));
    assert_eq!(outcome(vec![doc! { "$group": { "_id": 1, "q": { "$first": &quotient } } }]), (1, None));
}

#[test]
fn what_exceeds_the_bounds_of_columns_has_the_same_results() {
    let wide =
        |value: &dyn Fn(i32) -> Bson| (0..150).map(|n| (format!("f{n}"), value(n))).collect::<Document>();
    let rows = stored(
        [3_000, 0, 9_000, 3_000, 3_000, 1]
            .map(|length| doc! { "a": (0..length).collect::<Vec<_>>(), "w": wide(&|n| (n + length).into()) }),
    );
    for stages in [
        vec![doc! { "$project": wide(&|n| format!("$w.f{n}").into()) }],
        vec![doc! { "$match": { "a": 2_999 } }, doc! { "$project": { "sum": { "$sum": "$a" } } }],
        vec![
            doc! { "$unset": "w" },
            doc! { "$unwind": "$a" },
            doc! { "$group": { "_id": 1, "sum": { "$sum": "$a" } } },
        ],
    ] {
        let stages = parsed(stages).stages;
        assert_eq!(run(&stages, &rows, false, &context()), run(&stages, &rows, true, &context()));
    }
}

#[test]
fn a_column_has_the_first_of_several_fields_with_one_name() {
    let twice = document::DocWriter::of(
        [("a", 1), ("a", 2), ("b", 3)].map(|(name, n)| (name, document::Value::Int32(n))),
    );
    let rows = vec![Row::Raw(twice.expect("encodes")); 8];
    let stages = parsed(vec![doc! { "$group": { "_id": "$b", "sum": { "$sum": "$a" } } }]).stages;
    assert_eq!(run(&stages, &rows, false, &context()), (vec![doc! { "_id": 3, "sum": 8 }], None));
}

#[test]
fn stages_that_enlarge_rows_return_small_batches() {
    let rows = stored(vec![doc! { "a": vec![1; 100], "text": "x".repeat(20_000), "few": vec![1; 20] }; 10]);
    for (stage, expected) in [
        (doc! { "$unwind": "$few" }, 200),
        (doc! { "$unwind": "$a" }, 1_000),
        (doc! { "$set": { "b": vec!["$text"; 8] } }, 10),
    ] {
        let (mut step, cx, mut count) = (parsed(vec![stage]).stages[0].step(), context(), 0);
        step.push(Batch::from(rows.clone()), &cx).expect("takes rows");
        while let Some(mut batch) = step.next(usize::MAX, &cx).expect("runs") {
            assert!(batch.memory_bytes() < 2 * Batch::BYTES_MAX);
            // Like any operator, it writes a columnar batch out in pieces, and another batch at once.
            while !batch.is_empty() {
                let written = Batch::from(batch.take_written().into_rows());
                count += written.len();
                assert!(written.memory_bytes() < 2 * Batch::BYTES_MAX);
            }
        }
        assert_eq!(count, expected);
    }
}

#[test]
fn stages_with_columns_can_be_cancelled() {
    let (rows, interrupt) = (stored(vec![doc! { "a": 1 }; 8]), Interrupt::new());
    interrupt.raise(InterruptReason::Killed);
    for stage in [
        doc! { "$match": { "a": 2 } },
        doc! { "$set": { "b": "$a" } },
        doc! { "$unwind": "$b" },
        doc! { "$sort": { "a": 1 } },
        doc! { "$group": { "_id": "$a" } },
    ] {
        let (_, error) =
            run(&parsed(vec![stage]).stages, &rows, false, &context().with_interrupt(interrupt.clone()));
        assert_eq!(error.map(|error| error.code), Some(Code::INTERRUPTED));
    }
}
