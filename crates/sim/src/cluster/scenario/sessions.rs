//! The clients of scenarios in which several transactions run at once, on any node.

use std::sync::Arc;

use base::{NodeId, Result, SessionId};
use bson::Document;
use router::command::{FindAndModifyCommand, FindCommand, ReadSpec, WriteStatement};
use router::read_time::{ReadAt, TransactionStatement};
use router::{OperationContext, ReadBackend, Router, TransactionBackend, WriteBackend, aborts_transaction};

use super::fixture::{Fixture, OTHER_ROUTER};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::rpc::CallFailure;
use crate::world::sleep_ms;

/// A session that runs one transaction after the other. A failed statement ends its transaction.
pub(super) struct Session<'a> {
    fixture: &'a Fixture,
    node: NodeId,
    id: SessionId,
    number: i64,
    has_begun: bool,
    token: Option<Document>,
}

impl Fixture {
    pub(super) fn session(&self, node: NodeId) -> Session<'_> {
        let id = SessionId(u128::from(self.world.choose(u64::MAX)).to_be_bytes());
        Session { fixture: self, node, id, number: 1, has_begun: false, token: None }
    }
}

impl Session<'_> {
    /// The next statement begins another transaction.
    pub(super) fn renew(&mut self) {
        (self.number, self.has_begun, self.token) = (self.number + 1, false, None);
    }

    fn context(&self) -> OperationContext {
        let at = ReadAt::Transaction(TransactionStatement { number: self.number, starts: !self.has_begun });
        OperationContext { at, session: Some(self.id), ..OperationContext::default() }
    }

    /// The counters of the matching documents.
    pub(super) async fn find(
        &mut self,
        collection: &str,
        filter: &Document,
    ) -> Result<Vec<i32>, CallFailure> {
        let (cx, command) =
            (self.context(), FindCommand::new(namespace(collection), ReadSpec::matching(encode(filter))));
        self.has_begun = true;
        let reply =
            self.fixture.call(self.node, |router| async move { router.find(&cx, command).await }).await?;
        Ok(reply.batch.iter().filter_map(|found| found.to_document().get_i32("n").ok()).collect())
    }

    /// Returns whether a document has matched.
    pub(super) async fn update(
        &mut self,
        collection: &str,
        filter: Document,
        change: Document,
    ) -> Result<bool, CallFailure> {
        self.write(collection, update_statement(filter, change, false)).await
    }

    pub(super) async fn write(
        &mut self,
        collection: &str,
        statement: WriteStatement,
    ) -> Result<bool, CallFailure> {
        let first = self.context();
        self.has_begun = true;
        let (cx, mut reply) =
            (self.context(), self.fixture.write_with(self.node, first, collection, statement).await?);
        if let Some((_, error)) = reply.write_errors.pop() {
            return Err(CallFailure::Refused(error));
        }
        let ask = |router: Arc<Router>| async move { Ok(router.recovery_token(&cx).to_document()) };
        self.token = Some(self.fixture.call(self.node, ask).await?).filter(|token| !token.is_empty());
        Ok(reply.n == 1)
    }

    pub(super) async fn find_and_modify(
        &mut self,
        collection: &str,
        statement: WriteStatement,
    ) -> Result<(), CallFailure> {
        let (cx, command) = (
            self.context(),
            FindAndModifyCommand { namespace: namespace(collection), statement, return_new: true },
        );
        self.has_begun = true;
        self.fixture
            .call(self.node, |router| async move { router.find_and_modify(&cx, command).await })
            .await
            .map(drop)
    }

    /// Sends the commit to a node, and then to another router until an answer tells whether the transaction is committed.
    pub(super) async fn commit_at(&self, mut node: NodeId) -> bool {
        loop {
            let (cx, token) = (self.context(), self.token.clone());
            let commit =
                |router: Arc<Router>| async move { router.commit_transaction(&cx, token.as_ref()).await };
            match self.fixture.call(node, commit).await {
                Ok(()) => return true,
                Err(CallFailure::Refused(error)) if aborts_transaction(&error) => return false,
                Err(_) => sleep_ms(20).await,
            }
            node = OTHER_ROUTER;
        }
    }

    pub(super) async fn commit(&self) -> bool {
        self.commit_at(self.node).await
    }

    pub(super) async fn abort(&self) {
        let cx = self.context();
        // Whatever the answer is, nobody sends a commit.
        let _ = self
            .fixture
            .call(self.node, |router| async move { router.abort_transaction(&cx, None).await })
            .await;
    }
}
