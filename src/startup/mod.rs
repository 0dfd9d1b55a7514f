//! Starts and stops the server processes. [`serve`] runs the steps in order, and each other module is one step.

mod banner;
pub mod descriptors;
mod first_start;
mod limits;
mod listeners;
mod metrics;
mod minio_import;
mod node_options;
mod own_gateway;
mod process;
mod provision;
mod readiness;
mod ready_file;
mod rejoin;
mod self_signed;
pub mod serve;
mod tls;
