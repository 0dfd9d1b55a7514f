//! Verifies a server against the certificates in a CA file.
//!
//! `openssl req -x509` creates a certificate that is marked as a CA, and by default names its host only as the common
//! name. WebPKI rejects both. Like curl, this module accepts such a certificate if the file contains exactly that one.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cairn_storage_base::text_file;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// Returns a TLS configuration that trusts the certificates in `file`, and no others.
pub(super) fn config(file: &Path) -> anyhow::Result<ClientConfig> {
    let text = text_file::read_pem(file)?;
    let listed = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>().unwrap_or_default();
    ensure!(!listed.is_empty(), "{} contains no PEM certificate", file.display());
    let (mut roots, crypto) = (RootCertStore::empty(), Arc::new(aws_lc_rs::default_provider()));
    for certificate in &listed {
        roots
            .add(certificate.clone())
            .with_context(|| format!("{} contains an invalid certificate", file.display()))?;
    }
    let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto.clone()).build()?;
    let builder = ClientConfig::builder_with_provider(crypto).with_safe_default_protocol_versions()?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { listed, chains }))
        .with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    listed: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

/// Checks the validity period, purpose and name of a certificate that is trusted itself.
fn verify_listed(leaf: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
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
    let common_name = parsed.subject().iter_common_name().last().and_then(|own| own.as_str().ok());
    // RFC 6125, section 6.4.4: the common name counts only in a certificate without alternative names.
    if matches!(parsed.subject_alternative_name(), Ok(None))
        && common_name.is_some_and(|own| own.eq_ignore_ascii_case(&name.to_str()))
    {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(leaf)?, name)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.listed.iter().any(|own| own.as_ref() == leaf.as_ref()) {
            return verify_listed(leaf, name, now).map(|()| ServerCertVerified::assertion());
        }
        self.chains.verify_server_cert(leaf, chain, name, ocsp, now).map_err(|error| {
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
        self.chains.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
