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
pub mod load;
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

pub use command::{Command, CommandBatch, CommandEnvelope, CommandOutcome, Rejection, RootCommand};
pub use error::StoreError;
pub use query::{Query, QueryResponse};
pub use request::{TypedCommand, TypedQuery, TypedRequest, UnexpectedResponse};
pub use scope::CacheScope;
