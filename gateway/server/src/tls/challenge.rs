//! Responds to ACME domain validation challenges: http-01 (RFC 8555, 8.3) and tls-alpn-01 (RFC 8737).
//!
//! The dns-01 challenge, IP addresses, external account binding and renewal information (ARI) are not supported.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::descriptors;
use cairn_storage_base::runtime;
use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use instant_acme::KeyAuthorization;
use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::ClientHello;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::acme::AcmeFailure;
use super::crypto_provider;
use crate::accept::{OverflowTasks, accept_connection};

const ACME_ALPN_PROTOCOL: &[u8] = b"acme-tls/1";
const CHALLENGE_PATH_PREFIX: &str = "/.well-known/acme-challenge/";

/// Limits of the http-01 port: time per connection, and header bytes.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: usize = 8 << 10;

/// The pending challenges of the ACME order in progress.
#[derive(Default)]
pub(super) struct AcmeChallenges {
    by_token: Mutex<HashMap<String, String>>,
    by_name: Mutex<HashMap<String, Arc<ServerConfig>>>,
}

impl AcmeChallenges {
    pub(super) fn add_http(&self, token: &str, proof: &KeyAuthorization) {
        self.by_token.lock().insert(token.to_owned(), proof.as_str().to_owned());
    }

    pub(super) fn add_tls_alpn(&self, name: String, proof: &KeyAuthorization) -> Result<(), AcmeFailure> {
        let mut certificate = CertificateParams::new([name.clone()])?;
        let key = KeyPair::generate()?;
        certificate.custom_extensions.push(CustomExtension::new_acme_identifier(proof.digest().as_ref()));
        let chain = vec![certificate.self_signed(&key)?.der().clone()];
        let key = crypto_provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        // Not `with_single_cert`, which refuses the critical extension.
        let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
        let config = ServerConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions()?;
        let mut config = config.with_no_client_auth().with_cert_resolver(resolver);
        config.alpn_protocols = vec![ACME_ALPN_PROTOCOL.to_vec()];
        self.by_name.lock().insert(name, Arc::new(config));
        Ok(())
    }

    pub(super) fn clear(&self) {
        self.by_token.lock().clear();
        self.by_name.lock().clear();
    }

    /// Returns the challenge's TLS configuration if the client offers only `acme-tls/1` and names a pending challenge.
    pub(super) fn config_for(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        let name = hello.alpn()?.eq([ACME_ALPN_PROTOCOL]).then_some(hello.server_name()?)?;
        self.by_name.lock().get(name).cloned()
    }

    /// Serves http-01 challenges, and 404 for every other path. Never returns.
    pub(super) async fn serve_http(self: &Arc<Self>, listener: &TcpListener) {
        let mut overflow = OverflowTasks::default();
        loop {
            let (stream, _) = accept_connection(listener).await;
            let challenges = self.clone();
            let service = service_fn(move |request: http::Request<_>| {
                std::future::ready(Ok::<_, Infallible>(challenges.challenge_response(request.uri().path())))
            });
            let connection = http1::Builder::new()
                .keep_alive(false)
                .max_buf_size(MAX_HEAD_BYTES)
                .serve_connection(TokioIo::new(stream), service);
            let task = runtime::spawn(timeout(CONNECTION_TIMEOUT, connection));
            overflow
                .push_evicting_oldest(task.abort_handle(), descriptors::installed_limits().auxiliary_connections)
                .await;
        }
    }

    fn challenge_response(&self, path: &str) -> Response<String> {
        let proof = path.strip_prefix(CHALLENGE_PATH_PREFIX).and_then(|token| self.by_token.lock().get(token).cloned());
        let status = if proof.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
        let mut response = Response::new(proof.unwrap_or_default());
        *response.status_mut() = status;
        response
    }
}
