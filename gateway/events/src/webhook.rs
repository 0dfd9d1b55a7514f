//! An HTTP client that posts to a URL configured by the operator. The URL is never logged, because it may contain a
//! secret.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Response, Url};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of response body bytes that are read. Reading the body lets the connection be reused.
const MAX_RESPONSE_LEN: usize = 64 << 10;

/// Maximum number of redirects that [`Webhook::call`] follows.
const MAX_REDIRECTS: usize = 3;

pub struct Webhook {
    url: Url,
    client: Client,
}

impl Webhook {
    /// Creates a client that trusts the PEM certificates in `trusted`, or else the system's.
    ///
    /// # Errors
    /// Fails if the URL is not http or https, or if `trusted` contains no certificate.
    pub fn new(url: &str, timeout: Duration, trusted: Option<&[u8]>) -> io::Result<Self> {
        Self::by(Client::builder(), url, timeout, trusted)
    }

    /// Creates a client from a preconfigured `builder`. The other arguments are those of [`Self::new`].
    pub fn by(builder: ClientBuilder, url: &str, timeout: Duration, trusted: Option<&[u8]>) -> io::Result<Self> {
        let url = url.parse::<Url>().ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        let url = url.ok_or_else(|| invalid("the webhook address is not a valid http or https URL"))?;
        let builder = builder.connect_timeout(CONNECT_TIMEOUT).timeout(timeout).redirect(Policy::none());
        // A proxy from the environment cannot reach this machine's loopback address.
        let builder = if is_loopback_url(&url) { builder.no_proxy() } else { builder };
        let builder = match (url.scheme(), trusted) {
            // Plain HTTP must work on a machine without CA certificates.
            ("http", _) => builder.tls_certs_only([]),
            (_, Some(pem)) => {
                let certificates = Certificate::from_pem_bundle(pem).unwrap_or_default();
                if certificates.is_empty() {
                    return Err(invalid("the webhook's CA file contains no certificate in PEM format"));
                }
                builder.tls_certs_only(certificates)
            }
            (_, None) => builder,
        };
        Ok(Self { url, client: builder.build().map_err(io::Error::other)? })
    }

    /// Posts `body` to the URL and returns the response's status.
    ///
    /// # Errors
    /// Fails if no response arrives in time.
    pub async fn post(&self, headers: HeaderMap, body: Vec<u8>) -> io::Result<StatusCode> {
        Ok(read(self.send(self.url.clone(), headers, body).await?).await.0)
    }

    /// Posts to a path below the URL, and returns the status and the start of the body. Follows 307 and 308, which a
    /// Vault standby node uses to redirect to the active node.
    pub async fn call(&self, below: &str, headers: HeaderMap, body: Vec<u8>) -> io::Result<(StatusCode, Vec<u8>)> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{below}", self.url.path().trim_end_matches('/')));
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(url.clone(), headers.clone(), body.clone()).await?;
            if !matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
                return Ok(read(response).await);
            }
            url = redirected(&url, response.headers())?;
        }
        Err(io::Error::other(format!(
            "the server redirects more than {MAX_REDIRECTS} times; check api_addr on each node"
        )))
    }

    /// Whether requests are safe from eavesdropping: they use TLS or stay on this machine.
    pub fn is_confidential(&self) -> bool {
        self.url.scheme() == "https" || is_loopback_url(&self.url)
    }

    async fn send(&self, url: Url, headers: HeaderMap, body: Vec<u8>) -> io::Result<Response> {
        let failed = |error: reqwest::Error| io::Error::other(with_causes(&error.without_url()));
        self.client.post(url).headers(headers).body(body).send().await.map_err(failed)
    }
}

/// Returns the status of a response and the start of its body.
async fn read(mut response: Response) -> (StatusCode, Vec<u8>) {
    let mut read = Vec::new();
    while read.len() < MAX_RESPONSE_LEN
        && let Ok(Some(piece)) = response.chunk().await
    {
        read.extend_from_slice(&piece);
    }
    (response.status(), read)
}

/// Returns the URL that a redirect points to. The request carries credentials, so a redirect is rejected if it changes
/// the scheme, or if it leaves this machine over plain HTTP.
fn redirected(from: &Url, headers: &HeaderMap) -> io::Result<Url> {
    let to = headers.get(header::LOCATION).and_then(|location| from.join(location.to_str().ok()?).ok());
    let to = to.ok_or_else(|| io::Error::other("the server redirects without a valid Location header"))?;
    if to.scheme() != from.scheme() || to.scheme() == "http" && !is_loopback_url(&to) {
        let origin = to.origin().ascii_serialization();
        return Err(io::Error::other(format!(
            "the server redirects to {origin}; use https for both the server's URL and its api_addr"
        )));
    }
    Ok(to)
}

fn is_loopback_url(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Whether a status means that the posted content is invalid, so that retrying cannot succeed.
pub fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY)
}

/// Formats an error followed by its causes, which client libraries often omit from the error's own message.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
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
            assert_eq!(redirected(&from.parse().unwrap(), &headers).is_ok(), is_followed, "{from} to {to}");
        }
    }
}
