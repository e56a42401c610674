//! What an operation asks for, as far as its route depends on it.
//!
//! Always holds: a request has at least one shard, which reports an invalid operation, and all shards that may have its documents.
//! The shards of a placement key check that themselves.

use std::sync::Arc;

use base::Result;
use catalog::CollectionRecord;
use cluster::command::ReadSpec;
use cluster::resolve::{ShardRef, mapped_shards, shard_key, shards_matching, shards_of_plain_filter};
use document::filter::Filter;
use query::directory::{HINTED, Keys};

use super::placement_key;

/// What the shards are asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Return documents.
    Find,
    /// Return the rows of their stages.
    Aggregate,
    /// Count documents, or return their distinct values.
    Summary,
    /// Return the hits of a search index.
    Search,
    /// Tell how far their primaries have built a search index.
    SearchStatus,
    /// Serve the lookups of a join from one read view.
    Join,
    /// Find the document of a single-document write, and promise a ballot.
    Probe,
    /// Change all documents that match.
    WriteMany,
    /// Anything that each shard does by itself.
    Each,
}

impl Kind {
    /// Whether the shards of a node can do it as one.
    pub(super) fn can_group(self) -> bool {
        !matches!(self, Kind::WriteMany | Kind::Each)
    }

    pub(super) fn can_use_leases(self) -> bool {
        self.only_reads() && self != Kind::Probe
    }

    /// In a transaction, this includes probes, which need no ballot there.
    pub(super) fn only_reads(self) -> bool {
        !matches!(self, Kind::SearchStatus | Kind::WriteMany | Kind::Each)
    }
}

/// The input of [`super::plan`].
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// In the order of their hashes.
    pub(crate) shards: Vec<ShardRef>,
    /// The unique keys that the filter names, if it does not narrow the shards.
    pub(crate) keys: Option<Keys>,
    /// The hashes of the values of a placement key, if it has narrowed the shards.
    pub(crate) placed: Option<Vec<u64>>,
    /// Whether it asks all shards because the placement key spreads one of its values.
    pub(crate) is_spread: bool,
    /// For a write: the hash of its one value of a placement key, if that shard is asked before the others (`writes::placement_key`).
    pub(crate) home: Option<u64>,
    /// Whether it is a find to which one document with its key is the whole answer, even if the key's index has just been dropped.
    pub(crate) takes_any: bool,
    pub(crate) may_look_up: bool,
    pub(crate) may_lease: bool,
    pub(crate) may_group: bool,
}

impl Request {
    pub(crate) fn of_shards(kind: Kind, shards: Vec<ShardRef>) -> Request {
        Request {
            kind,
            shards,
            keys: None,
            placed: None,
            is_spread: false,
            home: None,
            takes_any: false,
            may_look_up: true,
            may_lease: true,
            may_group: true,
        }
    }

    /// For all shards of a collection.
    pub(crate) fn of_all(kind: Kind, record: &Arc<CollectionRecord>) -> Request {
        Request::of_shards(kind, mapped_shards(record))
    }

    /// For the documents of a read. `filter` is its parsed filter, if the caller has it. Fails if that is needed and invalid.
    pub(crate) fn of_read(
        kind: Kind,
        record: &Arc<CollectionRecord>,
        read: &ReadSpec,
        filter: Option<&Filter>,
    ) -> Result<Request> {
        let parsed;
        let filter = match filter {
            Some(filter) => filter,
            None => match shards_of_plain_filter(record, read) {
                Some(shards) => return Ok(Request::of_shards(kind, shards)),
                None => {
                    parsed = read.parse_filter(&read.parse_variables())?;
                    &parsed
                }
            },
        };
        let shards = shards_matching(record, filter);
        let is_narrowed = shards.len() < record.shard_map.shards.len();
        let has_indexes = query::directory::indexes(record).next().is_some();
        let keys = (has_indexes && !is_narrowed).then(|| Keys::of_filter(record, filter)).flatten();
        let is_read = matches!(kind, Kind::Find | Kind::Aggregate | Kind::Summary);
        if is_read && let Some(request) = placement_key::request_of_read(kind, record, filter, keys.as_ref())
        {
            return Ok(request);
        }
        // A hint leads to one document with an `_id`, and there may be others.
        let takes_any = |keys: &Keys| {
            keys.keys.len() == 1 && read.limit == Some(1) && read.skip == 0 && read.sort.is_none()
        };
        let lacks_hint = keys.as_ref().is_some_and(|keys| keys.index == HINTED && !takes_any(keys));
        // Without a hint, a read must still notice that its document has moved.
        let keys = keys.filter(|keys| !lacks_hint || is_read && keys.keys.len() == 1);
        // A match is not the best one if another key has just moved.
        let may_be_worse = kind == Kind::Probe
            && read.sort.is_some()
            && keys.as_ref().is_some_and(|keys| keys.keys.len() > 1);
        let takes_any = kind == Kind::Find
            && keys.as_ref().is_some_and(|keys| {
                keys.index != HINTED && takes_any(keys) || placement_key::is_one_id(record, keys)
            });
        Ok(Request {
            is_spread: keys.is_none()
                && record.placement_key().is_some()
                && shard_key(record).names_spread_value(filter),
            keys,
            takes_any,
            may_look_up: !lacks_hint && !may_be_worse,
            ..Request::of_shards(kind, shards)
        })
    }

    /// The collection.
    pub(crate) fn record(&self) -> &Arc<CollectionRecord> {
        &self.shards.first().expect("a request has a shard").record
    }

    /// Whether both go to the same shards.
    pub(crate) fn has_shards_of(&self, other: &Request) -> bool {
        self.shards.iter().map(|shard| shard.shard).eq(other.shards.iter().map(|shard| shard.shard))
    }
}
