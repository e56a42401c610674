//! A window function computes each frame from the one before it, and gives the same result as for the frame's rows alone.

use bson::{Bson, Document, doc};
use document::pipeline::Row;
use proptest::prelude::*;

use crate::pipeline::{parsed, run_rows};

fn value() -> impl Strategy<Value = Option<Bson>> {
    let number = prop_oneof![
        4 => (-9_i32..9).prop_map(Bson::Int32),
        2 => (-9_i32..9).prop_map(|quarters| Bson::Double(f64::from(quarters) / 4.0)),
        1 => Just(Bson::Int64(1 << 40)),
        1 => prop::sample::select(vec!["1.50", "-2"]).prop_map(|text| Bson::Decimal128(text.parse().expect("a decimal"))),
        1 => prop::sample::select(vec![f64::NAN, f64::INFINITY, f64::NEG_INFINITY]).prop_map(Bson::Double),
        1 => prop::sample::select(vec![Bson::Null, Bson::String("x".to_owned()), Bson::Boolean(true)]),
    ];
    prop::option::weighted(0.9, number)
}

fn compute(rows: &[Document], stage: Document) -> Vec<Bson> {
    let rows = rows.iter().cloned().map(Row::Tree).collect();
    let rows = run_rows(&parsed(vec![doc! { "$setWindowFields": stage }]).stages, rows).expect("runs");
    rows.into_iter().map(|mut row| row.remove("r").expect("a result")).collect()
}

fn number(value: &Bson) -> Option<f64> {
    match value {
        Bson::Int32(number) => Some(f64::from(*number)),
        Bson::Int64(number) => Some(*number as f64),
        Bson::Double(number) => Some(*number),
        Bson::Decimal128(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

/// Whether two results are equal, except for the types of numbers and their last digits. `rounding` is the error that the
/// values of earlier frames may leave.
fn close(a: &Bson, b: &Bson, rounding: f64) -> bool {
    match (a, b) {
        (Bson::Array(a), Bson::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| close(a, b, rounding))
        }
        _ => match (number(a), number(b)) {
            (Some(a), Some(b)) if a.is_finite() && b.is_finite() => {
                (a - b).abs() <= (1e-6 * a.abs().max(b.abs()).max(1.0)).max(rounding)
            }
            (Some(a), Some(b)) => a.to_string() == b.to_string(),
            _ => a == b,
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn moving_frames_give_the_same_results_as_new_ones(
        values in prop::collection::vec((value(), -9_i32..9), 1..14),
        function in prop::sample::select(vec![
            "$sum", "$avg", "$min", "$max", "$push", "$first", "$last", "$covariancePop", "$covarianceSamp", "$minN",
            "$maxN", "$firstN", "$lastN", "$topN",
        ]),
        (lower, length) in (-4_i32..3, 0_i32..4),
    ) {
        let rows: Vec<Document> = (0_i32..).zip(values).map(|(id, (value, other))| {
            let mut row = doc! { "_id": id, "w": other };
            row.extend(value.map(|value| ("v".to_owned(), value)));
            row
        }).collect();
        let finite = |row: &Document| row.get("v").and_then(number).filter(|number| number.is_finite());
        let largest = rows.iter().filter_map(finite).map(f64::abs).fold(0.0, f64::max);
        let (input, rounding) = match function {
            "$covariancePop" | "$covarianceSamp" => (Bson::from(vec!["$v", "$w"]), largest * 1e-13),
            "$topN" => (doc! { "n": 2, "sortBy": { "w": -1 }, "output": "$v" }.into(), 0.0),
            _ if function.ends_with('N') => (doc! { "n": 2, "input": "$v" }.into(), 0.0),
            _ => ("$v".into(), 0.0),
        };
        let mut field = doc! { function: input.clone() };
        let window = doc! { "documents": [lower, lower + length] };
        field.insert("window", window);
        let moving = compute(&rows, doc! { "sortBy": { "_id": 1 }, "output": { "r": field } });
        for (index, found) in (0_i32..).zip(&moving) {
            let inside = |row: &&Document| {
                (index + lower..=index + lower + length).contains(&row.get_i32("_id").expect("an id"))
            };
            let frame: Vec<Document> = rows.iter().filter(inside).cloned().collect();
            if frame.is_empty() {
                continue;
            }
            let whole = compute(&frame, doc! { "output": { "r": { function: input.clone() } } });
            prop_assert!(close(found, &whole[0], rounding), "{function} at {index}: {found}, but of the frame alone {}", whole[0]);
        }
    }
}
