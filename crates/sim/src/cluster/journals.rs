//! Transactions and plain writes that append to the same lists, and documents that move between shards.
//!
//! Invariants: the dependencies between all these operations have no cycle that snapshot isolation forbids, which `adya`, a port of
//! Elle, decides. Every snapshot has each moving document once.

use std::sync::Arc;

use adya::{Opts, Workload};
use bson::doc;
use futures::future::BoxFuture;
use router::command::{FindCommand, ReadSpec, WriteCommand};
use router::read_time::ReadAt;
use router::{OperationContext, ReadBackend, Router};
use serde_json::{Value, json};

use super::client::{Client, THINGS, Write, encode, namespace, update_statement, upsert_statement};
use super::transactions::Ended;
use crate::history::History;
use crate::request::list_items;
use crate::rpc::call_router;

/// The kind of the documents with these lists.
pub(super) const JOURNAL: &str = "journal";
/// The kind of the documents that move. Each belongs to the client with its number.
pub(super) const MOVER: &str = "counter-mover";

impl Client {
    /// Reads some lists and appends to others, in one attempt at a transaction.
    pub(super) async fn use_journals(&mut self) {
        self.txn += 1;
        let plan = |at| (self.pick(JOURNAL), self.world.chance(50).then(|| self.element(at)));
        // The last statement writes, so that other routers can tell the outcome.
        let mut planned: Vec<_> = (1..4).map(plan).collect();
        planned.push((self.pick(JOURNAL), Some(self.element(0))));
        let requested: Vec<Value> = planned.iter().map(|(name, element)| operation(name, *element)).collect();
        self.record("invoke", &requested);
        match self.attempt_journals(&planned).await {
            Some(done) => self.record("ok", &done),
            None => self.record("fail", &requested),
        }
    }

    /// The operations with their results. `None` if the transaction was aborted.
    async fn attempt_journals(&mut self, planned: &[(String, Option<i64>)]) -> Option<Vec<Value>> {
        let (number, mut done) = (self.txn, Vec::new());
        for (name, element) in planned {
            let starts = done.is_empty();
            done.push(match element {
                None => {
                    json!(["r", name, list_items(&self.read_in_transaction(name, number, starts).await?)])
                }
                Some(element) => {
                    let push = doc! { "$push": { "items": element } };
                    self.update_in_transaction(name, push, number, starts)
                        .await
                        .then(|| operation(name, Some(*element)))?
                }
            });
        }
        matches!(self.commit(number).await, Ended::Committed).then_some(done)
    }

    /// Appends to a list outside of transactions.
    pub(super) async fn append_to_journal(&mut self) {
        self.txn += 1;
        let (name, element) = (self.pick(JOURNAL), self.element(0));
        let operations = [operation(&name, Some(element))];
        self.record("invoke", &operations);
        let written = self.write(self.update(&name, doc! { "$push": { "items": element } })).await;
        self.expect_one(&written.reply, &format!("append to {name}"));
        self.record("ok", &operations);
    }

    fn element(&self, position: i64) -> i64 {
        i64::from(self.number) * 1_000_000 + self.txn * 10 + position
    }

    fn record(&self, kind: &str, operations: &[Value]) {
        let event = json!({ "type": kind, "process": self.number, "value": operations });
        self.world.history.lock().journal_events.push(event.to_string());
    }

    /// Changes the tag of this client's document, which is a part of some shard keys.
    pub(super) async fn move_document(&mut self) {
        let name = format!("{MOVER}-{}", self.number);
        let Some(seat) = self.world.history.lock().documents.get(&name).copied() else { return };
        let at = self.world.history.lock().begin_increment(&name);
        let filter = doc! { "_id": &name, "alias": &name, "seat": seat, "tag": -(at as i64) };
        let update = update_statement(filter, doc! { "$inc": { "n": 1_i64, "tag": -1 } }, false);
        let written = self.write(Write::Write(WriteCommand::new(namespace(THINGS), vec![update]))).await;
        self.expect_one(&written.reply, &format!("move {name}"));
        self.world.history.lock().end_increment(&name, at);
    }

    /// Upserts a moving document without its shard key. That must find it, and not insert another one.
    pub(super) async fn upsert_mover(&mut self) {
        let name = self.pick(MOVER);
        let statement = upsert_statement(self.filter(&name), doc! { "$set": { "seen": self.txn } });
        let command = WriteCommand::new(namespace(THINGS), vec![statement]);
        let written = self.write(Write::Write(command)).await;
        self.expect_one(&written.reply, &format!("upsert {name}"));
        if !written.reply.upserted.is_empty() {
            self.world.violation(format!("an upsert has inserted {name} again"));
        }
    }

    /// Looks for a moving document in a snapshot.
    pub(super) async fn find_mover(&mut self) {
        let name = self.pick(MOVER);
        let command = FindCommand::new(namespace(THINGS), ReadSpec::matching(encode(&self.filter(&name))));
        let cx = OperationContext { at: ReadAt::Snapshot(None), ..OperationContext::default() };
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.find(&cx, command).await })
        };
        if let Ok(reply) = call_router(&self.world, self.node, self.timeout_ms, find).await
            && reply.batch.len() != 1
        {
            self.world.violation(format!("a snapshot has {name} {} times", reply.batch.len()));
        }
    }
}

/// An append of the element, or without one a read, as `adya` describes it.
fn operation(name: &str, element: Option<i64>) -> Value {
    json!([if element.is_some() { "append" } else { "r" }, name, element])
}

/// Looks for anomalies in the operations on the lists.
pub(super) fn check(history: &mut History) {
    if history.journal_events.is_empty() {
        return;
    }
    let events = adya::history::History::from_json(&history.journal_events.join("\n"))
        .expect("clients record valid events");
    // Times follow causality: of two writes without any contact, a snapshot may have only the later one.
    let options = Opts { models: vec!["snapshot-isolation".to_owned()], ..Opts::default() };
    let found = adya::check(&events, Workload::ListAppend, &options).anomalies.into_iter();
    for anomaly in
        found.filter(|(kind, _)| kind != "empty-transaction-graph").flat_map(|(_, anomalies)| anomalies)
    {
        history.violation(format!("{}: {}", anomaly.kind, anomaly.explanation));
    }
}
