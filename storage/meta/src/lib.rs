//! The deterministic state machine of the metadata groups and the root group: it turns commands into outcomes.
//!
//! Its only I/O is RocksDB. Commands carry the time and ids, and use no clock or randomness. It does not depend on
//! chunk stores, HTTP or S3's error codes.

mod apply;
pub mod archive;
#[cfg(test)]
mod check;
#[cfg(test)]
mod churn_test;
mod deprecated;
mod due;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod garbage_state;
mod history;
mod list;
#[cfg(test)]
mod model;
mod needed;
mod object_ref;
mod order;
mod overlay;
mod queries;
mod read;
mod replication;
mod shareable;
mod snapshot;
mod store;
pub mod synthetic;
#[cfg(test)]
mod testing;
mod usage;
mod versions;
mod view;

use cairn_storage_schema::{self as schema, error, paging, stored};

pub use error::MetaError;
pub use schema::column_families;
pub use snapshot::{SnapshotReader, TARGET_FRAME_LEN};
pub use store::{EntryResults, GroupStore};
