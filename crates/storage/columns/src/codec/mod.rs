//! The encodings of a sequence of values of one type. All are built on that of [`integers`].
//!
//! An encoder appends to a buffer. A decoder is told the number of values, and advances its input past them.
//! Invariant: every bit of a value comes back, and no input makes a decoder panic.

pub(crate) mod varint;
mod bits;
pub mod integers;
mod numbering;
pub(crate) mod doubles;
mod object_ids;
pub(crate) mod entries;
