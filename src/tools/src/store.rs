//! The low-level S3 client of `cairn-gateway-remote`, set up from command-line options. Used by imports, which pass
//! through data that they do not interpret, and by benchmarks, which need low client overhead.

use std::ops::Deref;

use anyhow::Result;
use cairn_cli_common::endpoint::{ConnectOptions, client, parse};
pub use cairn_gateway_remote::{
    Backoff, ErrorResponse, MAX_BUCKETS, Product, S3Request, code_of, elements, is_throttled, read_bucket_names,
    status_of, with_md5,
};

/// A client for one store. It dereferences to [`cairn_gateway_remote::Store`], which sends the requests.
pub struct Store(cairn_gateway_remote::Store);

impl Store {
    /// Creates a client for the store at `url`. Sends no request.
    ///
    /// # Errors
    /// The URL is invalid, or the CA certificates cannot be read.
    pub fn new(url: &str, connection: &ConnectOptions, keys: (String, String), region: String) -> Result<Self> {
        let base = parse(url)?;
        Ok(Self(cairn_gateway_remote::Store::with_client(client(&base, connection)?, base, keys, region)))
    }

    /// Sends the token of temporary credentials with each request. An empty token counts as none.
    pub fn with_session_token(self, token: Option<String>) -> Self {
        Self(self.0.with_session_token(token))
    }

    /// Returns a client for the same store with other credentials, and with another region if one is given.
    pub fn signing_as(&self, access_key: &str, secret_key: &str, region: Option<&str>) -> Self {
        Self(self.0.signing_as(access_key, secret_key, region))
    }
}

impl Deref for Store {
    type Target = cairn_gateway_remote::Store;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
