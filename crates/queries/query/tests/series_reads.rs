//! Reads of a series that use columns and heads give the result of their pipeline on all measurements.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::{Bson, Document, bson, doc};
use document::filter::Filter;
use document::path::Path;
use document::pipeline::operator::{Apply, Input, Values};
use document::pipeline::{Pipeline, Row, Stage};
use document::{Collation, DocBuf, DocRef, EvalContext, Random, Value, Variables};
use proptest::prelude::*;
use query::demand::Demand;
use query::execute::{Counters, Distinct, Output, Progress, Quota, ShardRead, Slice};
use query::read::ReadRequest;
use query::series::{BucketSize, Span, measurements};
use query::state::Layout;
use query::tree::{LogicalPlan, ShardStages};

use crate::series::{at, series};
use crate::shard::{Options, Shard, insert_op, pull, request};
use crate::support::context;

const SIZE: BucketSize = BucketSize { rows_min: 4, rows_max: 40, bytes_max: 100_000 };

/// The result of a read, and how it came about.
struct Answer {
    rows: Vec<DocBuf>,
    shortcut: Option<&'static str>,
    counters: Counters,
}

fn apply(rows: Vec<DocBuf>, stages: &[Stage], variables: &Variables) -> Vec<DocBuf> {
    let mut input =
        Input::<EvalContext>::new(Apply::tree(Values::tree(rows.into_iter().map(Row::Raw)), stages));
    let (mut cx, mut results) = (context().with_variables(variables.clone()), Vec::new());
    while !input.is_done() {
        let rows = input.next_now(&mut cx, usize::MAX).expect("runs").into_rows();
        results.extend(rows.into_iter().map(|row| row.into_docbuf().expect("fits")));
    }
    results
}

/// Runs a read in small slices, which also pause within a piece and change the view.
fn read(shard: &Shard, request: ReadRequest, part: ShardStages) -> Answer {
    let plan = query::plan::plan(shard.state(), &shard.view(), &request).expect("plans");
    let output = Output { part, quota: Some(Quota { steps: 50, input_bytes: 2_000 }), ..Output::default() };
    let shortcut = output.series_shortcut(&plan, &request);
    let (mut read, mut rows, mut slices) =
        (ShardRead::new(plan, Box::new(request), output, shard.view()), Vec::new(), 0);
    while pull(&mut read, &Slice::examining(40), &mut rows).expect("runs") != Progress::Done {
        slices += 1;
        read.pause_after((slices % 2 == 1).then_some(10));
        read.resume(shard.view());
    }
    Answer { rows: rows.into_iter().map(|row| row.document).collect(), shortcut, counters: read.counters() }
}

/// Splits a pipeline as a router does.
fn aggregate(shard: &Shard, pipeline: &[Bson], variables: &Variables) -> Answer {
    let parsed = Pipeline::parse(pipeline, variables).expect("valid");
    let mut tree =
        LogicalPlan::new(Some(Box::default()), pipeline, parsed, None).optimized(variables).expect("valid");
    let exchange = tree.exchange.take().expect("reads the shard");
    let filter = exchange.filter.unwrap_or_else(|| Arc::new(Filter::everything()));
    let mut request =
        exchange.read.parse_with(filter, context().with_variables(variables.clone())).expect("valid");
    let part = ShardStages::parse(&exchange.stages, variables).expect("valid");
    part.direct(&mut request);
    let answer = read(shard, request, part);
    Answer { rows: apply(answer.rows, &tree.into_stages(), variables), ..answer }
}

fn on_all_rows(rows: &[DocBuf], pipeline: &[Bson], variables: &Variables) -> Vec<DocBuf> {
    apply(rows.to_vec(), &Pipeline::parse(pipeline, variables).expect("valid").stages, variables)
}

/// Which of several equal values stands for them is open, so results are compared by their keys.
fn keys<'a>(values: impl Iterator<Item = Value<'a>>, collation: &Collation) -> Vec<Vec<u8>> {
    let key = |value| {
        let mut key = Vec::new();
        collation.encode(&value, &mut key);
        key
    };
    values.map(key).collect()
}

struct Generator(Random);

impl Generator {
    fn below(&self, bound: i32) -> i32 {
        (self.0.next_u64() % bound as u64) as i32
    }

    fn pick<T, const N: usize>(&self, choices: [T; N]) -> T {
        choices.into_iter().nth(self.below(N as i32) as usize).expect("is below")
    }

    /// Buckets, and then loose measurements and tombstones before, within and after them.
    fn shard(&self) -> Shard {
        let (mut shard, odd_one_in) = (series(Layout::Buckets), self.pick([4, 40, 400]));
        let value = |usual: Bson| if self.below(odd_one_in) == 0 { self.odd_value() } else { usual };
        let insert = |n: i32, time: i32| {
            let mut row = doc! {
                "_id": n, "t": at(time), "m": self.source(), "n": n,
                "v": value((time / 10 + self.below(4)).into()),
                "s": value(self.pick(["a", "B", "c", "D"]).into()),
                "d": value(bson!({ "x": f64::from(self.below(40)) / 2.0, "y": 1 })),
            };
            if self.below(odd_one_in) == 0 {
                row.remove(self.pick(["m", "v", "s", "d"]));
            }
            insert_op(&row)
        };
        shard.write(request((0..400).map(|n| insert(n, n / 12 * 3)).collect()));
        shard.pack(SIZE);
        for n in 400..400 + self.pick([0, 2, 8]) {
            shard.write(request(vec![insert(n, self.below(140) - 20)]));
            shard.write(request(vec![
                shard.searched(&doc! { "_id": self.pick([n, self.below(400), 799 - n, n - 400]) }, None),
            ]));
        }
        shard
    }

    fn source(&self) -> Bson {
        let odd = self.pick([bson!({ "a": 1.0, "b": "X" }), bson!({ "a": [0, 2] }), Bson::Null]);
        if self.below(5) == 0 { odd } else { bson!({ "a": self.below(3), "b": "x" }) }
    }

    fn odd_value(&self) -> Bson {
        self.pick([
            Bson::Null,
            Bson::MinKey,
            bson!(f64::NAN),
            bson!(-0.0),
            bson!(99.5),
            bson!(7_i64),
            bson!("C"),
            bson!([]),
            bson!([-1, 50]),
            bson!([{ "x": 70 }]),
            bson!({ "x": "z" }),
        ])
    }

    fn condition(&self) -> Document {
        let (comparison, time) =
            (self.pick(["$eq", "$gt", "$gte", "$lt", "$lte", "$ne"]), self.below(110) - 5);
        self.pick([
            doc! { "m.a": { comparison: self.below(3) } },
            doc! { "m.b": "x" },
            doc! { "t": { comparison: at(time) } },
            doc! { "t": { "$gte": at(time), "$lt": at(time + 40) } },
            doc! { "t": { "$in": [at(time), at(30)] } },
            doc! { "s": { comparison: "b" } },
            doc! { self.pick(["v", "d.x", "none"]): { comparison: self.below(14) } },
            doc! { self.pick(["v", "d.x", "none"]): { comparison: self.odd_value() } },
            doc! { "$expr": { comparison: ["$v", self.pick(["$d.x", "$m.a"])] } },
        ])
    }

    fn filter(&self) -> Document {
        let both = doc! { self.pick(["$and", "$and", "$or", "$nor"]): [self.condition(), self.condition()] };
        self.pick([doc! {}, self.condition(), both])
    }

    fn path(&self) -> &'static str {
        self.pick(["v", "v", "s", "d.x", "d.y", "d", "t", "m.a", "none"])
    }

    /// An order without ties, and without two paths that may have arrays.
    fn sort(&self) -> Document {
        let sign = || self.pick([1, -1]);
        let mut sort = self.pick([
            doc! { "t": sign() },
            doc! { "m.a": sign(), "t": sign() },
            doc! { self.path(): sign() },
        ]);
        sort.insert("n", sign());
        sort
    }

    fn pipeline(&self) -> Vec<Bson> {
        let (field, end) = (|| format!("${}", self.path()), self.pick(["$first", "$last"]));
        let extreme = || bson!({ self.pick(["$min", "$max"]): field() });
        let any = || {
            self.pick([
                extreme(),
                bson!({ self.pick(["$sum", "$avg", "$first", "$last"]): field() }),
                bson!({ self.pick(["$top", "$bottom"]): { "sortBy": self.sort(), "output": "$n" } }),
                bson!({ self.pick(["$topN", "$bottomN"]): { "sortBy": self.sort(), "output": "$n", "n": 1 + self.below(50) } }),
            ])
        };
        let id = self.pick([bson!("$m"), bson!("$m.a"), bson!({ "b": "$m.b" }), Bson::Null, field().into()]);
        let grouped = |mut fields: Document| {
            fields.insert("_id", id.clone());
            vec![
                bson!({ "$group": fields }),
                bson!({ "$set": { "key": { "of": "$_id" } } }),
                bson!({ "$sort": { "key": 1 } }),
            ]
        };
        let (sorted, limit) = (bson!({ "$sort": self.sort() }), bson!({ "$limit": 1 + self.below(50) }));
        let stages = self.pick([
            vec![bson!({ "$count": "rows" })],
            grouped(doc! {}),
            grouped(doc! { "a": extreme(), "b": extreme() }),
            grouped(doc! { "a": any() }),
            grouped(doc! { "a": any(), "b": any() }),
            [vec![bson!({ "$unwind": "$v" })], grouped(doc! { "a": extreme() })].concat(),
            [vec![sorted.clone()], grouped(doc! { "a": { end: "$n" }, "b": { end: field() } })].concat(),
            vec![sorted.clone(), bson!({ "$skip": self.below(3) }), limit.clone()],
            vec![bson!({ "$set": { "v": field() } }), sorted, limit],
            vec![bson!({ "$project": { self.path(): 1 } })],
        ]);
        [vec![bson!({ "$match": self.filter() })], stages].concat()
    }
}

fn compare_distinct(shard: &Shard, rows: &[DocBuf], (filter, path): (Document, &str), options: &Options) {
    let parsed = Filter::parse(DocRef::Tree(&filter), &options.variables()).expect("valid");
    let request = ReadRequest {
        demand: Demand::Values(path.to_owned()),
        ..Shard::request(Arc::new(parsed), options).expect("valid")
    };
    let values = |rows: Vec<DocBuf>| {
        let (mut distinct, cx) =
            (Distinct::new(Path::parse(path)), context().with_variables(options.variables()));
        rows.iter().for_each(|row| distinct.add(row.as_doc(), &cx).expect("fits"));
        keys(distinct.into_values().iter().map(Value::from), &options.collation)
    };
    let expected = on_all_rows(rows, &[bson!({ "$match": filter.clone() })], &options.variables());
    assert_eq!(
        values(read(shard, request, ShardStages::default()).rows),
        values(expected),
        "{path} of {filter}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 64, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn shortcuts_change_no_result(seed: u64) {
        compare_reads(&Generator(Random::new(seed)));
    }
}

fn compare_reads(random: &Generator) {
    let (shard, mut shortcuts) = (random.shard(), BTreeSet::new());
    let rows = Vec::from_iter(
        measurements(shard.view().as_ref(), Span::ALL).map(|row| row.expect("readable").document),
    );
    let caseless = Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 2 })).expect("valid");
    for round in 0..120 {
        let collation = if random.below(4) == 0 { caseless.clone() } else { Collation::default() };
        let (options, pipeline) = (Options { collation, ..Options::default() }, random.pipeline());
        let found = aggregate(&shard, &pipeline, &options.variables());
        let expected = on_all_rows(&rows, &pipeline, &options.variables());
        let keys =
            |rows: &[DocBuf]| keys(rows.iter().map(|row| Value::Document(row.as_doc())), &options.collation);
        let shown = |rows: &[DocBuf]| Bson::from_iter(rows.iter().map(DocBuf::to_document));
        assert!(
            keys(&found.rows) == keys(&expected),
            "{}\n{}\n{}",
            Bson::Array(pipeline),
            shown(&found.rows),
            shown(&expected)
        );
        shortcuts.extend(found.shortcut);
        if round % 8 == 0 {
            compare_distinct(&shard, &rows, (random.filter(), random.path()), &options);
        }
    }
    assert!(shortcuts.len() >= 3, "{shortcuts:?}");
}

#[test]
fn heads_save_the_bodies() {
    let mut shard = series(Layout::Buckets);
    let measurement = |n: i32| insert_op(&doc! { "_id": n, "t": at(n / 5), "m": { "a": n % 5 }, "v": n });
    shard.write(request((0..800).map(measurement).collect()));
    shard.pack(SIZE);
    let work = |pipeline: &[Bson]| {
        let Answer { shortcut, counters, .. } = aggregate(&shard, pipeline, &Variables::default());
        (shortcut.unwrap_or_default(), counters.buckets.examined, counters.buckets.read)
    };
    let by_source = |accumulator: Document| bson!({ "$group": { "_id": "$m.a", "v": accumulator } });
    let count = |filter: Document| work(&[bson!({ "$match": filter }), bson!({ "$count": "n" })]);
    assert_eq!(work(&[by_source(doc! { "$avg": "$v" })]), ("", 20, 20));
    assert_eq!(work(&[by_source(doc! { "$sum": 1 })]), ("", 20, 0));
    assert_eq!(work(&[by_source(doc! { "$max": "$v" })]), ("extremes", 20, 0));
    assert_eq!(work(&[by_source(doc! { "$first": "$m" })]), ("sources", 5, 0));
    assert_eq!(
        work(&[by_source(doc! { "$top": { "sortBy": { "t": 1 }, "output": "$v" } })]),
        ("firstPoints", 5, 5)
    );
    assert_eq!(
        work(&[bson!({ "$sort": { "m.a": 1, "t": -1 } }), by_source(doc! { "$first": "$v" })]),
        ("lastPoints", 5, 5)
    );
    assert_eq!(work(&[bson!({ "$sort": { "v": 1 } }), bson!({ "$limit": 1 })]), ("topK", 20, 1));
    assert_eq!(count(doc! { "m.a": 2 }), ("count", 4, 0));
    assert_eq!(count(doc! { "t": { "$gte": at(50) } }), ("count", 15, 5));
    assert_eq!(count(doc! { "v": { "$gt": 500 } }), ("count", 20, 5));
}
