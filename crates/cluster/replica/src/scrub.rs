//! What a scrub reads on one node: the files of the engines, and digests of a replica's keys and values.
//!
//! `controller` decides when, and compares the digests of different nodes. Replicas that have applied the
//! same index have the same keys and values. So a digest is made of a view at an index that the caller names, and the
//! apply side ends a batch there. Always holds: a digest is of exactly that index, or there is none. Making one writes
//! nothing, and wakes no quiesced group.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{LogIndex, ShardId};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::{Direction, KeyRange, KvBatch, LogBatch, View};
use xxhash_rust::xxh3::Xxh3;

use crate::handle::ReplicaHandle;
use crate::host::HostOf;
use crate::machine::StateMachine;
use crate::membership::MEMBERSHIP_KEY;
use crate::metrics::count;
use crate::pace::Task;

/// A digest ends with the first pair that reaches this many bytes. Part of the protocol between nodes.
const DIGEST_BYTES: usize = 1024 * 1024;
/// How long a digest waits for its index to be applied.
const INDEX_WAIT: Duration = Duration::from_secs(1);
/// The key of the [`Checkpoint`] among the node's values in the Raft log.
const CHECKPOINT_KEY: &str = "scrub";

/// What a node's scrub remembers over a restart. It has no key of a replica, because keys have users' values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Checkpoint {
    /// When the last pass ended, by the wall clock.
    #[n(0)]
    pub ended_ms: Option<i64>,
    /// The pass that has not ended.
    #[n(1)]
    pub pass: Option<PassPosition>,
    /// The shards that could not be compared, or whose copies differ.
    #[n(2)]
    pub unsettled: BTreeSet<ShardId>,
}

/// How far a pass is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PassPosition {
    /// Whether it has read all files.
    #[n(0)]
    pub has_read_files: bool,
    /// The last shard that it has compared, and when, by the wall clock. It takes shards in the order of their ids.
    #[n(1)]
    pub compared: Option<(ShardId, i64)>,
}

/// The hash of the keys and values in a range of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Digest {
    /// XXH3 of all keys and values, each after its length. A CRC would not do, because values contain their own.
    #[n(0)]
    pub hash: u64,
    /// The bytes of these keys and values.
    #[n(1)]
    pub bytes: u64,
    /// The first key after the range. `None` at the end of the replica.
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub next: Option<Bytes>,
}

/// The files of a storage engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// Those of the store.
    Store,
    /// Those of the Raft log.
    RaftLog,
}

impl<M: StateMachine> ReplicaHandle<M> {
    /// The digest of the next keys from `start` on. Their values are checked, and damage is reported. With an index, it
    /// is that of the state at this index: `None` if the replica is beyond it, or does not reach it soon.
    pub async fn digest(
        &self,
        task: &Task,
        index: Option<LogIndex>,
        start: Bytes,
    ) -> base::Result<Option<Digest>> {
        let wanted = index.map(|index| (index, self.shared.wanted_views.add(index)));
        let (mut view, _) = self.read_behind().await?;
        let applied = |view: &dyn View| view.applied_index().map_err(|fault| self.report(fault));
        if let Some((index, later)) = wanted {
            if applied(view.as_ref())? < index
                && let Ok(Ok(reached)) = tokio::time::timeout(INDEX_WAIT, later).await
            {
                view = reached;
            }
            if applied(view.as_ref())? != index {
                return Ok(None);
            }
        }
        let task = task.clone();
        let digest = self.context.blocking(move |_| task.run(|| digest_of::<M>(view.as_ref(), start))).await;
        let digest = digest.map_err(|fault| self.report(fault))?;
        count(&self.context.metrics.scrubbed_bytes, digest.bytes as usize);
        Ok(Some(digest))
    }

    /// The last entry that this replica has, in its Raft log or in the store.
    pub fn last_index(&self) -> LogIndex {
        // Whoever needs the entries meets the same fault, and reports it.
        let logged = self.context.options.raft_log.bounds(self.replica()).ok().flatten();
        logged.map_or(LogIndex(0), |(_, last)| last).max(self.applied_index())
    }
}

fn digest_of<M: StateMachine>(view: &dyn View, start: Bytes) -> storage::Result<Digest> {
    // Keys that begin with a zero byte belong to the store.
    let range = KeyRange { start: start.max(Bytes::from_static(&[1])), end: None };
    let (mut hasher, mut read, mut bytes, mut next) = (Xxh3::new(), KvBatch::default(), 0, None);
    for pair in view.scan(range, Direction::Forward) {
        let (key, value) = pair?;
        // The stored membership has a time that each replica sets for itself.
        if key == MEMBERSHIP_KEY {
            continue;
        }
        if bytes >= DIGEST_BYTES {
            next = Some(key);
            break;
        }
        if M::is_compared(&key) {
            for slice in [&key, &value] {
                hasher.update(&(slice.len() as u64).to_le_bytes());
                hasher.update(slice);
                bytes += slice.len();
            }
        }
        read.put(key, value);
    }
    M::check(&read)?;
    Ok(Digest { hash: hasher.digest(), bytes: bytes as u64, next })
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// Reads about `bytes_max` more bytes of an engine's files, and checks them. Returns whether that has completed a
    /// pass. Damaged replicas are stopped, and damage of a file that all replicas share stops the node.
    pub async fn verify(&self, task: &Task, files: Files, bytes_max: u64) -> base::Result<bool> {
        let context = &self.inner.context;
        let (raft_log, task) = (context.options.raft_log.clone(), task.clone());
        let verified = context.blocking(move |store| match files {
            Files::Store => task.run(|| store.verify(bytes_max)),
            Files::RaftLog => task.run(|| raft_log.verify(bytes_max)),
        });
        let is_complete = verified.await.map_err(|fault| self.fail(fault))?;
        crate::host::flush::report_damaged(context, || self.inner.all());
        Ok(is_complete)
    }

    /// The saved checkpoint. Without a readable one, a whole pass is due, which also finds the damage.
    pub fn scrub_checkpoint(&self) -> Checkpoint {
        let saved = self.inner.context.options.raft_log.node_value(CHECKPOINT_KEY).ok().flatten();
        saved.and_then(|saved| minicbor::decode(&saved).ok()).unwrap_or_default()
    }

    /// Saves the checkpoint durably. A failure stops the node.
    pub async fn save_scrub_checkpoint(&self, checkpoint: &Checkpoint) -> base::Result<()> {
        let encoded = minicbor::to_vec(checkpoint).expect("a vector takes all bytes");
        let node = vec![(CHECKPOINT_KEY.to_owned(), encoded.into())];
        let written = self.inner.context.write_log(LogBatch { replicas: Vec::new(), node }).await;
        written.map_err(|fault| self.fail(fault))
    }
}
