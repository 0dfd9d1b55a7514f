//! The low-level S3 client of `cairn-gateway-remote`, set up from command-line options. Used by imports and backups,
//! which pass through data that they do not interpret, and by benchmarks, which need low client overhead.

use anyhow::Result;
pub use cairn_gateway_remote::{
    ErrorResponse, MAX_BUCKETS, RemoteRequest, RemoteStore, StoreProduct, StoreTransport, ThrottleBackoff,
    content_md5_headers, error_status, for_each_xml_child, is_throttled, is_transient, read_bucket_names,
    s3_error_code,
};

use crate::endpoint::{ConnectOptions, build_http_client, parse_http_url};

/// Creates a client for the store at `url`. Sends no request.
///
/// # Errors
/// The URL is invalid, or the CA certificates cannot be read.
pub fn create_client(
    url: &str,
    connection: &ConnectOptions,
    keys: (String, String),
    region: String,
) -> Result<RemoteStore> {
    let base = parse_http_url(url)?;
    Ok(RemoteStore::with_client(build_http_client(&base, connection)?, base, keys, region))
}
