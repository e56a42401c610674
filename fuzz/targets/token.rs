//! Reads arbitrary bytes as the token of an identity provider, as its claims, and as the provider's keys.
#![no_main]

#[path = "../checks/token.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run(data);
});
