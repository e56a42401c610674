//! Keeps the catalog closed a little into the future, so that work within one region needs no round to its voters in others
//! (`docs/decisions/090-placement-policies.md`).
//!
//! The voters promise a time that is still ahead. The rare change of the catalog pays, by advancing the clocks to it. Always holds: no
//! entry up to the closed time is missing in this node's copy. That depends on no wall clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::{NodeId, Timestamp};
use tokio::sync::Notify;

use super::cutoff::Cutoffs;
use super::far_nodes::MARGIN;
use crate::OperationContext;

/// How far ahead the catalog is closed, and how often.
const AHEAD: Duration = Duration::from_millis(1_200);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(300);
/// For how many intervals it stays closed after its last use.
const RENEWALS: u32 = 200;
/// How much of the clock's lead over the wall clock is added, beyond the least lead so far, which comes from another node's wall clock.
/// The rest may come from a kept promise: without a limit, changes of the catalog would let the clocks run away.
const LEAD_MS_MAX: i64 = 1_000;

/// The future time until which the catalog is known to be closed.
#[derive(Default)]
pub struct ClosedAhead {
    until: AtomicU64,
    wanted: Notify,
}

impl ClosedAhead {
    /// Whether this node's copy of the catalog is complete up to a time. Keeps it closed from now on, if that pays.
    pub fn covers(&self, time: Timestamp) -> bool {
        self.wanted.notify_one();
        time.to_u64() <= self.until.load(Ordering::SeqCst)
    }

    /// Closes the catalog ahead while operations ask for it. Does not end.
    pub async fn keep(&self, cutoffs: &Cutoffs) {
        let (mut renewals, mut least_lead_ms) = (0, i64::MAX);
        loop {
            if renewals == 0 {
                self.wanted.notified().await;
                renewals = RENEWALS;
            }
            let pause = tokio::time::sleep(RENEWAL_INTERVAL);
            renewals = if pays(cutoffs) { renewals - 1 } else { 0 };
            let lead_ms = cutoffs.clock.lead_ms().max(0);
            least_lead_ms = least_lead_ms.min(lead_ms);
            if renewals > 0 {
                let lead_ms = lead_ms.min(least_lead_ms + LEAD_MS_MAX);
                let time = cutoffs.clock.ahead_by(lead_ms + AHEAD.as_millis() as i64);
                // After a failure, operations close the catalog themselves.
                let _ = tokio::time::timeout(AHEAD, self.renew(cutoffs, time)).await;
            }
            pause.await;
            if renewals > 0 && futures::FutureExt::now_or_never(self.wanted.notified()).is_some() {
                renewals = RENEWALS;
            }
        }
    }

    async fn renew(&self, cutoffs: &Cutoffs, time: Timestamp) -> Option<()> {
        let (replica, cx) = (cutoffs.catalog.replica(), OperationContext::default());
        let index = cutoffs.close_by_positions(&cx, replica.leader_node()?, time, true).await?;
        replica.applied(index).await;
        (replica.applied_index() >= index)
            .then(|| self.until.fetch_max(time.to_u64(), Ordering::SeqCst))
            .map(drop)
    }
}

/// Whether most voters of the catalog are far, while some database has most replicas near this node.
fn pays(cutoffs: &Cutoffs) -> bool {
    let (catalog, voters) = (cutoffs.catalog.copy(), cutoffs.catalog.voters());
    let is_far = |node: &&NodeId| cutoffs.peers.round_trip(**node) > MARGIN;
    let is_local = |policy: catalog::policy::Policy| {
        let is_here = catalog.node(cutoffs.node).is_some_and(|node| policy.is_home(&node.facts));
        is_here && (policy.only.is_some() || policy.majority_site(&catalog).is_some())
    };
    2 * voters.iter().filter(is_far).count() >= voters.len()
        && catalog.policies().all().any(|(_, policy)| is_local(policy))
}
