//! The low-level S3 client of `cairn-gateway-remote`, set up from command-line options. Used by imports and backups,
//! which pass through data that they do not interpret, and by benchmarks, which need low client overhead.

use anyhow::Result;
pub use cairn_gateway_remote::{
    Backoff, ErrorResponse, MAX_BUCKETS, Product, S3Request, Store, code_of, elements, is_throttled, is_transient,
    read_bucket_names, status_of, with_md5,
};

use crate::endpoint::{ConnectOptions, client, parse};

/// Creates a client for the store at `url`. Sends no request.
///
/// # Errors
/// The URL is invalid, or the CA certificates cannot be read.
pub fn connect(url: &str, connection: &ConnectOptions, keys: (String, String), region: String) -> Result<Store> {
    let base = parse(url)?;
    Ok(Store::with_client(client(&base, connection)?, base, keys, region))
}
