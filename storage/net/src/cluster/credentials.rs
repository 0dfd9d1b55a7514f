//! Credentials that prove cluster membership: the cluster secret, and an automatically renewed certificate.
//!
//! If the operator supplies certificates, the cluster secret alone grants no access. A node reissues its own
//! certificate immediately after its clock jumps.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cairn_storage_api::cluster::{ClusterSecret, StartError};
use cairn_storage_base::reload::ReloadTimer;
use cairn_storage_base::runtime;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::text_file::TextFile;
use cairn_storage_base::types::{UnixMillis, now_ms};
use cairn_storage_base::x509::VERSION_1_ADVICE;
use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::x509::X509Version;
use zeroize::Zeroizing;

use crate::wire::auth::MAX_CLOCK_SKEW_MS;
use crate::wire::tls::{CERTIFICATE_VALIDITY_MS, ClusterCa, ClusterTlsConfig, MEMBER_DNS_NAME};

/// A certificate is reissued when its issue time differs from now by more than this, in milliseconds.
const RENEWAL_AGE_MS: u64 = 10 * 60 * 1000;
// Any clock skew that request signatures tolerate must also be tolerated by certificates.
const _: () = assert!(RENEWAL_AGE_MS + MAX_CLOCK_SKEW_MS < CERTIFICATE_VALIDITY_MS);
/// How often the operator's certificate files are reloaded.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of a certificate or key file, in bytes.
const MAX_FILE_LEN: u64 = 1 << 20;

/// The operator's PEM files, which replace the certificates derived from the cluster secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificates of one or more trusted CAs.
    pub ca: PathBuf,
    /// This process's server and client certificate for [`crate::wire::tls::MEMBER_DNS_NAME`], then any intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The TLS configuration in use, and when it was created.
struct CurrentTlsConfig {
    config: Arc<ClusterTlsConfig>,
    created_ms: UnixMillis,
}

impl CurrentTlsConfig {
    fn new(config: ClusterTlsConfig, created_ms: UnixMillis) -> Self {
        Self { config: Arc::new(config), created_ms }
    }
}

/// The cluster secret and the TLS certificate with which a process authenticates to the cluster.
pub struct ClusterCredentials {
    secret: ClusterSecret,
    /// The CA derived from the cluster secret, or `None` if the operator provides the certificates.
    authority: Option<ClusterCa>,
    current: Mutex<CurrentTlsConfig>,
}

impl ClusterCredentials {
    /// Creates the credentials. A task reloads the `operator_files` files every two seconds until the credentials are dropped.
    ///
    /// # Errors
    /// [`StartError::Settings`]: a file cannot be read, or other nodes would reject the certificate.
    pub fn new(secret: &ClusterSecret, operator_files: Option<&CertificateFiles>) -> Result<Arc<Self>, StartError> {
        // Simulated processes never use their certificates, and deriving the CA would take most of their time.
        static SIMULATED: OnceLock<Arc<ClusterCredentials>> = OnceLock::new();
        if let Some(shared) = SIMULATED.get().filter(|shared| shared.secret == *secret && operator_files.is_none()) {
            return Ok(shared.clone());
        }
        let secret = secret.clone();
        let now = now_ms();
        let Some(files) = operator_files else {
            let issue_error = |error| StartError::Settings(format!("failed to issue an internal certificate: {error}"));
            let authority = ClusterCa::new(&secret).map_err(issue_error)?;
            let current =
                Mutex::new(CurrentTlsConfig::new(authority.issue_certificate(now).map_err(issue_error)?, now));
            let credentials = Arc::new(Self { secret, authority: Some(authority), current });
            if runtime::is_simulated() {
                SIMULATED.get_or_init(|| credentials.clone());
            }
            return Ok(credentials);
        };
        let (tls, fingerprint) = files.load()?;
        let credentials =
            Arc::new(Self { secret, authority: None, current: Mutex::new(CurrentTlsConfig::new(tls, now)) });
        let state = (Arc::downgrade(&credentials), files.clone());
        tasks::INTERNAL_CERTIFICATES
            .spawn(state, move |(credentials, files)| reload_certificates_loop(credentials, files, fingerprint));
        Ok(credentials)
    }

    pub fn secret(&self) -> &ClusterSecret {
        &self.secret
    }

    /// Whether the operator provides the certificates. If so, the cluster secret alone is not enough to authenticate.
    pub fn uses_operator_certificates(&self) -> bool {
        self.authority.is_none()
    }

    /// Returns the TLS configuration for a handshake at `now`, renewing the certificate if it is due. Unlike a timer,
    /// this reacts immediately when the clock jumps in either direction.
    pub fn tls_config_renewing_if_due(&self, now: UnixMillis) -> Arc<ClusterTlsConfig> {
        let mut current = self.current.lock();
        if let Some(authority) = &self.authority
            && now.abs_diff(current.created_ms) > RENEWAL_AGE_MS
        {
            match authority.issue_certificate(now) {
                Ok(tls) => *current = CurrentTlsConfig::new(tls, now),
                Err(error) => tracing::warn!(%error, "failed to renew the internal certificate; keeping the old one"),
            }
        }
        current.config.clone()
    }
}

/// Reloads the operator's certificate files whenever they have changed and form a valid set. The files are not replaced
/// atomically together, so errors may be transient.
async fn reload_certificates_loop(
    credentials: Weak<ClusterCredentials>,
    files: CertificateFiles,
    mut loaded_fingerprint: blake3::Hash,
) {
    let mut is_failing = false;
    let mut timer = ReloadTimer::new(RELOAD_INTERVAL);
    loop {
        timer.wait_for_poll_or_reload().await;
        let Some(credentials) = credentials.upgrade() else { return };
        let files = files.clone();
        let Ok(loaded) = runtime::spawn_blocking(move || files.load()).await else { continue };
        let was_failing = std::mem::replace(&mut is_failing, loaded.is_err());
        match loaded {
            Ok((tls, fingerprint)) if fingerprint != loaded_fingerprint => {
                loaded_fingerprint = fingerprint;
                *credentials.current.lock() = CurrentTlsConfig::new(tls, now_ms());
                tracing::info!("reloaded the internal certificates");
            }
            Err(error) if !was_failing => {
                tracing::warn!(%error, "failed to reload the internal certificates; keeping the previous ones");
            }
            _ => {}
        }
    }
}

impl CertificateFiles {
    /// Loads the files into a TLS configuration. Also returns a hash of the certificates, for detecting changes.
    pub fn load(&self) -> Result<(ClusterTlsConfig, blake3::Hash), StartError> {
        let ca = read_pem(&self.ca)?;
        let own_certificate = read_pem(&self.certificate)?;
        let authorities = parse_certificates(&self.ca, &ca)?;
        let chain = parse_certificates(&self.certificate, &own_certificate)?;
        // The parser's error may quote the file.
        let key = PrivateKeyDer::from_pem_slice(&read_pem(&self.key)?);
        let key = key.map_err(|_| unusable_file_error(&self.key, "it contains no PEM private key"))?;
        if chain.first().is_some_and(|own_certificate| is_version_1(own_certificate)) {
            let problem =
                format!("it has X.509 version 1, so {VERSION_1_ADVICE}; between nodes, HOST is {MEMBER_DNS_NAME}");
            return Err(unusable_file_error(&self.certificate, problem));
        }
        let parsed = chain.iter().filter_map(|certificate| x509_parser::parse_x509_certificate(certificate).ok());
        let expires = parsed.map(|(_, certificate)| certificate.validity().not_after.timestamp()).min();
        let tls = ClusterTlsConfig::new(authorities, chain, key, now_ms())
            .map_err(|error| unusable_file_error(&self.certificate, error))?;
        metrics::gauge!("cairn_rpc_certificate_expiry_timestamp_seconds").set(expires.unwrap_or(0) as f64);
        Ok((tls, blake3::Hasher::new().update(&ca).update(&own_certificate).finalize()))
    }
}

fn is_version_1(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.version() == X509Version::V1)
}

fn parse_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, StartError> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok();
    all.filter(|all| !all.is_empty()).ok_or_else(|| unusable_file_error(path, "it contains no PEM certificates"))
}

fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, StartError> {
    let pem = TextFile::read_bounded(path, MAX_FILE_LEN).and_then(|file| file.decode_pem());
    Ok(Zeroizing::new(pem.map_err(|error| unusable_file_error(path, error.problem))?.as_bytes().to_vec()))
}

fn unusable_file_error(path: &Path, reason: impl std::fmt::Display) -> StartError {
    StartError::Settings(format!("{}: {reason}", path.display()))
}
