//! The checks of `make lint` that read the Rust source. They need none of Cairn's crates to be compiled.
#![cfg(test)]
#![allow(clippy::expect_used, reason = "checks should panic on anything unexpected")]

mod headers;
mod layers;
mod tidy;
mod translations;

// With the features of the release build, tempfile need not be compiled again.
use rustix as _;
