//! TTL: deletes the documents that have expired, in the background, and collections that an interrupted `$out` has left.
//!
//! Each node does this for the shards that it leads, so a new primary continues where the last one ended. A round visits
//! all TTL indexes of these shards in turns, with a batch at each, until nothing is left or the time for a round is over.
//! Always holds: the deletes are replicated writes, at a limited rate while clients are served, and the time by which
//! documents expire never jumps ahead (`expiry_clock`). What a round could not do is reported to the cluster's health.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use catalog::Catalog;
use catalog::settings::{TTL_MONITOR_ENABLED, TTL_MONITOR_SLEEP_SECS};
use cluster::Cluster;
use cluster::resolve::{ShardRef, mapped_shards};
use query::series::Span;
use replica::pace::Kind;
use shard::ShardService;
use shard::writes::expire::ExpiryRule;

use crate::definition::Definitions;
use crate::expiry_failures::ExpiryFailures;

/// How often the settings are read, and whether a round is due.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The first round begins at a random time within this interval, so that nodes that start together do not delete at the
/// same times.
const FIRST_ROUND_MS_MAX: u64 = 60_000;
/// How long a round may take. What is left then waits for the next one.
const ROUND_MAX: Duration = Duration::from_secs(60);

/// `serverStatus.metrics.ttl`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryMetrics {
    /// The number of documents that this node has deleted because they had expired.
    pub deleted_documents: u64,
    /// The number of rounds.
    pub passes: u64,
}

/// A rule to apply, in a shard that this node leads.
struct ShardRule {
    shard_ref: ShardRef,
    rule: ExpiryRule,
    expire_after_ms: i64,
    /// In a time series: the places that the round has not searched.
    rest: Span,
}

/// Deletes the expired documents of the shards that this node leads.
pub struct Expiry {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    definitions: Arc<Definitions>,

    failures: Arc<ExpiryFailures>,
    /// What the rounds have done since the process started.
    deleted: AtomicU64,
    passes: AtomicU64,
}

impl Expiry {
    pub fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        definitions: &Arc<Definitions>,
        failures: &Arc<ExpiryFailures>,
    ) -> Expiry {
        Expiry {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            definitions: Arc::clone(definitions),

            failures: Arc::clone(failures),
            deleted: AtomicU64::new(0),
            passes: AtomicU64::new(0),
        }
    }

    /// Does not end.
    pub(crate) async fn keep_documents_expired(&self) {
        let mut waited = Duration::ZERO;
        let mut pause_max = Duration::from_millis(self.cluster.entropy.below(FIRST_ROUND_MS_MAX));
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            waited += LOOK_INTERVAL;
            let catalog = self.cluster.catalog.copy();
            let seconds = catalog.settings().number(TTL_MONITOR_SLEEP_SECS);
            let pause = Duration::from_secs(u64::try_from(seconds).unwrap_or(1)).min(pause_max);
            if waited < pause {
                continue;
            }
            self.definitions.drop_abandoned_outputs(&catalog).await;
            if catalog.settings().flag(TTL_MONITOR_ENABLED) {
                self.expire_once(&catalog).await;
            }
            (waited, pause_max) = (Duration::ZERO, Duration::MAX);
        }
    }

    /// The metrics of this node.
    pub fn metrics(&self) -> ExpiryMetrics {
        ExpiryMetrics {
            deleted_documents: self.deleted.load(Ordering::Relaxed),
            passes: self.passes.load(Ordering::Relaxed),
        }
    }

    /// One round.
    async fn expire_once(&self, catalog: &Catalog) {
        let begun = self.cluster.clock.monotonic();

        let mut targets = self.targets(catalog);
        self.failures.retain(&targets.iter().map(|target| (target.shard_ref.shard, target.rule)).collect());
        let task = self.cluster.host.scheduler().begin(Kind::Expiry, None);
        while let Some(target) = targets.pop_front() {
            if self.cluster.clock.monotonic().since(begun) >= ROUND_MAX
                || !self.cluster.catalog.copy().settings().flag(TTL_MONITOR_ENABLED)
            {
                break;
            }
            let until_ms = self.cluster.clock.state().expiry_ms().saturating_sub(target.expire_after_ms);
            let times = (until_ms, target.expire_after_ms);
            let expire =
                self.shards.writer.expire_here(&target.shard_ref, target.rule, times, target.rest.clone());
            let outcome = task.wait_for(expire).await;
            self.failures.note(&target.shard_ref, target.rule, outcome.as_ref().err());
            let Ok(batch) = outcome else { continue };
            self.deleted.fetch_add(batch.deleted, Ordering::Relaxed);
            if let Some(rest) = batch.rest {
                targets.push_back(ShardRule { rest, ..target });
                task.pace(0).await;
            }
        }
        self.passes.fetch_add(1, Ordering::Relaxed);
    }

    /// What has expiring documents in the shards that this node leads: their TTL indexes, and the collections with
    /// `expireAfterSeconds`.
    fn targets(&self, catalog: &Catalog) -> VecDeque<ShardRule> {
        let mut targets = VecDeque::new();
        for record in catalog.active() {
            for (rule, seconds) in ExpiryRule::all_of(record) {
                let led = mapped_shards(record)
                    .into_iter()
                    .filter(|shard_ref| self.cluster.replicas.leads(shard_ref));
                let expire_after_ms = seconds.saturating_mul(1_000);
                targets.extend(led.map(|shard_ref| ShardRule {
                    shard_ref,
                    rule,
                    expire_after_ms,
                    rest: Span::ALL,
                }));
            }
        }
        targets
    }
}
