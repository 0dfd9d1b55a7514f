//! Retries the requests of a declared state to the S3 API and the admin API.

use bytes::Bytes;
use cairn_cli_common::endpoint::{self, AdminEndpoint};
use cairn_gateway_admin_types::call;
use cairn_storage_base::backoff;
use std::time::Duration;

use anyhow::{Error, Result};
use cairn_gateway_protocol::auth::sign::uri_encode;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use zeroize::Zeroizing;

use cairn_gateway_remote::{
    RawRequest, RemoteStore, ThrottleBackoff, content_md5_headers, error_status, is_throttled, read_body_up_to,
    s3_error_code,
};

/// Maximum size of a response, in bytes. The largest is the list of all policies.
const MAX_RESPONSE_LEN: usize = 64 << 20;

const RETRY_DELAYS: backoff::Backoff = backoff::Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// Retries after a server error. Their delays add up to 51 seconds, which outlasts an election.
const SERVER_ERROR_RETRIES: u32 = 8;

/// Retries at startup while the cluster rejects root's keys (6 seconds). Another node may be about to store them.
const UNKNOWN_KEY_RETRIES: u32 = 5;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// An unsigned request. Repeating one has no further effect. The body may hold a secret.
pub(crate) struct UnsignedRequest {
    pub method: Method,
    pub path: String,
    pub query: String,
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: Zeroizing<String>,
}

impl UnsignedRequest {
    /// A request for a bucket, or for the list of buckets if `bucket` is empty.
    pub fn for_bucket(method: Method, bucket: &str, query: &str) -> Self {
        let path = format!("/{}", uri_encode(bucket));
        let query = query.to_owned();
        Self { method, path, query, headers: Vec::new(), body: Zeroizing::default() }
    }

    pub fn with_body(self, body: String) -> Self {
        Self { body: Zeroizing::new(body), ..self }
    }
}

impl<R> From<call::AdminCall<R>> for UnsignedRequest {
    fn from(call: call::AdminCall<R>) -> Self {
        let RawRequest { method, path, query, body, .. } = call.request.into();
        Self {
            method,
            path,
            query,
            headers: Vec::new(),
            body: Zeroizing::new(String::from_utf8_lossy(&body).into_owned()),
        }
    }
}

/// A connection to a gateway, with the keys that sign its requests.
pub struct RetryingClient {
    store: RemoteStore,
    timeout: Duration,
    is_starting: bool,
}

impl RetryingClient {
    /// Creates a client for the endpoint, with the keys from the environment. Sends no request.
    pub(super) fn for_endpoint(endpoint: &AdminEndpoint) -> Result<Self> {
        let store = endpoint.create_client()?.with_session_token(endpoint.session_token());
        Ok(Self {
            store,
            timeout: endpoint.connection.timeout.map_or(RESPONSE_TIMEOUT, Into::into),
            is_starting: false,
        })
    }

    /// Like [`Self::for_endpoint`], for root's keys, which have no session token.
    pub(crate) fn for_root_without_session_token(endpoint: &AdminEndpoint) -> Result<Self> {
        let client = Self::for_endpoint(endpoint)?;
        Ok(Self { store: client.store.with_session_token(None), ..client })
    }

    /// Creates a client for the gateway of a starting process. `store` has root's keys.
    pub fn for_startup(store: RemoteStore) -> Self {
        Self { store, timeout: RESPONSE_TIMEOUT, is_starting: true }
    }

    /// Sends a request, and retries on throttling and transient failures. Returns the response body.
    pub(crate) async fn send_with_retries(&self, call: &UnsignedRequest) -> Result<Bytes> {
        let mut failures = 0;
        let mut backoff = ThrottleBackoff::default();
        loop {
            let error = match self.send_once(call).await {
                Ok(body) => return Ok(body),
                Err(error) => error,
            };
            if backoff.wait_if_throttled(&error).await {
                continue;
            }
            if failures >= self.max_retries(&error) {
                return Err(match self.is_starting && is_wrong_key(&error) {
                    true => error.context("set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY to the cluster's keys"),
                    false => error,
                });
            }
            tokio::time::sleep(RETRY_DELAYS.nth_delay(failures)).await;
            failures += 1;
        }
    }

    /// Returns how often a request that fails with `error` is retried.
    fn max_retries(&self, error: &Error) -> u32 {
        match error_status(error) {
            _ if is_throttled(error) => 0,
            _ if self.is_starting && is_wrong_key(error) => UNKNOWN_KEY_RETRIES,
            Some(status) if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED => SERVER_ERROR_RETRIES,
            // A connection was refused or dropped.
            None if !endpoint::is_response_timeout(error) => 2,
            _ => 0,
        }
    }

    async fn send_once(&self, call: &UnsignedRequest) -> Result<Bytes> {
        let body = Bytes::copy_from_slice(call.body.as_bytes());
        let mut headers = if body.is_empty() { HeaderMap::new() } else { content_md5_headers(&body)? };
        for &(name, value) in &call.headers {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if call.method != Method::GET {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        let request = RawRequest {
            method: call.method.clone(),
            path: call.path.clone(),
            query: call.query.clone(),
            headers,
            body,
        };
        let response_body = async {
            read_body_up_to(
                self.store.send_raw_correcting_signature(&request, self.timeout, true).await?,
                MAX_RESPONSE_LEN,
            )
            .await
        };
        response_body.await.map(Bytes::from).map_err(|error| match error_status(&error) {
            Some(_) => error,
            None => endpoint::explain_request_error(error, &self.store.endpoint(), self.timeout),
        })
    }
}

fn is_wrong_key(error: &Error) -> bool {
    matches!(s3_error_code(error), Some("InvalidAccessKeyId" | "SignatureDoesNotMatch"))
}
