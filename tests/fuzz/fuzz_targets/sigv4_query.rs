//! Runs the fuzz target `sigv4_query` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::sigv4_query(data);
});
