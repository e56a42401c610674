//! Searches of segments, compared with scoring every document.

#[path = "../../../segments/tests/support/replica.rs"]
mod replica;
#[path = "../../../document/tests/support/seed.rs"]
mod seed;
mod support;

mod approximate;
mod budgets;
mod exact;
mod filters;
