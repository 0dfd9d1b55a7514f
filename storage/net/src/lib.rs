//! Communication between the processes of a cluster: the protocol (`wire`), the identities and peers of a node
//! (`cluster`), the client (`remote`), the `server`, and discovery on the local network (`mdns`).
//!
//! The crate reaches disks and metadata groups only through the traits of `cairn-storage-api`, so it depends on no
//! database.

pub mod cluster;
mod deprecated;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
pub mod mdns;
pub mod remote;
pub mod server;
pub mod simulated;
pub mod wire;
