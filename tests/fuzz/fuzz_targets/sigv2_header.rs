//! Runs the fuzz target `sigv2_header` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::sigv2_header(data);
});
