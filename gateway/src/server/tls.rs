//! TLS below HTTP: which certificate is served, and that a new one is taken up while connections go on.

mod acme;
mod certificate;
mod challenge;
mod client;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage::types::now_ms;
use parking_lot::RwLock;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, CipherSuite, ServerConfig};

use self::acme::Acme;
pub use self::acme::AcmeSettings;
pub use self::certificate::{Certificate, Files, is_host};
pub(crate) use self::client::ClientCertificate;
use super::socket::{Duplex, Socket};

/// The type of the first record of every connection with TLS (RFC 8446, section 5.1): a handshake.
const HANDSHAKE: u8 = 0x16;

/// The name of HTTP/2 in ALPN.
const H2: &[u8] = b"h2";

/// How many bytes go to the socket at once, and come from it. By itself rustls writes 64 KiB and reads 4 KiB.
const WRITE_BYTES: usize = 256 << 10;
const READ_BYTES: usize = 32 << 10;

/// The fastest where the processor has instructions for AES.
const AES_128: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

/// What a client puts first whose processor has none.
const CHACHA: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// How often the files are looked at. What is new is taken up when two looks have seen the same.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// For so long before its expiry a certificate is warned of, and how often.
const EXPIRY_NOTICE_SECONDS: u64 = 14 * DAY.as_secs();
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Why there is no TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{}: {problem}", file.display())]
    File { file: PathBuf, problem: String },
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    #[error("TLS cannot be spoken here: {0}")]
    Library(#[from] rustls::Error),
}

impl TlsError {
    fn file(file: &Path, problem: &dyn ToString) -> Self {
        Self::File { file: file.to_owned(), problem: problem.to_string() }
    }
}

/// What a port offers, wherever its certificates are from.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// Whether clients may choose HTTP/2.
    pub http2: bool,
    /// The authorities of client certificates, and their revocation lists, in PEM. `None`: no client is asked for one.
    pub client_ca: Option<PathBuf>,
}

/// The certificates of a port.
pub struct Tls {
    config: ServerConfig,
    http2: bool,
    acme: Option<Acme>,
    served: Arc<Served>,
    look_every: Duration,
    /// Of what was read at the start.
    begun_with: Fingerprint,
}

/// What a connection turned out to be.
pub(super) struct Opened {
    pub stream: Box<dyn Duplex>,
    /// Whether the client speaks TLS.
    pub secure: bool,
    pub http2: bool,
    pub certificate: Option<Arc<ClientCertificate>>,
}

impl Opened {
    pub(super) fn plain(stream: impl Duplex + 'static) -> Self {
        Self { stream: Box::new(stream), secure: false, http2: false, certificate: None }
    }
}

impl Tls {
    /// Serves these certificates: of them the first one that is good for the host which a client asks for, else the
    /// first of all.
    ///
    /// # Errors
    /// A file is not what it should be.
    pub fn load(files: Vec<Files>, options: &TlsOptions) -> Result<Arc<Self>, TlsError> {
        Self::looking(files, options, LOOK_EVERY).map(Arc::new)
    }

    /// Serves a certificate of an ACME server, which `client` reaches. The first one is ordered once the port is served;
    /// until it is there, handshakes fail.
    ///
    /// # Errors
    /// The directory cannot be made, a file is not what it should be, or the port of http-01 is taken.
    pub async fn by_acme(
        settings: AcmeSettings,
        client: reqwest::Client,
        options: &TlsOptions,
    ) -> Result<Arc<Self>, TlsError> {
        let tls = Self::looking(Vec::new(), options, LOOK_EVERY)?;
        let (acme, kept) = Acme::open(settings, client).await?;
        tls.served.certificates.write().extend(kept);
        Ok(Arc::new(Self { acme: Some(acme), ..tls }))
    }

    fn looking(files: Vec<Files>, options: &TlsOptions, look_every: Duration) -> Result<Self, TlsError> {
        let begun_with = fingerprint(&files);
        let certificates = files.iter().map(Certificate::load).collect::<Result<Vec<_>, _>>()?;
        let served = Arc::new(Served { files, certificates: RwLock::new(certificates) });
        let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let config = match &options.client_ca {
            Some(file) => config.with_client_cert_verifier(client::verifier(file)?),
            None => config.with_no_client_auth(),
        };
        let mut config = config.with_cert_resolver(served.clone());
        config.max_fragment_size = Some(cairn_storage::wire::tls::RECORD_LEN);
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Self { config, http2: options.http2, acme: None, served, look_every, begun_with })
    }

    /// Shakes hands with a client, if that is what it begins with. `None` where the handshake was all that it came for.
    pub(super) async fn open(&self, socket: Socket, may_multiplex: bool) -> io::Result<Option<Opened>> {
        if socket.peek().await?.ok_or(io::ErrorKind::UnexpectedEof)? != HANDSHAKE {
            return Ok(Some(Opened::plain(socket)));
        }
        let begun = LazyConfigAcceptor::new(Acceptor::default(), BufReader::with_capacity(READ_BYTES, socket)).await?;
        if let Some(config) = self.acme.as_ref().and_then(|acme| acme.challenges.config_for(&begun.client_hello())) {
            let _ = begun.into_stream(config).await?.shutdown().await;
            return Ok(None);
        }
        let config = self.config_for(&begun.client_hello(), may_multiplex);
        let mut stream = begun.into_stream(config).await?;
        let (_, session) = stream.get_mut();
        session.set_buffer_limit(Some(WRITE_BYTES));
        let http2 = session.alpn_protocol() == Some(H2);
        let certificate = session.peer_certificates().and_then(ClientCertificate::of);
        Ok(Some(Opened { stream: Box::new(stream), secure: true, http2, certificate }))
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

    /// Keeps the certificates fresh, for ever. Connections that are open do not notice.
    pub(super) async fn watch(self: Arc<Self>) {
        match &self.acme {
            Some(acme) => ((), ()) = tokio::join!(self.watch_files(), acme.run(&self)),
            None => self.watch_files().await,
        }
    }

    /// Takes up new files and warns of what expires.
    async fn watch_files(&self) {
        let (mut tried, mut seen) = (self.begun_with, self.begun_with);
        let mut refused = self.begun_with;
        let mut next_notice = Instant::now();
        self.in_background(Served::show).await;
        loop {
            if Instant::now() >= next_notice {
                self.served.warn_of_expiry();
                next_notice = Instant::now() + DAY;
            }
            tokio::time::sleep(self.look_every).await;
            let Some(found) = self.in_background(|served| fingerprint(&served.files)).await else { continue };
            // They are not written all at once: the key may be new already, and its certificate not yet.
            let is_settled = std::mem::replace(&mut seen, found) == found;
            if !is_settled || found == tried {
                continue;
            }
            let reloaded = self.in_background(Served::reload).await;
            // What is refused is tried again: a file may be read the next time, and a clock put right.
            let is_new = std::mem::replace(&mut refused, found) != found;
            match reloaded {
                None | Some(Err(_)) if !is_new => {}
                None => tracing::warn!("the new TLS certificates could not be read"),
                Some(Ok(())) => {
                    tried = found;
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "taken").increment(1);
                    tracing::info!("the TLS certificates were read anew");
                    self.in_background(Served::show).await;
                    next_notice = Instant::now();
                }
                Some(Err(error)) => {
                    metrics::counter!("cairn_s3_tls_reloads_total", "outcome" => "refused").increment(1);
                    tracing::warn!(%error, "a new TLS certificate is of no use; the one from before is served on");
                    self.in_background(Served::show).await;
                }
            }
        }
    }

    /// Files may be on a disk that hangs.
    async fn in_background<T: Send + 'static>(&self, work: impl FnOnce(&Served) -> T + Send + 'static) -> Option<T> {
        let served = self.served.clone();
        tokio::task::spawn_blocking(move || work(&served)).await.ok()
    }
}

fn provider() -> Arc<CryptoProvider> {
    let mut provider = cairn_storage::wire::tls::provider();
    provider.cipher_suites.sort_by_key(|suite| !AES_128.contains(&suite.suite()));
    Arc::new(provider)
}

#[derive(Debug)]
struct Served {
    files: Vec<Files>,
    certificates: RwLock<Vec<Certificate>>,
}

impl Served {
    /// Replaces those that are good. One that is not keeps no other from it; the first such is the error.
    fn reload(&self) -> Result<(), TlsError> {
        let mut problem = Ok(());
        for (place, files) in self.files.iter().enumerate() {
            let now = now_seconds();
            let loaded = Certificate::load(files).and_then(|new| match new {
                _ if new.expires <= now => Err(TlsError::file(&files.certificate, &"it has expired already")),
                // It is taken up when its time has come.
                _ if new.begins > now => Err(TlsError::file(&files.certificate, &"it is not valid yet")),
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
        for Certificate { files, expires, .. } in &*self.certificates.read() {
            certificate::warn_of_readers(&files.key);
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
        // Of several for one host the client may know the algorithm of some only, and one may have expired.
        let fits = |certificate: &&Certificate| {
            (certificate.begins..certificate.expires).contains(&now_seconds())
                && certificate.key.key.choose_scheme(hello.signature_schemes()).is_some()
        };
        let named = certificates.iter().filter(of_host).find(fits).or_else(|| certificates.iter().find(of_host));
        named.or(certificates.first()).map(|certificate| certificate.key.clone())
    }
}

type Fingerprint = blake3::Hash;

/// Of what the files hold, or of why they cannot be read.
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
