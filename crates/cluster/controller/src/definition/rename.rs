//! `renameCollection`: gives a collection another name, in the same database or in another one.
//!
//! One entry of the catalog renames the collection and drops the one that had the new name, so that the new name always has a
//! collection. The shards and their documents stay where they are. Always holds: on return, no node uses the former name, even
//! if its copy of the catalog is behind, because every shard refuses requests that were routed by it.

use base::{Code, Error, Namespace, Result};
use catalog::search_index::synonym_sources;
use catalog::{Catalog, CollectionRecord, Command};
use cluster::OperationContext;
use cluster::command::buckets::check_not_buckets;
use cluster::command::config_database::check_not_catalog_view;
use cluster::command::{RenameCommand, RenameTarget};

use super::Definitions;
use crate::adoption::{await_reshard_end, await_shards};
use crate::kept_drops::find_large;

impl Definitions {
    /// Errors:
    ///
    /// - `NamespaceNotFound` (26): there is no collection `from`.
    /// - `CommandNotSupportedOnView` (166): `from` is a view.
    /// - `NamespaceExists` (48): there is a collection `to`, which must not be dropped.
    /// - `CollectionUUIDMismatch` (361): the collection `to` does not have the UUID that the command names.
    pub async fn rename_collection(&self, cx: &OperationContext, command: RenameCommand) -> Result<()> {
        check_not_catalog_view(&command.from)?;
        check_not_catalog_view(&command.to)?;
        check_not_buckets(&command.from)?;
        check_not_buckets(&command.to)?;
        super::check_system_name(&command.to)?;
        // The reply may be lost. The token lets the catalog recognise a repeated command.
        let token = (self.cluster.entropy.next_u64() >> 1).max(1);
        let catalog = self.cluster.catalog.now().await?;
        let large = find_large(&self.cluster, cx, &catalog, Vec::from_iter(catalog.find(&command.to))).await;
        let change =
            |catalog: &Catalog| Ok(rename(catalog, &command, token)?.stamped_with(cx.stamp.as_ref(), &large));
        loop {
            match self.cluster.catalog.change_seen(&change).await {
                Ok(_) => break,
                Err(refusal) if refusal.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    let record = self.cluster.names.existing(&command.from).await?;
                    await_reshard_end(&self.cluster.catalog, cx, record.id).await?;
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(renamed) = self.cluster.catalog.now().await?.find(&command.to) {
            await_shards(&self.client, cx, renamed).await?;
        }
        self.await_removals(cx, &command.to).await
    }
}

/// The command that renames the collection in this catalog.
fn rename(catalog: &Catalog, command: &RenameCommand, token: u64) -> Result<Command> {
    let RenameCommand { from, to, target } = command;
    let existing = catalog.find(to);
    if let Some(renamed) = existing.filter(|existing| existing.revision.token == token) {
        // An earlier attempt was executed, and its reply was lost. The catalog recognises it.
        let (collection, revision_seen) = (renamed.id, renamed.revision.since);
        return Ok(Command::RenameCollection {
            collection,
            revision_seen,
            token,
            to: to.clone(),
            drop_target: None,
        });
    }
    if let RenameTarget::DropWithUuid(uuid) = target
        && existing.is_none_or(|existing| existing.uuid != *uuid)
    {
        return Err(wrong_uuid(existing.map(|existing| &**existing), command));
    }
    if catalog.view(from).is_some() {
        return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, format!("cannot rename view: {from}")));
    }
    let missing =
        || Error::new(Code::NAMESPACE_NOT_FOUND, format!("Source collection {from} does not exist"));
    let record = catalog.find(from).ok_or_else(missing)?;
    if from.database != to.database {
        check_may_move(catalog, record, to)?;
    }
    let permits_series =
        *target == RenameTarget::Replace || from.collection.starts_with(base::namespace::RESTORE_PREFIX);
    if record.options.time_series.is_some() && !permits_series {
        let message = format!("{from} is a time series collection, which cannot be renamed");
        return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, message));
    }
    if existing.is_some_and(|existing| existing.options.time_series.is_some()) && !permits_series {
        let message = format!("{to} is a time series collection, which a rename does not replace");
        return Err(Error::new(Code::NAMESPACE_EXISTS, message));
    }
    Ok(Command::RenameCollection {
        collection: record.id,
        revision_seen: record.revision.since,
        token,
        to: to.clone(),
        drop_target: existing.map(|existing| existing.id).filter(|_| *target != RenameTarget::Keep),
    })
}

/// Fails with `IllegalOperation` (20) if a collection must not get a name in another database.
pub(super) fn check_may_move(catalog: &Catalog, record: &CollectionRecord, to: &Namespace) -> Result<()> {
    let (from, policies) = (&record.namespace, catalog.policies());
    let own = policies.of(from);
    if let Some(area) = own.only.as_ref().filter(|_| own.is_left_by(&policies.of(to), catalog)) {
        let message = format!(
            "{from} is confined to {area}, and would leave that area with its history as {to}. Confine the database {} too, or copy the \
documents with $out",
            to.database
        );
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    check_no_synonyms(record)
}

/// In another database, the index would read a collection for which nobody's privileges were checked.
fn check_no_synonyms(record: &CollectionRecord) -> Result<()> {
    let found =
        record.search_indexes.iter().find(|index| synonym_sources(&index.definition).next().is_some());
    let Some(index) = found else { return Ok(()) };
    let message = format!(
        "{} cannot move to another database, because its search index '{}' has synonyms in this one: change or drop the index first",
        record.namespace, index.name
    );
    Err(Error::new(Code::ILLEGAL_OPERATION, message))
}

fn wrong_uuid(existing: Option<&CollectionRecord>, command: &RenameCommand) -> Error {
    let to = &command.to;
    let message = match existing {
        Some(_) => format!("Collection UUID does not match that specified: {to} has another one"),
        None => format!("Collection UUID does not match that specified: {to} does not exist"),
    };
    Error::new(Code::COLLECTION_UUID_MISMATCH, message)
}
