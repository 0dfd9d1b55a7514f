//! The client: addresses, signs, sends and retries requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::auth::sign::{
    Credentials, UNSIGNED_PAYLOAD, Unsigned, payload_hash, presign, sign_headers, uri_encode,
};
use cairn_storage_base::types::now_ms;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use md5::{Digest, Md5};
use parking_lot::RwLock;
use reqwest::{Body, Client, RequestBuilder, Response, Url};

use crate::backoff::{Backoff, is_throttled};
use crate::response::{ErrorResponse, Product, code_of, read_bucket_names, short_body, status_of};

/// Maximum attempts of a request that gets a server error or no response. `PAUSE` is the first retry delay.
const ATTEMPTS: u32 = 6;
const PAUSE: Duration = Duration::from_millis(200);

/// Timeout for a response that carries no object data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for a request that is not retried.
const NO_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// The most buckets that an account can have in S3.
pub const MAX_BUCKETS: usize = 1_000_000;

/// A request without its body.
#[derive(Debug, Clone, Default)]
pub struct S3Request<'a> {
    pub method: Method,
    pub bucket: &'a str,
    pub key: &'a str,
    /// Query parameters as (name, value), sorted by name.
    pub query: Vec<(&'a str, String)>,
    pub headers: HeaderMap,
}

/// A store's address and the credentials for it. Requests are path-style.
pub struct Store {
    client: Client,
    base: Url,
    access_key: String,
    secret_key: String,
    session_token: Option<String>,
    region: RwLock<String>,
    /// Whether the latest response came from Cairn.
    is_cairn: AtomicBool,
}

impl Store {
    /// Creates a client for the store at `base`. Sends no request. `client` must use HTTP/1.1 and follow no redirects,
    /// because a signature covers one host and path.
    pub fn with_client(client: Client, base: Url, (access_key, secret_key): (String, String), region: String) -> Self {
        let (region, is_cairn) = (RwLock::new(region), AtomicBool::new(false));
        Self { client, base, access_key, secret_key, session_token: None, region, is_cairn }
    }

    /// Sends the token of temporary credentials with each request. An empty token counts as none.
    pub fn with_session_token(self, token: Option<String>) -> Self {
        Self { session_token: token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty()), ..self }
    }

    /// Sends a request with an in-memory body, and retries on throttling and transient failures.
    ///
    /// # Errors
    /// An [`ErrorResponse`], or a transport error.
    pub async fn send(&self, ask: &S3Request<'_>, body: &[u8]) -> Result<Response> {
        self.send_with_retries(ask, body, RESPONSE_TIMEOUT).await
    }

    /// Requests `len` bytes of an object. The timeout allows for a rate as low as 64 KiB per second.
    ///
    /// # Errors
    /// As [`Self::send`], or the response has a different length.
    pub async fn read(&self, ask: &S3Request<'_>, len: u64) -> Result<Response> {
        let response = self.send_with_retries(ask, b"", RESPONSE_TIMEOUT + Duration::from_secs(len >> 16)).await?;
        ensure!(
            response.content_length().is_none_or(|told| told == len),
            "the object was replaced while it was being read"
        );
        Ok(response)
    }

    /// Like [`Self::read`], without retries.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn read_once(&self, ask: &S3Request<'_>, len: u64) -> Result<Response> {
        self.send_signed(ask, RESPONSE_TIMEOUT + Duration::from_secs(len >> 16), payload_hash(b""), Body::default())
            .await
    }

    /// Fetches a document, and retries if the response is truncated.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn document(&self, ask: &S3Request<'_>) -> Result<Bytes> {
        for _ in 1..ATTEMPTS {
            if let Ok(text) = self.send(ask, b"").await?.bytes().await {
                return Ok(text);
            }
        }
        Ok(self.send(ask, b"").await?.bytes().await?)
    }

    async fn send_with_retries(&self, ask: &S3Request<'_>, body: &[u8], within: Duration) -> Result<Response> {
        let (mut failures, mut backoff, mut may_learn_region) = (0, Backoff::default(), true);
        loop {
            let error = match self.send_signed(ask, within, payload_hash(body), body.to_vec().into()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // That error names the right region, which `Self::refusal` has stored for the next attempt.
            let is_wrong_region = code_of(&error) == Some("AuthorizationHeaderMalformed");
            if (is_wrong_region && std::mem::take(&mut may_learn_region)) || backoff.wait_if_throttled(&error).await {
                continue;
            }
            let is_transient = |status: StatusCode| status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
            if !status_of(&error).is_none_or(is_transient) || is_throttled(&error) || failures + 1 == ATTEMPTS {
                return Err(error);
            }
            tokio::time::sleep(PAUSE * (1 << failures)).await;
            failures += 1;
        }
    }

    /// Sends a request with a streaming body, which cannot be retried.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn put(&self, mut ask: S3Request<'_>, len: u64, body: Body) -> Result<Response> {
        ask.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(len));
        let within = RESPONSE_TIMEOUT + Duration::from_secs(len >> 16);
        self.send_signed(&ask, within, UNSIGNED_PAYLOAD.to_owned(), body).await
    }

    /// Sends a request with an in-memory body, without retries. The store has `within` to respond in full.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_once(&self, ask: &S3Request<'_>, body: Vec<u8>, within: Duration) -> Result<Response> {
        self.send_signed(ask, within, payload_hash(&body), body.into()).await
    }

    /// Sends a request without a body and without retries.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn once(&self, ask: &S3Request<'_>) -> Result<Response> {
        self.send_signed(ask, NO_RETRY_TIMEOUT, UNSIGNED_PAYLOAD.to_owned(), Body::default()).await
    }

    /// Like [`Self::once`], using a presigned URL.
    pub async fn presigned(&self, ask: &S3Request<'_>) -> Result<Response> {
        let mut ask = ask.clone();
        ask.query.extend(self.session_token.clone().map(|token| ("X-Amz-Security-Token", token)));
        let (mut url, query, headers) = self.address(&ask)?;
        let unsigned = Unsigned { method: &ask.method, raw_path: url.path(), raw_query: &query, headers: &headers };
        let query = presign(&unsigned, self.credentials(), &self.rules(), now_ms(), NO_RETRY_TIMEOUT.as_secs());
        url.set_query(Some(&query));
        self.response(self.client.request(ask.method.clone(), url).headers(headers).timeout(NO_RETRY_TIMEOUT)).await
    }

    /// Returns a client for the same store with other credentials, and with another region if one is given.
    pub fn signing_as(&self, access_key: &str, secret_key: &str, region: Option<&str>) -> Self {
        Self {
            client: self.client.clone(),
            base: self.base.clone(),
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            session_token: self.session_token.clone().filter(|_| access_key == self.access_key),
            region: RwLock::new(region.map_or_else(|| self.region.read().clone(), str::to_owned)),
            is_cairn: AtomicBool::new(self.is_cairn.load(Ordering::Relaxed)),
        }
    }

    /// Returns the store's URL without any embedded credentials.
    pub fn name(&self) -> String {
        self.base.origin().ascii_serialization() + self.base.path().trim_end_matches('/')
    }

    pub fn credentials(&self) -> Credentials<'_> {
        Credentials { access_key: &self.access_key, secret_key: &self.secret_key }
    }

    fn rules(&self) -> Rules {
        Rules::s3(self.region.read().as_str())
    }

    /// Returns a request's URL, query string and headers, including `Host`.
    fn address(&self, ask: &S3Request<'_>) -> Result<(Url, String, HeaderMap)> {
        // A URL resolves `.` and `..` unless the slashes around them are escaped. Cairn then takes the key literally;
        // another store might resolve it after all, and address a different key or bucket.
        let slash = match has_dot_segment(ask.key) {
            false => "/",
            true if self.is_cairn.load(Ordering::Relaxed) => "%2F",
            true => bail!("a key with a `.` or `..` segment cannot be expressed in a URL for this store"),
        };
        let mut url = self.base.clone();
        let key = ask.key.split('/').map(uri_encode).collect::<Vec<_>>().join(slash);
        let place = if ask.bucket.is_empty() { String::new() } else { format!("{}{slash}{key}", ask.bucket) };
        url.set_path(&format!("{}/{place}", self.base.path().trim_end_matches('/')));
        let pairs = ask.query.iter().map(|(name, value)| format!("{}={}", uri_encode(name), uri_encode(value)));
        let query = pairs.collect::<Vec<_>>().join("&");
        url.set_query((!query.is_empty()).then_some(&query));
        let host = url.host_str().unwrap_or_default();
        let host = url.port().map_or(host.to_owned(), |port| format!("{host}:{port}"));
        let mut headers = ask.headers.clone();
        headers.insert(header::HOST, HeaderValue::from_str(&host)?);
        Ok((url, query, headers))
    }

    async fn send_signed(&self, ask: &S3Request<'_>, within: Duration, hash: String, body: Body) -> Result<Response> {
        let (url, query, mut headers) = self.address(ask)?;
        if let Some(token) = &self.session_token {
            let token = HeaderValue::from_str(token).context("the session token contains invalid characters")?;
            headers.insert("x-amz-security-token", token);
        }
        // Leave `Content-Length` unsigned, because a proxy may change the transfer encoding.
        let len = headers.remove(header::CONTENT_LENGTH);
        let unsigned = Unsigned { method: &ask.method, raw_path: url.path(), raw_query: &query, headers: &headers };
        let signed = sign_headers(&unsigned, &hash, self.credentials(), &self.rules(), now_ms())?;
        headers.extend(signed);
        headers.extend(len.map(|len| (header::CONTENT_LENGTH, len)));
        self.response(self.client.request(ask.method.clone(), url).headers(headers).body(body).timeout(within)).await
    }

    async fn response(&self, request: RequestBuilder) -> Result<Response> {
        // Strip the URL from errors, because it may hold a signature.
        let response = request.send().await.map_err(reqwest::Error::without_url);
        let response = response.with_context(|| format!("no response from {}", self.base))?;
        self.is_cairn.store(Product::of(response.headers()) == Product::Cairn, Ordering::Relaxed);
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.refusal(response).await)
    }

    async fn refusal(&self, response: Response) -> anyhow::Error {
        let (status, headers) = (response.status(), response.headers().clone());
        let (error, region) = ErrorResponse::parse(status, &headers, &short_body(response).await.unwrap_or_default());
        if let Some(region) = region {
            *self.region.write() = region;
        }
        anyhow!(error)
    }

    /// Lists the buckets, and thereby learns the region that the store requires in signatures.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn list_bucket_names(&self) -> Result<Vec<String>> {
        let (mut buckets, mut list) = (Vec::new(), S3Request { method: Method::GET, ..S3Request::default() });
        loop {
            let token = read_bucket_names(&self.document(&list).await?, &mut buckets)?;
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
    /// As [`Self::send`].
    pub async fn probe(&self, bucket: &str) -> Result<Product> {
        let query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned())];
        let response =
            self.send(&S3Request { method: Method::GET, bucket, query, ..S3Request::default() }, b"").await?;
        Ok(Product::of(response.headers()))
    }
}

/// Whether `key` has a `.` or `..` segment. A [`Store`] sends such a key only after a response has shown it to be Cairn.
pub fn has_dot_segment(key: &str) -> bool {
    key.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Returns the `Content-MD5` header, which S3 requires for some documents.
pub fn with_md5(document: &[u8]) -> Result<HeaderMap> {
    let md5 = BASE64.encode(Md5::digest(document));
    Ok(HeaderMap::from_iter([(http::HeaderName::from_static("content-md5"), HeaderValue::try_from(md5)?)]))
}
