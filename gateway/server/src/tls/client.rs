//! Verifies TLS client certificates and extracts the identity from them.
//!
//! A client certificate is checked with each request; it never authenticates root, a browser or the clients of a proxy.

use std::path::Path;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use x509_parser::parse_x509_certificate;

use super::certificate::{read_pem_file, validity_period};
use super::{TlsError, crypto_provider};

/// A client certificate verified by the TLS handshake. Attached, in an `Arc`, to each request of the connection.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    /// The subject's common name, if it has exactly one.
    pub name: Option<String>,
    /// The earliest expiry time in the chain, in seconds since the Unix epoch.
    pub expires: u64,
    /// The certificate's SHA-256 hash in hexadecimal.
    pub fingerprint: String,
}

impl ClientCertificate {
    pub(super) fn from_chain(chain: &[CertificateDer<'_>]) -> Option<Arc<Self>> {
        let leaf = chain.first()?;
        let expires = chain.iter().map(|link| validity_period(link).map_or(0, |(_, expires)| expires)).min()?;
        Some(Arc::new(Self { name: common_name(leaf), expires, fingerprint: hex::encode(Sha256::digest(leaf)) }))
    }
}

fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let names: Vec<_> = certificate.subject().iter_common_name().collect();
    let [name] = names[..] else { return None };
    name.as_str().ok().map(str::to_owned)
}

/// Builds the verifier for client certificates. It accepts clients without a certificate, and certificates that are
/// signed by a CA in the PEM file `file` and not listed in any of that file's revocation lists.
pub(super) fn build_client_verifier(file: &Path) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let file_error = |problem: &dyn ToString| TlsError::for_file(file, problem);
    let text = read_pem_file(file)?;
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(&text) {
        roots.add(authority.map_err(|error| file_error(&error))?).map_err(|error| file_error(&error))?;
    }
    if roots.is_empty() {
        return Err(file_error(&"the file contains no certificate in PEM format"));
    }
    let revoked = CertificateRevocationListDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
    WebPkiClientVerifier::builder_with_provider(roots.into(), crypto_provider())
        .with_crls(revoked.map_err(|error| file_error(&error))?)
        .allow_unknown_revocation_status()
        .allow_unauthenticated()
        .build()
        .map_err(|error| file_error(&error))
}
