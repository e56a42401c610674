//! Large transactions on this node's replicas: stages their changes, verifies them, and copies them into the shard (`query::staged`).
//!
//! Always holds: one entry is applied before the next one is sent. So other writes have their turn, and the entries take little memory.

use std::time::Duration;

use base::{Code, Error, Result};
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use query::evaluate::{
    AreaCommand, Item, Piece, PieceTarget, ReservationAge, ShardCommand, ShardReply, Verifier, conflict,
};
use query::staged::{Area, Layer, Owner, Phase, discarded};
use query::state::ShardState;
use query::transaction::{ShardAddress, TransactionId};
use replica::ReadView;
use storage::Purpose;

use super::Participant;
use super::statements::address_of;
use crate::views::undecided::{Footprint, Snapshot};

/// How long the reply to a commit waits until a shard has heard of the decision.
const DECISION_WAIT: Duration = Duration::from_secs(5);

impl Participant {
    /// Stages what the buffer keeps for a shard. Fails with `TransactionTooLarge` (257).
    pub(crate) async fn stage(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        writes: &WriteBuffer,
    ) -> Result<()> {
        let (replica, owner) =
            (self.cluster.replicas.shard_of(shard_ref)?, writes.owner().ok_or_else(discarded)?);
        self.cluster.threads.offload(cx).await;
        let (target, items) = writes.unstaged(shard_ref.shard)?;
        if let PieceTarget::After(staging) = self.add_pieces(cx, &replica, owner, target, &items).await? {
            writes.set_staged(address_of(shard_ref), staging);
        }
        writes.check_size()
    }

    /// Adds items to an area. Returns the target for further ones.
    async fn add_pieces(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        owner: Owner,
        mut target: PieceTarget,
        mut items: &[Item],
    ) -> Result<PieceTarget> {
        while !items.is_empty() {
            cx.check(self.cluster.clock.monotonic())?;
            replica.check_space(|| crate::disk_space::of_items(items))?;
            let piece = Piece {
                owner,
                target: target.clone(),
                items: first_items(items, self.cluster.transactions.piece_bytes()),
            };
            let ShardReply::Staged(staging, taken) = send(replica, AreaCommand::Stage(piece)).await? else {
                unreachable!("a shard replies to a piece with what it has staged")
            };
            if !matches!(target, PieceTarget::Locked(_)) {
                target = PieceTarget::After(*staging);
            }
            items = items.get(taken..).unwrap_or_default();
            replica.read_internal().await?;
        }
        Ok(target)
    }

    /// Locks, verifies and prepares the area of a transaction that has staged everything. Fails with `WriteConflict` (112).
    pub(crate) async fn prepare_area(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        anchor: ShardAddress,
    ) -> Result<()> {
        self.cluster.threads.offload(cx).await;
        let writes = at.writes.as_ref().ok_or_else(discarded)?;
        let (owner, staging) =
            writes.owner().zip(writes.staging_of(shard_ref.shard)).ok_or_else(discarded)?;
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let Snapshot { view: snapshot, state: seen, .. } =
            self.views.snapshot(cx, shard_ref, at, Footprint::Everything).await?;
        let seen = self.views.state_with(
            shard_ref,
            seen,
            &writes.changes_of(shard_ref.shard).unwrap_or_default(),
        )?;
        let _space;
        if replica.state().area(&staging.layer).is_some_and(|area| area.phase == Phase::Open) {
            self.check_not_awaiting_seal(shard_ref)?;
            // After the decision, nothing can refuse the copy of the area, to the Raft log and to the store.
            let purpose =
                if staging.size.document_bytes == 0 { Purpose::Delete } else { Purpose::Replication };
            let reserved = self.cluster.host.disk().reserve(purpose, staging.size.bytes.saturating_mul(2));
            _space = reserved.map_err(|shortage| shortage.error("the transaction cannot be committed"))?;
        }
        send(&replica, AreaCommand::Lock(staging.clone())).await?;
        let Some((layer, (view, state))) = locked(&replica, &staging.layer).await? else { return Ok(()) };
        let verifier =
            Verifier::new(shard_ref.record.namespace.clone(), layer, (view, &state), (snapshot, &seen));
        let mut verifier = self.cluster.replicas.step(shard_ref.shard, verifier)?;
        while let Some(missing) = self.cluster.replicas.step(shard_ref.shard, verifier.check_documents())? {
            self.add_pieces(cx, &replica, owner, PieceTarget::Locked(staging.layer.area), &missing).await?;
            self.cluster.threads.yield_and_check_deadline(cx).await?;
        }
        let Some((layer, (view, state))) = locked(&replica, &staging.layer).await? else { return Ok(()) };
        self.cluster.replicas.step(shard_ref.shard, verifier.begin_keys((view, &state), layer))?;
        // Its locks take the place of a reservation.
        let age = ReservationAge { time: self.cluster.clock.tick(), hash: state.hash_range.first };
        while let Some(keys) = self.cluster.replicas.step(shard_ref.shard, verifier.check_keys())? {
            if !keys.is_empty() {
                match self.taken_elsewhere(cx, ReadAt::Now, &replica, age, keys).await {
                    Ok(taken) if taken.is_empty() => {}
                    Err(error) if error.code != Code::LOCK_BUSY => return Err(error),
                    _ => return Err(conflict()),
                }
            }
            self.cluster.threads.yield_and_check_deadline(cx).await?;
        }
        let verified = verifier.finish(shard_ref.since, anchor, writes.shown());
        send(&replica, AreaCommand::Prepare(Box::new(verified))).await.map(drop)
    }

    /// Fails with `NoSuchTransaction` (251) if a reshard takes the shard to be ready for its seal, and has other sources. These would
    /// be sealed, and refuse their clients for as long as the commit takes.
    fn check_not_awaiting_seal(&self, shard_ref: &ShardRef) -> Result<()> {
        let catalog = self.cluster.catalog.copy();
        let reshard = catalog.collection(shard_ref.record.id).and_then(|record| record.reshard.as_deref());
        if reshard
            .is_some_and(|reshard| reshard.sources.len() > 1 && reshard.caught_up.contains(&shard_ref.shard))
        {
            let message = format!(
                "A large transaction cannot be committed until the reshard of {} has ended. Try again then.",
                shard_ref.record.namespace
            );
            return Err(Error::new(Code::NO_SUCH_TRANSACTION, message));
        }
        Ok(())
    }

    /// Copies the area of a committed transaction into the shard. Does nothing if the shard does not hear of the decision soon.
    pub(crate) async fn finish_area(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        id: TransactionId,
    ) -> Result<()> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let mut prepared = replica.read_internal().await?.1.prepared.clone();
        prepared.retain(|prepared| prepared.id == id);
        tokio::time::timeout(DECISION_WAIT, self.views.await_decisions(cx, &replica, &prepared))
            .await
            .unwrap_or(Ok(()))?;
        let is_wanted = |area: &Area| {
            area.owner.id == id
                && area.committed().is_some()
                && cx.check(self.cluster.clock.monotonic()).is_ok()
        };
        self.advance_areas(&replica, &is_wanted).await
    }

    /// Works on committed or discarded areas until none is wanted. Committed ones come first, because they have locks.
    pub async fn advance_areas(
        &self,
        replica: &ShardHandle,
        is_wanted: &(dyn Fn(&Area) -> bool + Sync),
    ) -> Result<()> {
        loop {
            let state = replica.read_internal().await?.1;
            let next =
                state.staged.iter().filter(|area| is_wanted(area)).min_by_key(|area| !area.is_locking());
            let Some(area) = next.map(|area| area.layer.area) else { return Ok(()) };
            send(replica, AreaCommand::Advance { area, bytes_max: self.cluster.transactions.piece_bytes() })
                .await?;
        }
    }
}

/// These commands do not count as load, which would make the balancer split the shard.
async fn send(replica: &ShardHandle, command: AreaCommand) -> Result<ShardReply> {
    replica.write_internal(ShardCommand::Area(Box::new(command))).await
}

/// The pieces of a locked area, and a view with them. `None` if another attempt has prepared it.
async fn locked(replica: &ShardHandle, layer: &Layer) -> Result<Option<(Layer, ReadView<ShardState>)>> {
    let read = replica.read_internal().await?;
    let area = read.1.area(layer).ok_or_else(discarded)?;
    let layer = (area.phase == Phase::Locked).then(|| area.layer.clone());
    Ok(layer.map(|layer| (layer, read)))
}

/// The items for one entry, at least one.
fn first_items(items: &[Item], bytes_max: usize) -> Vec<Item> {
    let mut bytes = 0;
    let fit = items.iter().take_while(|item| {
        let has_room = bytes <= bytes_max;
        bytes += item.cost_bytes();
        has_room
    });
    fit.cloned().collect()
}
