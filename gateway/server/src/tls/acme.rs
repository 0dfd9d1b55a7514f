//! ACME client (RFC 8555): orders a certificate if there is none, stores it in a file, and renews it before it expires.
//!
//! A restart orders no new certificate while the stored one is current.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::runtime::spawn_blocking;
use cairn_storage_base::{durable, text_file};
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error, HttpClient, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::challenge::AcmeChallenges;
use super::{ServedCertificates, TlsCertificate, TlsError, TlsPemFiles, TlsTerminator, now_seconds};

const ACCOUNT_FILE: &str = "account.json";
/// The file that holds both the private key and the certificate chain, so that a crash cannot leave a mismatched pair.
const CERTIFICATE_FILE: &str = "certificate.pem";
/// The file that holds the last [`AcmeOrderAttempt`] while a renewal is due.
const BACKOFF_FILE: &str = "backoff.json";

/// Exponential backoff between attempts to order a certificate, reset once no renewal is due. CAs allow only a few
/// failures per hour.
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(5), max: Duration::from_secs(60 * 60), factor: 4 };

/// How often the renewal time is rechecked, because the system clock may be adjusted.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Timeouts for one request, for the ACME server to process an order, and for a whole attempt to get a certificate.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ORDER_POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How far the CA's clock may be ahead of ours.
const CLOCK_SKEW_SECONDS: u64 = 5 * 60;

/// Maximum number of ACME authorizations in an order, per domain name; one is normal. The limit bounds memory, because
/// the ACME library caches every authorization that it fetches.
const MAX_AUTHORIZATIONS_PER_NAME: usize = 4;

const MAX_RESPONSE_BYTES: usize = 512 << 10;
const NO_SUCH_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// The reason an attempt to order a certificate failed. It is only logged.
pub(super) type AcmeFailure = Box<dyn std::error::Error + Send + Sync>;

/// Which certificate to order, and from which ACME server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeSettings {
    /// DNS names in lower case, without wildcards.
    pub domains: Vec<String>,
    /// The ACME server's directory URL (RFC 8555, 7.1.1).
    pub directory: Url,
    /// Contact address for a new ACME account.
    pub email: Option<String>,
    /// The directory that stores the account and the certificate.
    pub state: PathBuf,
    /// Listen address for http-01 challenges. `None` selects tls-alpn-01 on the S3 port.
    pub http: Option<SocketAddr>,
}

/// Backoff state, saved before each order so that a crash-looping process orders no more often than a running one.
#[derive(Serialize, Deserialize)]
struct AcmeOrderAttempt {
    domains: Vec<String>,
    /// Start time in seconds since the Unix epoch.
    began: u64,
    pause_seconds: u64,
}

impl AcmeOrderAttempt {
    fn backoff_delay(&self) -> Duration {
        Duration::from_secs(self.pause_seconds).clamp(BACKOFF.first, BACKOFF.max)
    }

    /// Returns the remaining backoff, which never exceeds the full delay even if the clock was set back.
    fn remaining_backoff(&self, now: u64) -> Duration {
        self.backoff_delay().saturating_sub(Duration::from_secs(now.saturating_sub(self.began)))
    }
}

pub(super) struct AcmeClient {
    settings: AcmeSettings,
    /// State directory, one per ACME server, so that a staging certificate is not served after switching servers.
    state_dir: PathBuf,
    client: reqwest::Client,
    listener: Option<TcpListener>,
    pub challenges: Arc<AcmeChallenges>,
}

impl AcmeClient {
    /// Creates the state directory and binds the http-01 port, if one is configured. Returns the ACME client and the
    /// stored certificate, if there is one.
    pub(super) async fn open(
        settings: AcmeSettings,
        client: reqwest::Client,
    ) -> Result<(Self, Option<TlsCertificate>), TlsError> {
        let hash = blake3::hash(settings.directory.as_str().as_bytes()).to_hex();
        let state_dir = settings.state.join(format!("{}-{hash:.8}", settings.directory.host_str().unwrap_or_default()));
        durable::create_dir(&state_dir).map_err(|error| TlsError::for_file(&state_dir, &error))?;
        let listener = match settings.http {
            Some(address) => Some(TcpListener::bind(address).await.map_err(|error| TlsError::Listen(address, error))?),
            None => None,
        };
        let acme = Self { settings, state_dir, client, listener, challenges: Arc::default() };
        let files = acme.certificate_files();
        let stored = files.certificate.exists().then(|| TlsCertificate::load(&files)).transpose()?;
        Ok((acme, stored))
    }

    fn certificate_files(&self) -> TlsPemFiles {
        TlsPemFiles { certificate: self.state_dir.join(CERTIFICATE_FILE), key: self.state_dir.join(CERTIFICATE_FILE) }
    }

    /// Keeps the certificate of `tls` renewed. Never returns.
    pub(super) async fn run(&self, tls: &TlsTerminator) {
        match &self.listener {
            Some(listener) => ((), ()) = tokio::join!(self.renewal_loop(tls), self.challenges.serve_http(listener)),
            None => self.renewal_loop(tls).await,
        }
    }

    async fn renewal_loop(&self, tls: &TlsTerminator) {
        let mut delay = self.wait_out_saved_backoff(tls).await;
        let mut unsaved = None;
        loop {
            let remaining = self.time_until_renewal(tls);
            if !remaining.is_zero() && unsaved.is_none() {
                if std::mem::replace(&mut delay, BACKOFF.first) != BACKOFF.first {
                    let file = self.state_dir.join(BACKOFF_FILE);
                    // If removal fails, the stale file only lengthens later backoffs.
                    let _ = spawn_blocking(move || std::fs::remove_file(file)).await;
                }
                sleep(remaining.min(RENEWAL_CHECK_INTERVAL)).await;
                continue;
            }
            if remaining.is_zero() {
                if let Err(error) = self.save_attempt(delay).await {
                    tracing::warn!(%error, "failed to save the ACME backoff state; a restart may order too early");
                }
                let renewed = self.order_and_install_certificate(tls).await;
                let outcome = if renewed.is_ok() { "issued" } else { "failed" };
                metrics::counter!("cairn_s3_acme_orders_total", "outcome" => outcome).increment(1);
                match renewed {
                    Ok(text) => unsaved = Some(text),
                    Err(error) => {
                        tracing::warn!(
                            error = error_chain(&*error),
                            retry_seconds = delay.as_secs(),
                            "an ACME order failed"
                        );
                    }
                }
            }
            // Retry only the save: a full disk must not cause another order.
            if let Some(text) = &unsaved {
                match self.save_state_file(CERTIFICATE_FILE, text.clone()).await {
                    Ok(()) => unsaved = None,
                    Err(error) => {
                        tracing::warn!(%error, "the ACME certificate is served, but cannot be saved; will retry")
                    }
                }
            }
            // Back off after a success too: with a wrong clock, every new certificate may be due immediately.
            sleep(delay).await;
            delay = BACKOFF.next_delay(delay);
        }
    }

    /// Waits out any backoff that a previous process started for the same domains, and returns the next delay.
    async fn wait_out_saved_backoff(&self, tls: &TlsTerminator) -> Duration {
        let file = self.state_dir.join(BACKOFF_FILE);
        let read = move || {
            let attempt = match text_file::read(&file) {
                Err(error) if error.is_not_found() => return None,
                Err(error) => Err(error.problem.to_string()),
                Ok(text) => serde_json::from_str::<AcmeOrderAttempt>(&text).map_err(|error| error.to_string()),
            };
            attempt
                .inspect_err(
                    |error| tracing::warn!(?file, %error, "the ACME backoff file is unusable; the backoff restarts"),
                )
                .ok()
        };
        let last = spawn_blocking(read).await.ok().flatten();
        let Some(last) = last.filter(|last| last.domains == self.settings.domains) else { return BACKOFF.first };
        let remaining = last.remaining_backoff(now_seconds());
        if !remaining.is_zero() && self.time_until_renewal(tls).is_zero() {
            let file = self.state_dir.join(BACKOFF_FILE).display().to_string();
            tracing::warn!(
                file,
                retry_seconds = remaining.as_secs(),
                "resuming the ACME backoff from the previous run"
            );
            sleep(remaining).await;
        }
        BACKOFF.next_delay(last.backoff_delay())
    }

    async fn save_attempt(&self, delay: Duration) -> Result<(), AcmeFailure> {
        let domains = self.settings.domains.clone();
        let text =
            serde_json::to_string(&AcmeOrderAttempt { domains, began: now_seconds(), pause_seconds: delay.as_secs() })?;
        self.save_state_file(BACKOFF_FILE, text).await
    }

    /// Returns the time until renewal, which is due when a third of the certificate's lifetime remains, or immediately
    /// if no certificate covers all domains.
    fn time_until_renewal(&self, tls: &TlsTerminator) -> Duration {
        let certificates = tls.served.certificates.read();
        let served = certificates.first().filter(|served| self.are_all_domains_covered_by(served));
        let due = served.map_or(0, |served| served.not_after - served.not_after.saturating_sub(served.not_before) / 3);
        Duration::from_secs(due.saturating_sub(now_seconds()))
    }

    fn are_all_domains_covered_by(&self, certificate: &TlsCertificate) -> bool {
        self.settings.domains.iter().all(|domain| certificate.covers_host(domain))
    }

    /// Orders and installs a new certificate, and returns it with its private key in PEM format.
    async fn order_and_install_certificate(&self, tls: &TlsTerminator) -> Result<String, AcmeFailure> {
        // The library panics on malformed URLs and timestamps from the server.
        let ordered =
            timeout(ATTEMPT_TIMEOUT, AssertUnwindSafe(Box::pin(self.order_certificate())).catch_unwind()).await;
        self.challenges.clear();
        let text = ordered?.map_err(|_| "a response from the ACME server is malformed")??;
        let certificate = TlsCertificate::from_pem(&self.certificate_files(), text.as_bytes(), text.as_bytes())?;
        if !self.are_all_domains_covered_by(&certificate) || certificate.not_after <= now_seconds() {
            return Err("the issued certificate does not cover every domain, or has expired".into());
        }
        // Reject a certificate that is not valid yet: it would replace a valid one, and would not be due for renewal
        // until long after it becomes valid.
        if certificate.not_before > now_seconds() + CLOCK_SKEW_SECONDS {
            return Err("the certificate that was issued is not valid yet by this machine's clock".into());
        }
        tracing::info!(
            domains = self.settings.domains.join(","),
            expires = certificate.not_after,
            "an ACME certificate was issued"
        );
        *tls.served.certificates.write() = vec![certificate];
        tls.run_blocking(ServedCertificates::log_warnings_and_export_expiry).await;
        Ok(text)
    }

    async fn order_certificate(&self) -> Result<String, AcmeFailure> {
        let names: Vec<_> = self.settings.domains.iter().cloned().map(Identifier::Dns).collect();
        let new_order = NewOrder::new(&names);
        let mut order = match self.load_or_register_account().await?.new_order(&new_order).await {
            Err(Error::Api(problem)) if problem.r#type.as_deref() == Some(NO_SUCH_ACCOUNT) => {
                self.register_and_save_account().await?.new_order(&new_order).await?
            }
            order => order?,
        };
        self.check_authorization_count(&mut order)?;
        self.publish_challenges(&mut order).await?;
        if order.poll_ready(&ORDER_POLLING).await? != OrderStatus::Ready {
            self.check_authorization_count(&mut order)?;
            return Err(fetch_challenge_error(&mut order).await.unwrap_or_else(|| "the ACME order is invalid".into()));
        }
        let key = order.finalize().await?;
        Ok(key + &order.poll_certificate(&ORDER_POLLING).await?)
    }

    fn check_authorization_count(&self, order: &mut Order) -> Result<(), AcmeFailure> {
        if order.state().authorizations.len() > self.settings.domains.len() * MAX_AUTHORIZATIONS_PER_NAME {
            return Err("the ACME server asks for too many authorizations".into());
        }
        Ok(())
    }

    async fn publish_challenges(&self, order: &mut Order) -> Result<(), AcmeFailure> {
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let kind = if self.listener.is_some() { ChallengeType::Http01 } else { ChallengeType::TlsAlpn01 };
            let mut challenge =
                authorization.challenge(kind).ok_or("the ACME server does not offer the configured challenge type")?;
            let proof = challenge.key_authorization();
            match self.listener {
                Some(_) => self.challenges.add_http(&challenge.token, &proof),
                None => self.challenges.add_tls_alpn(challenge.identifier().to_string(), &proof)?,
            }
            challenge.set_ready().await?;
        }
        Ok(())
    }

    /// Loads the stored ACME account, or registers a new one.
    async fn load_or_register_account(&self) -> Result<Account, AcmeFailure> {
        let file = self.state_dir.join(ACCOUNT_FILE);
        let read = move || {
            let text = match text_file::read(&file) {
                Err(error) if error.is_not_found() => None,
                text => Some(text.map_err(|error| TlsError::for_file(&file, &error.problem))?),
            };
            // Discard the parser's error message, which may quote the private key.
            let parsed = text.map(|text| serde_json::from_str(&text)).transpose();
            parsed.map_err(|_| {
                TlsError::for_file(&file, &"the file contains no valid ACME account; remove it to register a new one")
            })
        };
        match spawn_blocking(read).await?? {
            Some(credentials) => Ok(Account::builder_with_http(self.transport()).from_credentials(credentials).await?),
            None => self.register_and_save_account().await,
        }
    }

    async fn register_and_save_account(&self) -> Result<Account, AcmeFailure> {
        let contact = self.settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        let new_account =
            NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(self.transport());
        let (account, credentials) = builder.create(&new_account, self.settings.directory.to_string(), None).await?;
        self.save_state_file(ACCOUNT_FILE, serde_json::to_string(&credentials)?).await?;
        Ok(account)
    }

    fn transport(&self) -> Box<AcmeTransport> {
        Box::new(AcmeTransport(self.client.clone()))
    }

    async fn save_state_file(&self, name: &str, text: String) -> Result<(), AcmeFailure> {
        let file = self.state_dir.join(name);
        let write = move || {
            durable::write_atomic(&file, text.as_bytes(), durable::PRIVATE_MODE)
                .map_err(|error| TlsError::for_file(&file, &error))
        };
        Ok(spawn_blocking(write).await??)
    }
}

/// Returns the ACME server's error for the first failed challenge of an order.
async fn fetch_challenge_error(order: &mut Order) -> Option<AcmeFailure> {
    let mut authorizations = order.authorizations();
    loop {
        let mut authorization = authorizations.next().await?.ok()?;
        let challenges = &authorization.refresh().await.ok()?.challenges;
        if let Some(problem) = challenges.iter().find_map(|challenge| challenge.error.clone()) {
            return Some(problem.into());
        }
    }
}

fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// The HTTP client for ACME requests. It replaces the ACME library's own, which limits neither the duration nor the
/// size of a response.
struct AcmeTransport(reqwest::Client);

impl HttpClient for AcmeTransport {
    fn request(&self, request: http::Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            // RFC 8555, 6.1. The server supplies the URLs, and could otherwise point us at any internal service.
            if head.uri.scheme_str() != Some("https") {
                return Err(Error::Other("the ACME server names a URL that is not https".into()));
            }
            let Ok(body) = body.collect().await;
            let request = client.request(head.method, head.uri.to_string()).headers(head.headers).body(body.to_bytes());
            let response = request.timeout(REQUEST_TIMEOUT).send().await.map_err(|error| Error::Other(error.into()))?;
            Ok(http::Response::<reqwest::Body>::from(response)
                .map(|body| Limited::new(body, MAX_RESPONSE_BYTES))
                .into())
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_backoff_is_bounded_despite_a_wrong_clock_or_file() {
        let remaining = |began, pause_seconds| {
            AcmeOrderAttempt { domains: Vec::new(), began, pause_seconds }.remaining_backoff(1_000).as_secs()
        };
        assert_eq!(
            [remaining(990, 80), remaining(0, 80), remaining(u64::MAX, 80), remaining(1_000, u64::MAX)],
            [70, 0, 80, 3_600]
        );
    }

    #[tokio::test]
    async fn plaintext_urls_are_rejected() {
        let transport = AcmeTransport(reqwest::Client::builder().tls_certs_only([]).build().unwrap());
        let request = http::Request::get("http://127.0.0.1:1/").body(BodyWrapper::default()).unwrap();
        let error = transport.request(request).await.err().unwrap();
        assert!(error_chain(&error).contains("not https"), "{error}");
    }
}
