//! Batches give the results and the errors of the row evaluator. Trees have no columns, so a run of single trees is the oracle.

use base::{Code, Error, Interrupt, InterruptReason, Result};
use bson::{Bson, DateTime, Document, bson, doc};
use document::batch::{Batch, Row};
use document::pipeline::{Pipeline, Stage, Step};
use document::{Collation, DocBuf, DocRef, EvalContext, Random, Variables};

use crate::pipeline::parsed;
use crate::support::context;
use crate::support::seed::seed;

/// Names of different lengths, two of which differ only in their middle.
const NAMES: [&str; 5] = ["a", "bb", "quantity", "a_very_long_x_field_name", "a_very_long_y_field_name"];
const KINDS: usize = 10;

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
fn run(stages: &[Stage], rows: &[Row], is_oracle: bool, cx: &EvalContext) -> (Vec<Document>, Option<Error>) {
    let (mut steps, mut out): (Vec<_>, _) = (stages.iter().map(Stage::step).collect(), Vec::new());
    let mut run = || {
        for rows in rows.chunks(12) {
            if !feed(&mut steps, Batch::from(rows.to_vec()), is_oracle, cx, &mut out)? {
                break;
            }
        }
        for first in 0..steps.len() {
            if !steps[first..].iter().any(|step| step.is_done()) {
                steps[first].end_input(cx)?;
                drain(&mut steps[first..], is_oracle, cx, &mut out)?;
            }
        }
        Ok(())
    };
    let error = run().err();
    (out.into_iter().map(Row::into_tree).collect(), error)
}

fn stored(documents: impl IntoIterator<Item = Document>) -> Vec<Row> {
    documents.into_iter().map(|document| Row::Raw(DocBuf::encode(&document).expect("encodes"))).collect()
}

/// Generates documents in which each name has a usual type, and stages about them.
struct Generator {
    random: Random,
    kinds: [usize; NAMES.len()],
    /// One in so many values is odd.
    rarity: usize,
}

impl Generator {
    fn new(seed: u64) -> Generator {
        let plain = Generator { random: Random::new(seed), kinds: [0; NAMES.len()], rarity: 1 };
        let kinds = plain.pick(&[3, 6, KINDS]);
        Generator { kinds: NAMES.map(|_| plain.below(kinds)), rarity: plain.pick(&[3, 15, 200]), ..plain }
    }

    fn below(&self, bound: usize) -> usize {
        (self.random.next_u64() % bound as u64) as usize
    }

    fn pick<T: Clone>(&self, values: &[T]) -> T {
        values[self.below(values.len())].clone()
    }

    fn several<T>(&self, min: usize, one: impl Fn() -> T) -> Vec<T> {
        (0..min + self.below(3)).map(|_| one()).collect()
    }

    fn is_odd(&self) -> bool {
        self.below(self.rarity) == 0
    }

    fn value(&self, usual: usize) -> Bson {
        let small = self.below(5) as i32 - 1;
        match (if self.is_odd() { self.below(KINDS) } else { usual }, self.below(8) == 0) {
            (0, true) => self.pick(&[i32::MAX, i32::MIN]).into(),
            (0, _) => small.into(),
            (1, true) => self.pick(&[i64::MAX, i64::MIN, (1 << 53) + 1]).into(),
            (1, _) => i64::from(small).into(),
            (2, true) => self.pick(&[f64::NAN, f64::INFINITY, -0.0, 0.1, 2_f64.powi(53)]).into(),
            (2, _) => (f64::from(small) / 2.0).into(),
            (3, _) => self.pick(&["", "a", "A", "b", "ä", "a\0"]).into(),
            (4, true) => self.pick(&[DateTime::MIN, DateTime::MAX]).into(),
            (4, _) => DateTime::from_millis(i64::from(small) * 987_654_321_987).into(),
            (5, _) => (small > 0).into(),
            (6, _) => Bson::Null,
            (7, _) => self.several(0, || self.value(self.below(4))).into(),
            (8, _) => bson!({ "a": self.value(0) }),
            _ => {
                let decimal = Bson::Decimal128("1.0".parse().expect("a decimal"));
                self.pick(&[decimal, Bson::MinKey, Bson::MaxKey, Bson::Undefined, Bson::Symbol("a".into())])
            }
        }
    }

    fn fields(&self) -> Document {
        NAMES
            .iter()
            .zip(self.kinds)
            .filter(|_| !self.is_odd())
            .map(|(name, kind)| ((*name).to_owned(), self.value(kind)))
            .collect()
    }

    fn document(&self) -> Document {
        let or_odd = |usual: Bson| if self.is_odd() { self.value(self.below(KINDS)) } else { usual };
        let mut document = self.fields();
        document.insert("items", or_odd(self.several(0, || or_odd(self.fields().into())).into()));
        let tags = or_odd(self.several(0, || self.value(self.kinds[0])).into());
        document.insert("in", or_odd(bson!({ "tags": tags, "a": self.value(self.kinds[0]) })));
        document
    }

    /// A path, and the usual type of its values.
    fn path(&self) -> (&'static str, usize) {
        match self.below(NAMES.len() + 3) {
            name if name < NAMES.len() => (NAMES[name], self.kinds[name]),
            _ => (
                self.pick(&[
                    "in",
                    "in.a",
                    "in.tags",
                    "in.tags",
                    "in.tags.0",
                    "items.a",
                    "items.a",
                    "a.a",
                    "none",
                ]),
                self.kinds[0],
            ),
        }
    }

    fn list(&self, depth: usize) -> Bson {
        let input = self.pick(&["$items", "$items", "$in.tags", "$items.a", "$a"]);
        match self.below(3) {
            0 => bson!({ "$filter": { "input": input, "cond": self.expression(depth, "$$this.") } }),
            1 => bson!({ "$map": { "input": self.list(0), "in": self.expression(depth, "$$this.") } }),
            _ => input.into(),
        }
    }

    fn expression(&self, depth: usize, root: &str) -> Bson {
        let inner = || self.expression(self.below(depth), root);
        match if depth == 0 { self.below(4) } else { 4 + self.below(11) } {
            0 => bson!({ "$literal": self.value(self.path().1) }),
            1 if root != "$" => self.pick(&["$$this", "$$this", "$a", "$$REMOVE"]).into(),
            1..4 => format!("{root}{}", self.path().0).into(),
            4 => bson!({ self.pick(&["$add", "$multiply"]): self.several(1, inner) }),
            5 => bson!({ self.pick(&["$subtract", "$divide", "$mod"]): [inner(), inner()] }),
            6 => {
                bson!({ self.pick(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte", "$cmp"]): [inner(), inner()] })
            }
            7 => bson!({ self.pick(&["$and", "$or", "$ifNull"]): self.several(2, inner) }),
            8 => bson!({ "$cond": [{ "$not": [inner()] }, inner(), inner()] }),
            9 => {
                bson!({ "$switch": { "branches": self.several(1, || doc! { "case": inner(), "then": inner() }) } })
            }
            10 => bson!({ "$in": [inner(), self.several(0, || self.value(self.path().1))] }),
            11 => {
                let parts = "$year $month $dayOfMonth $dayOfWeek $dayOfYear $hour $minute $second $millisecond $week $isoWeek $isoDayOfWeek";
                let part = self.pick(&parts.split(' ').collect::<Vec<_>>());
                let date = self
                    .kinds
                    .iter()
                    .position(|kind| *kind == 4)
                    .map_or_else(inner, |name| format!("{root}{}", NAMES[name]).into());
                bson!({ part: { "date": date, "timezone": self.pick(&["UTC", "+05:30", "Europe/Paris"]) } })
            }
            12 => self.list(depth - 1),
            _ => bson!({ self.pick(&["$size", "$sum", "$avg", "$min", "$max"]): self.list(depth - 1) }),
        }
    }

    fn predicate(&self, kind: usize) -> Document {
        let operand = || self.value(if kind < 3 { self.below(3) } else { kind });
        match self.below(9) {
            0 | 1 => doc! { self.pick(&["$in", "$nin", "$all"]): self.several(0, operand) },
            2 => self.pick(&[
                doc! { "$exists": self.below(2) == 0 },
                doc! { "$size": 1 },
                doc! { "$regex": "^a" },
                doc! { "$type": "int" },
            ]),
            3 => doc! { self.pick(&["$not", "$elemMatch"]): self.predicate(kind) },
            _ => doc! { self.pick(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"]): operand() },
        }
    }

    fn filter(&self, depth: usize) -> Document {
        let (path, kind) = self.path();
        match self.below(6) {
            0 | 1 if depth > 0 => {
                doc! { self.pick(&["$and", "$or", "$nor"]): self.several(1, || self.filter(depth - 1)) }
            }
            2 if depth > 0 => doc! { "items": { "$elemMatch": self.filter(depth - 1) } },
            3 if depth > 0 => doc! { "$expr": self.expression(2, "$") },
            _ => doc! { path: self.predicate(kind) },
        }
    }

    fn stages(&self) -> Vec<Bson> {
        let value = || self.expression(self.below(2), "$");
        let names = ["$sum", "$avg", "$min", "$max", "$first", "$last", "$push", "$addToSet", "$stdDevPop"];
        let field = || doc! { self.pick(&names): value() };
        let limit = bson!({ "$limit": 1 + self.below(8) as i32 });
        vec![match self.below(12) {
            0..3 => bson!({ "$match": self.filter(2) }),
            3 | 4 => {
                bson!({ self.pick(&["$project", "$set"]): { "a": self.expression(3, "$"), "new": value() } })
            }
            5 | 6 => {
                let path = self.pick(&["$items", "$in.tags", "$a"]);
                let unwind =
                    bson!({ "$unwind": { "path": path, "preserveNullAndEmptyArrays": self.below(2) == 0 } });
                return [vec![unwind], self.stages()].concat();
            }
            7 | 8 => {
                let id =
                    self.pick(&[value(), bson!({ "a": value() }), bson!({ "a": value(), "b": value() })]);
                bson!({ "$group": { "_id": id, "a": field(), "bb": field(), "n": { "$count": {} } } })
            }
            9 => {
                bson!({ "$bucket": { "groupBy": value(), "boundaries": [0, 1, 2.5], "default": "other", "output": { "a": field() } } })
            }
            10 => {
                let keys = self.several(1, || (self.path().0.to_owned(), self.pick(&[1, -1]).into()));
                return vec![bson!({ "$sort": Document::from_iter(keys) }), limit];
            }
            _ => return vec![bson!({ "$skip": self.below(3) as i32 }), limit],
        }]
    }
}

#[test]
fn batches_give_the_rows_and_the_errors_of_the_row_evaluator() {
    const CASES: usize = 2_000;
    let (seeds, mut answered, mut failed) = (Random::new(seed()), 0, 0);
    let caseless = Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 1 })).expect("valid");
    for _ in 0..CASES {
        let generator = Generator::new(seeds.next_u64());
        let collation = if generator.below(4) == 0 { caseless.clone() } else { Collation::default() };
        let variables = Variables::default().with_collation(collation);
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
    let rows = stored(vec![doc! { "a": vec![1; 100], "text": "x".repeat(20_000) }; 10]);
    for (stage, expected) in
        [(doc! { "$unwind": "$a" }, 1_000), (doc! { "$set": { "b": vec!["$text"; 8] } }, 10)]
    {
        let (mut step, cx, mut count) = (parsed(vec![stage]).stages[0].step(), context(), 0);
        step.push(Batch::from(rows.clone()), &cx).expect("takes rows");
        while let Some(batch) = step.next(usize::MAX, &cx).expect("runs") {
            count += batch.len();
            assert!(Batch::from(batch.into_rows()).memory_bytes() < 2 * Batch::BYTES_MAX);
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
