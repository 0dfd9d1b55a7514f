//! Verifies a server against the certificates in a CA file, or else the system's.
//!
//! `openssl req -x509` creates a certificate that is marked as a CA, and by default names its host only as the common
//! name. WebPKI rejects both. Like curl, this module accepts such a certificate if the file contains exactly that one.

use std::sync::Arc;

use rustls_platform_verifier::BuilderVerifierExt;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// PEM certificates for TLS connections to another service.
#[derive(Clone, Copy, Default)]
pub struct OutboundCertificates<'a> {
    /// CA certificates to trust instead of the system's.
    pub trusted: Option<&'a [u8]>,
    /// A client certificate and its private key.
    pub identity: Option<&'a [u8]>,
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("the CA file contains no PEM certificate that can be used")]
    NoAuthority,
    #[error("a PEM block is damaged or cut off in the CA file or the client certificate")]
    DamagedPem,
    #[error("the client identity must be a PEM certificate with its private key in the same file")]
    IncompleteIdentity,
    #[error("the system's trust store cannot be used, so a CA file is needed: {0}")]
    SystemStore(Error),
    #[error("failed to set up TLS: {0}")]
    Tls(Error),
}

impl OutboundCertificates<'_> {
    /// Builds the configuration of a TLS client.
    ///
    /// # Errors
    /// A certificate or key is missing or damaged. The message quotes no input.
    pub fn tls_config(self) -> Result<ClientConfig, TrustError> {
        let crypto = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(crypto.clone());
        let builder = builder.with_safe_default_protocol_versions().map_err(TrustError::Tls)?;
        let builder = match self.trusted {
            None => builder.with_platform_verifier().map_err(TrustError::SystemStore)?,
            Some(pem) => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(CaFileVerifier::new(pem, crypto)?))
            }
        };
        let Some(pem) = self.identity else { return Ok(builder.with_no_client_auth()) };
        let chain = parse_certificates(pem)?;
        let key = PrivateKeyDer::from_pem_slice(pem).ok().filter(|_| !chain.is_empty());
        builder.with_client_auth_cert(chain, key.ok_or(TrustError::IncompleteIdentity)?).map_err(TrustError::Tls)
    }
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| TrustError::DamagedPem)
}

#[derive(Debug)]
struct CaFileVerifier {
    trusted_certificates: Vec<CertificateDer<'static>>,
    chain_verifier: Arc<WebPkiServerVerifier>,
}

impl CaFileVerifier {
    fn new(pem: &[u8], crypto: Arc<CryptoProvider>) -> Result<Self, TrustError> {
        let trusted_certificates = parse_certificates(pem)?;
        let mut roots = RootCertStore::empty();
        // Bundles contain old certificates that WebPKI cannot parse.
        roots.add_parsable_certificates(trusted_certificates.iter().cloned());
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto).build();
        Ok(Self { trusted_certificates, chain_verifier: chains.map_err(|_| TrustError::NoAuthority)? })
    }
}

/// Checks the validity period, purpose and name of a certificate that is trusted itself.
fn verify_trusted_leaf(leaf: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let now = now.as_secs().cast_signed();
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    if !parsed.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth)) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    let common_name = parsed.subject().iter_common_name().last().and_then(|value| value.as_str().ok());
    // RFC 6125, section 6.4.4: the common name counts only in a certificate without alternative names.
    if matches!(parsed.subject_alternative_name(), Ok(None))
        && common_name.is_some_and(|value| value.eq_ignore_ascii_case(&name.to_str()))
    {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(leaf)?, name)
}

impl ServerCertVerifier for CaFileVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trusted_certificates.iter().any(|trusted| trusted.as_ref() == leaf.as_ref()) {
            return verify_trusted_leaf(leaf, name, now).map(|()| ServerCertVerified::assertion());
        }
        self.chain_verifier.verify_server_cert(leaf, chain, name, ocsp, now).map_err(|error| {
            // WebPKI reports this before it looks for an issuer, and thereby hides that the file is the wrong one.
            if error.to_string().contains("CaUsedAsEndEntity") { CertificateError::UnknownIssuer.into() } else { error }
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }
}
