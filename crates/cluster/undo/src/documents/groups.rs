//! The steps that must be written in one transaction, and their order in it.
//!
//! Steps form a *group* if they take back the same transaction, if one frees a unique key that another one needs, or if one overwrites a
//! value that may have been made from one that another restores.
//!
//! Always holds: a step has a higher layer than the steps that free its keys, unless those *vacate*:
//! they remove their documents before all layers, and insert the old versions in their own.

use std::collections::BTreeMap;

use super::stranded::{COPIES_MAX, with_key};
use crate::steps::entry::UnitId;
use crate::steps::step::{Ordinal, Remedy, Step};
use crate::steps::values::Scalar;

/// Each layer is a command of its own, so a longer chain of keys is cut by a step that vacates.
const LAYERS_MAX: u16 = 400;

/// The place of a step in its group.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// The group's first document.
    pub(super) group: Ordinal,
    /// Whether a step of the group removes a document.
    pub(super) removes: bool,
    /// From 1 on.
    pub(super) layer: u16,
    pub(super) vacates: bool,
}

/// A document that frees a unique key, and the one that needs it.
pub(super) type Handover = (Ordinal, Ordinal);

/// The documents that need the keys of one. `handovers` are sorted.
pub(super) fn takers(handovers: &[Handover], giver: Ordinal) -> impl Iterator<Item = Ordinal> {
    let (_, rest) = handovers.split_at(handovers.partition_point(|(from, _)| *from < giver));
    rest.iter().take_while(move |(from, _)| *from == giver).map(|(_, to)| *to)
}

/// Partitions the steps of an undo into groups that must commit together.
#[derive(Default)]
pub(super) struct Groups {
    /// A forest of disjoint sets until [`Groups::finish`].
    slots: BTreeMap<Ordinal, Slot>,
    /// A document of each transaction.
    units: BTreeMap<UnitId, Ordinal>,
    /// The values that steps restore, and those that they overwrite by restoring others.
    restored: Vec<(Scalar, Ordinal)>,
    overwritten: Vec<(Scalar, Ordinal)>,
    /// The documents that are removed.
    pub(super) removed: Vec<Ordinal>,
}

impl Groups {
    pub(super) fn size_bytes(&self) -> usize {
        48 * (self.slots.len() + self.units.len() + self.restored.len() + self.overwritten.len())
            + 2 * size_of_val(&self.removed[..])
    }

    /// `None` if the step can be written by itself.
    pub(super) fn slot(&self, document: Ordinal) -> Option<Slot> {
        self.slots.get(&document).copied()
    }

    pub(super) fn add_to_unit(&mut self, document: Ordinal, unit: UnitId) {
        let first = *self.units.entry(unit).or_insert(document);
        self.unite(first, document);
    }

    /// A step that only removes comes last anyway. One that also restores could overwrite a copy before its original has met a conflict.
    pub(super) fn add_values(&mut self, step: &Step) {
        if matches!(step.remedy, Remedy::Remove(_)) {
            return;
        }
        let (balance, own) = (step.balance(), |scalar| (scalar, step.ordinal));
        self.restored.extend(balance.lost().filter(Scalar::is_telling).map(own));
        if !balance.only_adds() || self.slots.contains_key(&step.ordinal) {
            self.overwritten.extend(balance.gained().filter(Scalar::is_telling).map(own));
        }
    }

    /// `handovers` are sorted.
    pub(super) fn finish(&mut self, handovers: &[Handover]) {
        let (mut restored, mut overwritten) =
            (std::mem::take(&mut self.restored), std::mem::take(&mut self.overwritten));
        restored.sort_unstable();
        overwritten.sort_unstable();
        for (scalar, copy) in
            overwritten.iter().filter(|(scalar, _)| with_key(&overwritten, scalar).len() <= COPIES_MAX)
        {
            if let [(_, original)] = with_key(&restored, scalar) {
                self.unite(*original, *copy);
            }
        }
        handovers.iter().for_each(|(from, to)| self.unite(*from, *to));
        self.order(handovers);
        for document in std::mem::take(&mut self.removed) {
            if self.slots.contains_key(&document) {
                let root = self.root(document);
                self.entry(root).removes = true;
            }
        }
        for document in Vec::from_iter(self.slots.keys().copied()) {
            let group = self.root(document);
            let removes = self.entry(group).removes;
            let slot = self.entry(document);
            (slot.group, slot.removes) = (group, removes);
        }
        self.units.clear();
    }

    /// A topological sort. Where only cycles are left, a step vacates.
    fn order(&mut self, handovers: &[Handover]) {
        let mut awaited = BTreeMap::<Ordinal, usize>::new();
        handovers.iter().for_each(|(_, to)| *awaited.entry(*to).or_default() += 1);
        let givers = || handovers.chunk_by(|one, next| one.0 == next.0).map(|own| own[0].0);
        let (mut ready, mut candidates) =
            (Vec::from_iter(givers().filter(|giver| !awaited.contains_key(giver))), givers());
        while let Some(giver) = ready.pop().or_else(|| candidates.find(|giver| awaited.contains_key(giver))) {
            let slot = self.entry(giver);
            if slot.vacates {
                continue;
            }
            slot.vacates = awaited.contains_key(&giver) || slot.layer >= LAYERS_MAX;
            let layer = if slot.vacates { 1 } else { slot.layer + 1 };
            for taker in takers(handovers, giver) {
                let slot = self.entry(taker);
                slot.layer = slot.layer.max(layer);
                match awaited.remove(&taker) {
                    Some(count @ 2..) => _ = awaited.insert(taker, count - 1),
                    _ => ready.push(taker),
                }
            }
        }
    }

    fn entry(&mut self, document: Ordinal) -> &mut Slot {
        self.slots.entry(document).or_insert(Slot {
            group: document,
            removes: false,
            layer: 1,
            vacates: false,
        })
    }

    fn root(&mut self, mut document: Ordinal) -> Ordinal {
        loop {
            let parent = self.entry(document).group;
            let above = self.entry(parent).group;
            if above == parent {
                return parent;
            }
            self.entry(document).group = above;
            document = above;
        }
    }

    pub(super) fn unite(&mut self, one: Ordinal, other: Ordinal) {
        let (one, other) = (self.root(one), self.root(other));
        self.entry(one.max(other)).group = one.min(other);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the number of steps that vacate.
    fn check(pairs: impl Iterator<Item = (u64, u64)>) -> usize {
        let mut handovers = Vec::from_iter(
            pairs.filter(|(from, to)| from != to).map(|(from, to)| (Ordinal(from), Ordinal(to))),
        );
        handovers.sort_unstable();
        let mut groups = Groups::default();
        groups.finish(&handovers);
        for (from, to) in handovers {
            let (from, to) = (groups.slots[&from], groups.slots[&to]);
            assert!(
                from.group == to.group && (from.vacates || from.layer < to.layer) && to.layer <= LAYERS_MAX
            );
        }
        groups.slots.values().filter(|slot| slot.vacates).count()
    }

    proptest! {
        #[test]
        fn each_key_is_free_before_it_is_needed(pairs in prop::collection::vec((0..12u64, 0..12u64), 0..24)) {
            check(pairs.into_iter());
        }
    }

    #[test]
    fn only_cycles_and_long_chains_vacate() {
        assert_eq!(check((0..300).map(|at| (at + 1, at))), 0);
        assert_eq!(check((0..300).map(|at| (at, (at + 1) % 300))), 1);
        assert_eq!(check((0..1_000).map(|at| (at, at + 1))), 2);
    }
}
