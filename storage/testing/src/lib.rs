//! Test support for the storage crates and the gateway: sample values, fixtures and the fuzz input generator.
//!
//! Only tests and fuzz targets depend on this crate; it is never part of the `cairn` binary.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "this is test code")]

pub mod fixtures;
pub mod inputs;
pub mod samples;

use std::fmt::Debug;

pub use self::samples::{level4, level5, level6, level8};

/// Defines one test for each `target, seeds;` pair of functions in the current module. The test runs the fuzz target on
/// inputs generated from the seeds.
#[macro_export]
macro_rules! fuzz_tests {
    ($($name:ident, $seeds:ident;)*) => {
        #[cfg(test)]
        mod tests {
            $(#[test]
            fn $name() {
                let name = stringify!($name);
                $crate::inputs::run_fuzz_target(&$crate::inputs::FuzzTarget { name, run: super::$name, seeds: super::$seeds, words: &[] });
            })*
        }
    };
}

/// Chooses how much a test repeats: `full` under `make test-full`, which sets `CAIRN_FULL_TESTS`, and otherwise `default`.
pub fn default_or_full<T>(default: T, full: T) -> T {
    if std::env::var_os("CAIRN_FULL_TESTS").is_some() { full } else { default }
}

/// Returns whether `bytes` decode. If so, checks that the value survives a round trip, that its encoding is not much
/// larger than the input, and that truncated or extended input is rejected.
pub fn assert_round_trip_if_decodes<T: Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Option<T>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> bool {
    let Some(value) = decode(bytes) else { return false };
    let encoded = encode(&value);
    // What an older version wrote may grow by a few fields.
    assert!(encoded.len() <= bytes.len() + 256, "{} bytes of {}", encoded.len(), bytes.len());
    let decoded_again = decode(&encoded).expect("an encoded value decodes");
    assert_eq!(encode(&decoded_again), encoded);
    assert_eq!(format!("{decoded_again:?}"), format!("{value:?}"));
    for tail in [&[0][..], &[1], &[0x80], &[0xff; 9]] {
        assert!(decode(&[bytes, tail].concat()).is_none(), "trailing bytes were accepted");
    }
    for cut in (0..bytes.len()).rev().step_by(bytes.len() / 16 + 1) {
        assert!(decode(&bytes[..cut]).is_none(), "input truncated at {cut} was accepted");
    }
    true
}
