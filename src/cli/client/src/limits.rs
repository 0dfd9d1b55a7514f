//! S3's limits on multipart uploads.

/// S3's minimum and maximum part size, in bytes. The maximum is also the limit of CopyObject.
pub const MIN_PART_SIZE: u64 = 5 << 20;
pub const MAX_PART_SIZE: u64 = 5 << 30;
pub const MAX_PARTS: u64 = 10_000;
