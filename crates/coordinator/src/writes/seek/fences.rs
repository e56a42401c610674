//! What a router knows of the shards' ballots: since when each leader has kept them all (`Fence::since`).
//!
//! A shard that loses its ballots gets another `since`. So if an attempt meets a value that its router knew before the attempt began,
//! the shard has kept every ballot from that beginning on. No clocks are compared.

use std::collections::BTreeMap;

use base::{ShardId, Timestamp};
use parking_lot::Mutex;
use query::evaluate::{Ballot, Fence};

/// At this number of shards all are forgotten, because most of them are gone.
const SHARDS_MAX: usize = 65_536;

/// A moment at this router: the number of changes that it has learned of.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(u64);

/// See the module's comment.
#[derive(Default)]
pub(super) struct KnownFences(Mutex<Known>);

#[derive(Default)]
struct Known {
    now: Moment,
    shards: BTreeMap<ShardId, (Timestamp, Moment)>,
}

impl KnownFences {
    pub(super) fn now(&self) -> Moment {
        self.0.lock().now
    }

    /// Notes the replies to probes. Returns whether all were known when their round began, and still are.
    pub(super) fn learn(&self, began: Moment, fences: &BTreeMap<ShardId, Fence>) -> bool {
        let Known { now, shards } = &mut *self.0.lock();
        if shards.len() >= SHARDS_MAX {
            shards.clear();
        }
        let mut were_known = true;
        for (shard, fence) in fences {
            match shards.get(shard) {
                Some((since, learned)) if *since == fence.since => were_known &= *learned <= began,
                _ => {
                    now.0 += 1;
                    shards.insert(*shard, (fence.since, *now));
                    were_known = false;
                }
            }
        }
        were_known
    }

    /// The fence of a first attempt, which has not probed the shard.
    pub(super) fn first(&self, began: Moment, shard: ShardId) -> Option<Fence> {
        let (since, learned) = *self.0.lock().shards.get(&shard)?;
        (learned <= began).then_some(Fence { ballot: Ballot::FIRST, since })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_known_before_an_attempt_counts_for_it() {
        let (known, shard) = (KnownFences::default(), ShardId(1));
        let fence = |since| Fence { ballot: Ballot::FIRST, since: Timestamp::from_u64(since) };
        let learn = |began, since| known.learn(began, &[(shard, fence(since))].into());
        let early = known.now();
        assert_eq!([learn(early, 7), learn(early, 7)], [false, false]);
        let late = known.now();
        assert_eq!([known.first(early, shard), known.first(late, shard)], [None, Some(fence(7))]);
        // A delayed reply of the former leader does not count either.
        assert_eq!([learn(late, 7), learn(late, 5), learn(late, 7)], [true, false, false]);
    }
}
