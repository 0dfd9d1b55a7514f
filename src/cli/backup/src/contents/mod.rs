//! Reads the buckets and objects in a backup without a cluster, and names those that the repository cannot restore.

mod damage;
mod group;
mod search;

pub use self::damage::Damage;
pub use self::group::{Group, Listing, version_name};
pub use self::search::{Loss, Place};
