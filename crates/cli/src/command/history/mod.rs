//! `psdb history` and `psdb undo`.

mod choice;
pub(super) mod list;
mod shown;
pub(super) mod undo;
mod verdict;

use super::consent::confirm;
