//! The sockets of the S3 endpoint and the console, and their URLs.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use cairn_gateway::server::ServerPorts;
use tokio::net::TcpListener;

use super::banner::BannerEndpoints;
use crate::options::{ConsolePort, ProcessSettings, TlsCertificates, local_address};

/// Binds the S3 port and the console's. The returned URLs have the actual ports, which differ from a configured 0.
///
/// # Errors
/// An address is in use, or is not one of this machine's.
pub async fn bind(settings: &ProcessSettings) -> Result<(ServerPorts, BannerEndpoints)> {
    let bind = async |address: SocketAddr, flag: &str| {
        let listener = TcpListener::bind(address).await;
        listener.with_context(|| format!("cannot listen on {address}; choose another address with {flag}"))
    };
    let s3 = bind(settings.listen, "--listen").await?;
    let console = match settings.console {
        ConsolePort::Dedicated(address) => Some(bind(address, "--console-address").await?),
        ConsolePort::Off | ConsolePort::SharedWithS3 => None,
    };
    crate::image::health::record_health_url_if_in_image(url_scheme(settings), s3.local_addr()?, "/_cairn/health/ready");
    let console_url = listener_url(settings, console.as_ref().unwrap_or(&s3).local_addr()?);
    let endpoints = BannerEndpoints {
        s3: listener_url(settings, s3.local_addr()?),
        console: (settings.console != ConsolePort::Off).then(|| format!("{console_url}/_cairn/console")),
        region: settings.region.clone(),
        certificate: None,
        on_all_interfaces: settings.listen.ip().is_unspecified(),
    };
    Ok((ServerPorts { s3, console }, endpoints))
}

/// Returns a URL at which a client on this machine reaches the listener at `address`.
fn listener_url(settings: &ProcessSettings, address: SocketAddr) -> String {
    if let TlsCertificates::Acme { order, .. } = &settings.tls
        && let Some(domain) = order.domains.first()
    {
        return format!("https://{domain}:{}", address.port());
    }
    format!("{}://{}", url_scheme(settings), local_address(address))
}

fn url_scheme(settings: &ProcessSettings) -> &'static str {
    if settings.tls == TlsCertificates::None { "http" } else { "https" }
}
