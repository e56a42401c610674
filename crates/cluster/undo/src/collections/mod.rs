//! Takes back what statements have done to collections and views (`docs/decisions/111-undo-of-collections.md`).
//!
//! 1. The `journal` has the drops and renames. The `trace` of an object leads through them to its former name.
//! 2. `usage` finds the writes of other statements to the collections that would lose their names.
//! 3. `names` plans all moves together, and the `arrangement` keeps that plan up to date. It spares `carried` transactions, and
//!    removes nothing while data is missing in the `vicinity` of the statements.
//! 4. `swap` fences these collections, plans again, and changes all names in one entry of the catalog.
//! 5. After the documents are undone, `finish` runs each `merge`, and removes the collections whose names nobody has needed.

mod journal;
mod trace;
mod usage;
mod names;
mod marks;

mod clashes;
mod merge;

mod arrangement;
mod vicinity;
mod carried;
mod swap;
mod finish;

#[cfg(test)]
mod tests;

pub(crate) use self::arrangement::Arrangement;
pub(crate) use self::journal::Journal;
pub(crate) use self::merge::side_name;
