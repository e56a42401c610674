//! The tests of `backup` that need no real cluster.

mod corpus;
mod following;
mod model;
