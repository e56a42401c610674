//! The conflicts that the transactions of a session have lost in a row (`docs/decisions/072-locks-for-progress.md`).
//!
//! Always holds: they count only while the client tries again soon, and only until a transaction ends in another way.

use std::collections::BTreeSet;
use std::time::Duration;

use base::ShardId;

/// After so many losses, the next transaction is most likely the same again. One that is not would lock documents for nothing.
const LOSSES_MIN: u32 = 2;
/// A transaction that begins later than this after a loss is no further attempt.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Most shards in which a transaction waits.
const SHARDS_MAX: usize = 4;

/// A series of lost transactions.
#[derive(Clone, Default)]
pub(super) struct LossSeries {
    /// The numbers of the first and the last of them.
    pub(super) first: i64,
    last: i64,
    count: u32,
    /// Where they have lost.
    pub(super) shards: BTreeSet<ShardId>,
}

impl LossSeries {
    /// Notes that a transaction has lost in a shard. The repeats of its first statement count once.
    pub(super) fn note(&mut self, number: i64, shard: ShardId) {
        if self.count == 0 {
            self.first = number;
        }
        self.count = self.count.saturating_add(u32::from(self.count == 0 || self.last != number));
        self.last = number;
        if self.shards.len() < SHARDS_MAX {
            self.shards.insert(shard);
        }
    }

    /// Whether the series goes on with a transaction that begins a `pause` after the last command of the one with this number.
    pub(super) fn goes_on(&self, after: i64, pause: Duration) -> bool {
        self.last == after && pause <= RETRY_PAUSE_MAX
    }

    /// Whether the next transaction should wait in line.
    pub(super) fn are_many(&self) -> bool {
        self.count >= LOSSES_MIN
    }
}
