//! Multi-document transactions while shards, primaries and routers change.
//!
//! Some counters have a twin, usually in another shard. Both are only incremented together, in transactions. Invariants: every
//! snapshot has equal values. No increment is lost or counted twice, whoever is asked for the outcome of a commit. Each plain read
//! has every increment that was acknowledged before.

use std::sync::Arc;

use base::{Code, SessionId};
use bson::{Document, doc};
use futures::future::BoxFuture;
use router::command::{FindCommand, ReadSpec, WriteCommand};
use router::read_time::{ReadAt, TransactionStatement};
use router::{OperationContext, ReadBackend, Router, TransactionBackend, WriteBackend, aborts_transaction};

use super::client::{Client, SHARED, THINGS, encode, namespace, update_statement};
use super::snapshots::Pair;
use crate::rpc::{CallFailure, call_router};

/// The kinds of the counters that are incremented together.
pub(super) const TWINS: Pair<&str> = ["counter-left", "counter-right"];

/// How an attempt at a transaction has ended.
pub(super) enum Ended {
    Committed,
    /// Nothing was written, and the transaction can be repeated.
    Aborted,
}

impl Client {
    /// Increments a counter and its twin.
    pub(super) async fn increment_twins(&mut self) {
        let names = self.pick_twins();
        let begun = names.each_ref().map(|name| self.world.history.lock().begin_increment(name));
        while let Ended::Aborted = self.attempt_increments(&names).await {
            self.world.pause(self.world.choose(20) + 1).await;
        }
        let mut history = self.world.history.lock();
        history.transactions += 1;
        for (name, at) in names.iter().zip(begun) {
            history.end_increment(name, at);
        }
    }

    /// Reads a counter and its twin in one snapshot, and then each of them.
    pub(super) async fn read_twins(&mut self) {
        let names = self.pick_twins();
        let invoked = self.now();
        if let Some(values) = self.read_snapshot_of(&names).await {
            let [left, right] = values;
            let mut history = self.world.history.lock();
            for (name, value) in names.iter().zip(values) {
                history.note_counter(name.clone(), invoked, value);
            }
            if left != right {
                history.violation(format!("a snapshot has {names:?} as {values:?}"));
            }
        }
        for name in names {
            let invoked = self.now();
            if let Some(value) = self.read_number(&name).await {
                self.world.history.lock().note_counter(name, invoked, value);
            }
        }
    }

    fn pick_twins(&self) -> Pair<String> {
        let number = self.world.choose(SHARED);
        TWINS.map(|kind| format!("{kind}-{number}"))
    }

    async fn attempt_increments(&mut self, names: &Pair<String>) -> Ended {
        self.txn += 1;
        let number = self.txn;
        let mut order = [0, 1];
        if self.world.chance(50) {
            order.reverse();
        }
        for (position, at) in order.into_iter().enumerate() {
            let name = names.get(at).expect("there are two");
            if self.world.chance(30) && self.read_in_transaction(name, number, position == 0).await.is_none()
            {
                return Ended::Aborted;
            }
            let starts = position == 0 && !self.has_begun(number);
            if !self.update_in_transaction(name, doc! { "$inc": { "n": 1_i64 } }, number, starts).await {
                return Ended::Aborted;
            }
        }
        if self.world.chance(10) {
            self.abort(number).await;
            return Ended::Aborted;
        }
        self.commit(number).await
    }

    /// Whether this client has sent a statement of the transaction.
    fn has_begun(&self, number: i64) -> bool {
        self.begun == number
    }

    pub(super) fn transaction(&mut self, number: i64, starts: bool) -> OperationContext {
        self.begun = number;
        OperationContext {
            session: Some(SessionId([self.number | 0x80; 16])),
            at: ReadAt::Transaction(TransactionStatement { number, starts }),
            ..OperationContext::default()
        }
    }

    pub(super) async fn read_in_transaction(
        &mut self,
        name: &str,
        number: i64,
        starts: bool,
    ) -> Option<Document> {
        let command = FindCommand::new(namespace(THINGS), ReadSpec::matching(encode(&self.filter(name))));
        let cx = self.transaction(number, starts);
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.find(&cx, command).await })
        };
        match call_router(&self.world, self.node, self.timeout_ms, find).await {
            Ok(reply) if reply.batch.len() == 1 => {
                return reply.batch.first().map(document::DocBuf::to_document);
            }
            Ok(reply) => {
                self.world
                    .violation(format!("a transaction has found {} documents {name}", reply.batch.len()));
            }
            Err(failure) => self.after_statement(failure).await,
        }
        None
    }

    pub(super) async fn update_in_transaction(
        &mut self,
        name: &str,
        change: Document,
        number: i64,
        starts: bool,
    ) -> bool {
        let update = update_statement(self.filter(name), change, false);
        let command = WriteCommand::new(namespace(THINGS), vec![update]);
        let cx = self.transaction(number, starts);
        let write = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.write(&cx, command).await })
        };
        match call_router(&self.world, self.node, self.timeout_ms, write).await {
            Ok(reply) if reply.n == 1 && reply.write_errors.is_empty() => return true,
            Ok(reply) => {
                self.world.violation(format!("a transaction updates {name}: {reply:?}"));
            }
            Err(failure) => self.after_statement(failure).await,
        }
        false
    }

    /// After the error of a statement, the transaction is over.
    pub(super) async fn after_statement(&mut self, failure: CallFailure) {
        match &failure {
            CallFailure::Refused(error) if aborts_transaction(error) => {}
            failure => self.wait_after(failure).await,
        }
    }

    pub(super) async fn abort(&mut self, number: i64) {
        let cx = self.transaction(number, false);
        let abort = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.abort_transaction(&cx, None).await })
        };
        // Whatever the answer is, nobody sends a commit.
        let _ = call_router(&self.world, self.node, self.timeout_ms, abort).await;
    }

    /// Commits a transaction. Asks other routers until one of them knows the outcome.
    pub(super) async fn commit(&mut self, number: i64) -> Ended {
        let Some(token) = self.recovery_token(number).await else { return Ended::Aborted };
        // Some drivers keep no token if the cluster looks like a replica set.
        let mut has_token = number % 3 != 0;
        loop {
            let token = Some(token.clone()).filter(|_| has_token);
            let cx = self.transaction(number, false);
            let commit = |router: Arc<Router>| -> BoxFuture<'static, _> {
                Box::pin(async move { router.commit_transaction(&cx, token.as_ref()).await })
            };
            let node = self.node;
            let answer = call_router(&self.world, node, self.timeout_ms, commit).await;
            self.world.trace(&format!("client {} commits {number} through {node}: {answer:?}", self.number));
            match answer {
                // Drivers may repeat a commit, also through another router.
                Ok(()) if self.world.chance(20) => self.node = self.world.pick(&self.world.members()),
                Ok(()) => return Ended::Committed,
                Err(CallFailure::Refused(error)) if aborts_transaction(&error) => return Ended::Aborted,
                // Each shard that was asked has a record of the transaction. If one of them is dropped, only the token finds the outcome.
                Err(CallFailure::Refused(error)) if error.code == Code::QUERY_PLAN_KILLED && !has_token => {
                    has_token = true;
                }
                Err(failure) => self.wait_after(&failure).await,
            }
        }
    }

    /// What the replies to statements contain.
    async fn recovery_token(&mut self, number: i64) -> Option<Document> {
        let cx = self.transaction(number, false);
        let ask = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { Ok(router.recovery_token(&cx).to_document()) })
        };
        let token = call_router(&self.world, self.node, self.timeout_ms, ask).await.ok()?;
        // The node was restarted, and has forgotten the transaction.
        (!token.is_empty()).then_some(token)
    }
}
