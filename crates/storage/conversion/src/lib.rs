//! Brings a data directory of an earlier format to the current one (`docs/decisions/156-conversion-at-the-start.md`).
//!
//! `server` calls [`convert`] before it opens the engines. Only a store of format 1 is copied. The engines read the files of formats 2
//! to 4 as they are, so such a directory only gets a new number. A stopped node is never converted: a recovery reads its store of
//! format 1 as a [`FjallStore`].
//!
//! Invariants: each keyspace keeps its keys, its values and its applied index, so the Raft log continues where it did. A conversion
//! that is refused leaves the store and the format as they were. A conversion that is killed loses nothing, and the next start repeats
//! or completes it.

mod fjall;
mod steps;

pub use fjall::FjallStore;
pub use steps::{convert, is_needed};
