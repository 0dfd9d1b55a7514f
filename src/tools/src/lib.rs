//! The commands that use a low-level S3 client instead of the AWS SDK: `cairn import` and `cairn bench`.

pub mod bench;
pub mod import;
pub mod store;
