//! The restrictions of updates in time series collections: they can only change the field that identifies a source, and only in all
//! measurements that match. They also take [`Permits`], and a large one unpacks its measurements first.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::limits::MULTI_WRITE_BATCH;
use base::{Code, Error, Result, ShardId};
use bytes::Bytes;
use catalog::TimeSeries;
use cluster::resolve::ShardRef;
use cluster::{Cluster, OperationContext};
use document::update::Update;
use parking_lot::Mutex;
use query::evaluate::{SeriesCommand, ShardCommand, ShardReply, WriteOp};
use query::write::{UpdateSpec, UpdateStatement};
use storage::Purpose;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Writer;

/// The candidates of an update that are unpacked together.
pub(crate) const UNPACKED_MAX: usize = 100 * MULTI_WRITE_BATCH;
/// The deletes that can run together.
const DELETES_MAX: u32 = 1 << 16;
/// How often a statement that waits for its permit checks its deadline.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// An update gives measurements other addresses, so a statement that has found them before would miss them. Therefore no other
/// statement for many measurements runs beside it in its shard.
#[derive(Default)]
pub(crate) struct Permits(Mutex<BTreeMap<ShardId, Weak<Semaphore>>>);

impl Permits {
    /// Waits for the permit of a statement, which lasts until the result is dropped.
    pub(super) async fn take(
        &self,
        cluster: &Cluster,
        cx: &OperationContext,
        shard: ShardId,
        op: &WriteOp,
    ) -> Result<OwnedSemaphorePermit> {
        let permits = if matches!(op, WriteOp::Update { .. }) { DELETES_MAX } else { 1 };
        let mut permit = std::pin::pin!(self.of(shard).acquire_many_owned(permits));
        loop {
            match tokio::time::timeout(CHECK_INTERVAL, &mut permit).await {
                Ok(permit) => return Ok(permit.expect("the semaphore is never closed")),
                Err(_) => cx.check(cluster.clock.monotonic())?,
            }
        }
    }

    fn of(&self, shard: ShardId) -> Arc<Semaphore> {
        let mut shards = self.0.lock();
        shards.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = shards.get(&shard).and_then(Weak::upgrade);
        let semaphore = semaphore.unwrap_or_else(|| Arc::new(Semaphore::new(DELETES_MAX as usize)));
        shards.insert(shard, Arc::downgrade(&semaphore));
        semaphore
    }
}

/// The shards in which an update has yet to use what it has unpacked.
#[derive(Default)]
pub(crate) struct Unpacking(Mutex<Vec<Weak<ShardId>>>);

impl Writer {
    /// Unpacks the next candidates of an update if they are of many sources. The shard is not packed until the result is dropped.
    pub(crate) async fn unpack(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        candidates: &[Bytes],
    ) -> Result<Option<Arc<ShardId>>> {
        self.cluster.threads.offload(cx).await;
        let Some(addresses) = query::series::to_unpack(candidates) else { return Ok(None) };
        let (shard, hold) = (self.cluster.replicas.shard_of(shard_ref)?, Arc::new(shard_ref.shard));
        self.unpacking.0.lock().push(Arc::downgrade(&hold));
        let mut rest = &addresses[..];
        while let Some(next) = rest.chunks(MULTI_WRITE_BATCH).next() {
            cx.check(self.cluster.clock.monotonic())?;
            shard.check_space(|| Purpose::Write)?;
            match shard.write(ShardCommand::Series(Box::new(SeriesCommand::Unpack(next.to_vec())))).await {
                Ok(ShardReply::Unpacked(done)) => rest = &rest[done..],
                // It only saves work. The update meets the same obstacle, and knows what it means.
                _ => break,
            }
        }
        Ok(Some(hold))
    }

    /// Whether packing would undo the work of an update.
    pub fn is_unpacking(&self, shard: ShardId) -> bool {
        let mut holds = self.unpacking.0.lock();
        holds.retain(|hold| hold.strong_count() > 0);
        holds.iter().filter_map(Weak::upgrade).any(|held| *held == shard)
    }
}

/// Fails with `InvalidOptions` (72) if a time series does not allow an update.
pub(crate) fn check_update(
    series: &TimeSeries,
    statement: &UpdateStatement,
    update: &Update,
    multi: bool,
) -> Result<()> {
    let refuse = |message: String| Err(Error::new(Code::INVALID_OPTIONS, message));
    if !multi {
        return refuse("Cannot perform a non-multi update on a time-series collection".to_owned());
    }
    if statement.upsert {
        return refuse("Cannot perform an upsert on a time-series collection".to_owned());
    }
    if matches!(statement.update, UpdateSpec::Pipeline(_)) {
        return refuse("Cannot perform an update with a pipeline on a time-series collection".to_owned());
    }
    match &series.meta_field {
        Some(field) if update.writes_only(field) => Ok(()),
        Some(field) => refuse(format!("an update of a time-series collection can only change '{field}'")),
        None => refuse("a time-series collection without a 'metaField' cannot be updated".to_owned()),
    }
}
