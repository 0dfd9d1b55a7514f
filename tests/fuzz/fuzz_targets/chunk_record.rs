//! Runs the fuzz target `chunk_record` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::chunk_record(data);
});
