//! TLS termination: selects the certificate to serve, and reloads certificates without dropping connections.
//!
//! An invalid certificate never replaces the current one.

mod acme;
mod certificate;
mod challenge;
mod client;
mod stream;
mod version_1;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::reload::ReloadTimer;
use cairn_storage_base::runtime;
use cairn_storage_base::types::now_ms;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, CipherSuite, ProtocolVersion, ServerConfig};

use self::acme::AcmeClient;
pub use self::acme::AcmeSettings;
pub use self::certificate::{TlsCertificate, TlsPemFiles, is_valid_host};
pub(crate) use self::client::ClientCertificate;
use self::stream::BoundedTlsStream;
use crate::buffers::max_buffer_len;
use crate::socket::{DuplexIo, PacedSocket};

/// The handshake record type, which is the first byte of every TLS connection (RFC 8446, section 5.1).
const HANDSHAKE_RECORD_TYPE: u8 = 0x16;

/// The ALPN identifier of HTTP/2.
const ALPN_H2: &[u8] = b"h2";

/// The largest read from the socket, in bytes. By default rustls reads 4 KiB at a time.
const MAX_READ_BYTES: usize = 32 << 10;

/// The fastest cipher suites on processors with AES instructions.
const AES_128_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

/// The cipher suites that clients without AES instructions list first.
const CHACHA_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Polling interval for the certificate files. A change is loaded once two consecutive polls see the same content, so
/// that half-written files are skipped.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long before a certificate expires the warnings about it start. They repeat once per [`DAY`].
const EXPIRY_NOTICE_SECONDS: u64 = 14 * DAY.as_secs();
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// An error in setting up TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{}: {problem}", file.display())]
    File { file: PathBuf, problem: String },
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    #[error("failed to configure TLS: {0}")]
    Library(#[from] rustls::Error),
}

impl TlsError {
    fn for_file(file: &Path, problem: &dyn ToString) -> Self {
        Self::File { file: file.to_owned(), problem: problem.to_string() }
    }
}

/// TLS options of a port, independent of where its certificates come from.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// Whether clients may choose HTTP/2.
    pub http2: bool,
    /// PEM file with the CAs and revocation lists for client certificates. With `None`, client certificates are not
    /// requested.
    pub client_ca: Option<PathBuf>,
}

/// The TLS configuration and certificates of a port.
pub struct TlsTerminator {
    config: ServerConfig,
    http2: bool,
    acme: Option<AcmeClient>,
    served: Arc<ServedCertificates>,
    poll_interval: Duration,
    /// Hash of the certificate files' contents at startup.
    initial_fingerprint: FilesFingerprint,
    is_provisional: bool,
}

/// An accepted connection and its negotiated properties.
pub(crate) struct NegotiatedStream {
    pub stream: Box<dyn DuplexIo>,
    /// Whether the client uses TLS.
    pub is_tls: bool,
    /// The TLS version, as `s3:TlsVersion` spells it.
    pub tls_version: Option<&'static str>,
    pub is_http2: bool,
    pub certificate: Option<Arc<ClientCertificate>>,
}

impl NegotiatedStream {
    pub(super) fn plain(stream: impl DuplexIo + 'static) -> Self {
        Self { stream: Box::new(stream), is_tls: false, tls_version: None, is_http2: false, certificate: None }
    }
}

impl TlsTerminator {
    /// Loads certificates from files. A client gets the first certificate that is valid for the host it requests, or
    /// else the first in the list.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn load(files: Vec<TlsPemFiles>, options: &TlsOptions) -> Result<Arc<Self>, TlsError> {
        Self::load_with_poll_interval(files, options, CERTIFICATE_POLL_INTERVAL).map(Arc::new)
    }

    /// Returns a configuration that serves only until startup has finished, for a process that creates its own
    /// certificate by then. It has the `existing` certificate, or else a new one that no client trusts.
    ///
    /// # Errors
    /// The client CA's file is invalid, or no key can be generated.
    pub fn provisional(existing: Option<TlsCertificate>, options: &TlsOptions) -> Result<Arc<Self>, TlsError> {
        let tls = Self::load_with_poll_interval(Vec::new(), options, CERTIFICATE_POLL_INTERVAL)?;
        tls.served.certificates.write().push(existing.map_or_else(TlsCertificate::generate_temporary, Ok)?);
        Ok(Arc::new(Self { is_provisional: true, ..tls }))
    }

    pub(crate) fn is_provisional(&self) -> bool {
        self.is_provisional
    }

    /// Serves a certificate from an ACME server, contacted through `client`. The first certificate is ordered once the
    /// port is being served; handshakes fail until it has been issued.
    ///
    /// # Errors
    /// The state directory cannot be created, a file is invalid, or the http-01 port is in use.
    #[inline(never)]
    pub fn from_acme(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> BoxFuture<'_, Result<Arc<Self>, TlsError>> {
        Box::pin(Self::from_acme_unboxed(settings, client, options))
    }

    async fn from_acme_unboxed(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> Result<Arc<Self>, TlsError> {
        let tls = Self::load_with_poll_interval(Vec::new(), options, CERTIFICATE_POLL_INTERVAL)?;
        let (acme, stored) = AcmeClient::open(settings, client).await?;
        tls.served.certificates.write().extend(stored);
        Ok(Arc::new(Self { acme: Some(acme), ..tls }))
    }

    fn load_with_poll_interval(
        files: Vec<TlsPemFiles>,
        options: &TlsOptions,
        poll_interval: Duration,
    ) -> Result<Self, TlsError> {
        let initial_fingerprint = hash_files(&files);
        let certificates = files.iter().map(TlsCertificate::load).collect::<Result<Vec<_>, _>>()?;
        let served = Arc::new(ServedCertificates { files, certificates: RwLock::new(certificates) });
        let config = ServerConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions()?;
        let config = match &options.client_ca {
            Some(file) => config.with_client_cert_verifier(client::build_client_verifier(file)?),
            None => config.with_no_client_auth(),
        };
        let mut config = config.with_cert_resolver(served.clone());
        config.max_fragment_size = Some(cairn_storage_api::tls::MAX_TLS_RECORD_LEN);
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Self {
            config,
            http2: options.http2,
            acme: None,
            served,
            poll_interval,
            initial_fingerprint,
            is_provisional: false,
        })
    }

    /// Performs the TLS handshake if the client starts one. Returns `None` for an ACME tls-alpn-01 validation.
    pub(super) async fn handshake_or_plaintext(
        &self,
        socket: PacedSocket,
        allows_http2: bool,
    ) -> io::Result<Option<NegotiatedStream>> {
        if socket.peek_byte().await?.ok_or(io::ErrorKind::UnexpectedEof)? != HANDSHAKE_RECORD_TYPE {
            return Ok(Some(NegotiatedStream::plain(socket)));
        }
        let socket = BufReader::with_capacity(max_buffer_len().min(MAX_READ_BYTES), socket);
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        if let Some(config) = self.acme.as_ref().and_then(|acme| acme.challenges.config_for(&handshake.client_hello()))
        {
            let _ = handshake.into_stream(config).await?.shutdown().await;
            return Ok(None);
        }
        let config = self.config_for(&handshake.client_hello(), allows_http2);
        let stream = handshake.into_stream(config).await?;
        let (_, session) = stream.get_ref();
        let http2 = session.alpn_protocol() == Some(ALPN_H2);
        let certificate = session.peer_certificates().and_then(ClientCertificate::from_chain);
        let version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => Some("1.2"),
            _ => Some("1.3"),
        };
        Ok(Some(NegotiatedStream {
            stream: Box::new(BoundedTlsStream(stream)),
            is_tls: true,
            tls_version: version,
            is_http2: http2,
            certificate,
        }))
    }

    fn config_for(&self, hello: &ClientHello<'_>, allows_http2: bool) -> Arc<ServerConfig> {
        let mut config = self.config.clone();
        if self.http2 && allows_http2 {
            config.alpn_protocols.insert(0, ALPN_H2.to_vec());
        }
        let first = hello.cipher_suites().iter().find(|suite| !matches!(suite, CipherSuite::Unknown(_)));
        config.ignore_client_order = !first.is_some_and(|suite| CHACHA_SUITES.contains(suite));
        Arc::new(config)
    }

    /// Keeps the certificates up to date. Never returns. Open connections are not affected.
    pub(super) async fn keep_certificates_current(self: Arc<Self>) {
        match &self.acme {
            Some(acme) => ((), ()) = tokio::join!(self.reload_changed_files_forever(), acme.run(&self)),
            None => self.reload_changed_files_forever().await,
        }
    }

    /// Reloads changed certificate files and warns about upcoming expiry.
    async fn reload_changed_files_forever(&self) {
        let mut last_loaded = self.initial_fingerprint;
        let mut last_seen = self.initial_fingerprint;
        let mut last_attempted = self.initial_fingerprint;
        let mut next_notice = Instant::now();
        let mut timer = ReloadTimer::new(self.poll_interval);
        self.run_blocking(ServedCertificates::log_warnings_and_export_expiry).await;
        loop {
            if Instant::now() >= next_notice {
                self.served.warn_of_expiry();
                next_notice = Instant::now() + DAY;
            }
            let is_requested = timer.wait_for_poll_or_reload().await;
            let Some(current) = self.run_blocking(|served| hash_files(&served.files)).await else { continue };
            // The files are not written atomically together: the key may be new while the certificate is still old.
            let is_settled = std::mem::replace(&mut last_seen, current) == current || is_requested;
            if !is_settled || current == last_loaded {
                continue;
            }
            let reloaded = self.run_blocking(ServedCertificates::reload).await;
            // Rejected files are retried: they may become readable, or the clock may be corrected.
            let is_new = std::mem::replace(&mut last_attempted, current) != current || is_requested;
            match reloaded {
                None | Some(Err(_)) if !is_new => {}
                None => tracing::warn!("failed to read the new TLS certificates; still serving the previous ones"),
                Some(Ok(())) => {
                    last_loaded = current;
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "taken").increment(1);
                    tracing::info!("reloaded the TLS certificates");
                    self.run_blocking(ServedCertificates::log_warnings_and_export_expiry).await;
                    next_notice = Instant::now();
                }
                Some(Err(error)) => {
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "refused").increment(1);
                    tracing::warn!(%error, "failed to load a new TLS certificate; still serving the previous one");
                    self.run_blocking(ServedCertificates::log_warnings_and_export_expiry).await;
                }
            }
        }
    }

    /// Runs `work` on a blocking thread, because the certificate files may be on a hung disk.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ServedCertificates) -> T + Send + 'static,
    ) -> Option<T> {
        let served = self.served.clone();
        runtime::spawn_blocking(move || work(&served)).await.ok()
    }
}

fn crypto_provider() -> Arc<CryptoProvider> {
    let mut provider = cairn_storage_api::tls::crypto_provider();
    provider.cipher_suites.sort_by_key(|suite| !AES_128_SUITES.contains(&suite.suite()));
    Arc::new(provider)
}

#[derive(Debug)]
struct ServedCertificates {
    files: Vec<TlsPemFiles>,
    certificates: RwLock<Vec<TlsCertificate>>,
}

impl ServedCertificates {
    /// Reloads each certificate whose files are valid. An invalid certificate does not block the others; the first
    /// error is returned.
    fn reload(&self) -> Result<(), TlsError> {
        let mut result = Ok(());
        for (index, files) in self.files.iter().enumerate() {
            let now = now_seconds();
            let loaded = TlsCertificate::load(files).and_then(|new| match new {
                _ if new.not_after <= now => {
                    Err(TlsError::for_file(&files.certificate, &"the certificate has expired"))
                }
                // A later poll loads it once it becomes valid.
                _ if new.not_before > now => {
                    Err(TlsError::for_file(&files.certificate, &"the certificate is not valid yet"))
                }
                _ => Ok(new),
            });
            match loaded {
                Ok(new) => {
                    if let Some(served) = self.certificates.write().get_mut(index) {
                        *served = new;
                    }
                }
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    fn log_warnings_and_export_expiry(&self) {
        for certificate @ TlsCertificate { files, not_after: expires, .. } in &*self.certificates.read() {
            certificate.log_warnings();
            let name = files.certificate.display().to_string();
            metrics::gauge!("cairn_s3_tls_certificate_expiry_timestamp_seconds", "certificate" => name)
                .set(*expires as f64);
        }
    }

    fn warn_of_expiry(&self) {
        for TlsCertificate { files, not_before: begins, not_after: expires, .. } in &*self.certificates.read() {
            let certificate = files.certificate.display();
            let seconds_left = expires.saturating_sub(now_seconds());
            if seconds_left == 0 {
                tracing::warn!(%certificate, "the TLS certificate has expired: clients refuse it");
            } else if *begins > now_seconds() {
                tracing::warn!(%certificate, "the TLS certificate is not valid yet: clients refuse it");
            } else if seconds_left < EXPIRY_NOTICE_SECONDS {
                tracing::warn!(%certificate, hours = seconds_left / 3600, "the TLS certificate expires soon");
            }
        }
    }
}

impl ResolvesServerCert for ServedCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let certificates = self.certificates.read();
        let host = hello.server_name();
        let covers_host = |certificate: &&TlsCertificate| host.is_some_and(|host| certificate.covers_host(host));
        // If a host has several certificates, the client may support only some algorithms, and one may have expired.
        let is_usable = |certificate: &&TlsCertificate| {
            (certificate.not_before..certificate.not_after).contains(&now_seconds())
                && certificate.key.key.choose_scheme(hello.signature_schemes()).is_some()
        };
        let matching =
            certificates.iter().filter(covers_host).find(is_usable).or_else(|| certificates.iter().find(covers_host));
        matching.or(certificates.first()).map(|certificate| certificate.key.clone())
    }
}

type FilesFingerprint = blake3::Hash;

/// Hashes the files' contents, or the error for a file that cannot be read.
fn hash_files(files: &[TlsPemFiles]) -> FilesFingerprint {
    let mut hasher = blake3::Hasher::new();
    for path in files.iter().flat_map(|files| [&files.certificate, &files.key]) {
        let bytes = certificate::read_pem_file(path).unwrap_or_else(|error| error.to_string().into_bytes());
        hasher.update(&(bytes.len() as u64).to_le_bytes()).update(&bytes);
    }
    hasher.finalize()
}

fn now_seconds() -> u64 {
    now_ms() / 1000
}

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
