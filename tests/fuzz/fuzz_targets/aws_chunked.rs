//! Runs the fuzz target `aws_chunked` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::aws_chunked(data);
});
