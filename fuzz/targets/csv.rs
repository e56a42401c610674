//! Imports arbitrary bytes as delimited text.
#![no_main]

#[path = "../checks/import.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run("csv", data);
});
