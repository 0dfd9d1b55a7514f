//! Defines the one function that the statically linked libstdc++ would otherwise need from glibc 2.36.

use std::hash::{BuildHasher, RandomState};

/// Supplies `std::random_device`, from which RocksDB derives ids. Every `RandomState` has different, random keys.
#[expect(unsafe_code, reason = "the linker looks for this name")]
// SAFETY: the signature is that of the C library's function, which this one replaces.
#[unsafe(no_mangle)]
extern "C" fn arc4random() -> u32 {
    RandomState::new().hash_one(()) as u32
}
