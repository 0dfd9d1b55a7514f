//! Reads the data directories of a stopped MinIO. All calls block, and none writes to a directory.
//!
//! The reader follows MinIO's "Bucket Versioning Design Guide" and the files that its releases of August 2023 to
//! January 2025 write. It refuses any other format by name.
//!
//! MinIO spreads its drives over pools, and each pool over erasure sets. An object lives in one set. On each of its
//! drives, `BUCKET/KEY/xl.meta` lists the versions, and `BUCKET/KEY/DATA-DIRECTORY/part.N` holds one shard of a part.

mod buckets;
mod checksum;
mod content;
mod deployment;
mod drive;
mod erasure;
mod evidence;
#[cfg(test)]
mod fuzz_test;
mod layout;
mod listing;
mod message_pack;
mod metadata;
mod pools;
mod quorum;
mod s2;
mod shards;
mod survey;
mod version;
mod walk;

pub use self::buckets::BucketSettings;
pub use self::checksum::StoredChecksum;
pub use self::content::ContentReader;
pub use self::deployment::MinioDisks;
pub use self::drive::SYSTEM_DIRECTORY;
pub use self::evidence::ContentHasher;
pub use self::listing::{KeyListing, UnservedFiles};
pub use self::pools::POOL_LIST_KEY;
pub use self::survey::{DiskSurvey, IDENTITY_FOLDER, activity_stamp, allocated_bytes};
pub use self::version::{Evidence, StoredObject, StoredVersion, VerifiedContent, VersionState};
