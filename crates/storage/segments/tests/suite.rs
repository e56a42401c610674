//! The tests of the life cycle of segments, in one program.

#[path = "../../../foundations/document/tests/support/seed.rs"]
mod seed;

#[path = "support/replica.rs"]
mod replica;

#[path = "support/numbers.rs"]
mod numbers;

#[path = "support/overlay.rs"]
mod overlay;

mod histories;
mod life_cycle;
mod optional;
