//! Asks the key directory which shards may have the keys of a route (`docs/decisions/069-key-directory.md`).
//!
//! A complete table names every shard that has had a key since it was completed. Always holds: an answer proves something about a
//! period only if the same table has answered before that period.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::IndexId;
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::WriteStatement;
use cluster::peer::Intent;
use cluster::resolve::{ShardRef, owner_of, shard_key};
use futures::future::BoxFuture;
use query::directory::{HINTED, Keys, hash_of_document};
use query::encoding::document_key;
use replica::bugs::Bug;
use shard::directory::Locations;

use super::Dispatcher;
use super::observed::Moment;
use crate::route::{Listed, Route};

/// Where the documents with some keys are.
pub(crate) struct Located {
    record: Arc<CollectionRecord>,
    pub(crate) index: IndexId,
    hashes: Vec<(IndexId, u64)>,
    locations: Locations,
    /// The shards that may have them, in the order of the shard map. Empty if the keys are absent.
    pub(crate) shards: Vec<ShardRef>,
}

impl Located {
    /// For each key: the positions in the shard map of the shards that may have it.
    pub(crate) fn locations(&self) -> impl Iterator<Item = &Vec<usize>> {
        self.locations.shards.iter().flatten()
    }

    pub(crate) fn listed(&self) -> Listed {
        Listed {
            keys: self.locations().filter(|shards| !shards.is_empty()).count(),
            shards: self.shards.len(),
        }
    }

    /// Whether other shards may have the keys too.
    pub(crate) fn is_hint(&self) -> bool {
        self.index == HINTED
    }

    /// A shard that replies if nothing matches: the first directory shard, which has just answered.
    pub(crate) fn any_shard(&self) -> ShardRef {
        owner_of(&self.record, self.hashes.first().map_or(0, |(_, hash)| *hash))
    }
}

impl Dispatcher {
    /// Looks up the keys of a route. `None` if the directory has no answer. If it has failed, asking all shards reports why.
    pub(crate) fn look_up<'a>(
        &'a self,
        cx: &'a OperationContext,
        route: &'a Route,
        intent: Intent,
    ) -> BoxFuture<'a, Option<Box<Located>>> {
        Box::pin(async move { self.look_up_keys(cx, &route.record, route.keys.as_ref()?, intent).await })
    }

    /// The same for these keys.
    pub(crate) async fn look_up_keys(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        keys: &Keys,
        intent: Intent,
    ) -> Option<Box<Located>> {
        let hashes = keys.hashes();
        let locations = self.local().directory.locations(cx, record, &hashes, intent).await.ok()?;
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
        let shards = positions.into_iter().map(|position| ShardRef::at(record, position)).collect();
        Some(Box::new(Located { record: Arc::clone(record), index: keys.index, hashes, locations, shards }))
    }

    /// Whether no other shard has had one of the keys since their lookup.
    pub(crate) async fn is_unchanged(&self, cx: &OperationContext, located: &Located) -> bool {
        let directory = &self.local().directory;
        let again = directory.locations(cx, &located.record, &located.hashes, Intent::Read).await;
        again.is_ok_and(|again| again == located.locations)
            || self.cluster().host.has_bug(Bug::MissNotConfirmed)
    }

    /// Whether the reply of all shards to a read of one key counts, which `began` without a lookup and has `found` this much.
    pub(super) async fn has_not_moved(
        &self,
        cx: &OperationContext,
        route: &Route,
        began: Moment,
        found: Option<usize>,
    ) -> bool {
        let Some(located) = self.look_up(cx, route, Intent::Read).await else { return false };
        let table = (located.any_shard().shard, located.index);
        let was_complete =
            self.tables.learn(began, located.locations.builds.iter().map(|build| (table, *build)));
        match located.shards.len() {
            // The key was absent at the lookup.
            0 if found == Some(0) => true,
            0 | 1 => was_complete,
            _ => self.cluster().host.has_bug(Bug::MovingKeyNotRepeated),
        }
    }

    /// Leaves a hint if a document was found in a shard that the directory did not name.
    pub(crate) fn note_found(&self, located: &Located, shard: &ShardRef) {
        if located.is_hint() && located.shards.iter().all(|named| named.shard != shard.shard) {
            let mut hints = located.hashes.iter().map(|(_, hash)| (*hash, shard.clone()));
            self.local().directory.add_hints(&shard.record, &mut hints);
        }
    }

    /// Leaves hints for the documents that a command inserts, if this node's clients look for documents by `_id`.
    pub(crate) fn note_inserts(&self, record: &Arc<CollectionRecord>, statements: &[WriteStatement]) {
        let directory = &self.local().directory;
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
}
