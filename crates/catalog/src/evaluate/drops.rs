//! Drops collections, keeps them for a while, and brings them back (`docs/decisions/100-history-and-undo.md`).
//!
//! Always holds: a collection is kept from the entry that drops it, or never. So no node removes a replica that may be needed again. It comes
//! back with a new revision, which its shards adopt like a new name.

use std::collections::BTreeSet;

use base::{Code, CollectionId, Error, Namespace, Result, Stamp, Timestamp};
use storage::KvBatch;

use super::{moved_on, nodes, reshard};
use crate::command::Restore;
use crate::settings::HISTORY_DROP_MIN_SECONDS;
use crate::state::{Catalog, Counters, put_collection, put_counters};
use crate::{CollectionRecord, CollectionState, Failure, KeptDrop, Reply};

/// When a command is evaluated, and for which statement.
#[derive(Clone, Copy)]
pub(super) struct Occasion<'a> {
    pub(super) time: Timestamp,
    pub(super) stamp: Option<&'a Stamp>,
}

/// What a statement does besides the drop of one collection.
pub(super) enum Circumstance<'a> {
    /// It drops so many in all.
    Among(usize),
    /// It gives the name to this one.
    ReplacedBy(&'a CollectionRecord),
    /// It is an undo, which brings this one back. That loses nothing, however young the other one is.
    MakesRoomFor(&'a CollectionRecord),
}

impl Catalog {
    /// Writes and returns the record of a collection after its drop.
    pub(super) fn put_dropped(
        &self,
        batch: &mut KvBatch,
        record: &CollectionRecord,
        Occasion { time, stamp }: Occasion<'_>,
        circumstance: &Circumstance<'_>,
    ) -> CollectionRecord {
        let age_ms_min = i64::from(self.settings().number(HISTORY_DROP_MIN_SECONDS)) * 1000;
        let is_old = record.created.is_none_or(|created| time.millis() - created.millis() >= age_ms_min);
        let (is_worth, together, successor) = match circumstance {
            Circumstance::Among(count) => (is_old, *count, None),
            Circumstance::ReplacedBy(other) => (is_old, 1, Some((other.id, other.namespace.clone()))),
            Circumstance::MakesRoomFor(other) => (true, 1, Some((other.id, other.namespace.clone()))),
        };
        let is_kept = is_worth && !record.log.switch.is_unused() && !record.namespace.is_temporary();
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let replicas = record.shard_map.shards.iter().map(|shard| shard.replicas.len()).max().unwrap_or(0);
        let kept_drop = stamp.filter(|_| is_kept).map(|stamp| {
            let (stamp, together, replicas) = (stamp.clone(), count(together), count(replicas));
            Box::new(KeptDrop { time, stamp, together, replicas, successor })
        });
        let mut record = CollectionRecord { state: CollectionState::Dropping, kept_drop, ..record.clone() };
        nodes::forget_replicas(batch, &mut record, |placed| self.is_on_former_node(placed));
        record
    }

    pub(super) fn drop_collection(
        &self,
        batch: &mut KvBatch,
        collection: CollectionId,
        occasion: Occasion<'_>,
    ) -> Reply {
        let Ok(record) = self.active_collection(collection) else { return Reply::Done };
        put_counters(batch, &Counters { drops: self.counters.drops + 1, ..self.counters });
        Reply::Collection(Box::new(self.put_dropped(batch, &record, occasion, &Circumstance::Among(1))))
    }

    pub(super) fn release_collection(
        &self,
        batch: &mut KvBatch,
        collection: CollectionId,
        dropped: Timestamp,
    ) -> Reply {
        if let Some(record) = self.collection(collection)
            && record.kept_drop.as_ref().is_some_and(|kept| kept.time == dropped)
        {
            put_collection(batch, &CollectionRecord { kept_drop: None, ..CollectionRecord::clone(record) });
        }
        Reply::Done
    }

    pub(super) fn restore_collections(
        &self,
        batch: &mut KvBatch,
        restores: &[Restore],
        (drops_seen, token): (u64, u64),
        occasion: Occasion<'_>,
    ) -> Result<Reply> {
        let first = restores.first().and_then(|restore| self.collection(restore.collection));
        if first.is_some_and(|record| record.revision.token == token) {
            return Ok(Reply::Done);
        }
        if drops_seen != self.counters.drops {
            return Err(moved_on("collections were dropped"));
        }
        put_counters(batch, &Counters { drops: self.counters.drops + 1, ..self.counters });
        let mut names = BTreeSet::new();
        for restore in restores {
            let record = self.collection(restore.collection).filter(|record| record.can_be_restored());
            let gone = || Error::new(Code::NAMESPACE_NOT_FOUND, format!("{} is no longer kept", restore.to));
            let mut record = CollectionRecord::clone(record.ok_or_else(gone)?);
            for (name, holder) in [(&restore.to, restore.holder)]
                .into_iter()
                .chain(restore.holder_to.iter().map(|to| (to, None)))
            {
                if self.find(name).map(|record| record.id) != holder
                    || self.view(name).is_some()
                    || !names.insert(name)
                {
                    return Err(Error::new(Code::NAMESPACE_EXISTS, format!("the name {name} is taken")));
                }
            }
            self.make_room(batch, restore, &record, token, occasion)?;
            bring_back(&mut record, &restore.to, token);
            put_collection(batch, &record);
        }
        let holders = restores.iter().filter_map(|restore| restore.holder.zip(restore.holder_to.as_ref()));
        let renames = restores.iter().map(|restore| (restore.collection, &restore.to)).chain(holders);
        self.follow_renames(batch, &Vec::from_iter(renames));
        Ok(Reply::Done)
    }

    fn make_room(
        &self,
        batch: &mut KvBatch,
        restore: &Restore,
        restored: &CollectionRecord,
        token: u64,
        occasion: Occasion<'_>,
    ) -> Result<()> {
        let Some(holder) = self.find(&restore.to) else { return Ok(()) };
        match &restore.holder_to {
            None => _ = self.put_dropped(batch, holder, occasion, &Circumstance::MakesRoomFor(restored)),
            Some(_) if holder.reshard.is_some() => {
                let message = format!("{} is being resharded; try again after that", holder.namespace);
                return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
            }
            Some(to) => {
                let mut holder =
                    CollectionRecord { namespace: to.clone(), ..CollectionRecord::clone(holder) };
                holder.revise(token);
                put_collection(batch, &holder);
            }
        }
        Ok(())
    }
}

fn bring_back(record: &mut CollectionRecord, name: &Namespace, token: u64) {
    if record.reshard.is_some() {
        let dropped = Error::new(Code::NAMESPACE_NOT_FOUND, "the collection was dropped during the reshard");
        reshard::abort(record, &Failure::new(&dropped));
    }
    record.retired.retain(|shard| shard.members().next().is_some());
    (record.state, record.kept_drop, record.is_restored) = (CollectionState::Active, None, true);
    (record.namespace, record.closed) = (name.clone(), Vec::new());
    record.revise(token);
}
