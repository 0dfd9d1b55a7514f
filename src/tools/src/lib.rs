//! The commands that use a low-level S3 client instead of the AWS SDK: `cairn import`, `bench`, `apply` and `export`.

pub mod bench;
pub mod declare;
pub mod import;
pub mod store;
