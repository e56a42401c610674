//! The router over a real replica host with engines in memory, as one binary.

#[path = "router/answers.rs"]
mod answers;
#[path = "router/bulk.rs"]
mod bulk;
#[path = "router/bystanders.rs"]
mod bystanders;
#[path = "router/collation.rs"]
mod collation;
#[path = "router/collections.rs"]
mod collections;
#[path = "router/commands.rs"]
mod commands;
#[path = "router/config.rs"]
mod config;
#[path = "router/contention.rs"]
mod contention;
#[path = "router/derived_columns.rs"]
mod derived_columns;
#[path = "router/directory.rs"]
mod directory;
#[path = "router/entries.rs"]
mod entries;
#[path = "router/examined.rs"]
mod examined;
#[path = "router/explained_stages.rs"]
mod explained_stages;
#[path = "router/indexes.rs"]
mod indexes;
#[path = "router/large_keys.rs"]
mod large_keys;
#[path = "router/large_transactions.rs"]
mod large_transactions;
#[path = "router/measurements.rs"]
mod measurements;
#[path = "router/memory.rs"]
mod memory;
#[path = "router/metrics.rs"]
mod metrics;
#[path = "router/moved_filters.rs"]
mod moved_filters;
#[path = "router/moves.rs"]
mod moves;
#[path = "router/multi_writes.rs"]
mod multi_writes;
#[path = "router/nesting.rs"]
mod nesting;
#[path = "router/open_transactions.rs"]
mod open_transactions;
#[path = "router/options.rs"]
mod options;
#[path = "router/ordered.rs"]
mod ordered;
#[path = "router/patterns.rs"]
mod patterns;
#[path = "router/pipelines.rs"]
mod pipelines;
#[path = "router/placed.rs"]
mod placed;
#[path = "router/plans.rs"]
mod plans;
#[path = "router/random.rs"]
mod random;
#[path = "router/repair.rs"]
mod repair;
#[path = "router/runs.rs"]
mod runs;
#[path = "router/scores.rs"]
mod scores;
#[path = "router/search_indexes.rs"]
mod search_indexes;
#[path = "router/searches.rs"]
mod searches;
#[path = "../../../foundations/document/tests/support/seed.rs"]
mod seed;
#[path = "router/shards.rs"]
mod shards;
#[path = "router/splits.rs"]
mod splits;
#[path = "router/support.rs"]
mod support;
#[path = "router/ties.rs"]
mod ties;
#[path = "router/unique.rs"]
mod unique;
#[path = "router/views.rs"]
mod views;
#[path = "router/whole_reads.rs"]
mod whole_reads;
