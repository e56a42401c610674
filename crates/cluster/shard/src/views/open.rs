//! Opens the read view of one shard, as the read's guarantee and its replica require.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, LogIndex, Result};
use catalog::ShardPlacement;
use cluster::command::ReadSource;
use cluster::context::read_time::ReadTime;
use cluster::resolve::{ShardRef, shard_key};
use cluster::retry::is_stale;
use cluster::{OperationContext, ShardHandle};
use futures::FutureExt;
use query::Failure;
use query::layered::{Changes, EmptyView, LayeredView};
use query::staged::{Layer, discarded};
use query::state::ShardState;
use replica::ReadView;
use replica::bugs::Bug;
use storage::View;

use super::Views;
use super::undecided::{Footprint, Snapshot};

/// How long a read waits for a secondary that is behind. After that, another replica is tried.
const CATCH_UP_MS_MAX: u64 = 1_000;

impl Views {
    /// A new read view of a shard, for the documents of a footprint. `None` if the collection was dropped meanwhile. Fails as stale if this node's
    /// replica does not lead.
    pub async fn view(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        footprint: Footprint<'_>,
    ) -> Result<Option<(Arc<dyn View>, Arc<ShardState>)>> {
        if storage::misses::is_crowded() {
            self.cluster.threads.offload(cx).boxed().await;
        }
        let replica = self.cluster.replicas.shard_of(shard_ref);
        let opened = |read| {
            if let (Some(overlap), Ok(replica)) = (&cx.overlap, &replica) {
                overlap.note_view(replica.milestones());
            }
            Some(read)
        };
        if let Some(at) = cx.at.chosen() {
            return self.view_at(cx, shard_ref, at, footprint).boxed().await.map(opened);
        }
        let read = match (&replica, shard_ref.source) {
            (Ok(shard), ReadSource::Primary) if cx.reads.cutoff.time().is_some() => {
                async {
                    self.close_at_cutoff(cx, shard_ref.shard).await?;
                    shard.read().await
                }
                .boxed()
                .await
            }
            (Ok(shard), ReadSource::Leased) if !self.cluster.replicas.is_leader(shard) => {
                // Only the primary is sure to learn the outcomes of prepared transactions.
                Ok(shard.read_leased()?.filter(|(_, state)| state.is_settled()).ok_or_else(for_primaries)?)
            }
            (Ok(shard), ReadSource::Primary | ReadSource::Leased) => shard.read().await,
            (Ok(shard), ReadSource::Replica(at_least)) => {
                self.read_behind(cx, shard_ref.placement(), shard, at_least).boxed().await
            }
            (Err(error), _) => Err(error.clone()),
        };
        match read {
            // A reshard has replaced this shard, or is still copying documents to it.
            Ok((_, state)) if !self.answers_reads(&state) => {
                self.dropped_or(shard_ref, not_serving(shard_ref)).boxed().await
            }
            Ok((_, state)) if !is_routed(&state, shard_ref) => Err(revised(shard_ref)),
            Ok(read) if read.1.is_settled() => Ok(opened(read)),
            Ok(read) => {
                self.view_beside_transactions(cx, shard_ref, read, footprint).boxed().await.map(opened)
            }
            Err(error) if is_stale(&error) => self.dropped_or(shard_ref, error).boxed().await,
            Err(error) => Err(error),
        }
    }

    /// Waits until a shard that this node leads has committed all writes up to the cutoff of a read.
    pub(crate) async fn close_at_cutoff(&self, cx: &OperationContext, shard: base::ShardId) -> Result<()> {
        match cx
            .reads
            .cutoff
            .time()
            .filter(|_| !self.cluster.host.has_bug(replica::bugs::Bug::CutoffNotClosed))
        {
            Some(time) => self.cluster.cutoffs.close_on(cx, self.cluster.node, shard, time).await.map(drop),
            None => Ok(()),
        }
    }

    /// A view of this node's replica at a time, with what the transaction has written that reads it. Fails with
    /// `SnapshotUnavailable` (246) if the shard did not serve then, because it has replaced others since.
    async fn view_at(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        footprint: Footprint<'_>,
    ) -> Result<ReadView<ShardState>> {
        let Snapshot { view, state, undecided } = self.snapshot(cx, shard_ref, at, footprint).await?;
        let (view, mut state) = self.with_writes(cx, shard_ref, at, (view, state)).await?;
        // As in a current view, the state lists what the view lacks.
        if let Some(undecided) = undecided {
            Arc::make_mut(&mut state).prepared = undecided.prepared;
        }
        Ok((view, state))
    }

    /// Lays what a transaction has written over its snapshot.
    pub async fn with_writes(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        (mut view, state): ReadView<ShardState>,
    ) -> Result<ReadView<ShardState>> {
        let Some(written) = at.writes.as_ref().and_then(|writes| writes.changes_of(shard_ref.shard)) else {
            return Ok((view, state));
        };
        if let Some(staging) = at.writes.as_ref().and_then(|writes| writes.staging_of(shard_ref.shard)) {
            view = self.with_staged(cx, shard_ref, view, &staging.layer).boxed().await?;
        }
        let state = self.state_with(shard_ref, state, &written)?;
        Ok((Arc::new(LayeredView::new(view, written)), state))
    }

    /// The state of a shard for a transaction that has written this, which may include the first arrays of an index.
    pub(crate) fn state_with(
        &self,
        shard_ref: &ShardRef,
        state: Arc<ShardState>,
        written: &Changes,
    ) -> Result<Arc<ShardState>> {
        let changed = state.after(|key| written.get(key).map(Option::as_ref));
        let Some(mut changed) =
            self.cluster.replicas.step(shard_ref.shard, changed.map_err(Failure::from))?
        else {
            return Ok(state);
        };
        // The snapshot may have a prepared transaction now that it lacked for the earlier statements.
        changed.add_novelties(&state);
        Ok(Arc::new(changed))
    }

    /// A view of this node's replica at a time.
    pub(crate) async fn snapshot(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        footprint: Footprint<'_>,
    ) -> Result<Snapshot> {
        let empty = |state| Snapshot { view: Arc::new(EmptyView), state: Arc::new(state), undecided: None };
        if at.writes.as_ref().is_some_and(|writes| writes.only_inserts()) {
            let options = shard_ref.record.options.clone();
            let mut state = ShardState { options, ..ShardState::new(shard_ref.record.id, shard_ref.since) };
            if state.options.time_series.is_some() {
                // The keys of measurements depend on both.
                (state.shard_key, state.hash_range) =
                    (shard_key(&shard_ref.record), shard_ref.placement().hashes);
            }
            return Ok(empty(state));
        }
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        if at.writes.as_ref().is_some_and(|writes| writes.is_new(shard_ref.record.id)) {
            return Ok(empty(replica.read().await?.1.without_transactions()));
        }
        let (view, state) = self.cluster.snapshots.read_at(cx, &replica, at).await?;
        if !state.serves() && !self.is_last_owner(cx, shard_ref, at, &state).boxed().await {
            let reason = format!("{} was resharded since", shard_ref.record.namespace);
            return Err(self.cluster.snapshots.not_kept(at.time, &reason));
        }
        // The shard may have got other options since. The router's copy of the catalog is newer than the time.
        if state.epoch > shard_ref.since {
            return Err(revised(shard_ref));
        }
        if let Some(writes) = &at.writes
            && writes.owner().is_some()
            && writes.is_received()
        {
            writes.reply_closed(
                self.cluster.replicas.step(shard_ref.shard, view.applied_index().map_err(Failure::from))?,
            );
        }
        match state.is_settled() {
            true => Ok(Snapshot { view, state, undecided: None }),
            false => {
                self.snapshot_beside_transactions(cx, shard_ref, at, (view, state), footprint).boxed().await
            }
        }
    }

    /// Whether a reshard had sealed the shard at a time, but not replaced it yet. Nobody writes to its successors before that.
    async fn is_last_owner(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        state: &ShardState,
    ) -> bool {
        if at.writes.is_some() || !state.is_sealed_source() {
            return false;
        }
        let then = self.cluster.catalog.while_reachable(self.cluster.snapshots.catalog_at(cx, at)).await;
        let record = then.and_then(Result::ok).and_then(|then| then.collection(shard_ref.record.id));
        record.is_some_and(|record| record.shard_map.shards.iter().any(|own| own.shard == shard_ref.shard))
    }

    /// Whether a shard in this state serves reads.
    fn answers_reads(&self, state: &ShardState) -> bool {
        if state.sealed && state.receiving.is_empty() && self.cluster.host.has_bug(Bug::ReadWhileSealed) {
            return true;
        }
        state.serves()
    }

    /// Returns `None` if the collection was dropped, and the error otherwise.
    async fn dropped_or<T>(&self, shard_ref: &ShardRef, error: Error) -> Result<Option<T>> {
        let Some(current) = self.cluster.catalog.if_reachable().await else { return Err(error) };
        let record = &shard_ref.record;
        match current.find(&record.namespace).is_some_and(|found| found.id == record.id) {
            true => Err(error),
            false => Ok(None),
        }
    }

    /// A read view of this node's replica in any role, once it has applied `at_least`.
    async fn read_behind(
        &self,
        cx: &OperationContext,
        placement: &ShardPlacement,
        shard: &ShardHandle,
        at_least: LogIndex,
    ) -> Result<ReadView<ShardState>> {
        let limit = Duration::from_millis(cx.time_left_ms(&self.cluster.clock).min(CATCH_UP_MS_MAX));
        let caught_up = async {
            tokio::select! {
                biased;
                () = shard.applied(at_least) => {}
                () = self.request_commit_announcement(cx, placement, shard), if shard.commit_index() < at_least => {
                    shard.applied(at_least).await;
                }
            }
        };
        if tokio::time::timeout(limit, caught_up).await.is_err() {
            let message = format!(
                "the replica of {} on {} is behind earlier reads",
                shard.shard(),
                self.cluster.catalog.copy().name_of(self.cluster.node)
            );
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        shard.read_behind().await
    }

    /// Asks the primary to announce its commit index at once instead of with its next heartbeat. The caller does not
    /// need to know whether this succeeds.
    async fn request_commit_announcement(
        &self,
        cx: &OperationContext,
        placement: &ShardPlacement,
        shard: &ShardHandle,
    ) {
        if let Some(primary) = shard.leader_node().filter(|primary| *primary != self.cluster.node)
            && let Err(failure) = self.cluster.replicas.ask_index(primary, placement.shard, cx).await
        {
            tracing::debug!(shard = %placement.shard, %primary, ?failure, "could not request the commit index");
        }
    }

    /// Lays what a transaction has staged over its snapshot.
    pub(crate) async fn with_staged(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        snapshot: Arc<dyn View>,
        layer: &Layer,
    ) -> Result<Arc<dyn View>> {
        // One step of a scan may pass over a million deleted keys.
        self.cluster.threads.offload(cx).await;
        let (store, state) = self.cluster.replicas.shard_of(shard_ref)?.read_internal().await?;
        state.area(layer).ok_or_else(discarded)?;
        Ok(layer.over(snapshot, store, None))
    }
}

/// Whether the read was routed by the collection's current name and options. A secondary may have adopted them later than
/// the primary.
fn is_routed(state: &ShardState, shard_ref: &ShardRef) -> bool {
    match shard_ref.source {
        ReadSource::Primary | ReadSource::Leased => state.epoch == shard_ref.since,
        ReadSource::Replica(_) => state.epoch <= shard_ref.since,
    }
}

/// The refusal of a read under a lease.
pub(crate) fn for_primaries() -> Error {
    Error::new(Code::STALE_CONFIG, "this read needs the primaries of its shards")
}

pub(crate) fn gone(shard_ref: &ShardRef) -> Error {
    Error::new(Code::STALE_CONFIG, format!("{} was dropped meanwhile", shard_ref.record.namespace))
}

fn revised(shard_ref: &ShardRef) -> Error {
    let message = format!(
        "the read was routed by version {} of the shard map of {}, and the shard has another one",
        shard_ref.since, shard_ref.record.namespace
    );
    Error::new(Code::STALE_CONFIG, message)
}

fn not_serving(shard_ref: &ShardRef) -> Error {
    let message = format!(
        "shard {} of {} is being resharded; retry in a moment",
        shard_ref.shard, shard_ref.record.namespace
    );
    Error::new(Code::STALE_CONFIG, message)
}
