//! The commands that use a low-level S3 client instead of the AWS SDK: `cairn import` and `cairn bench`.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

pub mod bench;
pub mod import;
