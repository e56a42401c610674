//! Asks the other shards of a collection for the keys that a command adds to global unique indexes (`query::evaluate::unique`).
//!
//! Always holds: a command has no reservation while it waits for another write. A transaction never waits, because it may have
//! prepared other shards.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use query::Failure;
use query::evaluate::{
    KeyCheck, ReservationAge, ReservedCommand, ShardCommand, ShardReply, conflict, evaluate_apart,
};
use replica::bugs::Bug;

use super::ShardService;
use super::search::gone;
use super::undecided::{DECISION_WAIT, Footprint};
use crate::cluster::resolve::{Place, all_places};
use crate::cluster::retry::is_stale;
use crate::context::read_time::ReadAt;
use crate::context::transaction::WriteBuffer;
use crate::peer::{Operation, OperationReply};
use crate::{OperationContext, ShardHandle};

/// The first and the longest pause before a command asks again for a key that another write is about to add or remove.
const BUSY_PAUSE_MIN: Duration = Duration::from_millis(1);
const BUSY_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Sends operations to the primaries of other shards. The shard client implements it, which itself uses the shard service.
pub(crate) trait OtherShards: Send + Sync {
    /// Executes each operation once, concurrently. If several fail, returns the gravest error.
    fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        operations: Vec<(Place, Operation)>,
    ) -> BoxFuture<'a, Result<Vec<OperationReply>>>;
}

impl ShardService {
    /// Sends a command that may add keys to unique indexes to the owner loop of this node's replica.
    pub(crate) async fn write_unique(
        &self,
        cx: &OperationContext,
        shard: &ShardHandle,
        command: ShardCommand,
    ) -> Result<ShardReply> {
        match shard.write(command).await? {
            ShardReply::Reserved(reserved) => self.write_reserved(cx, shard, reserved).boxed().await,
            reply => Ok(reply),
        }
    }

    /// Completes a command for which the shard has reserved keys. Fails with `StaleConfig`, and has written nothing, if another
    /// shard does not answer.
    pub(super) async fn write_reserved(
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
            match shard.write_internal(command).await? {
                ShardReply::Reserved(again) => reserved = again,
                reply => return Ok(reply),
            }
        }
    }

    /// Notes which of the reserved keys the other shards have at a time, with what the operation's transaction has written there.
    pub(super) async fn find_taken(
        &self,
        cx: &OperationContext,
        at: ReadAt,
        shard: &ShardHandle,
        reserved: &mut ReservedCommand,
    ) -> Result<()> {
        if self.cluster.has_bug(Bug::UniqueCheckedAtSnapshot)
            && matches!(reserved.command, ShardCommand::Transaction(_))
        {
            return Ok(());
        }
        let keys = reserved.reservation.keys().iter().cloned().collect();
        reserved.taken.extend(self.taken_elsewhere(cx, at, shard, reserved.reservation.age(), keys).await?);
        Ok(())
    }

    /// The same for any keys.
    pub(super) async fn taken_elsewhere(
        &self,
        cx: &OperationContext,
        mut at: ReadAt,
        shard: &ShardHandle,
        age: ReservationAge,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Bytes>> {
        // If this copy is old, one of its shards is sealed or gone, and refuses the check.
        let catalog = self.cluster.catalog_copy();
        let (record, _) = catalog.placement(shard.shard()).ok_or_else(|| unchecked("the shard is gone"))?;
        let written = cx.at.writes().map(|writes| writes.unique_entries(record, shard.shard()));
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
        let mut checks = Vec::new();
        for place in all_places(record).into_iter().filter(|place| place.shard != shard.shard()) {
            let there = written.iter().find(|written| written.shard == place.shard);
            let (removed, staged) =
                there.map(|there| (there.removed.clone(), there.staged.clone())).unwrap_or_default();
            if new.is_none() || staged.is_some() {
                checks.push((
                    place,
                    Operation::CheckKeys(KeyCheck { age, keys: keys.clone(), removed, staged }),
                ));
            }
        }
        let client = self.others.upgrade().ok_or_else(|| unchecked("the node is stopping"))?;
        let cx = OperationContext { at, found: None, reads: Default::default(), ..cx.clone() };
        for reply in client.execute(&cx, checks).await.map_err(as_refusal)? {
            match reply {
                OperationReply::Taken(there) => taken.extend(there),
                other => return Err(unchecked(&format!("a shard has replied with {other:?}"))),
            }
        }
        Ok(taken)
    }

    /// Answers another shard's question, from the current state or from the operation's snapshot.
    pub(super) async fn check_keys_here(
        &self,
        cx: &OperationContext,
        place: &Place,
        mut check: KeyCheck,
    ) -> Result<OperationReply> {
        let reply = match cx.at.chosen() {
            // It does not count as load, which a split would not reduce.
            None => {
                self.cluster.shard_of(place)?.write_internal(ShardCommand::CheckKeys(Arc::new(check))).await?
            }
            Some(_) => {
                let (mut view, state) =
                    self.view(cx, place, Footprint::Everything).await?.ok_or_else(|| gone(place))?;
                if let Some(layer) = check.staged.take() {
                    view = self.with_staged(cx, place, view, &layer).await?;
                }
                let (context, command) =
                    (self.context_apart(place.shard, None), ShardCommand::CheckKeys(Arc::new(check)));
                let evaluated = evaluate_apart(&context, &view, &state, None, &command);
                self.cluster.step(place.shard, evaluated.map_err(Failure::from))?.1?
            }
        };
        match reply {
            ShardReply::Taken(taken) => Ok(OperationReply::Taken(taken)),
            other => unreachable!("a shard replied to a check of keys with {other:?}"),
        }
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
