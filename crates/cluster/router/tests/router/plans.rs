//! Optimised plans have the results of a plain scan: random queries on one shard and on twelve, compared with the stages as the client
//! wrote them, applied to trees of all documents. `PSDB_PLAN_SEEDS=50` tries more.

use bson::{Bson, Document, doc};
use catalog::{IndexOptions, IndexSpec};
use document::pipeline::operator::{Apply, Input, Values};
use document::pipeline::{Pipeline, RouterStage, Row, Stage, SubPipeline};
use document::sort::SortDirection;
use document::{Collation, DocBuf, DocRef, EvalContext, Random, Value, Variables};
use router::command::{
    AggregateCommand, CountCommand, CreateIndexesCommand, DistinctCommand, ExplainCommand, ReadSpec,
    UpdateStatement, Verbosity,
};
use router::{DefinitionBackend, ReadBackend};

use crate::support::{Node, encode, matching, set, things, updating};

/// Enough for the planner to measure its paths, and to jump in indexes.
const DOCUMENTS: i32 = 1_100;
const QUERIES: usize = 120;
/// `kind` and `level` have few values, `name` has texts, `mixed` has every type, and only `tags` and `parts` have arrays.
const PATHS: [&str; 8] = ["kind", "kind", "level", "name", "mixed", "at", "tags", "inner.size"];

pub(crate) struct Dice(pub(crate) Random);

impl Dice {
    pub(crate) fn below(&self, bound: i32) -> i32 {
        (self.0.next_u64() % bound.unsigned_abs() as u64) as i32
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as i32) as usize].clone()
    }

    fn number(&self, bound: i32) -> Bson {
        let number = self.below(bound);
        self.pick(&[
            Bson::Int32(number),
            Bson::Int32(number),
            Bson::Int64(number.into()),
            Bson::Double(number.into()),
        ])
    }

    fn value(&self, path: &str) -> Bson {
        match (path, self.below(12)) {
            (_, 0) => Bson::Null,
            ("kind" | "tags" | "inner.size", _) => self.number(5),
            ("level", _) => self.number(40),
            ("at", _) => bson::DateTime::from_millis(self.below(900).into()).into(),
            ("name", _) | (_, 1..4) => {
                format!("{}{}", self.pick(&["a", "A", "a b", "b\u{1}", "c("]), self.below(9)).into()
            }
            (_, 4) => self.pick(&[
                Bson::Boolean(true),
                Bson::Double(f64::NAN),
                doc! { "b": 1 }.into(),
                Bson::MinKey,
                Bson::MaxKey,
            ]),
            _ => self.number(9),
        }
    }

    fn document(&self, id: i32) -> Document {
        let mut document = doc! { "_id": id };
        for path in ["kind", "level", "name", "mixed", "at"].into_iter().filter(|_| self.below(10) > 0) {
            document.insert(path, self.value(path));
        }
        let tags: Vec<Bson> = (0..self.below(3)).map(|_| self.value("tags")).collect();
        let parts: Vec<Bson> = (0..self.below(3))
            .map(|_| self.pick(&[doc! { "n": self.below(4), "x": 1 }.into(), Bson::Int32(1)]))
            .collect();
        document.extend(self.pick(&[
            doc! { "tags": &tags },
            doc! { "tags": &tags },
            doc! { "tags": 1 },
            doc! {},
        ]));
        document.extend(
            self.pick(&[doc! { "inner": { "size": self.value("inner.size"), "y": 2 } }, doc! { "inner": 1 }]),
        );
        document.insert("parts", parts);
        document
    }

    fn condition(&self) -> Document {
        let path = self.pick(&PATHS);
        let (value, list) = (self.value(path), vec![self.value(path), self.value(path), self.value(path)]);
        let comparison = self.pick(&["$gt", "$gte", "$lt", "$lte"]);
        match self.below(13) {
            0..3 => doc! { path: value },
            3 | 4 => doc! { path: { comparison: value } },
            5 => doc! { path: { "$in": list } },
            6 => doc! { path: { "$ne": value } },
            7 => doc! { path: { "$nin": list } },
            8 => doc! { path: { "$not": { comparison: value } } },
            9 => {
                doc! { path: { "$type": self.pick(&["string", "number", "int", "date", "null", "object"]) } }
            }
            10 => doc! { path: { "$regex": self.pick(&["^a", r"^a\ b", r"^c\(", "[1-3]$", "^b\u{1}"]) } },
            11 => doc! { "$expr": { comparison: [format!("${path}"), { "$literal": value }] } },
            _ => doc! { path: { "$exists": self.below(2) == 0 } },
        }
    }

    fn filter(&self) -> Document {
        let mut all: Vec<Document> = (0..self.below(3)).map(|_| self.condition()).collect();
        if self.below(5) == 0 {
            all.push(doc! { "$or": [self.condition(), self.condition()] });
        }
        if all.is_empty() {
            doc! {}
        } else {
            doc! { "$and": all }
        }
    }

    /// An order without ties.
    fn sort(&self) -> Document {
        let direction = self.pick(&[1, -1]);
        let mut sort = self.pick(&[
            doc! { "at": direction },
            doc! { "level": direction },
            doc! { "kind": direction, "at": -direction },
            doc! {},
        ]);
        sort.insert("_id", direction);
        sort
    }

    fn row_stage(&self) -> Document {
        let lookup = |local: &str, foreign: &str| {
            doc! { "$lookup": { "from": "others", "localField": local, "foreignField": foreign, "as": "joined" } }
        };
        self.pick(&[
            doc! { "$project": { "kind": 1, "at": 1, "level": "$level", "name": "$mixed", "inner.size": 1, "parts.n": 1 } },
            doc! { "$project": { "kind": 1, "at": 1 } },
            doc! { "$project": { "mixed": 0, "parts.x": 0, "inner.y": 0 } },
            doc! { "$set": { "level": { "$type": "$kind" }, "name": "$$REMOVE", "copy": "$inner", "kind": "$level" } },
            doc! { "$set": { "inner.size": "$level" } },
            doc! { "$unwind": { "path": "$tags", "preserveNullAndEmptyArrays": self.below(2) == 0 } },
            doc! { "$setWindowFields": { "partitionBy": "$kind", "output": { "level": { "$max": "$at" } } } },
            lookup("kind", "kind"),
            lookup("tags", "tags"),
            doc! { "$match": self.filter() },
        ])
    }

    /// A pipeline, and whether it defines the order of its results.
    fn pipeline(&self) -> (Vec<Document>, bool) {
        let mut stages: Vec<Document> = (0..self.below(5) / 2).map(|_| self.row_stage()).collect();
        stages.insert(self.below(stages.len() as i32 + 1) as usize, doc! { "$match": self.filter() });
        let has_unique_ids = !stages.iter().any(|stage| stage.contains_key("$unwind"));
        let key = format!("${}", self.pick(&["kind", "level", "name", "tags"]));
        let is_ordered = match self.below(if has_unique_ids { 9 } else { 5 }) {
            0 => false,
            end @ 1..5 => {
                stages.push(match end {
                    1 => self.pick(&[doc! { "$count": "n" }, doc! { "$group": { "_id": 1, "n": { "$sum": 3 } } }]),
                    2 => doc! { "$group": { "_id": key } },
                    3 => doc! { "$group": { "_id": { "a": key, "b": "$inner.size" }, "n": { "$sum": 1 }, "sum": { "$sum": "$level" } } },
                    _ => doc! { "$group": { "_id": null, "low": { "$min": "$mixed" }, "high": { "$max": "$at" } } },
                });
                false
            }
            5 | 6 => {
                let accumulator = self.pick(&["$first", "$last"]);
                stages.extend([
                    doc! { "$sort": self.sort() },
                    doc! { "$group": { "_id": key, "id": { accumulator: "$_id" } } },
                ]);
                false
            }
            _ => {
                stages.push(doc! { "$sort": self.sort() });
                stages.extend([
                    doc! { "$skip": self.pick(&[0, 3, 150]) },
                    doc! { "$limit": self.pick(&[1, 20, 300]) },
                ]);
                let last = self.row_stage();
                let keeps_order = !last.contains_key("$setWindowFields");
                stages.push(last);
                keeps_order
            }
        };
        (stages, is_ordered)
    }
}

/// The results of the stages in their order, without indexes, batches or bytes.
pub(crate) fn evaluate(
    pipeline: &[Document],
    documents: &[Document],
    others: &[Document],
    collation: &Collation,
) -> Vec<Document> {
    let variables = Variables::default().with_collation(collation.clone());
    let mut cx =
        EvalContext::new(bson::DateTime::MIN, base::Timestamp::default()).with_variables(variables.clone());
    let given: Vec<Bson> = pipeline.iter().cloned().map(Bson::Document).collect();
    let inner = |pipeline: &SubPipeline, input: &[Document]| {
        let stages = Vec::from_iter(pipeline.stages.iter().filter_map(Bson::as_document).cloned());
        evaluate(&stages, input, others, collation)
    };
    let mut rows = documents.to_vec();
    for stage in Pipeline::parse(&given, &variables).expect("valid").stages {
        if let Stage::Router(RouterStage::UnionWith(union)) = &stage {
            rows.extend(inner(&union.pipeline, others));
            continue;
        }
        if let Stage::Router(RouterStage::Lookup(lookup)) = &stage {
            for row in &mut rows {
                let filter = lookup.fields.as_ref().expect("by fields").filter(DocRef::Tree(row), collation);
                let found = others
                    .iter()
                    .filter(|other| filter.matches(DocRef::Tree(other), &cx).expect("evaluates"));
                let found: Vec<Document> = found.cloned().collect();
                lookup.attach(row, lookup.pipeline.iter().fold(found, |found, stages| inner(stages, &found)));
            }
            continue;
        }
        let (mut root, mut out) =
            (Input::new(Apply::tree(Values::tree(rows.into_iter().map(Row::Tree)), &[stage])), Vec::new());
        while !root.is_done() {
            out.extend(root.next_now(&mut cx, 1).expect("evaluates").into_rows());
        }
        rows = out.into_iter().map(Row::into_tree).collect();
    }
    rows
}

/// A form in which equal results are equal. Of equal keys of a group, any may be returned.
pub(crate) fn comparable(
    rows: impl IntoIterator<Item = Bson>,
    is_ordered: bool,
    collation: &Collation,
) -> Vec<Vec<u8>> {
    let encoded = |row: Bson| {
        let mut key = Vec::new();
        collation.encode(&Value::from(&row), &mut key);
        key
    };
    let mut rows: Vec<Vec<u8>> = rows.into_iter().map(encoded).collect();
    if !is_ordered {
        rows.sort();
    }
    rows
}

pub(crate) fn ignoring_case() -> Collation {
    Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 2 })).expect("valid")
}

/// The paths of an index with their directions, and its options.
pub(crate) type Index<'a> = (&'a [(&'a str, i32)], IndexOptions);

pub(crate) async fn create_indexes(node: &Node, keys: &[Index<'_>]) {
    let index = |(number, (key, options)): (usize, &Index<'_>)| {
        let direction =
            |sign: i32| if sign > 0 { SortDirection::Ascending } else { SortDirection::Descending };
        let key: Vec<_> = key.iter().map(|(path, sign)| ((*path).to_owned(), direction(*sign))).collect();
        IndexSpec { name: format!("index{number}"), options: options.clone(), ..IndexSpec::new(key, false) }
    };
    let indexes = keys.iter().enumerate().map(index).collect();
    node.router
        .create_indexes(&node.cx, CreateIndexesCommand { namespace: things(), indexes })
        .await
        .expect("builds");
}

async fn compare_random_queries(seed: u64, key: &str, shards: u32) {
    let (dice, node) = (Dice(Random::new(seed)), Node::new().await);
    let mut documents: Vec<Document> = (0..DOCUMENTS).map(|id| dice.document(id)).collect();
    let others: Vec<Document> = (0..6).map(|id| dice.document(id)).collect();
    node.shard_by(doc! { key: "hashed" }, shards).await;
    let plain = IndexOptions::default;
    let indexes: [Index<'_>; 8] = [
        (&[("kind", 1), ("at", -1), ("_id", 1)], plain()),
        (&[("kind", -1), ("level", 1)], plain()),
        (&[("at", 1), ("_id", 1)], plain()),
        (&[("name", -1)], plain()),
        (&[("name", 1), ("mixed", 1)], IndexOptions { collation: Some(ignoring_case()), ..plain() }),
        (&[("mixed", 1)], IndexOptions { sparse: true, ..plain() }),
        (&[("tags", 1), ("at", 1)], plain()),
        (&[("inner.size", 1)], plain()),
    ];
    create_indexes(&node, &indexes).await;
    node.insert(documents.clone()).await;
    for id in (0..DOCUMENTS).step_by(7) {
        let new = dice.document(id);
        node.update(set(doc! { "_id": id }, new.clone())).await;
        documents[id as usize] = new;
    }
    node.assert_valid().await;
    node.insert_into("others", others.clone()).await;
    for _ in 0..QUERIES {
        let collation = if dice.below(5) == 0 { ignoring_case() } else { Collation::default() };
        let read = ReadSpec { collation: Some(collation.clone()), ..ReadSpec::default() };
        let (pipeline, is_ordered) = dice.pipeline();
        let given = pipeline.iter().cloned().map(Bson::Document).collect();
        let command = AggregateCommand {
            namespace: things(),
            pipeline: given,
            read: read.clone(),
            batch_size: Some(100_000),
        };
        let found = node.router.aggregate(&node.cx, command).await.expect("aggregates").batch;
        let found = comparable(found.iter().map(|row| row.to_document().into()), is_ordered, &collation);
        let expected = evaluate(&pipeline, &documents, &others, &collation).into_iter().map(Bson::Document);
        let expected = comparable(expected, is_ordered, &collation);
        let pipeline = Bson::from(pipeline);
        assert!(
            found == expected,
            "seed {seed}: {} rows, not {}: {pipeline} {collation:?}",
            found.len(),
            expected.len()
        );

        let (filter, key) = (dice.filter(), dice.pick(&PATHS));
        let matches = evaluate(&[doc! { "$match": &filter }], &documents, &others, &collation);
        let read = ReadSpec { filter: Some(encode(&filter)), ..read };
        let counted =
            node.router.count(&node.cx, CountCommand { namespace: things(), read: read.clone() }).await;
        assert_eq!(counted, Ok(matches.len() as u64), "seed {seed}: {filter} {collation:?}");
        let distinct = DistinctCommand { namespace: things(), key: key.to_owned(), read };
        let found = node.router.distinct(&node.cx, distinct).await.expect("finds values").values;
        let values = matches.iter().flat_map(|document| {
            let value = key.split('.').try_fold(Bson::Document(document.clone()), |value, name| {
                value.as_document()?.get(name).cloned()
            });
            value.map_or_else(Vec::new, |value| value.as_array().cloned().unwrap_or_else(|| vec![value]))
        });
        let mut expected = comparable(values, false, &collation);
        expected.dedup();
        assert!(
            comparable(found, false, &collation) == expected,
            "seed {seed}: {key} of {filter} {collation:?}"
        );
    }
}

pub(crate) fn seeds() -> std::ops::Range<u64> {
    let first = crate::seed::seed();
    first..first + std::env::var("PSDB_PLAN_SEEDS").map_or(1_u64, |seeds| seeds.parse().expect("a number"))
}

#[tokio::test]
async fn plans_on_one_shard_have_the_results_of_a_plain_scan() {
    for seed in seeds() {
        compare_random_queries(3 * seed, "_id", 1).await;
    }
}

#[tokio::test]
async fn plans_on_twelve_shards_have_the_results_of_a_plain_scan() {
    for seed in seeds() {
        compare_random_queries(3 * seed + 1, "_id", 12).await;
    }
}

/// With this key, each shard plans on its own.
#[tokio::test]
async fn plans_with_another_shard_key_have_the_results_of_a_plain_scan() {
    for seed in seeds() {
        compare_random_queries(3 * seed + 2, "at", 4).await;
    }
}

#[tokio::test]
async fn plans_examine_little_more_than_they_need() {
    let node = Node::new().await;
    let plain = IndexOptions::default;
    create_indexes(
        &node,
        &[(&[("site", 1), ("at", -1)], plain()), (&[("at", 1)], plain()), (&[("state", 1)], plain())],
    )
    .await;
    let state = |id: i32| if id < 150 { "old" } else { "done" };
    node.insert((0..3_000).map(|id| doc! { "_id": id, "site": id % 10, "at": id, "state": state(id) })).await;
    let newest = |filter: Document, limit: i32| {
        vec![doc! { "$match": filter }, doc! { "$sort": { "at": -1 } }, doc! { "$limit": limit }]
    };
    let first = doc! { "$group": { "_id": "$site", "at": { "$first": "$at" } } };
    // The most entries and documents.
    let cases = [
        (newest(doc! { "site": { "$in": [1, 4, 7] } }, 20), 63, 20),
        // The walk along `at` is given up for the 150 entries of `state`.
        (newest(doc! { "state": "old" }, 1), 450, 450),
        (vec![doc! { "$match": { "site": 3 } }, doc! { "$count": "n" }], 300, 0),
        (vec![doc! { "$match": { "state": { "$regex": "ld" } } }, doc! { "$count": "n" }], 3_000, 0),
        (vec![doc! { "$sort": { "at": 1 } }, doc! { "$skip": 2_000 }, doc! { "$limit": 5 }], 2_005, 5),
        (vec![doc! { "$sort": { "at": -1 } }, first], 50, 10),
        (vec![doc! { "$match": { "state": { "$ne": "done" } } }], 150, 150),
        (vec![doc! { "$match": { "$expr": { "$gt": ["$at", 2_990] } } }], 9, 9),
        (vec![doc! { "$project": { "time": "$at" } }, doc! { "$match": { "time": 7 } }], 1, 1),
    ];
    for (pipeline, keys_max, documents_max) in cases {
        let pipeline: Vec<Bson> = pipeline.into_iter().map(Bson::Document).collect();
        let command =
            AggregateCommand { namespace: things(), pipeline, read: ReadSpec::default(), batch_size: None };
        let explained = node
            .router
            .explain(&node.cx, ExplainCommand::Aggregate(command), Verbosity::ExecutionStats)
            .await;
        let explained = explained.expect("explains");
        let stages = explained.get_array("stages").ok();
        let cursor = stages
            .and_then(|stages| stages[0].as_document()?.get_document("$cursor").ok())
            .unwrap_or(&explained);
        let examined = |what| {
            cursor.get_document("executionStats").and_then(|stats| stats.get_i32(what)).expect("a count")
        };
        assert!(
            examined("totalKeysExamined") <= keys_max && examined("totalDocsExamined") <= documents_max,
            "{explained}"
        );
    }
}

#[tokio::test]
async fn a_join_whose_batch_finds_too_much_continues_with_fewer_rows() {
    let node = Node::new().await;
    node.insert((0..24).map(|id| doc! { "_id": id })).await;
    for id in 0..24 {
        node.insert_into("others", [doc! { "_id": id, "text": "x".repeat(1 << 20) }]).await;
    }
    let lookup =
        doc! { "$lookup": { "from": "others", "localField": "_id", "foreignField": "_id", "as": "found" } };
    let rows = node.aggregate(vec![lookup, doc! { "$project": { "ids": "$found._id" } }]).await;
    assert_eq!(rows, (0..24).map(|id| doc! { "_id": id, "ids": [id] }).collect::<Vec<_>>());
}

#[tokio::test]
async fn statements_of_one_command_find_what_earlier_ones_have_written() {
    let node = Node::new().await;
    node.create_index("code", false).await.expect("builds");
    node.insert([doc! { "_id": 0, "code": [7, 8] }, doc! { "_id": 1, "code": 5 }]).await;
    let upsert = |code: i32, update: Document| {
        updating(UpdateStatement { upsert: true, ..set(doc! { "code": code }, update) })
    };
    let count = || doc! { "$inc": { "n": 1 } };
    let statements = vec![
        upsert(1, count()),
        upsert(2, doc! { "$set": { "code": 2 }, "$inc": { "n": 1 } }),
        upsert(1, count()),
        upsert(5, doc! { "$set": { "code": 6 } }),
        upsert(6, count()),
        // The document of the second statement matches no longer when the first one has replaced it.
        upsert(7, doc! { "code": 7, "n": 1 }),
        upsert(8, count()),
    ];
    let reply = node.write(statements).await;
    assert_eq!((reply.n, reply.n_modified, reply.write_errors.len()), (7, 4, 0));
    assert_eq!(reply.upserted.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [0, 1, 6]);
    let read = ReadSpec {
        sort: Some(encode(&doc! { "code": 1 })),
        projection: Some(encode(&doc! { "_id": 0 })),
        ..matching(doc! {})
    };
    let found: Vec<Document> = node
        .find(router::command::FindCommand::new(things(), read))
        .await
        .batch
        .iter()
        .map(DocBuf::to_document)
        .collect();
    assert_eq!(
        found,
        [(1, 2), (2, 1), (6, 1), (7, 1), (8, 1)].map(|(code, n)| doc! { "code": code, "n": n })
    );
}
