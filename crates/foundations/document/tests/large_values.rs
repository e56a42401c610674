//! Large arrays and documents take other paths than small ones. These give the results of a plain model, in a linear number of steps.

use base::{Code, MemoryBudget, Result};
use bson::{Bson, Document, bson, doc};
use document::expression::Expression;
use document::filter::{Filter, MatchDetails};
use document::pipeline::{Pipeline, Row};
use document::update::Update;
use document::{DocBuf, DocRef, EvalContext, Value, Variables};

use crate::support::generator::Generator;
use crate::support::seed::seed;
use crate::support::{context, operators, parse};

/// Bodies of a loop over the numbers in `$a`.
const LINEAR_BODIES: &str = r#"
    {$arrayElemAt: ["$b", {$subtract: ["$$this", 50]}]}
    {$arrayElemAt: ["$items.v", "$$this"]}
    ["$$this", {$size: "$b"}, {$first: "$b"}, {$last: "$b"}, {$max: "$a"}]
    {$slice: ["$b", "$$this", 2]}
    {$in: [{$arrayElemAt: ["$items.v", "$$this"]}, "$b"]}
    {$indexOfArray: ["$b", {$arrayElemAt: ["$items.v", "$$this"]}, "$$this", 90]}
    {$indexOfArray: ["$a", {$toDouble: "$$this"}]}
    {$setIsSubset: [[{$add: ["$$this", 9]}, 1], "$a"]}
    {$getField: {input: "$map", field: {$concat: ["k", {$toString: "$$this"}]}}}
    {$let: {vars: {at: "$$this"}, in: {$arrayElemAt: ["$$outer", "$$at"]}}}
    {$cond: [{$lt: ["$$this", 0]}, {$size: "$map"}, "$absent"]}"#;
const OTHER_BODIES: &str = r#"
    {$cond: [{$lt: ["$$this", 80]}, 0, {$size: "$map"}]}
    {$getField: {input: "$map", field: {$cond: ["$$this", "twinA", "k"]}}}
    {$arrayElemAt: [{$cond: [{$mod: ["$$this", 2]}, "$a", "$b"]}, "$$this"]}
    {$filter: {input: {$slice: ["$a", 45]}, as: "x", limit: 40, cond: {$ne: [{$arrayElemAt: ["$$outer", "$$x"]}, {$abs: "$$this"}]}}}"#;

/// The first value and the body of a `$reduce` over `$items`.
const LINEAR_REDUCTIONS: &str = r#"
    [[], {$concatArrays: ["$$value", ["$$this"], [{$size: "$$value"}]]}]
    ["", {$concat: ["$$value", "$$this.k", "------------------------"]}]
    [[], {$cond: [{$mod: ["$$this.n", 3]}, {$concatArrays: ["$$value", ["$$this.v"]]}, "$$value"]}]
    [[0], {$let: {vars: {all: "$$value"}, in: {$concatArrays: ["$$all", [{$add: [{$last: "$$all"}, 1]}]]}}}]
    [{n: 0, all: []}, {n: {$size: "$$value.all"}, all: {$concatArrays: ["$$value.all", ["$$this"]]}}]
    [{all: [], x: 1}, {$mergeObjects: ["$$value", {all: {$concatArrays: ["$$value.all", ["$$this.v"]]}}]}]
    [{}, {$mergeObjects: ["$$value", {$arrayToObject: [[["$$this.k", 1]]]}, "$$this"]}]
    [[], {$setUnion: ["$$value", ["$$this.n", 2.0]]}]"#;
const OTHER_REDUCTIONS: &str = r#"
    [[], {$concatArrays: [["$$this.v"], "$$value", ["$$this.n"]]}]
    ["", {$concat: ["$$this.k", "$$value", "------------------------"]}]
    ["$b", {$setUnion: ["$$value", ["$$this.v", "$$this.k"], "$$this.list"]}]
    [[], {$switch: {branches: [{case: "$$this.v", then: {$setUnion: ["$$value", ["$$this.k"]]}}], default: {$concatArrays: ["$$value", [1]]}}}]
    [[], {$concatArrays: ["$$value", {$cond: [{$lt: ["$$this.n", 95]}, [1], "$$this.v"]}]}]
    [[], {$setUnion: ["$$value", {$cond: [{$lt: ["$$this.n", 95]}, ["$$this.n"], null]}]}]
    [{x: [], y: []}, {x: {$concatArrays: ["$$value.y", [1]]}, y: "$$value.x", z: {$cond: ["$$this.v", 1, "$$REMOVE"]}}]
    [[], {$concatArrays: ["$$value", [[[[{$last: "$$value"}]]]]]}]"#;

const UPDATES: &str = r#"
    {$inc: {"map.k7.n": 1, "map.new.n": 1}, $unset: {"map.k9": 1, "map.k8.v": 1}}
    {$rename: {"map.k1": "map.k2", "map.k3": "deep.list", "map.k4": "map.moved"}}
    {$set: {"items.5.v": 1, "items.103": 2}, $unset: {"items.7": 1, "items.x": 1}}
    {$set: {"items.05.v": 1, "items.$.k": 1}}
    {$set: {"items.$.k": 1, "items.3.v": 2}}
    {$set: {"items.x": 1}}
    {$set: {"map.k5.n": 5}}
    {$set: {"map.$[]": 5}}
    {$inc: {"items.$[e].v": 1}}
    {$unset: {"items.$[e]": 1}, $set: {"deep.list.$[e].k": 1}}
    {$push: {items: {$each: [1, {a: 2}], $position: -3, $slice: -90}, "deep.list": 1}}
    {$push: {items: {$each: [], $sort: {n: 1}}}}
    {$push: {same: {$each: ["the same text"], $slice: -100}}}
    {$push: {items: Timestamp(0, 1)}}
    {$pop: {items: -1, "deep.list": 1}}
    [{$set: {x: "$map.k3", a: {$size: "$a"}}}]
    [{$set: {a: "$a"}}]
    [{$unset: "_id"}]
    [{$set: {_id: 2}}]
    {a: 1}"#;

/// The stages after an `$unwind` of `$a`.
const AFTER_UNWIND: &str = r#"
    [{$set: {"state.seen": true}}, {$group: {_id: {$mod: ["$a", 2]}, x: {$last: "$$ROOT"}, y: {$first: "$map"}}}]
    [{$match: {a: {$gt: 30}}}, {$project: {at: 1, x: {$arrayElemAt: ["$b", "$a"]}, y: {$size: "$b"}, z: {$indexOfArray: ["$b", "$a"]}}}]
    [{$group: {_id: {$mod: ["$a", 2]}, x: {$max: "$$ROOT"}, y: {$min: "$$ROOT"}, z: {$lastN: {input: "$$ROOT", n: 2}}}}]
    [{$set: {_id: {$mod: ["$a", 7]}, "deep.x": {$mod: ["$a", 3]}}}, {$unset: "a"}, {$group: {_id: 1, x: {$maxN: {input: "$$ROOT", n: 3}}}}]
    [{$set: {x: "$a"}}, {$unset: ["map", "b"]}, {$set: {b: 1, deep: 2}}, {$project: {at: 1, b: 1, deep: 1, map: 1, x: 1}}]
    [{$skip: 1}, {$group: {_id: 1, x: {$top: {sortBy: {a: -1}, output: "$$ROOT"}}}}]"#;

fn each(lines: &str) -> impl Iterator<Item = Bson> {
    lines.trim().lines().map(|line| parse(line.trim()).unwrap_or_else(|error| panic!("{line}: {error}")))
}

fn generators(count: usize) -> impl Iterator<Item = Generator> {
    (seed()..).take(count).map(Generator::new)
}

/// A document whose arrays and maps have `n` entries. With `has_twins`, some documents in it repeat a name.
fn large(generator: &Generator, n: i32, has_twins: bool) -> DocBuf {
    let mut values =
        Vec::from_iter(each("1\n1.0\n0\nnull\n\"a\"\n\"A\"\n[1]\n{twinA: 1, twinB: 2}\n{twinA: 1}"));
    values.extend(generator.document().into_iter().map(|(_, value)| value).take(4));
    let value = || generator.pick(&values);
    let items: Vec<_> =
        (0..n).map(|n| bson!({ "k": format!("k{n}"), "n": n, "v": value(), "list": [value()] })).collect();
    let mut map: Document = (0..n).map(|n| format!("k{n}")).zip(items.clone()).collect();
    map.extend(doc! { "twinA": 1, "twinB": 2 });
    let (a, b, same) =
        (Vec::from_iter(0..n), Vec::from_iter((0..n).map(|_| value())), vec!["the same text"; 100]);
    let document = doc! { "_id": 1, "a": a, "b": b, "items": items.clone(), "map": map, "deep": { "list": items }, "same": same };
    let mut bytes = encode(&document).bytes().to_vec();
    for at in Vec::from_iter(memchr::memmem::find_iter(&bytes, b"twinB").filter(|_| has_twins)) {
        bytes[at + 4] = b'A';
    }
    DocBuf::from_validated(bytes.into())
}

fn encode(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("encodes")
}

/// Bytes tell the order of fields, and a NaN equals itself in them.
fn exact(value: Bson) -> DocBuf {
    encode(&doc! { "": value })
}

fn evaluate(expression: &Bson, document: &DocBuf, cx: &EvalContext) -> Result<Bson> {
    let parsed = Expression::parse(&Value::from(expression), &cx.variables)?;
    cx.memory.set(0)?;
    parsed.evaluate(document.as_doc(), cx).map(Option::unwrap_or_default)
}

fn mapped(input: Bson, body: &Bson) -> Bson {
    bson!({ "$let": { "vars": { "outer": "$b" }, "in": { "$map": { "input": input, "in": body.clone() } } } })
}

fn reduced(reduction: &Bson, wrap: fn(Bson) -> Bson) -> Bson {
    let parts = reduction.as_array().expect("a value and a body");
    bson!({ "$reduce": { "input": "$items", "initialValue": parts[0].clone(), "in": wrap(parts[1].clone()) } })
}

fn aggregate(stages: &[Bson], rows: Vec<Row>, cx: &mut EvalContext) -> Vec<DocBuf> {
    let pipeline = Pipeline::parse(stages, &Variables::default()).expect("parses");
    let (mut root, mut results) = (operators(&pipeline.stages, rows), Vec::new());
    while !root.is_done() {
        results.extend(root.next_now(cx, 100).expect("runs").into_rows());
    }
    results.into_iter().map(|row| row.into_docbuf().expect("encodes")).collect()
}

fn unwinding(later: &Bson) -> Vec<Bson> {
    let unwind = bson!({ "$unwind": { "path": "$a", "includeArrayIndex": "at" } });
    [vec![unwind], later.as_array().expect("stages").clone()].concat()
}

#[test]
fn ten_times_the_elements_take_about_ten_times_the_steps() {
    // The unwound rows of each fit into one batch. A further batch would read the document again.
    let documents = [120, 1_200].map(|n| (n, large(&Generator::new(1), n, false)));
    let is_linear = |what: &str, work: &dyn Fn(i32, &DocBuf, &mut EvalContext)| {
        let [few, many] = documents.each_ref().map(|(n, document)| {
            let mut cx = context();
            work(*n, document, &mut cx);
            u64::MAX - cx.steps.left()
        });
        assert!((4 * few..15 * few).contains(&many), "{what}: {few} and {many} steps");
    };
    let loops = each(LINEAR_BODIES).map(|body| mapped("$a".into(), &body));
    for expression in loops.chain(each(LINEAR_REDUCTIONS).map(|reduction| reduced(&reduction, |body| body))) {
        is_linear(&expression.to_string(), &|_, document, cx| {
            drop(evaluate(&expression, document, cx).expect("evaluates"))
        });
    }
    for later in each(AFTER_UNWIND) {
        is_linear(&later.to_string(), &|_, document, cx| {
            drop(aggregate(&unwinding(&later), vec![document.clone().into()], cx))
        });
    }
    is_linear("a loop over columns", &|n, _, cx| {
        let stages = [
            bson!({ "$group": { "_id": 1, "b": { "$push": "$n" } } }),
            bson!({ "$set": { "b": mapped("$b".into(), &bson!({ "$arrayElemAt": ["$b", "$$this"] })) } }),
        ];
        aggregate(&stages, (0..n).map(|n| doc! { "n": n }.into()).collect(), cx);
    });
    is_linear("$all", &|n, _, cx| {
        // Both sizes are small enough to be matched in columns first.
        let document = encode(&doc! { "a": Vec::from_iter(0..n) });
        let stage = bson!({ "$match": { "a": { "$all": Vec::from_iter((0..n).rev()) } } });
        assert_eq!(aggregate(&[stage], vec![document.into(); 4], cx).len(), 4);
    });
    is_linear("a constant list", &|n, _, cx| {
        let stage = bson!({ "$project": { "n": { "$indexOfArray": [Vec::from_iter((0..n).rev()), "$n"] } } });
        let places = aggregate(&[stage], (0..n).map(|n| doc! { "n": n }.into()).collect(), cx);
        assert_eq!(places, Vec::from_iter((0..n).rev().map(|n| encode(&doc! { "n": n }))));
    });
    for (operator, kept) in [("$unset", 0), ("$rename", 1)] {
        is_linear(operator, &|n, document, cx| {
            let fields: Document =
                (0..n).map(|n| (format!("map.k{n}"), format!("map.new{n}").into())).collect();
            let update =
                Update::parse(Value::from(&bson!({ operator: fields })), &[], &cx.variables).expect("parses");
            let new =
                update.apply(document.as_doc(), None, cx).expect("applies").expect("changes").to_document();
            assert_eq!(new.get_document("map").expect("stays").len(), 2 + kept * n as usize);
        });
    }
}

#[test]
fn a_long_loop_gives_the_results_of_short_ones() {
    for generator in generators(4) {
        let (document, cx) = (large(&generator, 100, true), context().with_variables(generator.variables()));
        for body in each(LINEAR_BODIES).chain(each(OTHER_BODIES)) {
            let pieces = Vec::from_iter(
                (0..5).map(|piece| mapped(bson!({ "$slice": ["$a", 20 * piece, 20] }), &body)),
            );
            let expected = evaluate(&bson!({ "$concatArrays": pieces }), &document, &cx).map(exact);
            assert_eq!(evaluate(&mapped("$a".into(), &body), &document, &cx).map(exact), expected, "{body}");
        }
    }
}

#[test]
fn a_long_loop_draws_a_random_number_for_each_element() {
    let distinct =
        bson!({ "$size": { "$setUnion": [mapped("$a".into(), &bson!({ "$abs": { "$rand": {} } }))] } });
    assert_eq!(evaluate(&distinct, &large(&Generator::new(1), 100, false), &context()), Ok(100.into()));
}

#[test]
fn a_loop_without_memory_for_an_index_scans() {
    let document = encode(&doc! { "a": Vec::from_iter(0..5_000) });
    let body = bson!({ "$add": ["$$value", { "$indexOfArray": ["$a", "$$this"] }] });
    let sum = bson!({ "$reduce": { "input": { "$range": [0, 60] }, "initialValue": 0, "in": body } });
    assert_eq!(evaluate(&sum, &document, &context().with_budget(MemoryBudget::new(1))), Ok(1_770.into()));
}

#[test]
fn a_value_that_grows_in_place_equals_one_that_is_copied() {
    for (generator, has_twins) in generators(2).zip([false, true]) {
        let (document, cx) =
            (large(&generator, 100, has_twins), context().with_variables(generator.variables()));
        for reduction in each(LINEAR_REDUCTIONS).chain(each(OTHER_REDUCTIONS)) {
            let copying = reduced(&reduction, |body| bson!({ "$ifNull": ["$absent", body] }));
            let expected = evaluate(&copying, &document, &cx).map(exact);
            assert_eq!(
                evaluate(&reduced(&reduction, |body| body), &document, &cx).map(exact),
                expected,
                "{reduction}"
            );
        }
    }
}

#[test]
fn a_value_that_grows_in_place_has_the_limits_of_any_other() {
    let document = encode(&doc! { "items": vec![0; 40], "text": "x".repeat(3 << 20) });
    let error = |reduction: &Bson, cx: EvalContext| {
        evaluate(&reduced(reduction, |body| body), &document, &cx).map(drop).expect_err("too large")
    };
    assert_eq!(error(&bson!(["", { "$concat": ["$$value", "$text"] }]), context()).code, Code(16_493));
    let appending = bson!([[], { "$concatArrays": ["$$value", ["$text"]] }]);
    assert!(error(&appending, context()).message.starts_with("$concatArrays would use too much memory"));
    let budget = MemoryBudget::new(40 << 20);
    assert!(error(&appending, context().with_budget(budget)).message.contains("--request-memory"));
    assert_eq!(budget.reserved(), 0);
}

#[test]
fn a_pattern_from_a_document_matches_like_a_constant_one() {
    let parts: Vec<_> = r"a a b k S ä . \d \w \W \b \B ^ $ [a-c] [^a] [b-a] * + ? *? ++ {2} {0,2} {2,1} | (a|b) (a*) (?:ab|) (?i) (?=a) ( \. \1".split(' ').collect();
    let letters = ["a", "a", "A", "b", "K", "\u{212a}", "s", "Ä", "ä", "1", " ", ".", "\n"];
    for generator in generators(400) {
        let joined = |parts: &[&str], most| {
            (0..generator.below(most)).map(|_| generator.pick(parts)).collect::<String>()
        };
        let (pattern, options) =
            (joined(&parts, 6), generator.pick(&["", "", "i", "i", "s", "im", "x", "q"]));
        let document =
            encode(&doc! { "p": &pattern, "a": Vec::from_iter((0..8).map(|_| joined(&letters, 7))) });
        let operator = generator.pick(&["$regexMatch", "$regexMatch", "$regexFindAll"]);
        let [computed, constant] = [bson!("$p"), bson!({ "$literal": &pattern })].map(|regex| {
            let body = bson!({ operator: { "input": "$$this", "regex": regex, "options": options } });
            evaluate(&mapped("$a".into(), &body), &document, &context())
        });
        assert_eq!(computed, constant, "{} with {options:?}", document.to_document());
    }
}

#[test]
fn patterns_from_documents_are_not_compiled_for_each() {
    for (operator, different) in [("$regexMatch", 200), ("$regexFind", 5)] {
        let document =
            encode(&doc! { "a": Vec::from_iter((0..200).map(|n| format!("^k[a-z]+|{}", n % different))) });
        let (body, cx) = (bson!({ operator: { "input": "key", "regex": "$$this" } }), context());
        // Compiling takes 500 steps.
        cx.steps.set_limit(Some(200 * 100));
        evaluate(&mapped("$a".into(), &body), &document, &cx).expect("within the steps");
    }
}

#[test]
fn an_update_of_an_excerpt_equals_one_of_the_tree() {
    let (filter, details) =
        (doc! { "e.n": { "$not": { "$lt": 90 } } }, MatchDetails { array_index: Some(3) });
    for (generator, has_twins) in generators(2).zip([false, true]) {
        let old = large(&generator, 100, has_twins);
        for given in each(UPDATES) {
            let text = given.to_string();
            let filters = Vec::from_iter(text.contains("$[e]").then_some(DocRef::Tree(&filter)));
            let update = Update::parse(Value::from(&given), &filters, &Variables::default()).expect("parses");
            // Repeated names stay only in the fields that no operator reaches.
            let reached = |new: DocBuf| {
                let fields = new
                    .as_doc()
                    .iter()
                    .filter(|(name, _)| !has_twins || update.touches(&document::path::Path::parse(name)));
                format!("{:?}", Vec::from_iter(fields))
            };
            let [new, expected] = [Update::apply, Update::apply_decoded].map(|apply| {
                apply(&update, old.as_doc(), Some(&details), &context()).map(|new| new.map(reached))
            });
            assert!(new == expected, "{text}");
        }
    }
}

#[test]
fn rows_that_share_a_document_equal_copies_of_it() {
    for (generator, has_twins) in generators(2).zip([false, true]) {
        let documents = [2, 50, 40, 3].map(|n| large(&generator, n, has_twins));
        let mut copies = Vec::new();
        for mut row in documents.iter().map(DocBuf::to_document) {
            for (element, index) in row.get_array("a").expect("an array").clone().into_iter().zip(0_i64..) {
                row.extend(doc! { "a": element, "at": index });
                copies.push(Row::Tree(row.clone()));
            }
        }
        for later in each(AFTER_UNWIND) {
            let stages = unwinding(&later);
            let expected = aggregate(&stages[1..], copies.clone(), &mut context());
            assert!(
                aggregate(&stages, documents.clone().map(Row::Raw).into(), &mut context()) == expected,
                "{later}"
            );
        }
    }
}

#[test]
fn groups_keep_encoded_documents_like_decoded_ones() {
    let stages = Vec::from_iter(each(
        r#"{$group: {_id: {$mod: ["$n", 90]}, a: {$first: "$v"}, b: {$last: "$v"}, c: {$push: "$v"}, d: {$push: "$$ROOT"}}}
        {$group: {_id: {$mod: ["$n", 90]}, a: {$min: "$v"}, b: {$max: "$$ROOT"}, c: {$lastN: {input: "$v", n: 2}}, d: {$firstN: {input: "$$ROOT", n: 2}}}}
        {$group: {_id: {$mod: ["$n", 90]}, a: {$top: {sortBy: {k: 1}, output: "$$ROOT"}}, b: {$bottomN: {sortBy: {k: 1}, output: "$v", n: 3}}}}"#,
    ));
    let document = large(&Generator::new(seed()), 300, true);
    let items = document.as_doc().get("items").and_then(|items| items.as_array()).expect("an array");
    let rows = Vec::from_iter(items.iter().filter_map(|item| match item {
        Value::Document(DocRef::Raw(raw)) => {
            Some(Row::Raw(DocBuf::from_validated(raw.bytes().to_vec().into())))
        }
        _ => None,
    }));
    let trees: Vec<_> = rows.iter().map(|row| Row::Tree(row.clone().into_tree())).collect();
    for stage in stages.chunks(1) {
        assert_eq!(
            aggregate(stage, rows.clone(), &mut context()),
            aggregate(stage, trees.clone(), &mut context())
        );
    }
}

#[test]
fn a_long_all_matches_like_one_without_repeated_operands() {
    let operands = Vec::from_iter(each("1\n0.0\nnull\n\"A\"\n\"absent\"\n[1]\n{twinA: 1}\n[]"));
    for generator in generators(100) {
        let (document, cx) = (large(&generator, 20, false), context().with_variables(generator.variables()));
        let path = generator.pick(&["b", "items.v", "items.list", "absent"]);
        let chosen = [(); 3].map(|()| generator.pick(&operands));
        let [short, long] = [1, 16].map(|copies| {
            let all = Vec::from_iter(chosen.iter().flat_map(|operand| vec![operand.clone(); copies]));
            let filter =
                Filter::parse(DocRef::Tree(&doc! { path: { "$all": all } }), &cx.variables).expect("parses");
            filter
                .matches_positional(document.as_doc(), &cx)
                .expect("runs")
                .map(|details| details.array_index)
        });
        assert_eq!(short, long, "{path}: {chosen:?}");
    }
}

#[test]
fn an_encoded_replacement_equals_a_decoded_one() {
    let documents = each("{_id: 1, a: 1}\n{a: 1, _id: 1}\n{a: 1}\n{_id: 1.0, a: 2}\n{_id: 2}\n{}");
    let mut documents =
        Vec::from_iter(documents.map(|value| encode(value.as_document().expect("a document"))));
    documents.extend([false, true].map(|has_twins| large(&Generator::new(1), 20, has_twins)));
    for new in &documents {
        let update =
            Update::parse(Value::Document(new.as_doc()), &[], &Variables::default()).expect("parses");
        for old in documents.iter().map(DocBuf::as_doc) {
            assert_eq!(update.apply(old, None, &context()), update.apply_decoded(old, None, &context()));
        }
    }
}

#[test]
fn stages_change_large_encoded_rows_like_decoded_ones() {
    let pipelines = r#"
        [{$set: {"state.seen": true, "deep.n": {$size: "$a"}}}, {$unwind: "$a"}, {$project: {a: 1, state: 1}}]
        [{$set: {"items.x": "$_id", "map.k1": "$$REMOVE"}}]
        [{$unwind: "$items"}, {$replaceWith: {all: "$$ROOT", v: "$items.v"}}, {$group: {_id: "$v", x: {$last: "$$ROOT"}}}]
        [{$unwind: "$deep.list"}, {$group: {_id: 1, x: {$lastN: {input: "$$ROOT", n: 2}}, y: {$top: {sortBy: {"deep.list.k": 1}, output: "$deep"}}}}]"#;
    let documents = [9, 40, 5].map(|n| large(&Generator::new(seed()), n, false));
    for pipeline in each(pipelines) {
        let stages = pipeline.as_array().expect("stages");
        // The model decodes the rows before each stage.
        let expected = stages.chunks(1).fold(documents.to_vec(), |rows, stage| {
            aggregate(stage, rows.iter().map(|row| Row::Tree(row.to_document())).collect(), &mut context())
        });
        assert!(
            aggregate(stages, documents.clone().map(Row::Raw).into(), &mut context()) == expected,
            "{pipeline}"
        );
    }
}
