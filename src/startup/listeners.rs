//! The sockets of the S3 endpoint and the console, and their URLs.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use cairn_gateway::server::Ports;
use tokio::net::TcpListener;

use super::banner::Endpoints;
use crate::options::{ConsolePort, Settings, TlsCertificates, local_address};

/// Binds the S3 port and the console's. The returned URLs have the actual ports, which differ from a configured 0.
///
/// # Errors
/// An address is in use, or is not one of this machine's.
pub async fn bind(settings: &Settings) -> Result<(Ports, Endpoints)> {
    let bind = async |address: SocketAddr, flag: &str| {
        let listener = TcpListener::bind(address).await;
        listener.with_context(|| format!("cannot listen on {address}; choose another address with {flag}"))
    };
    let s3 = bind(settings.listen, "--listen").await?;
    let console = match settings.console {
        ConsolePort::Own(address) => Some(bind(address, "--console-address").await?),
        ConsolePort::Off | ConsolePort::OfS3 => None,
    };
    crate::image::health::record(scheme(settings), s3.local_addr()?, "/_cairn/health/ready");
    let console_url = url(settings, console.as_ref().unwrap_or(&s3).local_addr()?);
    let endpoints = Endpoints {
        s3: url(settings, s3.local_addr()?),
        console: (settings.console != ConsolePort::Off).then(|| format!("{console_url}/_cairn/console")),
        region: settings.region.clone(),
        certificate: None,
        on_all_interfaces: settings.listen.ip().is_unspecified(),
    };
    Ok((Ports { s3, console }, endpoints))
}

/// Returns a URL at which a client on this machine reaches the listener at `address`.
fn url(settings: &Settings, address: SocketAddr) -> String {
    if let TlsCertificates::Acme { order, .. } = &settings.tls
        && let Some(domain) = order.domains.first()
    {
        return format!("https://{domain}:{}", address.port());
    }
    format!("{}://{}", scheme(settings), local_address(address))
}

fn scheme(settings: &Settings) -> &'static str {
    if settings.tls == TlsCertificates::None { "http" } else { "https" }
}
