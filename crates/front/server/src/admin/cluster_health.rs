//! The metrics of the cluster's health: the figures of `psdbHealth`, which a scrape renews when they are old.
//!
//! Invariants: a node that nobody scrapes surveys nothing. However often it is scraped, it runs one survey at a time, with a pause that
//! grows with the cluster. A scrape waits only briefly for a survey, and otherwise gets the earlier figures with their age.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::{Bson, Document};
use router::{ExecutionBackend, MonitoringBackend, OperationContext, Router, offload};
use tokio::sync::{Notify, watch};

use super::exposition::Exposition;

/// How long a scrape waits for a survey.
const SCRAPE_WAIT_MAX: Duration = Duration::from_secs(2);
/// All nodes are scraped, so each pauses longer than one client is advised to: once more for every so many nodes.
const NODES_PER_PAUSE: usize = 3;
/// That extension ends here, so that alerts are not late.
const EXTENDED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The metric of each field of `counts`, and its description.
const COUNTS: [(&str, &str, &str); 9] = [
    ("psdb_cluster_shards_unavailable", "unavailableShards", "Shards that have no primary or no majority."),
    (
        "psdb_cluster_shards_without_space",
        "shardsWithoutSpace",
        "Shards that refuse writes because disks are full.",
    ),
    (
        "psdb_cluster_copies_missing",
        "missingCopies",
        "Copies of shards that are down, behind, or not made yet.",
    ),
    (
        "psdb_cluster_groups_lacking_voters",
        "groupsLackingVoters",
        "Raft groups with fewer voters than the replication factor and the nodes allow.",
    ),
    (
        "psdb_cluster_witnesses_missing",
        "missingWitnesses",
        "Witnesses of shards that are down, behind, or not made yet.",
    ),
    (
        "psdb_cluster_witness_logs_full",
        "fullWitnessLogs",
        "Nodes whose witnesses have no room for more log, so that writes are refused.",
    ),
    ("psdb_cluster_nodes_silent", "silentNodes", "Nodes that do not answer this node."),
    ("psdb_cluster_nodes_full", "fullNodes", "Nodes whose disks have no room for writes."),
    ("psdb_cluster_links_broken", "brokenLinks", "Pairs of running nodes without a direct connection."),
];

/// The same for the fields of `outlook`.
const OUTLOOK: [(&str, &str, &str); 5] = [
    ("psdb_cluster_busy_ratio", "busy", "The part of their CPU time that the nodes use, from 0 to 1."),
    ("psdb_cluster_full_ratio", "full", "The part of the usable disk space that replicas fill, from 0 to 1."),
    (
        "psdb_cluster_balanced",
        "isBalanced",
        "1 while nothing is being copied and the balancer plans no change, else 0.",
    ),
    (
        "psdb_cluster_balance_remaining_bytes",
        "bytesLeft",
        "An estimate of the documents that the remaining moves and the running reshards copy.",
    ),
    (
        "psdb_cluster_balance_remaining_seconds",
        "secondsLeft",
        "An estimate of the time until the cluster is balanced; NaN without copies of a known speed.",
    ),
];

/// The latest survey of the cluster, and the request for the next.
#[derive(Default)]
pub(crate) struct ClusterHealth {
    latest: watch::Sender<Option<Arc<HealthSample>>>,
    wanted: Notify,
}

struct HealthSample {
    /// The reply to `psdbHealth`. Empty if it has failed.
    health: Document,
    taken: Instant,
}

impl ClusterHealth {
    /// Surveys the cluster when scrapes ask for it, until the task is dropped.
    pub(crate) async fn keep(self: Arc<Self>, router: Arc<Router>) {
        loop {
            self.wanted.notified().await;
            if self.is_fresh() {
                continue;
            }
            let asked = router.clone();
            let survey = |offload| async move {
                asked.health(&OperationContext { offload, ..OperationContext::default() }, false).await
            };
            let health = offload::run(|task| router.spawn_query(task), base::Interrupt::new(), survey).await;
            let health = health.and_then(Result::ok).unwrap_or_default();
            self.latest.send_replace(Some(Arc::new(HealthSample { health, taken: Instant::now() })));
        }
    }

    /// Asks for a survey if the latest one is old, and waits briefly for it.
    pub(super) async fn refresh(&self) {
        let mut renewed = self.latest.subscribe();
        if !self.is_fresh() {
            self.wanted.notify_one();
            // A late survey serves the next scrape.
            let _ = tokio::time::timeout(SCRAPE_WAIT_MAX, renewed.changed()).await;
        }
    }

    fn is_fresh(&self) -> bool {
        self.latest.borrow().as_ref().is_some_and(|latest| latest.taken.elapsed() < pause(&latest.health))
    }

    /// Adds the gauges. A figure that is not known is NaN, for which no comparison of an alert holds.
    pub(super) fn expose(&self, out: &mut Exposition) {
        let latest = self.latest.borrow().clone();
        let health = latest.as_ref().map(|latest| &latest.health);
        let part = |name: &str| health?.get_document(name).ok();
        let mut gauge = |name, help, value: Option<f64>| out.gauge(name, help, value.unwrap_or(f64::NAN));
        for (figures, metrics) in [(part("counts"), COUNTS.as_slice()), (part("outlook"), OUTLOOK.as_slice())]
        {
            for &(name, field, help) in metrics {
                gauge(name, help, figures.and_then(|figures| figure(figures.get(field)?)));
            }
        }
        gauge(
            "psdb_cluster_more_nodes_help",
            "1 while more nodes would help, because the nodes are busy or their disks are full, else 0.",
            part("outlook")
                .and_then(|outlook| outlook.get_str("moreNodes").ok())
                .map(|verdict| f64::from(matches!(verdict, "forCpu" | "forSpace"))),
        );
        gauge(
            "psdb_cluster_health_level",
            "The level of psdb status: 0 for ok, 1 for warning, 2 for critical.",
            health.and_then(level),
        );
        gauge(
            "psdb_cluster_catalog_has_majority",
            "1 while a majority of the catalog's voters is up, else 0.",
            health.and_then(|health| health.get_bool("hasMajority").ok()).map(f64::from),
        );
        gauge(
            "psdb_cluster_health_age_seconds",
            "Time since this node last surveyed the health of the cluster.",
            latest.as_ref().map(|latest| latest.taken.elapsed().as_secs_f64()),
        );

        let survived = |domain: &str| match domain {
            "node" => part("survives")?.get_i32("nodes").ok().map(f64::from),
            _ => Some(
                part("survives")?
                    .get_document(domain)
                    .and_then(|of| of.get_bool("survives"))
                    .map_or(0.0, f64::from),
            ),
        };
        out.gauges(
            "psdb_cluster_losses_survived",
            "How many nodes the cluster could lose now, and whether it could lose any one zone or region (1 or 0).",
            "domain",
            ["node", "zone", "region"].map(|domain| (domain, survived(domain).unwrap_or(f64::NAN))),
        );
    }
}

fn figure(value: &Bson) -> Option<f64> {
    match *value {
        Bson::Boolean(holds) => Some(f64::from(holds)),
        Bson::Int64(count) => Some(count as f64),
        _ => value.as_f64(),
    }
}

fn level(health: &Document) -> Option<f64> {
    Some(match health.get_str("level").ok()? {
        "ok" => 0.0,
        "warning" => 1.0,
        _ => 2.0,
    })
}

/// The least time between the survey that gave this reply and the next.
fn pause(health: &Document) -> Duration {
    let advised = Duration::from_millis(health.get_i64("refreshMs").map_or(0, i64::unsigned_abs));
    let nodes = health.get_array("nodes").map_or(0, Vec::len);
    advised.mul_f64((nodes / NODES_PER_PAUSE) as f64).min(EXTENDED_PAUSE_MAX).max(advised)
}
