//! Packs the time series of the shards that this node leads, and converts those that an earlier release has stored (`query::series`).
//!
//! It works on the query threads, one shard at a time. Always holds: what it remembers only saves work. The shard has all progress
//! and checks each command, so any leader can continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, LogIndex, MonoTime, Result, ShardId, Timestamp};
use bytes::Bytes;
use catalog::{Catalog, CollectionRecord};
use cluster::{Cluster, ShardHandle};
use query::evaluate::{SeriesCommand, ShardCommand};
use query::execute::collection_count;
use query::series::{BucketSize, Packer, source_index};
use replica::pace::Kind;
use shard::ShardService;
use storage::Purpose;

/// The pause between two rounds. A shard without an entry in it is quiet.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the measurements of a busy shard may wait for more of their source.
const PATIENCE_MS: i64 = 60_000;
/// A pass reads the pairs again that the last one has left. Unless as many are new, it waits so long for each.
const PAUSE_PER_PAIR: Duration = Duration::from_micros(20);
/// How often the index entries of sources that are gone are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The documents that one entry converts, and the entries after which other shards have their turn.
const CONVERTED_MAX: usize = 1_000;
const CONVERSIONS_MAX: usize = 100;

/// What is known of a shard.
#[derive(Default)]
struct Seen {
    /// Its applied index at the end of the last round.
    applied: Option<LogIndex>,
    /// That before the last pass which has let nothing wait.
    settled: Option<LogIndex>,
    /// When another pass is worth it, and the number of measurements at which it is worth it before.
    due: Option<(MonoTime, u64)>,
    swept: Option<MonoTime>,
}

struct Packing {
    cluster: Arc<Cluster>,
    service: Arc<ShardService>,
    shards: BTreeMap<ShardId, Seen>,
}

/// Runs until it is dropped, or the node stops.
pub(crate) async fn keep_packed(cluster: &Arc<Cluster>, service: &Arc<ShardService>) {
    let mut packing =
        Packing { cluster: Arc::clone(cluster), service: Arc::clone(service), shards: BTreeMap::new() };
    let (mut known, mut series, mut is_converting) = (None::<Arc<Catalog>>, Vec::new(), false);
    loop {
        if !std::mem::take(&mut is_converting) {
            tokio::time::sleep(INTERVAL).await;
        }
        let catalog = cluster.catalog.copy();
        if !known.replace(Arc::clone(&catalog)).is_some_and(|known| Arc::ptr_eq(&known, &catalog)) {
            series =
                catalog.active().filter(|record| record.options.time_series.is_some()).cloned().collect();
        }
        if series.is_empty() {
            continue;
        }
        let series = series.clone();
        let round = cluster.threads.run(async move { (packing.round(&series).await, packing) });
        let Ok(outcome) = round.await else { return };
        (is_converting, packing) = outcome;
    }
}

impl Packing {
    /// Returns whether a conversion has made progress.
    async fn round(&mut self, series: &[Arc<CollectionRecord>]) -> bool {
        let (mut before, mut is_converting) = (std::mem::take(&mut self.shards), false);
        for record in series {
            let targets = record.reshard.iter().flat_map(|reshard| &reshard.targets);
            for placement in record.shard_map.shards.iter().chain(targets) {
                let shard = self.cluster.host.shard(placement.shard);
                let Some(shard) = shard.filter(|shard| self.cluster.replicas.is_leader(shard)) else {
                    continue;
                };
                let mut seen = before.remove(&placement.shard).unwrap_or_default();
                match self.visit(record, &shard, &mut seen).await {
                    Ok(has_converted) => is_converting |= has_converted,
                    // The next round or the next leader tries again.
                    Err(error) => tracing::debug!(%error, "the packing of a time series was interrupted"),
                }
                self.shards.insert(placement.shard, Seen { applied: Some(shard.applied_index()), ..seen });
            }
        }
        is_converting
    }

    async fn visit(&self, record: &CollectionRecord, shard: &ShardHandle, seen: &mut Seen) -> Result<bool> {
        // A reshard from before the version has risen copies plain documents.
        let converts = !shard.state().has_buckets() && record.reshards_to_buckets() != Some(false);
        if converts {
            self.convert(record, shard).await?;
        }
        let (applied, now) = (Some(shard.applied_index()), self.cluster.clock.monotonic());
        if seen.settled == applied || self.service.writer.is_unpacking(shard.shard()) {
            return Ok(converts);
        }
        let count = collection_count(shard.read_behind().await?.0.as_ref());
        let documents = self.cluster.replicas.step(shard.shard(), count)?.documents;
        if seen.due.is_some_and(|(time, enough)| now < time && documents < enough) {
            return Ok(converts);
        }
        let is_quiet = seen.applied == applied;
        let time = self.cluster.clock.now();
        let overdue = if is_quiet { time } else { Timestamp::from_millis(time.millis() - PATIENCE_MS) };
        let left = self.pack(record, shard, overdue).await?;
        seen.due = Some((now + PAUSE_PER_PAIR * left, documents + u64::from(left)));
        seen.settled = applied.filter(|_| is_quiet);
        if now.since(*seen.swept.get_or_insert(now)) >= SWEEP_INTERVAL {
            seen.swept = Some(now);
            sweep(shard).await?;
        }
        Ok(converts)
    }

    async fn convert(&self, record: &CollectionRecord, shard: &ShardHandle) -> Result<()> {
        let task = self.cluster.host.scheduler().begin(Kind::Conversion, Some(shard.shard()));
        for _ in 0..CONVERSIONS_MAX {
            shard.check_space(|| Purpose::Background)?;
            task.wait_for(send(shard, SeriesCommand::Convert(CONVERTED_MAX))).await?;
            if shard.read_internal().await?.1.has_buckets() {
                tracing::info!(namespace = %record.namespace, shard = %shard.shard(), "a time series was converted to buckets");
                break;
            }
            task.pace(0).await;
        }
        Ok(())
    }

    /// One pass. Returns the number of pairs that it has left loose.
    async fn pack(&self, record: &CollectionRecord, shard: &ShardHandle, overdue: Timestamp) -> Result<u32> {
        let Some(mut packer) = Packer::new(&record.options, BucketSize::DEFAULT, overdue) else {
            return Ok(0);
        };
        while !packer.is_done() {
            let before = packer.clone();
            // Unlike a current view, this one wakes no idle group.
            let repack = packer.step(shard.read_behind().await?.0.as_ref());
            if let Some(repack) = repack.map_err(|fault| shard.report(fault))? {
                shard.check_space(|| Purpose::Delete)?;
                match send(shard, SeriesCommand::Repack(repack)).await {
                    Err(error) if error.code == Code::WRITE_CONFLICT => packer = before,
                    sent => sent?,
                }
                // The next view must have the new buckets.
                shard.read_internal().await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(u32::try_from(packer.left()).unwrap_or(u32::MAX))
    }
}

/// Removes the index entries of sources that are gone.
async fn sweep(shard: &ShardHandle) -> Result<()> {
    let mut next = Some(Bytes::new());
    while let Some(start) = next {
        let found = source_index::obsolete(&shard.read_behind().await?.0, start);
        let (entries, rest) = found.map_err(|fault| shard.report(fault))?;
        if !entries.is_empty() {
            send(shard, SeriesCommand::ForgetSources(entries)).await?;
        }
        next = rest;
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn send(shard: &ShardHandle, command: SeriesCommand) -> Result<()> {
    shard.write_internal(ShardCommand::Series(Box::new(command))).await.map(drop)
}
