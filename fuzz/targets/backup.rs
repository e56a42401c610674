//! Verifies a backup whose files have arbitrary contents.
#![no_main]

#[path = "../checks/backup.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run(data);
});
