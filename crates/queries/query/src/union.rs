//! Several shards of a collection as one, so that a node plans and runs a read once for all that it leads.
//!
//! The cursor of a union merges those of its shards. So a read fetches only what it returns, a skip passes over the entries of all
//! shards, and a group has one table. It requires the shard key `_id`: only then is each key in one shard, which its hash names.
//! Always holds: a position in the union is also one in each of its shards.

use std::sync::{Arc, Weak};

use base::LogIndex;
use bytes::Bytes;
use document::key;
use storage::{Cursor, Direction, KeyRange, Pair, Result, Scan, View};

use crate::encoding::{self, Count};
use crate::state::{ShardIndex, ShardState};

/// With fewer shards, exact counts cost little more than estimates.
const SAMPLED_PARTS_MIN: u64 = 3;

/// What a union takes from the states of its shards. Comparing these costs more than a short read, and they seldom change.
pub struct Union {
    /// Weak, so that a union that is kept for later reads does not keep them.
    states: Vec<Weak<ShardState>>,
    last_hashes: Vec<u64>,
    /// The position of the shard with the most hashes, and how many times as many all have.
    widest: (usize, u64),
    all: Arc<ShardState>,
}

type ShardView = (Arc<dyn View>, Arc<ShardState>);

impl Union {
    /// The union of these shards. They must be in the order of their hashes. `None` if there is none, or if one has another shard key
    /// than `_id`, or buckets.
    pub fn of(shards: &[ShardView]) -> Option<Union> {
        let mut all = Arc::clone(&shards.first()?.1);
        for (_, state) in shards {
            if !state.shard_key.is_id() || state.has_buckets() {
                return None;
            }
            let is_same = |(ours, theirs): (&ShardIndex, &ShardIndex)| ours.is_read_like(theirs);
            if all.indexes.len() != state.indexes.len()
                || !all.indexes.iter().zip(state.indexes.iter()).all(is_same)
            {
                let indexes =
                    all.indexes.iter().filter_map(|index| common(index, state.index(index.spec.id)?));
                Arc::make_mut(&mut all).indexes = Arc::new(indexes.collect());
            }
        }
        let (states, last_hashes) =
            shards.iter().map(|(_, state)| (Arc::downgrade(state), state.hash_range.last)).unzip();
        let widths = shards
            .iter()
            .map(|(_, state)| state.hash_range.last.saturating_sub(state.hash_range.first) as f64 + 1.0);
        let (position, width) = widths.clone().enumerate().max_by(|(_, a), (_, b)| a.total_cmp(b))?;
        let widest = (position, (widths.sum::<f64>() / width).round() as u64);
        Some(Union { states, last_hashes, widest, all })
    }

    /// Whether it was made of the states that these shards have.
    pub fn fits(&self, shards: &[ShardView]) -> bool {
        self.states.iter().map(Weak::as_ptr).eq(shards.iter().map(|(_, state)| Arc::as_ptr(state)))
    }

    /// The view and the state of shards that it fits, together.
    pub fn view(&self, shards: Vec<ShardView>) -> ShardView {
        let members = shards.into_iter().zip(&self.last_hashes).map(|((view, state), &last_hash)| Member {
            view,
            last_hash,
            has_prepared: !state.prepared.is_empty(),
        });
        (Arc::new(UnionView { members: members.collect(), widest: self.widest }), Arc::clone(&self.all))
    }
}

/// The hash that names the shard of a document in a union. `None` for other keys than those of documents.
#[inline]
pub fn hash_of(key: &[u8]) -> Option<u64> {
    Some(key::hash(encoding::without_suffix(key.strip_prefix(&[encoding::TAG_DOCUMENT])?)))
}

/// What a read may assume of an index in both shards. `None` if it cannot use it.
fn common(ours: &ShardIndex, theirs: &ShardIndex) -> Option<ShardIndex> {
    let mut both = Some(ours).filter(|ours| ours.is_readable() && theirs.is_readable())?.clone();
    both.add_novelties(theirs);
    Some(both)
}

struct Member {
    view: Arc<dyn View>,
    last_hash: u64,
    /// Whether the view lacks a prepared transaction, which may have given one of its unique keys to another shard.
    has_prepared: bool,
}

/// It has the documents, the index entries and the counters of its shards.
#[derive(Clone)]
struct UnionView {
    members: Arc<[Member]>,
    widest: (usize, u64),
}

impl UnionView {
    /// The position of the only member that may have a document.
    fn owner(&self, key: &[u8]) -> Option<usize> {
        let hash = hash_of(key)?;
        Some(self.members.partition_point(|member| member.last_hash < hash))
            .filter(|at| *at < self.members.len())
    }

    fn counts(&self) -> Result<Vec<Count>> {
        self.members
            .iter()
            .map(|member| Count::decode(member.view.get(encoding::COUNT_KEY)?.as_deref()))
            .collect()
    }
}

impl View for UnionView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if key == encoding::COUNT_KEY {
            let add =
                |a: Count, b: Count| Count { documents: a.documents + b.documents, bytes: a.bytes + b.bytes };
            return Ok(self.counts()?.into_iter().reduce(add).map(Count::encode));
        }
        self.owner(key).map_or(Ok(None), |owner| self.members[owner].view.get(key))
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let mut cursor = Some(Arc::new(self.clone()).cursor());
        cursor.iter_mut().for_each(|cursor| cursor.seek(range.clone(), direction));
        Box::new(std::iter::from_fn(move || {
            let next =
                cursor.as_mut()?.next().transpose()?.map(|pair| (pair.shared_key(), pair.shared(pair.value)));
            Some(next.inspect_err(|_| cursor = None))
        }))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        self.members[0].view.applied_index()
    }

    fn cursor(self: Arc<Self>) -> Box<dyn Cursor> {
        let cursors: Vec<_> = self.members.iter().map(|member| Arc::clone(&member.view).cursor()).collect();
        Box::new(UnionCursor {
            view: UnionView::clone(&self),
            checks_values: cursors.iter().all(|cursor| cursor.checks_values()),
            cursors,
            heap: Vec::with_capacity(self.members.len()),
            spare: Vec::with_capacity(self.members.len()),
            direction: Direction::Forward,
            unsought: None,
            end: None,
            ahead: None,
            wants_one: false,
        })
    }

    fn members(&self) -> Vec<Arc<dyn View>> {
        self.members.iter().map(|member| Arc::clone(&member.view)).collect()
    }

    /// Hashes have nothing to do with values, so each shard is a random sample.
    fn random_part(&self) -> Option<(&Arc<dyn View>, u64)> {
        let (position, parts) = self.widest;
        Some((&self.members.get(position)?.view, parts)).filter(|_| parts >= SAMPLED_PARTS_MIN)
    }

    /// The range must be that of all documents.
    fn sample(
        &self,
        range: &KeyRange,
        count: usize,
        random: &mut dyn FnMut() -> Option<u64>,
    ) -> Result<Option<Vec<Bytes>>> {
        let mut left: Vec<u64> = self.counts()?.iter().map(|count| count.documents).collect();
        let (mut total, mut drawn) = (left.iter().sum::<u64>(), vec![0; left.len()]);
        for _ in 0..count {
            let Some(mut number) = random().and_then(|number| number.checked_rem(total)) else {
                return Ok(None);
            };
            let mut member = 0;
            while number >= left[member] {
                (number, member) = (number - left[member], member + 1);
            }
            (left[member], drawn[member], total) = (left[member] - 1, drawn[member] + 1, total - 1);
        }
        let mut keys = Vec::with_capacity(count);
        for (member, count) in self.members.iter().zip(drawn).filter(|(_, count)| *count > 0) {
            let Some(some) = member.view.sample(range, count, random)? else { return Ok(None) };
            keys.extend(some);
        }
        keys.sort_unstable();
        Ok(Some(keys))
    }
}

struct UnionCursor {
    view: UnionView,
    cursors: Vec<Box<dyn Cursor>>,
    /// A binary heap of the members that have a current key, with copies of these keys. The first is that of the union.
    heap: Vec<(Vec<u8>, usize)>,
    /// Buffers for keys.
    spare: Vec<Vec<u8>>,
    direction: Direction,
    /// The range of the last seek, until the members are asked for it.
    unsought: Option<KeyRange>,
    /// The end of that range.
    end: Option<Bytes>,
    /// While the members read ahead: the end of the union's range, and the end of theirs.
    ahead: Option<(Bytes, Bytes)>,
    /// Whether one key of it is all that there can be.
    wants_one: bool,
    checks_values: bool,
}

impl UnionCursor {
    fn begin(&mut self, range: &KeyRange) -> Result<()> {
        if !self.heap.is_empty() {
            return self.catch_up(range);
        }
        for (member, cursor) in self.cursors.iter_mut().enumerate() {
            if self.wants_one && self.heap.iter().any(|(_, found)| !self.view.members[*found].has_prepared) {
                break;
            }
            cursor.seek(range.clone(), self.direction);
            if let Some(pair) = cursor.next()? {
                let mut key = self.spare.pop().unwrap_or_default();
                pair.key.clone_into(&mut key);
                self.heap.push((key, member));
            }
        }
        (0..self.heap.len() / 2).rev().for_each(|at| self.sift_down(at));
        Ok(())
    }

    /// Moves on to a later range. Only members whose keys are before it have to seek.
    fn catch_up(&mut self, range: &KeyRange) -> Result<()> {
        while let Some((_, member)) = self.heap.first().filter(|(key, _)| key[..] < range.start[..]) {
            self.cursors[*member].seek(range.clone(), Direction::Forward);
            self.step()?;
        }
        Ok(())
    }

    /// Steps the member with the first key.
    #[inline]
    fn step(&mut self) -> Result<()> {
        if let Some((key, member)) = self.heap.first_mut() {
            match self.cursors[*member].next()? {
                Some(pair) => pair.key.clone_into(key),
                None => self.spare.push(self.heap.swap_remove(0).0),
            }
            self.sift_down(0);
        }
        Ok(())
    }

    /// The member with the first key, unless that is beyond the range.
    #[inline]
    fn first(&self) -> Option<usize> {
        let (key, member) = self.heap.first()?;
        self.ahead.as_ref().is_none_or(|(end, _)| key[..] < end[..]).then_some(*member)
    }

    #[inline]
    fn sift_down(&mut self, mut at: usize) {
        let (heap, is_forward) = (&mut self.heap[..], self.direction == Direction::Forward);
        let precedes = |heap: &[(Vec<u8>, usize)], a: usize, b: usize| (heap[a].0 < heap[b].0) == is_forward;
        while 2 * at + 1 < heap.len() {
            let left = 2 * at + 1;
            let child = left + usize::from(left + 1 < heap.len() && precedes(heap, left + 1, left));
            if precedes(heap, at, child) {
                return;
            }
            heap.swap(at, child);
            at = child;
        }
    }
}

impl Cursor for UnionCursor {
    fn seek(&mut self, range: KeyRange, direction: Direction) {
        // When a scan skips ahead, the members that are there already keep their keys.
        let skips = (self.direction, direction) == (Direction::Forward, Direction::Forward)
            && !self.wants_one
            && self.end == range.end
            && self.heap.first().is_some_and(|(key, _)| key[..] < range.start[..]);
        if !skips {
            self.spare.extend(self.heap.drain(..).map(|(key, _)| key));
            self.end.clone_from(&range.end);
        }
        (self.unsought, self.direction, self.wants_one) = (Some(range), direction, false);
        self.ahead = None;
    }

    fn seek_onward(&mut self, range: KeyRange, horizon: &Bytes) {
        let Some(end) = range.end.clone().filter(|end| range.start <= *end && end <= horizon) else {
            return self.seek(range, Direction::Forward);
        };
        let rest = KeyRange { start: range.start, end: Some(horizon.clone()) };
        match &self.ahead {
            Some((passed, known)) if known == horizon && *passed <= rest.start && self.unsought.is_none() => {
                // Without a key, all members have reached the horizon.
                self.unsought = (!self.heap.is_empty()).then_some(rest);
            }
            _ => self.seek(rest, Direction::Forward),
        }
        self.ahead = Some((end, horizon.clone()));
    }

    fn seek_one(&mut self, range: KeyRange, direction: Direction) {
        self.seek(range, direction);
        self.wants_one = true;
    }

    fn next(&mut self) -> Result<Option<Pair<'_>>> {
        if let Some(range) = self.unsought.take() {
            self.begin(&range)?;
        } else if self.first().is_some() {
            self.step()?;
        }
        Ok(self.current())
    }

    fn current(&self) -> Option<Pair<'_>> {
        self.cursors[self.first()?].current()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.view.owner(key) {
            Some(owner) => self.cursors[owner].get(key),
            None => self.view.get(key),
        }
    }

    fn prefetch(&mut self, target: &dyn Fn(Pair<'_>, &mut Vec<u8>)) {
        if let Some((_, member)) = self.heap.first() {
            self.cursors[*member].prefetch(target);
        }
    }

    fn checks_values(&self) -> bool {
        self.checks_values
    }
}
