//! The pages of one source that wait for the builders of its targets.
//!
//! Builders whose queues end at the same key share the next piece of the scan, so the source is usually read once. After a failover or a
//! restart, they stand at different keys. The scan then serves the last builders until they have joined the next ones. A full queue holds
//! the others back, but only for a while: they then go on until its builder takes a page.
//!
//! Always holds: a builder gets only a page that begins at the key which it has named. A queue has at most [`PAGES_MAX`] pages.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use query::copy::{PackedPairs, Page};
use query::state::Reached;
use tokio::time::Instant;

/// The page that was sent last, which a repeated request gets again, and the next two.
const PAGES_MAX: usize = 3;
/// How long a builder waits for one with a full queue.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Queue {
    /// Consecutive pages, each with the key after which it begins.
    pages: VecDeque<(Bytes, Page)>,
    /// The key after which the next page begins. `None` if the builder needs no further page.
    end: Option<Bytes>,
    /// Since when the builder has waited for that page.
    starved_since: Option<Instant>,
    /// Since when it has had [`PAGES_MAX`] pages.
    full_since: Option<Instant>,
    /// Whether it is full, and the others no longer wait for it.
    is_passed: bool,
}

/// The keys that a piece may cover.
pub(super) struct PieceKeys {
    pub(super) after: Bytes,
    /// Where the next builders stand.
    pub(super) through: Option<Bytes>,
}

/// One queue for each target, in their order.
pub(super) struct Queues(Vec<Queue>);

impl Queues {
    /// `expected` says for each target whether its builder is about to ask for the first page.
    pub(super) fn new(expected: impl Iterator<Item = bool>) -> Queues {
        Queues(
            expected
                .map(|is_expected| Queue { end: is_expected.then(Bytes::new), ..Queue::default() })
                .collect(),
        )
    }

    /// Notes that a builder has all pages up to a key, and wants the next one.
    pub(super) fn request(&mut self, target: usize, after: &Bytes, now: Instant) {
        let queue = &mut self.0[target];
        while queue.pages.pop_front_if(|(start, _)| start != after).is_some() {
            (queue.full_since, queue.is_passed) = (None, false);
        }
        if queue.pages.is_empty() {
            queue.end = Some(after.clone());
            queue.starved_since.get_or_insert(now);
        }
    }

    /// The page after a key, if it is ready.
    pub(super) fn page(&self, target: usize, after: &Bytes) -> Option<Page> {
        self.0[target].pages.iter().find(|(start, _)| start == after).map(|(_, page)| page.clone())
    }

    /// The piece that the scan should read now.
    pub(super) fn due(&mut self, now: Instant) -> Option<PieceKeys> {
        let is_long = |since: Option<Instant>| since.is_some_and(|since| now - since >= PATIENCE);
        if self.0.iter().any(|queue| is_long(queue.starved_since)) {
            self.0.iter_mut().for_each(|queue| queue.is_passed = is_long(queue.full_since));
        }
        let awaited = self.0.iter().filter(|queue| !queue.is_passed);
        let (after, has_room) =
            awaited.filter_map(|queue| Some((queue.end.as_ref()?, queue.full_since.is_none()))).min()?;
        let through = self.0.iter().filter_map(|queue| queue.end.as_ref()).filter(|end| *end > after).min();
        has_room.then(|| PieceKeys { after: after.clone(), through: through.cloned() })
    }

    /// Whether no builder needs a further piece.
    pub(super) fn is_scanned(&self) -> bool {
        self.0.iter().all(|queue| queue.end.is_none())
    }

    /// Adds the piece after a key to the queues that end there. Returns the bytes that they have taken.
    pub(super) fn push(
        &mut self,
        after: &Bytes,
        pairs: Vec<PackedPairs>,
        reached: &Reached,
        now: Instant,
    ) -> u64 {
        let mut bytes = 0;
        for (queue, pairs) in self.0.iter_mut().zip(pairs) {
            if queue.end.as_ref() == Some(after) && queue.full_since.is_none() {
                bytes += pairs.size_bytes() as u64;
                queue.pages.push_back((after.clone(), Page { pairs, reached: reached.clone() }));
                queue.end = (!reached.all_scanned).then(|| reached.scanned.clone());
                queue.starved_since = None;
                queue.full_since = (queue.pages.len() >= PAGES_MAX).then_some(now);
            }
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key at the end of so many pieces.
    fn key(pieces: usize) -> Bytes {
        vec![b'd'; pieces].into()
    }

    /// Scans all pieces that are due, and returns their numbers.
    fn scan(queues: &mut Queues, now: Instant) -> Vec<usize> {
        Vec::from_iter(std::iter::from_fn(|| {
            let after = queues.due(now)?.after;
            let reached = Reached {
                scanned: key(after.len() + 1),
                all_scanned: after.len() == 5,
                ..Reached::default()
            };
            queues.push(&after, vec![PackedPairs::default(); 3], &reached, now);
            Some(after.len())
        }))
    }

    #[test]
    fn builders_share_pieces_until_one_has_waited_too_long() {
        let (mut queues, now) = (Queues::new([true; 3].into_iter()), Instant::now());
        assert_eq!(scan(&mut queues, now), [0, 1, 2]);
        (0..3).for_each(|target| queues.request(target, &key(1), now));
        assert_eq!(scan(&mut queues, now), [3]);
        (0..2).for_each(|target| queues.request(target, &key(4), now));
        assert!(scan(&mut queues, now).is_empty(), "the third queue is full");
        let later = now + PATIENCE;
        assert_eq!(scan(&mut queues, later), [4, 5]);
        assert_eq!([0, 1, 2].map(|target| queues.page(target, &key(4)).is_some()), [true, true, false]);
        queues.request(2, &key(2), later);
        assert_eq!(scan(&mut queues, later), [4]);
        queues.request(0, &key(0), later);
        assert_eq!(scan(&mut queues, later), [0, 1, 2], "the first builder has begun again");
    }

    #[test]
    fn builders_at_different_keys_join_one_scan() {
        let (mut queues, now) = (Queues::new([false; 3].into_iter()), Instant::now());
        [4, 0, 1].into_iter().enumerate().for_each(|(target, at)| queues.request(target, &key(at), now));
        assert_eq!(queues.due(now).and_then(|keys| keys.through), Some(key(1)));
        assert_eq!(
            scan(&mut queues, now + PATIENCE),
            [0, 1, 2],
            "the first one waits while the others advance"
        );
        (1..3).for_each(|target| queues.request(target, &key(3), now + PATIENCE));
        assert_eq!(scan(&mut queues, now + PATIENCE), [3, 4, 5]);
        assert!(queues.is_scanned());
    }
}
