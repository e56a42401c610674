//! Imports arbitrary bytes as the parts of a workbook.
#![no_main]

#[path = "../checks/import.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run("xlsx", data);
});
