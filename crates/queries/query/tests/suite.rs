//! The tests of the crate's public interface, as one binary. Scripts are in `tests/scripts/<area>/`. To update their
//! expected output, run `UPDATE_GOLDENFILES=1 cargo test -p psdb-query`, and review the changes.

mod areas;
mod capped;
mod change_log;
mod copying;
mod derived_columns;
mod equivalence;
mod fetch_ahead;
mod generator;
mod index_options;
mod many_indexes;
mod obsolete_indexes;
mod positions;
mod properties;
mod requests;
mod scripts;
mod series;
mod series_reads;
mod shard;
mod split;
mod targets;
mod transactions;
mod wildcards;
// The parser for values in shell syntax and the script runner are shared with the `document` crate.
#[allow(dead_code)]
#[path = "../../../foundations/document/tests/support/mod.rs"]
mod support;
