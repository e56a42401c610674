//! Narrows an operation by a unique key to the shards that the key directory names (`docs/decisions/069-key-directory.md`).
//!
//! A key can reach another shard between the lookup and the search. Always holds: a search that has missed a listed key counts
//! only if a second lookup has the same answer. Otherwise, and whenever the directory has no answer, all shards are asked.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::IndexId;
use base::versions::Feature;
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{ReadMode, ReadSpec, WriteStatement};
use cluster::peer::Intent;
use cluster::resolve::{ShardRef, owner_of, shard_key};
use document::filter::Filter;
use query::directory::{HINTED, Keys, hash_of_document};
use query::encoding::document_key;
use replica::bugs::Bug;
use shard::client::ShardClient;
use shard::directory::Locations;

use crate::together;

/// Up to this many concurrent requests take no longer than a lookup and one request after it.
const REQUESTS_WITHOUT_LOOKUP_MAX: usize = 3;
/// Seeks in this many shards cost about as much as a request.
const SEEKS_PER_REQUEST: usize = 8;

/// Where the documents with some keys are.
pub(crate) struct Located {
    record: Arc<CollectionRecord>,
    pub(crate) index: IndexId,
    hashes: Vec<(IndexId, u64)>,
    locations: Locations,
    /// The shards that may have them, in the order of the shard map. Empty if the keys are absent.
    pub(crate) shard_refs: Vec<ShardRef>,
}

/// The collection, if an operation would ask all of its shards, and the directory may help.
pub(crate) fn eligible<'p>(
    client: &ShardClient,
    cx: &OperationContext,
    shard_refs: &'p [ShardRef],
) -> Option<&'p Arc<CollectionRecord>> {
    let record = &shard_refs.get(1)?.record;
    let is_eligible = shard_refs.len() == record.shard_map.shards.len()
        && cx.reads.mode == ReadMode::Primary
        && query::directory::indexes(record).next().is_some()
        && cx.at.writes().is_none_or(|writes| !writes.is_new(record.id))
        && client.cluster().has(Feature::KeyDirectory);
    is_eligible.then_some(record)
}

/// The keys that a read names, unless they are so many that they reach most of these requests anyway. `filter` is its parsed filter,
/// if the caller has it.
pub(crate) fn keys_of(
    record: &CollectionRecord,
    read: &ReadSpec,
    filter: Option<&Filter>,
    requests: usize,
) -> Option<Keys> {
    let keys = match filter {
        Some(filter) => Keys::of_filter(record, filter),
        None => Keys::of_filter(record, &read.parse_filter(&read.parse_variables()).ok()?),
    }?;
    // A hint leads to one document with an `_id`, and there may be others.
    let takes_any = keys.keys.len() == 1 && read.limit == Some(1) && read.skip == 0 && read.sort.is_none();
    (keys.keys.len() <= (requests / 2).max(2) && (keys.index != HINTED || takes_any)).then_some(keys)
}

/// Replaces the shards of a read with fewer, if that pays. There is always one, which reports an invalid read.
pub(crate) async fn narrow(
    client: &ShardClient,
    cx: &OperationContext,
    shard_refs: &mut Vec<ShardRef>,
    read: &ReadSpec,
    filter: Option<&Filter>,
) -> Option<Box<Located>> {
    let record = eligible(client, cx, shard_refs)?;
    let requests = requests_worth_a_lookup(client, cx, shard_refs)?;
    let located =
        Located::look_up(client, cx, record, &keys_of(record, read, filter, requests)?, Intent::Read).await?;
    if !located.shard_refs.is_empty() {
        shard_refs.clone_from(&located.shard_refs);
    } else if !located.is_hint() {
        *shard_refs = vec![located.any_shard()];
    }
    Some(Box::new(located))
}

/// Whether a read of these shards by a unique key would ask the directory.
pub(crate) fn would_narrow(client: &ShardClient, cx: &OperationContext, shard_refs: &[ShardRef]) -> bool {
    eligible(client, cx, shard_refs).is_some() && requests_worth_a_lookup(client, cx, shard_refs).is_some()
}

fn requests_worth_a_lookup(
    client: &ShardClient,
    cx: &OperationContext,
    shard_refs: &[ShardRef],
) -> Option<usize> {
    match client.service().directory.is_eager() {
        true => Some(usize::MAX),
        false => {
            Some(requests(client, cx, shard_refs)).filter(|requests| *requests > REQUESTS_WITHOUT_LOOKUP_MAX)
        }
    }
}

/// The cost of a read of these shards, in requests.
fn requests(client: &ShardClient, cx: &OperationContext, shard_refs: &[ShardRef]) -> usize {
    if !together::is_possible(client, cx, shard_refs) {
        return shard_refs.len();
    }
    let seeks = shard_refs.len() / SEEKS_PER_REQUEST;
    // Then it does not matter where the primaries are.
    if client.cluster().catalog_copy().nodes().nth(REQUESTS_WITHOUT_LOOKUP_MAX).is_none() {
        return seeks.max(REQUESTS_WITHOUT_LOOKUP_MAX);
    }
    let primary = |shard_ref: &ShardRef| {
        client.primary_node(shard_ref.placement(), client.cluster().host.shard(shard_ref.shard).as_ref())
    };
    shard_refs.iter().filter_map(primary).collect::<BTreeSet<_>>().len().max(seeks)
}

/// Leaves hints for the documents that a command inserts, if this node's clients look for documents by `_id`.
pub(crate) fn note_inserts(
    client: &ShardClient,
    record: &Arc<CollectionRecord>,
    statements: &[WriteStatement],
) {
    let directory = &client.service().directory;
    if directory.uses_hints(record) {
        let key = shard_key(record);
        let hint = |statement: &WriteStatement| {
            let WriteStatement::Insert(document) = statement else { return None };
            let id = document_key(&document.as_doc().get("_id")?);
            Some((hash_of_document(&id), owner_of(record, key.hash(document.as_doc()).ok()?)))
        };
        directory.add_hints(record, &mut statements.iter().filter_map(hint));
    }
}

impl Located {
    /// `None` if the directory has no answer. If a directory shard has failed, asking all shards reports why.
    pub(crate) async fn look_up(
        client: &ShardClient,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        keys: &Keys,
        intent: Intent,
    ) -> Option<Located> {
        let hashes = keys.hashes();
        let locations = client.service().directory.locations(cx, record, &hashes, intent).await.ok()?;
        let mut positions = BTreeSet::new();
        for shards in &locations.shards {
            positions.extend(shards.as_ref()?);
        }
        // A transaction registers its keys only when it commits.
        if let Some(writes) = cx.at.writes() {
            for (position, placement) in record.shard_map.shards.iter().enumerate() {
                let Some(changes) = writes.changes_of(placement.shard) else { continue };
                let has = |key: &Bytes| {
                    changes.range(key.clone()..).next().is_some_and(|(entry, _)| entry.starts_with(key))
                };
                if keys.keys.iter().any(has) || writes.staging_of(placement.shard).is_some() {
                    positions.insert(position);
                }
            }
        }
        let shard_refs = positions.into_iter().map(|position| ShardRef::at(record, position)).collect();
        Some(Located { record: Arc::clone(record), index: keys.index, hashes, locations, shard_refs })
    }

    /// The positions in the shard map of the shards that may have each key.
    pub(crate) fn locations(&self) -> impl Iterator<Item = &Vec<usize>> {
        self.locations.shards.iter().flatten()
    }

    /// Whether other shards may have the keys too.
    pub(crate) fn is_hint(&self) -> bool {
        self.index == HINTED
    }

    /// A shard that replies if nothing matches: the first directory shard, which has just answered.
    pub(crate) fn any_shard(&self) -> ShardRef {
        owner_of(&self.record, self.hashes.first().map_or(0, |(_, hash)| *hash))
    }

    /// Whether a search that has found this many documents in the named shards is complete.
    pub(crate) async fn confirm(&self, client: &ShardClient, cx: &OperationContext, found: usize) -> bool {
        if self.is_hint() {
            // Without a hint, all shards were asked.
            return found > 0 || self.shard_refs.is_empty();
        }
        let listed = self.locations().filter(|shards| !shards.is_empty()).count();
        if found >= listed || cx.at.chosen().is_some() || client.cluster().has_bug(Bug::MissNotConfirmed) {
            return true;
        }
        let again = client.service().directory.locations(cx, &self.record, &self.hashes, Intent::Read).await;
        again.is_ok_and(|again| again == self.locations)
    }

    /// Leaves a hint if the document was found in a shard that the directory did not name.
    pub(crate) fn note_found(&self, client: &ShardClient, shard_ref: &ShardRef) {
        if self.is_hint() && self.shard_refs.iter().all(|named| named.shard != shard_ref.shard) {
            let mut hints = self.hashes.iter().map(|(_, hash)| (*hash, shard_ref.clone()));
            client.service().directory.add_hints(&shard_ref.record, &mut hints);
        }
    }
}
