//! The cluster of a scenario, and what its clients can do.
//!
//! Three nodes hold data. Two more only route, so that every step of a transaction is a request between nodes, which a gate can
//! stop. Two collections have one shard and one counter each, and their primaries are on different nodes.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::SUPPORTED;
use base::{NodeId, Result, SessionId, ShardId};
use bson::{Bson, Document, doc};
use catalog::{Command, NodeFacts, SettingChange};
use query::transaction::TransactionStep;
use router::command::{FindCommand, ReadSpec, WriteCommand, WriteReply, WriteStatement};
use router::peer::{Operation, PeerReply, PeerRequest, Peers};
use router::read_time::{ReadAt, TransactionStatement};
use router::{
    ClusterBackend, DefinitionBackend, FIRST_NODE, OperationContext, ReadBackend, Router, ShardSelector,
    ShardingBackend, TransactionBackend, WriteBackend, aborts_transaction,
};

use super::Outcome;
use crate::boot::{self, peers::PeerConnections};
use crate::cluster::client::{encode, namespace, update_statement};
use crate::cluster::{check, nodes};
use crate::faults::{self, Ending};
use crate::groups::{self, Member};
use crate::rpc::{CallFailure, call_router};
use crate::world::gates::{Effect, Gate};
use crate::world::network::NetworkConditions;
use crate::world::{World, sleep_ms};

/// The collection whose shard prepares a transaction that writes to both, and the node of its primary.
pub(super) const PARTICIPANT: &str = "participant";
pub(super) const PARTICIPANT_NODE: NodeId = NodeId(3);
/// The collection whose shard decides, and the node of its primary.
pub(super) const ANCHOR: &str = "anchor";
pub(super) const ANCHOR_NODE: NodeId = NodeId(2);
/// The node at which transactions begin.
pub(super) const ROUTER: NodeId = NodeId(4);
/// The node of all other clients.
pub(super) const OTHER_ROUTER: NodeId = NodeId(5);

/// Longer than a router retries.
const TIMEOUT_MS: u64 = 90_000;

/// A simulated cluster that is set up for one scenario.
pub(super) struct Fixture {
    pub(super) world: Arc<World>,
}

/// A client's transaction.
pub(super) struct Transaction<'a> {
    fixture: &'a Fixture,
    number: i64,
    token: Option<Document>,
}

impl From<CallFailure> for String {
    fn from(failure: CallFailure) -> String {
        format!("a request has failed: {failure:?}")
    }
}

impl Fixture {
    pub(super) async fn new(world: &Arc<World>) -> Outcome<Fixture> {
        world
            .network
            .set_conditions(NetworkConditions { delay_ms: world.pick(&[0, 2, 5]), ..Default::default() });
        world.add_member(FIRST_NODE, FIRST_NODE.get());
        faults::start(world, FIRST_NODE).await;
        let fixture = Fixture { world: world.clone() };
        // The scenarios with witnesses choose their other nodes.
        if world.options.has_witnesses() {
            return Ok(fixture);
        }
        for machine in 2..=OTHER_ROUTER.get() {
            fixture.join(machine, machine < ROUTER.get()).await?;
        }
        fixture.call(OTHER_ROUTER, |router| async move { router.set_balancer(false).await }).await?;
        for (collection, node) in [(PARTICIPANT, PARTICIPANT_NODE), (ANCHOR, ANCHOR_NODE)] {
            fixture.write(collection, insertion(&doc! { "_id": 0, "n": 0 })).await?;
            fixture.move_primary(collection, 0, node).await?;
        }
        Ok(fixture)
    }

    /// Adds a node, and waits until it serves.
    pub(super) async fn join(&self, machine: u32, storage: bool) -> Outcome<NodeId> {
        let node =
            nodes::join_with(&self.world, machine, NodeFacts { storage, ..boot::facts(machine) }).await;
        self.await_replicas().await?;
        sleep_ms(100).await;
        Ok(node)
    }

    /// Raises a cluster of the previous version to the current one.
    pub(super) async fn upgrade(&self) -> Outcome {
        let facts = boot::facts(FIRST_NODE.get());
        self.call(FIRST_NODE, |router| async move { router.renew_node(facts).await }).await?;
        let behind = || {
            let processes = self.world.processes().into_iter();
            let mut catalogs =
                processes.filter_map(|(node, process)| Some((node, process.host.catalog_state()?)));
            let (node, _) =
                catalogs.find(|(_, catalog)| catalog.cluster().version.raised_to(SUPPORTED.max).is_some())?;
            Some(format!("{node} has the previous version"))
        };
        check::await_none(60, behind).await
    }

    /// Waits until all replicas are where the catalog has placed them.
    pub(super) async fn await_replicas(&self) -> Outcome {
        expect("whether all replicas are in place", check::is_replicated(&self.world, 60).await, true)
    }

    pub(super) async fn call<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        node: NodeId,
        work: impl FnOnce(Arc<Router>) -> F,
    ) -> Result<T, CallFailure> {
        call_router(&self.world, node, TIMEOUT_MS, |router| Box::pin(work(router))).await
    }

    /// Runs a command outside of transactions.
    pub(super) async fn command<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Router>, OperationContext) -> F,
    ) -> Outcome<T> {
        Ok(self.call(OTHER_ROUTER, |router| work(router, OperationContext::default())).await?)
    }

    pub(super) async fn move_primary(&self, collection: &str, hash: u64, to: NodeId) -> Outcome {
        let (namespace, shard, name) =
            (namespace(collection), ShardSelector::Hash(hash), boot::facts(to.get()).name);
        self.command(|router, cx| async move { router.move_shard(&cx, &namespace, &shard, &name).await })
            .await
    }

    /// Begins to move a replica.
    pub(super) async fn move_replica(&self, shard: ShardId, from: NodeId, to: NodeId) -> Outcome {
        let Some(Member::Catalog(catalog)) = groups::leader(&self.world, CATALOG_SHARD) else {
            return Err("the catalog has no leader".to_owned());
        };
        let command = Command::MoveReplica { shard, from, to, cancels_seen: 0 };
        Ok(catalog.write(command).await.map(drop).map_err(CallFailure::Refused)?)
    }

    pub(super) async fn set(&self, name: &str, value: impl Into<Bson>) -> Outcome {
        let change = SettingChange::set(name, value).map_err(|error| error.message)?;
        self.command(|router, _| async move { router.change_settings(vec![change]).await }).await.map(drop)
    }

    pub(super) async fn split(&self, collection: &str) -> Outcome {
        let (namespace, shard) = (namespace(collection), ShardSelector::Hash(0));
        self.command(|router, cx| async move { router.split_shard(&cx, &namespace, &shard, 2).await }).await
    }

    pub(super) async fn drop_collection(&self, collection: &str) -> Outcome {
        let namespace = namespace(collection);
        self.command(|router, cx| async move { router.drop_collection(&cx, namespace).await.map(drop) }).await
    }

    /// The first shard of a collection.
    pub(super) fn shard(&self, collection: &str) -> Outcome<ShardId> {
        let catalog = check::catalog(&self.world).ok_or("the catalog has no leader")?;
        Ok(catalog.find(&namespace(collection)).ok_or("the collection is missing")?.shard_map.owner(0).shard)
    }

    pub(super) async fn write(&self, collection: &str, statement: WriteStatement) -> Outcome<WriteReply> {
        Ok(self.write_with(OTHER_ROUTER, OperationContext::default(), collection, statement).await?)
    }

    pub(super) async fn write_with(
        &self,
        node: NodeId,
        cx: OperationContext,
        collection: &str,
        statement: WriteStatement,
    ) -> Result<WriteReply, CallFailure> {
        let command = WriteCommand::new(namespace(collection), vec![statement]);
        self.call(node, |router| async move { router.write(&cx, command).await }).await
    }

    /// The counters of all documents of a collection.
    pub(super) async fn read(
        &self,
        node: NodeId,
        at: ReadAt,
        collection: &str,
    ) -> Result<Vec<i32>, CallFailure> {
        let (cx, command) = (context_at(at), find_all(collection));
        let reply = self.call(node, |router| async move { router.find(&cx, command).await }).await?;
        Ok(reply.batch.iter().filter_map(|found| found.to_document().get_i32("n").ok()).collect())
    }

    pub(super) async fn expect(&self, collection: &str, counters: &[i32]) -> Outcome {
        expect(collection, self.read(OTHER_ROUTER, ReadAt::Now, collection).await?.as_slice(), counters)
    }

    pub(super) async fn expect_both(&self, counter: i32) -> Outcome {
        self.expect(PARTICIPANT, &[counter]).await?;
        self.expect(ANCHOR, &[counter]).await
    }

    /// Begins a transaction with a read, so that it has its snapshot.
    pub(super) async fn begin(&self, number: i64) -> Outcome<Transaction<'_>> {
        self.read(ROUTER, ReadAt::Transaction(TransactionStatement { number, starts: true }), ANCHOR).await?;
        Ok(Transaction { fixture: self, number, token: None })
    }

    /// Begins a transaction that increments both counters.
    pub(super) async fn increment_both(&self, number: i64) -> Outcome<Transaction<'_>> {
        let mut transaction = self.begin(number).await?;
        transaction.write(PARTICIPANT, increment()).await?;
        transaction.write(ANCHOR, increment()).await?;
        Ok(transaction)
    }

    /// A gate for operations on shards.
    pub(super) fn gate(
        &self,
        effect: Effect,
        selects: impl Fn(NodeId, &Operation) -> bool + Send + Sync + 'static,
    ) -> Arc<Gate> {
        self.world.gates.add(effect, move |to, request| match request {
            PeerRequest::Operation(remote) => selects(to, &remote.operation),
            PeerRequest::Operations(many) => many.iter().any(|remote| selects(to, &remote.operation)),
            _ => false,
        })
    }

    /// A gate for steps at the end of transactions.
    pub(super) fn gate_steps(&self, effect: Effect, selects: fn(&TransactionStep) -> bool) -> Arc<Gate> {
        self.gate(
            effect,
            move |_, operation| matches!(operation, Operation::Transaction(step) if selects(step)),
        )
    }

    /// A gate that keeps prepared shards from learning the outcome.
    pub(super) fn withhold_outcomes(&self) -> Arc<Gate> {
        self.gate_steps(Effect::Refuse, |step| {
            matches!(step, TransactionStep::Decide | TransactionStep::Resolve(Some(_)))
        })
    }

    /// Delivers a request that a gate has seen. Nobody waits for its answer any more.
    pub(super) async fn deliver_late(&self, (to, request): (NodeId, PeerRequest)) -> Option<PeerReply> {
        let connections = PeerConnections { world: self.world.clone(), from: OTHER_ROUTER };
        let answer = connections.call(to, request, Duration::MAX).await;
        self.world.trace(&format!("a late request is answered {answer:?}"));
        answer.ok()
    }

    pub(super) async fn crash(&self, node: NodeId) {
        faults::restart_after(&self.world, node, Ending::PowerOff, self.world.choose(2_000)).await;
    }
}

const SESSION: SessionId = SessionId([1; 16]);

impl Transaction<'_> {
    pub(super) fn context(&self) -> OperationContext {
        context_at(ReadAt::Transaction(TransactionStatement { number: self.number, starts: false }))
    }

    pub(super) async fn read(&self, collection: &str) -> Result<Vec<i32>, CallFailure> {
        self.fixture.read(ROUTER, self.context().at, collection).await
    }

    pub(super) async fn write(&mut self, collection: &str, statement: WriteStatement) -> Outcome {
        let cx = self.context();
        let reply = self.fixture.write_with(ROUTER, cx.clone(), collection, statement).await?;
        self.token = Some(
            self.fixture
                .call(ROUTER, |router| async move { Ok(router.recovery_token(&cx).to_document()) })
                .await?,
        );
        expect("the errors of a statement", reply.write_errors, Vec::new())
    }

    /// Sends the commit once. Returns whether the transaction is committed, if the answer tells.
    pub(super) async fn try_commit(&self, node: NodeId) -> Option<bool> {
        let (cx, token) = (self.context(), self.token.clone());
        let commit =
            |router: Arc<Router>| async move { router.commit_transaction(&cx, token.as_ref()).await };
        match self.fixture.call(node, commit).await {
            Ok(()) => Some(true),
            Err(CallFailure::Refused(error)) if aborts_transaction(&error) => Some(false),
            Err(_) => None,
        }
    }

    /// Commits like a driver, which asks another router if the outcome is unknown. Returns whether it is committed.
    pub(super) async fn outcome(&self) -> bool {
        let mut node = ROUTER;
        loop {
            if let Some(is_committed) = self.try_commit(node).await {
                return is_committed;
            }
            sleep_ms(20).await;
            node = OTHER_ROUTER;
        }
    }

    pub(super) async fn commit(&self) -> Outcome {
        expect("whether the transaction is committed", self.outcome().await, true)
    }
}

/// The context of an operation in the scenario's session.
pub(super) fn context_at(at: ReadAt) -> OperationContext {
    OperationContext { at, session: Some(SESSION), ..OperationContext::default() }
}

pub(super) fn find_all(collection: &str) -> FindCommand {
    FindCommand::new(namespace(collection), ReadSpec::default())
}

pub(super) fn insertion(document: &Document) -> WriteStatement {
    WriteStatement::Insert(encode(document))
}

/// Increments the counters of all documents.
pub(super) fn increment() -> WriteStatement {
    update_statement(doc! {}, doc! { "$inc": { "n": 1 } }, true)
}

pub(super) fn expect<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Outcome {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?} instead of {expected:?}")) }
}

/// Drops a gate after some time.
pub(super) async fn open_after(gate: Arc<Gate>, ms: u64) {
    sleep_ms(ms).await;
    drop(gate);
}
