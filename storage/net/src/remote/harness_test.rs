//! Support for the transport tests: a server with a test's own routes, a caller, and a relay that can fall silent.

use std::net::SocketAddr;

use axum::Router;
use cairn_storage_api::cluster::ClusterSecret;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Notify;

use super::*;
use crate::server::{RpcServer, RpcSockets};

/// A timeout that no test should reach.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(50);

/// A caller, and the observations of the server at `address`.
#[derive(Clone)]
pub(super) struct TestCaller<Seen> {
    pub remote: Arc<RpcClient>,
    pub address: SocketAddr,
    pub disk: DiskId,
    pub observed: Seen,
}

/// Serves `router` on a loopback port.
pub(super) async fn serve<Seen>(
    protocol: RpcProtocol,
    router: Router,
    observed: Seen,
) -> (RpcServer, TestCaller<Seen>) {
    let credentials = ClusterCredentials::new(&ClusterSecret::random(), None).unwrap();
    let sockets = RpcSockets::bind("127.0.0.1:0", protocol).await.unwrap();
    let server = RpcServer::start(&sockets, router, credentials.clone()).unwrap();
    let remote = Arc::new(RpcClient::new(credentials, "test", protocol));
    (server, TestCaller { remote, address: sockets.address, disk: DiskId::random(), observed })
}

pub(super) async fn wait_until(description: &str, condition: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < Duration::from_secs(30), "never: {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts a relay to `node`. A `cut` silences its existing TCP connections for good, and UDP until the next `cut`.
pub(super) async fn start_proxy(node: SocketAddr, cut: Arc<Notify>) -> SocketAddr {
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
        let mut packet = [0; 2048];
        let mut caller = node;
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
