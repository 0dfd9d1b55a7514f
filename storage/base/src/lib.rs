//! The building blocks of Cairn's storage layer: identifiers, chunk placement, buffers and crash-safe file I/O.
//!
//! It depends on no database and opens no socket.

pub mod backoff;
pub mod ballast;
pub mod buffer;
pub mod database_error;
pub mod database_opening;
mod deprecated;
pub mod descriptors;
pub mod direct;
pub mod disk_share;
pub mod durable;
pub mod incremental_budget;
pub mod layout;
pub mod lease;
pub mod memory;
pub mod memory_wait;
pub mod placement;
pub mod probe;
pub mod queue;
pub mod reload;
pub mod request_context;
pub mod runtime;
pub mod scrape;
pub mod shard;
pub mod supervisor;
pub mod text_file;
pub mod timer;
pub mod types;
pub mod x509;
