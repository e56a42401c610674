//! What an evaluation reads a shard through: a view of the store, or the leader's view with the changes that it has proposed.

use std::sync::Arc;

use bytes::Bytes;
use storage::{Direction, KeyRange, View};

/// A view of the shard's keyspace that includes all changes that were proposed before.
pub trait Reader {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>>;

    /// The keys of `range` with their values, in order.
    fn scan<'a>(
        &'a self,
        range: KeyRange,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = storage::Result<(Bytes, Bytes)>> + 'a>;
}

impl Reader for Arc<dyn View> {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        View::get(self.as_ref(), key)
    }

    fn scan<'a>(
        &'a self,
        range: KeyRange,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = storage::Result<(Bytes, Bytes)>> + 'a> {
        View::scan(self.as_ref(), range, direction)
    }
}

impl Reader for &dyn View {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        View::get(*self, key)
    }

    fn scan<'a>(
        &'a self,
        range: KeyRange,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = storage::Result<(Bytes, Bytes)>> + 'a> {
        View::scan(*self, range, direction)
    }
}
