//! MinIO's data directories as the source of an import.
//!
//! They supply listings and identities directly. For objects and settings they respond to the importer's requests as
//! MinIO would, so that both sources share all the code that copies and compares.

mod buffers;
mod cache;
mod error;
mod headers;
mod identities;
mod requests;
mod source;

pub use self::error::{UNREADABLE_CODE, UnreadableOnDisk};
pub use self::source::{DiskListing, DiskSource};
