//! The commands, queries and records of the metadata groups. `cairn-storage-meta` applies and stores them.

pub mod backup;
pub mod changes;
pub mod command;
pub mod commands;
mod error;
pub mod garbage;
pub mod history;
mod label;
pub mod lifecycle;
pub mod lineage;
pub mod notification;
pub mod pending;
pub mod queries;
pub mod query;
pub mod record;
pub mod replication;
mod request;
mod scope;
pub mod undelete;
pub mod usage;

pub use command::{Batch, Command, Envelope, Outcome, Rejection, RootCommand};
pub use error::StoreError;
pub use query::{Answer, Query};
pub use request::{Request, TypedCommand, TypedQuery, UnexpectedResponse};
pub use scope::Scope;
