//! Change streams that are abandoned, killed with their routers, and resumed on others.
//!
//! Invariants: tokens ascend. A stream that reads a history while it happens has the same events as one that reads it afterwards.
//! The events of a transaction are adjacent. Applied to an empty collection, the events give the documents that it has at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Namespace, NodeId};
use bson::{Bson, Document, doc};
use futures::future::BoxFuture;
use router::command::{AggregateCommand, CursorId, CursorReply, FindCommand, GetMoreCommand, ReadSpec};
use router::{CursorBackend, OperationContext, ReadBackend, Router};

use super::client::{THINGS, namespace};
use super::cutoffs::ReadCopy;
use crate::rpc::{CallFailure, call_router};
use crate::world::World;

/// Timeout of a request, in milliseconds: longer than a router tries to open a stream.
const TIMEOUT_MS: u64 = 40_000;
/// Most copies that a run compares with the events.
const COPIES_MAX: usize = 24;

/// A client of a change stream, which resumes like a driver.
pub(super) struct Follower {
    world: Arc<World>,
    target: Namespace,
    /// The router that it asks. `None` for any.
    node: Option<NodeId>,
    cursor: Option<(NodeId, CursorId)>,
    /// The token of its first batch, and of its last one.
    start: Option<String>,
    token: Option<String>,
    pub(super) events: Vec<Document>,
}

impl Follower {
    /// One that follows a collection, or the whole database.
    pub(super) fn new(world: &Arc<World>, collection: Option<&str>, node: Option<NodeId>) -> Follower {
        let whole = || Namespace { collection: "$cmd.aggregate".to_owned(), ..namespace(THINGS) };
        let target = collection.map_or_else(whole, namespace);
        Follower {
            world: world.clone(),
            target,
            node,
            cursor: None,
            start: None,
            token: None,
            events: Vec::new(),
        }
    }

    /// Another one that begins where this one began.
    pub(super) fn replay(&self) -> Follower {
        Follower { start: self.start.clone(), token: self.start.clone(), ..self.fresh() }
    }

    /// Another one that begins where this one is.
    pub(super) fn successor(&self) -> Follower {
        Follower { start: self.token.clone(), token: self.token.clone(), ..self.fresh() }
    }

    /// Makes it use another router.
    pub(super) fn on(self, node: NodeId) -> Follower {
        Follower { node: Some(node), ..self }
    }

    fn fresh(&self) -> Follower {
        Follower { target: self.target.clone(), ..Follower::new(&self.world, None, self.node) }
    }

    /// Asks for one batch, and waits for at most so long. An error describes what must not happen.
    pub(super) async fn poll(&mut self, wait_ms: u64) -> Result<(), String> {
        let batch_size = self.world.pick(&[None, None, Some(1), Some(5)]);
        let node = self
            .cursor
            .map(|(node, _)| node)
            .or(self.node)
            .unwrap_or_else(|| self.world.pick(&self.world.members()));
        let now = self.world.node(node).process().map(|process| process.host.clock().monotonic());
        let (target, token, cursor) = (self.target.clone(), self.token.clone(), self.cursor.take());
        let ask = move |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let Some((_, cursor)) = cursor else { return open(&router, target, token, batch_size).await };
                let deadline = now.map(|now| now + Duration::from_millis(wait_ms));
                let cx = OperationContext { deadline, ..OperationContext::default() };
                router
                    .get_more(&cx, GetMoreCommand { cursor, namespace: target.to_string(), batch_size })
                    .await
            })
        };
        match call_router(&self.world, node, TIMEOUT_MS, ask).await {
            Ok(reply) => self.take(node, reply),
            Err(CallFailure::Refused(error)) if !is_resumable(error.code) => {
                Err(format!("a stream fails: {error}"))
            }
            Err(_) => {
                self.world.pause(100).await;
                Ok(())
            }
        }
    }

    fn take(&mut self, node: NodeId, reply: CursorReply) -> Result<(), String> {
        self.cursor = reply.cursor.map(|cursor| (node, cursor));
        let data = |token: &Document| token.get_str("_data").ok().map(str::to_owned);
        for event in reply.batch.iter().map(document::DocBuf::to_document) {
            let token = event.get_document("_id").ok().and_then(data);
            if token <= self.token {
                return Err(format!("a stream has {event} after the token {:?}", self.token));
            }
            self.token = token;
            self.events.push(event);
        }
        let token = reply.resume_token.and_then(|token| data(&token.to_document()));
        if token < self.token || token.is_none() {
            return Err(format!("a batch has the token {token:?} after {:?}", self.token));
        }
        if self.start.is_none() {
            // The events of the first batch are before its token.
            (self.start, self.events) = (token.clone(), Vec::new());
        }
        self.token = token;
        Ok(())
    }

    /// Opens its stream.
    pub(super) async fn open(&mut self) -> Result<(), String> {
        while self.cursor.is_none() {
            self.poll(0).await?;
        }
        Ok(())
    }

    /// Reads until it has the events of all writes that were acknowledged before.
    pub(super) async fn catch_up(&mut self) -> Result<(), String> {
        let mut now = self.fresh();
        now.open().await?;
        while self.token < now.token {
            self.poll(300).await?;
        }
        Ok(())
    }

    /// Catches up, and fails if a stream that reads the same history afterwards has other events.
    pub(super) async fn check_against_replay(&mut self) -> Result<(), String> {
        self.catch_up().await?;
        let mut later = self.replay();
        while later.token < self.token {
            later.poll(300).await?;
        }
        let is_shared = |event: &Document| {
            event.get_document("_id").ok().and_then(|id| id.get_str("_data").ok()) <= self.token.as_deref()
        };
        later.events.retain(is_shared);
        let count = self.events.len().max(later.events.len());
        match (0..count)
            .map(|at| (self.events.get(at), later.events.get(at)))
            .find(|(live, later)| live != later)
        {
            Some((live, later)) => Err(format!("a stream had {live:?} where a later one has {later:?}")),
            None => check_transactions(&self.events),
        }
    }
}

async fn open(
    router: &Router,
    namespace: Namespace,
    token: Option<String>,
    batch_size: Option<u64>,
) -> base::Result<CursorReply> {
    let options = token.map_or_else(Document::new, |token| doc! { "startAfter": { "_data": token } });
    let pipeline = vec![doc! { "$changeStream": options }.into()];
    let command = AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size };
    router.aggregate(&OperationContext::default(), command).await
}

/// Whether a driver, or its application, opens the stream again.
fn is_resumable(code: Code) -> bool {
    matches!(code, Code::CURSOR_NOT_FOUND | Code::SHUTDOWN_IN_PROGRESS | Code::INTERRUPTED_AT_SHUTDOWN)
        || matches!(code, Code::HOST_UNREACHABLE | Code::FAILED_TO_SATISFY_READ_PREFERENCE)
}

/// The events of a transaction are adjacent, and have one time.
fn check_transactions(events: &[Document]) -> Result<(), String> {
    let name = |event: &Document| Some(format!("{} {}", event.get("lsid")?, event.get("txnNumber")?));
    let mut seen = BTreeSet::new();
    for run in events
        .chunk_by(|one, other| name(one) == name(other) && one.get("clusterTime") == other.get("clusterTime"))
    {
        if let Some(name) = run.first().and_then(name).filter(|name| !seen.insert(name.clone())) {
            return Err(format!("the events of the transaction {name} are not adjacent"));
        }
    }
    Ok(())
}

/// The documents of a collection after these events, by their `_id`s. Fails if an event does not fit its document.
pub(super) fn apply(events: &[Document], collection: &str) -> Result<BTreeMap<String, Document>, String> {
    let mut documents = BTreeMap::new();
    for event in events.iter().filter(|event| {
        event.get_document("ns").is_ok_and(|ns| ns.get_str("coll").is_ok_and(|name| name == collection))
    }) {
        let id = event
            .get_document("documentKey")
            .ok()
            .and_then(|key| key.get("_id"))
            .map(Bson::to_string)
            .unwrap_or_default();
        let whole = || event.get_document("fullDocument").cloned().unwrap_or_default();
        let fits = match event.get_str("operationType").unwrap_or_default() {
            "insert" => documents.insert(id, whole()).is_none(),
            "replace" => documents.insert(id, whole()).is_some(),
            "delete" => documents.remove(&id).is_some(),
            "update" => documents.get_mut(&id).and_then(|document| update(document, event)).is_some(),
            _ => false,
        };
        if !fits {
            return Err(format!("a stream has {event}, which does not follow from the events before it"));
        }
    }
    Ok(documents)
}

/// Clients only set fields, and append to arrays. `None` if an event does something else, or nothing.
fn update(document: &mut Document, event: &Document) -> Option<()> {
    for (path, value) in event.get_document("updateDescription").ok()?.get_document("updatedFields").ok()? {
        match path.split_once('.') {
            None => (document.insert(path, value.clone()).as_ref() != Some(value)).then_some(())?,
            Some((name, index)) => {
                let items =
                    document.get_array_mut(name).ok().filter(|items| index.parse() == Ok(items.len()))?;
                items.push(value.clone());
            }
        }
    }
    Some(())
}

/// The streams of a run with random faults.
pub(super) struct Watchers {
    world: Arc<World>,
    followers: Vec<Follower>,
    copies: Vec<ReadCopy>,
}

impl Watchers {
    pub(super) async fn draw(world: &Arc<World>) -> Watchers {
        let count = world.pick(&[0, 1, 1, 2]);
        let mut followers = Vec::from_iter(
            [None, Some(THINGS)].into_iter().take(count).map(|of| Follower::new(world, of, None)),
        );
        for follower in &mut followers {
            follower.open().await.unwrap_or_else(|what| world.violation(what));
        }
        Watchers { world: world.clone(), followers, copies: Vec::new() }
    }

    /// Follows the streams until `work` is done.
    pub(super) async fn follow_during(&mut self, work: impl Future) {
        let world = &self.world;
        let follow = |follower| follow(world, follower); // The seeds that are known to find injected bugs keep their histories.
        let is_copied = !self.followers.is_empty() && world.options.bug.0.is_none();
        let copying = async {
            while is_copied && self.copies.len() < COPIES_MAX {
                crate::world::sleep_ms(10 + world.choose(500)).await;
                self.copies.extend(ReadCopy::read(world, world.pick(&world.members()), THINGS).await);
            }
        };
        let following = async {
            futures::join!(futures::future::join_all(self.followers.iter_mut().map(follow)), copying);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            _ = work => {}
            () = following => {}
        }
    }

    /// Checks the events against a replay and the documents, when nobody writes any more.
    pub(super) async fn check(&mut self) {
        for follower in &mut self.followers {
            let checked = async {
                // It was interrupted during a request.
                follower.cursor = None;
                follower.open().await?;
                follower.check_against_replay().await?;
                self.copies.iter().try_for_each(|copy| copy.check(&follower.events, THINGS))?;
                check_copy(&self.world, follower).await
            };
            checked.await.unwrap_or_else(|what| self.world.violation(what));
        }
    }
}

async fn follow(world: &World, follower: &mut Follower) {
    let pause_ms = world.pick(&[1, 50, 2_000]);
    loop {
        if let Err(what) = follower.poll(world.pick(&[0, 100, 1_000])).await {
            return world.violation(what);
        }
        follower.cursor = follower.cursor.filter(|_| !world.chance(3));
        world.pause(pause_ms).await;
        crate::world::sleep_ms(10).await;
    }
}

/// A write without an answer may still be executed, so the documents are read between two moments without an event.
async fn check_copy(world: &Arc<World>, follower: &mut Follower) -> Result<(), String> {
    loop {
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            let command = FindCommand {
                batch_size: Some(u64::MAX),
                ..FindCommand::new(namespace(THINGS), ReadSpec::default())
            };
            Box::pin(async move { router.find(&OperationContext::default(), command).await })
        };
        let (before, found) =
            (follower.events.len(), call_router(world, world.pick(&world.members()), TIMEOUT_MS, find).await);
        follower.catch_up().await?;
        let Some(found) = found.ok().filter(|_| follower.events.len() == before) else { continue };
        let named =
            |document: Document| (document.get("_id").map(Bson::to_string).unwrap_or_default(), document);
        let stored: BTreeMap<_, _> =
            found.batch.iter().map(document::DocBuf::to_document).map(named).collect();
        let copy = apply(&follower.events, THINGS)?;
        return match stored.keys().chain(copy.keys()).find(|id| stored.get(*id) != copy.get(*id)) {
            Some(id) => {
                Err(format!("{:?} is stored, and the events give {:?}", stored.get(id), copy.get(id)))
            }
            None => Ok(()),
        };
    }
}
