//! The values that cannot come back to their old places, and the writes that may have made their last copies.
//!
//! Always holds: values are only added, and the evidence against a copy only grows.

use std::collections::{BTreeMap, BTreeSet};

use super::values::{Balance, Scalar};

/// With more stranded values than these, any value counts as one.
const STRANDED_MAX: usize = 1_000_000;
/// Most values of [`Exchanges`].
const EXCHANGED_MAX: usize = 2_000_000;
/// A value that more fields have received, for each that has lost it, is a constant of the statements, such as a status.
pub(super) const COPIES_MAX: usize = 3;

/// Values that were removed, and that the undo does not bring back. A copy of one may be the last.
#[derive(Clone, Default)]
pub(super) struct Stranded {
    /// Whether data is gone from which a client may have computed any value that it has written.
    pub(super) lacks_source: bool,
    /// Whether any added field may be such a copy, even one of a statement that reads no other document.
    pub(super) is_anything: bool,
    /// Whether even a value that has replaced another one may be a copy, because the missing values are not known.
    pub(super) is_unknown: bool,
    known: BTreeMap<Scalar, Loss>,
}

/// How strongly a loss suggests that another field with the value has a copy.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    #[default]
    Overwritten,
    Removed,
    /// About as many fields have received it as have lost it.
    Moved,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Loss {
    evidence: Evidence,
    times: usize,
}

impl Stranded {
    pub(super) fn is_empty(&self) -> bool {
        !self.lacks_source && !self.is_anything && self.known.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.known.len()
    }

    /// Whether a write of this value may be a copy. One that has overwritten a real value needs more evidence than one that `only_adds`.
    pub(super) fn has(&self, scalar: Scalar, only_adds: bool) -> bool {
        let needed = match () {
            () if only_adds => Evidence::Overwritten,
            () if scalar.is_number => Evidence::Moved,
            () => Evidence::Removed,
        };
        self.evidence(scalar) >= Some(needed)
    }

    fn evidence(&self, scalar: Scalar) -> Option<Evidence> {
        self.known.get(&scalar).map(|loss| loss.evidence)
    }

    /// Adds what a change has lost.
    pub(super) fn add(&mut self, change: &Balance) {
        let evidence = if change.only_removes() { Evidence::Removed } else { Evidence::Overwritten };
        for scalar in change.lost().filter(|scalar| !scalar.is_common) {
            let times = 1 + self.known.get(&scalar).map_or(0, |loss| loss.times);
            self.raise(scalar, Loss { evidence, times });
        }
    }

    /// Adds a value that a statement outside the undo has removed.
    pub(super) fn add_removed(&mut self, scalar: Scalar) {
        let times = 1 + self.known.get(&scalar).map_or(0, |loss| loss.times);
        self.raise(scalar, Loss { evidence: Evidence::Removed, times });
    }

    /// Returns whether the value is new, or has more evidence now.
    fn raise(&mut self, scalar: Scalar, Loss { evidence, times }: Loss) -> bool {
        let before = self.evidence(scalar);
        if before.is_none() && self.known.len() >= STRANDED_MAX {
            return !std::mem::replace(&mut self.is_anything, true);
        }
        let own = self.known.entry(scalar).or_default();
        *own = Loss { evidence: own.evidence.max(evidence), times: own.times.max(times) };
        before < Some(evidence)
    }

    /// Returns whether it has grown.
    pub(super) fn merge(&mut self, other: Stranded, exchanges: Exchanges) -> bool {
        let mut has_grown = other.is_anything && !std::mem::replace(&mut self.is_anything, true);
        has_grown |= other.lacks_source && !std::mem::replace(&mut self.lacks_source, true);
        for (scalar, loss) in other.known {
            has_grown |= self.raise(scalar, loss);
        }
        self.follow(exchanges) || has_grown
    }

    /// A field that keeps a last copy cannot get its own old value back. This follows such chains to their ends. Returns whether it has grown.
    fn follow(&mut self, Exchanges { mut written, overwritten }: Exchanges) -> bool {
        written.sort_unstable();
        let mut has_grown = false;
        let (mut restored, mut kept) = (BTreeMap::<Scalar, usize>::new(), BTreeSet::new());
        let is_written = |scalar: &Scalar| !with_key(&written, scalar).is_empty();
        for scalar in overwritten.iter().map(|(_, scalar)| *scalar).filter(is_written) {
            *restored.entry(scalar).or_default() += 1;
        }
        let mut waiting = Vec::from_iter(self.known.keys().copied().filter(is_written));
        while let Some(scalar) = waiting.pop() {
            let copies = with_key(&written, &scalar);
            let times = self.known.get(&scalar).map_or(1, |loss| loss.times);
            if copies.len() > COPIES_MAX * times || restored.get(&scalar).is_some_and(|count| *count > 0) {
                continue;
            }
            has_grown |= self.raise(scalar, Loss { evidence: Evidence::Moved, times });
            for (_, change) in copies.iter().filter(|(_, change)| kept.insert(*change)) {
                for old in with_key(&overwritten, change).iter().map(|(_, old)| *old).filter(is_written) {
                    restored.entry(old).and_modify(|count| *count -= 1);
                    waiting.push(old);
                }
            }
        }
        has_grown
    }
}

/// The values that the changes of fields have written and overwritten, each with the number of its change. Numbers agree by chance too
/// often, so it has only those that were removed elsewhere.
#[derive(Default)]
pub(super) struct Exchanges {
    written: Vec<(Scalar, usize)>,
    overwritten: Vec<(usize, Scalar)>,
}

impl Exchanges {
    pub(super) fn count(&self) -> usize {
        self.written.len() + self.overwritten.len()
    }

    /// Adds a change that is taken back so far.
    pub(super) fn add(&mut self, change: &Balance, stranded: &Stranded) {
        let number = self.count();
        if number < EXCHANGED_MAX {
            let may_be_copy = |scalar: &Scalar| {
                scalar.is_telling() || stranded.evidence(*scalar) >= Some(Evidence::Removed)
            };
            self.written.extend(change.gained().filter(may_be_copy).map(|scalar| (scalar, number)));
            self.overwritten.extend(change.lost().filter(Scalar::is_telling).map(|scalar| (number, scalar)));
        }
    }
}

/// The pairs of a sorted list that begin with a key.
pub(super) fn with_key<'p, K: Ord, V>(pairs: &'p [(K, V)], key: &K) -> &'p [(K, V)] {
    &pairs[pairs.partition_point(|(own, _)| own < key)..pairs.partition_point(|(own, _)| own <= key)]
}
