//! TLS settings of the S3 port other than certificate files: HTTP/2, client certificates and ACME.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cairn_gateway::server::tls::{AcmeSettings, TlsOptions, is_valid_host};
use clap::Args;
use reqwest::Url;
use serde::Deserialize;

use super::read::normalize_domains;
use super::{OnOff, TlsCertificates, section};

const LETS_ENCRYPT_URL: &str = "https://acme-v02.api.letsencrypt.org/directory";

// Unresolved TLS settings. Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct HttpsArgs {
    /// Offer HTTP/2 to S3 clients over TLS [default: off]
    ///
    /// HTTP/2 needs fewer connections, but large transfers are slower: one upload moves at most 1 MiB per round trip.
    /// Each stream counts as one or more connections toward the connection limits.
    #[arg(long, env = "CAIRN_HTTP2", value_name = "on|off", help_heading = section::TLS)]
    pub http2: Option<OnOff>,

    /// CA certificates (PEM) for authenticating S3 clients by certificate
    ///
    /// The common name of a client's certificate is its user name. Requires TLS.
    ///
    /// The file may also hold revocation lists, and is read only at startup. Certificates are ignored for signed
    /// requests, browsers, trusted proxies, websites, POST forms, the console, IAM, STS and the admin APIs.
    #[arg(long, env = "CAIRN_TLS_CLIENT_CA", value_name = "FILE", help_heading = section::TLS)]
    pub tls_client_ca: Option<PathBuf>,

    /// Serve S3 over TLS with a certificate for these names, obtained by ACME
    ///
    /// Setting it accepts the CA's terms of service. Wildcards and IP addresses are not supported.
    ///
    /// Requires `--acme-state`. Cannot be combined with `--tls-certificate` or `--tls-self-signed`.
    #[arg(long, env = "CAIRN_ACME_DOMAIN", value_name = "NAME,...", value_delimiter = ',', help_heading = section::TLS)]
    pub acme_domain: Option<Vec<String>>,

    /// Directory that stores the ACME account and certificate
    ///
    /// Failed orders are retried at intervals of up to an hour, even across restarts. To order at once, remove
    /// `backoff.json` below this directory and restart. Remove an unreadable `certificate.pem` to get a new one.
    #[arg(long, env = "CAIRN_ACME_STATE", value_name = "DIR", help_heading = section::TLS)]
    pub acme_state: Option<PathBuf>,

    /// Directory URL (HTTPS) of the ACME server [default: Let's Encrypt]
    #[arg(long, env = "CAIRN_ACME_SERVER", value_name = "URL", help_heading = section::TLS)]
    pub acme_server: Option<String>,

    /// CA certificates (PEM) for verifying the ACME server [default: system trust store]
    #[arg(long, env = "CAIRN_ACME_CA", value_name = "FILE", help_heading = section::TLS)]
    pub acme_ca: Option<PathBuf>,

    /// Contact address for a new ACME account
    #[arg(long, env = "CAIRN_ACME_EMAIL", value_name = "ADDRESS", help_heading = section::TLS)]
    pub acme_email: Option<String>,

    /// Serve http-01 challenges on this address [default: tls-alpn-01 on the S3 port]
    #[arg(long, env = "CAIRN_ACME_HTTP", value_name = "ADDR", help_heading = section::TLS)]
    #[serde(deserialize_with = "super::read::deserialize_from_str")]
    pub acme_http: Option<super::ListenAddress>,
}

impl HttpsArgs {
    /// Fills unset settings from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            http2: self.http2.or(other.http2),
            tls_client_ca: self.tls_client_ca.or(other.tls_client_ca),
            acme_domain: self.acme_domain.or(other.acme_domain),
            acme_state: self.acme_state.or(other.acme_state),
            acme_server: self.acme_server.or(other.acme_server),
            acme_ca: self.acme_ca.or(other.acme_ca),
            acme_email: self.acme_email.or(other.acme_email),
            acme_http: self.acme_http.or(other.acme_http),
        }
    }

    /// Combines these settings with `configured`, the certificates selected by `tls_certificate` or `tls_self_signed`.
    /// Returns the certificates to serve and the TLS options.
    ///
    /// # Errors
    /// A setting is malformed, contradicts another, or would have no effect.
    pub(super) fn resolve(mut self, configured: TlsCertificates) -> Result<(TlsCertificates, TlsOptions)> {
        let options = TlsOptions { http2: self.http2 == Some(OnOff::On), client_ca: self.tls_client_ca.take() };
        let certificates = self.resolve_certificates(configured)?;
        ensure!(
            options.client_ca.is_none() || certificates != TlsCertificates::None,
            "tls_client_ca needs TLS: set tls_certificate, tls_self_signed or acme_domain"
        );
        Ok((certificates, options))
    }

    fn resolve_certificates(self, configured: TlsCertificates) -> Result<TlsCertificates> {
        let Self { acme_state: state, acme_server: server, acme_ca: ca, acme_email: email, acme_http: http, .. } = self;
        let http = http.map(|address| address.0);
        let mut domains = normalize_domains(self.acme_domain.unwrap_or_default());
        if domains.is_empty() {
            let has_others = state.is_some() || server.is_some() || ca.is_some() || email.is_some() || http.is_some();
            ensure!(!has_others, "the other acme_* settings require acme_domain");
            return Ok(configured);
        }
        ensure!(
            configured == TlsCertificates::None,
            "acme_domain cannot be combined with tls_certificate or tls_self_signed"
        );
        for domain in &mut domains {
            ensure!(
                !domain.contains('*'),
                "acme_domain: a wildcard needs dns-01, which Cairn does not support; replace {domain:?} with host names"
            );
            ensure!(
                is_valid_host(domain) && domain.parse::<IpAddr>().is_err(),
                "acme_domain: {domain:?} is not a DNS name"
            );
            domain.make_ascii_lowercase();
        }
        domains.sort_unstable();
        domains.dedup();
        let state = state.context("acme_state must name a directory for the account and the certificate")?;
        let directory =
            Url::parse(server.as_deref().unwrap_or(LETS_ENCRYPT_URL)).ok().filter(|url| url.scheme() == "https");
        let directory = directory.context("acme_server must be a URL that begins with https://")?;
        Ok(TlsCertificates::Acme { order: Box::new(AcmeSettings { domains, directory, email, state, http }), ca })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{ProcessSettings, SettingArgs};

    fn resolve_toml(file: &str) -> Result<ProcessSettings> {
        SettingArgs::default().or(toml::from_str(file)?).resolve()
    }

    #[test]
    fn tls_settings_can_be_set_in_the_file() {
        let file = "acme_domain = ['S3.example.com.', 's3.example.com']\nacme_state = 's'\nacme_http = '[::]:80'\nhttp2 = 'on'";
        let settings = resolve_toml(file).unwrap();
        let TlsCertificates::Acme { order, .. } = settings.tls else { panic!("{:?}", settings.tls) };
        assert_eq!(order.domains, ["s3.example.com"]);
        assert_eq!((order.directory.as_str(), order.http.unwrap().port()), (LETS_ENCRYPT_URL, 80));
        assert!(settings.tls_options.http2 && !resolve_toml("").unwrap().tls_options.http2);
    }

    #[test]
    fn invalid_tls_settings_are_rejected_by_name() {
        for (file, expected) in [
            ("tls_client_ca = 'ca.pem'", "needs TLS"),
            ("acme_state = 's'", "require acme_domain"),
            ("acme_domain = ['a.example']", "acme_state"),
            ("acme_domain = ['*.a.example']", "wildcard"),
            ("acme_domain = ['192.0.2.1']", "not a DNS name"),
            ("acme_domain = ['a.example']\ntls_self_signed = true", "cannot be combined"),
            ("acme_domain = ['a.example']\nacme_state = 's'\nacme_server = 'http://ca.example'", "https://"),
            ("acme_domains = ['a.example']", "acme_domains"),
        ] {
            let error = resolve_toml(file).unwrap_err().to_string();
            assert!(error.contains(expected), "{file}: {error}");
        }
    }
}
