//! The client: addresses, signs, sends and retries requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_gateway_admin_types::call;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{
    RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers, payload_hash, presigned_query,
    uri_encode,
};
use cairn_gateway_protocol::lineage;
use cairn_storage_base::backoff;
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, header};
use md5::{Digest, Md5};
use parking_lot::RwLock;
use reqwest::{Body, Client, RequestBuilder, Response, Url};
use zeroize::Zeroizing;

use crate::backoff::ThrottleBackoff;
use crate::errors::{is_throttled, is_transient};
use crate::idle::TransferWatchdog;
use crate::response::{
    ErrorResponse, StoreProduct, read_body_up_to, read_bucket_names, read_short_body, s3_error_code,
};

/// Maximum attempts of a request that fails with a transient error.
const MAX_ATTEMPTS: u32 = 6;
const RETRY_DELAYS: backoff::Backoff = backoff::Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// Timeout for a request that is not retried.
const NO_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Maximum size of a document, in bytes. It allows for [`MAX_BUCKETS`] in one page.
const MAX_DOCUMENT_LEN: usize = 256 << 20;

/// The most buckets that an account can have in S3.
pub const MAX_BUCKETS: usize = 1_000_000;

/// A request without its body.
#[derive(Debug, Clone, Default)]
pub struct RemoteRequest<'a> {
    pub method: Method,
    pub bucket: &'a str,
    pub key: &'a str,
    /// Query parameters as (name, value), sorted by name.
    pub query: Vec<(&'a str, String)>,
    pub headers: HeaderMap,
}

/// A request to a path that is not that of an object. The path and the query are percent-encoded, and the body may hold
/// a secret.
#[derive(Clone, Default)]
pub struct RawRequest {
    pub method: Method,
    pub path: String,
    pub query: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl RawRequest {
    /// A restored chunk is checked against the BLAKE3 hash in its signed path, so SHA-256 would only cost time.
    fn payload_hash(&self) -> String {
        let is_chunk = self.path.starts_with("/_cairn/admin/v1/restore/chunks/");
        if is_chunk { UNSIGNED_PAYLOAD.to_owned() } else { payload_hash(&self.body) }
    }
}

impl From<call::AdminRequestParts> for RawRequest {
    fn from(call::AdminRequestParts { route, segments, query, body }: call::AdminRequestParts) -> Self {
        let segments: Vec<_> = segments.iter().map(|segment| uri_encode(segment)).collect();
        let query: Vec<_> = query.iter().map(|(name, value)| format!("{name}={}", uri_encode(value))).collect();
        let method = route.method.parse().unwrap_or_default();
        let path = format!("/_cairn/{}", segments.join("/"));
        Self { method, path, query: query.join("&"), headers: HeaderMap::new(), body: body.into() }
    }
}

/// Carries signed requests to a store in this process.
pub trait StoreTransport: Send + Sync {
    /// Names the store in messages.
    fn describe(&self) -> String;

    /// Sends a request whose URI is a path and query. Fails only if there is no response.
    fn send(&self, request: http::Request<Body>) -> BoxFuture<'_, Result<http::Response<Body>>>;
}

/// A store's address and the credentials for it. Requests are path-style. Unless a method has a timeout of its own, a
/// request fails only when it has made no progress for [`crate::IDLE_TIMEOUT`].
pub struct RemoteStore {
    client: Client,
    base_url: Url,
    access_key: String,
    secret_key: Zeroizing<String>,
    session_token: Option<String>,
    region: RwLock<String>,
    is_cairn: AtomicBool,
    /// Whether to sign without the path of `base_url`, because a proxy strips it.
    strips_prefix: AtomicBool,
    transport: Option<Arc<dyn StoreTransport>>,
    watchdog: TransferWatchdog,
}

impl RemoteStore {
    /// Creates a client for the store at `base_url`. Sends no request. `client` must use HTTP/1.1 and follow no redirects,
    /// because a signature covers one host and path.
    pub fn with_client(
        client: Client,
        base_url: Url,
        (access_key, secret_key): (String, String),
        region: String,
    ) -> Self {
        let region = RwLock::new(region);
        let (is_cairn, strips_prefix) = Default::default();
        Self {
            client,
            base_url,
            access_key,
            secret_key: secret_key.into(),
            session_token: None,
            region,
            is_cairn,
            strips_prefix,
            transport: None,
            watchdog: TransferWatchdog::default(),
        }
    }

    /// Sends all requests through `transport` instead of the network.
    pub fn with_transport(self, transport: Box<dyn StoreTransport>) -> Self {
        Self { transport: Some(transport.into()), ..self }
    }

    /// Like [`Self::with_transport`], for a store that has no URL.
    ///
    /// # Errors
    /// The HTTP client, which only builds the requests, cannot be set up.
    pub fn in_process(transport: Arc<dyn StoreTransport>, keys: (String, String), region: String) -> Result<Self> {
        // An IP address is under no `--domain`, so it never names a bucket.
        let base_url = Url::parse("http://127.0.0.1")?;
        let client = Client::builder().tls_certs_only([]).no_proxy().build()?;
        Ok(Self { transport: Some(transport), ..Self::with_client(client, base_url, keys, region) })
    }

    /// Sends a request below the store's URL. It is repeated only to correct its signature: without the URL's path, or,
    /// if `may_learn_region`, for the region that the store names.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    #[inline(never)]
    pub fn send_raw_correcting_signature<'a>(
        &'a self,
        request: &'a RawRequest,
        timeout: Duration,
        mut may_learn_region: bool,
    ) -> BoxFuture<'a, Result<Response>> {
        let mut url = self.base_url.clone();
        let prefix = self.base_url.path().trim_end_matches('/');
        url.set_path(&format!("{prefix}{}", request.path));
        url.set_query((!request.query.is_empty()).then_some(&request.query));
        Box::pin(async move {
            let mut may_strip_prefix = !prefix.is_empty() && !self.strips_prefix.load(Ordering::Relaxed);
            loop {
                let headers = add_host_header(request.headers.clone(), &url)?;
                let hash = request.payload_hash();
                let result = self
                    .sign_and_send(
                        &request.method,
                        url.clone(),
                        headers,
                        Some(timeout),
                        hash,
                        request.body.clone().into(),
                    )
                    .await;
                match result.as_ref().err().and_then(s3_error_code) {
                    Some("AuthorizationHeaderMalformed") if std::mem::take(&mut may_learn_region) => {}
                    Some("SignatureDoesNotMatch") if std::mem::take(&mut may_strip_prefix) => {
                        self.strips_prefix.store(true, Ordering::Relaxed)
                    }
                    _ => return result,
                }
            }
        })
    }

    /// Sends the token of temporary credentials with each request. An empty token counts as none.
    pub fn with_session_token(self, token: Option<String>) -> Self {
        Self { session_token: token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty()), ..self }
    }

    /// Sends a request with an in-memory body, and retries on throttling and transient failures.
    ///
    /// # Errors
    /// An [`ErrorResponse`], or a transport error.
    pub async fn send_with_retries(&self, request: &RemoteRequest<'_>, body: &[u8]) -> Result<Response> {
        let mut failures = 0;
        let mut backoff = ThrottleBackoff::default();
        let mut may_learn_region = true;
        loop {
            let error = match self.send_signed(request, None, payload_hash(body), body.to_vec().into()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // That error names the right region, which `Self::read_error_and_learn_region` has stored for the next attempt.
            let is_wrong_region = s3_error_code(&error) == Some("AuthorizationHeaderMalformed");
            if (is_wrong_region && std::mem::take(&mut may_learn_region)) || backoff.wait_if_throttled(&error).await {
                continue;
            }
            if !is_transient(&error) || is_throttled(&error) || failures + 1 == MAX_ATTEMPTS {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAYS.nth_delay(failures)).await;
            failures += 1;
        }
    }

    /// Requests `len` bytes of an object.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`], or the response has a different length.
    pub async fn send_expecting_len(&self, request: &RemoteRequest<'_>, len: u64) -> Result<Response> {
        let response = self.send_with_retries(request, b"").await?;
        ensure!(
            response.content_length().is_none_or(|reported| reported == len),
            "the object was replaced while it was being read"
        );
        Ok(response)
    }

    /// Like [`Self::send_expecting_len`], without retries and without checking the length.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn get_once(&self, request: &RemoteRequest<'_>, _len: u64) -> Result<Response> {
        self.send_signed(request, None, payload_hash(b""), Body::default()).await
    }

    /// Fetches a document of up to 256 MiB, and retries if the response is truncated.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn fetch_document(&self, request: &RemoteRequest<'_>) -> Result<Bytes> {
        for _ in 1..MAX_ATTEMPTS {
            match read_body_up_to(self.send_with_retries(request, b"").await?, MAX_DOCUMENT_LEN).await {
                Err(error) if is_transient(&error) => {}
                result => return Ok(result?.into()),
            }
        }
        Ok(read_body_up_to(self.send_with_retries(request, b"").await?, MAX_DOCUMENT_LEN).await?.into())
    }

    /// Sends a request with a streaming body, which cannot be retried.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn send_streaming(&self, mut request: RemoteRequest<'_>, len: u64, body: Body) -> Result<Response> {
        request.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(len));
        if request.headers.contains_key(lineage::SNOWBALL_HEADER) {
            request.headers.insert(lineage::KEEP_ARCHIVE_HEADER, HeaderValue::from_static("true"));
        }
        self.send_signed(&request, None, UNSIGNED_PAYLOAD.to_owned(), body).await
    }

    /// Sends a request with an in-memory body, without retries. The store has `timeout` to respond in full.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn send_once(&self, request: &RemoteRequest<'_>, body: Vec<u8>, timeout: Duration) -> Result<Response> {
        self.send_signed(request, Some(timeout), payload_hash(&body), body.into()).await
    }

    /// Sends a request without a body and without retries.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn send_bodiless_once(&self, request: &RemoteRequest<'_>) -> Result<Response> {
        self.send_signed(request, Some(NO_RETRY_TIMEOUT), UNSIGNED_PAYLOAD.to_owned(), Body::default()).await
    }

    /// Like [`Self::send_bodiless_once`], using a presigned URL.
    pub async fn send_presigned(&self, request: &RemoteRequest<'_>) -> Result<Response> {
        let mut request = request.clone();
        request.query.extend(self.session_token.clone().map(|token| ("X-Amz-Security-Token", token)));
        let (mut url, headers) = self.url_and_headers(&request)?;
        let unsigned = RequestToSign {
            method: &request.method,
            raw_path: url.path(),
            raw_query: url.query().unwrap_or_default(),
            headers: &headers,
        };
        let query =
            presigned_query(&unsigned, self.credentials(), &self.signing_rules(), now_ms(), NO_RETRY_TIMEOUT.as_secs());
        url.set_query(Some(&query));
        self.send_and_learn_region(
            self.client.request(request.method.clone(), url).headers(headers),
            Some(NO_RETRY_TIMEOUT),
        )
        .await
    }

    /// Returns a client for the same store with other credentials, and with another region if one is given.
    pub fn with_credentials(&self, access_key: &str, secret_key: &str, region: Option<&str>) -> Self {
        let keys = (access_key.to_owned(), secret_key.to_owned());
        let region = region.map_or_else(|| self.region.read().clone(), str::to_owned);
        Self {
            session_token: self.session_token.clone().filter(|_| access_key == self.access_key),
            transport: self.transport.clone(),
            is_cairn: AtomicBool::new(self.is_cairn.load(Ordering::Relaxed)),
            ..Self::with_client(self.client.clone(), self.base_url.clone(), keys, region)
        }
    }

    /// Returns the store's URL without any embedded credentials.
    pub fn endpoint(&self) -> String {
        if let Some(transport) = &self.transport {
            return transport.describe();
        }
        self.base_url.origin().ascii_serialization() + self.base_url.path().trim_end_matches('/')
    }

    /// Whether the store is Cairn, according to its responses so far.
    pub fn is_cairn(&self) -> bool {
        self.is_cairn.load(Ordering::Relaxed)
    }

    pub fn credentials(&self) -> SigningCredentials<'_> {
        SigningCredentials { access_key: &self.access_key, secret_key: &self.secret_key }
    }

    fn signing_rules(&self) -> SignatureRules {
        SignatureRules::for_s3(self.region.read().as_str())
    }

    /// Returns a request's URL and headers, including `Host`.
    fn url_and_headers(&self, request: &RemoteRequest<'_>) -> Result<(Url, HeaderMap)> {
        // A URL resolves `.` and `..` unless the slashes around them are escaped. Cairn then takes the key literally;
        // another store might resolve it after all, and address a different key or bucket.
        let slash = match has_dot_segment(request.key) {
            false => "/",
            true if self.is_cairn.load(Ordering::Relaxed) => "%2F",
            true => bail!("a key with a `.` or `..` segment cannot be expressed in a URL for this store"),
        };
        let mut url = self.base_url.clone();
        let key = request.key.split('/').map(uri_encode).collect::<Vec<_>>().join(slash);
        let path = if request.bucket.is_empty() { String::new() } else { format!("{}{slash}{key}", request.bucket) };
        url.set_path(&format!("{}/{path}", self.base_url.path().trim_end_matches('/')));
        let pairs = request.query.iter().map(|(name, value)| format!("{}={}", uri_encode(name), uri_encode(value)));
        let query = pairs.collect::<Vec<_>>().join("&");
        url.set_query((!query.is_empty()).then_some(&query));
        let headers = add_host_header(request.headers.clone(), &url)?;
        Ok((url, headers))
    }

    async fn send_signed(
        &self,
        request: &RemoteRequest<'_>,
        timeout: Option<Duration>,
        hash: String,
        body: Body,
    ) -> Result<Response> {
        let (url, headers) = self.url_and_headers(request)?;
        self.sign_and_send(&request.method, url, headers, timeout, hash, body).await
    }

    #[inline(never)]
    fn sign_and_send<'a>(
        &'a self,
        method: &'a Method,
        url: Url,
        mut headers: HeaderMap,
        timeout: Option<Duration>,
        hash: String,
        body: Body,
    ) -> BoxFuture<'a, Result<Response>> {
        Box::pin(async move {
            if let Some(token) = &self.session_token {
                let token = HeaderValue::from_str(token).context("the session token contains invalid characters")?;
                headers.insert("x-amz-security-token", token);
            }
            // Leave `Content-Length` unsigned, because a proxy may change the transfer encoding.
            let len = headers.remove(header::CONTENT_LENGTH);
            let stripped_prefix = if self.strips_prefix.load(Ordering::Relaxed) {
                self.base_url.path().trim_end_matches('/')
            } else {
                ""
            };
            let raw_path = url.path().strip_prefix(stripped_prefix).unwrap_or_default();
            let unsigned =
                RequestToSign { method, raw_path, raw_query: url.query().unwrap_or_default(), headers: &headers };
            let signed =
                build_signature_headers(&unsigned, &hash, self.credentials(), &self.signing_rules(), now_ms())?;
            headers.extend(signed);
            headers.extend(len.map(|len| (header::CONTENT_LENGTH, len)));
            self.send_and_learn_region(self.client.request(method.clone(), url).headers(headers).body(body), timeout)
                .await
        })
    }

    /// Sends a request that has `timeout` to complete, or else an idle timeout.
    async fn send_and_learn_region(&self, request: RequestBuilder, timeout: Option<Duration>) -> Result<Response> {
        let no_response = || format!("no response from {}", self.base_url);
        let response = match (&self.transport, timeout) {
            (Some(transport), _) => transport.send(to_in_process_request(request.build()?)?).await?.into(),
            // Strip the URL from errors, because it may hold a signature.
            (None, Some(timeout)) => {
                request.timeout(timeout).send().await.map_err(reqwest::Error::without_url).with_context(no_response)?
            }
            (None, None) => Box::pin(self.watchdog.send_with_stall_timeout(&self.client, request.build()?))
                .await
                .with_context(no_response)?,
        };
        // Cairn accepts a ListBuckets for us-east-1 in any region, and names the right one here.
        if let Some(region) = response.headers().get("x-cairn-region").and_then(|value| value.to_str().ok()) {
            region.clone_into(&mut self.region.write());
        }
        // An error may come from a proxy in front of Cairn.
        let is_cairn = StoreProduct::from_headers(response.headers()) == StoreProduct::Cairn;
        if is_cairn || response.status().is_success() {
            self.is_cairn.store(is_cairn, Ordering::Relaxed);
        }
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.read_error_and_learn_region(response).await)
    }

    async fn read_error_and_learn_region(&self, response: Response) -> anyhow::Error {
        let status = response.status();
        let headers = response.headers().clone();
        let (error, region) =
            ErrorResponse::parse(status, &headers, &read_short_body(response).await.unwrap_or_default());
        if let Some(region) = region {
            *self.region.write() = region;
        }
        anyhow!(error)
    }

    /// Finds the region that the store requires in signatures.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn discover_region(&self, timeout: Duration) -> Result<String> {
        let path = "/".to_owned();
        let query = "max-buckets=1".to_owned();
        let request = RawRequest { method: Method::GET, path, query, headers: HeaderMap::new(), body: Bytes::new() };
        self.send_raw_correcting_signature(&request, timeout, true).await?;
        Ok(self.region.read().clone())
    }

    /// Lists the buckets, and thereby learns the region that the store requires in signatures.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn list_bucket_names(&self) -> Result<Vec<String>> {
        let mut buckets = Vec::new();
        let mut list = RemoteRequest { method: Method::GET, ..RemoteRequest::default() };
        loop {
            let token = read_bucket_names(&self.fetch_document(&list).await?, &mut buckets)?;
            if token.is_empty() {
                return Ok(buckets);
            }
            let next = vec![("continuation-token", token)];
            ensure!(next != list.query && buckets.len() <= MAX_BUCKETS, "the bucket listing does not terminate");
            list.query = next;
        }
    }

    /// Checks that a bucket exists and can be listed, without needing `s3:ListAllMyBuckets`. Returns the store's
    /// software.
    ///
    /// # Errors
    /// As [`Self::send_with_retries`].
    pub async fn probe_bucket(&self, bucket: &str) -> Result<StoreProduct> {
        let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
        let response = self
            .send_with_retries(&RemoteRequest { method: Method::GET, bucket, query, ..RemoteRequest::default() }, b"")
            .await?;
        Ok(StoreProduct::from_headers(response.headers()))
    }
}

fn add_host_header(mut headers: HeaderMap, url: &Url) -> Result<HeaderMap> {
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or(host.to_owned(), |port| format!("{host}:{port}"));
    headers.insert(header::HOST, HeaderValue::from_str(&host)?);
    Ok(headers)
}

fn to_in_process_request(request: reqwest::Request) -> Result<http::Request<Body>> {
    let (mut head, body) = http::Request::<Body>::try_from(request)?.into_parts();
    head.uri = head.uri.path_and_query().context("the URL has no path")?.clone().into();
    Ok(http::Request::from_parts(head, body))
}

/// Whether `key` has a `.` or `..` segment. A [`RemoteStore`] sends such a key only after a response has shown it to be Cairn.
pub fn has_dot_segment(key: &str) -> bool {
    key.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Returns the `Content-MD5` header, which S3 requires for some documents.
pub fn content_md5_headers(document: &[u8]) -> Result<HeaderMap> {
    let md5 = BASE64.encode(Md5::digest(document));
    Ok(HeaderMap::from_iter([(http::HeaderName::from_static("content-md5"), HeaderValue::try_from(md5)?)]))
}
