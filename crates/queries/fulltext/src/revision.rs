//! The revisions of the terms that a definition makes of a document (`docs/decisions/077-segments.md`).
//!
//! Invariant: a search can read the segments of every revision, also side by side.

use segments::Segment;

/// A later one finds all that an earlier one does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Revision {
    /// Releases before cluster version 15 have written it. It is only read.
    First = 0,
    /// Adds long arrays of doubles, the presence of values without terms, the points of multi-part geometries, and more causes of
    /// omissions. Autocomplete adds short words, and folds case with diacritics.
    Second = 1,
}

impl Revision {
    pub(crate) fn of(segment: &Segment) -> Revision {
        if segment.revision() == Revision::First as u32 { Revision::First } else { Revision::Second }
    }
}
