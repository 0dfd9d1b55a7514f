//! TLS for providers created through IAM. A certificate is trusted by its thumbprint or by the system's root CAs.
//!
//! The certificate must match the host name. If its own thumbprint is listed, its validity dates are not checked.
//! Unlike AWS, Cairn never fetches a thumbprint itself.
//!
//! Source: IAM User Guide, "Obtain the thumbprint for an OpenID Connect identity provider".

use std::sync::Arc;

use sha1::{Digest, Sha1};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
struct ThumbprintVerifier {
    thumbprints: Vec<String>,
    crypto: Arc<CryptoProvider>,
}

/// Builds the TLS configuration. `thumbprints` are SHA-1 hashes of DER certificates, in hex of either case.
pub(super) fn pinned_tls_config(thumbprints: &[String]) -> Result<ClientConfig, Error> {
    let crypto = Arc::new(crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(ThumbprintVerifier { thumbprints: thumbprints.to_vec(), crypto: crypto.clone() });
    let builder = ClientConfig::builder_with_provider(crypto).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

impl ThumbprintVerifier {
    fn is_pinned(&self, certificate: &[u8]) -> bool {
        let thumbprint = hex::encode(Sha1::digest(certificate));
        self.thumbprints.iter().any(|pinned| pinned.eq_ignore_ascii_case(&thumbprint))
    }
}

impl ServerCertVerifier for ThumbprintVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Anyone can include a pinned certificate in a chain, so treat it as a CA that must have signed the leaf.
        let mut pinned = RootCertStore::empty();
        pinned.add_parsable_certificates(chain.iter().filter(|certificate| self.is_pinned(certificate)).cloned());
        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.crypto.signature_verification_algorithms.all;
        if self.is_pinned(leaf)
            || verify_server_cert_signed_by_trust_anchor(&parsed, &pinned, chain, now, algorithms).is_ok()
        {
            return verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion());
        }
        rustls_platform_verifier::Verifier::new(self.crypto.clone())?.verify_server_cert(leaf, chain, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, leaf, signed, &self.crypto.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, leaf, signed, &self.crypto.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.crypto.signature_verification_algorithms.supported_schemes()
    }
}
