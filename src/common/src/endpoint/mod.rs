//! HTTP client of the admin commands: TLS trust, timeouts, request signing and error messages.

mod environment;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use bytes::Bytes;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::auth::sign::{Credentials, Unsigned, payload_hash, sign_headers};
use cairn_storage_base::text_file;
use cairn_storage_base::types::now_ms;
use clap::Args;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use reqwest::{Certificate, Client, Url};
use serde_json::Value;

use self::environment::default_url;
pub use self::environment::{LOCAL_URL, credentials, import_credentials, session_token, uses_aws_keys};

/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Default timeout for admin requests that read no chunk data, and only exchange messages within the cluster.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Default timeout for admin requests that read chunk copies. One request reads up to 96, eight at a time, and each may
/// take 30 seconds on a slow disk.
const LONG_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Region to try first if none is configured.
const REGION: &str = "us-east-1";

/// TLS and timeout options for connecting to an endpoint.
#[derive(Debug, Clone, Default, Args)]
pub struct ConnectOptions {
    /// CA certificates (PEM) to trust for HTTPS, and no others [default: system trust store].
    #[arg(long, env = "CAIRN_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,

    /// Timeout per request [default: 5s for health, 15m when fsck or explain reads copies, otherwise 2m].
    #[arg(long, env = "CAIRN_TIMEOUT", value_name = "TIME")]
    pub timeout: Option<humantime::Duration>,
}

/// Connection to the admin API. Credentials come from `CAIRN_ROOT_ACCESS_KEY` and `CAIRN_ROOT_SECRET_KEY`, or else
/// from AWS's or MinIO's variables.
#[derive(Debug, Clone, Args)]
pub struct Endpoint {
    /// URL of a Cairn server or gateway [default: AWS_ENDPOINT_URL if the keys are AWS's, otherwise http://127.0.0.1:9000]
    #[arg(long, env = "CAIRN_ENDPOINT", value_name = "URL", default_value_t = default_url(), hide_default_value = true)]
    pub endpoint: String,

    /// Region to sign requests for. Defaults to the region that the endpoint reports.
    #[arg(long, env = "CAIRN_REGION", value_name = "NAME", hide = true)]
    pub region: Option<String>,

    #[command(flatten)]
    pub connection: ConnectOptions,

    /// Print JSON.
    #[arg(long)]
    pub json: bool,

    /// Connection state that is reused across requests.
    #[arg(skip)]
    learned: Arc<ConnectionState>,
}

/// State learned from an endpoint's responses and reused for later requests.
#[derive(Debug, Default)]
struct ConnectionState {
    client: OnceLock<Client>,
    /// The region that the endpoint requires in signatures.
    region: OnceLock<String>,
    /// Whether to sign without the path prefix of the endpoint's URL, because a proxy strips that prefix.
    bare: AtomicBool,
}

/// An error response from the endpoint.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Refusal {
    status: StatusCode,
    message: String,
}

/// Sends a signed request and returns its JSON response.
///
/// # Errors
/// The environment has no credentials, the endpoint is unreachable or untrusted, or the admin API returns an error.
pub async fn call(endpoint: &Endpoint, method: Method, path: &str, body: Vec<u8>) -> Result<Value> {
    call_with(endpoint, method, path, "", body).await
}

/// Like [`call`], with a query string that is already percent-encoded.
///
/// # Errors
/// As [`call`].
pub async fn call_with(endpoint: &Endpoint, method: Method, path: &str, query: &str, body: Vec<u8>) -> Result<Value> {
    send_request(endpoint, method, path, query, body, RESPONSE_TIMEOUT).await
}

/// Like [`call_with`], with a longer timeout for requests that read chunk copies.
///
/// # Errors
/// As [`call`].
pub async fn call_long(endpoint: &Endpoint, method: Method, path: &str, query: &str, body: Vec<u8>) -> Result<Value> {
    send_request(endpoint, method, path, query, body, LONG_RESPONSE_TIMEOUT).await
}

/// Like [`call_with`], but returns the status and the body of a successful response, which need not be JSON.
///
/// # Errors
/// As [`call`].
pub async fn call_bytes(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    query: &str,
    body: Vec<u8>,
) -> Result<(StatusCode, Bytes)> {
    exchange(endpoint, method, path, query, body.into(), RESPONSE_TIMEOUT).await
}

/// Returns the HTTP status with which the endpoint rejected a request; `None` if there was no response.
pub fn status_of(error: &Error) -> Option<StatusCode> {
    error.downcast_ref::<Refusal>().map(|refusal| refusal.status)
}

/// Returns whether `error` is a timeout while waiting for a response, in which case a retry would take just as long.
pub fn is_response_timeout(error: &Error) -> bool {
    // A connection attempt times out quickly, so it is worth retrying.
    let is_response_timeout = |error: &reqwest::Error| error.is_timeout() && !error.is_connect();
    error.chain().any(|cause| cause.downcast_ref::<reqwest::Error>().is_some_and(is_response_timeout))
}

/// Runs `cairn health`.
///
/// # Errors
/// The endpoint does not respond in time (five seconds by default), is untrusted, or reports that it is unhealthy.
pub async fn health(url: &str, connection: &ConnectOptions) -> Result<()> {
    let url = parse(url)?;
    let within = connection.timeout.map_or(HEALTH_TIMEOUT, Into::into);
    let client = client(&url, connection)?;
    let response = client.get(url.clone()).timeout(within).send().await;
    let response = response.map_err(|error| explain_transport_error(error, url.as_str(), within))?;
    ensure!(response.status().is_success(), "{url} returned {}", response.status());
    Ok(())
}

async fn send_request(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    query: &str,
    body: Vec<u8>,
    within: Duration,
) -> Result<Value> {
    let (_, bytes) = exchange(endpoint, method, path, query, body.into(), within).await?;
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&bytes).context("the response is not JSON: is the endpoint a Cairn gateway?")
}

async fn exchange(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    query: &str,
    body: Bytes,
    within: Duration,
) -> Result<(StatusCode, Bytes)> {
    let (access_key, secret_key) = credentials()?;
    let credentials = Credentials { access_key: &access_key, secret_key: &secret_key };
    let name = endpoint.endpoint.as_str();
    let base = parse(name)?;
    ensure!(
        base.query().is_none() && base.fragment().is_none(),
        "invalid endpoint {name}: it must not have a query or fragment"
    );
    ensure!(
        base.username().is_empty() && base.password().is_none(),
        "invalid endpoint {name}: it must not include credentials"
    );
    let prefix = base.path().trim_end_matches('/');
    let mut url = base.clone();
    url.set_path(&format!("{prefix}{path}"));
    url.set_query((!query.is_empty()).then_some(query));

    let learned = &endpoint.learned;
    if learned.client.get().is_none() {
        let _ = learned.client.set(client(&base, &endpoint.connection)?);
    }
    let client = learned.client.get().context("the HTTP client is not initialized")?;
    let within = endpoint.connection.timeout.map_or(within, Into::into);
    loop {
        let region = endpoint.region.as_ref().or(learned.region.get()).map_or(REGION, String::as_str);
        let bare = learned.bare.load(Ordering::Relaxed);
        let signed_path = if bare { url.path().strip_prefix(prefix).unwrap_or_default() } else { url.path() };
        let headers = sign(&method, &url, signed_path, &body, credentials, region)?;
        let request = client.request(method.clone(), url.clone()).headers(headers).body(body.clone()).timeout(within);
        let response = request.send().await.map_err(|error| explain_transport_error(error, name, within))?;
        let status = response.status();
        let elsewhere = response.headers().get(header::LOCATION).cloned().filter(|_| status.is_redirection());
        let bytes = response.bytes().await.map_err(|error| explain_transport_error(error, name, within))?;
        if status.is_success() {
            return Ok((status, bytes));
        }
        let refusal: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let again = match refusal["code"].as_str() {
            Some("AuthorizationHeaderMalformed") if endpoint.region.is_none() => {
                let named = refusal["details"]["Region"].as_str().filter(|named| *named != region);
                named.is_some_and(|named| learned.region.set(named.to_owned()).is_ok())
            }
            Some("SignatureDoesNotMatch") if !prefix.is_empty() => !learned.bare.swap(true, Ordering::Relaxed),
            _ => false,
        };
        if !again {
            return Err(refused(&refusal, status, elsewhere.as_ref()));
        }
    }
}

fn sign(
    method: &Method,
    url: &Url,
    signed_path: &str,
    body: &[u8],
    credentials: Credentials<'_>,
    region: &str,
) -> Result<HeaderMap> {
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or(host.to_owned(), |port| format!("{host}:{port}"));
    let mut headers = HeaderMap::new();
    headers.insert(header::HOST, HeaderValue::from_str(&host)?);
    let request =
        Unsigned { method, raw_path: signed_path, raw_query: url.query().unwrap_or_default(), headers: &headers };
    let signed = sign_headers(&request, &payload_hash(body), credentials, &Rules::s3(region), now_ms())?;
    headers.extend(signed);
    Ok(headers)
}

/// Parses an HTTP or HTTPS URL.
///
/// # Errors
/// `text` is not an HTTP or HTTPS URL.
pub fn parse(text: &str) -> Result<Url> {
    let url: Url = text.parse().with_context(|| format!("{text} is not a URL"))?;
    let fits = matches!(url.scheme(), "http" | "https") && url.has_host();
    ensure!(fits, "{text} is not a URL that begins with http:// or https://");
    Ok(url)
}

/// Builds a client for one endpoint. It does not follow redirects, because a signature covers one host and path.
///
/// # Errors
/// The CA certificates cannot be read.
pub fn client(url: &Url, connection: &ConnectOptions) -> Result<Client> {
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT).redirect(reqwest::redirect::Policy::none());
    // Use HTTP/1.1, because HTTP/2 would put all transfers of an import on one connection, and send the signed `Host`
    // header in addition to `:authority`.
    let builder = builder.http1_only();
    let builder = if is_loopback(url) { builder.no_proxy() } else { builder };
    let builder = match (&connection.ca, url.scheme()) {
        // Plain HTTP must work on machines that have no trust store.
        (_, "http") => builder.tls_certs_only([]),
        (Some(file), _) => builder.tls_certs_only(certificates(file)?),
        (None, _) => builder,
    };
    builder.build().context("failed to set up HTTPS; if the system has no trust store, pass `--ca FILE`")
}

fn certificates(file: &Path) -> Result<Vec<Certificate>> {
    let text = text_file::read_pem(file)?;
    let certificates = Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default();
    ensure!(!certificates.is_empty(), "{} contains no PEM certificate", file.display());
    Ok(certificates)
}

/// Returns whether the URL refers to this machine, which must not be reached through a proxy.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    match host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

/// Adds the likely cause and a remedy to a transport error.
fn explain_transport_error(error: reqwest::Error, address: &str, within: Duration) -> Error {
    let within = humantime::format_duration(within);
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source())
        .map(ToString::to_string)
        .last()
        .unwrap_or_default();
    let message = if error.is_timeout() && error.is_connect() {
        format!("cannot reach {address}: no connection within {}", humantime::format_duration(CONNECT_TIMEOUT))
    } else if error.is_timeout() {
        format!("{address} did not respond within {within} (raise `--timeout` to wait longer)")
    } else if cause.contains("CaUsedAsEndEntity") {
        format!("{address} presented a CA certificate instead of a server certificate signed by a CA")
    } else if cause.contains("invalid peer certificate") {
        format!("the certificate of {address} is not trusted (pass its CA with `--ca FILE`)")
    } else if cause.contains("InvalidContentType") {
        format!("{address} does not support HTTPS; try http://")
    } else if error.is_body() || error.is_decode() {
        "the response was truncated".to_owned()
    } else {
        format!("cannot reach {address}")
    };
    anyhow!(error).context(message)
}

/// Converts an error response into an error message.
fn refused(refusal: &Value, status: StatusCode, elsewhere: Option<&HeaderValue>) -> Error {
    let elsewhere = elsewhere.and_then(|to| to.to_str().ok());
    let message = match (refusal["message"].as_str(), refusal["code"].as_str(), elsewhere) {
        (Some(message), Some(code), _) => format!("{message} ({code})"),
        (_, _, Some(to)) => format!("the endpoint returned {status} and redirects to {to}"),
        _ => format!("the endpoint returned {status}: check that it is a Cairn gateway and that the path is correct"),
    };
    Error::new(Refusal { status, message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_hosts_are_recognized() {
        let loopback = |host: &str| is_loopback(&parse(&format!("http://{host}/")).unwrap());
        for host in ["127.0.0.1:9000", "127.8.9.1", "[::1]:9000", "[::ffff:127.0.0.1]", "localhost", "LOCALHOST."] {
            assert!(loopback(host), "{host}");
        }
        assert!(loopback("a.b.localhost:1"));
        for host in ["128.0.0.1", "[::2]", "localhost.example", "notlocalhost", "127.0.0.1.example"] {
            assert!(!loopback(host), "{host}");
        }
    }

    #[test]
    fn an_endpoint_must_be_an_http_url() {
        for text in ["127.0.0.1:9000", "localhost:9000", "ftp://host/", "http://", ""] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
