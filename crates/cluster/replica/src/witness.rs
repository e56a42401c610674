//! Witnesses: voters that keep a shard's Raft log and none of its data (`docs/decisions/133-witnesses.md`).
//!
//! Two copies and a witness commit on two disks, and survive the loss of any one. A witness runs the same owner loop as a copy. It
//! applies only the index and the membership of an entry, so its keyspace has one key.
//!
//! 1. The leader tells the witness its *floor*: the last entry that every voting copy has on disk. The witness keeps all later ones.
//! 2. If the leader fails while the other copy lags, only the witness can be elected. It sends that copy the entries, and hands over.
//! 3. A witness may skip a committed entry that it lacks, because a majority without it has that entry: the copies.
//!
//! Always holds: the disk of any voting copy and the log of a voting witness together have every committed entry.
//! `owner::log::witness` is the part of the witness, and `owner::leader::witness_feed` that of the leader.
//! `owner::leader::votes` changes the voters.

use std::sync::atomic::AtomicU64;

use base::{Code, Error, LogIndex, Timestamp};
use bytes::Bytes;
use storage::{Direction, Fault, KeyRange, KvBatch, Scan, View};

use crate::machine::{EvaluateContext, StateMachine};
use crate::membership::MEMBERSHIP_KEY;
use crate::overlay::OverlayReader;

/// The context of a refused pre-vote by which a node asks for the first snapshot of its witness. Part of the protocol between nodes.
pub(crate) const UNBORN_CONTEXT: &[u8] = b"unborn";

/// The entries that the witnesses of a node keep because a copy lacks them, and the node's budget for these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WitnessLog {
    /// The size of the entries.
    pub bytes: u64,
    /// The budget of bytes. It shrinks with the free disk space.
    pub bytes_max: u64,
    /// The number of the entries.
    pub entries: u64,
    /// The budget of entries. The Raft log has an index of them in memory.
    pub entries_max: u64,
}

impl WitnessLog {
    /// Whether the shards that have a lagging copy refuse writes.
    pub fn is_full(&self) -> bool {
        self.bytes > self.bytes_max || self.entries > self.entries_max
    }
}

/// Sums over the witnesses of a node.
#[derive(Default)]
pub(crate) struct WitnessTotals {
    /// The committed entries above the floors.
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The bytes of entries that wait for the log writer.
    pub(crate) unlogged_bytes: AtomicU64,
}

/// The state machine of a witness. It has no keys.
pub(crate) struct WitnessMachine;

impl StateMachine for WitnessMachine {
    type Command = ();
    type Reply = ();
    type State = ();

    const IS_WITNESS: bool = true;

    fn load(_reader: OverlayReader<'_>) -> storage::Result<WitnessMachine> {
        Ok(WitnessMachine)
    }

    fn evaluate(
        &mut self,
        _cx: &EvaluateContext,
        _reader: OverlayReader<'_>,
        _command: &(),
        _batch: &mut KvBatch,
    ) -> storage::Result<base::Result<()>> {
        Ok(Err(Error::new(Code::NOT_WRITABLE_PRIMARY, "a witness is never the primary")))
    }

    fn upkeep(_idle_until: Timestamp) -> Option<()> {
        None
    }

    fn load_state(_view: &dyn View) -> storage::Result<()> {
        Ok(())
    }

    fn next_state(_previous: &(), _batch: &KvBatch) -> storage::Result<Option<()>> {
        Ok(None)
    }

    fn check(batch: &KvBatch) -> storage::Result<()> {
        if batch.is_empty() { Ok(()) } else { Err(Fault::corruption("a witness stores no data")) }
    }
}

/// What a snapshot for a witness contains: only the membership.
pub(crate) struct WitnessView {
    pub(crate) index: LogIndex,
    pub(crate) membership: Bytes,
}

impl View for WitnessView {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        Ok((key == MEMBERSHIP_KEY).then(|| self.membership.clone()))
    }

    fn scan(&self, range: KeyRange, _direction: Direction) -> Scan {
        let pair = (Bytes::from_static(MEMBERSHIP_KEY), self.membership.clone());
        Box::new(range.contains(MEMBERSHIP_KEY).then_some(Ok(pair)).into_iter())
    }

    fn applied_index(&self) -> storage::Result<LogIndex> {
        Ok(self.index)
    }
}
