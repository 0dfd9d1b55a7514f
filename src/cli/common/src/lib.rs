//! Code that the parts of the `cairn` command share: the connection to an endpoint, files of secrets, shutdown signals
//! and error formatting.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

pub mod alias;
pub mod confirm;
pub mod endpoint;
pub mod error;
pub mod fsck;
pub mod image;
pub mod json;
pub mod log_output;
pub mod log_subscriber;
pub mod minio_root;
pub mod period;
pub mod place;
pub mod ranges;
pub mod scope;
pub mod secret_file;
pub mod shutdown;
pub mod sort;
pub mod store;
pub mod terminal;
pub mod time_argument;
mod variables;
