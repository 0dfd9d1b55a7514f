//! Support for the transport tests: a server with a test's own routes, a caller, and a relay that can fall silent.

use std::net::SocketAddr;

use axum::Router;
use cairn_storage_api::cluster::Secret;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Notify;

use super::*;
use crate::server::{Server, Sockets};

/// A timeout that no test should reach.
pub(super) const LONG: Duration = Duration::from_secs(50);

/// A caller, and the observations of the server at `address`.
#[derive(Clone)]
pub(super) struct Caller<Seen> {
    pub remote: Arc<Remote>,
    pub address: SocketAddr,
    pub disk: DiskId,
    pub seen: Seen,
}

/// Serves `router` on a loopback port.
pub(super) async fn serve<Seen>(protocol: Protocol, router: Router, seen: Seen) -> (Server, Caller<Seen>) {
    let credentials = Credentials::new(&Secret::random(), None).unwrap();
    let sockets = Sockets::bind("127.0.0.1:0", protocol).await.unwrap();
    let server = Server::start(&sockets, router, credentials.clone()).unwrap();
    let remote = Arc::new(Remote::new(credentials, "test", protocol));
    (server, Caller { remote, address: sockets.address, disk: DiskId::random(), seen })
}

pub(super) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < Duration::from_secs(30), "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts a relay to `node`. A `cut` silences its existing TCP connections for good, and UDP until the next `cut`.
pub(super) async fn relay(node: SocketAddr, cut: Arc<Notify>) -> SocketAddr {
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap();
    let udp = UdpSocket::bind(address).await.unwrap();
    let copy = async move |mut near: TcpStream, cut: Arc<Notify>| {
        let mut far = TcpStream::connect(node).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            () = cut.notified() => std::future::pending().await,
        }
    };
    tokio::spawn(async move {
        let (mut packet, mut caller) = ([0; 2048], node);
        loop {
            tokio::select! {
                biased;
                () = cut.notified() => cut.notified().await,
                Ok((near, _)) = tcp.accept() => {
                    let cut = cut.clone();
                    tokio::spawn(async move { copy(near, cut).await });
                }
                Ok((len, from)) = udp.recv_from(&mut packet) => {
                    caller = if from == node { caller } else { from };
                    let _ = udp.try_send_to(&packet[..len], if from == node { caller } else { node });
                }
            }
        }
    });
    address
}
