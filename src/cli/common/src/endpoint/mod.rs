//! The connection of the admin commands: TLS trust, timeouts, typed calls and error messages.

mod arguments;
mod environment;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use bytes::Bytes;
use cairn_gateway_admin_types::call::{self, AdminCall};
use cairn_gateway_outbound::{CONNECT_TIMEOUT, OutboundCertificates, RequestTimeout, client_builder};
use cairn_gateway_remote::{ErrorResponse, IDLE_TIMEOUT, RawRequest, RemoteStore};
use cairn_storage_base::text_file;
use cairn_storage_base::x509::VERSION_1_ADVICE;
use clap::Args;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use reqwest::{Client, Url};

use self::environment::container_server;
pub use self::environment::{
    CommandKind, EndpointChoice, LOCAL_URL, admin_keys_from_env, choose_endpoint_from_env, import_keys_from_env,
    is_same_url, root_keys_for_objects, session_token_from_env, uses_aws_keys,
};
use crate::alias::ClientCredentials;
use crate::confirm::shell_quote;
use crate::errln;
use crate::terminal::escape_for_terminal;
use crate::terminal::print_or_exit;
pub use cairn_gateway_outbound::is_loopback;
pub use cairn_gateway_remote::error_status;

/// Default timeout for admin requests that read no chunk data, and only exchange messages within the cluster.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Default timeout for admin requests that read chunk copies. One request reads up to 96, eight at a time, and each may
/// take 30 seconds on a slow disk.
const LONG_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Region to try first if none is configured.
const DEFAULT_REGION: &str = "us-east-1";

const UNEXPECTED_JSON: &str =
    "the response is not the expected JSON: is the endpoint a Cairn gateway of a compatible release?";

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

/// Connection to the admin API of the cluster that an alias, `--endpoint` or the environment selects.
#[derive(Debug, Clone)]
pub struct AdminEndpoint {
    /// The URL.
    pub url: String,
    /// Region to sign requests for. Defaults to the region that the endpoint reports.
    pub region: Option<String>,
    pub connection: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
    origin: EndpointOrigin,
    /// Created by the first request. It remembers the region that the endpoint requires.
    store: SharedStore,
    /// Replaces the keys from the environment.
    keys: Option<ClientCredentials>,
}

/// How an endpoint was selected.
#[derive(Debug, Clone)]
enum EndpointOrigin {
    Flag,
    Alias {
        name: String,
        /// The connection options before the alias's CA was applied.
        explicit_options: ConnectOptions,
    },
    Environment {
        /// See [`EndpointChoice::notice`].
        notice: Option<String>,
        /// An argument has named a bucket here, so a later one cannot select another cluster.
        has_bucket: bool,
    },
}

/// Prints an [`EndpointChoice::notice`], once per process.
pub fn print_notice_once(notice: Option<&str>) {
    static ANNOUNCED: Once = Once::new();
    if let Some(notice) = notice {
        ANNOUNCED.call_once(|| errln!("cairn: {notice}"));
    }
}

/// Like [`AdminEndpoint::flags_for_suggested_command`]. The URL is always named, because a variable may have been set for one command only.
pub fn url_flags(url: &str, ca: Option<&Path>) -> String {
    format!(" --endpoint {}{}", shell_quote(url), ca_flag(ca))
}

/// Like [`url_flags`], for an alias.
pub fn alias_flags(name: &str, ca: Option<&Path>) -> String {
    format!(" --alias {}{}", shell_quote(name), ca_flag(ca))
}

fn ca_flag(ca: Option<&Path>) -> String {
    ca.map(|file| format!(" --ca {}", shell_quote(&file.to_string_lossy()))).unwrap_or_default()
}

#[derive(Clone, Default)]
struct SharedStore(Arc<OnceLock<RemoteStore>>);

impl fmt::Debug for SharedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Store")
    }
}

impl AdminEndpoint {
    /// Returns an endpoint whose [calls](Self::call) use these credentials instead of those in the environment.
    ///
    /// # Errors
    /// The URL is not valid, or the CA certificates cannot be read.
    pub fn with_keys(
        url: &str,
        pair: (String, String),
        session_token: Option<String>,
        connection: ConnectOptions,
    ) -> Result<Self> {
        let keys = Some(ClientCredentials { pair, session_token });
        let store = SharedStore::default();
        let endpoint = Self {
            url: url.to_owned(),
            region: None,
            connection,
            json: false,
            origin: EndpointOrigin::Flag,
            store,
            keys,
        };
        let store = endpoint.create_client()?;
        Ok(Self { store: SharedStore(Arc::new(store.into())), ..endpoint })
    }

    /// Returns the endpoint of `--endpoint` with [`LOCAL_URL`], and `--json`.
    pub fn local_with_json() -> Self {
        Self {
            url: LOCAL_URL.to_owned(),
            region: None,
            connection: ConnectOptions::default(),
            json: true,
            store: SharedStore::default(),
            origin: EndpointOrigin::Flag,
            keys: None,
        }
    }

    /// Returns the endpoint of another cluster, whose [calls](Self::call) and [clients](Self::create_client) use these keys.
    #[must_use]
    pub fn for_other_cluster(&self, url: &str, pair: (String, String), ca: Option<PathBuf>) -> Self {
        Self {
            url: url.to_owned(),
            region: None,
            connection: ConnectOptions { ca, ..self.connection.clone() },
            json: self.json,
            store: SharedStore::default(),
            origin: EndpointOrigin::Flag,
            keys: Some(ClientCredentials { pair, session_token: None }),
        }
    }

    /// Sends a signed request and decodes its response.
    ///
    /// # Errors
    /// The environment has no credentials, the endpoint is unreachable or untrusted, the API returns an error, or the
    /// response lacks a required field.
    pub async fn call<R>(&self, call: AdminCall<R>) -> Result<R> {
        (call.decode)(&self.send(call.request, RESPONSE_TIMEOUT).await?.1).context(UNEXPECTED_JSON)
    }

    /// Returns the flags, each after a space, that a suggested command needs to reach this endpoint and no other.
    pub fn flags_for_suggested_command(&self) -> String {
        let ca = self.explicit_options().ca.as_deref();
        self.alias().map_or_else(|| url_flags(&self.url, ca), |name| alias_flags(name, ca))
    }

    /// Returns the session token that belongs to the keys. [`Self::create_client`] leaves out one from the environment.
    pub fn session_token(&self) -> Option<String> {
        match &self.keys {
            Some(keys) => keys.session_token.clone(),
            None => session_token_from_env().filter(|_| uses_aws_keys()),
        }
    }

    /// Like [`Self::call`], with a longer timeout for requests that read chunk copies.
    pub async fn call_with_long_timeout<R>(&self, call: AdminCall<R>) -> Result<R> {
        (call.decode)(&self.send(call.request, LONG_RESPONSE_TIMEOUT).await?.1).context(UNEXPECTED_JSON)
    }

    /// Like [`Self::call`], and prints the response: with `--json` as the server sent it, and otherwise as `render`.
    pub async fn call_and_print<R>(&self, call: AdminCall<R>, render: impl FnOnce(&R) -> String) -> Result<R> {
        let (_, body) = self.send(call.request, RESPONSE_TIMEOUT).await?;
        let response = (call.decode)(&body).context(UNEXPECTED_JSON)?;
        if self.json {
            print_or_exit(&format!("{}\n", String::from_utf8_lossy(&body)));
        } else {
            self.print_report(&render(&response));
        }
        Ok(response)
    }

    /// Prints a report. The commands that it suggests may come from the server, which does not know the alias.
    pub fn print_report(&self, text: &str) {
        print_or_exit(text);
        if let Some(alias) = self.alias().filter(|_| text.contains("`cairn ")) {
            errln!("cairn: to reach this cluster, add `--alias {alias}` to the suggested commands");
        }
    }

    /// Like [`Self::call`], but returns the status and the body as they are.
    pub async fn call_raw<R>(&self, call: AdminCall<R>) -> Result<(StatusCode, Bytes)> {
        self.send(call.request, RESPONSE_TIMEOUT).await
    }

    /// Like [`Self::call`], but returns the response as soon as it begins. Its body may go on for any time.
    pub async fn call_streaming<R>(&self, call: AdminCall<R>) -> Result<reqwest::Response> {
        const UNLIMITED_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);
        let store = self.create_client()?;
        let request = RawRequest::from(call.request);
        let timeout = self.connection.timeout.map_or(RESPONSE_TIMEOUT, Into::into);
        let response = tokio::time::timeout(
            timeout,
            store.send_raw_correcting_signature(&request, UNLIMITED_TIMEOUT, self.region.is_none()),
        )
        .await;
        let timeout_error = |_| anyhow!("{} did not respond within {}", self.url, humantime::format_duration(timeout));
        response.map_err(timeout_error)?.map_err(|error| explain_request_error(error, &self.url, timeout))
    }

    /// Creates a client for the endpoint. Sends no request.
    ///
    /// # Errors
    /// The environment has no credentials, the URL is not valid, or the CA certificates cannot be read.
    pub fn create_client(&self) -> Result<RemoteStore> {
        let name = &self.url;
        let mut connection = self.connection.clone();
        let keys = match (self.keys.clone(), container_server()) {
            (Some(keys), _) => keys.pair,
            (None, Some(server)) if server.is_at(&parse_http_url(name)?) => {
                connection.ca = connection.ca.or_else(|| server.certificate.clone());
                (server.keys)()?
            }
            (None, Some(server)) => admin_keys_from_env()
                .with_context(|| format!("this container's keys are used only for {}", server.url))?,
            (None, None) => admin_keys_from_env()?,
        };
        let base = parse_http_url(name)?;
        ensure!(
            base.username().is_empty() && base.password().is_none(),
            "invalid endpoint: it must not include credentials"
        );
        ensure!(
            base.query().is_none() && base.fragment().is_none(),
            "invalid endpoint {name}: it must not have a query or fragment"
        );
        let region = self.region.as_deref().unwrap_or(DEFAULT_REGION).to_owned();
        if let EndpointOrigin::Environment { notice, .. } = &self.origin {
            print_notice_once(notice.as_deref());
        }
        let session_token = self.keys.as_ref().and_then(|keys| keys.session_token.clone());
        Ok(RemoteStore::with_client(build_http_client(&base, &connection)?, base, keys, region)
            .with_session_token(session_token))
    }

    #[inline(never)]
    fn send(&self, request: call::AdminRequestParts, timeout: Duration) -> BoxFuture<'_, Result<(StatusCode, Bytes)>> {
        let has_empty_name = request.segments.iter().any(String::is_empty);
        let request = RawRequest::from(request);
        let timeout = self.connection.timeout.map_or(timeout, Into::into);
        Box::pin(async move {
            ensure!(!has_empty_name, "a name or id is empty");
            let store = match self.store.0.get() {
                Some(store) => store,
                None => self.create_client().map(|store| self.store.0.get_or_init(|| store))?,
            };
            let exchange = async {
                let response = store.send_raw_correcting_signature(&request, timeout, self.region.is_none()).await?;
                anyhow::Ok((response.status(), response.bytes().await?))
            };
            exchange.await.map_err(|error| explain_request_error(error, &self.url, timeout))
        })
    }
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
pub async fn check_health(url: &str, connection: &ConnectOptions) -> Result<()> {
    let url = parse_http_url(url)?;
    let timeout = connection.timeout.map_or(HEALTH_TIMEOUT, Into::into);
    let client = build_http_client(&url, connection)?;
    let response = client.get(url.clone()).timeout(timeout).send().await;
    let response = response.map_err(|error| explain_transport_error(error, url.as_str(), timeout))?;
    ensure_healthy(url.as_str(), response).await
}

/// Checks the response to a health check.
///
/// # Errors
/// It is not a success. The error quotes the beginning of a plain-text body, which has the reason.
pub async fn ensure_healthy(url: &str, mut response: reqwest::Response) -> Result<()> {
    const MAX_REASON_LEN: usize = 500;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let is_text = response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    let body = if is_text { response.chunk().await.ok().flatten().unwrap_or_default() } else { Bytes::new() };
    let reason = String::from_utf8_lossy(&body[..body.len().min(MAX_REASON_LEN)]);
    let reason: String = reason.lines().map(|line| format!(": {}", escape_for_terminal(line))).collect();
    Err(anyhow!("{url} returned {status}{reason}"))
}

/// Parses an HTTP or HTTPS URL.
///
/// # Errors
/// `text` is not an HTTP or HTTPS URL.
pub fn parse_http_url(text: &str) -> Result<Url> {
    let url: Url = text.parse().with_context(|| format!("{text} is not a URL"))?;
    let is_http_url = matches!(url.scheme(), "http" | "https") && url.has_host();
    ensure!(is_http_url, "{text} is not a URL that begins with http:// or https://");
    Ok(url)
}

/// Builds a client for one endpoint. It does not follow redirects, because a signature covers one host and path.
///
/// # Errors
/// The CA certificates cannot be read.
pub fn build_http_client(url: &Url, connection: &ConnectOptions) -> Result<Client> {
    let ca = connection.ca.as_deref().filter(|_| url.scheme() != "http");
    let ca_pem = ca.map(text_file::read_pem).transpose()?;
    let certificates = OutboundCertificates { trusted: ca_pem.as_ref().map(|pem| pem.as_bytes()), identity: None };
    let builder = client_builder(url, RequestTimeout::Idle(IDLE_TIMEOUT), || certificates.tls_config());
    let builder = builder.with_context(|| match ca {
        Some(file) => format!("failed to set up HTTPS with {}", file.display()),
        None => "failed to set up HTTPS; if the system has no trust store, pass `--ca FILE`".to_owned(),
    })?;
    let builder = if container_server().is_some_and(|server| server.is_at(url)) { builder.no_proxy() } else { builder };
    builder.build().context("failed to set up an HTTP client")
}

/// Adds the likely cause and a remedy to a transport error.
fn explain_transport_error(error: reqwest::Error, address: &str, timeout: Duration) -> Error {
    let timeout = humantime::format_duration(timeout);
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source())
        .map(ToString::to_string)
        .last()
        .unwrap_or_default();
    let message = if error.is_timeout() && error.is_connect() {
        format!("cannot reach {address}: no connection within {}", humantime::format_duration(CONNECT_TIMEOUT))
    } else if error.is_timeout() {
        format!("{address} did not respond within {timeout} (raise `--timeout` to wait longer)")
    } else if cause.contains("UnsupportedCertVersion") {
        format!("the certificate of {address} has X.509 version 1, so {VERSION_1_ADVICE}")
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

/// Adds the likely cause to a transport error, or to an error response that did not come from Cairn's admin API.
pub fn explain_request_error(error: Error, address: &str, timeout: Duration) -> Error {
    let error = match error.downcast::<ErrorResponse>() {
        Ok(mut response) if !response.is_admin_api_error => {
            let status = response.status;
            response.message.clear();
            response.code = match &response.location {
                Some(to) => format!("the endpoint returned {status} and redirects to {to}"),
                None => format!(
                    "the endpoint returned {status}: check that it is a Cairn gateway and that the path is correct"
                ),
            };
            return response.into();
        }
        Ok(response) => return response.into(),
        Err(error) => error,
    };
    error.downcast().map_or_else(|error| error, |error| explain_transport_error(error, address, timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_must_be_an_http_url() {
        for text in ["127.0.0.1:9000", "localhost:9000", "ftp://host/", "http://", ""] {
            assert!(parse_http_url(text).is_err(), "{text}");
        }
    }
}
