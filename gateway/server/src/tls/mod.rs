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

use cairn_storage_base::reload::PollTimer;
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

use self::acme::Acme;
pub use self::acme::AcmeSettings;
pub use self::certificate::{Certificate, Files, is_host};
pub(crate) use self::client::ClientCertificate;
use self::stream::BoundedStream;
use crate::buffers::max_buffer_len;
use crate::socket::{Duplex, Socket};

/// The handshake record type, which is the first byte of every TLS connection (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 0x16;

/// The ALPN identifier of HTTP/2.
const H2: &[u8] = b"h2";

/// The largest read from the socket, in bytes. By default rustls reads 4 KiB at a time.
const READ_BYTES: usize = 32 << 10;

/// The fastest cipher suites on processors with AES instructions.
const AES_128: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

/// The cipher suites that clients without AES instructions list first.
const CHACHA: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Polling interval for the certificate files. A change is loaded once two consecutive polls see the same content, so
/// that half-written files are skipped.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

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
    fn file(file: &Path, problem: &dyn ToString) -> Self {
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
pub struct Tls {
    config: ServerConfig,
    http2: bool,
    acme: Option<Acme>,
    served: Arc<Served>,
    poll_interval: Duration,
    /// Hash of the certificate files' contents at startup.
    initial_fingerprint: Fingerprint,
    is_provisional: bool,
}

/// An accepted connection and its negotiated properties.
pub(crate) struct Opened {
    pub stream: Box<dyn Duplex>,
    /// Whether the client uses TLS.
    pub secure: bool,
    /// The TLS version, as `s3:TlsVersion` spells it.
    pub version: Option<&'static str>,
    pub http2: bool,
    pub certificate: Option<Arc<ClientCertificate>>,
}

impl Opened {
    pub(super) fn plain(stream: impl Duplex + 'static) -> Self {
        Self { stream: Box::new(stream), secure: false, version: None, http2: false, certificate: None }
    }
}

impl Tls {
    /// Loads certificates from files. A client gets the first certificate that is valid for the host it requests, or
    /// else the first in the list.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn load(files: Vec<Files>, options: &TlsOptions) -> Result<Arc<Self>, TlsError> {
        Self::with_poll_interval(files, options, POLL_INTERVAL).map(Arc::new)
    }

    /// Returns a configuration that serves only until startup has finished, for a process that creates its own
    /// certificate by then. It has the `existing` certificate, or else a new one that no client trusts.
    ///
    /// # Errors
    /// The client CA's file is invalid, or no key can be generated.
    pub fn provisional(existing: Option<Certificate>, options: &TlsOptions) -> Result<Arc<Self>, TlsError> {
        let tls = Self::with_poll_interval(Vec::new(), options, POLL_INTERVAL)?;
        tls.served.certificates.write().push(existing.map_or_else(Certificate::temporary, Ok)?);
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
    pub fn by_acme(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> BoxFuture<'_, Result<Arc<Self>, TlsError>> {
        Box::pin(Self::by_acme_unboxed(settings, client, options))
    }

    async fn by_acme_unboxed(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> Result<Arc<Self>, TlsError> {
        let tls = Self::with_poll_interval(Vec::new(), options, POLL_INTERVAL)?;
        let (acme, kept) = Acme::open(settings, client).await?;
        tls.served.certificates.write().extend(kept);
        Ok(Arc::new(Self { acme: Some(acme), ..tls }))
    }

    fn with_poll_interval(files: Vec<Files>, options: &TlsOptions, poll_interval: Duration) -> Result<Self, TlsError> {
        let initial_fingerprint = fingerprint(&files);
        let certificates = files.iter().map(Certificate::load).collect::<Result<Vec<_>, _>>()?;
        let served = Arc::new(Served { files, certificates: RwLock::new(certificates) });
        let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let config = match &options.client_ca {
            Some(file) => config.with_client_cert_verifier(client::verifier(file)?),
            None => config.with_no_client_auth(),
        };
        let mut config = config.with_cert_resolver(served.clone());
        config.max_fragment_size = Some(cairn_storage_api::tls::RECORD_LEN);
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
    pub(super) async fn open(&self, socket: Socket, may_multiplex: bool) -> io::Result<Option<Opened>> {
        if socket.peek().await?.ok_or(io::ErrorKind::UnexpectedEof)? != HANDSHAKE {
            return Ok(Some(Opened::plain(socket)));
        }
        let socket = BufReader::with_capacity(max_buffer_len().min(READ_BYTES), socket);
        let begun = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        if let Some(config) = self.acme.as_ref().and_then(|acme| acme.challenges.config_for(&begun.client_hello())) {
            let _ = begun.into_stream(config).await?.shutdown().await;
            return Ok(None);
        }
        let config = self.config_for(&begun.client_hello(), may_multiplex);
        let stream = begun.into_stream(config).await?;
        let (_, session) = stream.get_ref();
        let http2 = session.alpn_protocol() == Some(H2);
        let certificate = session.peer_certificates().and_then(ClientCertificate::of);
        let version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => Some("1.2"),
            _ => Some("1.3"),
        };
        Ok(Some(Opened { stream: Box::new(BoundedStream(stream)), secure: true, version, http2, certificate }))
    }

    fn config_for(&self, hello: &ClientHello<'_>, may_multiplex: bool) -> Arc<ServerConfig> {
        let mut config = self.config.clone();
        if self.http2 && may_multiplex {
            config.alpn_protocols.insert(0, H2.to_vec());
        }
        let first = hello.cipher_suites().iter().find(|suite| !matches!(suite, CipherSuite::Unknown(_)));
        config.ignore_client_order = !first.is_some_and(|suite| CHACHA.contains(suite));
        Arc::new(config)
    }

    /// Keeps the certificates up to date. Never returns. Open connections are not affected.
    pub(super) async fn watch(self: Arc<Self>) {
        match &self.acme {
            Some(acme) => ((), ()) = tokio::join!(self.watch_files(), acme.run(&self)),
            None => self.watch_files().await,
        }
    }

    /// Reloads changed certificate files and warns about upcoming expiry.
    async fn watch_files(&self) {
        let (mut tried, mut seen) = (self.initial_fingerprint, self.initial_fingerprint);
        let mut refused = self.initial_fingerprint;
        let (mut next_notice, mut timer) = (Instant::now(), PollTimer::new(self.poll_interval));
        self.in_background(Served::show).await;
        loop {
            if Instant::now() >= next_notice {
                self.served.warn_of_expiry();
                next_notice = Instant::now() + DAY;
            }
            let is_requested = timer.wait().await;
            let Some(found) = self.in_background(|served| fingerprint(&served.files)).await else { continue };
            // The files are not written atomically together: the key may be new while the certificate is still old.
            let is_settled = std::mem::replace(&mut seen, found) == found || is_requested;
            if !is_settled || found == tried {
                continue;
            }
            let reloaded = self.in_background(Served::reload).await;
            // Rejected files are retried: they may become readable, or the clock may be corrected.
            let is_new = std::mem::replace(&mut refused, found) != found || is_requested;
            match reloaded {
                None | Some(Err(_)) if !is_new => {}
                None => tracing::warn!("failed to read the new TLS certificates; still serving the previous ones"),
                Some(Ok(())) => {
                    tried = found;
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "taken").increment(1);
                    tracing::info!("reloaded the TLS certificates");
                    self.in_background(Served::show).await;
                    next_notice = Instant::now();
                }
                Some(Err(error)) => {
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "refused").increment(1);
                    tracing::warn!(%error, "failed to load a new TLS certificate; still serving the previous one");
                    self.in_background(Served::show).await;
                }
            }
        }
    }

    /// Runs `work` on a blocking thread, because the certificate files may be on a hung disk.
    async fn in_background<T: Send + 'static>(&self, work: impl FnOnce(&Served) -> T + Send + 'static) -> Option<T> {
        let served = self.served.clone();
        runtime::spawn_blocking(move || work(&served)).await.ok()
    }
}

fn provider() -> Arc<CryptoProvider> {
    let mut provider = cairn_storage_api::tls::provider();
    provider.cipher_suites.sort_by_key(|suite| !AES_128.contains(&suite.suite()));
    Arc::new(provider)
}

#[derive(Debug)]
struct Served {
    files: Vec<Files>,
    certificates: RwLock<Vec<Certificate>>,
}

impl Served {
    /// Reloads each certificate whose files are valid. An invalid certificate does not block the others; the first
    /// error is returned.
    fn reload(&self) -> Result<(), TlsError> {
        let mut problem = Ok(());
        for (place, files) in self.files.iter().enumerate() {
            let now = now_seconds();
            let loaded = Certificate::load(files).and_then(|new| match new {
                _ if new.expires <= now => Err(TlsError::file(&files.certificate, &"the certificate has expired")),
                // A later poll loads it once it becomes valid.
                _ if new.begins > now => Err(TlsError::file(&files.certificate, &"the certificate is not valid yet")),
                _ => Ok(new),
            });
            match loaded {
                Ok(new) => {
                    if let Some(served) = self.certificates.write().get_mut(place) {
                        *served = new;
                    }
                }
                Err(error) => problem = problem.and(Err(error)),
            }
        }
        problem
    }

    fn show(&self) {
        for certificate @ Certificate { files, expires, .. } in &*self.certificates.read() {
            certificate.log_warnings();
            let name = files.certificate.display().to_string();
            metrics::gauge!("cairn_s3_tls_certificate_expiry_timestamp_seconds", "certificate" => name)
                .set(*expires as f64);
        }
    }

    fn warn_of_expiry(&self) {
        for Certificate { files, begins, expires, .. } in &*self.certificates.read() {
            let (certificate, left) = (files.certificate.display(), expires.saturating_sub(now_seconds()));
            if left == 0 {
                tracing::warn!(%certificate, "the TLS certificate has expired: clients refuse it");
            } else if *begins > now_seconds() {
                tracing::warn!(%certificate, "the TLS certificate is not valid yet: clients refuse it");
            } else if left < EXPIRY_NOTICE_SECONDS {
                tracing::warn!(%certificate, hours = left / 3600, "the TLS certificate expires soon");
            }
        }
    }
}

impl ResolvesServerCert for Served {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let certificates = self.certificates.read();
        let host = hello.server_name();
        let of_host = |certificate: &&Certificate| host.is_some_and(|host| certificate.is_for(host));
        // If a host has several certificates, the client may support only some algorithms, and one may have expired.
        let fits = |certificate: &&Certificate| {
            (certificate.begins..certificate.expires).contains(&now_seconds())
                && certificate.key.key.choose_scheme(hello.signature_schemes()).is_some()
        };
        let named = certificates.iter().filter(of_host).find(fits).or_else(|| certificates.iter().find(of_host));
        named.or(certificates.first()).map(|certificate| certificate.key.clone())
    }
}

type Fingerprint = blake3::Hash;

/// Hashes the files' contents, or the error for a file that cannot be read.
fn fingerprint(files: &[Files]) -> Fingerprint {
    let mut hasher = blake3::Hasher::new();
    for path in files.iter().flat_map(|files| [&files.certificate, &files.key]) {
        let bytes = certificate::read(path).unwrap_or_else(|error| error.to_string().into_bytes());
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
