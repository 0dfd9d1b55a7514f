//! A client that posts small requests to a URL configured by the operator, such as that of a webhook or a key service.
//! The URL is never logged, because it may contain a secret.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use reqwest::{Client, Response, Url};

use crate::client::{RequestTimeout, client_builder};
use crate::failure::{CallFailure, CallFailureKind};
use crate::trust::OutboundCertificates;

/// Maximum number of response body bytes that are read. Reading the body lets the connection be reused.
const MAX_RESPONSE_LEN: usize = 64 << 10;

/// Maximum number of redirects that [`HttpService::post_to_path`] follows.
const MAX_REDIRECTS: usize = 3;

pub struct HttpService {
    url: Url,
    client: Client,
}

impl HttpService {
    /// Creates a client whose requests must each complete within `timeout`.
    ///
    /// # Errors
    /// The URL is not http or https, or a certificate is invalid.
    pub fn new(url: &str, timeout: Duration, certificates: OutboundCertificates<'_>) -> io::Result<Self> {
        let invalid = |problem: String| io::Error::new(io::ErrorKind::InvalidInput, problem);
        let url = url.parse::<Url>().ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        let url = url.ok_or_else(|| invalid("the address is not a valid http or https URL".to_owned()))?;
        let builder = client_builder(&url, RequestTimeout::Total(timeout), || certificates.tls_config());
        let builder = builder.map_err(|error| invalid(error.to_string()))?;
        Ok(Self { url, client: builder.build().map_err(io::Error::other)? })
    }

    /// Posts `body` to the URL, and returns the response's status and headers. Any status counts as a response.
    ///
    /// # Errors
    /// No response arrived in time.
    pub async fn post(&self, headers: HeaderMap, body: Vec<u8>) -> Result<(StatusCode, HeaderMap), CallFailure> {
        let mut response = self.client.post(self.url.clone()).headers(headers).body(body).send().await?;
        // The status has settled the outcome, even if the body is cut off.
        let _ = read_body_up_to_limit(&mut response).await;
        Ok((response.status(), std::mem::take(response.headers_mut())))
    }

    /// Posts to a path below the URL, and returns the status and the start of the body. Follows 307 and 308, which a
    /// Vault standby node uses to redirect to the active node.
    ///
    /// # Errors
    /// No complete response arrived in time, or a redirect cannot be followed.
    pub async fn post_to_path(
        &self,
        path: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Vec<u8>), CallFailure> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{path}", self.url.path().trim_end_matches('/')));
        for _ in 0..=MAX_REDIRECTS {
            let request = self.client.post(url.clone()).headers(headers.clone()).body(body.clone());
            let mut response = request.send().await?;
            if !matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
                return Ok((response.status(), read_body_up_to_limit(&mut response).await?));
            }
            url = safe_redirect_target(&url, response.headers())?;
        }
        Err(misconfiguration_failure(format!(
            "the server redirects more than {MAX_REDIRECTS} times; check api_addr on each node"
        )))
    }

    /// Whether requests are safe from eavesdropping: they use TLS or stay on this machine.
    pub fn is_confidential(&self) -> bool {
        self.url.scheme() == "https" || is_certainly_local(&self.url)
    }
}

/// Reads the start of a response's body.
async fn read_body_up_to_limit(response: &mut Response) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while body.len() < MAX_RESPONSE_LEN
        && let Some(bytes) = response.chunk().await?
    {
        body.extend_from_slice(&bytes);
    }
    Ok(body)
}

/// Returns the URL that a redirect points to. The request carries credentials, so a redirect is rejected if it changes
/// the scheme, or if it leaves this machine over plain HTTP.
fn safe_redirect_target(from: &Url, headers: &HeaderMap) -> Result<Url, CallFailure> {
    let to = headers.get(header::LOCATION).and_then(|location| from.join(location.to_str().ok()?).ok());
    let to =
        to.ok_or_else(|| misconfiguration_failure("the server redirects without a valid Location header".to_owned()))?;
    if to.scheme() != from.scheme() || to.scheme() == "http" && !is_certainly_local(&to) {
        let origin = to.origin().ascii_serialization();
        return Err(misconfiguration_failure(format!(
            "the server redirects to {origin}; use https for both the server's URL and its api_addr"
        )));
    }
    Ok(to)
}

/// Stricter than [`crate::is_loopback`], because a resolver may send a name below `localhost` to the DNS.
fn is_certainly_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn misconfiguration_failure(message: String) -> CallFailure {
    CallFailure::new(CallFailureKind::Misconfigured, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_never_takes_credentials_onto_a_network_in_the_clear() {
        for (from, to, is_followed) in [
            ("https://a.example/", "https://b.example/", true),
            ("https://a.example/", "/other", true),
            ("http://127.0.0.1:1/", "http://127.0.0.1:2/", true),
            ("https://a.example/", "http://b.example/", false),
            ("https://a.example/", "http://127.0.0.1/", false),
            ("http://127.0.0.1:1/", "http://b.example/", false),
        ] {
            let headers = HeaderMap::from_iter([(header::LOCATION, to.parse().unwrap())]);
            assert_eq!(safe_redirect_target(&from.parse().unwrap(), &headers).is_ok(), is_followed, "{from} to {to}");
        }
    }
}
