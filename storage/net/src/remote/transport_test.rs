use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use axum::Router;
use axum::extract::Request;
use axum::routing::{any, get};
use futures::future::join_all;
use http::StatusCode;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::harness::{LONG_TIMEOUT, serve, start_proxy, wait_until};
use super::*;
use crate::server::RpcServer;
use crate::wire::protocol::{MAX_STREAMS, STREAM_WINDOW};

const ALL_PROTOCOLS: [RpcProtocol; 4] =
    [RpcProtocol::Plain, RpcProtocol::Http1, RpcProtocol::Http2, RpcProtocol::Http3];
const MULTIPLEXED: [RpcProtocol; 2] = [RpcProtocol::Http2, RpcProtocol::Http3];

#[derive(Default)]
struct ServerObservations {
    connections: AtomicUsize,
    /// Each request that stalls has a clone.
    stalled: Arc<()>,
    resume: Notify,
}

type Caller = harness::TestCaller<Arc<ServerObservations>>;

/// A server that reads nothing of `/stall` and `/refuse`, and echoes elsewhere.
async fn start_server(protocol: RpcProtocol) -> (RpcServer, Caller) {
    let observed = Arc::new(ServerObservations::default());
    let opened = observed.clone();
    let stalling = observed.clone();
    let challenge = move || async move {
        opened.connections.fetch_add(1, SeqCst);
        [0u8; 16]
    };
    let stall = move |request: Request| async move {
        let resume = stalling.resume.notified();
        let _held = (stalling.stalled.clone(), request);
        resume.await;
    };
    let router = Router::new()
        .route(path::CHALLENGE, get(challenge))
        .route("/stall", any(stall))
        .route("/refuse", any((StatusCode::SERVICE_UNAVAILABLE, [(message::ERROR_HEADER, "busy")], "too much")))
        .route("/version", any(async |version: http::Version| format!("{version:?}")))
        .fallback(async |body: axum::body::Body| axum::body::to_bytes(body, 16 << 20).await.unwrap_or_default());
    serve(protocol, router, observed).await
}

fn chunk_body(len: u32) -> RpcBody {
    RpcBody::Chunk(vec![Bytes::from(vec![1; len as usize])])
}

impl Caller {
    async fn call_with_timeout(&self, time_limit: Duration, target: &str, body: RpcBody) -> Result<Vec<u8>, RpcError> {
        let address = self.address.to_string();
        let response = self
            .remote
            .call_between_disks((None, Some(self.disk)), &address, Method::PUT, target, body, time_limit)
            .await?;
        response.read_bytes(16 << 20).await
    }

    async fn call(&self, target: &str, body: RpcBody) -> Result<Vec<u8>, RpcError> {
        self.call_with_timeout(LONG_TIMEOUT, target, body).await
    }

    fn start_stalled_calls(&self, count: usize, len: u32) -> JoinSet<Result<Vec<u8>, RpcError>> {
        std::iter::repeat_n(self.clone(), count)
            .map(|own| async move { own.call("/stall", chunk_body(len)).await })
            .collect()
    }

    async fn wait_until_stalled(&self, count: usize) {
        wait_until("so many stall", async || Arc::strong_count(&self.observed.stalled) == count + 1).await;
    }
}

#[tokio::test]
async fn each_protocol_carries_a_chunk_both_ways_and_reuses_its_connection() {
    for (protocol, version) in ALL_PROTOCOLS.into_iter().zip(["HTTP/1.1", "HTTP/1.1", "HTTP/2.0", "HTTP/3.0"]) {
        let (_server, caller) = start_server(protocol).await;
        for _ in 0..20 {
            assert_eq!(caller.call("/version", RpcBody::Empty).await.unwrap(), version.as_bytes());
        }
        let mut bytes = vec![0; 8 << 20];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        let bytes = Bytes::from(bytes);
        let pieces = vec![bytes.slice(..3), Bytes::new(), bytes.slice(3..)];
        assert!(caller.call("/", RpcBody::Chunk(pieces)).await.unwrap() == bytes, "{protocol:?}");
        assert!(caller.observed.connections.load(SeqCst) <= 2, "{protocol:?}");
    }
}

#[tokio::test]
async fn streams_that_stall_take_no_window_from_others_and_no_stream_from_other_lanes() {
    for protocol in MULTIPLEXED {
        let (_server, caller) = start_server(protocol).await;
        let _full_windows = caller.start_stalled_calls(24, 2 * STREAM_WINDOW);
        caller.wait_until_stalled(24).await;
        caller.call("/", chunk_body(4 * STREAM_WINDOW)).await.unwrap();

        let _all_streams = caller.start_stalled_calls(1_100, 100);
        caller.wait_until_stalled(MAX_STREAMS as usize).await;
        let behind = caller.call_with_timeout(Duration::from_millis(100), "/", chunk_body(1)).await;
        assert!(matches!(behind, Err(RpcError::NotSent(_))), "{protocol:?}: {behind:?}");
        Caller { disk: DiskId::random(), ..caller.clone() }.call("/", chunk_body(2 * STREAM_WINDOW)).await.unwrap();
        for len in [1, 1 << 20] {
            caller.call(path::RAFT, RpcBody::Raft(vec![0; len].into())).await.unwrap();
        }
        for target in [path::HELLO, "/v1/groups/0/query"] {
            caller
                .remote
                .call(&caller.address.to_string(), Method::POST, target, RpcBody::Empty, LONG_TIMEOUT)
                .await
                .unwrap();
        }
        assert_eq!(caller.observed.connections.load(SeqCst), 6, "{protocol:?}: one for each lane");
    }
}

#[tokio::test]
async fn refused_or_cancelled_requests_leave_the_connection_usable() {
    for protocol in MULTIPLEXED {
        let (_server, caller) = start_server(protocol).await;
        let mut bystander = caller.start_stalled_calls(1, 1);
        caller.wait_until_stalled(1).await;
        for round in 0..20 {
            let refused = caller.call("/refuse", chunk_body(2 * STREAM_WINDOW)).await;
            assert!(matches!(&refused, Err(RpcError::Typed { code, .. }) if code == "busy"), "{refused:?}");
            let _ = tokio::time::timeout(Duration::from_millis(round), caller.call("/", chunk_body(8 << 20))).await;
            // In all, more than there are streams.
            join_all(
                (0..60).map(|_| caller.call_with_timeout(Duration::from_millis(round), "/stall", chunk_body(1000))),
            )
            .await;
            join_all((0..60).map(|_| caller.call("/refuse", chunk_body(70_000)))).await;
        }
        let late = caller.call_with_timeout(Duration::from_millis(200), "/stall", chunk_body(2 * STREAM_WINDOW)).await;
        assert!(matches!(late, Err(RpcError::Unreachable(_))), "{late:?}");
        caller.wait_until_stalled(1).await;
        caller.observed.resume.notify_waiters();
        bystander.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!(caller.observed.connections.load(SeqCst), 1, "{protocol:?}");
    }
}

#[tokio::test]
async fn a_stopping_node_completes_requests_in_flight_and_later_requests_are_not_sent() {
    for protocol in ALL_PROTOCOLS {
        let (server, caller) = start_server(protocol).await;
        let mut in_flight = caller.start_stalled_calls(1, 0);
        caller.wait_until_stalled(1).await;
        let stopping = tokio::spawn(server.stop(LONG_TIMEOUT));
        let call = async || caller.call_with_timeout(Duration::from_millis(300), "/", RpcBody::Empty).await;
        wait_until("nothing is sent", async || matches!(call().await, Err(RpcError::NotSent(_)))).await;
        caller.observed.resume.notify_waiters();
        in_flight.join_next().await.unwrap().unwrap().unwrap();
        tokio::time::timeout(Duration::from_secs(10), stopping).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_connection_that_falls_silent_fails_its_requests_before_their_deadline_and_is_replaced() {
    join_all(MULTIPLEXED.map(async |protocol| {
        let (_server, mut caller) = start_server(protocol).await;
        let cut = Arc::new(Notify::new());
        caller.address = start_proxy(caller.address, cut.clone()).await;
        let in_flight = caller.start_stalled_calls(1, 1);
        caller.wait_until_stalled(1).await;
        cut.notify_waiters();
        // More than the kernel takes: not even a ping can be written.
        let later = caller.start_stalled_calls(16, STREAM_WINDOW);
        for lost in [in_flight.join_all().await, later.join_all().await].concat() {
            assert!(
                matches!(&lost, Err(RpcError::Unreachable(why)) if !why.contains("deadline")),
                "{protocol:?}: {lost:?}"
            );
        }
        cut.notify_waiters();
        caller.call("/", chunk_body(1)).await.unwrap();
        assert_eq!(caller.observed.connections.load(SeqCst), 2);
        caller.wait_until_stalled(0).await;
    }))
    .await;
}
