//! Searches of segments, compared with scoring every document.

#[path = "../../../../storage/segments/tests/support/replica.rs"]
mod replica;
#[path = "../../../../foundations/document/tests/support/seed.rs"]
mod seed;
mod support;

mod approximate;
mod budgets;
mod exact;
mod filters;
