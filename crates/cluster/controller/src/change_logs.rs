//! Switches the change logs of collections on and off, and keeps them within their limits of age and size.
//!
//! The primary of a shard trims its log. A node whose logs are too large together asks the primaries of the largest ones. Always
//! holds: only a backup or an undo keeps a record beyond its age, only an undo keeps one beyond the limits of size, and trimming by age seldom wakes a shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::{CollectionId, LogIndex, ReplicaId, Result, ShardId, Timestamp};
use catalog::settings::{CHANGE_LOG_NODE_MIB, CHANGE_LOG_SECONDS, CHANGE_LOG_SHARD_MIB, Number};
use catalog::{Catalog, CollectionRecord, CollectionState, Command, Hold, RunningUndo};
use cluster::command::{BackupStatus, ChangeMetrics};
use cluster::context::offload;
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use cluster::{Cluster, OperationContext, ShardHandle};
use futures::StreamExt;
use parking_lot::Mutex;
use query::change_log::TrimLimits;
use query::{Failure, change_log};
use shard::client::ShardClient;
use storage::Purpose;

use crate::adoption::await_shards;
use crate::background::Running;
use crate::expiry_clock::AgeProof;
use crate::failed_indexes::FailedIndexes;
use crate::kept_drops;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long one round may trim one shard.
const TRIM_TIME_MAX: Duration = Duration::from_secs(5);
/// How many shards are trimmed, or collections switched, at a time.
const AT_A_TIME: usize = 8;
/// How much older than the retention a record gets before its log is trimmed: an eighth, and at most this.
const OVERDUE_MS_MAX: i64 = 60 * 60 * 1000;
/// How many times its limit a log may have while an undo adds its own events.
const UNDO_FACTOR: u64 = 4;
/// The part of a node's disk that its logs may take, and the bounds of that.
const DISK_PART: u64 = 20;
const NODE_BYTES: std::ops::RangeInclusive<u64> = 1 << 30..=50 << 30;

/// The logs of one replica.
#[derive(Clone, Copy)]
struct Measured {
    at: (ReplicaId, LogIndex),
    bytes: u64,
    /// `None` if there is nothing to trim.
    oldest: Option<Timestamp>,
    trimmed: Timestamp,
}

/// Switches, measures and trims change logs.
pub struct ChangeLogs {
    cluster: Arc<Cluster>,
    client: Arc<ShardClient>,
    /// Whether logs are being switched.
    switching: Running<()>,
    disk_bytes: AtomicU64,
    measured: Mutex<BTreeMap<ShardId, Measured>>,
}

impl ChangeLogs {
    pub fn new(cluster: &Arc<Cluster>, client: &Arc<ShardClient>) -> ChangeLogs {
        ChangeLogs {
            cluster: Arc::clone(cluster),
            client: Arc::clone(client),
            switching: Running::default(),
            disk_bytes: AtomicU64::new(0),
            measured: Mutex::default(),
        }
    }

    /// Brings the logs of collections to what their options and the settings say, in the background.
    pub(crate) fn switch_logs(self: &Arc<Self>, catalog: &Catalog, records: &[&Arc<CollectionRecord>]) {
        let active =
            records.iter().filter(|record| record.state == CollectionState::Active && !record.is_archive());
        let switching = active.filter(|record| catalog.logging().is_switching(record));
        let collections: Vec<CollectionId> = switching.map(|record| record.id).collect();
        let Some(guard) = (!collections.is_empty()).then(|| self.switching.begin(vec![()])).flatten() else {
            return;
        };
        let logs = Arc::clone(self);
        self.cluster.spawner.spawn(Box::pin(async move {
            let (_guard, logs) = (guard, &logs);
            let switch = |collection| async move {
                if let Err(error) = logs.switch_log(&OperationContext::default(), collection).await {
                    // The next reconciliation tries again.
                    tracing::debug!(%error, %collection, "a change log is not switched yet");
                }
            };
            futures::stream::iter(collections).for_each_concurrent(AT_A_TIME, switch).await;
        }));
    }

    /// Does that for one collection. On return, its shards have adopted it.
    pub(crate) async fn switch_log(&self, cx: &OperationContext, collection: CollectionId) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        if !catalog.collection(collection).is_some_and(|record| catalog.logging().is_switching(record)) {
            return Ok(());
        }
        self.cluster.catalog.change(Command::SwitchLog { collection }).await?;
        let Some(record) = self.cluster.catalog.now().await?.collection(collection).cloned() else {
            return Ok(());
        };
        await_shards(&self.client, cx, &record).await?;
        self.cluster
            .catalog
            .change(Command::LogStarted { collection, switch: record.log.switch })
            .await
            .map(drop)
    }

    /// Says how large this node's disk is.
    pub fn set_disk_size(&self, bytes: u64) {
        self.disk_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The logs of this node as of its last round, without streams.
    pub fn log_metrics(&self) -> ChangeMetrics {
        let (catalog, replicas) = (self.cluster.catalog.copy(), self.measured.lock());
        let now_ms = self.cluster.clock.state().events_ms;
        let retained =
            Timestamp::from_millis(held_after_ms(&catalog, now_ms).min(now_ms - retention_ms(&catalog)));
        let begun = catalog.log_head().filter(|_| catalog.logging().is_on());
        let trimmed = begun.map_or_else(|| self.cluster.clock.now(), |head| head.trimmed.max(retained));
        ChangeMetrics {
            is_enabled: catalog.logging().is_on(),
            log_bytes: replicas.values().map(|logs| logs.bytes).sum::<u64>()
                + catalog.log_head().map_or(0, |head| head.bytes),
            log_bytes_max: self.node_bytes_max(&catalog),
            oldest_usable: replicas.values().map(|logs| logs.trimmed).fold(trimmed, Timestamp::max),
            backups: BackupStatus::all(&catalog, &self.cluster.clock),
            ..ChangeMetrics::default()
        }
    }

    /// Trims logs in rounds, for ever.
    pub(crate) async fn keep_logs_trimmed(self: &Arc<Self>) {
        let (clock, mut events, mut holds) = (&self.cluster.clock, AgeProof::default(), AgeProof::default());
        let mut failed_indexes = FailedIndexes::default();
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let (catalog, now_ms) = (self.cluster.catalog.copy(), clock.state().events_ms);
            let (reading, retention_ms) = ((clock.monotonic(), clock.now().millis()), retention_ms(&catalog));
            let aged_ms = events.older_than(retention_ms, reading).max(now_ms - retention_ms);
            let held_ms = held_after_ms(
                &catalog,
                now_ms.max(holds.older_than(Hold::LIFETIME_MS, reading) + Hold::LIFETIME_MS),
            );
            if !catalog.cluster().is_read_only {
                let undos = Vec::from_iter(catalog.undos().running(now_ms));
                let undone_ms = undos.iter().map(|undo| undo.since.millis() - 1).fold(i64::MAX, i64::min);
                self.trim_logs(&catalog, aged_ms.min(held_ms).min(undone_ms), &undos).await;
                let release = kept_drops::release(&self.cluster, &catalog, Timestamp::from_millis(aged_ms));
                let _ = tokio::time::timeout(TRIM_TIME_MAX, release).await;
                let _ = tokio::time::timeout(
                    TRIM_TIME_MAX,
                    failed_indexes.drop_abandoned(&self.cluster, &catalog),
                )
                .await;
            }
        }
    }

    async fn trim_logs(self: &Arc<Self>, catalog: &Catalog, until_ms: i64, undos: &[RunningUndo]) {
        let until = Timestamp::from_millis(until_ms);
        let overdue = Timestamp::from_millis(until_ms - (retention_ms(catalog) / 8).min(OVERDUE_MS_MAX));
        let replicas = self.measure_logs().await;
        // An outdated archive does not grow, and must not take the room of its own copy.
        let is_copied = |replica: &ShardHandle| {
            catalog
                .placement(replica.shard())
                .is_some_and(|(record, _)| catalog.confinement().is_outdated_archive(record))
        };
        let sizes = |is_vacated: bool| {
            let own = replicas
                .iter()
                .filter(|(replica, _)| replica.state().is_vacated == is_vacated && !is_copied(replica));
            Vec::from_iter(own.map(|(_, logs)| logs.bytes))
        };
        let (share, vacated_share) = shares_of(sizes(false), sizes(true), self.node_bytes_max(catalog));
        let shard_bytes_max = bytes_of(catalog, CHANGE_LOG_SHARD_MIB);
        let exceeding = |(replica, logs): &(ShardHandle, Measured)| {
            let (record, placement) = catalog.placement(replica.shard())?;
            let is_led = self.cluster.replicas.is_leader(replica);
            let share = if replica.state().is_vacated { vacated_share } else { share };
            let share = if is_copied(replica) { self.node_bytes_max(catalog) } else { share };
            let bytes_max = if is_led && !record.is_archive() { share.min(shard_bytes_max) } else { share };
            let is_due =
                logs.bytes > bytes_max || is_led && logs.oldest.is_some_and(|oldest| oldest <= overdue);
            let has_room = logs.bytes <= bytes_max.saturating_mul(UNDO_FACTOR)
                && self.cluster.host.disk().allows(Purpose::Background);
            let holding =
                undos.iter().filter(|undo| has_room && (record.is_archive() || undo.concerns(record.id)));
            let held = holding.map(|undo| undo.since).min();
            // With a margin, so that the next write does not exceed the limit again.
            let bytes_max = if logs.bytes > bytes_max { bytes_max - bytes_max / 16 } else { u64::MAX };
            is_due.then(|| {
                (
                    ShardRef::of_placement(record, placement),
                    TrimLimits { held, ..TrimLimits::new(until, bytes_max) },
                )
            })
        };
        let exceeding: Vec<_> = replicas.iter().filter_map(exceeding).collect();
        futures::stream::iter(exceeding)
            .for_each_concurrent(AT_A_TIME, |(shard_ref, limits)| self.trim_shard(shard_ref, limits))
            .await;
        let replica = self.cluster.catalog.replica();
        if self.cluster.replicas.is_leader(&replica) && catalog.logging().must_trim(overdue) {
            // The next round tries again.
            let _ =
                tokio::time::timeout(TRIM_TIME_MAX, replica.write_internal(Command::TrimLog { until })).await;
        }
    }

    async fn trim_shard(self: &Arc<Self>, shard_ref: ShardRef, limits: TrimLimits) {
        let (client, shard) = (Arc::clone(&self.client), shard_ref.shard);
        let deadline = Some(self.cluster.clock.monotonic() + TRIM_TIME_MAX);
        let trim = |offload| async move {
            let cx = OperationContext { deadline, offload, ..OperationContext::default() };
            client.attempt(&cx, &shard_ref, Operation::TrimLogs(limits)).await
        };
        let trim = offload::run(|task| self.cluster.spawner.spawn_query(task), base::Interrupt::new(), trim);
        if let Ok(Some(Err(error))) = tokio::time::timeout(2 * TRIM_TIME_MAX, trim).await {
            // The next round tries again.
            tracing::debug!(%error, %shard, "a change log is not trimmed yet");
        }
    }

    /// The logs of all replicas. Reads the heads of those that have applied entries since the last round.
    async fn measure_logs(&self) -> Vec<(ShardHandle, Measured)> {
        let mut all = Vec::new();
        for replica in self.cluster.host.shards() {
            let at = (replica.replica(), replica.applied_index());
            let known = self.measured.lock().get(&replica.shard()).copied().filter(|known| known.at == at);
            let measured = match known {
                Some(known) => Some(known),
                None => self.measure(&replica, at).await.ok(),
            };
            all.extend(measured.map(|measured| (replica, measured)));
        }
        *self.measured.lock() = all.iter().map(|(replica, logs)| (replica.shard(), *logs)).collect();
        all
    }

    async fn measure(&self, replica: &ShardHandle, at: (ReplicaId, LogIndex)) -> Result<Measured> {
        let (view, _) = replica.read_behind().await?;
        let heads =
            self.cluster.replicas.step(replica.shard(), change_log::heads(&view).map_err(Failure::from))?;
        let kept = heads.iter().filter(|(log, head)| head.bytes > 0 || *log != change_log::LogId::Own);
        Ok(Measured {
            at,
            bytes: heads.iter().map(|(_, head)| head.bytes).sum(),
            oldest: kept.map(|(_, head)| head.oldest).min(),
            trimmed: heads.iter().filter_map(|(_, head)| Some(head.trimmed?.time)).max().unwrap_or_default(),
        })
    }

    fn node_bytes_max(&self, catalog: &Catalog) -> u64 {
        match bytes_of(catalog, CHANGE_LOG_NODE_MIB) {
            0 => default_node_bytes(
                self.disk_bytes.load(Ordering::Relaxed),
                self.cluster.host.disk().reserve_bytes(),
            ),
            bytes => bytes,
        }
    }
}

/// The time after which backups need the records.
fn held_after_ms(catalog: &Catalog, now_ms: i64) -> i64 {
    catalog.holds().held_since(now_ms).map_or(i64::MAX, |held| held.millis() - 1)
}

/// The limit of a node's logs. On a small disk, they get a quarter of what clients may fill, because no delete frees them.
fn default_node_bytes(disk_bytes: u64, reserve_bytes: u64) -> u64 {
    let usual = (disk_bytes / DISK_PART).clamp(*NODE_BYTES.start(), *NODE_BYTES.end());
    disk_bytes
        .checked_sub(reserve_bytes)
        .filter(|usable| *usable > 0)
        .map_or(usual, |usable| usual.min(usable / 4))
}

fn retention_ms(catalog: &Catalog) -> i64 {
    i64::from(catalog.settings().number(CHANGE_LOG_SECONDS)) * 1000
}

fn bytes_of(catalog: &Catalog, mebibytes: Number) -> u64 {
    u64::from(catalog.settings().number(mebibytes).unsigned_abs()) << 20
}

/// The most bytes for each of the logs in use, and for each of a vacated shard. The latter have the oldest events, so together they get
/// only one share, like an archive.
fn shares_of(mut sizes: Vec<u64>, vacated: Vec<u64>, bytes_max: u64) -> (u64, u64) {
    sizes.push(vacated.iter().sum());
    let share = share_of(sizes, bytes_max);
    (share, share_of(vacated, share))
}

/// The most bytes that each log may keep, so that all have at most `bytes_max` together. Small ones keep everything.
fn share_of(mut sizes: Vec<u64>, bytes_max: u64) -> u64 {
    sizes.sort_unstable();
    let mut left = bytes_max;
    for (size, sharing) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
        if *size > left / sharing {
            return left / sharing;
        }
        left -= size;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_leave_most_of_a_small_disk_to_documents() {
        let limit_mib = |disk_gib: u64| default_node_bytes(disk_gib << 30, 1 << 30) >> 20;
        assert_eq!([0, 2, 10, 100].map(limit_mib), [1024, 256, 1024, 5120]);
    }

    #[test]
    fn the_largest_logs_share_what_the_small_ones_leave() {
        assert_eq!(share_of(vec![10, 30, 60], 100), u64::MAX);
        assert_eq!(share_of(vec![10, 30, 61], 100), 60);
        assert_eq!(share_of(vec![500, 10, 300], 100), 45);
        assert_eq!(shares_of(vec![10, 10], vec![60, 60], 100), (80, 40));
        assert_eq!(shares_of(vec![90], vec![60, 60], 100), (50, 25));
    }
}
