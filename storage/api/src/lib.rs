//! The interface of Cairn's storage layer: everything that a gateway needs to use a cluster.
//!
//! It defines the metadata commands, queries and records, the [`client::Client`] with the service traits behind it, the
//! status that nodes report, and the cluster's secrets. Other crates implement the services, so this one depends on
//! neither RocksDB nor openraft.

pub mod client;
pub mod cluster;
mod deprecated;
pub mod meta;
pub mod seal;
pub mod status;
pub mod tls;
