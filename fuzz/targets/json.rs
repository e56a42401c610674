//! Imports arbitrary bytes as JSON.
#![no_main]

#[path = "../checks/import.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run("json", data);
});
