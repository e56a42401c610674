//! Searches of collections in memory, in the steps that a router takes.

#[path = "../../../../foundations/document/tests/support/json.rs"]
mod json;
#[path = "../../../../storage/segments/tests/support/replica.rs"]
mod replica;
#[path = "../../../../foundations/document/tests/support/seed.rs"]
mod seed;

mod collection;
mod plain;

mod limits;
mod model;
mod revisions;
mod runs;
mod scripts;
