//! Runs the fuzz target `chunk_index` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::chunk_index(data);
});
