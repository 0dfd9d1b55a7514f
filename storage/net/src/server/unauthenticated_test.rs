use std::net::SocketAddr;
use std::time::Duration;

use cairn_storage_base::types::{ChunkId, GroupId, now_ms};
use http::{HeaderMap, Method};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::*;
use crate::cluster::ClusterCredentials;
use crate::cluster::ballot::FounderCandidate;
use crate::remote::{RpcClient, probe_client_builder};
use crate::wire::auth::{AuthChallenge, MAX_CLOCK_SKEW_MS, SignedBody};
use crate::wire::{RpcProtocol, RpcSigner};

/// A backend that no request may reach.
struct UnreachableBackend;

impl RpcBackend for UnreachableBackend {
    fn meta(&self) -> Arc<dyn MetaService> {
        panic!("a stranger got to the groups");
    }
    fn disks(&self) -> Arc<dyn ClusterDisks> {
        panic!("a stranger got to the map");
    }
    fn local_disk(&self, _: DiskId) -> Option<Arc<dyn RepairService>> {
        panic!("a stranger got to a disk");
    }
    fn places(&self) -> Vec<DiskLocation> {
        panic!("a stranger got to the places");
    }
    fn admit(&self, _: &RpcContext) -> Result<(), StaleContextError> {
        panic!("a stranger was taken for a node");
    }
    fn hello(&self, _: FullHeartbeat) -> Result<FullHeartbeat, (&'static str, String)> {
        panic!("a stranger was greeted");
    }
    fn raft(&self, _: Bytes) -> BoxFuture<'_, Bytes> {
        panic!("a stranger got to Raft");
    }
    fn is_ready(&self) -> bool {
        true
    }
}

/// All routes, as they stand in the source: method and path.
fn routes_from_source() -> Vec<(Method, String)> {
    let disk = DiskId::random();
    let chunk = ChunkId::from_content(GroupId(1), b"x").to_string();
    let source = include_str!("mod.rs");
    let routes = source.lines().filter_map(|line| line.trim().strip_prefix(".route("));
    let read = |route: &str| {
        let (name, handler) = route.split_once(", ").unwrap();
        let path = match name {
            "path::VIEW" => path::VIEW,
            "path::LEVEL" => path::LEVEL,
            "path::RAISE_LEVEL" => path::RAISE_LEVEL,
            "report::NODE_REPORT_PATH" => report::NODE_REPORT_PATH,
            "report::ALL_REPORTS_PATH" => report::ALL_REPORTS_PATH,
            "path::FORMATION" => path::FORMATION,
            "path::SCARCE_MEMORY" => path::SCARCE_MEMORY,
            "path::HELLO" => path::HELLO,
            "path::OVERVIEW" => path::OVERVIEW,
            "path::BEAT" => path::BEAT,
            "path::MAP_CHANGES" => path::MAP_CHANGES,
            "path::VIEW_CHANGES" => path::VIEW_CHANGES,
            "path::OWN_OVERVIEW" => path::OWN_OVERVIEW,
            "path::OWN_REPORTS" => path::OWN_REPORTS,
            "path::RAFT" => path::RAFT,
            "path::HEALTH" => path::HEALTH,
            "path::CHALLENGE" => path::CHALLENGE,
            literal => literal.trim_matches('"'),
        };
        assert!(path.starts_with("/v1/"), "what is {name}?");
        let path = path.replace("{group}", "1").replace("{disk}", &disk.to_string()).replace("{chunk}", &chunk);
        let path = path.replace("{operation}", "release");
        assert!(!path.contains('{'), "{path} has an unknown parameter");
        (handler.split('(').next().unwrap().to_uppercase().parse().unwrap(), path)
    };
    routes.map(read).collect()
}

async fn serve(router: Router, secret: &ClusterSecret) -> (RpcServer, SocketAddr) {
    let sockets = RpcSockets::bind("127.0.0.1:0", RpcProtocol::Http3).await.unwrap();
    let limits = listen::RpcConnectionLimits { total: 8, unauthenticated: 4 };
    let server =
        RpcServer::start_with_limits(&sockets, router, ClusterCredentials::new(secret, None).unwrap(), limits).unwrap();
    let address = server.address;
    (server, address)
}

async fn fetch_challenge(address: SocketAddr) -> AuthChallenge {
    let response = probe_client_builder()
        .build()
        .unwrap()
        .get(format!("http://{address}{}", path::CHALLENGE))
        .send()
        .await
        .unwrap();
    response.bytes().await.unwrap()[..].try_into().unwrap()
}

fn test_waiting_router(secret: &ClusterSecret) -> Router {
    waiting_router(
        Arc::new(Mutex::new(FormationBallot { own: FounderCandidate { node: 1, round: 0 }, granted: None })),
        secret,
    )
}

/// Returns the statuses of four requests: unsigned, signed with another secret, signed for another path, and expired.
async fn unauthorized_statuses(address: SocketAddr, secret: &ClusterSecret, method: &Method, path: &str) -> Vec<u16> {
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let other = ClusterSecret::new("the secret of another cluster").unwrap();
    let now = now_ms();
    let context = RpcContext { cluster: None, from: None, to: None };
    let proofs = [
        None,
        Some((&other, path, now)),
        Some((secret, "/v1/other", now)),
        Some((secret, path, now - MAX_CLOCK_SKEW_MS - 60_000)),
    ];
    let challenge = fetch_challenge(address).await;
    let mut statuses = Vec::new();
    for proof in proofs {
        let mut headers = HeaderMap::new();
        if let Some((secret, path, time)) = proof {
            RpcSigner::new(secret, challenge).add_signature_headers(
                &mut headers,
                method,
                path,
                SignedBody::Small(b"x"),
                &context,
                time,
            );
        }
        let request = http.request(method.clone(), format!("http://{address}{path}")).headers(headers).body("x");
        statuses.push(request.send().await.unwrap().status().as_u16());
    }
    statuses
}

#[tokio::test]
async fn only_health_and_the_challenge_are_served_without_authentication() {
    let secret = ClusterSecret::new("the secret of this cluster").unwrap();
    let (_server, address) = serve(rpc_router(Arc::new(UnreachableBackend), &secret), &secret).await;
    let routes = routes_from_source();
    assert!(routes.len() > 12, "{routes:?}");
    assert!(routes.iter().any(|(_, path)| path.ends_with("/pieces/release")), "{routes:?}");
    for (method, path) in &routes {
        let expected = if path == path::HEALTH || path == path::CHALLENGE { 200 } else { 401 };
        assert_eq!(unauthorized_statuses(address, &secret, method, path).await, [expected; 4], "{method} {path}");
    }
}

#[tokio::test]
async fn a_waiting_node_reveals_nothing_without_authentication() {
    let secret = ClusterSecret::new("the secret of this cluster").unwrap();
    let (_server, address) = serve(test_waiting_router(&secret), &secret).await;
    assert_eq!(unauthorized_statuses(address, &secret, &Method::GET, path::WAITING).await, [401; 4]);
    for (method, path) in routes_from_source().into_iter().filter(|(_, path)| path != path::CHALLENGE) {
        assert_eq!(unauthorized_statuses(address, &secret, &method, &path).await, [503; 4], "{method} {path}");
    }
}

/// Returns a signed request as text.
fn signed_request_text(secret: &ClusterSecret, challenge: AuthChallenge, path: &str) -> String {
    let mut headers = HeaderMap::new();
    let context = RpcContext { cluster: None, from: None, to: None };
    RpcSigner::new(secret, challenge).add_signature_headers(
        &mut headers,
        &Method::GET,
        path,
        SignedBody::Small(b""),
        &context,
        now_ms(),
    );
    let headers = headers.iter().map(|(name, value)| format!("{name}: {}\r\n", value.to_str().unwrap()));
    format!("GET {path} HTTP/1.1\r\nhost: node\r\n{}\r\n", headers.collect::<String>())
}

async fn send_raw_request(stream: &mut TcpStream, request: &str) -> std::io::Result<String> {
    stream.write_all(request.as_bytes()).await?;
    let mut response = vec![0; 4096];
    let len = timeout(Duration::from_secs(5), stream.read(&mut response)).await??;
    Ok(String::from_utf8_lossy(&response[..len]).into_owned())
}

#[tokio::test]
async fn idle_unauthenticated_connections_do_not_lock_out_or_evict_members() {
    let secret = ClusterSecret::new("the secret of this cluster").unwrap();
    let (server, address) = serve(test_waiting_router(&secret), &secret).await;
    let challenge = fetch_challenge(address).await;
    let request = || signed_request_text(&secret, challenge, path::WAITING);
    let mut before = TcpStream::connect(server.address).await.unwrap();
    assert!(send_raw_request(&mut before, &request()).await.unwrap().starts_with("HTTP/1.1 200"));
    let mut anonymous = Vec::new();
    for _ in 0..20 {
        anonymous.push(TcpStream::connect(server.address).await.unwrap());
    }
    let mut after = TcpStream::connect(server.address).await.unwrap();
    assert!(send_raw_request(&mut after, &request()).await.unwrap().starts_with("HTTP/1.1 200"));
    assert!(send_raw_request(&mut before, &request()).await.unwrap().starts_with("HTTP/1.1 200"));
}

/// Starts a QUIC handshake from a validated address, and never finishes it.
async fn begin_quic_handshake(node: SocketAddr, credentials: &ClusterCredentials) {
    let relay = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let endpoint = quinn::Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
    let tls = quinn::crypto::rustls::QuicClientConfig::try_from(
        credentials.tls_config_renewing_if_due(now_ms()).client_config(b"h3"),
    )
    .unwrap();
    let config = quinn::ClientConfig::new(Arc::new(tls));
    let _connecting = endpoint.connect_with(config, relay.local_addr().unwrap(), "stranger").unwrap();
    let mut packet = [0; 2048];
    let mut was_tested = false;
    loop {
        let (len, from) = relay.recv_from(&mut packet).await.unwrap();
        let is_retry = packet[0] & 0xb0 == 0xb0;
        if from == node && !is_retry {
            return assert!(was_tested, "an address is believed untested");
        }
        was_tested |= is_retry;
        relay.send_to(&packet[..len], if from == node { endpoint.local_addr().unwrap() } else { node }).await.unwrap();
    }
}

#[tokio::test]
async fn unfinished_quic_handshakes_do_not_lock_out_members() {
    let secret = ClusterSecret::random();
    let (_server, address) = serve(test_waiting_router(&secret), &secret).await;
    let outsider = ClusterCredentials::new(&ClusterSecret::random(), None).unwrap();
    let member = RpcClient::new(ClusterCredentials::new(&secret, None).unwrap(), "test", RpcProtocol::Http3);
    for _ in 0..20 {
        timeout(Duration::from_secs(10), begin_quic_handshake(address, &outsider)).await.unwrap();
    }
    member.fetch_ballot(&address.to_string()).await.unwrap();
}

#[tokio::test]
async fn a_replayed_request_is_rejected_even_after_a_restart() {
    let secret = ClusterSecret::random();
    let credentials = ClusterCredentials::new(&secret, None).unwrap();
    let sockets = RpcSockets::bind("127.0.0.1:0", RpcProtocol::Plain).await.unwrap();
    let start = || RpcServer::start(&sockets, test_waiting_router(&secret), credentials.clone()).unwrap();
    let server = start();
    let address = sockets.address;
    let member = RpcClient::new(credentials.clone(), "test", RpcProtocol::Plain);
    member.fetch_ballot(&address.to_string()).await.unwrap();
    let recorded = signed_request_text(&secret, fetch_challenge(address).await, path::WAITING);
    let send = async || send_raw_request(&mut TcpStream::connect(address).await.unwrap(), &recorded).await.unwrap();
    assert!(send().await.starts_with("HTTP/1.1 200"));
    assert!(send().await.starts_with("HTTP/1.1 401"));
    server.stop(Duration::from_secs(5)).await;
    let _server = start();
    assert!(send().await.starts_with("HTTP/1.1 401"));
    member.fetch_ballot(&address.to_string()).await.expect("a member notices nothing");
}
