//! Postings select what the filter matches.

use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, Uuid, bson, doc};
use document::{Collation, DocRef, Variables};
use fastrand::Rng;

use crate::support::{Collection, context, pick, rng};

const TYPES: u8 = 6;

fn operand(rng: &mut Rng, of_type: u8, has_long: bool) -> Bson {
    match of_type {
        0 => pick(
            rng,
            &[
                bson!(0),
                bson!(-0.0),
                bson!(1),
                bson!(1_i64),
                bson!(1.5),
                bson!(i64::MAX),
                bson!(f64::NAN),
                bson!(f64::NEG_INFINITY),
            ],
        ),
        1 => {
            let start = "x".repeat(if has_long && rng.bool() { rng.usize(507..513) } else { 0 });
            (start + pick(rng, &["", "a", "A", "á", "a\0", "b", "B"])).into()
        }
        2 => rng.bool().into(),
        3 => DateTime::from_millis(rng.i64(-1..2)).into(),
        4 => ObjectId::from_bytes([rng.u8(254..); 12]).into(),
        _ => Uuid::from_bytes([rng.u8(..2); 16]).into(),
    }
}

fn some_type(rng: &mut Rng) -> u8 {
    if rng.bool() { rng.u8(..2) } else { rng.u8(..TYPES) }
}

fn value(rng: &mut Rng, has_long: bool) -> Bson {
    let decimal = |text: &str| Bson::Decimal128(text.parse().expect("it is a decimal"));
    let of_type = some_type(rng);
    match rng.u8(..10) {
        0 | 1 => (0..rng.u8(..4)).map(|_| value(rng, has_long)).collect(),
        2 | 3 => bson!({ "c": value(rng, has_long) }),
        4 => pick(
            rng,
            &[
                Bson::Null,
                Bson::Null,
                Bson::Undefined,
                Bson::MinKey,
                Bson::MaxKey,
                Bson::Symbol("a".into()),
                decimal("1.0"),
                decimal("0.1"),
                decimal("NaN"),
            ],
        ),
        _ => operand(rng, of_type, has_long),
    }
}

fn predicate(rng: &mut Rng) -> Document {
    let of_type = some_type(rng);
    match rng.u8(..9) {
        0 => doc! { "$exists": rng.bool() },
        1 => doc! { "$not": predicate(rng) },
        2 => doc! { pick(rng, &["$eq", "$ne"]): null },
        3 | 4 => {
            doc! { pick(rng, &["$in", "$nin"]): [operand(rng, of_type, true), operand(rng, of_type, true)] }
        }
        _ => doc! { pick(rng, &["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]): operand(rng, of_type, true) },
    }
}

fn filter(rng: &mut Rng, depth: u8) -> Document {
    match rng.u8(..20) {
        0 => doc! {},
        1..7 if depth < 3 => {
            doc! { pick(rng, &["$and", "$or", "$nor"]): [filter(rng, depth + 1), filter(rng, depth + 1)] }
        }
        _ => doc! { pick(rng, &["a", "a", "b.c", "b.0"]): predicate(rng) },
    }
}

#[test]
fn all_operators_types_and_collations() {
    let rng = &mut rng();
    for has_long in [false, true] {
        let mut collection = Collection::new(1, "euclidean", false);
        for writes in [200, 20] {
            collection.put((0..writes).map(|_| {
                let mut document = doc! { "_id": rng.i32(0..200), "v": [rng.f64()], "a": value(rng, has_long), "b": value(rng, has_long) };
                document.remove(pick(rng, &["a", "b", "v", "", "", "", "", ""]));
                document
            }));
        }
        for collation in [doc! { "locale": "simple" }, doc! { "locale": "en", "strength": 1 }] {
            let collation = Collation::parse(DocRef::Tree(&collation)).expect("it is valid");
            collection.cx = context().with_variables(Variables::default().with_collation(collation));
            for _ in 0..300 {
                collection.assert_exact(doc! { "queryVector": [rng.f64()], "filter": filter(rng, 0), "limit": pick(rng, &[1, 5, 40, 200]) });
            }
        }
    }
}

#[test]
fn ranges_across_bins_and_runs_cost_what_they_pass() {
    let (rng, mut collection) = (&mut rng(), Collection::new(1, "euclidean", false));
    // The values of one document fill more than a run.
    let a = |id: i32| if id == 100 { Bson::from_iter(-100_000..0) } else { (id * 7_919 % 1_000).into() };
    collection.put((0..70_000).map(|id| doc! { "_id": id, "v": [id % 251], "a": a(id) }));
    for range in
        [doc! { "$gt": rng.i32(0..400), "$lte": rng.i32(600..1_000) }, doc! { "$eq": -1, "$lt": -99_999 }]
    {
        collection.assert_exact(
            doc! { "queryVector": [rng.u8(..) as i32], "filter": { "a": range }, "limit": 500 },
        );
    }
    // All scores round to zero, so every row waits for its key.
    collection.assert_exact(doc! { "queryVector": [1e30] });
    let steps = |below: i32| {
        collection.steps(doc! { "queryVector": [7], "filter": { "a": { "$lt": below } }, "limit": 1 })
    };
    assert!(steps(20) * 25 < steps(1_000), "{} and {}", steps(20), steps(1_000));
}
