//! Read views of the store on disk, used through [`View`]. A scan owns its snapshot, so it may outlive the view and the
//! store.

use std::ops::Bound;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use fjall::Readable;

use super::{Keyspace, fault, read_applied};
use crate::store::{KEY_BYTES_MAX, USER_KEYS_START};
use crate::{Direction, KeyRange, KeyspaceName, Result, Scan, View};

/// A snapshot of one keyspace.
pub(super) struct EngineView {
    name: KeyspaceName,
    keyspace: Arc<Keyspace>,
    snapshot: fjall::Snapshot,
    /// Tells the store that its files are in use.
    reader: Arc<()>,
}

impl EngineView {
    pub(super) fn new(
        name: KeyspaceName,
        keyspace: Arc<Keyspace>,
        snapshot: fjall::Snapshot,
        reader: Arc<()>,
    ) -> EngineView {
        EngineView { name, keyspace, snapshot, reader }
    }
}

impl View for EngineView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if key.len() > KEY_BYTES_MAX || key.first().is_none_or(|&byte| byte < USER_KEYS_START) {
            return Ok(None);
        }
        let found =
            self.snapshot.get(&self.keyspace.tree, key).map_err(|error| read_fault(self.name, &error))?;
        Ok(found.map(Bytes::from))
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let start = range.start.max(Bytes::from_static(&[USER_KEYS_START]));
        if range.end.as_ref().is_some_and(|end| *end <= start) {
            return Box::new(std::iter::empty());
        }
        let start = shortened(&start).map_or(Bound::Included(start), Bound::Excluded);
        let end = match range.end {
            Some(end) => shortened(&end).map_or(Bound::Excluded(end), Bound::Included),
            None => Bound::Unbounded,
        };
        if matches!((&start, &end), (Bound::Excluded(start), Bound::Included(end)) if start == end) {
            return Box::new(std::iter::empty());
        }
        let items = self.snapshot.range(&self.keyspace.tree, (start, end));
        let (name, reader) = (self.name, self.reader.clone());
        let read = move |item: fjall::Guard| {
            let _in_use = &reader;
            let (key, value) = item.into_inner().map_err(|error| read_fault(name, &error))?;
            Ok((Bytes::from(key), Bytes::from(value)))
        };
        match direction {
            Direction::Forward => Box::new(items.map(read)),
            Direction::Reverse => Box::new(items.rev().map(read)),
        }
    }

    fn applied_index(&self) -> Result<LogIndex> {
        read_applied(self.name, &self.snapshot, &self.keyspace.tree, &self.keyspace.applied_key)
    }
}

/// The longest possible key before a bound that is longer than any key. All keys before the bound are at most this one, and
/// all others are greater. `None` if the bound can be a key.
fn shortened(bound: &Bytes) -> Option<Bytes> {
    (bound.len() > KEY_BYTES_MAX).then(|| bound.slice(..KEY_BYTES_MAX))
}

fn read_fault(name: KeyspaceName, error: &fjall::Error) -> crate::Fault {
    fault(&format!("reading keyspace {name} failed"), error)
}
