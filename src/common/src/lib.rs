//! Code that the parts of the `cairn` command share: the connection to an endpoint, files of secrets, shutdown signals
//! and error formatting.

pub mod endpoint;
pub mod error;
pub mod json;
pub mod minio_root;
pub mod secret_file;
pub mod shutdown;
pub mod terminal;
