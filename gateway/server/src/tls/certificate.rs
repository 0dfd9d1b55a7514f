//! Loads a TLS certificate, its chain and its private key from PEM files.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_storage_base::text_file::TextFile;
use cairn_storage_base::x509::VERSION_1_ADVICE;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{Error, InconsistentKeys};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::version_1::Version1Certificate;
use super::{TlsError, crypto_provider};

/// Maximum size of a PEM file in bytes, far above that of any real chain or key.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Paths of the PEM files that hold a certificate (followed by its chain) and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsPemFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A certificate that can be served.
#[derive(Debug)]
pub struct TlsCertificate {
    pub(super) files: TlsPemFiles,
    pub(super) key: Arc<CertifiedKey>,
    /// Start of the validity period, in seconds since the Unix epoch.
    pub(super) not_before: u64,
    pub(super) not_after: u64,
    version_1: Option<Version1Certificate>,
}

impl TlsCertificate {
    /// Loads the certificate and its private key from their files.
    ///
    /// # Errors
    /// A file is unreadable or invalid. The error names the file.
    pub fn load(files: &TlsPemFiles) -> Result<Self, TlsError> {
        Self::from_pem(files, &read_pem_file(&files.certificate)?, &read_pem_file(&files.key)?)
    }

    /// Generates a self-signed certificate that is never saved.
    pub(super) fn generate_temporary() -> Result<Self, TlsError> {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let generated = generated.map_err(|error| Error::General(error.to_string()))?;
        let files = TlsPemFiles { certificate: PathBuf::new(), key: PathBuf::new() };
        Self::from_pem(&files, generated.cert.pem().as_bytes(), generated.signing_key.serialize_pem().as_bytes())
    }

    /// Parses a certificate chain and a private key in PEM format. `files` are the paths that they were read from, or
    /// will be written to.
    pub(super) fn from_pem(files: &TlsPemFiles, chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let bad_certificate = |problem: &dyn ToString| TlsError::for_file(&files.certificate, problem);
        let bad_key = |problem: &dyn ToString| TlsError::for_file(&files.key, problem);
        let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|error| bad_certificate(&error))?;
        let first = chain.first().ok_or_else(|| bad_certificate(&"the file contains no certificate in PEM format"))?;
        let version_1 = Version1Certificate::parse(first);
        if version_1.is_none() {
            ParsedCertificate::try_from(first).map_err(|error| bad_certificate(&error))?;
        }
        let (not_before, not_after) =
            validity_period(first).ok_or_else(|| bad_certificate(&"cannot read the certificate's expiry time"))?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| match error {
            pem::Error::NoItemsFound => {
                bad_key(&"the file contains no private key in PEM format, or the key is password-protected")
            }
            error => bad_key(&error),
        })?;
        let key = match &version_1 {
            None => CertifiedKey::from_der(chain, key, &crypto_provider()),
            Some(certificate) => certificate.with_key(chain, key),
        };
        let key = key.map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => bad_key(&format_args!(
                "this private key is not the key of the certificate in {}",
                files.certificate.display()
            )),
            error => bad_key(&error),
        })?;
        Ok(Self { files: files.clone(), key: Arc::new(key), not_before, not_after, version_1 })
    }

    /// Returns whether the subject alternative names cover `host`, a DNS name or an IP address. A version 1
    /// certificate has none, so its common name counts instead.
    pub fn covers_host(&self, host: &str) -> bool {
        if let Some(certificate) = &self.version_1 {
            return certificate.covers_host(host);
        }
        let Ok(host) = ServerName::try_from(host) else { return false };
        let parsed = self.key.end_entity_cert().and_then(ParsedCertificate::try_from);
        parsed.is_ok_and(|parsed| verify_server_name(&parsed, &host).is_ok())
    }

    /// Warns about files that can be served, but that the operator should change.
    pub(super) fn log_warnings(&self) {
        warn_if_key_is_exposed(&self.files.key);
        if self.version_1.is_some() {
            tracing::warn!(
                certificate = %self.files.certificate.display(),
                advice = VERSION_1_ADVICE,
                "the TLS certificate has X.509 version 1, which most clients refuse, including Cairn's own commands"
            );
        }
    }

    /// Returns the start of the validity period, in seconds since the Unix epoch.
    pub fn valid_from(&self) -> u64 {
        self.not_before
    }

    /// Returns the expiry time, in seconds since the Unix epoch.
    pub fn expires_at(&self) -> u64 {
        self.not_after
    }
}

/// Returns whether `text` is a DNS name or IP address that a certificate could cover.
pub fn is_valid_host(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

/// Reads a PEM file and returns its decoded text.
pub(super) fn read_pem_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let pem = TextFile::read_bounded(path, MAX_FILE_BYTES).and_then(|file| file.decode_pem());
    Ok(pem.map_err(|error| TlsError::for_file(path, &error.problem))?.as_bytes().to_vec())
}

fn warn_if_key_is_exposed(key: &Path) {
    let mode = std::fs::metadata(key).map_or(0, |metadata| metadata.permissions().mode());
    if mode & 0o004 != 0 {
        tracing::warn!(key = %key.display(), "the TLS private key is world-readable; restrict it with `chmod o-r`");
    }
}

/// Returns the start and end of a certificate's validity, in seconds since the Unix epoch. Times before the epoch
/// become 0.
pub(super) fn validity_period(certificate: &[u8]) -> Option<(u64, u64)> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    Some((seconds(certificate.validity().not_before), seconds(certificate.validity().not_after)))
}
