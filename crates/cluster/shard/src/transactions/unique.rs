//! Asks the other shards of a collection for the keys that a command adds to global unique indexes (`query::evaluate::unique`).
//! The key directory tells which of them may have the keys.
//!
//! Always holds: a command has no reservation while it waits for another write. A transaction never waits, because it may have
//! prepared other shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::WriteBuffer;
use cluster::own_copies::SEARCHED_COPIES_MAX;
use cluster::peer::{Intent, Operation, OperationReply};
use cluster::resolve::{ShardRef, mapped_shards};
use cluster::retry::is_stale;
use cluster::{OperationContext, ShardHandle};
use futures::FutureExt;
use query::Failure;
use query::evaluate::{
    KeyCheck, ReservationAge, ReservedCommand, ShardCommand, ShardReply, Undecided, conflict, evaluate_apart,
};
use replica::bugs::Bug;

use super::Participant;
use crate::views::undecided::{DECISION_WAIT, Footprint, Snapshot};

/// The first and the longest pause before a command asks again for a key that another write is about to add or remove.
const BUSY_PAUSE_MIN: Duration = Duration::from_millis(1);
const BUSY_PAUSE_MAX: Duration = Duration::from_millis(50);

impl Participant {
    /// Sends a command that may add keys to unique indexes to the owner loop of this node's replica.
    pub async fn write_unique(
        &self,
        cx: &OperationContext,
        shard: &ShardHandle,
        command: ShardCommand,
    ) -> Result<ShardReply> {
        match crate::vouches::write(cx, shard.counted(), command).await? {
            ShardReply::Reserved(reserved) => self.write_reserved(cx, shard, reserved).boxed().await,
            reply => Ok(reply),
        }
    }

    /// Completes a command for which the shard has reserved keys. Fails with `StaleConfig`, and has written nothing, if another
    /// shard does not answer.
    pub(crate) async fn write_reserved(
        &self,
        cx: &OperationContext,
        shard: &ShardHandle,
        mut reserved: Box<ReservedCommand>,
    ) -> Result<ShardReply> {
        let (until, mut pause) = (self.cluster.clock.monotonic() + DECISION_WAIT, BUSY_PAUSE_MIN);
        loop {
            cx.check(self.cluster.clock.monotonic())?;
            let command = match self.find_taken(cx, ReadAt::Now, shard, &mut reserved).await {
                Ok(()) => ShardCommand::Reserved(reserved),
                Err(error) if error.code != Code::LOCK_BUSY => return Err(error),
                Err(_) if cx.at.writes().is_some() => return Err(conflict()),
                Err(_) if self.cluster.clock.monotonic() >= until => return Err(still_busy()),
                Err(_) => {
                    let ReservedCommand { command, reservation, .. } = *reserved;
                    drop(reservation);
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(BUSY_PAUSE_MAX);
                    command
                }
            };
            match crate::vouches::write(cx, shard, command).await? {
                ShardReply::Reserved(again) => reserved = again,
                reply => return Ok(reply),
            }
        }
    }

    /// Notes which of the reserved keys the other shards have at a time, with what the operation's transaction has written there.
    pub(crate) async fn find_taken(
        &self,
        cx: &OperationContext,
        at: ReadAt,
        shard: &ShardHandle,
        reserved: &mut ReservedCommand,
    ) -> Result<()> {
        if !reserved.reservation.strays().is_empty() {
            self.note_strays(cx, shard, reserved.reservation.strays()).boxed().await?;
        }
        if reserved.reservation.keys().is_empty()
            || self.cluster.host.has_bug(Bug::UniqueCheckedAtSnapshot)
                && matches!(reserved.command, ShardCommand::Transaction(_))
        {
            return Ok(());
        }
        let keys = reserved.reservation.keys().iter().cloned().collect();
        reserved.taken.extend(self.taken_elsewhere(cx, at, shard, reserved.reservation.age(), keys).await?);
        Ok(())
    }

    /// On return, the shards of the values with these hashes have committed that another shard may have them too.
    async fn note_strays(
        &self,
        cx: &OperationContext,
        shard: &ShardHandle,
        hashes: &BTreeSet<u64>,
    ) -> Result<()> {
        let notes = cluster::placement_key::notes_for_homes(&self.cluster, shard.shard(), hashes);
        let notes = notes.ok_or_else(|| unchecked("the collection is being resharded"))?;
        let client = self.others.upgrade().ok_or_else(|| unchecked("the node is stopping"))?;
        let cx = OperationContext { at: ReadAt::Now, reads: Default::default(), ..cx.clone() };
        client.execute(&cx, notes).await.map(drop).map_err(as_refusal)
    }

    /// Which of some keys the other shards have, like [`Participant::find_taken`].
    pub(crate) async fn taken_elsewhere(
        &self,
        cx: &OperationContext,
        mut at: ReadAt,
        shard: &ShardHandle,
        age: ReservationAge,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Bytes>> {
        // If this copy is old, each shard that was replaced refuses the check.
        let catalog = self.cluster.catalog.copy();
        let (record, placement) =
            catalog.placement(shard.shard()).ok_or_else(|| unchecked("the shard is gone"))?;
        let written = cx.at.writes().map(|writes| writes.unique_entries(record, shard.shard(), &keys));
        let written = written.unwrap_or_default();
        let mut taken =
            Vec::from_iter(keys.iter().filter(|key| written.iter().any(|shard| shard.adds(key))).cloned());
        // The snapshot lacks a new collection, whose shards have only what the transaction has staged.
        let new =
            at.chosen().filter(|_| cx.at.writes().is_some_and(|writes| writes.is_new(record.id))).cloned();
        if let Some(snapshot) = &new {
            let empty = WriteBuffer::new(self.cluster.memory.reservation());
            empty.add_new(record.id);
            at = ReadAt::Time(Arc::new(snapshot.with_writes(Some(Arc::new(empty)))));
        }
        let copies = self.on_own_copies(cx, &at, record);
        let (is_here, at) = (copies.is_some(), copies.unwrap_or(at));
        let cx = OperationContext { at, reads: Default::default(), ..cx.clone() };
        let mut asked = match new {
            None if is_here => {
                (0..record.shard_map.shards.len()).map(|position| (position, keys.clone())).collect()
            }
            None => self.keys_by_location(&cx, &ShardRef::of_placement(record, placement), &keys).await?,
            Some(_) => BTreeMap::new(),
        };
        for there in written.iter().filter(|there| there.staged.is_some()) {
            let position =
                record.shard_map.shards.iter().position(|placement| placement.shard == there.shard);
            asked.extend(position.map(|position| (position, keys.clone())));
        }
        let (mut checks, is_registered) = (Vec::new(), Some(true));
        for (position, keys) in asked {
            let shard_ref = ShardRef::at(record, position);
            let there = written.iter().find(|written| written.shard == shard_ref.shard);
            let (removed, staged) =
                there.map(|there| (there.removed.clone(), there.staged.clone())).unwrap_or_default();
            if shard_ref.shard != shard.shard() {
                let check = KeyCheck { age, keys, removed, staged, is_registered };
                match is_here {
                    true => taken.extend(self.check_keys_here(&cx, &shard_ref, check).boxed().await?),
                    false => checks.push((shard_ref, Operation::CheckKeys(check))),
                }
            }
        }
        if checks.is_empty() {
            return Ok(taken);
        }
        let client = self.others.upgrade().ok_or_else(|| unchecked("the node is stopping"))?;
        for reply in client.execute(&cx, checks).await.map_err(as_refusal)? {
            match reply {
                OperationReply::Taken(there) => taken.extend(there),
                other => return Err(unchecked(&format!("a shard has replied with {other:?}"))),
            }
        }
        Ok(taken)
    }

    /// The time at which this node's copies can check the keys of a transaction's statement, if they have the snapshot of all shards.
    fn on_own_copies(
        &self,
        cx: &OperationContext,
        at: &ReadAt,
        record: &Arc<CollectionRecord>,
    ) -> Option<ReadAt> {
        let (snapshot, writes) = at.chosen().zip(cx.at.writes())?;
        let is_here = |shard_ref: &ShardRef| {
            writes.may_use_copy(record.id, shard_ref.shard)
                && (self.cluster.replicas.leads(shard_ref)
                    || self.cluster.own_copies.has_snapshot(cx, shard_ref))
        };
        let are_here =
            record.shard_map.shards.len() <= SEARCHED_COPIES_MAX && mapped_shards(record).iter().all(is_here);
        are_here
            .then(|| ReadAt::Time(Arc::new(snapshot.with_writes(Some(Arc::new(writes.without_changes()))))))
    }

    /// Registers the new keys of a shard, or looks them up for a snapshot. Returns those that each position of the shard map may have.
    async fn keys_by_location(
        &self,
        cx: &OperationContext,
        own: &ShardRef,
        keys: &[Bytes],
    ) -> Result<BTreeMap<usize, Vec<Bytes>>> {
        let position = own.position().ok_or_else(|| unchecked("the collection is being resharded"))?;
        let intent = if cx.at.chosen().is_some() { Intent::Read } else { Intent::Register(position) };
        let hashes = Vec::from_iter(keys.iter().map(|key| query::directory::hash(key)));
        let locations =
            self.directory.locations(cx, &own.record, &hashes, intent).await.map_err(as_refusal)?;
        let mut asked: BTreeMap<usize, Vec<Bytes>> = BTreeMap::new();
        for (key, shards) in keys.iter().zip(locations.shards) {
            let add = |shard| asked.entry(shard).or_default().push(key.clone());
            match shards {
                Some(shards) => shards.into_iter().for_each(add),
                None => (0..own.record.shard_map.shards.len()).for_each(add),
            }
        }
        Ok(asked)
    }

    /// Answers another shard's question, from the current state or from the operation's snapshot.
    pub(crate) async fn check_keys_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        check: KeyCheck,
    ) -> Result<Vec<Bytes>> {
        let reply = match cx.at.chosen() {
            None => {
                // It does not count as load, which a split would not reduce.
                self.cluster
                    .replicas
                    .shard_of(shard_ref)?
                    .write_internal(ShardCommand::CheckKeys(Arc::new(check)))
                    .await?
            }
            // Few prepared transactions have one of the keys.
            Some(at) => match self.check_keys_at(cx, shard_ref, at, Footprint::OWN, check.clone()).await {
                Err(error) if error.code == Code::LOCK_BUSY => {
                    self.check_keys_at(cx, shard_ref, at, Footprint::Everything, check).boxed().await?
                }
                checked => checked?,
            },
        };
        match reply {
            ShardReply::Taken(taken) => Ok(taken),
            other => unreachable!("a shard replied to a check of keys with {other:?}"),
        }
    }

    /// Fails with `LockBusy` (46) if the answer depends on a prepared transaction beyond the footprint.
    async fn check_keys_at(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        footprint: Footprint<'_>,
        mut check: KeyCheck,
    ) -> Result<ShardReply> {
        let Snapshot { mut view, state, undecided } =
            self.views.snapshot(cx, shard_ref, at, footprint).await?;
        if let Some(layer) = check.staged.take() {
            view = self.views.with_staged(cx, shard_ref, view, &layer).await?;
        }
        let (context, command) =
            (self.context_apart(shard_ref.shard, None), ShardCommand::CheckKeys(Arc::new(check)));
        let changes_of =
            &|prepared: &_| self.views.prepared_changes(shard_ref.shard, view.as_ref(), prepared);
        let undecided = undecided.as_deref().map(|state| Undecided { state, changes_of });
        let evaluated = evaluate_apart(&context, &view, &state, undecided, &command);
        self.cluster.replicas.step(shard_ref.shard, evaluated.map_err(Failure::from))?.1
    }
}

/// Whatever has happened to another shard's node, the command was not executed here, and can be sent again.
fn as_refusal(error: Error) -> Error {
    let is_stopping = matches!(error.code, Code::SHUTDOWN_IN_PROGRESS | Code::INTERRUPTED_AT_SHUTDOWN);
    if is_stale(&error) || is_stopping { unchecked(&error.message) } else { error }
}

fn unchecked(reason: &str) -> Error {
    let message = format!("A unique index could not be checked in all shards of its collection: {reason}");
    Error::new(Code::STALE_CONFIG, message)
}

fn still_busy() -> Error {
    let message = "A key of a unique index depends on the outcome of a transaction, and the shard that knows it does not answer";
    Error::new(Code::LOCK_TIMEOUT, message)
}
