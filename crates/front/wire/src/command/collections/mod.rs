//! The commands that create, change, list and drop collections, views and databases.

pub(super) mod clone_collection_as_capped;
pub(super) mod coll_mod;
pub(super) mod coll_mod_index;
pub(super) mod collection_options;
pub(super) mod compact;
pub(super) mod convert_to_capped;
pub(super) mod create;
pub(super) mod drop;
pub(super) mod drop_database;
pub(super) mod list_collections;
pub(super) mod list_databases;
pub(super) mod rename_collection;
mod view;
