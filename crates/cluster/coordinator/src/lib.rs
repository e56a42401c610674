//! The coordinator: takes a client's command to the shards that it affects, and merges their replies.
//!
//! # An example
//!
//! A client sends `find({email: "a@b.c"})`. The collection has twelve shards on three nodes, and a unique index on `email`.
//!
//! 1. `reads` looks the collection up in this node's copy of the catalog, and makes a `Request` of the filter: all shards may have the
//!    document, and it has one unique key.
//! 2. `route::plan` makes a `Route` of that. A lookup in the key directory would not pay on three nodes, so the route has three
//!    targets, each with the four shards that one node leads.
//! 3. `dispatch` sends a request to each target. If a node refuses because a primary has moved, its shards are asked one by one. If
//!    a shard has no primary, `Retries::run` makes another attempt after a pause, with a new route.
//! 4. One document comes back, and that is the answer. Had there been none or two, the key might have changed its shard meanwhile.
//!    `Route::next` would then have asked for the key directory's word, or for the same read in a snapshot.
//!
//! Writes, counts, searches and joins take the same steps. `explain` shows the route of step 2.
//!
//! Each job is a type, which holds only types from the modules above its own. [`Coordinator`] builds them.
//!
//! Always holds: a collection is looked up in this node's copy of the catalog. Before the coordinator reports that it does not exist, a
//! linearizable read of the catalog confirms it.

// The way to the shards.
mod route;
mod time_nodes;
mod read_times;
mod dispatch;
mod conflicts;
pub mod second_disk;

// The jobs.
mod batch_size;
pub mod transactions;
mod writes;
mod statistics;
pub mod advice;
pub mod changes;
mod catalog_views;

mod reads;

mod backup;

mod coordinator;
mod get_more;
mod at_time;

pub use conflicts::ConflictRetries;
pub use coordinator::Coordinator;
pub use dispatch::Dispatcher;
pub use reads::Reads;
pub use writes::Writes;
