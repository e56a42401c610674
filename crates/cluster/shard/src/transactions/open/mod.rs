//! What this node's primaries hold for open transactions: locks on their documents with those who wait for them (`table`), and
//! copies of their writes (`docs/decisions/072-locks-for-progress.md`).
//!
//! The step that ends a transaction in a shard releases both. No message announces an abort. Instead, the first one who waits for a
//! document asks the holder's router, which answers as soon as the transaction has ended. A sweep asks for those that nobody waits for.
//!
//! Always holds: nothing here is replicated, and all of it may be lost at any time. The commit still compares versions.

mod table;
pub mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use base::{Code, Error, NodeId, Result, SessionId, ShardId};
use bytes::Bytes;
use cluster::context::transaction::{CachedWrites, Locking, WriteBuffer, Written};
use cluster::large_transactions::SILENCE_MAX;
use cluster::peer::Liveness;
use cluster::{Cluster, OperationContext};
use futures::future::join_all;
use parking_lot::Mutex;
use query::evaluate::conflict;
use query::staged::Owner;
use query::transaction::TransactionId;
use replica::bugs::Bug;
use tokio::sync::Notify;

use self::table::{Ahead, DocumentId, LockTable, QueuePosition, of_session};
use self::waits::{LockWait, Waits};

/// How long a plain command waits for open transactions in all. A program may itself keep the transaction open.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The same for a transaction in a line.
pub const LINE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The same for a statement of a transaction.
pub(crate) const STATEMENT_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long a router may take to answer somebody who waits.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// The pause between two sweeps, and the most transactions in one of their requests.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);
const SWEPT_MAX: usize = 4_096;
/// Cached writes take at most one part in this many of the memory for requests.
const CACHE_PARTS: usize = 4;
/// The number of counters of plain writes.
const STRIPES: usize = 1_024;
/// The line of a document is the queue of its key after this byte, with which no document's key begins.
const LINE_TAG: u8 = !query::encoding::TAG_DOCUMENT;

/// This node's locks and copied writes of uncommitted transactions.
pub struct OpenTransactions {
    cluster: Arc<Cluster>,
    held: Mutex<Held>,
    /// Lets plain writes pass without the mutex.
    has_locks: AtomicBool,
    /// The plain writes that are under way, by the hash of their document, or of their shard if they have several.
    writing: [AtomicU32; STRIPES],
}

struct Held {
    locks: LockTable,
    waits: Waits,
    cached: BTreeMap<(Owner, ShardId), CachedWrites>,
    cached_bytes: usize,
    is_swept: bool,
}

impl Held {
    fn release(&mut self, session: SessionId, selects: &dyn Fn(Owner, ShardId) -> bool) {
        self.locks.release(session, selects);
        self.waits.release(session, selects);
        let removed =
            self.cached.extract_if(of_session(session), |(owner, shard), _| selects(*owner, *shard));
        self.cached_bytes -= removed.map(|(_, cached)| cached.memory_bytes()).sum::<usize>();
    }

    fn take_cached(&mut self, owner: Owner, shard: ShardId) -> Option<CachedWrites> {
        self.cached.remove(&(owner, shard)).inspect(|cached| self.cached_bytes -= cached.memory_bytes())
    }
}

/// A place in the queue of a document.
pub(crate) struct Queued<'a> {
    open: &'a OpenTransactions,
    document: DocumentId,
    position: QueuePosition,
    wake: Arc<Notify>,
}

impl Queued<'_> {
    /// Whether a transaction has the document, or waits for it.
    pub(crate) fn is_locked(&self) -> bool {
        self.open.held.lock().locks.is_locked(&self.document)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.open.change(|held| held.locks.dequeue(&self.document, self.position));
    }
}

/// A connection that waits for the holder of a lock.
struct Waiting<'a> {
    open: &'a OpenTransactions,
    holder: (Owner, ShardId),
    connection: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.open.held.lock().waits.end(self.holder, self.connection);
    }
}

/// A plain write that is under way.
pub(crate) struct Writing<'a>(&'a AtomicU32);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Whether a plain command has waited for long enough.
pub(crate) fn breaks_locks(cx: &OperationContext) -> bool {
    cx.offload.lock_wait() >= WRITE_WAIT_MAX
}

impl OpenTransactions {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Arc<OpenTransactions> {
        let locks = LockTable::new(cluster.memory.reservation());
        Arc::new(OpenTransactions {
            cluster: Arc::clone(cluster),
            held: Mutex::new(Held {
                locks,
                waits: Waits::default(),
                cached: BTreeMap::new(),
                cached_bytes: 0,
                is_swept: false,
            }),
            has_locks: AtomicBool::new(false),
            writing: [const { AtomicU32::new(0) }; STRIPES],
        })
    }

    /// Announces a plain write of a document, or of several, before it looks for locks. So it sees a new lock, or the holder sees it.
    #[inline]
    pub(crate) fn begin_write(&self, shard: ShardId, key: Option<&Bytes>) -> Writing<'_> {
        let stripe = self.stripe(shard, key);
        stripe.fetch_add(1, Ordering::SeqCst);
        Writing(stripe)
    }

    /// Whether a plain write of one of these documents may be under way.
    pub(crate) fn may_be_written(&self, shard: ShardId, keys: &[Bytes]) -> bool {
        keys.iter().map(Some).chain([None]).any(|key| self.stripe(shard, key).load(Ordering::SeqCst) > 0)
    }

    fn stripe(&self, shard: ShardId, key: Option<&Bytes>) -> &AtomicU32 {
        &self.writing[(shard.get() ^ key.map_or(0, |key| document::key::hash(key))) as usize % STRIPES]
    }

    /// Whether a plain command has to look for locks in a shard. It does not when it has waited for long enough.
    #[inline]
    pub(crate) fn may_wait(&self, cx: &OperationContext, shard: ShardId) -> bool {
        self.has_locks.load(Ordering::SeqCst)
            && !breaks_locks(cx)
            && self.held.lock().locks.has_locks_in(shard)
    }

    /// Whether a plain write of a document has to wait.
    pub(crate) fn is_locked(&self, shard: ShardId, key: &Bytes) -> bool {
        self.held.lock().locks.is_locked(&(shard, key.clone()))
    }

    /// Waits until a plain command may write a document. Transactions that come later wait until the result is dropped.
    pub(crate) async fn await_permit(
        &self,
        cx: &OperationContext,
        shard: ShardId,
        key: Bytes,
    ) -> Result<Queued<'_>> {
        let queued = self.enqueue((shard, key), false);
        if let Ahead::Holder { owner, .. } =
            self.wait(cx, &queued, WRITE_WAIT_MAX, &|ahead| ahead != Ahead::Nothing).await?
        {
            // This write makes its commit fail, so others need not wait for it.
            self.change(|held| held.locks.unlock(owner, &queued.document));
        }
        Ok(queued)
    }

    /// Whether a transaction other than this one has locked a document, or anybody waits for it. The holder's router is
    /// asked first, because an abort sends no message.
    pub(crate) async fn is_wanted(
        &self,
        cx: &OperationContext,
        shard: ShardId,
        key: &Bytes,
        by_other_than: TransactionId,
    ) -> Result<bool> {
        let is_wanted = || {
            self.has_locks.load(Ordering::SeqCst)
                && self.held.lock().locks.is_wanted(&(shard, key.clone()), by_other_than)
        };
        if is_wanted() {
            let queued = self.enqueue((shard, key.clone()), false);
            self.take_from_idle(self.wait(cx, &queued, Duration::ZERO, &|_| false).await?, &queued).await;
        }
        Ok(is_wanted())
    }

    /// Waits like [`OpenTransactions::await_permit`] for the counter of a transaction, but takes a lock only from an idle holder.
    pub(crate) async fn await_turn(
        &self,
        cx: &OperationContext,
        shard: ShardId,
        key: &Bytes,
        id: TransactionId,
    ) -> Result<Option<Queued<'_>>> {
        if !self.is_locked(shard, key) {
            return Ok(None);
        }
        let (queued, mut limit) = (self.enqueue((shard, key.clone()), false), cx.offload.lock_wait());
        let is_other = |ahead| match ahead {
            Ahead::Holder { owner, .. } => owner.id != id,
            other => other != Ahead::Nothing,
        };
        loop {
            limit += STATEMENT_WAIT_MAX;
            match self.wait(cx, &queued, limit, &is_other).await? {
                ahead if !is_other(ahead) => return Ok(Some(queued)),
                ahead => self.take_from_idle(ahead, &queued).await,
            }
        }
    }

    /// Takes a place in the queue of a document without waiting. Transactions that come later wait until the result is dropped.
    pub(crate) fn reserve_turn(&self, shard: ShardId, key: Bytes) -> Queued<'_> {
        self.enqueue((shard, key), false)
    }

    /// Takes a document from its holder, if that has had no statement for some seconds.
    async fn take_from_idle(&self, ahead: Ahead, queued: &Queued<'_>) {
        if let Ahead::Holder { owner, .. } = ahead
            && self.ask(owner, 0).await == Liveness::Idle
        {
            self.change(|held| held.locks.unlock(owner, &queued.document));
        }
    }

    /// Locks documents for a transaction. Returns the keys from the first one on that somebody else has or waits for.
    pub fn try_lock<'k>(self: &Arc<Self>, owner: Owner, shard: ShardId, keys: &'k [Bytes]) -> &'k [Bytes] {
        self.add(|held| {
            held.release(owner.id.session, &|earlier, _| earlier.id.number < owner.id.number);
            let locked =
                keys.iter().take_while(|key| held.locks.try_lock(owner, &(shard, (*key).clone()), false));
            &keys[locked.count()..]
        })
    }

    /// Locks those. Fails with `WriteConflict` (112) if another transaction keeps one for longer than the `limit`.
    pub async fn lock(
        self: &Arc<Self>,
        cx: &OperationContext,
        (owner, locking, limit): (Owner, Locking, Duration),
        shard: ShardId,
        mut keys: &[Bytes],
    ) -> Result<()> {
        let waits_for = |ahead| match (locking, ahead) {
            (Locking::WaitForYounger, Ahead::Holder { owner: holder, .. }) => {
                (owner.since, owner.id) < (holder.since, holder.id)
            }
            (Locking::WaitForYounger, Ahead::Statement) => false,
            (_, ahead) => ahead != Ahead::Nothing,
        };
        while let [key, rest @ ..] = keys {
            let queued = self.enqueue((shard, key.clone()), true);
            self.take_from_idle(self.wait(cx, &queued, limit, &waits_for).await?, &queued).await;
            // Plain writes that have their turn wait for no open transaction.
            let ahead =
                self.wait(cx, &queued, limit + STATEMENT_WAIT_MAX, &|ahead| ahead == Ahead::Writes).await?;
            if ahead == Ahead::Statement
                || !self.add(|held| held.locks.try_lock(owner, &queued.document, true))
            {
                return Err(conflict());
            }
            keys = self.try_lock(owner, shard, rest);
        }
        Ok(())
    }

    /// Locks a document after those who have joined its line before. Only the first of the line is in the document's queue, so other writers need not wait for all.
    pub(super) async fn lock_in_line(
        self: &Arc<Self>,
        cx: &OperationContext,
        owner: Owner,
        shard: ShardId,
        key: &Bytes,
    ) -> Result<()> {
        let line = self.enqueue((shard, [&[LINE_TAG], &key[..]].concat().into()), true);
        if self.wait(cx, &line, LINE_WAIT_MAX, &|ahead| ahead != Ahead::Nothing).await? != Ahead::Nothing {
            return Err(conflict());
        }
        let contended = self.try_lock(owner, shard, std::slice::from_ref(key));
        self.lock(cx, (owner, Locking::Wait, LINE_WAIT_MAX), shard, contended).await
    }

    /// Releases what a transaction has in a shard.
    pub fn end(&self, id: TransactionId, shard: ShardId) {
        self.change(|held| held.release(id.session, &|owner, of| owner.id == id && of == shard));
    }

    /// The buffer of an operation that another node has sent. Fails as stale if it builds on writes that are not cached.
    pub(crate) fn receive(&self, shard: ShardId, written: Written) -> Result<WriteBuffer> {
        let mut cached = None;
        if let Some(since) = written.caching.and_then(|caching| caching.since) {
            let found =
                written.large.as_ref().and_then(|large| self.held.lock().take_cached(large.owner, shard));
            cached = found.filter(|found| found.version == since);
            if cached.is_none() && !self.cluster.host.has_bug(Bug::CacheMissIgnored) {
                return Err(Error::new(
                    Code::STALE_CONFIG,
                    format!("the primary of {shard} needs all writes of the transaction"),
                ));
            }
        }
        WriteBuffer::received(written, cached, self.cluster.memory.reservation())
    }

    /// The reply for such a buffer. Caches what was received, if the router wants that and there is room.
    pub fn reply(self: &Arc<Self>, shard: ShardId, writes: &WriteBuffer) -> Option<Written> {
        writes.take_reply(|cached| {
            let Some(owner) = writes.owner() else { return false };
            self.add(|held| {
                held.take_cached(owner, shard);
                let bytes = held.cached_bytes + cached.memory_bytes();
                let fits = self.cluster.memory.bytes_max().is_none_or(|all| bytes <= all / CACHE_PARTS);
                if fits {
                    held.cached.insert((owner, shard), cached);
                    held.cached_bytes = bytes;
                }
                fits
            })
        })
    }

    /// Who has met the locks of the transactions that are still open.
    pub fn waits(&self) -> Vec<LockWait> {
        self.held.lock().waits.list(self.cluster.node)
    }

    /// What is ahead of a place in a queue. If that is a holder, the connection waits for it until the guard is dropped.
    fn look_ahead(&self, queued: &Queued<'_>, connection: u64) -> (Ahead, Option<Waiting<'_>>) {
        let mut held = self.held.lock();
        let ahead = held.locks.ahead_of(&queued.document, queued.position);
        let Ahead::Holder { owner, .. } = ahead else { return (ahead, None) };
        let holder = (owner, queued.document.0);
        held.waits.begin(holder, connection, queued.position);
        (ahead, Some(Waiting { open: self, holder, connection }))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Held) -> T) -> T {
        let mut held = self.held.lock();
        let result = change(&mut held);
        self.has_locks.store(!held.locks.is_empty(), Ordering::SeqCst);
        result
    }

    /// Makes a change that leaves something for the sweep.
    fn add<T>(self: &Arc<Self>, change: impl FnOnce(&mut Held) -> T) -> T {
        let (result, was_swept) =
            self.change(|held| (change(held), std::mem::replace(&mut held.is_swept, true)));
        if !was_swept {
            let open = Arc::downgrade(self);
            self.cluster.spawner.spawn(Box::pin(async move {
                let mut earlier = BTreeSet::new();
                loop {
                    tokio::time::sleep(SWEEP_PAUSE).await;
                    let Some(open) = open.upgrade() else { return };
                    earlier = open.sweep(&earlier).await;
                    if earlier.is_empty() {
                        return;
                    }
                }
            }));
        }
        result
    }

    /// Asks about the transactions that an `earlier` sweep has seen too. Returns all that it has seen. No sweep follows if there is none.
    async fn sweep(&self, earlier: &BTreeSet<Owner>) -> BTreeSet<Owner> {
        let seen = self.change(|held| {
            let seen =
                BTreeSet::from_iter(held.locks.holders().chain(held.cached.keys().map(|(owner, _)| *owner)));
            held.is_swept = !seen.is_empty();
            seen
        });
        let mut by_router = BTreeMap::<NodeId, Vec<Owner>>::new();
        seen.intersection(earlier).for_each(|owner| by_router.entry(owner.router).or_default().push(*owner));
        let ask = |(router, owners): (NodeId, Vec<Owner>)| async move {
            for owners in owners.chunks(SWEPT_MAX) {
                let answers = self.cluster.transactions.ask_liveness(router, owners, 0, SILENCE_MAX).await;
                owners.iter().zip(answers).for_each(|(owner, liveness)| self.note(*owner, liveness));
            }
        };
        join_all(by_router.into_iter().map(ask)).await;
        seen
    }

    /// Asks the router of a transaction, which waits this long for its end.
    async fn ask(&self, owner: Owner, wait_ms: u16) -> Liveness {
        let liveness = self
            .cluster
            .transactions
            .ask_liveness(owner.router, &[owner], wait_ms, ANSWER_MAX)
            .await
            .pop()
            .unwrap_or(Liveness::Ended);
        self.note(owner, liveness);
        liveness
    }

    fn note(&self, owner: Owner, liveness: Liveness) {
        if liveness == Liveness::Ended {
            self.change(|held| held.release(owner.id.session, &|other, _| other == owner));
        }
    }

    fn enqueue(&self, document: DocumentId, is_statement: bool) -> Queued<'_> {
        let wake = Arc::new(Notify::new());
        let position =
            self.change(|held| held.locks.enqueue(document.clone(), is_statement, Arc::clone(&wake)));
        Queued { open: self, document, position, wake }
    }

    /// Waits while something is ahead that it `waits_for`, until the command has waited for `limit` in all. Returns what is ahead then.
    async fn wait(
        &self,
        cx: &OperationContext,
        queued: &Queued<'_>,
        limit: Duration,
        waits_for: &(dyn Fn(Ahead) -> bool + Sync),
    ) -> Result<Ahead> {
        let (before, began) = (cx.offload.lock_wait(), tokio::time::Instant::now());
        loop {
            let now = self.cluster.clock.monotonic();
            let waited = before + began.elapsed();
            cx.offload.note_lock_wait(waited);
            cx.check(now)?;
            let (ahead, _waiting) = self.look_ahead(queued, cx.connection);
            let left = limit.saturating_sub(waited);
            if !waits_for(ahead) || left.is_zero() {
                return Ok(ahead);
            }
            let ended = async {
                match ahead {
                    Ahead::Holder { owner, is_next: true } => {
                        self.ask(owner, u16::try_from(left.as_millis() + 1).unwrap_or(u16::MAX)).await
                    }
                    _ => std::future::pending().await,
                }
            };
            let pause = cx.deadline.map_or(left, |deadline| left.min(deadline.since(now)));
            tokio::select! {
                biased;
                () = queued.wake.notified() => {}
                _ = cx.interrupt.raised() => {}
                () = tokio::time::sleep(pause) => {}
                _ = ended => {}
            }
        }
    }
}
