//! Reads the buckets and objects in a backup without a cluster, and names those that the repository cannot restore.

mod damage;
mod group;
mod search;

pub use self::damage::BackupDamage;
pub use self::group::{BackupListing, UnpackedGroup, s3_version_id};
pub use self::search::{BackupLoss, LossKind};
