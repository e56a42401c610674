//! A filter that the planner moves before groups, unions, joins and projections leaves the results of the stages in their written order.
//! Documents have few values, which are equal in different ways. `PSDB_PLAN_SEEDS=50` tries more.

use bson::{Bson, Document, bson, doc};
use document::{Collation, Random};
use router::ReadBackend;
use router::command::{AggregateCommand, ReadSpec};

use crate::plans::{Dice, comparable, evaluate, ignoring_case, seeds};
use crate::support::{Node, things};

const PIPELINES: usize = 400;

fn value(dice: &Dice, depth: i32) -> Bson {
    match dice.below(if depth == 0 { 1 } else { 4 }) {
        1 => doc! { dice.pick(&["x", "x", "0"]): value(dice, depth - 1), "y": value(dice, depth - 1) }.into(),
        2 => (0..dice.below(3)).map(|_| value(dice, depth - 1)).collect(),
        _ => dice.pick(&[bson!(1), bson!(1.0), bson!(2), bson!("a"), bson!("A"), Bson::Null]),
    }
}

fn document(dice: &Dice, id: i32) -> Document {
    let mut document = doc! { "_id": id, "key": id % 4 };
    for name in ["a", "b"].into_iter().filter(|_| dice.below(6) > 0) {
        document.insert(name, if dice.below(20) == 0 { Bson::Undefined } else { value(dice, 3) });
    }
    document
}

fn filter(dice: &Dice, paths: &[&str]) -> Document {
    let (path, operand) = (dice.pick(paths), value(dice, dice.below(2)));
    match dice.below(13) {
        0..3 => doc! { path: operand },
        3..6 => doc! { path: { dice.pick(&["$ne", "$gt", "$gte", "$lte"]): operand } },
        6 => doc! { path: { dice.pick(&["$in", "$nin", "$all"]): [operand, value(dice, 0)] } },
        7 => {
            doc! { path: dice.pick(&[doc! { "$exists": true }, doc! { "$exists": false }, doc! { "$size": 1 }]) }
        }
        8 => {
            doc! { path: dice.pick(&[doc! { "$type": "int" }, doc! { "$type": "null" }, doc! { "$regex": "^a" }]) }
        }
        9 => {
            doc! { "$expr": { dice.pick(&["$eq", "$lte", "$gt"]): [format!("${path}"), { "$literal": operand }] } }
        }
        _ => doc! { dice.pick(&["$and", "$or", "$nor"]): [filter(dice, paths), filter(dice, paths)] },
    }
}

/// Stages that a filter may pass, and paths of their results.
fn obstacle(dice: &Dice) -> (Vec<Document>, &'static [&'static str]) {
    let source = dice.pick(&["$a", "$a", "$a.x", "$a.0"]);
    let group = |key: Bson| vec![doc! { "$group": { "_id": key, "n": { "$sum": 1 } } }];
    let inner = dice.pick(&[vec![], vec![doc! { "$set": { "a": "$b" } }], vec![doc! { "$limit": 2 }]]);
    let join = |path: &str| {
        doc! { "$lookup": { "from": "others", "localField": "key", "foreignField": "key", "pipeline": &inner, "as": path } }
    };
    match dice.below(6) {
        0 => (group(source.into()), &["_id", "_id", "_id.x", "_id.0", "n"]),
        1 => (
            group(dice.pick(&[bson!({ "k": source }), bson!({ "k": source, "l": "$b" })])),
            &["_id.k", "_id.k.x", "_id.l"],
        ),
        2 => {
            let mut unwind = doc! { "path": "$j", "preserveNullAndEmptyArrays": dice.below(4) == 0 };
            unwind.extend((dice.below(4) == 0).then(|| ("includeArrayIndex".to_owned(), bson!("i"))));
            (vec![join("j"), doc! { "$unwind": unwind }], &["j.a", "j.a.x", "j.b", "a"])
        }
        _ => {
            let stages = [
                doc! { "$unionWith": { "coll": "others", "pipeline": &inner } },
                doc! { "$project": { "a.x": 1, "b": "$a" } },
                doc! { "$set": { "b": "$a" } },
                doc! { "$set": { "a.y": 1 } },
                doc! { "$unset": "a.y" },
                doc! { "$unwind": "$a.y" },
                join("a.y"),
            ];
            (
                (0..=dice.below(2)).map(|_| dice.pick(&stages)).collect(),
                &["a", "a.x", "a.x", "a.y", "a.0", "b"],
            )
        }
    }
}

#[tokio::test]
async fn moved_filters_change_no_result() {
    for seed in seeds() {
        let (dice, node) = (Dice(Random::new(seed)), Node::new().await);
        let [documents, others] =
            [40, 12].map(|count| Vec::from_iter((0..count).map(|id| document(&dice, id))));
        node.insert(documents.clone()).await;
        node.insert_into("others", others.clone()).await;
        for _ in 0..PIPELINES {
            let collation = if dice.below(3) == 0 { ignoring_case() } else { Collation::default() };
            let (mut stages, paths) = obstacle(&dice);
            stages.push(doc! { "$match": filter(&dice, paths) });
            let command = AggregateCommand {
                namespace: things(),
                pipeline: stages.iter().cloned().map(Bson::Document).collect(),
                read: ReadSpec { collation: Some(collation.clone()), ..ReadSpec::default() },
                batch_size: Some(100_000),
            };
            let found = node.router.aggregate(&node.cx, command).await.expect("aggregates").batch;
            let found = comparable(found.iter().map(|row| row.to_document().into()), false, &collation);
            let expected = evaluate(&stages, &documents, &others, &collation).into_iter().map(Bson::Document);
            assert!(
                found == comparable(expected, false, &collation),
                "seed {seed}: {} {collation:?}",
                Bson::from(stages)
            );
        }
    }
}
