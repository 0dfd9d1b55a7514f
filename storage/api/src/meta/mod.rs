//! The commands, queries and records of the metadata groups. `cairn-storage-meta` applies and stores them.

pub mod backup;
pub mod command;
mod error;
pub mod history;
pub mod lifecycle;
pub mod notification;
pub mod query;
pub mod record;
pub mod replication;
mod scope;

pub use command::{Batch, Command, Envelope, Outcome, Rejection, RootCommand};
pub use error::StoreError;
pub use query::{Answer, Query};
pub use scope::Scope;
