//! The tests of the crate's public interface, as one binary. The scripts are in `tests/scripts/<area>/`. To update
//! their expected output, run `UPDATE_GOLDENFILES=1 cargo test -p psdb-document`, and review the changes.

mod batches;
mod collation;
mod corpus;
mod expression;
mod filter;
mod large_values;
mod memory;
mod order;
mod pipeline;
mod projection;
mod search;
mod spill;
mod steps;
mod stored_batches;
mod support;
mod update;
mod update_properties;
mod validate;
mod validator;
mod window;
