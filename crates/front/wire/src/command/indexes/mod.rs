//! The commands that create, list and drop indexes.

pub(super) mod create_indexes;
pub(super) mod drop_indexes;
pub(super) mod list_indexes;
pub(super) mod search_indexes;
pub(super) mod selector;
