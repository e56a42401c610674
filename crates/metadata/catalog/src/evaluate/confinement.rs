//! Opens archives, and follows changes of policies, labels and names that could take values out of their area (`crate::confinement`).
//!
//! Always holds: an archive lists a database before it gets one of its events, and is outdated by the same entry that gives one of its
//! events another policy. The catalog's log then names it for no further shard.

use base::{CollectionId, Namespace, Result, Timestamp};
use storage::KvBatch;

use super::create;
use super::preconditions::moved_on;
use super::settings::put_setting;
use crate::confinement::NO_ARCHIVE;
use crate::policy::Policy;
use crate::record::{Archive, archive_name};
use crate::state::put_collection;
use crate::{Catalog, CollectionOptions, CollectionRecord, NodeFacts, Reply, SettingChange};

pub(super) fn open_archive(catalog: &Catalog, batch: &mut KvBatch, database: &str) -> Result<Reply> {
    let policy = catalog.policies().of_database(Some(database));
    let mut record = match catalog.confinement().archive_with_policy_of(database) {
        Some(record) => CollectionRecord::clone(record),
        None => new_archive(
            catalog,
            batch,
            Some(&format!("{NO_ARCHIVE}{}", catalog.counters.collection.get())),
            &policy,
        )?,
    };
    let empty =
        || Box::new(Archive { policy: policy.stored(), databases: Some([].into()), is_outdated: false });
    record.log.archive.get_or_insert_with(empty).add(database);
    put_collection(batch, &record);
    Ok(Reply::Done)
}

fn new_archive(
    catalog: &Catalog,
    batch: &mut KvBatch,
    key: Option<&str>,
    policy: &Policy,
) -> Result<CollectionRecord> {
    let (creation, options) = (([0; 16], Timestamp::default()), CollectionOptions::default());
    create::new_collection(catalog, batch, &archive_name(key), policy, creation, &options, None)
}

/// Fails with `WriteConflict` (112) unless the archive with this key may keep a log of the collection.
pub(super) fn check_archive(catalog: &Catalog, collection: CollectionId, key: Option<&str>) -> Result<()> {
    let right = match catalog.collection(collection) {
        Some(record) => catalog.confinement().open_archive_of(&record.namespace.database),
        None => catalog.archive(key).filter(|archive| !catalog.confinement().is_outdated_archive(archive)),
    };
    match key == Some(NO_ARCHIVE) || right.is_some_and(|right| right.archive_key() == key) {
        true => Ok(()),
        false => Err(moved_on("the archive was replaced")),
    }
}

/// Outdates the archives of the databases to which these changes give another policy.
pub(super) fn follow_policies(
    catalog: &Catalog,
    batch: &mut KvBatch,
    changes: &[SettingChange],
) -> Result<()> {
    if !changes.iter().any(Policy::is_changed_by) {
        return Ok(());
    }
    let after = changes.iter().try_fold(catalog.clone(), |changed, change| changed.with_setting(change))?;
    for record in catalog.archives() {
        let Some(archive) = &record.log.archive else { continue };
        let leaves = |database| {
            catalog.policies().of_database(database).stored() == archive.policy
                && after.policies().of_database(database) != catalog.policies().of_database(database)
        };
        let is_outdated = match &archive.databases {
            Some(databases) => databases.iter().map(|name| Some(name.as_str())).any(leaves),
            None => catalog
                .policies()
                .all()
                .chain(after.policies().all())
                .map(|(database, _)| database)
                .any(leaves),
        };
        if is_outdated {
            change_archive(batch, record, |archive| archive.is_outdated = true);
        }
    }
    Ok(())
}

/// Follows collections that get a name in another database. Their archived logs then belong to that database.
pub(super) fn follow_renames(catalog: &Catalog, batch: &mut KvBatch, renames: &[(CollectionId, &Namespace)]) {
    for archive in catalog.archives() {
        let leaves = |(collection, to): &&(CollectionId, &Namespace)| {
            catalog.collection(*collection).is_some_and(|record| {
                let from = &record.namespace.database;
                record.reshards > 0
                    && *from != to.database
                    && catalog.confinement().has_values_of(archive, Some(from))
            })
        };
        if renames.iter().any(|rename| leaves(&rename)) {
            change_archive(batch, archive, |archive| {
                for (_, to) in renames.iter().filter(leaves) {
                    archive.is_outdated |= catalog.policies().of(to).stored() != archive.policy;
                    archive.add(&to.database);
                }
            });
        }
    }
}

/// Fixes the regions that policies mean, before a node with these labels joins or gets them. `former` are the labels that it had.
pub(super) fn pin_policies(
    catalog: &Catalog,
    batch: &mut KvBatch,
    former: Option<&NodeFacts>,
    now: &NodeFacts,
) -> Result<()> {
    let mut changes = Vec::new();
    for (database, policy) in catalog.policies().all() {
        let was_there = former
            .is_some_and(|former| policy.home.iter().chain(&policy.only).any(|area| former.is_in(area)));
        let pinned = catalog.policies().pinned(&policy, Some(now).filter(|_| !was_there));
        if pinned != policy {
            changes.push(pinned.change(database)?);
        }
    }
    changes.iter().try_for_each(|change| put_setting(batch, change))?;
    follow_policies(catalog, batch, &changes)
}

fn change_archive(batch: &mut KvBatch, record: &CollectionRecord, change: impl FnOnce(&mut Archive)) {
    let mut record = record.clone();
    if let Some(archive) = &mut record.log.archive {
        change(archive);
        put_collection(batch, &record);
    }
}
