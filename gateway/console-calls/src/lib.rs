//! How the web console reaches data: calls on behalf of the logged-in user, listings and ZIP archives.
//!
//! This crate loops over keys and object bytes, so it is optimized. The pages, in `cairn-gateway-console`, are not.

pub mod archive;
pub mod call;
pub mod listing;
pub mod users;
