//! The conflicts that the transactions of a session have lost in a row (`docs/decisions/072-locks-for-progress.md`).
//!
//! Always holds: they count only while the client tries again soon, and only until a transaction ends in another way on this router.

use std::collections::BTreeSet;
use std::time::Duration;

use base::ShardId;
use shard::transactions::open::LINE_WAIT_MAX;

/// After so many losses, the next transaction is most likely the same again. One that is not would lock documents for nothing.
const LOSSES_MIN: u32 = 2;
/// A transaction that begins later than this after a loss is no further attempt.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Most attempts on other routers that a series outlasts. Drivers choose a router for each attempt.
const SKIPPED_MAX: u32 = 16;
/// How much longer a transaction waits in line after each further loss.
const WAIT_STEP: Duration = Duration::from_secs(2);
/// Most shards in which a transaction waits.
const SHARDS_MAX: usize = 64;

/// A series of lost transactions.
#[derive(Clone, Default)]
pub(super) struct LossSeries {
    /// The numbers of the first and the last of them.
    pub(super) first: i64,
    last: i64,
    count: u32,
    /// Those of them whose commits with counters have failed.
    with_counters: u32,
    /// Where the others have lost.
    pub(super) shards: BTreeSet<ShardId>,
}

impl LossSeries {
    /// Notes that a transaction has lost a document in a shard.
    pub(super) fn note_document(&mut self, number: i64, shard: ShardId) {
        self.note(number);
        if self.shards.len() < SHARDS_MAX {
            self.shards.insert(shard);
        }
    }

    /// Notes that a transaction has failed, and that locks in place of its counters might have saved it.
    pub(super) fn note_counters(&mut self, number: i64) {
        self.note(number);
        self.with_counters = self.with_counters.saturating_add(1);
    }

    /// The repeats of a first statement count once.
    fn note(&mut self, number: i64) {
        if self.count == 0 {
            self.first = number;
        }
        self.count = self.count.saturating_add(u32::from(self.count == 0 || self.last != number));
        self.last = number;
    }

    /// Whether the series goes on with the transaction `next`. This router's last one `took` so long, and has ended a `pause` ago.
    pub(super) fn goes_on(&self, last: i64, took: Duration, pause: Duration, next: i64) -> bool {
        let skipped =
            u32::try_from(next.saturating_sub(last) - 1).map_or(SKIPPED_MAX, |all| all.min(SKIPPED_MAX));
        self.last == last && pause <= RETRY_PAUSE_MAX + 2 * skipped * took
    }

    /// Whether the next transaction may have counters.
    pub(super) fn allows_counters(&self) -> bool {
        self.with_counters < LOSSES_MIN
    }

    /// How long the next transaction waits in line, if it does.
    pub(super) fn wait(&self) -> Option<Duration> {
        (self.count >= LOSSES_MIN && !self.shards.is_empty())
            .then(|| LINE_WAIT_MAX.min(WAIT_STEP * (self.count - 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_outlasts_attempts_on_other_routers_and_waits_longer_after_each_loss() {
        let (mut series, seconds) = (LossSeries::default(), Duration::from_secs);
        let mut lose = |number| {
            series.note_document(number, ShardId(100));
            series.wait().map(|wait| wait.as_secs())
        };
        assert_eq!([1, 1, 2, 3].map(&mut lose), [None, None, Some(2), Some(4)]);
        assert_eq!((4..20).filter_map(lose).max(), Some(LINE_WAIT_MAX.as_secs()));
        assert_eq!([20, 22].map(|next| series.goes_on(19, seconds(1), seconds(3), next)), [false, true]);
        assert!(!series.goes_on(20, seconds(1), seconds(0), 21), "one has ended in another way");
    }
}
