//! Signs and retries requests to the S3 API and the admin API, over any [`Transport`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow};
use bytes::Bytes;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::auth::sign::{Credentials, Unsigned, payload_hash, sign_headers, uri_encode};
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use parking_lot::RwLock;
use zeroize::Zeroizing;

use cairn_gateway_remote::{Backoff, ErrorResponse, code_of, is_throttled, status_of, with_md5};

/// Maximum size of a response, in bytes. The largest is the list of all policies.
pub const MAX_RESPONSE_LEN: usize = 64 << 20;

/// The first retry delay, which doubles each time.
const FIRST_DELAY: Duration = Duration::from_millis(200);

/// Retries after a server error. Their delays add up to 51 seconds, which outlasts an election.
const SERVER_ERROR_RETRIES: u32 = 8;

/// Retries at startup while the cluster rejects root's keys (6 seconds). Another node may be about to store them.
const UNKNOWN_KEY_RETRIES: u32 = 5;

/// Carries a signed request to a gateway.
pub trait Transport: Send + Sync {
    /// Sends a request whose URI is a path and query. Fails only if there is no complete response.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>>>;
}

/// An unsigned request. Repeating one has no further effect. The body may hold a secret.
pub(super) struct Call {
    pub method: Method,
    pub path: String,
    pub query: String,
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: Zeroizing<String>,
}

impl Call {
    /// A request for a bucket, or for the list of buckets if `bucket` is empty.
    pub fn s3(method: Method, bucket: &str, query: &str) -> Self {
        let (path, query) = (format!("/{}", uri_encode(bucket)), query.to_owned());
        Self { method, path, query, headers: Vec::new(), body: Zeroizing::default() }
    }

    pub fn admin(method: Method, segments: &[&str]) -> Self {
        let segments: Vec<_> = segments.iter().map(|segment| uri_encode(segment)).collect();
        Self { path: format!("/_cairn/admin/v1/{}", segments.join("/")), ..Self::s3(method, "", "") }
    }

    pub fn with_body(self, body: String) -> Self {
        Self { body: Zeroizing::new(body), ..self }
    }
}

/// A connection to a gateway, with the keys that sign its requests.
pub struct Client {
    transport: Box<dyn Transport>,
    pub(super) host: String,
    /// The path of the endpoint's URL, without a trailing slash.
    pub(super) prefix: String,
    /// Whether to sign without `prefix`, because a proxy strips it.
    strips_prefix: AtomicBool,
    access_key: String,
    secret_key: Zeroizing<String>,
    pub(super) session_token: Option<String>,
    region: RwLock<String>,
    is_starting: bool,
}

impl Client {
    pub(super) fn new(transport: Box<dyn Transport>, (access_key, secret_key): (&str, &str), region: &str) -> Self {
        Self {
            transport,
            // An IP address is under no `--domain`, so it never names a bucket.
            host: "127.0.0.1".to_owned(),
            prefix: String::new(),
            strips_prefix: AtomicBool::new(false),
            access_key: access_key.to_owned(),
            secret_key: Zeroizing::new(secret_key.to_owned()),
            session_token: None,
            region: RwLock::new(region.to_owned()),
            is_starting: false,
        }
    }

    /// Creates a client for the gateway of a starting process, with root's access key and secret key.
    pub fn at_startup(transport: Box<dyn Transport>, root: (&str, &str), region: &str) -> Self {
        Self { is_starting: true, ..Self::new(transport, root, region) }
    }

    /// Sends a request, and retries on throttling and transient failures. Returns the response body.
    pub(super) async fn send(&self, call: &Call) -> Result<Bytes> {
        let (mut failures, mut backoff, mut may_learn_region) = (0, Backoff::default(), true);
        loop {
            let error = match self.send_once(call).await {
                Ok(body) => return Ok(body),
                Err(error) => error,
            };
            let is_corrected = match code_of(&error) {
                Some("AuthorizationHeaderMalformed") => std::mem::take(&mut may_learn_region),
                Some("SignatureDoesNotMatch") if !self.prefix.is_empty() => {
                    !self.strips_prefix.swap(true, Ordering::Relaxed)
                }
                _ => false,
            };
            if is_corrected || backoff.wait_if_throttled(&error).await {
                continue;
            }
            if failures >= self.retries(&error) {
                return Err(match self.is_starting && is_wrong_key(&error) {
                    true => error.context("set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY to the cluster's keys"),
                    false => error,
                });
            }
            tokio::time::sleep(FIRST_DELAY * (1 << failures)).await;
            failures += 1;
        }
    }

    /// Returns how often a request that fails with `error` is retried.
    fn retries(&self, error: &Error) -> u32 {
        match status_of(error) {
            _ if is_throttled(error) => 0,
            _ if self.is_starting && is_wrong_key(error) => UNKNOWN_KEY_RETRIES,
            Some(status) if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED => SERVER_ERROR_RETRIES,
            // A connection was refused or dropped.
            None if !cairn_cli_common::endpoint::is_response_timeout(error) => 2,
            _ => 0,
        }
    }

    async fn send_once(&self, call: &Call) -> Result<Bytes> {
        let (head, body) = self.transport.send(self.sign(call)?).await?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let (error, region) = ErrorResponse::parse(head.status, &head.headers, &body);
        if let Some(region) = region {
            *self.region.write() = region;
        }
        Err(anyhow!(error))
    }

    fn sign(&self, call: &Call) -> Result<Request<Bytes>> {
        let body = call.body.as_bytes();
        let mut headers = if body.is_empty() { HeaderMap::new() } else { with_md5(body)? };
        headers.insert(header::HOST, HeaderValue::from_str(&self.host)?);
        for &(name, value) in &call.headers {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if let Some(token) = &self.session_token {
            let token = HeaderValue::from_str(token).context("the session token contains invalid characters")?;
            headers.insert("x-amz-security-token", token);
        }
        let path = format!("{}{}", self.prefix, call.path);
        let raw_path = if self.strips_prefix.load(Ordering::Relaxed) { &call.path } else { &path };
        let unsigned = Unsigned { method: &call.method, raw_path, raw_query: &call.query, headers: &headers };
        let credentials = Credentials { access_key: &self.access_key, secret_key: &self.secret_key };
        let rules = Rules::s3(self.region.read().as_str());
        let signed = sign_headers(&unsigned, &payload_hash(body), credentials, &rules, now_ms())?;
        headers.extend(signed);
        if call.method != Method::GET {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        let uri = if call.query.is_empty() { path } else { format!("{path}?{}", call.query) };
        let mut request = Request::builder().method(call.method.clone()).uri(uri).body(Bytes::copy_from_slice(body))?;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

fn is_wrong_key(error: &Error) -> bool {
    matches!(code_of(error), Some("InvalidAccessKeyId" | "SignatureDoesNotMatch"))
}
