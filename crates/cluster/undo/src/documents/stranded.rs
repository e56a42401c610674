//! The values that cannot come back to their old places, so that a copy of one may be the last.
//!
//! Always holds: values are only added, and flags only set.

use std::collections::BTreeMap;

use crate::steps::values::{Balance, Scalar};

/// With more stranded values than these, any value counts as one.
const STRANDED_MAX: usize = 1_000_000;
/// A value that more fields have received is a constant of the statements, such as a status.
pub(crate) const COPIES_MAX: usize = 3;

/// The missing values, or what is known of them.
#[derive(Clone, Default)]
pub(super) struct Stranded {
    /// Whether data is gone from which a client may have computed any value that it has written.
    pub(super) lacks_source: bool,
    /// Whether any added field may be a copy, even one of a statement that reads no other document.
    pub(super) is_anything: bool,
    /// Whether even a value that has replaced another one may be a copy, because the missing values are not known.
    pub(super) is_unknown: bool,
    /// Each with whether it is known to have copies. Other numbers agree by chance too often.
    known: BTreeMap<Scalar, bool>,
}

impl Stranded {
    pub(super) fn is_empty(&self) -> bool {
        !self.lacks_source && !self.is_anything && self.known.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.known.len()
    }

    /// Whether a write of this value may be a copy. Numbers agree by chance, so they count only for a write that `may_copy`.
    pub(super) fn has(&self, scalar: Scalar, may_copy: bool) -> bool {
        self.known.get(&scalar).is_some_and(|is_copied| *is_copied || may_copy || !scalar.is_number)
    }

    /// Adds what a change has lost.
    pub(super) fn add(&mut self, change: &Balance) {
        change.lost().for_each(|scalar| self.add_value(scalar, false));
    }

    pub(super) fn add_value(&mut self, scalar: Scalar, is_copied: bool) {
        if self.known.len() >= STRANDED_MAX {
            self.is_anything = true;
        } else if !scalar.is_common {
            *self.known.entry(scalar).or_default() |= is_copied;
        }
    }

    /// Returns whether it has grown.
    pub(super) fn merge(&mut self, other: Stranded) -> bool {
        let before = (self.lacks_source, self.is_anything, self.count());
        self.lacks_source |= other.lacks_source;
        self.is_anything |= other.is_anything;
        other.known.into_iter().for_each(|(scalar, is_copied)| self.add_value(scalar, is_copied));
        before != (self.lacks_source, self.is_anything, self.count())
    }
}

/// The pairs of a sorted list that begin with a key.
pub(super) fn with_key<'p, K: Ord, V>(pairs: &'p [(K, V)], key: &K) -> &'p [(K, V)] {
    &pairs[pairs.partition_point(|(own, _)| own < key)..pairs.partition_point(|(own, _)| own <= key)]
}
