//! The history, and undo (`docs/decisions/100-history-and-undo.md`).
//!
//! Events have the stamp of their statement, and what they have overwritten. `listing` adds them up by statement, and `versions` follows
//! one document. An undo (`run`) takes these steps:
//!
//! 1. The `survey` finds the chosen statements in outlines of the events, and checks that their history is whole.
//! 2. `collections` gives collections and views their former names.
//! 3. `documents` takes back what they have done to documents.
//! 4. `collections` merges, and removes what is no longer needed.
//!
//! The two public futures are boxed, so that no other crate compiles them again.
//!
//! Always holds: a client learns nothing of a collection outside its `sight`, not even the author of a statement.

mod history;
mod sight;
mod shown;
mod tally;
mod spool;
mod loops;

mod reach;
mod listing;
mod versions;

mod steps;
mod report;
mod misdated;
mod survey;
mod repeats;
mod running;
mod documents;
mod collections;
mod progress;
mod run;
mod forget;
mod commands;

pub use history::History;
