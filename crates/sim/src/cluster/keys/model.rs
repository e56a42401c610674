//! The sequential behaviour of documents with a unique key, and the search for an order that explains all answers.
//!
//! Every write appends a stamp of its own to its document, so a write that is lost or applied twice has no explanation. The search is
//! that of Wing and Gong ("Testing and verifying concurrent objects", 1993), with a cache of visited configurations.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type Key = i32;
/// Identifies a write.
pub(super) type Stamp = i64;
/// The stamps of the document that has each key.
type State = BTreeMap<Key, Vec<Stamp>>;

/// What an answer says about a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// A search has found nothing.
    Absent(Key),
    Read(Key, Vec<Stamp>),
    /// The write with this stamp was refused, because another one had taken the key.
    Taken(Key, Stamp),
    Inserted(Key, Stamp),
    Updated(Key, Stamp),
    /// An update has also changed a field of some shard keys.
    Moved(Key, Stamp),
    /// An update has replaced the first key with the second.
    Renamed(Key, Key, Stamp),
    /// An upsert has inserted or updated, and nobody got its answer.
    Upserted(Key, Stamp),
    Deleted(Key),
}

/// Facts that hold one after the other, at one moment between the request and the answer.
#[derive(Clone, Debug)]
pub(super) struct KeyOperation {
    pub(super) invoked: u64,

    pub(super) answered: u64,
    /// Whether it takes effect after the operation before it in the list, as in an ordered command.
    pub(super) follows: bool,
    pub(super) facts: Vec<Fact>,
}

impl Fact {
    /// Changes the state. `None` if the fact contradicts it.
    fn apply(&self, state: &mut State) -> Option<()> {
        match self {
            Fact::Absent(key) => (!state.contains_key(key)).then_some(())?,
            Fact::Read(key, stamps) => (state.get(key)? == stamps).then_some(())?,
            Fact::Taken(key, stamp) => (!state.get(key)?.contains(stamp)).then_some(())?,
            Fact::Inserted(key, stamp) => state.insert(*key, vec![*stamp]).is_none().then_some(())?,
            Fact::Updated(key, stamp) | Fact::Moved(key, stamp) => state.get_mut(key)?.push(*stamp),
            Fact::Renamed(from, to, stamp) => {
                let mut stamps = state.remove(from)?;
                stamps.push(*stamp);
                state.insert(*to, stamps).is_none().then_some(())?;
            }
            Fact::Upserted(key, stamp) => state.entry(*key).or_default().push(*stamp),
            Fact::Deleted(key) => drop(state.remove(key)?),
        }
        Some(())
    }

    /// Whether the document with this key has changed.
    pub(super) fn writes(&self, key: Key) -> bool {
        self.frees(key) || self.appended().is_some_and(|(to, _)| to == key)
    }

    fn frees(&self, key: Key) -> bool {
        matches!(self, Fact::Deleted(from) | Fact::Renamed(from, ..) if *from == key)
    }

    fn appended(&self) -> Option<(Key, Stamp)> {
        match *self {
            Fact::Inserted(key, stamp)
            | Fact::Updated(key, stamp)
            | Fact::Moved(key, stamp)
            | Fact::Renamed(_, key, stamp)
            | Fact::Upserted(key, stamp) => Some((key, stamp)),
            Fact::Absent(..) | Fact::Read(..) | Fact::Taken(..) | Fact::Deleted(_) => None,
        }
    }
}

/// Checks operations on keys that are absent at first. Fails with the position of the first one that no order explains.
pub(super) fn check(operations: &[KeyOperation]) -> Result<(), usize> {
    let mut seen = BTreeMap::new();
    for fact in operations.iter().flat_map(|operation| &operation.facts) {
        if let Fact::Read(_, stamps) = fact {
            seen.extend(stamps.iter().enumerate().map(|(at, stamp)| (*stamp, &stamps[..=at])));
        }
    }
    let done = vec![false; operations.len()];
    let mut search = Search { operations, seen, done, visited: BTreeSet::new(), furthest: (0, 0) };
    search.explains(&State::new()).then_some(()).ok_or(search.furthest.1)
}

struct Search<'a> {
    operations: &'a [KeyOperation],
    /// For each stamp that was read, the stamps of its document up to it. Other orders of these writes need not be tried.
    seen: BTreeMap<Stamp, &'a [Stamp]>,
    done: Vec<bool>,
    visited: BTreeSet<(Vec<bool>, State)>,
    /// The latest answer that an order has reached, and the position of its operation.
    furthest: (u64, usize),
}

impl Search<'_> {
    /// Whether the remaining operations have an order.
    fn explains(&mut self, state: &State) -> bool {
        let left = || self.operations.iter().enumerate().filter(|(at, _)| !self.done[*at]);
        let Some(due) = left().map(|(at, operation)| (operation.answered, at)).min() else { return true };
        let ready: Vec<_> = left()
            .filter(|(at, operation)| operation.invoked < due.0 && (!operation.follows || self.done[at - 1]))
            .collect();
        self.furthest = self.furthest.max(due);
        if !self.visited.insert((self.done.clone(), self.without_unseen_order(state))) {
            return false;
        }
        for (at, operation) in ready {
            let Some(next) = self.after(operation, state) else { continue };
            self.done[at] = true;
            let is_explained = self.explains(&next);
            self.done[at] = false;
            // An operation that changes nothing gains nothing from taking effect later.
            if is_explained || next == *state {
                return is_explained;
            }
        }
        false
    }

    fn after(&self, operation: &KeyOperation, state: &State) -> Option<State> {
        let mut state = state.clone();
        for fact in &operation.facts {
            fact.apply(&mut state)?;
            if let Some((key, stamp)) = fact.appended()
                && self.seen.get(&stamp).is_some_and(|read| state[&key] != *read)
            {
                return None;
            }
        }
        Some(state)
    }

    /// States that differ only in the order of stamps that nobody reads explain the same answers.
    fn without_unseen_order(&self, state: &State) -> State {
        let mut state = state.clone();
        for stamps in state.values_mut() {
            let read = stamps.iter().take_while(|stamp| self.seen.contains_key(stamp)).count();
            stamps[read..].sort_unstable();
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::{Absent, Deleted, Inserted, Moved, Read, Renamed, Taken, Updated};
    use super::*;

    fn op(invoked: u64, answered: u64, facts: &[Fact]) -> KeyOperation {
        KeyOperation { invoked, answered, follows: false, facts: facts.to_vec() }
    }

    /// Whether two operations have an order after the key 0 was inserted with the stamp 1.
    fn has_order(one: KeyOperation, other: KeyOperation) -> bool {
        check(&[op(1, 2, &[Inserted(0, 1)]), one, other]).is_ok()
    }

    #[test]
    fn a_write_is_applied_once() {
        for (stamps, expected) in [(vec![1], false), (vec![1, 2], true), (vec![1, 2, 2], false)] {
            assert_eq!(has_order(op(3, 4, &[Updated(0, 2)]), op(5, 6, &[Read(0, stamps)])), expected);
        }
    }

    #[test]
    fn a_key_has_one_document_at_a_time() {
        assert!(has_order(op(3, 6, &[Inserted(0, 2)]), op(4, 5, &[Renamed(0, 1, 3)])));
        assert!(!has_order(op(3, 4, &[Inserted(0, 2)]), op(5, 6, &[Renamed(0, 1, 3)])));
        assert!(!has_order(op(3, 4, &[Deleted(0)]), op(5, 6, &[Taken(0, 2)])));
    }

    #[test]
    fn a_key_is_not_missed_while_it_changes_its_shard() {
        let misses = |facts: &[Fact]| has_order(op(3, 6, facts), op(4, 5, &[Absent(0)]));
        assert!(misses(&[Deleted(0)]));
        assert!(!misses(&[Moved(0, 2)]));
        assert!(!misses(&[Deleted(0), Inserted(0, 2)]));
    }

    #[test]
    fn ordered_statements_take_effect_in_order() {
        for follows in [false, true] {
            let second = KeyOperation { follows, ..op(3, 4, &[Inserted(1, 3)]) };
            assert_eq!(has_order(op(3, 4, &[Updated(1, 2)]), second), !follows);
        }
    }
}
