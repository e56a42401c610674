//! The tasks that run for as long as a node serves.
//!
//! Invariant: [`super::Server::stop`] aborts them, so each of them may end at any `await`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::versions::{ClusterVersion, Feature, SUPPORTED};
use base::{BootId, NodeId};
use catalog::settings::CHANGE_LOG_ENABLED;
use catalog::{NodeFacts, SettingChange};
use router::{ClusterBackend, Host, Router};
use rpc::Network;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use super::foundation::Foundation;
use super::parts::CATALOG_CHECK_INTERVAL;
use crate::certificates::{self, Certificates};
use crate::logging::RecentLog;
use crate::runtime::spawn;
use crate::warnings::Warnings;
use crate::{audit, secret_files, setup, surroundings};

/// Interval for removing idle cursors.
const CURSOR_SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// A node flushes about one set of memtables in this time at most.
const PINNED_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long it takes until a node uses the settings that a client of another node has changed.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval in which the primary of a replica set raises its `electionId`.
const CONFIRMATION_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Delay before the next try to update the node's facts in the catalog.
const UPDATE_FACTS_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Starts the tasks that need nothing of the service for clients.
pub(super) fn start(
    ground: &Foundation,
    router: &Arc<Router>,
    host: &Host,
    network: &Network,
    certificates: Arc<Certificates>,
    recent: &Arc<RecentLog>,
) -> Vec<JoinHandle<()>> {
    let mut tasks = vec![
        spawn(router.clone().keep_reconciled()),
        spawn(router.clone().keep_balanced()),
        spawn(router.clone().keep_expired()),
        spawn(router.clone().keep_scrubbed()),
        spawn(router.clone().keep_indexed()),
        spawn(secret_files::watch(&ground.settings, ground.warnings.clone())),
        spawn(setup::watch_expiries(&ground.settings, certificates.clone())),
        spawn(sweep_cursors(router.clone())),
        spawn(limit_pinned(router.clone())),
        spawn(follow_names(host.clone(), recent.clone())),
        spawn(watch_peers(host.clone(), network.clone())),
        spawn(super::rebuild::dismiss_given_up(host.clone(), network.clone())),
        spawn(super::rebuild::report_lost_writes(ground.directory.clone(), router.clone(), host.clone())),
        spawn(update_facts(router.clone(), ground.facts())),
        spawn(super::protection::report(router.clone(), host.clone(), ground.facts())),
        spawn(certificates.keep(router.clone(), host.clone())),
    ];
    let admission = ground.settings.security.admission.clone();
    tasks
        .extend(admission.map(|files| spawn(certificates::follow_admission(files, ground.security.clone()))));
    tasks.extend(ground.client_tls.clone().map(|tls| spawn(certificates::follow_files(tls))));
    tasks.extend(ground.audit_log.clone().map(|log| spawn(audit::reopen_on_signals(log))));
    tasks.extend(ground.audit_log.clone().map(|log| spawn(audit::watch(log, ground.warnings.clone()))));
    tasks.extend(ground.settings.no_change_log.then(|| spawn(turn_change_log_off(router.clone()))));
    tasks.extend(
        ground
            .settings
            .held_version()
            .map(|held| spawn(warn_of_hold(held, host.clone(), ground.warnings.clone()))),
    );
    if !ground.settings.auth && !ground.settings.is_initialising {
        tasks.push(spawn(surroundings::watch_users(host.clone(), ground.warnings.clone())));
    }
    tasks
}

/// Follows the settings that clients of other nodes change.
pub(super) async fn follow_settings(state: Arc<wire::WireState>) {
    loop {
        state.follow_settings();
        tokio::time::sleep(SETTINGS_INTERVAL).await;
    }
}

/// Raises the `electionId` of a replica set's primary from time to time. A driver may remember a later one of an earlier cluster, whose
/// clock was ahead, and ignores this primary until then. The intervals grow with the term, because drivers log each change.
pub(super) async fn confirm_primary(host: Host, state: Arc<wire::WireState>) {
    // The term, when this node first saw it, and when the next confirmation is due.
    let mut schedule: Option<(base::Term, Instant, Instant)> = None;
    loop {
        tokio::time::sleep(CONFIRMATION_INTERVAL_MIN).await;
        let Some(catalog) = host.catalog().filter(|catalog| catalog.leader() == Some(catalog.replica()))
        else {
            continue;
        };
        let (term, now) = (catalog.term(), Instant::now());
        let (_, since, due) = schedule.filter(|(known, _, _)| *known == term).unwrap_or((term, now, now));
        if now < due || !catalog.state().has(Feature::ElectionTimes) || !state.is_replica_set() {
            continue;
        }
        let time = host.clock().now();
        if catalog.read_internal().await.is_ok() {
            state.confirm_primary(time);
            schedule = Some((term, since, now + (now - since) / 4));
        }
    }
}

/// Sends clients away while this node is cut off, or its disk hangs.
pub(super) async fn follow_impairment(router: Arc<Router>, state: Arc<wire::WireState>) {
    let report: Box<dyn Fn(Option<&'static str>) + Send + Sync> =
        Box::new(move |reason| state.set_impairment(reason));
    router.watch_impairment(&*report).await;
}

async fn sweep_cursors(router: Arc<Router>) {
    loop {
        tokio::time::sleep(CURSOR_SWEEP_INTERVAL).await;
        router.expire_cursors();
    }
}

async fn limit_pinned(router: Arc<Router>) {
    let pinned = Arc::new(tokio::sync::Mutex::new(router.pinned_memory()));
    loop {
        tokio::time::sleep(PINNED_CHECK_INTERVAL).await;
        router.announce_lasting_transactions();
        // A spill may take longer than the interval.
        if let Ok(mut pinned) = pinned.clone().try_lock_owned() {
            let router = router.clone();
            tokio::task::spawn_blocking(move || router.limit_pinned(&mut pinned));
        }
    }
}

/// Updates the names of the nodes in the log whenever the catalog changes.
async fn follow_names(host: Host, log: Arc<RecentLog>) {
    loop {
        let Some(catalog) = host.catalog() else { return };
        let applied = catalog.applied_index();
        log.name_nodes(&catalog.state());
        if catalog.is_stopped() {
            // The replica is being replaced from a snapshot, or the node is stopping.
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
            continue;
        }
        catalog.changed(applied, catalog.leader()).await;
    }
}

/// Tells the replicas of this node when another node was lost or restarted. Sleeping groups would not notice it
/// otherwise.
async fn watch_peers(host: Host, network: Network) {
    let mut known: BTreeMap<NodeId, (bool, Option<BootId>)> = BTreeMap::new();
    loop {
        network.news().await;
        host.catalog_state().inspect(|catalog| network.follow_cluster_version(catalog.cluster().version));
        for (node, health) in network.health() {
            let (connected, boot) = known.insert(node, (health.connected, health.boot)).unwrap_or_default();
            let lost = connected && !health.connected;
            if lost || boot.is_some() && boot != health.boot {
                info!(%node, reason = health.reason.as_deref().unwrap_or("it was restarted"), "lost another node");
                host.peer_lost(node);
            }
        }
    }
}

/// Reminds the operator of a hold. The start has checked it against this node's copy of the catalog, which may have been old.
async fn warn_of_hold(held: ClusterVersion, host: Host, warnings: Arc<Warnings>) {
    const SUBJECT: &str = "held version";
    let reminder = format!(
        "it holds the cluster at version {held}, without the features and protections of version {}. To finish the upgrade, which ends \
         the way back, restart it without --hold-cluster-version",
        SUPPORTED.max
    );
    warnings.set(SUBJECT, reminder);
    while host.catalog_state().is_none_or(|catalog| held.raised_to(catalog.cluster().version).is_none()) {
        tokio::time::sleep(SETTINGS_INTERVAL).await;
    }
    warnings.set(SUBJECT, super::earlier_release::no_way_back(held).to_string());
}

/// Updates the facts of this node in the catalog.
async fn update_facts(router: Arc<Router>, facts: NodeFacts) {
    while let Err(error) = router.renew_node(facts.clone()).await {
        tracing::debug!(%error, "cannot update the facts of this node in the catalog yet");
        // A node with a storage fault is refused every time without delay.
        tokio::time::sleep(UPDATE_FACTS_RETRY_DELAY).await;
    }
}

async fn turn_change_log_off(router: Arc<Router>) {
    let off = SettingChange::set(CHANGE_LOG_ENABLED.name, false).expect("a flag can be encoded");
    while let Err(error) = router.change_settings(vec![off.clone()]).await {
        tracing::debug!(%error, "cannot turn the change log off yet");
        tokio::time::sleep(UPDATE_FACTS_RETRY_DELAY).await;
    }
    info!("the change log of the cluster is off, because of --no-change-log");
}
