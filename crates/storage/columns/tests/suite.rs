//! The tests of `columns`, in one program.

#[path = "../../../../fuzz/checks/block.rs"]
mod checks;
#[path = "../../segments/tests/support/replica.rs"]
mod replica;
#[path = "../../../foundations/document/tests/support/seed.rs"]
mod seed;

mod generate;

mod damage;
mod derived;
mod format;
mod reading;
mod round_trips;
mod sizes;
