//! Loads the TLS certificates of the S3 port: from files, by ACME, or self-signed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::ConnectOptions;
use cairn_gateway::server::tls::TlsTerminator;

use super::self_signed::SelfSignedCertificate;
use crate::options::{ProcessSettings, TlsCertificates};

/// Timeout for preparing the self-signed certificate, in case its disk hangs.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(30);

/// Loads the configured certificates or sets up ACME. An invalid file fails startup before any other work begins.
pub(super) async fn load_tls_files_or_set_up_acme(settings: &ProcessSettings) -> Result<Option<Arc<TlsTerminator>>> {
    match &settings.tls {
        TlsCertificates::Files(files) => {
            Ok(Some(TlsTerminator::load(files.clone(), &settings.tls_options).context("TLS")?))
        }
        TlsCertificates::Acme { order, ca } => {
            let client = cairn_cli_common::endpoint::build_http_client(
                &order.directory,
                &ConnectOptions { ca: ca.clone(), ..ConnectOptions::default() },
            );
            let tls = TlsTerminator::from_acme(*order.clone(), client.context("acme_ca")?, &settings.tls_options);
            Ok(Some(tls.await.context("TLS")?))
        }
        TlsCertificates::None | TlsCertificates::SelfSigned => Ok(None),
    }
}

/// Returns the TLS configuration for the time before the node has started, when no certificate can be saved yet.
pub(super) async fn provisional_tls(
    directories: Vec<PathBuf>,
    settings: &ProcessSettings,
) -> Result<Arc<TlsTerminator>> {
    let saved = tokio::task::spawn_blocking(move || SelfSignedCertificate::find_saved(&directories)).await?;
    TlsTerminator::provisional(saved, &settings.tls_options).context("TLS")
}

/// Loads or creates the self-signed certificate. A hung disk delays this by at most `CERTIFICATE_TIMEOUT`.
pub(super) async fn load_or_create_self_signed_tls(
    directories: Vec<PathBuf>,
    settings: &ProcessSettings,
) -> Result<(SelfSignedCertificate, Arc<TlsTerminator>)> {
    let listen = settings.listen;
    let domains = [&settings.domains[..], &settings.website_domains].concat();
    let options = settings.tls_options.clone();
    let prepare = move || {
        let certificate = SelfSignedCertificate::load_or_create_and_copy_to_dirs(&directories, listen, &domains)?;
        let tls = TlsTerminator::load(vec![certificate.files.clone()], &options)?;
        Ok((certificate, tls))
    };
    let result = tokio::time::timeout(CERTIFICATE_TIMEOUT, tokio::task::spawn_blocking(prepare)).await;
    result.context("timed out accessing the directory of the TLS certificate")??
}
