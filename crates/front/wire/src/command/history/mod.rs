//! The commands of `psdb history` and `psdb undo`.

mod choice;
pub(super) mod psdb_history;
pub(super) mod psdb_undo;
