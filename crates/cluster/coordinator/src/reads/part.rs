//! One part of an exchange (`gather`): a range of hashes, and where its documents continue.

use std::sync::Arc;

use base::{NodeId, Result};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::command::ScanReply;
use cluster::resolve::{ShardRef, mapped_shards};
use document::{HashRange, ShardKey};
use query::execute::HashScope;

use super::buffer::Buffer;
use crate::dispatch::Dispatcher;
use crate::dispatch::held_cursors::HeldCursor;
use crate::route::RouteTarget;

/// Where the next documents of a part come from.
pub(super) enum Source {
    /// A new scan of its target.
    Scan,
    /// A cursor on a node.
    Cursor(HeldCursor),
    /// Its shards must be looked up again.
    Lost,
    /// There are none beyond its buffer.
    Done,
}

/// The documents in a range of hashes.
pub(super) struct Part {
    pub(super) shard_key: Vec<String>,
    pub(super) range: HashRange,
    /// The ranges that contained these documents under earlier shard keys of the collection, since the read began.
    pub(super) earlier: Vec<HashScope>,
    /// The shard that has the documents of the range, and further ones that are read as one with it.
    pub(super) target: RouteTarget,
    pub(super) source: Source,
    /// Whether the shard also has documents outside of the range.
    pub(super) is_scoped: bool,
    /// The position after which to continue without a cursor. `None` at the start.
    pub(super) position: Option<Bytes>,
    pub(super) buffer: Buffer,
}

impl Part {
    pub(super) fn whole(target: RouteTarget) -> Part {
        Part {
            shard_key: target.first.record.shard_key.clone(),
            range: target.first.placement().hashes,
            earlier: Vec::new(),
            target,
            source: Source::Scan,
            is_scoped: false,
            position: None,
            buffer: Buffer::default(),
        }
    }

    pub(super) fn scope(&self) -> HashScope {
        HashScope { key: ShardKey::from(self.shard_key.clone()), range: self.range }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.source, Source::Done)
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(self.source, Source::Lost)
    }

    pub(super) fn is_at_start(&self) -> bool {
        !matches!(self.source, Source::Cursor(..)) && self.position.is_none() && self.buffer.is_empty()
    }

    pub(super) fn needs_more(&self, grouped: bool) -> bool {
        (self.buffer.is_empty() || grouped) && !self.is_done()
    }

    /// Divides the part among the shards that have its documents according to `record`.
    pub(super) fn relocated(&self, record: &Arc<CollectionRecord>) -> Vec<Part> {
        let others = self.target.others.iter().map(|shard_ref| shard_ref.placement().hashes);
        std::iter::once(self.range)
            .chain(others)
            .flat_map(|range| self.relocated_range(range, record))
            .collect()
    }

    pub(super) fn relocated_range(&self, range: HashRange, record: &Arc<CollectionRecord>) -> Vec<Part> {
        let same_key = record.shard_key == self.shard_key;
        let mut earlier = self.earlier.clone();
        if !same_key && range != HashRange::WHOLE {
            earlier.push(HashScope { range, ..self.scope() });
        }
        let cut = |shard_ref: ShardRef| {
            let hashes = shard_ref.placement().hashes;
            let range = if same_key { range } else { HashRange::WHOLE };
            hashes.intersection(range).map(|owned| Part {
                range: owned,
                earlier: earlier.clone(),
                is_scoped: owned != hashes,
                position: self.position.clone(),
                ..Part::whole(RouteTarget::of_primary(shard_ref))
            })
        };
        mapped_shards(record).into_iter().filter_map(cut).collect()
    }

    pub(super) fn take(&mut self, dispatcher: &Dispatcher, node: NodeId, reply: ScanReply) -> Result<()> {
        let ranks = reply.sort_keys.into_iter().chain(std::iter::repeat(Bytes::new()));
        self.buffer.extend(ranks.zip(reply.documents));
        self.target.placed = None;
        match (reply.cursor, &self.source) {
            _ if reply.is_done => self.source = Source::Done,
            (Some(_), Source::Cursor(_)) => {}
            (Some(cursor), _) => self.source = Source::Cursor(dispatcher.hold_cursor(node, cursor)),
            (None, _) => self.source = Source::Scan,
        }
        self.position = (!reply.position.is_empty()).then_some(reply.position);
        if self.is_done() { self.buffer.finish() } else { Ok(()) }
    }
}
