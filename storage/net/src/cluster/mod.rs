//! A node's knowledge of its cluster: the identities of its directories, its TLS credentials, and the other nodes
//! (`peers`). Does no network I/O.
//!
//! Reads and writes only the small files at the top of a data directory, never `chunks` or `meta`.

pub mod ballot;
mod credentials;
pub mod directory;
pub mod formation;
pub mod identity;
mod map_history;
pub mod peers;
pub mod recovery;
pub mod relay;
mod single_flight;

pub use ballot::FormationBallot;
pub use credentials::{CertificateFiles, ClusterCredentials};
pub use directory::{ClaimedDirectories, FirstStartMode, LockedDirectory, claim_directories, find_cluster_id};
pub use identity::{DiskIdentity, FoundingVoter, SiblingDisk};
pub use map_history::MapHistory;
pub use single_flight::SingleFlight;

#[cfg(test)]
#[path = "model_test.rs"]
mod model;

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
