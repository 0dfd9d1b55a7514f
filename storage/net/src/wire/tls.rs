//! Mutual TLS 1.3 between the nodes and the gateways of a cluster, and the cluster's own certificate authority. Does no
//! I/O.
//!
//! The CA's private key is derived from the cluster secret, so it needs no distribution: each process uses it to sign a
//! certificate for a key of its own. TLS session keys are ephemeral, so a later leak of the secret does not expose
//! earlier traffic.
//!
//! The unencrypted server name (SNI) identifies the caller: `node-ID`, `gateway` or `joining`, below `cairn.internal`.
//! Nodes ignore it. It lets a packet capture or a proxy tell callers apart.

use std::num::NonZeroU32;
use std::sync::Arc;

use aws_lc_rs::pbkdf2;
use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_api::tls::{MAX_TLS_RECORD_LEN, crypto_provider};
use cairn_storage_base::types::UnixMillis;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, PKCS_ED25519,
};
use time::OffsetDateTime;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use zeroize::Zeroizing;

/// The first byte of a TLS connection. No HTTP method starts with it.
pub const TLS_FIRST_BYTE: u8 = 0x16;

/// How many bytes are read from a socket at once. Without this buffer, rustls makes a system call for each 4 KiB.
pub const TLS_READ_BUFFER_LEN: usize = 64 << 10;
/// How many encrypted bytes may be buffered before they are written to the socket: enough for a whole HTTP/2 frame with
/// its header.
pub const TLS_WRITE_BUFFER_LEN: usize = 2 * super::protocol::FRAME_LEN as usize;

/// The DNS name in the certificate of every node and gateway. Certificates name no addresses, because those change.
pub const MEMBER_DNS_NAME: &str = "cairn.internal";

/// How long before and after its issue time a certificate of [`ClusterCa`] is valid, in milliseconds.
pub const CERTIFICATE_VALIDITY_MS: u64 = 60 * 60 * 1000;

/// PBKDF2 iterations, which slow down guessing a human-chosen secret from an observed certificate.
const PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// The PKCS #8 prefix that precedes the seed of an Ed25519 key (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The CA derived from a cluster secret.
pub struct ClusterCa {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl ClusterCa {
    /// Derives the CA's key and certificate from the cluster secret.
    ///
    /// # Errors
    /// The certificate library fails to build the key or the certificate.
    pub fn new(secret: &ClusterSecret) -> Result<Self, Error> {
        let mut pkcs8 = Zeroizing::new([0; PKCS8_PREFIX.len() + 32]);
        let (head, seed) = pkcs8.split_at_mut(PKCS8_PREFIX.len());
        head.copy_from_slice(&PKCS8_PREFIX);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ITERATIONS, b"cairn cluster CA 1", secret.as_bytes(), seed);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8[..].into(), &PKCS_ED25519).map_err(general_error)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Cairn cluster CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let certificate = params.self_signed(&key).map_err(general_error)?.into();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// Generates a private key, and issues a certificate for it that is valid within [`CERTIFICATE_VALIDITY_MS`] of `now`.
    ///
    /// # Errors
    /// `now` is outside the range of certificate dates.
    pub fn issue_certificate(&self, now: UnixMillis) -> Result<ClusterTlsConfig, Error> {
        let date = |ms: u64| OffsetDateTime::from_unix_timestamp((ms / 1000).cast_signed()).map_err(general_error);
        let mut params = CertificateParams::new([MEMBER_DNS_NAME.to_owned()]).map_err(general_error)?;
        params.distinguished_name.push(DnType::CommonName, MEMBER_DNS_NAME);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = date(now.saturating_sub(CERTIFICATE_VALIDITY_MS))?;
        params.not_after = date(now.saturating_add(CERTIFICATE_VALIDITY_MS))?;
        let key = KeyPair::generate_for(&PKCS_ED25519).map_err(general_error)?;
        let chain = vec![params.signed_by(&key, &self.issuer).map_err(general_error)?.into()];
        ClusterTlsConfig::new(
            vec![self.certificate.clone()],
            chain,
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            now,
        )
    }
}

/// A private key, its certificate and the trusted CAs, configured for both sides of a connection.
pub struct ClusterTlsConfig {
    server: ServerConfig,
    client: ClientConfig,
}

impl ClusterTlsConfig {
    /// Builds the server and client configurations. `chain` must begin with the certificate of `key`.
    ///
    /// # Errors
    /// `key` does not match the certificate, or `authorities` would reject the chain at `now` for server or client use.
    pub fn new(
        authorities: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        now: UnixMillis,
    ) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        authorities.into_iter().try_for_each(|authority| roots.add(authority))?;
        let mut provider = crypto_provider();
        provider.cipher_suites.retain(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
        let roots = Arc::new(roots);
        let provider = Arc::new(provider);
        let client_verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let client_verifier = client_verifier.build().map_err(general_error)?;
        let server_verifier = MemberCertVerifier {
            webpki: WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
                .build()
                .map_err(general_error)?,
            name: ServerName::try_from(MEMBER_DNS_NAME).map_err(general_error)?,
        };

        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(now));
        server_verifier.verify_server_cert(leaf, intermediates, &server_verifier.name, &[], now)?;
        client_verifier.verify_client_cert(leaf, intermediates, now)?;

        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(server_verifier))
            .with_client_auth_cert(chain, key)?;
        (server.max_fragment_size, client.max_fragment_size) = (Some(MAX_TLS_RECORD_LEN), Some(MAX_TLS_RECORD_LEN));
        // Disable resumption: a resumed session presents no certificate, and could outlive it.
        server.send_tls13_tickets = 0;
        client.resumption = Resumption::disabled();
        Ok(Self { server, client })
    }

    /// Returns a server configuration that offers `protocols` by ALPN.
    pub fn server_config(&self, protocols: &[&[u8]]) -> Arc<ServerConfig> {
        let mut config = self.server.clone();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    }

    /// Returns a client configuration that requests `protocol` by ALPN.
    pub fn client_config(&self, protocol: &[u8]) -> Arc<ClientConfig> {
        let mut config = self.client.clone();
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }
}

fn general_error(error: impl ToString) -> Error {
    Error::General(error.to_string())
}

/// Verifies a node's server certificate in the standard way, but always against [`MEMBER_DNS_NAME`], regardless of the SNI
/// name.
#[derive(Debug)]
struct MemberCertVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    name: ServerName<'static>,
}

impl ServerCertVerifier for MemberCertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.webpki.verify_server_cert(certificate, intermediates, &self.name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(general_error("TLS 1.2 is not supported"))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::now_ms;
    use tokio_rustls::rustls::client::ResolvesClientCert;
    use tokio_rustls::rustls::sign::CertifiedKey;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    fn tls_for_secret(secret: &str, now: UnixMillis) -> ClusterTlsConfig {
        ClusterCa::new(&ClusterSecret::new(secret).unwrap()).unwrap().issue_certificate(now).unwrap()
    }

    /// Returns the client certificate that the server accepted.
    async fn handshake_and_get_client_cert(client: &ClusterTlsConfig, server: &ClusterTlsConfig) -> Option<Vec<u8>> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let name = ServerName::try_from("anybody").unwrap();
        let connecting = TlsConnector::from(client.client_config(b"h2")).connect(name, near);
        let (accepted, _) = tokio::join!(TlsAcceptor::from(server.server_config(&[b"h2"])).accept(far), connecting);
        Some(accepted.ok()?.get_ref().1.peer_certificates().unwrap()[0].to_vec())
    }

    #[derive(Debug)]
    struct NoCertificate;

    impl ResolvesClientCert for NoCertificate {
        fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
            None
        }
        fn has_certs(&self) -> bool {
            false
        }
    }

    #[tokio::test]
    async fn each_side_requires_a_currently_valid_certificate_of_the_cluster() {
        let secret = "the secret of the cluster";
        let now = now_ms();
        let one = tls_for_secret(secret, now);
        let mut same = tls_for_secret(secret, now);
        assert_ne!(
            handshake_and_get_client_cert(&one, &same).await.unwrap(),
            handshake_and_get_client_cert(&same, &one).await.unwrap(),
            "each has its own"
        );
        let others = [
            tls_for_secret("another secret of a cluster", now),
            tls_for_secret(secret, now - 2 * CERTIFICATE_VALIDITY_MS),
            tls_for_secret(secret, now + 2 * CERTIFICATE_VALIDITY_MS),
        ];
        for other in others {
            assert_eq!(handshake_and_get_client_cert(&one, &other).await, None);
            // The client trusts the server, so the rejection is the server's.
            same.client.client_auth_cert_resolver = other.client.client_auth_cert_resolver;
            assert_eq!(handshake_and_get_client_cert(&same, &one).await, None);
        }
        same.client.client_auth_cert_resolver = Arc::new(NoCertificate);
        assert_eq!(handshake_and_get_client_cert(&same, &one).await, None);
    }
}
