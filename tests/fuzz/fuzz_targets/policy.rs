//! Runs the fuzz target `policy` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::policy(data);
});
