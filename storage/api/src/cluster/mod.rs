//! Cluster administration that needs no network: the secrets, the planning of cluster map changes (`controller`), the
//! failures that the cluster survives (`tolerance`), the use of free space (`space`), and the diagnosis of problems
//! from the nodes' reports.

pub mod controller;
pub mod diagnosis;
mod error;
pub mod failure;
pub mod fill_order;
pub mod growth;
pub mod heartbeat_plan;
mod older_peers;
pub mod report;
pub mod secret;
pub mod space;
pub mod tolerance;
mod topology;

pub use error::StartError;
pub use fill_order::{count_spare_pieces, rows_in_fill_order};
pub use secret::{ClusterSecret, RootCredentials};
