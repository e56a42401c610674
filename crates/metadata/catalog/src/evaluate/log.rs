//! The commands about change logs, and the record that each command adds to the catalog's own (`crate::log`).
//!
//! Always holds: a collection's log counts as complete only while all its shards write events. If one is incomplete for another
//! reason than the collection's own option, no stream reads across that time.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::versions::Feature;
use base::{CollectionId, EventPosition, HistoryId, Namespace, Result, ShardId, Stamp, Timestamp};
use bson::Binary;
use bson::spec::BinarySubtype;
use bytes::Bytes;
use storage::{KvBatch, KvOp};

use super::drops::{Circumstance, Occasion};
use super::preconditions::{active_collection, moved_on};
use super::{confinement, drops, handovers};
use crate::log::{Definition, DefinitionChange, HEAD_KEY, LogHead, LogRecord, ViewMark};
use crate::log_rules::BYTES_MAX;
use crate::record::encode;
use crate::state::{Catalog, Counters, collection_of_key, put_collection, put_counters};
use crate::view::VIEW_TAG;
use crate::{CollectionLog, CollectionRecord, CollectionState, Command, LogSwitch, Reply, ViewRecord};

/// Most bytes of dropped views that one record keeps for an undo.
const KEPT_VIEW_BYTES_MAX: usize = 1024 * 1024;
/// Most records that one command removes.
const TRIMMED_MAX: usize = 5_000;

/// The log of a new collection. Its shards begin with it.
pub(super) fn first_log(catalog: &Catalog, record: &CollectionRecord) -> CollectionLog {
    let is_complete = catalog.logging().wants_log(record);
    let (switch, is_excluded) = (LogSwitch(is_complete.into()), record.options.skips_change_log);
    CollectionLog { switch, is_complete, is_excluded, ..CollectionLog::default() }
}

pub(super) fn switch_log(catalog: &Catalog, batch: &mut KvBatch, collection: CollectionId) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    if record.log.switch.is_on() != catalog.logging().wants_log(&record) {
        if record.log.switch.is_unused() {
            // Shards that have ended before the first log have no events, and some of their replicas are gone already.
            record.log.archived = record.retired.iter().map(|retired| retired.shard).collect();
        }
        record.log.switch.0 += 1;
        record.log.is_complete = false;
        record.log.is_excluded |= record.options.skips_change_log;
        put_collection(batch, &record);
    }
    Ok(Reply::Done)
}

pub(super) fn log_started(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    switch: LogSwitch,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    if record.log.switch == switch && switch.is_on() && !record.log.is_complete {
        (record.log.is_complete, record.log.is_excluded) = (true, false);
        put_collection(batch, &record);
    }
    Ok(Reply::Done)
}

pub(super) fn shard_closed(catalog: &Catalog, batch: &mut KvBatch, shard: ShardId) -> Reply {
    if let Some((record, _)) = catalog.placement(shard)
        && record.state == CollectionState::Dropping
        && record.must_close(shard)
    {
        let mut record = CollectionRecord::clone(record);
        record.closed.push(shard);
        put_collection(batch, &record);
    }
    Reply::Done
}

pub(super) fn log_archived(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    archive: Option<&str>,
) -> Result<Reply> {
    if let Some((record, _)) = catalog.placement(shard)
        && catalog.kept(shard).is_none()
        && record.must_archive(shard)
    {
        confinement::check_archive(catalog, record.id, archive)?;
        let mut record = CollectionRecord::clone(record);
        record.note_archived([shard]);
        put_collection(batch, &record);
    }
    Ok(Reply::Done)
}

pub(super) fn drop_database(
    catalog: &Catalog,
    batch: &mut KvBatch,
    database: &str,
    drops_seen: u64,
    occasion: Occasion<'_>,
) -> Result<Reply> {
    if drops_seen != catalog.counters.drops {
        return Err(moved_on("collections were dropped"));
    }
    let records = Vec::from_iter(catalog.active().filter(|record| record.namespace.database == database));
    for record in &records {
        drops::put_dropped(catalog, batch, record, occasion, &Circumstance::Among(records.len()));
    }
    for view in catalog.views().filter(|view| view.namespace.database == database) {
        batch.delete(view.key());
    }
    // Also if it was empty: a delayed duplicate must not drop what is created later.
    put_counters(batch, &Counters { drops: catalog.counters.drops + 1, ..catalog.counters });
    Ok(Reply::Done)
}

/// Evaluates [`Command::TrimLog`]. `records` are those of the log, oldest first.
pub fn trim_log(
    catalog: &Catalog,
    batch: &mut KvBatch,
    until: Timestamp,
    records: impl Iterator<Item = storage::Result<(Bytes, Bytes)>>,
) -> storage::Result<()> {
    let Some(mut head) = catalog.log_head().filter(|_| catalog.logging().must_trim(until)) else {
        return Ok(());
    };
    let mut is_empty = true;
    for (count, pair) in records.enumerate() {
        let (key, value) = pair?;
        let time = LogRecord::position(&key)?.time;
        if count == TRIMMED_MAX || time > until && head.bytes <= BYTES_MAX - BYTES_MAX / 8 {
            (head.oldest, is_empty) = (time, false);
            break;
        }
        head.bytes = head.bytes.saturating_sub(value.len() as u64);
        head.trimmed = head.trimmed.max(time);
        batch.delete(key);
    }
    batch.put(HEAD_KEY, encode(&LogHead { bytes: if is_empty { 0 } else { head.bytes }, ..head }));
    Ok(())
}

/// Applies the batch of a command, and adds to it the handovers that follow from it, and the command's record in the log, at this position.
pub fn apply_logged(
    catalog: &mut Catalog,
    command: &Command,
    batch: &mut KvBatch,
    position: EventPosition,
    wall_ms: i64,
) -> storage::Result<()> {
    let (before, (command, stamp)) = (Before::new(catalog, batch), command.unstamped());
    catalog.apply(batch)?;
    // The targets of a conversion have copied the retry records.
    if before.converted(catalog).is_none() {
        let mut owed = handovers::begin(catalog, &before.collections, position.time);
        catalog.apply(&owed)?;
        batch.ops.append(&mut owed.ops);
    }
    if catalog.cluster.is_read_only {
        return Ok(());
    }
    let time = position.time;
    let mut head = catalog.log_head().unwrap_or_else(|| first_head(catalog, command, time));
    if before.breaks_all_streams(catalog) && !matches!(command, Command::Found { .. }) {
        head.trimmed = time;
    }
    let changes = before.changes(catalog, command, time);
    let stored_access = match command {
        Command::ChangeAccess { change, .. }
            if catalog.has(Feature::UnchangedWrites) && !batch.is_empty() =>
        {
            let users = change.users.iter().map(|user| &user.name);
            users.chain(change.roles.iter().map(|role| &role.name)).cloned().collect()
        }
        _ => Vec::new(),
    };
    if !changes.is_empty() || !stored_access.is_empty() {
        let mut record = LogRecord {
            wall_ms,
            changes,
            stamp: None,
            views: Vec::new(),
            undone_drops: Vec::new(),
            stored_access,
        };
        if catalog.logging().keeps_history() {
            before.add_history(catalog, stamp, &mut record);
        }
        let value = encode(&record);
        head.oldest = if head.bytes == 0 { time } else { head.oldest };
        head.bytes += value.len() as u64;
        batch.put(LogRecord::key(position), value);
    }
    if catalog.log_head() != Some(head) {
        batch.put(HEAD_KEY, encode(&head));
        catalog.log_head = Some(head);
    }
    Ok(())
}

/// The head of a log that begins now. Only a new cluster has no earlier history.
fn first_head(catalog: &Catalog, command: &Command, time: Timestamp) -> LogHead {
    let mut hash = crc32fast::Hasher::new();
    hash.update(&time.to_u64().to_be_bytes());
    hash.update(&encode(catalog.cluster.as_ref()));
    catalog.nodes().for_each(|node| hash.update(node.facts.peer.as_bytes()));
    let trimmed = if matches!(command, Command::Found { .. }) { Timestamp::default() } else { time };
    LogHead { history: HistoryId(hash.finalize()), trimmed, oldest: time, bytes: 0 }
}

/// What a batch is about to change.
struct Before {
    kept_logs: bool,
    collections: Vec<(CollectionId, Option<Arc<CollectionRecord>>)>,
    /// The names of views, and their records.
    views: BTreeMap<Namespace, Option<Arc<ViewRecord>>>,
}

impl Before {
    fn new(catalog: &Catalog, batch: &KvBatch) -> Before {
        let keys = || batch.ops.iter().map(KvOp::key);
        let mut ids: Vec<CollectionId> = keys().filter_map(|key| collection_of_key(key)).collect();
        ids.sort_unstable();
        ids.dedup();
        let view = |key: &Bytes| {
            let (database, collection) =
                std::str::from_utf8(key.strip_prefix(&[VIEW_TAG])?).ok()?.split_once('.')?;
            let namespace = Namespace { database: database.to_owned(), collection: collection.to_owned() };
            let view = catalog.view(&namespace).cloned();
            Some((namespace, view))
        };
        Before {
            kept_logs: catalog.logging().is_on(),
            collections: ids.into_iter().map(|id| (id, catalog.collection(id).cloned())).collect(),
            views: keys().filter_map(view).collect(),
        }
    }

    /// Whether writes up to now may lack their events although their collections' options do not say so.
    fn breaks_all_streams(&self, now: &Catalog) -> bool {
        let is_switched = |(id, before): &(CollectionId, Option<Arc<CollectionRecord>>)| {
            before.as_ref().zip(now.collection(*id)).is_some_and(|(before, after)| {
                before.log.is_complete != after.log.is_complete
                    && !before.log.is_excluded
                    && !after.log.is_excluded
                    // Only backups read these, and see the change.
                    && after.options.time_series.is_none()
            })
        };
        self.kept_logs != now.logging().is_on() || self.collections.iter().any(is_switched)
    }

    /// The statement of the conversion that the batch completes.
    fn converted(&self, now: &Catalog) -> Option<&Stamp> {
        self.collections.iter().find_map(|(_, old)| {
            let reshard = old.as_ref()?.reshard.as_ref()?;
            let (owner, _) = now.placement(reshard.targets.first()?.shard)?;
            reshard.stamp.as_ref().filter(|_| owner.shard_map.shards == reshard.targets)
        })
    }

    /// Adds what only an undo reads.
    fn add_history(&self, now: &Catalog, stamp: Option<&Stamp>, record: &mut LogRecord) {
        record.stamp = stamp.or_else(|| self.converted(now)).cloned();
        for old in self.collections.iter().filter_map(|(_, old)| old.as_ref()) {
            let is_back = now.collection(old.id).is_some_and(|new| new.state == CollectionState::Active);
            let kept = old.kept_drop.as_deref().filter(|_| is_back);
            record.undone_drops.extend(kept.map(|kept| (old.id, old.namespace.clone(), kept.clone())));
        }
        let mut room = KEPT_VIEW_BYTES_MAX;
        for (namespace, old) in &self.views {
            let (old, new) = (old.as_ref(), now.view(namespace));
            if old.map(|view| &view.uuid) == new.map(|view| &view.uuid) {
                continue;
            }
            let mark = |view: &ViewRecord, is_dropped, stored| ViewMark {
                namespace: namespace.clone(),
                uuid: view.uuid.clone(),
                is_dropped,
                stored,
            };
            let bytes = old.map(|view| encode(view.as_ref()).to_vec()).filter(|bytes| bytes.len() <= room);
            room -= bytes.as_ref().map_or(0, Vec::len);
            let stored = bytes.map(|bytes| Binary { subtype: BinarySubtype::Generic, bytes });
            record.views.extend(old.map(|view| mark(view, true, stored)));
            record.views.extend(new.map(|view| mark(view, false, None)));
        }
    }

    fn changes(&self, now: &Catalog, command: &Command, time: Timestamp) -> Vec<DefinitionChange> {
        let (mut changes, is_conversion) = (Vec::new(), self.converted(now).is_some());
        for &(collection, ref old) in &self.collections {
            let (old, new) = (old.as_deref(), now.collection(collection).map(Arc::as_ref));
            let definition =
                |record: Option<&CollectionRecord>| record.and_then(Definition::of).map(Box::new);
            let (before, after) = (definition(old), definition(new));
            if before != after {
                let is_rewritten = is_conversion
                    || old.zip(new).is_some_and(|(old, new)| {
                        old.state == CollectionState::Dropping
                            || old.reshard.is_some() && old.options != new.options
                    });
                changes.push(DefinitionChange::Collection { before, after, is_rewritten });
            }
            let mut remaining: Vec<ShardId> =
                new.into_iter().flat_map(CollectionRecord::logging_shards).collect();
            remaining.sort_unstable();
            let had = old.into_iter().flat_map(CollectionRecord::logging_shards);
            for shard in had.filter(|shard| remaining.binary_search(shard).is_err()) {
                let (newest, area) = match command {
                    Command::LogArchived { newest, area, .. } => (*newest, area.clone()),
                    // Its replicas are lost, and may have had events until now.
                    _ => (Some(time), None),
                };
                changes.push(DefinitionChange::ShardEnded { collection, shard, newest, area });
            }
        }
        for (namespace, old) in &self.views {
            let view = now.view(namespace).map(Arc::as_ref);
            changes.push(DefinitionChange::of_view(namespace.clone(), old.is_some(), view));
        }
        if let Command::LogMoved { collection, shard, newest, archive } = command {
            let (newest, area) = (Some(*newest), Some(archive.clone()));
            changes.push(DefinitionChange::ShardEnded {
                collection: *collection,
                shard: *shard,
                newest,
                area,
            });
        }
        if let Command::DropDatabase { database, .. } = command {
            changes.push(DefinitionChange::DatabaseDropped(database.clone()));
        }
        changes
    }
}

#[cfg(test)]
mod tests;
