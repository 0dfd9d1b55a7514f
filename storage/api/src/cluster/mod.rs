//! Cluster administration that needs no network: the secrets, the planning of cluster map changes (`controller`), and
//! the diagnosis of problems from the nodes' reports.

pub mod controller;
pub mod diagnosis;
mod error;
pub mod fill_order;
pub mod report;
pub mod secret;

pub use error::StartError;
pub use fill_order::{fill_order, spare_pieces};
pub use secret::{RootCredentials, Secret};
