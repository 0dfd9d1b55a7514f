//! Runs the fuzz target `xml_create_bucket` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_gateway::fuzz::xml_create_bucket(data);
});
