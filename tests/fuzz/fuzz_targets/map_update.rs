//! Runs the fuzz target `map_update` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::map_update(data);
});
