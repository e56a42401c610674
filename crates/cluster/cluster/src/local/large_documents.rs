//! Admits operations to shards with large documents by the memory that the process has left (`docs/decisions/021-memory-budget.md`).
//!
//! A small request can read, change and copy such a document, and its size is known only when it is in memory. So each operation on such
//! a shard claims room for the largest one. A claim counts until its operation ends, or the measurement must have caught up with it.
//! Only an operation that is alone may use the last room.
//!
//! Always holds: operations are admitted in their order, except index builds and those of transactions that have written. Those on other shards never wait, and neither does any while memory is plentiful.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, Error, MemoryBudget, Result, ShardId};
use futures::FutureExt;
use parking_lot::Mutex;
use storage::LARGE_VALUE_BYTES;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::options::RouterOptions;
use crate::command::{ScanCommand, UpdateSpec, WriteStatement};
use crate::{Host, OperationContext};

/// So many copies of a document are in memory while it is read: stored, decompressed, in the reply, and in a message.
const READ_COPIES: usize = 4;
/// A write has them of the old and of the new version.
const WRITE_COPIES: usize = 2 * READ_COPIES;
/// A message has these at once, before anything can refuse it: as it has arrived, and in the Raft log's buffer.
const MESSAGE_COPIES: usize = 2;
/// Half of the time that a transfer of leadership may take.
const BRIEF_SETTLING: Duration = Duration::from_millis(200);
/// The time in which the memory of a passing write is free again.
const SETTLING: Duration = Duration::from_secs(1);
/// An operation that takes longer has its memory by then, or only waits.
const CLAIM_TIME: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// This node's admission control for operations that may load a large document.
pub struct LargeDocuments {
    host: Arc<Host>,
    room: Room,
}

/// What an operation does on its shards.
#[derive(Clone, Copy)]
pub enum Work<'a> {
    /// It changes nothing.
    Read,
    /// It changes nothing, and sorts or computes. Keys and results can be as large as the documents.
    Computation,
    /// A write, with its statements if they may bring new documents.
    Write(&'a [WriteStatement]),
}

/// Ends the claim of an operation when it is dropped.
pub struct Claim<'a> {
    room: &'a Room,
    id: u64,
}

#[derive(Default)]
struct Room {
    memory: MemoryBudget,
    /// Held by the first operation that waits.
    queue: tokio::sync::Mutex<()>,
    claims: Mutex<Claims>,
    released: Notify,
    /// Whether waiting has freed nothing, so that the next ones need not try it.
    is_settled: AtomicBool,
}

#[derive(Default)]
struct Claims {
    count: u64,
    /// The id, the time and the bytes of each, oldest first.
    open: VecDeque<(u64, Instant, usize)>,
}

impl Work<'_> {
    /// That of a scan.
    #[inline]
    pub fn of_scan(command: &ScanCommand) -> Work<'static> {
        if command.read.sort.is_some() { Work::Computation } else { Work::Read }
    }

    /// Its claim on shards whose largest value has this size.
    fn bytes(self, stored_bytes: usize) -> usize {
        let statements = match self {
            Work::Read => return stored_bytes * READ_COPIES,
            Work::Computation => &[],
            Work::Write(statements) => statements,
        };
        let brought = statements.iter().map(|statement| match statement {
            WriteStatement::Insert(document) => document.bytes().len(),
            WriteStatement::Update(update) if let UpdateSpec::Document(change) = &update.update => {
                change.bytes().len()
            }
            _ => 0,
        });
        brought.filter(|bytes| *bytes >= LARGE_VALUE_BYTES).fold(stored_bytes, usize::max) * WRITE_COPIES
    }
}

impl LargeDocuments {
    pub(super) fn new(options: &RouterOptions) -> LargeDocuments {
        LargeDocuments {
            host: Arc::clone(&options.host),
            room: Room { memory: options.memory, ..Room::default() },
        }
    }

    /// Waits until an operation on these shards has room. Fails with `ExceededMemoryLimit` (146).
    #[inline]
    pub async fn admit(
        &self,
        cx: &OperationContext,
        shards: impl IntoIterator<Item = ShardId>,
        work: Work<'_>,
    ) -> Result<Option<Claim<'_>>> {
        let largest = shards.into_iter().map(|shard| self.host.store().largest_value(shard)).max();
        let Some(bytes) = largest.map(|stored| work.bytes(stored)).filter(|bytes| *bytes > 0) else {
            return Ok(None);
        };
        let holds_locks = cx.at.writes().is_some_and(|writes| writes.anchor().is_some());
        let admitted = async {
            tokio::select! {
                biased;
                claim = self.room.claim(bytes, holds_locks) => claim,
                reason = cx.cancelled(self.host.clock()) => Err(reason.error()),
            }
        };
        admitted.boxed().await.map(Some)
    }

    /// Claims room for a write that must not wait, such as the commit of a transaction. Later operations leave it that room.
    pub fn announce_write(&self, shard: ShardId) -> Option<Claim<'_>> {
        let bytes = Work::Write(&[]).bytes(self.host.store().largest_value(shard));
        (bytes > 0).then(|| self.room.open_claim(bytes))
    }

    /// Claims room for background work that reads a shard. It waits beside the queue, and only while it `is_patient`: after one wait in
    /// vain, it goes on without room.
    pub async fn await_room(&self, shard: ShardId, is_patient: &mut bool) -> Option<Claim<'_>> {
        let bytes = Work::Read.bytes(self.host.store().largest_value(shard));
        if bytes > 0 && *is_patient {
            match self.room.claim(bytes, true).await {
                Ok(claim) => return Some(claim),
                Err(_) => *is_patient = false,
            }
        }
        (bytes > 0).then(|| self.room.open_claim(bytes))
    }

    /// Waits while the process lacks the memory for the copies of a message of this size. Later messages wait too, so only a message
    /// that could end the process is held for longer than [`BRIEF_SETTLING`].
    pub async fn await_memory(&self, bytes: usize) {
        let began = Instant::now();
        loop {
            let copies = if began.elapsed() < BRIEF_SETTLING { READ_COPIES } else { MESSAGE_COPIES };
            if self.room.memory.free_bytes() >= bytes.saturating_mul(copies) || began.elapsed() >= SETTLING {
                return;
            }
            sleep(LOOK_INTERVAL).await;
        }
    }
}

impl Room {
    /// One that `skips_queue` waits neither for the queue nor for old claims, as if others waited for its locks.
    async fn claim(&self, bytes: usize, skips_queue: bool) -> Result<Claim<'_>> {
        let admitted = async {
            let _first = if skips_queue { None } else { Some(self.queue.lock().await) };
            let began = Instant::now();
            loop {
                let (claimed, free) = (self.claimed_bytes(), self.memory.free_bytes());
                let has_room = match claimed.filter(|claimed| *claimed > 0 || !skips_queue) {
                    // As much again is left for the entries that other nodes send meanwhile.
                    Some(claimed) => free >= 2 * (claimed + bytes),
                    // An operation that is alone seldom meets the largest document in all of its copies.
                    None => self.has_settled(free >= bytes, began) && free >= bytes / 2,
                };
                if has_room {
                    return self.open_claim(bytes);
                }
                let _ = timeout(LOOK_INTERVAL, self.released.notified()).await;
            }
        };
        timeout(WAIT_MAX, admitted).await.map_err(|_| {
            let message = "A node has no memory for more operations on this collection, which has large values. Other shards may have \
                           executed their parts. Send fewer such operations at a time, or give the node more memory";
            Error::new(Code::EXCEEDED_MEMORY_LIMIT, message)
        })
    }

    fn open_claim(&self, bytes: usize) -> Claim<'_> {
        let mut claims = self.claims.lock();
        let id = claims.count;
        claims.count += 1;
        claims.open.push_back((id, Instant::now(), bytes));
        Claim { room: self, id }
    }

    /// The claims that the measurement may lack. `None` if no operation runs.
    fn claimed_bytes(&self) -> Option<usize> {
        let open = &self.claims.lock().open;
        let young = open.iter().rev().take_while(|(_, time, _)| time.elapsed() < CLAIM_TIME);
        (!open.is_empty()).then(|| young.map(|(.., bytes)| bytes).sum())
    }

    /// Whether a wait for memory is over, because there is enough or no more will come.
    fn has_settled(&self, is_enough: bool, began: Instant) -> bool {
        let is_settled =
            !is_enough && (self.is_settled.load(Ordering::Relaxed) || began.elapsed() >= SETTLING);
        self.is_settled.store(is_settled, Ordering::Relaxed);
        is_enough || is_settled
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.room.claims.lock().open.retain(|(id, ..)| *id != self.id);
        self.room.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn an_operation_waits_only_for_young_claims_and_once_for_memory() {
        let room = Room { memory: MemoryBudget::within(0, || 100 * MIB), ..Room::default() };
        let wait = async |mib| {
            let began = Instant::now();
            (room.claim(mib * MIB, false).await, began.elapsed())
        };
        let ((first, at_once), (second, also)) = (wait(25).await, wait(25).await);
        assert!(first.is_ok() && at_once + also == Duration::ZERO);
        drop(first);
        assert_eq!(wait(25).await.1, Duration::ZERO);
        assert_eq!(wait(30).await.1, CLAIM_TIME, "the second one still runs, and is measured by now");
        assert!(wait(60).await.0.is_err(), "the second one may still grow");
        assert!(room.claim(60 * MIB, true).await.is_ok(), "the second one may wait for this one's lock");
        drop(second);
        assert_eq!(wait(150).await.1, SETTLING);
        assert_eq!(wait(150).await.1, Duration::ZERO);
        let (refused, waited) = wait(300).await;
        assert_eq!(
            (refused.err().map(|error| error.code), waited),
            (Some(Code::EXCEEDED_MEMORY_LIMIT), WAIT_MAX)
        );
    }
}
