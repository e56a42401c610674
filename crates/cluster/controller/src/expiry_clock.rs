//! Watches the time by which documents and events expire (`base::clock_filter`).
//!
//! While that time is far behind the wall clock, the node says so, and compares its wall clock with those of the others. Always holds:
//! only the operator's `trustedDate` makes the time jump.

use std::time::Duration;

use base::MonoTime;
use catalog::settings::TRUSTED_DATE;
use cluster::Cluster;
use cluster::peer::{PeerReply, PeerRequest};
use futures::future::join_all;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Does not end.
pub(crate) async fn keep_clock_watched(cluster: &Cluster) {
    let (clock, mut next_warning) = (&cluster.clock, MonoTime::default());
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let trusted = cluster.catalog.copy().settings().number(TRUSTED_DATE);
        clock.confirm_wall_clock(|wall_ms| date_number(wall_ms) == Some(trusted));
        let state = clock.state();
        if state.agrees_with(state.expiry_ms()) {
            next_warning = MonoTime::default();
        } else if clock.monotonic() >= next_warning {
            next_warning = clock.monotonic() + WARNING_INTERVAL;
            let is_contradicted = is_clock_contradicted(cluster).await;
            if is_contradicted {
                clock.contradict_wall_clock();
            }
            tracing::warn!(
                minutes = state.wall_ms.saturating_sub(state.expiry_ms()) / 60_000,
                other_nodes_disagree = is_contradicted,
                "the wall clock is far ahead of the time that this node has counted, so expired documents are deleted late. If the \
                 clock is wrong, correct it now. If it is right, set the parameter trustedDate to today (YYYYMMDD in UTC), or wait"
            );
        }
    }
}

/// Whether at least half of the nodes that answer, with this one, have another time.
async fn is_clock_contradicted(cluster: &Cluster) -> bool {
    let ask = |node| cluster.peers.call(node, PeerRequest::WallClock, ANSWER_TIMEOUT);
    let answers = join_all(cluster.roster.other_members().into_iter().map(ask)).await;
    let (own, mut margin) = (cluster.clock.state(), 1);
    for answer in answers {
        if let Ok(PeerReply::WallClock(wall_ms)) = answer {
            margin += if own.agrees_with(wall_ms) { 1 } else { -1 };
        }
    }
    margin <= 0
}

/// A date as YYYYMMDD. The library ends at the year 9999.
fn date_number(ms: i64) -> Option<i32> {
    bson::DateTime::from_millis(ms).try_to_rfc3339_string().ok()?.get(..10)?.replace('-', "").parse().ok()
}

/// Proves the age of timestamps by the monotonic clock. After they have jumped by years, a slewed time needs weeks to reach them.
#[derive(Default)]
pub(crate) struct AgeProof {
    /// A reading of both clocks that is old enough, and a later one.
    old: Option<(MonoTime, i64)>,
    next: Option<(MonoTime, i64)>,
}

impl AgeProof {
    /// Takes a reading of both clocks. Returns a millisecond before which all timestamps have this age.
    pub(crate) fn older_than(&mut self, age_ms: i64, (now, time_ms): (MonoTime, i64)) -> i64 {
        let is_old =
            |(at, _): &(MonoTime, i64)| now.since(*at) >= Duration::from_millis(age_ms.unsigned_abs());
        if self.next.as_ref().is_none_or(is_old) {
            self.old = self.next.replace((now, time_ms));
        }
        self.old.filter(is_old).map_or(0, |(_, time_ms)| time_ms - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_monotonic_clock_proves_an_age() {
        let mut proof = AgeProof::default();
        let readings = [(10, 0, 101), (10, 9, 9_001), (10, 10, 9_002), (10, 20, 9_012), (50, 21, 9_013)];
        let proved = readings.map(|(age_ms, now_ms, time_ms)| {
            proof.older_than(age_ms, (MonoTime(Duration::from_millis(now_ms)), time_ms))
        });
        assert_eq!(proved, [0, 0, 100, 9_001, 0]);
    }

    #[test]
    fn dates_are_numbers() {
        assert_eq!([1_700_000_000_000, i64::MAX].map(date_number), [Some(20_231_114), Some(99_991_231)]);
    }
}
