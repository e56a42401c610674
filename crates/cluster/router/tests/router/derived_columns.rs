//! Repeated scans get columns, and these change no answer. A hint makes the same query read the documents.

use std::time::Duration;

use bson::{Bson, Document, bson, doc};
use catalog::SettingChange;
use columns::derived::{ColumnState, ColumnStats};
use document::{DocBuf, Random};
use query::read::Hint;
use router::command::{
    AggregateCommand, CountCommand, DistinctCommand, ExplainCommand, ReadSpec, Verbosity, WriteStatement,
};
use router::{ClusterBackend, MonitoringBackend, OperationContext, ReadBackend};
use storage::Direction;

use crate::seed::seed;
use crate::support::{Node, encode, insertion, matching, set, things, updating};

const DOCUMENTS: u64 = 600;

#[derive(Clone, Debug)]
enum Query {
    Pipeline(Bson),
    Count(Document),
    Distinct(&'static str),
}

fn queries() -> Vec<Query> {
    let by_id = doc! { "$sort": { "_id": 1 } };
    let pipelines = [
        bson!([{ "$group": { "_id": "$kind", "n": { "$sum": "$n" }, "least": { "$min": "$n" } } }, &by_id]),
        bson!([{ "$group": { "_id": "$mixed", "n": { "$sum": 1 } } }, &by_id]),
        bson!([{ "$group": { "_id": "$kind", "first": { "$first": "$mixed" }, "all": { "$push": "$n" } } }]),
        bson!([{ "$unwind": "$lines" }, { "$group": { "_id": "$lines.tag", "n": { "$sum": "$lines.qty" } } }, &by_id]),
        bson!([{ "$unwind": "$lines" }, { "$group": { "_id": "$lines.tag", "last": { "$last": "$lines" } } }]),
        bson!([{ "$project": { "size": { "$size": "$lines" } } }, { "$sort": { "size": -1 } }, { "$limit": 9 }]),
        bson!([{ "$sort": { "n": 1 } }, { "$group": { "_id": "$kind", "id": { "$first": "$_id" } } }, &by_id]),
        bson!([{ "$match": { "n": { "$lt": 50 } } }, { "$project": { "mixed": 1, "lines.qty": 1 } }]),
        bson!([{ "$match": { "n": { "$lt": 2 } } }]),
        bson!([{ "$match": { "n": { "$gt": 97 } } }, { "$skip": 2 }, { "$limit": 30 }]),
        bson!([{ "$sort": { "kind": -1 } }, { "$skip": 3 }, { "$limit": 5 }]),
        bson!([{ "$sort": { "lines.qty": -1, "mixed": 1 } }, { "$limit": 5 }]),
        // Its error names the first document.
        bson!([{ "$group": { "_id": 0, "n": { "$sum": { "$toInt": { "$concat": ["x", { "$toString": "$_id" }] } } } } }]),
    ];
    let others =
        [Query::Count(doc! { "lines.qty": 3 }), Query::Distinct("lines.tag"), Query::Distinct("mixed")];
    pipelines.into_iter().map(Query::Pipeline).chain(others).collect()
}

fn thing(id: u64, random: &Random) -> Document {
    let below = |bound: u64| (random.next_u64() % bound) as i32;
    let lines = (0..below(4)).map(|_| doc! { "qty": below(9), "tag": format!("t{}", below(5)) });
    let mut thing = doc! { "_id": id as i32, "kind": format!("k{}", below(4)), "n": below(100), "lines": Vec::from_iter(lines) };
    let mixed =
        [bson!(1), bson!(1.0), bson!(1_i64), bson!(f64::NAN), bson!(null), bson!("1"), bson!({ "a": [1] })];
    thing.extend(mixed.get(below(8) as usize).map(|value| ("mixed".to_owned(), value.clone())));
    thing
}

/// Replaces, deletes and inserts documents.
fn changes(round: u64, random: &Random) -> Vec<WriteStatement> {
    let change = |number: u64| {
        let id = random.next_u64() % DOCUMENTS;
        match number % 3 {
            0 => updating(set(doc! { "_id": id as i32 }, thing(id, random))),
            1 => WriteStatement::Delete(matching(doc! { "_id": id as i32 }).into()),
            _ => insertion(&thing(DOCUMENTS + 100 * round + number, random)),
        }
    };
    (0..60 >> round).map(change).collect()
}

impl Node {
    async fn set_parameter(&self, name: &str, value: impl Into<Bson>) {
        self.router
            .change_settings(vec![SettingChange::set(name, value).expect("encodes")])
            .await
            .expect("is set");
    }

    async fn answer(&self, cx: &OperationContext, query: &Query, hint: Option<Hint>) -> String {
        let (namespace, read) = (things(), ReadSpec { hint, ..ReadSpec::default() });
        match query {
            Query::Pipeline(stages) => {
                let pipeline = stages.as_array().expect("is a list").clone();
                let reply = self
                    .router
                    .aggregate(cx, AggregateCommand { namespace, pipeline, read, batch_size: Some(10_000) })
                    .await;
                format!(
                    "{:?}",
                    reply.map(|reply| Vec::from_iter(reply.batch.iter().map(DocBuf::to_document)))
                )
            }
            Query::Count(filter) => {
                let read = ReadSpec { filter: Some(encode(filter)), ..read };
                format!("{:?}", self.router.count(cx, CountCommand { namespace, read }).await)
            }
            Query::Distinct(key) => {
                let reply = self
                    .router
                    .distinct(cx, DistinctCommand { namespace, key: (*key).to_owned(), read })
                    .await;
                format!("{:?}", reply.map(|reply| reply.values))
            }
        }
    }

    async fn column_stats(&self) -> Option<ColumnStats> {
        self.router.collection_stats(&self.cx, things()).await.expect("has statistics").columns
    }

    async fn await_columns(&self, state: Option<ColumnState>) {
        let reached = async {
            while self.column_stats().await.map(|stats| stats.state) != state {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reached).await.expect("the columns reach their state");
    }

    async fn repeat(&self, queries: &[Query]) {
        for query in queries.iter().cycle().take(3 * queries.len()) {
            self.answer(&self.cx, query, None).await;
        }
    }

    async fn compare_answers(&self, cx: &OperationContext, queries: &[Query]) {
        for query in queries {
            let scans = self.router.query_metrics().columns.scans;
            let expected = self.answer(cx, query, Some(Hint::Natural(Direction::Forward))).await;
            assert_eq!(self.router.query_metrics().columns.scans, scans);
            assert_eq!(self.answer(cx, query, None).await, expected, "{query:?}");
            assert!(self.router.query_metrics().columns.scans > scans, "no columns for {query:?}");
            assert_eq!(self.router.query_metrics().columns.fallbacks, 0, "{query:?}");
        }
    }
}

#[tokio::test]
async fn columns_change_no_answer_under_writes_and_in_a_transaction() {
    let (random, queries) = (Random::new(seed()), queries());
    for shards in [1, 3] {
        let node = Node::new().await;
        node.set_parameter("columnsMinDocuments", 1).await;
        node.shard_by(doc! { "_id": "hashed" }, shards).await;
        node.insert((0..DOCUMENTS).map(|id| thing(id, &random))).await;
        node.repeat(&queries).await;
        node.await_columns(Some(ColumnState::Ready)).await;
        for round in 0..3 {
            node.compare_answers(&node.cx, &queries).await;
            node.write(changes(round, &random)).await;
        }
        let (transaction, _) = node.begin(1, changes(3, &random)).await;
        node.insert((2 * DOCUMENTS..).take(9).map(|id| thing(id, &random))).await;
        node.compare_answers(&node.cx, &queries).await;
        // An error would end the transaction.
        node.compare_answers(&transaction, &[&queries[..12], &queries[13..]].concat()).await;
    }
}

#[tokio::test]
async fn an_equal_value_with_other_bytes_is_a_change() {
    let (node, queries) = (Node::new().await, [Query::Pipeline(bson!([{ "$project": { "n": 1 } }]))]);
    let decimal = |text: &str| Bson::Decimal128(text.parse().expect("is a number"));
    node.set_parameter("columnsMinDocuments", 1).await;
    node.insert([doc! { "_id": 1 }]).await;
    node.repeat(&queries).await;
    node.await_columns(Some(ColumnState::Ready)).await;
    for n in [bson!(0.0), bson!(-0.0), decimal("1.0"), decimal("1.00")] {
        node.update(set(doc! { "_id": 1 }, doc! { "n": n })).await;
        node.compare_answers(&node.cx, &queries).await;
    }
}

#[tokio::test]
async fn only_scans_that_would_gain_get_columns_until_they_are_turned_off() {
    let node = Node::new().await;
    let (last, count) = (doc! { "n": { "$gte": 4_990 } }, [Query::Count(doc! { "n": 1 })]);
    node.insert((0..5_000).map(|id| doc! { "_id": id, "n": id })).await;
    node.repeat(&count).await;
    node.set_parameter("columnsMinDocuments", 5_000).await;
    let wide = bson!([{ "$match": { "n": { "$gte": 0 } } }]);
    node.repeat(&[wide, bson!([{ "$match": { "n": 5 } }, { "$limit": 1 }])].map(Query::Pipeline)).await;
    assert_eq!(node.column_stats().await, None);

    let explained = async || {
        let read = ExplainCommand::Read { namespace: things(), read: matching(last.clone()) };
        let reply = node.router.explain(&node.cx, read, Verbosity::ExecutionStats).await.expect("explains");
        let stage =
            reply.get_document("executionStats").and_then(|stats| stats.get_document("executionStages"));
        stage.expect("has a stage").get_document("psdbColumns").ok().cloned()
    };
    node.repeat(&count).await;
    node.await_columns(Some(ColumnState::Ready)).await;
    let expected =
        doc! { "paths": ["n"], "rows": 904, "blocksRead": 1, "blocksSkipped": 1, "docsFetched": 10 };
    assert_eq!(explained().await, Some(expected));
    node.set_parameter("columnsEnabled", false).await;
    assert_eq!(explained().await, None);
    node.await_columns(None).await;
}
