//! The commands that read documents, with their cursors and their plans.

pub(crate) mod aggregate;
pub(super) mod count;
pub(super) mod distinct;
pub(super) mod explain;
pub(super) mod find;
pub(super) mod get_more;
pub(super) mod kill_cursors;
pub(super) mod map_reduce;
pub(super) mod plan_cache;
pub(super) mod query_settings;
pub(super) mod split_vector;
