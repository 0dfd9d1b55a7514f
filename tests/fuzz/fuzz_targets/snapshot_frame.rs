//! Runs the fuzz target `snapshot_frame` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::snapshot_frame(data);
});
