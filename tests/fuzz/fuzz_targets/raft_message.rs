//! Runs the fuzz target `raft_message` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_storage::fuzz::raft_message(data);
});
