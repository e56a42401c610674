//! The log of a surviving witness, which may have acknowledged writes that every surviving copy lacks.
//!
//! Invariant: its entries are read one after the other, from the Raft log or from a stored report. So the small machine of a
//! witness can report a log that is larger than its memory.

use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;

use base::{LogIndex, NodeId, ReplicaId, ShardId, Timestamp};
use bytes::Bytes;
use replica::offline::{self, Logged};
use serde::{Deserialize, Serialize};
use storage::{Fault, RaftLog};

use crate::outline::{Outline, Position};

/// Opens stored reports for reading from an offset.
pub type OpenAt = Arc<dyn Fn(u64) -> io::Result<Box<dyn Read>> + Send + Sync>;

/// Bytes of the length that precedes a stored entry.
const LENGTH_BYTES: usize = size_of::<u32>();

/// Entries of a witness that follow each other. A damaged log has several such parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WitnessLog {
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    pub(crate) outline: Outline,
    /// The time of its newest entry.
    pub(crate) time: Timestamp,
    /// The size of its entries in a stored report.
    pub(crate) bytes: u64,
    #[serde(skip)]
    pub(crate) source: Option<EntrySource>,
}

/// Where the entries are.
#[derive(Clone)]
pub(crate) enum EntrySource {
    Log(Arc<dyn RaftLog>),
    Report(OpenAt, u64),
}

impl fmt::Debug for EntrySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EntrySource::Log(_) => write!(f, "a Raft log"),
            EntrySource::Report(_, offset) => write!(f, "a report, from byte {offset}"),
        }
    }
}

impl WitnessLog {
    /// Reads and checks all entries of a witness.
    pub(crate) fn read(node: NodeId, log: &Arc<dyn RaftLog>, replica: ReplicaId) -> Vec<WitnessLog> {
        let Ok(Some(state)) = log.state(replica) else { return Vec::new() };
        let begin = |index, term| WitnessLog {
            node,
            shard: state.shard,
            replica,
            outline: Outline::new(Position { term: Some(term), index }, |_| None),
            time: Timestamp::default(),
            bytes: 0,
            source: Some(EntrySource::Log(Arc::clone(log))),
        };
        let (mut parts, mut part) = (Vec::new(), begin(state.truncated_index, state.truncated_term));
        for Logged { index, term, entry, data } in
            offline::readable(log.as_ref(), replica, state.truncated_index.next())
        {
            if index != part.outline.last().index.next() {
                parts.push(std::mem::replace(&mut part, begin(index, term)));
                continue;
            }
            part.outline.push(term, &entry.batch);
            part.outline.forget_overwritten();
            part.time = part.time.max(entry.timestamp);
            part.bytes += (LENGTH_BYTES + data.len()) as u64;
        }
        parts.push(part);
        parts
    }

    /// Writes the stored form of its entries.
    pub(crate) fn write(&self, out: &mut dyn Write) -> storage::Result<()> {
        self.for_each(&mut |_, data| {
            let length = u32::try_from(data.len()).expect("an entry fits a message between nodes");
            let written = out.write_all(&length.to_le_bytes()).and_then(|()| out.write_all(&data));
            written.map_err(|error| Fault::io(error.to_string()))
        })
    }

    /// Visits the data of each entry. Faults unless all of them are there.
    pub(crate) fn for_each(
        &self,
        visit: &mut dyn FnMut(LogIndex, Bytes) -> storage::Result<()>,
    ) -> storage::Result<()> {
        let lost = || {
            Fault::corruption(format!(
                "the log of the witness of shard {} cannot be read to its end. If it is in a report, copy that file again",
                self.shard
            ))
        };
        let (mut index, mut bytes) = (self.outline.after.index, 0);
        let mut entries: Box<dyn Iterator<Item = Bytes> + '_> = match self.source.as_ref().ok_or_else(lost)? {
            EntrySource::Log(log) => Box::new(
                offline::readable(log.as_ref(), self.replica, index.next()).map(|logged| logged.data),
            ),
            EntrySource::Report(open, offset) => {
                let mut stored = open(*offset).map_err(|error| lost().context(error))?.take(self.bytes);
                Box::new(std::iter::from_fn(move || read_entry(&mut stored)))
            }
        };
        while index < self.outline.last().index {
            let data = entries.next().ok_or_else(lost)?;
            (index, bytes) = (index.next(), bytes + (LENGTH_BYTES + data.len()) as u64);
            visit(index, data)?;
        }
        if bytes == self.bytes { Ok(()) } else { Err(lost()) }
    }
}

fn read_entry(stored: &mut impl Read) -> Option<Bytes> {
    let (mut length, mut data) = ([0; LENGTH_BYTES], Vec::new());
    stored.read_exact(&mut length).ok()?;
    let length = u64::from(u32::from_le_bytes(length));
    (stored.take(length).read_to_end(&mut data).ok()? as u64 == length).then(|| data.into())
}
