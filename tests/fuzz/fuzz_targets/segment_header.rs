//! Runs the fuzz target `segment_header` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::segment_header(data);
});
