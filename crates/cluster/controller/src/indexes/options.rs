//! `collMod` of an index: changes options that do not change its entries.
//!
//! The catalog commits the new options, and then each shard. An index becomes unique in two steps: `prepareUnique` refuses
//! new duplicates in every shard, and `unique` succeeds if no older ones are left. Always holds: on return, the options are
//! in effect in all shards, and options are never replaced by older ones.

use std::sync::Arc;

use base::{Code, Error, IndexId, Result};
use bson::{Bson, doc};
use catalog::{CollectionRecord, Command, IndexOptions, IndexSpec};
use cluster::OperationContext;
use cluster::command::{ChangeIndexCommand, ChangedIndex, IndexChange};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::mapped_shards;
use document::DocBuf;
use shard::client::unexpected;

use super::{Indexes, selected};
use crate::adoption::await_shards;

/// The code for `hidden` of a clustered index.
const CANNOT_HIDE_CLUSTERED_INDEX: Code = Code(6_011_800);

impl Indexes {
    /// Errors:
    ///
    /// - `NamespaceNotFound` (26), `IndexNotFound` (27).
    /// - `InvalidOptions` (72): the index cannot have the option.
    /// - `BadValue` (2): the index on `_id` cannot be hidden.
    /// - `CannotConvertIndexToUnique` (359): documents share a key. The details list them.
    pub async fn change_index(
        &self,
        cx: &OperationContext,
        command: ChangeIndexCommand,
    ) -> Result<ChangedIndex> {
        loop {
            let record = self.cluster.names.existing(&command.namespace).await?;
            let chosen = selected(&record, &command.index)?;
            let spec =
                chosen.first().ok_or_else(|| Error::new(Code::INDEX_NOT_FOUND, "no index is selected"))?;
            if spec.id == IndexId(0) && record.options.clustered_index.is_some() {
                return Err(refused_for_clustered(&command.change));
            }
            let before = spec.options.clone();
            let after = changed(spec, &command.change)?;
            if after.unique && !before.unique {
                self.check_duplicates(cx, &record, spec.id).await?;
            }
            if command.dry_run {
                return Ok(ChangedIndex { after: before.clone(), before });
            }
            if after.are_same(&before) {
                return Ok(ChangedIndex { before, after });
            }
            let options = IndexOptions { changes: before.changes.saturating_add(1), ..after };
            let change =
                Command::ChangeIndex { collection: record.id, index: spec.id, options: options.clone() };
            match self.cluster.catalog.change(change).await {
                // Another client has changed the index.
                Err(error) if error.code == Code::WRITE_CONFLICT => continue,
                changed => changed?,
            };
            await_shards(&self.client, cx, &record).await?;
            return Ok(ChangedIndex { before, after: options });
        }
    }

    /// Fails with `CannotConvertIndexToUnique` (359) if documents share a key of the index, and with `InvalidOptions` (72)
    /// if such documents may be in different shards.
    async fn check_duplicates(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        index: IndexId,
    ) -> Result<()> {
        if record.global_indexes().any(|spec| spec.id == index) {
            let message = "collMod cannot make an index unique that lacks the shard key. Create a unique index on the same \
                           fields with another name, and then drop this one.";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        let mut violations = Vec::new();
        for reply in self.client.ask_all(cx, mapped_shards(record), &Operation::FindDuplicates(index)).await?
        {
            match reply {
                OperationReply::Values(found) => violations.extend(found),
                other => return Err(unexpected(&other)),
            }
        }
        if violations.is_empty() {
            return Ok(());
        }
        let message = "Cannot convert the index to unique. Please resolve conflicting documents before running collMod again.";
        let details = DocBuf::encode(&doc! { "violations": Bson::Array(violations) })?;
        Err(Error::new(Code::CANNOT_CONVERT_INDEX_TO_UNIQUE, message).with_details(details.bytes().to_vec()))
    }
}

/// The refusal to change a clustered index, whose options are those of the collection.
fn refused_for_clustered(change: &IndexChange) -> Error {
    match change.hidden {
        Some(_) => Error::new(CANNOT_HIDE_CLUSTERED_INDEX, "a clustered index cannot be hidden"),
        None => Error::new(
            Code::INDEX_NOT_FOUND,
            "collMod changes a clustered index with the options of its collection",
        ),
    }
}

/// The options after a change. Fails if the index cannot have them.
fn changed(spec: &IndexSpec, change: &IndexChange) -> Result<IndexOptions> {
    let refuse = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
    let mut options = spec.options.clone();
    if let Some(seconds) = change.expire_after_s {
        let is_single = matches!(&spec.key[..], [(_, kind)] if !kind.properties().has_many_paths)
            && spec.id != IndexId(0);
        if !is_single {
            return refuse(
                "TTL indexes are single-field indexes on a field other than _id, without a wildcard",
            );
        }
        options.expire_after_s = Some(seconds);
    }
    if let Some(hidden) = change.hidden {
        if spec.id == IndexId(0) {
            return Err(Error::bad_value("can't hide _id index"));
        }
        options.hidden = hidden;
    }
    if let Some(prepare) = change.prepare_unique.filter(|prepare| *prepare != options.prepare_unique) {
        let is_alone = change.expire_after_s.is_none() && change.hidden.is_none() && !change.unique;
        if !is_alone {
            return refuse("cannot combine a change of 'prepareUnique' with another modification");
        }
        if spec.id == IndexId(0) || spec.key.iter().any(|(_, kind)| kind.properties().has_many_paths) {
            return refuse("cannot set 'prepareUnique' for this index");
        }
        options.prepare_unique = prepare;
    }
    if change.unique && !options.unique {
        if !options.prepare_unique {
            return refuse(
                "Cannot make index unique with 'prepareUnique=false'. Run collMod to set it first.",
            );
        }
        options.unique = true;
        options.prepare_unique = false;
    }
    Ok(options)
}
