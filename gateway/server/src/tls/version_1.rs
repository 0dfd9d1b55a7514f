//! X.509 version 1 certificates, which `openssl x509 -req` creates before OpenSSL 3.2 unless it is given extensions.
//!
//! rustls cannot parse them, but a server only has to send its certificate: whether to trust it is the client's choice.

use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{Error, InconsistentKeys};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use super::crypto_provider;

/// The parts of a version 1 certificate that rustls would otherwise check.
#[derive(Debug)]
pub(super) struct Version1Certificate {
    common_name: Option<String>,
    /// The `SubjectPublicKeyInfo`, in DER.
    public_key: Vec<u8>,
}

impl Version1Certificate {
    /// Returns `None` if the certificate is malformed or has another version.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let common_name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        (certificate.version() == X509Version::V1).then(|| Self {
            common_name: common_name.map(str::to_owned),
            public_key: certificate.public_key().raw.to_vec(),
        })
    }

    /// Pairs `chain`, which begins with this certificate, with its private key.
    ///
    /// # Errors
    /// The key is invalid, or belongs to another certificate.
    pub(super) fn with_key(
        &self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<CertifiedKey, Error> {
        let key = crypto_provider().key_provider.load_private_key(key)?;
        if key.public_key().is_none_or(|public_key| *public_key != self.public_key) {
            return Err(InconsistentKeys::KeyMismatch.into());
        }
        Ok(CertifiedKey::new(chain, key))
    }

    /// Returns whether the common name is `host`, or a wildcard that covers it.
    pub(super) fn covers_host(&self, host: &str) -> bool {
        let Some(name) = &self.common_name else { return false };
        match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
            _ => name.eq_ignore_ascii_case(host),
        }
    }
}

#[test]
fn a_wildcard_covers_exactly_one_label() {
    let is_for = |name: &str, host| {
        Version1Certificate { common_name: Some(name.to_owned()), public_key: Vec::new() }.covers_host(host)
    };
    assert!(is_for("S3.example", "s3.example") && is_for("*.example", "s3.example"));
    assert!(!is_for("s3.example", "b.s3.example") && !is_for("*.example", "b.s3.example"));
    assert!(!is_for("*.example", "example"));
}
