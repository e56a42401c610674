//! The tests of the life cycle of segments, in one program.

#[path = "../../document/tests/support/seed.rs"]
mod seed;

#[path = "support/replica.rs"]
mod replica;

#[path = "support/numbers.rs"]
mod numbers;

mod histories;
mod life_cycle;
mod optional;
