//! Reads arbitrary bytes as a block of columns, and makes a block of the documents in them.
#![no_main]

#[path = "../checks/block.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| drop(checks::run(data)));
