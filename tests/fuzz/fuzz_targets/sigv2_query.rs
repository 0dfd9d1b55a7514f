//! Runs the fuzz target `sigv2_query` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::sigv2_query(data);
});
