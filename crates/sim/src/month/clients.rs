//! The clients of a month. They insert marked documents, alone and in transactions, and remember which ones were acknowledged.
//!
//! Any request may fail, because a month has outages. Invariants: no `_id`, mark or name is used twice. The operator takes a collection
//! from the list before it drops or renames it, and an answer that arrives later is not recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use base::{Author, Clock, Namespace, NodeId, SessionId};
use bson::doc;
use parking_lot::Mutex;
use router::command::{FindCommand, ReadSpec, WriteCommand, WriteStatement};
use router::read_time::{ReadAt, TransactionStatement};
use router::{HistoryBackend, OperationContext, ReadBackend, Router, TransactionBackend, WriteBackend};

use crate::cluster::client::encode;
use crate::rpc::{CallFailure, acknowledge, call_router};
use crate::world::World;
use crate::world::marks::Mark;

pub(super) const DATABASES: [&str; 2] = ["shop", "bank"];
/// The field that has the mark. All documents of a collection have the same value in it.
pub(super) const MARKED: &str = "email";
/// A field whose values are unique.
pub(super) const SERIAL: &str = "serial";
/// The timeout of a request, in milliseconds.
const TIMEOUT_MS: u64 = 4_000;
/// The longest pause between two requests of a client, in milliseconds.
const PAUSE_MS_MAX: u64 = 3_000;

/// What clients know of a collection.
#[derive(Clone)]
pub(super) struct Collection {
    pub(super) database: &'static str,
    pub(super) mark: Mark,
    pub(super) acknowledged: BTreeSet<i64>,
}

/// What all clients share.
pub(super) struct Clients {
    world: Arc<World>,
    pub(super) collections: Mutex<BTreeMap<Namespace, Collection>>,
    numbers: AtomicU32,
}

impl Clients {
    pub(super) fn new(world: &Arc<World>) -> Clients {
        Clients { world: world.clone(), collections: Mutex::default(), numbers: AtomicU32::new(1) }
    }

    /// A number that was not used before.
    pub(super) fn new_number(&self) -> u32 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn names(&self) -> Vec<Namespace> {
        self.collections.lock().keys().cloned().collect()
    }

    pub(super) fn draw_name(&self) -> Option<Namespace> {
        self.world.draw(self.names())
    }

    /// Runs a client until the future is dropped.
    pub(super) async fn work(&self, client: u8) {
        for number in 1.. {
            self.world.pause(PAUSE_MS_MAX).await;
            let (node, is_transaction) = (self.world.pick(&self.world.members()), self.world.chance(20));
            let mut cx = self.context(node);
            let mut names = Vec::from_iter(self.draw_name());
            if is_transaction {
                cx.session = Some(SessionId([client; 16]));
                cx.at = ReadAt::Transaction(TransactionStatement { number, starts: true });
                names.extend(self.draw_name());
            }
            if names.is_empty() {
                continue;
            }
            let is_done = self.insert_with(node, cx, &names, 1).await.is_ok();
            let what = if is_transaction { "clients: transactions" } else { "clients: inserts" };
            self.world.count(what, if is_done { "acknowledged" } else { "failed" });
            self.world.history.lock().transactions += u64::from(is_transaction && is_done);
        }
    }

    /// Inserts `count` documents into each of these collections.
    pub(super) async fn insert(
        &self,
        node: NodeId,
        names: &[Namespace],
        count: usize,
    ) -> Result<(), CallFailure> {
        self.insert_with(node, self.context(node), names, count).await
    }

    async fn insert_with(
        &self,
        node: NodeId,
        cx: OperationContext,
        names: &[Namespace],
        count: usize,
    ) -> Result<(), CallFailure> {
        let (mut commands, mut written) = (Vec::new(), Vec::new());
        for name in names {
            let Some(mark) = self.collections.lock().get(name).map(|known| known.mark) else { continue };
            let ids = Vec::from_iter((0..count).map(|_| i64::from(self.new_number())));
            let documents =
                ids.iter().map(|id| encode(&doc! { "_id": id, SERIAL: id, MARKED: mark.to_string() }));
            commands.push(WriteCommand::new(name.clone(), documents.map(WriteStatement::Insert).collect()));
            written.push((name, ids));
        }
        call_router(&self.world, node, TIMEOUT_MS, |router| Box::pin(write(router, cx, commands))).await?;
        acknowledge(&self.world, node, names, Duration::from_millis(TIMEOUT_MS)).await?;
        self.world.history.lock().answered += 1;
        for (name, ids) in written {
            self.collections.lock().entry(name.clone()).and_modify(|known| known.acknowledged.extend(ids));
        }
        Ok(())
    }

    /// Reads all collections. A document that was acknowledged before and is missing is a violation.
    pub(super) async fn read_all(&self, node: NodeId) -> Result<(), CallFailure> {
        let collections = self.collections.lock().clone();
        for (name, Collection { acknowledged: mut missing, .. }) in collections {
            let (cx, all) = (self.context(node), FindCommand::new(name.clone(), ReadSpec::default()));
            let command = FindCommand { batch_size: Some(u32::MAX.into()), ..all };
            let reply = call_router(&self.world, node, TIMEOUT_MS, |router| {
                Box::pin(async move { router.find(&cx, command).await })
            });
            for id in reply.await?.batch.iter().filter_map(|found| found.to_document().get_i64("_id").ok()) {
                missing.remove(&id);
            }
            if !missing.is_empty() {
                self.world.violation(format!("{name} has lost the acknowledged documents {missing:?}"));
            }
            self.world.count("check: acknowledged writes", "collections read");
        }
        Ok(())
    }

    fn context(&self, node: NodeId) -> OperationContext {
        let deadline = self.world.node(node).clock.monotonic() + Duration::from_millis(TIMEOUT_MS);
        OperationContext { deadline: Some(deadline), ..OperationContext::default() }
    }
}

/// Gives a statement its stamp for the history, as the server's front does.
pub(super) fn stamped(router: &Router, cx: OperationContext) -> OperationContext {
    OperationContext { stamp: router.new_stamp(&cx, &|| Author::new("", "month", "write")), ..cx }
}

/// Executes the commands, and commits them if the context is that of a transaction.
async fn write(router: Arc<Router>, cx: OperationContext, commands: Vec<WriteCommand>) -> base::Result<()> {
    let mut cx = stamped(&router, cx);
    for command in commands {
        let errors = router.write(&cx, command).await.map(|reply| reply.write_errors);
        if let Some((_, error)) = errors.unwrap_or_else(|error| vec![(0, error)]).pop() {
            router.fail_transaction(&cx);
            return Err(error);
        }
        if let ReadAt::Transaction(statement) = &mut cx.at {
            statement.starts = false;
        }
    }
    match cx.at {
        ReadAt::Transaction(_) => router.commit_transaction(&cx, None).await,
        _ => Ok(()),
    }
}
