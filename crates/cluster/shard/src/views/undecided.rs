//! Reads of a shard that has prepared transactions.
//!
//! The client may know already that such a transaction is committed, so a read must not return what it replaces. But the result of a
//! read depends only on the documents that match its filter, whatever its plan is. If neither the old nor the new version of any
//! prepared document matches, the result is the same with and without the transaction, and the read does not wait for its outcome.
//!
//! Always holds: a view that lacks a prepared transaction is used only for the [`Footprint`] with which it was opened.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, LogIndex, MonoTime, Result, ShardId, Timestamp};
use bytes::Bytes;
use cluster::command::ReadSource;
use cluster::context::read_time::ReadTime;
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use document::filter::Node;
use futures::FutureExt;
use futures::future::try_join_all;
use parking_lot::Mutex;
use query::Failure;
use query::demand::Demand;
use query::encoding::{TAG_DOCUMENT, decode_document};
use query::evaluate::resolve_apart;
use query::execute::{Output, Progress, ShardRead, Slice};
use query::layered::Changes;
use query::plan::plan;
use query::position::Position;
use query::read::{IndexRange, ReadRequest};
use query::staged::{Area, Layer, with_committed};
use query::state::ShardState;
use query::transaction::{DocumentChange, Prepared, PreparedRecord, TransactionId};
use replica::ReadView;
use replica::bugs::Bug;
use storage::View;

use super::Views;
use crate::target;

/// How long an operation waits for the decision of a transaction that is being committed. Usually it takes milliseconds, and if
/// its node is lost, some seconds.
pub(crate) const DECISION_WAIT: Duration = Duration::from_secs(30);
/// The same for a large transaction, whose other shards may still verify their parts.
const LARGE_DECISION_WAIT: Duration = Duration::from_secs(10 * 60);
/// The same for a transaction on its router's copy, which then goes to the primary.
const COPY_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often the operation's deadline is checked meanwhile.
const DECISION_CHECK: Duration = Duration::from_millis(50);
/// With more prepared documents or bytes than these, reads share their decoded form only for this long, and test them on the query threads.
const FEW_DOCUMENTS: usize = 32;
const FEW_BYTES: usize = 64 * 1024;
const SHARED_FOR: Duration = Duration::from_millis(50);
/// Most prepared transactions whose decoded form is shared.
const SHARED_MAX: usize = 128;
/// If it takes more tests of documents or more slices of a scan to find out whether a read meets a transaction, waiting is cheaper.
const TESTS_MAX: usize = 20_000;
const SLICES_MAX: usize = 32;

/// The documents on which the user of a view depends.
#[derive(Clone, Copy)]
pub enum Footprint<'a> {
    /// All, and the counters.
    Everything,
    /// Those with these keys.
    Documents(&'a [Bytes]),
    /// Those that this read can return.
    Read(&'a ReadRequest),
    /// The same for reads that are parsed only if something is prepared.
    Reads(&'a (dyn Fn() -> Result<Vec<ReadRequest>> + Sync)),
}

impl Footprint<'_> {
    /// Only the documents that the operation's own transaction has written. Every footprint includes them.
    pub(crate) const OWN: Footprint<'static> = Footprint::Documents(&[]);
}

/// A shard at a time in the past.
pub struct Snapshot {
    pub(crate) view: Arc<dyn View>,
    pub(crate) state: Arc<ShardState>,
    /// The state with only the prepared transactions that the view lacks. `None` if there is none.
    pub undecided: Option<Box<ShardState>>,
}

/// The documents of prepared transactions that reads have decoded lately, by the time at which they were prepared.
pub(crate) type PreparedDocuments =
    Arc<Mutex<BTreeMap<(Timestamp, ShardId, TransactionId), Arc<[DocumentChange]>>>>;

/// What a prepared transaction writes.
enum Pending<'a> {
    Documents(Arc<[DocumentChange]>),
    Staged(&'a Layer),
}

/// A prepared transaction in a view of its shard.
struct PreparedInView<'a> {
    shard_ref: &'a ShardRef,
    read: &'a ReadView<ShardState>,
    prepared: &'a Prepared,
    pending: Pending<'a>,
}

impl PreparedInView<'_> {
    /// Whether it writes a document that another transaction has changed. The work depends on the smaller of the two.
    fn overlaps(&self, other: &Changes) -> std::result::Result<bool, Failure> {
        match &self.pending {
            Pending::Documents(changes) if changes.len() < other.len() => {
                Ok(changes.iter().any(|change| change.is_written() && other.contains_key(&change.key)))
            }
            _ => self.writes_any(other.keys()),
        }
    }

    /// Whether it has only read this document, and keeps writers away from it.
    fn has_read(&self, key: &Bytes) -> bool {
        matches!(&self.pending, Pending::Documents(changes) if change_of(changes, key).is_some_and(|own| !own.is_written()))
    }

    /// Whether it has only read the shard.
    fn writes_nothing(&self) -> bool {
        matches!(&self.pending, Pending::Documents(changes) if !changes.iter().any(DocumentChange::is_written))
    }

    /// Whether it writes one of these keys, as a document.
    fn writes_any<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) -> std::result::Result<bool, Failure> {
        for key in keys {
            let is_written = match &self.pending {
                _ if key.first() != Some(&TAG_DOCUMENT) => false,
                Pending::Documents(changes) => {
                    change_of(changes, key).is_some_and(DocumentChange::is_written)
                }
                Pending::Staged(layer) => layer.get(&self.read.0, key)?.is_some(),
            };
            if is_written {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Views {
    /// A current view with every transaction that a client may know to be committed, as far as the footprint can tell.
    pub(crate) async fn view_beside_transactions(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        read: ReadView<ShardState>,
        footprint: Footprint<'_>,
    ) -> Result<ReadView<ShardState>> {
        let read = self.for_client(cx, read).await;
        let met = self.met(cx, shard_ref, &read, footprint).await?;
        if met.is_empty() || self.cluster.host.has_bug(Bug::ReadWithoutPrepared) {
            return Ok(read);
        }
        drop(read);
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        self.await_decisions(cx, &replica, &met).await?;
        // Transactions that were prepared since do not matter: nobody knew that they were committed when this read began.
        let read = match shard_ref.source {
            ReadSource::Primary | ReadSource::Leased => replica.read().await?,
            ReadSource::Replica(_) => replica.read_behind().await?,
        };
        if !read.1.serves() {
            let message = format!("{} was resharded meanwhile", shard_ref.record.namespace);
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        Ok(self.for_client(cx, read).await)
    }

    /// Adds to a view of the past what it lacks for the footprint: the documents of transactions that the shard had only prepared
    /// then, although they were committed.
    pub(crate) async fn snapshot_beside_transactions(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
        read: ReadView<ShardState>,
        footprint: Footprint<'_>,
    ) -> Result<Snapshot> {
        let (read, replica) = (self.for_client(cx, read).await, self.cluster.replicas.shard_of(shard_ref)?);
        let met = self.met(cx, shard_ref, &read, footprint).await?;
        let learned = async {
            let mut committed = Vec::new();
            for prepared in &met {
                let time = self.await_outcome(cx, &replica, at, prepared).await?;
                committed.extend(time.filter(|time| *time <= at.time).map(|time| (*prepared, time)));
            }
            Ok::<_, Error>(committed)
        };
        let committed = tokio::select! {
            biased;
            committed = learned => committed?,
            Some(committed) = self.ask_anchors(cx, at, &met).boxed() => committed,
        };
        let (view, state) = self
            .cluster
            .replicas
            .step(shard_ref.shard, resolve_apart(&read.0, &read.1, &committed).map_err(Failure::from))??;
        let prepared =
            Vec::from_iter(read.1.prepared.iter().filter(|prepared| !met.contains(prepared)).copied());
        let undecided = (!prepared.is_empty()).then(|| {
            let staged =
                prepared.iter().filter_map(|prepared| read.1.prepared_area(prepared.id)).cloned().collect();
            Box::new(ShardState { prepared, staged, ..state.clone() })
        });
        Ok(Snapshot { view, state: Arc::new(state), undecided })
    }

    /// Those of the transactions, prepared at a time, that were committed by then. An anchor forgets a transaction only after this shard
    /// has resolved it, which is later. `None` if the read must wait for that: a transaction's statement needs the final outcomes.
    async fn ask_anchors(
        &self,
        cx: &OperationContext,
        at: &ReadTime,
        prepared: &[Prepared],
    ) -> Option<Vec<(Prepared, Timestamp)>> {
        if at.writes.is_some() || !self.cluster.catalog.has(Feature::AnchorsAsked) {
            return None;
        }
        let anchors = BTreeSet::from_iter(prepared.iter().map(|prepared| prepared.anchor.shard));
        let ask = |anchor| self.cluster.snapshots.committed_at(cx, anchor, at);
        let times = BTreeMap::from_iter(try_join_all(anchors.into_iter().map(ask)).await.ok()?.concat());
        Some(prepared.iter().filter_map(|prepared| Some((*prepared, *times.get(&prepared.id)?))).collect())
    }

    /// A view of the store with the large transactions that are committed and not copied yet.
    pub(crate) fn with_committed(&self, (view, state): ReadView<ShardState>) -> ReadView<ShardState> {
        match self.cluster.host.has_bug(Bug::CommittedAreaNotRead) {
            true => (view, state),
            false => (with_committed(view, &state.staged), state),
        }
    }

    /// The same for a client's operation. It leaves its connection's thread, because one step may pass over a million deleted keys.
    async fn for_client(&self, cx: &OperationContext, read: ReadView<ShardState>) -> ReadView<ShardState> {
        if read.1.staged.iter().any(|area| area.committed().is_some()) {
            self.cluster.threads.offload(cx).await;
        }
        self.with_committed(read)
    }

    /// The prepared transactions of a view that write something in the footprint.
    async fn met(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        read: &ReadView<ShardState>,
        footprint: Footprint<'_>,
    ) -> Result<Vec<Prepared>> {
        let all = &read.1.prepared;
        if all.is_empty() || cx.at.writes().is_some_and(|writes| writes.staging_of(shard_ref.shard).is_some())
        {
            return Ok(all.clone());
        }
        let parsed;
        let (keys, requests): (&[Bytes], &[ReadRequest]) = match footprint {
            Footprint::Everything => (&[], &[]),
            Footprint::Documents(keys) => (keys, &[]),
            Footprint::Read(request) => (&[], std::slice::from_ref(request)),
            Footprint::Reads(parse) => {
                parsed = parse()?;
                (&[], &parsed)
            }
        };
        // The index entries that a transaction has changed fit only the versions that it has replaced.
        let own = cx.at.writes().and_then(|writes| writes.changes_of(shard_ref.shard)).unwrap_or_default();
        let mut met = Vec::new();
        let is_all = matches!(footprint, Footprint::Everything);
        if !is_all && keys.is_empty() && requests.is_empty() && own.is_empty() {
            return Ok(met);
        }
        for prepared in all {
            let undecided = PreparedInView {
                shard_ref,
                read,
                prepared,
                pending: self.pending(shard_ref.shard, read, prepared)?,
            };
            if undecided.writes_nothing() {
                continue;
            }
            let mut is_met = is_all
                || self.cluster.replicas.step(shard_ref.shard, undecided.writes_any(keys.iter()))?
                || self.cluster.replicas.step(shard_ref.shard, undecided.overlaps(&own))?;
            if let (Pending::Documents(changes), [_, _, ..]) = (&undecided.pending, requests) {
                is_met |= changes.len().saturating_mul(requests.len()) > TESTS_MAX;
            }
            for request in requests {
                is_met = is_met || self.can_return(cx, &undecided, request).await?;
            }
            met.extend(is_met.then_some(*prepared));
        }
        Ok(met)
    }

    /// The transactions of a view that were prepared after a time, and write one of these documents, or those that have read one.
    pub(crate) fn blocking_transactions(
        &self,
        shard_ref: &ShardRef,
        read: &ReadView<ShardState>,
        time: Timestamp,
        keys: &[Bytes],
    ) -> Result<Vec<Prepared>> {
        let mut writers = Vec::new();
        for prepared in &read.1.prepared {
            let undecided = PreparedInView {
                shard_ref,
                read,
                prepared,
                pending: self.pending(shard_ref.shard, read, prepared)?,
            };
            let is_in_the_way = keys.iter().any(|key| undecided.has_read(key))
                || prepared.time > time
                    && self.cluster.replicas.step(shard_ref.shard, undecided.writes_any(keys.iter()))?;
            writers.extend(is_in_the_way.then_some(*prepared));
        }
        Ok(writers)
    }

    /// Those of some documents that prepared transactions have only read.
    pub(crate) async fn read_by_prepared(
        &self,
        shard_ref: &ShardRef,
        keys: &[Bytes],
    ) -> Result<BTreeSet<Bytes>> {
        let (read, mut found) =
            (&self.cluster.replicas.shard_of(shard_ref)?.read_internal().await?, BTreeSet::new());
        for prepared in &read.1.prepared {
            let undecided = PreparedInView {
                shard_ref,
                read,
                prepared,
                pending: self.pending(shard_ref.shard, read, prepared)?,
            };
            found.extend(keys.iter().filter(|key| undecided.has_read(key)).cloned());
        }
        Ok(found)
    }

    fn pending<'a>(
        &self,
        shard: ShardId,
        (view, state): &'a ReadView<ShardState>,
        prepared: &Prepared,
    ) -> Result<Pending<'a>> {
        if let Some(area) = state.prepared_area(prepared.id) {
            return Ok(Pending::Staged(&area.layer));
        }
        let changes = self.prepared_changes(shard, view.as_ref(), prepared);
        self.cluster.replicas.step(shard, changes.map_err(Failure::from)).map(Pending::Documents)
    }

    /// The documents of a prepared transaction. Each statement needs those of all, so they are decoded only once.
    pub(crate) fn prepared_changes(
        &self,
        shard: ShardId,
        view: &dyn View,
        prepared: &Prepared,
    ) -> storage::Result<Arc<[DocumentChange]>> {
        let name = (prepared.time, shard, prepared.id);
        if let Some(changes) = self.prepared_documents.lock().get(&name) {
            return Ok(Arc::clone(changes));
        }
        let changes: Arc<[DocumentChange]> = prepared.changes(view)?.into();
        let mut shared = self.prepared_documents.lock();
        if shared.len() >= SHARED_MAX {
            shared.pop_first();
        }
        let is_new = shared.insert(name, Arc::clone(&changes)).is_none();
        drop(shared);
        if is_new && are_many(&changes) {
            let shared = Arc::clone(&self.prepared_documents);
            self.cluster.spawner.spawn(Box::pin(async move {
                tokio::time::sleep(SHARED_FOR).await;
                shared.lock().remove(&name);
            }));
        }
        Ok(changes)
    }

    /// Whether a read can return the old or the new version of a document that the transaction writes.
    async fn can_return(
        &self,
        cx: &OperationContext,
        undecided: &PreparedInView<'_>,
        request: &ReadRequest,
    ) -> Result<bool> {
        // The keys of measurements have more than their `_id`s.
        let ids =
            target::document_keys(&request.filter).filter(|_| undecided.read.1.options.time_series.is_none());
        if let Some(keys) = ids {
            return self.cluster.replicas.step(undecided.shard_ref.shard, undecided.writes_any(keys.iter()));
        }
        let (filter, has_range) = (request.filter.root(), request.index_range != IndexRange::default());
        if may_vary(filter) || matches!(filter, Node::True) && !has_range {
            return Ok(true);
        }
        match &undecided.pending {
            Pending::Documents(changes) if !has_range => {
                self.matches_any(cx, undecided, changes, request).await
            }
            _ => self.finds_any(cx, undecided, request).await,
        }
    }

    /// Tests each version with the filter. One that it fails for counts as a match.
    async fn matches_any(
        &self,
        cx: &OperationContext,
        PreparedInView { shard_ref, read: (view, _), .. }: &PreparedInView<'_>,
        changes: &[DocumentChange],
        request: &ReadRequest,
    ) -> Result<bool> {
        if are_many(changes) {
            self.cluster.threads.offload(cx).await;
        }
        let context = request.context.clone();
        context.steps.set_limit(cx.offload.steps_allowed());
        for DocumentChange { key, version, document: new, .. } in
            changes.iter().filter(|change| change.is_written())
        {
            let stored = || view.get(key)?.map(|value| decode_document(key, &value)).transpose();
            let old = match version.is_some() && !self.cluster.host.has_bug(Bug::OldVersionNotMet) {
                true => self
                    .cluster
                    .replicas
                    .step(shard_ref.shard, stored().map_err(Failure::from))?
                    .map(|stored| stored.document),
                false => None,
            };
            for document in old.iter().chain(new) {
                let mut matches = request.filter.matches(document.as_doc(), &context);
                if matches.as_ref().is_err_and(|error| error.code == Code::STEP_LIMIT_EXCEEDED) {
                    self.cluster.threads.offload(cx).await;
                    context.steps.set_limit(None);
                    matches = request.filter.matches(document.as_doc(), &context);
                }
                if matches.unwrap_or(true) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Executes the read without its limits, before and after the transaction. So the work depends on the read, and not on the size
    /// of the transaction. Gives up when the shard knows the outcome, or if the read is long.
    async fn finds_any(
        &self,
        cx: &OperationContext,
        undecided: &PreparedInView<'_>,
        request: &ReadRequest,
    ) -> Result<bool> {
        self.cluster.threads.offload(cx).await;
        let PreparedInView { shard_ref, read: (view, state), prepared, .. } = *undecided;
        let after = resolve_apart(view, state, &[(*prepared, prepared.time)]).map_err(Failure::from);
        let (after, replica) = (
            self.cluster.replicas.step(shard_ref.shard, after)??,
            self.cluster.replicas.shard_of(shard_ref)?,
        );
        let (start, demand) = (Position::default(), Demand::Documents);
        let all = ReadRequest { sort: None, skip: 0, limit: None, after: start, demand, ..request.clone() };
        let mut slices = 0;
        for (view, state) in [(view, state.as_ref()), (&after.0, &after.1)] {
            let Ok(plan) = self.cluster.replicas.step(shard_ref.shard, plan(state, view, &all)) else {
                return Ok(true);
            };
            let mut read = ShardRead::new(plan, Box::new(all.clone()), Output::default(), Arc::clone(view));
            let mut progress = Progress::Paused;
            while progress != Progress::Done {
                let mut keys = Vec::new();
                let outcome = read.pull(&Slice::DEFAULT, &mut |found| {
                    keys.push(Bytes::copy_from_slice(query::series::place::document_key(found.document_key)));
                    Ok(())
                });
                let Ok(next) = self.cluster.replicas.step(shard_ref.shard, outcome) else { return Ok(true) };
                if self.cluster.replicas.step(shard_ref.shard, undecided.writes_any(keys.iter()))?
                    || !replica.state().prepared.contains(prepared)
                    || slices == SLICES_MAX
                {
                    return Ok(true);
                }
                (progress, slices) = (next, slices + 1);
                self.cluster.threads.yield_and_check_deadline(cx).await?;
            }
        }
        Ok(false)
    }

    /// Waits until a write that has met the locks of a transaction should be sent again.
    pub(crate) async fn await_locks(&self, cx: &OperationContext, shard_ref: &ShardRef) -> Result<()> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let state = replica.state();
        // A large transaction takes long, and may not be the one that is in the way. So only sending the write again tells.
        let is_small = |prepared: &&Prepared| state.prepared_area(prepared.id).is_none();
        let small = Vec::from_iter(state.prepared.iter().filter(is_small).copied());
        if !small.is_empty() {
            return self.await_decisions(cx, &replica, &small).await;
        }
        let age_ms = |prepared: &Prepared| self.cluster.clock.now().millis() - prepared.time.millis();
        if state.prepared.iter().any(|prepared| age_ms(prepared) > LARGE_DECISION_WAIT.as_millis() as i64) {
            return Err(undecided_too_long(&replica));
        }
        if state.staged.iter().any(Area::is_locking) {
            tokio::time::sleep(DECISION_CHECK).await;
        } else {
            // The entry that has resolved them, or that has prepared them, is not applied yet.
            let _ =
                tokio::time::timeout(DECISION_CHECK, replica.applied(replica.applied_index().next())).await;
        }
        cx.check(self.cluster.clock.monotonic())
    }

    pub(crate) async fn await_decisions(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        prepared: &[Prepared],
    ) -> Result<()> {
        let until = self.cluster.clock.monotonic() + decision_wait(&replica.state(), prepared);
        loop {
            let next = replica.applied_index().next();
            let state = replica.state();
            if prepared.iter().all(|seen| state.prepared.iter().all(|open| open.id != seen.id)) {
                return Ok(());
            }
            self.await_entry(cx, replica, next, until).await?;
        }
    }

    /// Waits until the replica has applied an entry, or for a moment.
    async fn await_entry(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        next: LogIndex,
        until: MonoTime,
    ) -> Result<()> {
        let now = self.cluster.clock.monotonic();
        cx.check(now)?;
        if replica.is_stopped() {
            let message = format!("the replica of {} on this node has stopped", replica.shard());
            return Err(Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, message));
        }
        if now >= until {
            return Err(undecided_too_long(replica));
        }
        let _ = tokio::time::timeout(DECISION_CHECK, replica.applied(next)).await;
        Ok(())
    }

    /// The same on a follower, which asks its primary for news of commits. Fails as stale when it has waited for too long since it `began`.
    async fn follow_primary(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        next: LogIndex,
        began: MonoTime,
    ) -> Result<()> {
        let now = self.cluster.clock.monotonic();
        cx.check(now)?;
        let waited = now.since(began);
        let primary = replica.leader_node().filter(|_| waited < COPY_WAIT_MAX && !replica.is_stopped());
        let primary = primary.ok_or_else(|| needs_primary(cx))?;
        let ask = async {
            // Its heartbeat follows its answer.
            let _ = self.cluster.replicas.ask_index(primary, replica.shard(), cx).await;
            tokio::time::sleep(Duration::from_millis(1) + waited / 4).await;
        };
        tokio::select! {
            biased;
            () = replica.applied(next) => {}
            _ = tokio::time::timeout(COPY_WAIT_MAX, ask) => {}
        }
        Ok(())
    }

    /// When a transaction was committed that the shard has prepared. `None` if it was aborted.
    async fn await_outcome(
        &self,
        cx: &OperationContext,
        replica: &ShardHandle,
        at: &ReadTime,
        prepared: &Prepared,
    ) -> Result<Option<Timestamp>> {
        let began = self.cluster.clock.monotonic();
        let until = began + decision_wait(&replica.state(), &[*prepared]);
        let is_on_copy = || {
            at.writes.iter().any(|writes| writes.owner().is_some() && !writes.is_received())
                && !self.cluster.replicas.is_leader(replica)
        };
        loop {
            let next = replica.applied_index().next();
            let (view, _) = replica.read_behind().await?;
            match self.cluster.replicas.step(
                replica.shard(),
                PreparedRecord::read(&view, prepared.since, prepared.id).map_err(Failure::from),
            )? {
                Some(PreparedRecord::Waiting(..)) if is_on_copy() => {
                    self.follow_primary(cx, replica, next, began).await?
                }
                Some(PreparedRecord::Waiting(..)) => self.await_entry(cx, replica, next, until).await?,
                Some(_) if self.cluster.host.has_bug(Bug::ResolvedTakenForAborted) => return Ok(None),
                Some(PreparedRecord::Resolved { committed, .. }) => return Ok(committed),
                None => {
                    let reason = format!("{} has forgotten the outcome of a transaction", replica.shard());
                    return Err(self.cluster.snapshots.not_kept(at.time, &reason));
                }
            }
        }
    }
}

/// Gives up this node's copies for the rest of a transaction. The error lets the router repeat the statement.
pub(crate) fn needs_primary(cx: &OperationContext) -> Error {
    cx.at.writes().inspect(|writes| writes.prefer_primaries());
    Error::new(Code::NOT_WRITABLE_PRIMARY, "this statement needs the primary of its shard")
}

fn change_of<'c>(sorted: &'c [DocumentChange], key: &Bytes) -> Option<&'c DocumentChange> {
    sorted.get(sorted.binary_search_by(|change| change.key.cmp(key)).ok()?)
}

fn undecided_too_long(replica: &ShardHandle) -> Error {
    let message = format!(
        "{} waits for the outcome of a transaction, and the shard that knows it does not answer",
        replica.shard()
    );
    Error::new(Code::LOCK_TIMEOUT, message)
}

fn are_many(changes: &[DocumentChange]) -> bool {
    let documents = changes.iter().filter_map(|change| change.document.as_ref());
    changes.len() > FEW_DOCUMENTS
        || documents.map(|document| document.bytes().len()).sum::<usize>() > FEW_BYTES
}

/// How long an operation waits for the decisions of these transactions.
fn decision_wait(state: &ShardState, prepared: &[Prepared]) -> Duration {
    let is_large = prepared.iter().any(|prepared| state.prepared_area(prepared.id).is_some());
    if is_large { LARGE_DECISION_WAIT } else { DECISION_WAIT }
}

/// Whether a filter may have another result for the same document next time: it may draw a random number, or read the clock.
fn may_vary(node: &Node) -> bool {
    match node {
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => nodes.iter().any(may_vary),
        other => matches!(other, Node::Expr(_) | Node::Sample(_)),
    }
}
