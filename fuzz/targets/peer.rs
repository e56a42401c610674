//! Decodes the messages between nodes from arbitrary bytes.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rpc::fuzz::message(data);
});
