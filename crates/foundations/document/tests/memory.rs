//! The memory of parsing and evaluation is counted, limited and returned.

use base::{Code, Interrupt, InterruptReason, MemoryBudget};
use bson::{Bson, Document, bson, doc};
use document::expression::Expression;
use document::filter::Filter;
use document::pipeline::{Pipeline, Row};
use document::{DocRef, EvalContext, Value, Variables};

use crate::support::context;

const MIB: usize = 1024 * 1024;

fn within(budget: MemoryBudget) -> EvalContext {
    context().with_budget(budget)
}

fn evaluate(expression: &Bson, cx: &EvalContext) -> base::Result<Option<Bson>> {
    let parsed = Expression::parse(&Value::from(expression), &Variables::default()).expect("parses");
    parsed.evaluate(DocRef::Tree(&Document::new()), cx)
}

fn range(to: i32) -> Bson {
    bson!({ "$range": [0, to] })
}

fn patterns(count: usize) -> Document {
    let pattern = |number: usize| {
        let (pattern, options) = (format!("a{number}z"), String::new());
        Bson::RegularExpression(bson::Regex {
            pattern: pattern.try_into().expect("no null byte"),
            options: options.try_into().expect("no null byte"),
        })
    };
    doc! { "p": { "$in": (0..count).map(pattern).collect::<Vec<_>>() } }
}

#[test]
fn the_limit_holds_for_all_values_that_an_expression_holds() {
    let budget = MemoryBudget::new(1_000 * MIB);
    let cx = within(budget);
    // Each of the arrays is small enough.
    let many = vec![range(800_000); 16];
    for expression in [
        bson!({ "$size": { "$zip": { "inputs": many.clone() } } }),
        bson!({ "$size": [many.clone()] }),
        bson!({ "$let": { "vars": { "a": many.clone(), "b": many.clone() }, "in": 1 } }),
    ] {
        let ended = evaluate(&expression, &cx).map_err(|error| error.code);
        assert_eq!(ended, Err(Code::EXCEEDED_MEMORY_LIMIT), "{expression}");
        cx.memory.set(0).expect("it shrinks");
    }
    assert_eq!(budget.reserved(), 0);
}

#[test]
fn values_that_are_gone_do_not_count() {
    let cx = within(MemoryBudget::new(100 * MIB));
    let large = bson!({ "$size": range(10_000) });
    for expression in [
        bson!({ "$size": { "$filter": { "input": range(1_000), "cond": { "$gt": [large.clone(), "$$this"] } } } }),
        bson!({ "$size": { "$map": { "input": range(1_000), "in": large.clone() } } }),
        bson!({ "$reduce": { "input": range(1_000), "initialValue": [], "in": range(10_000) } }),
    ] {
        assert!(evaluate(&expression, &cx).is_ok(), "{expression}");
        assert!(cx.memory.used() < 2 * MIB, "{expression}");
        cx.memory.set(0).expect("it shrinks");
    }
}

#[test]
fn an_exhausted_budget_ends_an_evaluation() {
    let refusal = evaluate(&range(900_000), &within(MemoryBudget::new(MIB))).expect_err("too large");
    assert_eq!(refusal.code, Code::EXCEEDED_MEMORY_LIMIT);
    assert!(refusal.message.contains("--request-memory"), "{refusal}");
}

#[test]
fn sorts_and_groups_hold_memory_until_they_end() {
    let stages =
        [doc! { "$group": { "_id": "$_id", "all": { "$push": "$$ROOT" } } }, doc! { "$sort": { "_id": -1 } }];
    for stage in stages {
        let budget = MemoryBudget::new(100 * MIB);
        let mut cx = within(budget);
        let pipeline = Pipeline::parse(&[Bson::Document(stage)], &Variables::default()).expect("parses");
        let rows = (0..50).map(|number| Row::Tree(doc! { "_id": number, "text": "x".repeat(100_000) }));
        let mut root = crate::support::operators(&pipeline.stages, rows);
        while root.next_now(&mut cx, 1).expect("there is room").is_empty() {}
        assert!(budget.reserved() >= 4 * MIB);
        drop((root, cx));
        assert_eq!(budget.reserved(), 0);
    }
}

#[test]
fn parsing_counts_its_memory_and_can_be_cancelled() {
    let budget = MemoryBudget::new(1_000 * MIB);
    let (interrupt, filter) = (Interrupt::new(), patterns(50_000));
    let variables = Variables::default().for_operation(interrupt.clone(), budget);
    let refused = Filter::parse(DocRef::Tree(&filter), &variables).map_err(|error| error.code);
    assert_eq!(refused.err(), Some(Code::EXCEEDED_MEMORY_LIMIT));
    assert!(budget.reserved() > 0);
    drop(variables);
    assert_eq!(budget.reserved(), 0);

    let variables = Variables::default().for_operation(interrupt.clone(), budget);
    interrupt.raise(InterruptReason::Killed);
    let cancelled = Filter::parse(DocRef::Tree(&patterns(10)), &variables).map_err(|error| error.code);
    assert_eq!(cancelled.err(), Some(Code::INTERRUPTED));
}

#[test]
fn an_object_with_very_many_fields_is_parsed_without_comparing_all_pairs() {
    let fields: Document = (0..200_000).map(|number| (format!("f{number}"), Bson::from("$a"))).collect();
    let parsed = Expression::parse(&Value::from(&Bson::Document(fields)), &Variables::default());
    assert!(parsed.is_ok());
}
