//! Keeps the catalog closed a little into the future, so that work within one region needs no round to its voters in others
//! (`docs/decisions/090-placement-policies.md`). Counters need it too, because no lock keeps a name until their commit (`docs/decisions/159-counters.md`).
//!
//! The voters promise a time that is still ahead. The rare change of the catalog pays, by advancing the clocks to it. Always holds: no
//! entry up to the closed time is missing in this node's copy. That depends on no wall clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::{LogIndex, MonoTime, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::cutoff::Cutoffs;
use super::far_nodes::MARGIN;
use crate::OperationContext;

/// How far ahead the catalog is closed, and how often.
const AHEAD: Duration = Duration::from_millis(1_200);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(300);
/// How far ahead it is closed for a commit with counters, in addition to four round trips and up to [`AHEAD`]. Half of that must be left.
const COMMIT_AHEAD: Duration = Duration::from_millis(400);
/// For how many intervals it stays closed after its last use.
const RENEWALS: u32 = 200;
/// How much of the clock's lead over the wall clock is added, beyond the least lead so far, which comes from another node's wall clock.
/// The rest may come from a kept promise: without a limit, changes of the catalog would let the clocks run away.
const LEAD_MS_MAX: i64 = 1_000;
/// So long after a change of the catalog, the wall clock has passed a kept promise. A lead that is left comes from another wall clock.
const LEAD_SETTLED: Duration = Duration::from_secs(3);

/// The future time until which the catalog is known to be closed.
#[derive(Default)]
pub struct ClosedAhead {
    until: AtomicU64,
    wanted: Notify,
    least_lead: Mutex<Option<LeastLead>>,
    /// Commits that arrive during a renewal wait for it.
    renewing: tokio::sync::Mutex<()>,
}

/// The least lead of the clock over the wall clock, and since when the catalog has had its last entry.
#[derive(Clone, Copy)]
struct LeastLead {
    ms: i64,
    applied: LogIndex,
    since: MonoTime,
}

impl ClosedAhead {
    /// Whether this node's copy of the catalog is complete up to a time. Keeps it closed from now on, if that pays.
    pub fn covers(&self, time: Timestamp) -> bool {
        self.wanted.notify_one();
        time.to_u64() <= self.until.load(Ordering::SeqCst)
    }

    /// Closes the catalog ahead while operations ask for it. Does not end.
    pub async fn keep(&self, cutoffs: &Cutoffs) {
        let mut renewals = 0;
        loop {
            if renewals == 0 {
                self.wanted.notified().await;
                renewals = RENEWALS;
            }
            let pause = tokio::time::sleep(RENEWAL_INTERVAL);
            renewals = if pays(cutoffs) { renewals - 1 } else { 0 };
            let time = self.time_in(cutoffs, AHEAD);
            if renewals > 0 {
                // After a failure, operations close the catalog themselves.
                let _ = tokio::time::timeout(AHEAD, self.renew(cutoffs, time)).await;
            }
            pause.await;
            if renewals > 0 && futures::FutureExt::now_or_never(self.wanted.notified()).is_some() {
                renewals = RENEWALS;
            }
        }
    }

    /// The time up to which this node's copy of the catalog is complete. It lies beyond a commit that begins now, unless the voters do not answer.
    pub async fn for_commit(&self, cutoffs: &Cutoffs) -> Timestamp {
        let ahead = AHEAD.min(COMMIT_AHEAD + 4 * cutoffs.peers.longest_round_trip());
        let needed = self.time_in(cutoffs, ahead / 2);
        let renew = async {
            let _renewing = self.renewing.lock().await;
            if !self.covers(needed) {
                self.renew(cutoffs, self.time_in(cutoffs, ahead)).await;
            }
        };
        if !self.covers(needed) && !cutoffs.catalog.is_cut_off() {
            let _ = tokio::time::timeout(ahead / 2, renew).await;
        }
        Timestamp::from_u64(self.until.load(Ordering::SeqCst))
    }

    /// The reading that the clock will have after a while.
    fn time_in(&self, cutoffs: &Cutoffs, ahead: Duration) -> Timestamp {
        let (lead_ms, now) = (cutoffs.clock.lead_ms().max(0), cutoffs.clock.monotonic());
        let (applied, mut least) = (cutoffs.catalog.replica().applied_index(), self.least_lead.lock());
        let least = least.get_or_insert(LeastLead { ms: lead_ms, applied, since: now });
        if least.applied != applied {
            (least.applied, least.since) = (applied, now);
        }
        least.ms = if now.since(least.since) >= LEAD_SETTLED { lead_ms } else { least.ms.min(lead_ms) };
        cutoffs.clock.ahead_by(lead_ms.min(least.ms + LEAD_MS_MAX) + ahead.as_millis() as i64)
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
