//! Which replicas have values of a database, and whether they are in its area (`docs/decisions/105-only-means-only.md`).
//!
//! The rule: a value is stored only in replicas, and each replica is placed by the policy of the value's database. A replica that the policy
//! no longer allows is moved or removed as a whole, which erases its files.
//!
//! An archive has the logs of many databases, so all of them have the same policy. When the policy of one changes, the archive is
//! *outdated*: it takes no more logs, each of its logs is copied to the archive that suits it now, and then it is dropped.

use std::sync::Arc;

use base::ShardId;

use crate::policy::Policy;
use crate::{Catalog, CollectionRecord, CollectionState, NodeRecord, ShardPlacement};

/// The key that the catalog's log has in place of an archive's, if the log of a shard was discarded.
pub const NO_ARCHIVE: &str = "#";

/// A shard that has values of a confined database on a node outside of its area.
#[derive(Clone, Debug)]
pub struct Abroad<'c> {
    /// Its collection, which may be dropped or an archive.
    pub record: &'c CollectionRecord,
    /// The shard.
    pub shard: &'c ShardPlacement,
    /// One such node.
    pub node: &'c NodeRecord,
}

/// Finds the shards and archives that have values of a database.
#[derive(Clone, Copy)]
pub struct Confinement<'c> {
    catalog: &'c Catalog,
}

impl Catalog {
    /// Finds the shards and archives that have values of a database.
    pub fn confinement(&self) -> Confinement<'_> {
        Confinement { catalog: self }
    }
}

impl<'c> Confinement<'c> {
    /// Whether the collection is an archive that is being replaced. Nobody knows the databases in those of earlier versions.
    pub fn is_outdated_archive(self, record: &CollectionRecord) -> bool {
        record.is_archive() && record.log.archive.as_ref().is_none_or(|archive| archive.is_outdated)
    }

    /// The present policies of the databases whose events an outdated archive may have. Empty for any other collection.
    pub(crate) fn policies_in_outdated(self, record: &CollectionRecord) -> Vec<Policy> {
        if !self.is_outdated_archive(record) {
            return Vec::new();
        }
        self.catalog
            .policies()
            .all()
            .filter(|(database, _)| self.has_values_of(record, *database))
            .map(|(_, policy)| policy)
            .collect()
    }

    /// The archives that may have events of a database.
    pub fn archives_of(self, database: &str) -> impl Iterator<Item = &'c Arc<CollectionRecord>> {
        self.catalog.archives().filter(move |record| {
            record.log.archive.as_ref().is_none_or(|archive| archive.may_hold(database))
        })
    }

    /// The archive that takes the logs of a database, once [`crate::Command::OpenArchive`] has prepared it.
    pub fn open_archive_of(self, database: &str) -> Option<&'c Arc<CollectionRecord>> {
        self.archive_with_policy_of(database)
            .filter(|record| record.log.archive.as_ref().is_some_and(|archive| archive.may_hold(database)))
    }

    pub(crate) fn archive_with_policy_of(self, database: &str) -> Option<&'c Arc<CollectionRecord>> {
        let policy = self.catalog.policies().of_database(Some(database)).stored();
        self.catalog.archives().find(|record| {
            record
                .log
                .archive
                .as_ref()
                .is_some_and(|archive| !archive.is_outdated && archive.policy == policy)
        })
    }

    /// Whether a collection may have values of a database, or, without one, of the databases that follow the policy of the cluster.
    pub fn has_values_of(self, record: &CollectionRecord, database: Option<&str>) -> bool {
        let is_meant = |own: &String| {
            database
                .map_or_else(|| self.catalog.policies().own(Some(own)).is_none(), |database| own == database)
        };
        match record.log.archive.as_deref() {
            Some(archive) => match &archive.databases {
                Some(databases) => databases.iter().any(is_meant),
                None => {
                    archive.is_outdated
                        || archive.policy == self.catalog.policies().of_database(database).stored()
                }
            },
            None if record.is_archive() => self.is_outdated_archive(record),
            None => is_meant(&record.namespace.database),
        }
    }

    /// The shards with such values outside of the area. Removed replicas on dead nodes do not count: only their return can erase them.
    pub fn abroad(self, database: Option<&str>) -> Vec<Abroad<'c>> {
        let policy = self.catalog.policies().of_database(database);
        if self.catalog.nodes().all(|node| policy.allows(&node.facts)) {
            return Vec::new();
        }
        let mut found = Vec::new();
        for record in self.catalog.collections().filter(|record| self.has_values_of(record, database)) {
            let serving =
                if record.state == CollectionState::Active { record.kept_shards().count() } else { 0 };
            for (position, shard) in record.all_shards().enumerate() {
                let mut nodes = shard.all_members().filter_map(|placed| self.catalog.node(placed.node));
                let node = nodes.find(|node| {
                    node.is_member()
                        && !policy.allows(&node.facts)
                        && (position < serving || record.keeps(shard.shard) || !node.dead)
                });
                found.extend(node.map(|node| Abroad { record, shard, node }));
            }
        }
        found
    }

    /// Whether a copy of values from one shard to another would bring them to a further node outside of the target's area.
    pub fn would_spread_abroad(self, source: ShardId, target: ShardId) -> bool {
        let Some((record, target)) = self.catalog.placement(target) else { return false };
        let policy = self.catalog.policies().of(&record.namespace);
        let holders = self.catalog.placement(source).into_iter().flat_map(|(_, source)| source.members());
        let holders = Vec::from_iter(holders.map(|placed| placed.node));
        let nodes = target.all_members().filter_map(|placed| self.catalog.node(placed.node));
        nodes
            .filter(|node| node.is_member())
            .any(|node| !policy.allows(&node.facts) && !holders.contains(&node.id))
    }
}
