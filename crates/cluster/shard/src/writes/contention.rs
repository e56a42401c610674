//! Writes that want the same documents, like the workers of a queue (`docs/decisions/073-ordered-runs-and-queues.md`).
//!
//! A write that loses its document to another one opens a *write queue*, which similar writes join for a while. In one shard, a member
//! searches for as many documents as the write queue has members, and the owner loop takes the first that still matches. With several shards,
//! one node lets the members claim different documents (`coordinator::writes::queued`).
//!
//! Always holds: a write queue only saves work. A write is correct in any write queue, and in none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{CollectionId, HybridClock, MonoTime, Result, ShardId};
use bson::Bson;
use bytes::Bytes;
use cluster::retry::ends_command;
use document::filter::{Filter, Node, Predicate};
use document::{Value, key};
use parking_lot::Mutex;
use query::execute::{Found, Output};
use query::read::ReadRequest;

use super::Writer;
use super::statements::WriteContext;
use crate::views::members::Members;

/// How long a write queue stays open after a conflict. If it is still needed then, the next conflict opens it again.
const OPEN_FOR: Duration = Duration::from_secs(2);
/// Most open write queues of a node.
const QUEUES_MAX: usize = 256;
/// Most documents that a member searches for.
const CANDIDATES_MAX: usize = 512;

/// Each member has a reference. The member that is being executed has the lock.
pub type WriteQueue = Arc<tokio::sync::Mutex<()>>;

/// Which writes a write queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueKey {
    /// Those that search a shard with filters of this [`fingerprint`].
    Search(ShardId, u64),
    /// Those that search several shards of a collection with such filters.
    Seek(CollectionId, u64),
    /// Ordered commands that commit runs of statements.
    Runs(CollectionId),
}

/// The open write queues of a node.
#[derive(Default)]
pub struct Contention {
    /// Spares most writes the lock and the name.
    has_queues: AtomicBool,
    /// Each with the time at which it closes.
    queues: Mutex<BTreeMap<QueueKey, (MonoTime, WriteQueue)>>,
}

impl Contention {
    /// Opens a write queue or keeps it open, and joins it.
    pub fn open(&self, clock: &HybridClock, name: QueueKey) -> WriteQueue {
        let (until, mut queues) = (clock.monotonic() + OPEN_FOR, self.queues.lock());
        let queue = queues.remove(&name).map(|(_, queue)| queue).unwrap_or_default();
        if queues.len() >= QUEUES_MAX {
            let oldest = queues.values().map(|(until, _)| *until).min();
            queues.retain(|_, (until, _)| Some(*until) != oldest);
        }
        queues.insert(name, (until, Arc::clone(&queue)));
        self.has_queues.store(true, Ordering::Relaxed);
        queue
    }

    /// Joins a write queue if it is open.
    pub fn join(&self, clock: &HybridClock, name: impl FnOnce() -> Option<QueueKey>) -> Option<WriteQueue> {
        if !self.has_queues.load(Ordering::Relaxed) {
            return None;
        }
        let (name, now, mut queues) = (name(), clock.monotonic(), self.queues.lock());
        queues.retain(|_, (until, _)| now < *until);
        self.has_queues.store(!queues.is_empty(), Ordering::Relaxed);
        queues.get(&name?).map(|(_, queue)| Arc::clone(queue))
    }
}

/// A hash of a filter without its dates and upper bounds, where each worker puts the current time.
pub fn fingerprint(filter: &Filter) -> u64 {
    fn describe(node: &Node, out: &mut Vec<u8>) {
        match node {
            Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
                nodes.iter().for_each(|node| describe(node, out))
            }
            Node::Field { path, predicate } => {
                path.parts().iter().for_each(|part| out.extend_from_slice(part.name.as_bytes()));
                let mut add = |value: &Bson| key::encode(&Value::from(value), out);
                match predicate {
                    Predicate::Gt(Bson::DateTime(_)) | Predicate::Gte(Bson::DateTime(_)) => {}
                    Predicate::Eq(value) | Predicate::Gt(value) | Predicate::Gte(value) => add(value),
                    Predicate::In(list) => list.values().iter().for_each(add),
                    _ => {}
                }
            }
            _ => {}
        }
    }
    let mut description = Vec::new();
    describe(filter.root(), &mut description);
    key::hash(&description)
}

/// `None` in a transaction, whose snapshot nobody else changes.
fn queue_key(context: &WriteContext<'_>, search: &ReadRequest) -> Option<QueueKey> {
    let shard_ref = context.shard_ref.filter(|_| context.cx.at.writes().is_none())?;
    Some(QueueKey::Search(shard_ref.shard, fingerprint(&search.filter)))
}

impl Writer {
    /// Joins the write queue of a single-document write, if that is open.
    pub(crate) fn queue_of(&self, context: &WriteContext<'_>, search: &ReadRequest) -> Option<WriteQueue> {
        self.contention.join(&self.cluster.clock, || queue_key(context, search))
    }

    /// Opens the write queue of a single-document write that has lost its document.
    pub(crate) fn open_queue(&self, context: &WriteContext<'_>, search: &ReadRequest) -> Option<WriteQueue> {
        queue_key(context, search).map(|name| self.contention.open(&self.cluster.clock, name))
    }

    /// The candidates of a single-document write, in the order of its sort.
    pub(crate) async fn search_queued(
        &self,
        context: &WriteContext<'_>,
        search: &ReadRequest,
        queue: Option<&WriteQueue>,
    ) -> Result<Vec<Bytes>> {
        if let Some(queue) = queue {
            // A member that has its reply may come back before this write is evaluated.
            let limit = Some((2 * Arc::strong_count(queue)).min(CANDIDATES_MAX) as u64);
            match Box::pin(self.search(context, &Box::new(ReadRequest { limit, ..search.clone() }))).await {
                // The filter may have failed for a document behind the first match.
                Err(error) if !ends_command(&error) => {}
                found => return found,
            }
        }
        self.search(context, search).await
    }

    /// The keys of the documents that a write may affect, in the order of its sort. Empty if the collection does not
    /// exist.
    pub async fn search(&self, context: &WriteContext<'_>, request: &ReadRequest) -> Result<Vec<Bytes>> {
        let Some(shard_ref) = context.shard_ref else { return Ok(Vec::new()) };
        let mut members = Members::new(shard_ref, None);
        let started =
            self.executor.start_read(context.cx, &mut members, Box::new(request.clone()), Output::default());
        let Some(mut read) = started.await? else { return Ok(Vec::new()) };
        let (mut buffer, mut lengths) = (Vec::new(), Vec::new());
        context.key_memory.set(0)?;
        let mut take = |found: Found<'_>| {
            buffer.extend_from_slice(found.document_key);
            lengths.push(found.document_key.len());
            context.key_memory.grow(size_of::<Bytes>() + found.document_key.len())
        };
        self.executor.drain(context.cx, &members, &mut read, &mut take).await?;
        let mut buffer = Bytes::from(buffer.into_boxed_slice());
        Ok(lengths.into_iter().map(|length| buffer.split_to(length)).collect())
    }
}
