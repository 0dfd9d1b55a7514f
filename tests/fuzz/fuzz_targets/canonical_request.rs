//! Runs the fuzz target `canonical_request` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::canonical_request(data);
});
