//! The commands that send bulk S3 traffic over a low-level client of their own: `cairn import` and `cairn bench`.

pub mod bench;
pub mod declare;
pub mod import;
mod store;
