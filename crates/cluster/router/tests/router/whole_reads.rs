//! What becomes of a long join when a transaction is committed, and of a cursor that keeps its views or loses one.

use std::sync::Arc;
use std::time::Duration;

use base::limits::CURSOR_IDLE_MS_MAX;
use base::versions::SUPPORTED;
use base::{Code, SessionId};
use bson::{Bson, Document, doc};
use catalog::{IndexSpec, KeyKind, ReshardPhase};
use document::DocBuf;
use router::command::{
    AggregateCommand, CreateIndexesCommand, CursorReply, FindCommand, GetMoreCommand, ReadSpec, WriteCommand,
    WriteStatement,
};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    CursorBackend, DefinitionBackend, OperationContext, ReadBackend, ShardRequest, ShardSelector,
    ShardingBackend, TransactionBackend, WriteBackend,
};

use crate::repair::cluster::Cluster;
use crate::support::{encode, insertion, matching, named, set, set_all, things, updating};

const SUM: i32 = 299 * 300 / 2;

/// Three nodes with 300 accounts.
struct Bank {
    cluster: Arc<Cluster>,
    cx: OperationContext,
}

impl Bank {
    async fn new(shards: u32) -> Bank {
        let bank = Bank { cluster: Cluster::start(3, SUPPORTED).await, cx: OperationContext::default() };
        let request = ShardRequest {
            namespace: things(),
            key: doc! { "k": 1 },
            shards: Some(shards),
            unique_ids: None,
        };
        bank.cluster.node(1).router().shard_collection(&bank.cx, request).await.expect("shards");
        bank.write(&bank.cx, (0..300).map(|id| insertion(&doc! { "_id": id, "k": id, "n": id })).collect())
            .await;
        bank
    }

    async fn write(&self, cx: &OperationContext, statements: Vec<WriteStatement>) {
        let reply = self.cluster.node(1).router().write(cx, WriteCommand::new(things(), statements)).await;
        assert_eq!(reply.expect("writes").write_errors, []);
        self.pass(1).await;
    }

    async fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.cluster.node(1).router().announce_lasting_transactions();
        }
    }

    async fn transfer(&self, number: i64) {
        let cx = |starts| OperationContext {
            session: Some(SessionId([1; 16])),
            at: ReadAt::Transaction(TransactionStatement { number, starts }),
            ..OperationContext::default()
        };
        let add = |k: i32, n: i32| updating(set(doc! { "k": k }, doc! { "$inc": { "n": n } }));
        self.write(&cx(true), vec![add(0, 5), add(299, -5)]).await;
        self.cluster.node(1).router().commit_transaction(&cx(false), None).await.expect("commits");
        self.pass(1).await;
    }

    async fn aggregate(&self, collection: &str, stages: Vec<Document>) -> CursorReply {
        let (namespace, pipeline) = (named(collection), stages.into_iter().map(Bson::Document).collect());
        let command =
            AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size: Some(2) };
        self.cluster.node(1).router().aggregate(&self.cx, command).await.expect("aggregates")
    }

    /// The first batch of all accounts, from an index.
    async fn find_by(&self, sort: Document) -> CursorReply {
        let (node, indexes) =
            (self.cluster.node(1), vec![IndexSpec::new(vec![("n".to_owned(), KeyKind::Ascending)], false)]);
        node.router()
            .create_indexes(&self.cx, CreateIndexesCommand { namespace: things(), indexes })
            .await
            .expect("builds");
        self.pass(10).await;
        let read = ReadSpec { sort: Some(encode(&sort)), ..matching(doc! {}) };
        let command = FindCommand { batch_size: Some(2), ..FindCommand::new(things(), read) };
        node.router()
            .find(&OperationContext { keeps_cursor: true, ..self.cx.clone() }, command)
            .await
            .expect("finds")
    }

    async fn negate(&self) {
        self.write(&self.cx, vec![updating(set_all(doc! {}, doc! { "$mul": { "n": -1 } }))]).await;
    }

    /// The balances in all batches.
    async fn balances(&self, mut reply: CursorReply) -> Result<Vec<i32>, Code> {
        let mut rows = std::mem::take(&mut reply.batch);
        while let Some(cursor) = reply.cursor {
            assert_eq!(reply.read_time, None);
            let command = GetMoreCommand { cursor, namespace: reply.namespace, batch_size: Some(50) };
            reply = self
                .cluster
                .node(1)
                .router()
                .get_more(&self.cx, command)
                .await
                .map_err(|error| error.code)?;
            rows.append(&mut reply.batch);
        }
        Ok(rows.iter().map(DocBuf::to_document).map(|row| row.get_i32("n").expect("has one")).collect())
    }

    async fn sum(&self, reply: CursorReply) -> Result<i32, Code> {
        Ok(self.balances(reply).await?.iter().sum())
    }
}

/// Reads the first accounts, and all others only later.
fn union() -> Vec<Document> {
    let others = doc! { "coll": "things", "pipeline": [{ "$match": { "_id": { "$gt": 9 } } }] };
    vec![doc! { "$match": { "_id": { "$lte": 9 } } }, doc! { "$unionWith": others }]
}

#[tokio::test(start_paused = true)]
async fn an_open_join_outlasts_the_first_transaction_and_a_split() {
    for shards in [1, 12] {
        let bank = Bank::new(shards).await;
        let first = bank.aggregate("things", union()).await;
        bank.transfer(1).await;
        bank.pass(150).await;
        assert_eq!(bank.sum(first).await, Ok(SUM));

        bank.aggregate("things", [union(), vec![doc! { "$merge": "copy" }]].concat()).await;
        assert_eq!(bank.sum(bank.aggregate("copy", Vec::new()).await).await, Ok(SUM));

        let second = bank.aggregate("things", union()).await;
        bank.transfer(2).await;
        let (node, shard) = (bank.cluster.node(1), ShardSelector::Hash(0));
        node.router().split_shard(&bank.cx, &things(), &shard, 2).await.expect("splits");
        bank.pass(150).await;
        assert_eq!(bank.sum(second).await, Ok(SUM));

        bank.pass(70).await;
        let catalog = node.host().catalog_state().expect("it has a copy");
        assert_eq!(catalog.find(&things()).map(|record| record.retired.len()), Some(0));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_outside_of_transactions_and_splits_end_no_join() {
    let bank = Bank::new(12).await;
    let reply = bank.aggregate("things", union()).await;
    bank.write(&bank.cx, (300..400).map(|id| insertion(&doc! { "_id": id, "k": id, "n": 0 })).collect())
        .await;
    bank.write(&bank.cx, vec![updating(set_all(doc! {}, doc! { "$set": { "seen": true } }))]).await;
    for k in 20..25 {
        bank.write(&bank.cx, vec![updating(set(doc! { "k": k }, doc! { "$set": { "k": -k } }))]).await;
    }
    bank.cluster
        .node(1)
        .router()
        .split_shard(&bank.cx, &things(), &ShardSelector::Hash(0), 2)
        .await
        .expect("splits");
    assert_eq!(bank.sum(reply).await, Ok(SUM));
}

#[tokio::test(start_paused = true)]
async fn an_old_cursor_returns_each_document_once() {
    for shards in [1, 12] {
        let bank = Bank::new(shards).await;
        let nodes = [1, 2, 3].map(|number| bank.cluster.node(number));
        let reply = bank.find_by(doc! { "n": 1 }).await;
        bank.negate().await;
        let mut pinned = nodes.each_ref().map(|node| node.router().pinned_memory());
        for _ in 0..2 * CURSOR_IDLE_MS_MAX / 60_000 {
            bank.pass(60).await;
            nodes.iter().for_each(|node| node.router().expire_cursors());
            nodes.iter().zip(&mut pinned).for_each(|(node, pinned)| node.router().limit_pinned(pinned));
        }
        assert_eq!(bank.balances(reply).await, Ok(Vec::from_iter(0..300)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cursor_without_its_view_continues_only_if_that_changes_no_document() {
    let ended = Err(Code::QUERY_PLAN_KILLED);
    let cases = [
        ("n", "nothing", Ok(300)),
        ("n", "update", ended),
        ("_id", "update", Ok(300)),
        ("_id", "transfer", ended),
    ];
    for ((sort, event, expected), splits) in cases.into_iter().flat_map(|case| [(case, false), (case, true)])
    {
        let bank = Bank::new(1).await;
        let (node, shard) = (bank.cluster.node(1), ShardSelector::Hash(0));
        node.router()
            .move_shard(&bank.cx, &things(), &shard, &bank.cluster.facts(3).name)
            .await
            .expect("moves");
        let reply = bank.find_by(doc! { sort: 1 }).await;
        match event {
            "update" => bank.negate().await,
            "transfer" => bank.transfer(1).await,
            _ => {}
        }
        if splits {
            node.router().split_shard(&bank.cx, &things(), &shard, 2).await.expect("splits");
        }
        bank.cluster.kill(3);
        bank.pass(10).await;
        // New shards cannot tell whether their documents were written.
        let expected = if splits && sort == "n" { ended } else { expected };
        assert_eq!(bank.balances(reply).await.map(|all| all.len()), expected, "{sort} {event} {splits}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_any_moment_of_a_split_can_be_read_afterwards() {
    let (bank, has_ended) = (Bank::new(2).await, std::cell::Cell::new(false));
    let (node, other) = (bank.cluster.node(1), bank.cluster.node(2));
    let find = async |namespace, time| {
        let cx = OperationContext { at: ReadAt::Snapshot(time), ..OperationContext::default() };
        let command =
            FindCommand { batch_size: Some(1_000), ..FindCommand::new(namespace, matching(doc! {})) };
        node.router().find(&cx, command).await.map_err(|error| error.code)
    };
    let split = async {
        other.router().split_shard(&bank.cx, &things(), &ShardSelector::Hash(0), 2).await.expect("splits");
        has_ended.set(true);
    };
    let sessions = async {
        let mut times = Vec::new();
        while !has_ended.get() {
            let catalog = node.host().catalog_state().expect("it has a copy");
            let reshard = catalog.find(&things()).and_then(|record| record.reshard.as_ref());
            if reshard.is_some_and(|reshard| reshard.phase == ReshardPhase::Sealing) {
                times.push(find(named("other"), None).await.expect("finds").read_time);
            }
            tokio::task::yield_now().await;
            tokio::time::advance(Duration::from_micros(100)).await;
        }
        assert!(!times.is_empty());
        times
    };
    for time in futures::join!(split, sessions).1 {
        assert_eq!(find(things(), time).await.map(|reply| reply.batch.len()), Ok(300));
    }
}

#[tokio::test(start_paused = true)]
async fn pages_of_a_sort_after_other_stages_are_parts_of_the_whole_result() {
    let tied = || doc! { "$set": { "tie": { "$mod": ["$n", 3] } } };
    let grouped = doc! { "$group": { "_id": { "$mod": ["$n", 100] }, "all": { "$addToSet": "$k" } } };
    let pushed = doc! { "$group": { "_id": null, "n": { "$push": "$n" } } };
    let unwound = doc! { "$unwind": "$n" };
    let sort = |field: &str| doc! { "$sort": { field: 1 } };
    let beginnings = [
        vec![doc! { "$project": { "_id": 0, "none": 1, "n": { "$subtract": [0, "$n"] } } }, sort("none")],
        vec![grouped, doc! { "$replaceWith": { "all": "$all", "n": "$_id" } }, sort("none")],
        vec![pushed.clone(), unwound.clone(), sort("none")],
        vec![pushed, sort("_id"), unwound, sort("none")],
        vec![tied(), doc! { "$set": { "_id": "$tie" } }, sort("tie")],
    ];
    let banks = [Bank::new(1).await, Bank::new(12).await];
    for stages in beginnings {
        let rows = async |bank: &Bank, stages: Vec<Document>| {
            bank.balances(bank.aggregate("things", stages).await).await.expect("reads")
        };
        let whole = rows(&banks[0], stages.clone()).await;
        let (earlier, last) = stages.split_at(stages.len() - 1);
        let unpacked = [doc! { "$unwind": "$rows" }, doc! { "$replaceWith": "$rows" }];
        let in_facet = [earlier, &[doc! { "$facet": { "rows": last } }], &unpacked].concat();
        assert_eq!(rows(&banks[0], in_facet.clone()).await, rows(&banks[1], in_facet).await);
        for bank in &banks {
            let page = |cut| rows(bank, [stages.clone(), vec![cut]].concat());
            assert_eq!([page(doc! { "$limit": 40 }).await, page(doc! { "$skip": 40 }).await].concat(), whole);
        }
    }
}
