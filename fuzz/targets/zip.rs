//! Imports arbitrary bytes as a ZIP archive.
#![no_main]

#[path = "../checks/import.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run("zip", data);
});
