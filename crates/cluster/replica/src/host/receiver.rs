//! The snapshots that a node is receiving. Each fills a new generation of its replica's keyspace, because the attempt of an earlier
//! leader may still be under way. The keyspace is removed unless the snapshot is installed.
//!
//! A snapshot of blocks outlasts its stream for a while, and a stream with the same header continues it. Equal headers mean equal
//! contents: they name one leader, term and applied index.
//!
//! Always holds: a chunk is added only if it begins at the snapshot's position. So no key is missing or repeated, even while the stream of
//! a broken link still delivers chunks beside its successor.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{NodeId, ShardId};
use bytes::Bytes;
use parking_lot::Mutex;
use storage::{Fault, FaultKind, KEY_BYTES_MAX, KeyspaceName, KvOp, Purpose, Store};
use tokio::time::Instant;

use crate::bugs::Bug;
use crate::host_context::HostContext;
use crate::membership::MEMBERSHIP_KEY;
use crate::pace::{Kind, Task};
use crate::snapshot::{Blocks, Check, Chunk, NotInstalled, OUTAGE_MAX, SnapshotHeader, check_values};

/// How long a snapshot is kept without a stream. The sender may notice a broken link later than the receiver.
const PAUSE_MAX: Duration = OUTAGE_MAX.saturating_add(Duration::from_secs(30));
/// The most snapshots that are kept for a later stream. Each has the buffers of a table in memory.
const KEPT_MAX: usize = 8;

/// The snapshots that a later stream may continue: the newest one of each shard.
#[derive(Clone, Default)]
pub(super) struct KeptSnapshots(Arc<Mutex<BTreeMap<ShardId, Arc<Incoming>>>>);

/// One stream's access to a snapshot that is being received.
pub struct SnapshotReceiver {
    pub(super) incoming: Arc<Incoming>,
    kept: KeptSnapshots,
    /// False for a later stream until it has added a chunk. Its end would not show that the snapshot is complete.
    may_finish: bool,
}

/// What the streams of a snapshot share.
pub(super) struct Incoming {
    context: Arc<HostContext>,
    pub(super) header: SnapshotHeader,
    pub(super) name: KeyspaceName,
    check: Check,
    /// When this is stopped, the snapshot is given up. That of the catalog never is.
    purpose: Option<Purpose>,
    task: Task,
    /// The key up to which all blocks were added; `None` after the end or a failure. Locked while the store is written.
    position: Mutex<Option<Bytes>>,
    /// Whether there is a position, and it is not empty.
    is_resumable: AtomicBool,
    /// When a stream has last ended.
    paused: Mutex<Instant>,
    pub(super) is_installed: AtomicBool,
}

impl KeptSnapshots {
    /// A receiver that continues the snapshot with this header.
    pub(super) fn resume(&self, header: &SnapshotHeader) -> Option<SnapshotReceiver> {
        let incoming = self.0.lock().get(&header.shard)?.clone();
        let is_same = incoming.header == *header
            || incoming.context.has_bug(Bug::SnapshotContinuesAnother) && incoming.header.to == header.to;
        (is_same && incoming.is_resumable.load(Ordering::SeqCst)).then(|| SnapshotReceiver {
            incoming,
            kept: self.clone(),
            may_finish: false,
        })
    }

    /// The first receiver of a snapshot.
    pub(super) fn begin(&self, incoming: Incoming) -> SnapshotReceiver {
        let (incoming, mut kept) = (Arc::new(incoming), self.0.lock());
        let age = |incoming: &Incoming| (incoming.header.to, incoming.header.term);
        if kept.get(&incoming.name.shard).map_or(kept.len() < KEPT_MAX, |other| age(other) <= age(&incoming))
        {
            kept.insert(incoming.name.shard, incoming.clone());
        }
        SnapshotReceiver { incoming, kept: self.clone(), may_finish: true }
    }

    /// Gives a snapshot up if it has no stream, and is no longer worth its disk space. Returns whether it is still kept.
    pub(super) fn review(&self, name: KeyspaceName, is_needed: impl FnOnce(&SnapshotHeader) -> bool) -> bool {
        let mut kept = self.0.lock();
        let Some(incoming) = kept.get(&name.shard).filter(|incoming| incoming.name == name) else {
            return false;
        };
        let stays = Arc::strong_count(incoming) > 1
            || incoming.paused.lock().elapsed() < PAUSE_MAX
                && incoming.has_space()
                && is_needed(&incoming.header);
        if !stays {
            kept.remove(&name.shard);
        }
        stays
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl SnapshotReceiver {
    /// Adds the next chunk. Fails with `Incomplete` if the snapshot can continue without this chunk, which is damaged or out of place.
    pub async fn add(&mut self, chunk: Chunk) -> Result<(), NotInstalled> {
        let bytes = chunk.size_bytes() as u64;
        self.locked(move |incoming, store, position| incoming.add(store, position, chunk)).await?;
        self.may_finish = true;
        self.incoming.task.pace_transfer(bytes).await;
        Ok(())
    }

    /// The answer to a sender that asks for the position.
    pub async fn incomplete(&self) -> NotInstalled {
        let position = self.locked(|_, _, position| position.clone().ok_or(NotInstalled::Damaged)).await;
        position.map_or_else(|failure| failure, NotInstalled::Incomplete)
    }

    /// Ends the snapshot for all its streams. Its data is removed after the last of them.
    pub async fn abandon(self) -> NotInstalled {
        let Err(reason) = self.locked::<Infallible>(|_, _, _| Err(NotInstalled::Damaged)).await;
        reason
    }

    /// Shows the pairs to views. No stream can add to the snapshot afterwards, or finish it again.
    pub(super) async fn finish(&self) -> Result<(), NotInstalled> {
        if !self.may_finish {
            return Err(self.incomplete().await);
        }
        self.locked(|incoming, store, position| {
            position.take().ok_or(NotInstalled::Damaged)?;
            store.finish_ingestion(incoming.name).map_err(|fault| incoming.give_up(fault))
        })
        .await
    }

    /// The work ends even if the caller stops waiting, so the position always agrees with the store.
    async fn locked<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Incoming, &dyn Store, &mut Option<Bytes>) -> Result<R, NotInstalled> + Send + 'static,
    ) -> Result<R, NotInstalled> {
        let (incoming, context) = (self.incoming.clone(), &self.incoming.context);
        let done = context.blocking(move |store| {
            let mut position = incoming.position.lock();
            let result = incoming.task.run(|| work(&incoming, store, &mut position));
            if !matches!(result, Ok(_) | Err(NotInstalled::Incomplete(_))) {
                *position = None;
            }
            incoming
                .is_resumable
                .store(position.as_ref().is_some_and(|key| !key.is_empty()), Ordering::SeqCst);
            Ok(result)
        });
        done.await.map_err(|fault| stop(context, fault))?
    }
}

impl Drop for SnapshotReceiver {
    fn drop(&mut self) {
        *self.incoming.paused.lock() = Instant::now();
        if !self.incoming.is_resumable.load(Ordering::SeqCst) {
            self.kept.0.lock().retain(|_, kept| !Arc::ptr_eq(kept, &self.incoming));
        }
    }
}

impl Incoming {
    pub(super) fn new(
        context: Arc<HostContext>,
        from: NodeId,
        header: SnapshotHeader,
        name: KeyspaceName,
        check: Check,
        purpose: Option<Purpose>,
    ) -> Incoming {
        let task = context.scheduler.begin(Kind::SnapshotReceived, Some(header.shard));
        task.set_peer(from);
        context.receiving.lock().insert(name, 0);
        Incoming {
            context,
            header,
            name,
            check,
            purpose,
            task,
            position: Mutex::new(Some(Bytes::new())),
            is_resumable: false.into(),
            paused: Mutex::new(Instant::now()),
            is_installed: false.into(),
        }
    }

    fn has_space(&self) -> bool {
        self.purpose.is_none_or(|purpose| self.context.disk.allows(purpose))
    }

    fn add(&self, store: &dyn Store, position: &mut Option<Bytes>, chunk: Chunk) -> Result<(), NotInstalled> {
        let position = position.as_mut().ok_or(NotInstalled::Damaged)?;
        if !self.has_space() {
            return Err(NotInstalled::NoSpace);
        }
        let (is_intact, purpose) = (chunk.is_intact(), self.purpose.unwrap_or(Purpose::Compaction));
        match chunk.blocks {
            Some(blocks) if is_intact && blocks.after == *position => {
                self.add_blocks(store, position, blocks, purpose)
            }
            Some(_) => Err(NotInstalled::Incomplete(position.clone())),
            None if is_intact => {
                let pairs = chunk.pairs.iter().map(|(key, value)| (&key[..], &value[..]));
                self.accept(pairs).map_err(|fault| self.give_up(fault))?;
                let ops: Vec<_> =
                    chunk.pairs.into_iter().map(|(key, value)| KvOp::Put { key, value }).collect();
                store.ingest(self.name, &ops.into(), purpose).map_err(|fault| self.give_up(fault))
            }
            None => Err(NotInstalled::Damaged),
        }
    }

    /// One block at a time is decompressed, which bounds the memory and stays in the processor's cache.
    fn add_blocks(
        &self,
        store: &dyn Store,
        position: &mut Bytes,
        blocks: Blocks,
        purpose: Purpose,
    ) -> Result<(), NotInstalled> {
        self.task.set_priority(blocks.priority);
        let mut earlier = None;
        for exported in blocks.exported {
            let block = storage::import_reusing(exported, earlier)
                .and_then(|block| self.accept(block.pairs()).map(|()| block));
            let block = block.map_err(|fault| {
                self.header.refuse(&fault.message);
                NotInstalled::Incomplete(position.clone())
            })?;
            store.ingest_block(self.name, &block, purpose).map_err(|fault| self.give_up(fault))?;
            *position = Bytes::copy_from_slice(block.last_key());
            earlier = Some(block);
        }
        if blocks.through < *position || blocks.through.len() > KEY_BYTES_MAX {
            return Err(self.header.refuse("a chunk has other keys than it says"));
        }
        *position = blocks.through;
        Ok(())
    }

    /// Checks pairs, and counts them for the status.
    fn accept<'p>(&self, pairs: impl Iterator<Item = (&'p [u8], &'p [u8])> + Clone) -> storage::Result<()> {
        let mut bytes = 0;
        for (key, value) in pairs.clone() {
            if key.first() < MEMBERSHIP_KEY.first() || key.len() > KEY_BYTES_MAX {
                return Err(Fault::corruption("it has a key that only the store uses"));
            }
            bytes += key.len() + value.len();
        }
        check_values(self.check, pairs)?;
        *self.context.receiving.lock().entry(self.name).or_default() += bytes as u64;
        Ok(())
    }

    fn give_up(&self, fault: Fault) -> NotInstalled {
        match fault.kind {
            FaultKind::Full => NotInstalled::NoSpace,
            FaultKind::Corruption => self.header.refuse(&fault.message),
            _ => stop(&self.context, fault),
        }
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.context.receiving.lock().remove(&self.name);
        if *self.is_installed.get_mut() {
            return;
        }
        let (context, name) = (self.context.clone(), self.name);
        self.context.options.spawner.blocking(Box::new(move || {
            if let Err(fault) = context.options.store.drop_keyspace(name) {
                context.latch.set(fault.context("removing an unfinished snapshot"));
            }
        }));
    }
}

/// Stops the node because of a storage fault.
pub(super) fn stop(context: &HostContext, fault: Fault) -> NotInstalled {
    context.latch.set(fault.clone());
    NotInstalled::Fault(fault)
}
