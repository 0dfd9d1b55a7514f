//! The facade of Cairn's storage layer, which knows nothing of S3 requests.
//!
//! Every module only re-exports items of the `cairn-storage-*` crates, under the paths that earlier releases published.
//! [`node`] is the place to start.

pub mod chunk;
pub mod client;
pub mod cluster;
#[cfg(test)]
mod exit_test;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzz;
pub mod meta;
pub mod node;
pub mod queue;
pub mod raft;
pub mod repair;
pub mod types;
pub mod wire;

pub use cairn_storage_api::seal;
pub use cairn_storage_base::runtime::max_blocking_threads;
pub use cairn_storage_base::{
    buffer, descriptors, durable, memory, placement, reload, scrape, supervisor, text_file, timer,
};
pub use cairn_storage_net::server;
