//! The one builder of HTTP clients for other services.

use std::net::IpAddr;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
use tokio_rustls::rustls::ClientConfig;

use crate::trust::TrustError;

/// Timeout for connecting, including the TLS handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest that an idle connection is kept for reuse.
const MAX_IDLE_TIME: Duration = Duration::from_secs(90);

/// When a request is abandoned.
#[derive(Debug, Clone, Copy)]
pub enum RequestTimeout {
    /// The response must be complete within this time.
    Total(Duration),
    /// The caller abandons a transfer that has made no progress for this time. There is no total limit.
    Idle(Duration),
}

/// Returns a builder for a client of the service at `url`. The client follows no redirects, because they would carry
/// credentials elsewhere. `tls` is called only for HTTPS, so that plain HTTP works on a machine without a trust store.
///
/// Connections can die silently, as when a hung server behind a load balancer is replaced. Such a connection costs only
/// the requests that start before the first one has timed out:
///
/// - The client uses HTTP/1.1, where abandoning a request closes its connection. With HTTP/2, the dead connection would
///   stay in the pool and carry all later requests.
/// - A connection that has been idle for the length of the timeout is not reused.
///
/// # Errors
/// The error of `tls`.
pub fn client_builder(
    url: &Url,
    timeout: RequestTimeout,
    tls: impl FnOnce() -> Result<ClientConfig, TrustError>,
) -> Result<ClientBuilder, TrustError> {
    let (RequestTimeout::Total(limit) | RequestTimeout::Idle(limit)) = timeout;
    let builder = Client::builder().http1_only().redirect(Policy::none());
    let builder = builder.connect_timeout(CONNECT_TIMEOUT).pool_idle_timeout(limit.min(MAX_IDLE_TIME));
    // The default of 30 seconds would end a connection that is only waiting for its share of a slow link.
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(limit);
    let builder = if matches!(timeout, RequestTimeout::Total(_)) { builder.timeout(limit) } else { builder };
    // A proxy from the environment cannot reach this machine's loopback address.
    let builder = if is_loopback(url) { builder.no_proxy() } else { builder };
    if url.scheme() == "http" {
        return Ok(builder.tls_certs_only([]));
    }
    let mut config = tls()?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(builder.tls_backend_preconfigured(config))
}

/// Returns whether the URL refers to this machine, which must not be reached through a proxy.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn loopback_hosts_are_recognized() {
        let loopback = |host: &str| is_loopback(&format!("http://{host}/").parse().unwrap());
        for host in ["127.0.0.1:9000", "127.8.9.1", "[::1]:9000", "[::ffff:127.0.0.1]", "localhost", "LOCALHOST."] {
            assert!(loopback(host), "{host}");
        }
        assert!(loopback("a.b.localhost:1"));
        for host in ["128.0.0.1", "[::2]", "localhost.example", "notlocalhost", "127.0.0.1.example"] {
            assert!(!loopback(host), "{host}");
        }
    }

    #[tokio::test]
    async fn no_dead_connection_is_reused_after_the_first_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url: Url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        // Each connection serves one request, and then stays open but silent.
        tokio::spawn(async move {
            let mut silent = Vec::new();
            for batch_len in [3, 1] {
                let mut batch = Vec::new();
                while batch.len() < batch_len {
                    batch.push(listener.accept().await.unwrap().0);
                }
                for mut connection in batch {
                    assert_ne!(connection.read(&mut [0; 1024]).await.unwrap(), 0);
                    connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
                    silent.push(connection);
                }
            }
            std::future::pending::<()>().await;
        });
        let builder = client_builder(&url, RequestTimeout::Total(Duration::from_millis(500)), || unreachable!());
        let client = builder.unwrap().build().unwrap();
        // Only the request that must time out gets the short timeout, so that a busy machine cannot fail the others.
        let get = || client.get(url.clone()).timeout(Duration::from_secs(5)).send();
        tokio::try_join!(get(), get(), get()).unwrap();
        let hung = client.get(url.clone()).send();
        let (hung, ()) = tokio::join!(hung, tokio::time::sleep(Duration::from_millis(600)));
        assert!(hung.unwrap_err().is_timeout());
        get().await.unwrap();
    }
}
