use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use axum::Router;
use axum::extract::Request;
use axum::routing::{any, get};
use futures::future::join_all;
use http::StatusCode;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::harness::{LONG, relay, serve, until};
use super::*;
use crate::server::Server;
use crate::wire::protocol::{MAX_STREAMS, STREAM_WINDOW};

const ALL: [Protocol; 4] = [Protocol::Plain, Protocol::Http1, Protocol::Http2, Protocol::Http3];
const MULTIPLEXED: [Protocol; 2] = [Protocol::Http2, Protocol::Http3];

#[derive(Default)]
struct Seen {
    connections: AtomicUsize,
    /// Each request that stalls has a clone.
    stalled: Arc<()>,
    go_on: Notify,
}

type Caller = harness::Caller<Arc<Seen>>;

/// A server that reads nothing of `/stall` and `/refuse`, and echoes elsewhere.
async fn start(protocol: Protocol) -> (Server, Caller) {
    let seen = Arc::new(Seen::default());
    let (opened, stalling) = (seen.clone(), seen.clone());
    let challenge = move || async move {
        opened.connections.fetch_add(1, SeqCst);
        [0u8; 16]
    };
    let stall = move |request: Request| async move {
        let go_on = stalling.go_on.notified();
        let _held = (stalling.stalled.clone(), request);
        go_on.await;
    };
    let router = Router::new()
        .route(path::CHALLENGE, get(challenge))
        .route("/stall", any(stall))
        .route("/refuse", any((StatusCode::SERVICE_UNAVAILABLE, [(message::ERROR_HEADER, "busy")], "too much")))
        .route("/version", any(async |version: http::Version| format!("{version:?}")))
        .fallback(async |body: axum::body::Body| axum::body::to_bytes(body, 16 << 20).await.unwrap_or_default());
    serve(protocol, router, seen).await
}

fn chunk(len: u32) -> Body {
    Body::Chunk(vec![Bytes::from(vec![1; len as usize])])
}

impl Caller {
    async fn within(&self, time: Duration, target: &str, body: Body) -> Result<Vec<u8>, CallError> {
        let address = self.address.to_string();
        let answer = self.remote.call_as((None, Some(self.disk)), &address, Method::PUT, target, body, time).await?;
        answer.bytes(16 << 20).await
    }

    async fn call(&self, target: &str, body: Body) -> Result<Vec<u8>, CallError> {
        self.within(LONG, target, body).await
    }

    fn stall(&self, count: usize, len: u32) -> JoinSet<Result<Vec<u8>, CallError>> {
        std::iter::repeat_n(self.clone(), count)
            .map(|own| async move { own.call("/stall", chunk(len)).await })
            .collect()
    }

    async fn until_stalled(&self, count: usize) {
        until("so many stall", async || Arc::strong_count(&self.seen.stalled) == count + 1).await;
    }
}

#[tokio::test]
async fn each_protocol_is_spoken_carries_a_chunk_both_ways_and_keeps_its_connection() {
    for (protocol, version) in ALL.into_iter().zip(["HTTP/1.1", "HTTP/1.1", "HTTP/2.0", "HTTP/3.0"]) {
        let (_server, caller) = start(protocol).await;
        for _ in 0..20 {
            assert_eq!(caller.call("/version", Body::Empty).await.unwrap(), version.as_bytes());
        }
        let mut bytes = vec![0; 8 << 20];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        let bytes = Bytes::from(bytes);
        let pieces = vec![bytes.slice(..3), Bytes::new(), bytes.slice(3..)];
        assert!(caller.call("/", Body::Chunk(pieces)).await.unwrap() == bytes, "{protocol:?}");
        assert!(caller.seen.connections.load(SeqCst) <= 2, "{protocol:?}");
    }
}

#[tokio::test]
async fn streams_that_stall_take_no_window_from_others_and_no_stream_from_other_lanes() {
    for protocol in MULTIPLEXED {
        let (_server, caller) = start(protocol).await;
        let _full_windows = caller.stall(24, 2 * STREAM_WINDOW);
        caller.until_stalled(24).await;
        caller.call("/", chunk(4 * STREAM_WINDOW)).await.unwrap();

        let _all_streams = caller.stall(1_100, 100);
        caller.until_stalled(MAX_STREAMS as usize).await;
        let behind = caller.within(Duration::from_millis(100), "/", chunk(1)).await;
        assert!(matches!(behind, Err(CallError::NotSent(_))), "{protocol:?}: {behind:?}");
        Caller { disk: DiskId::random(), ..caller.clone() }.call("/", chunk(2 * STREAM_WINDOW)).await.unwrap();
        for len in [1, 1 << 20] {
            caller.call(path::RAFT, Body::Raft(vec![0; len].into())).await.unwrap();
        }
        for target in [path::HELLO, "/v1/groups/0/query"] {
            caller.remote.call(&caller.address.to_string(), Method::POST, target, Body::Empty, LONG).await.unwrap();
        }
        assert_eq!(caller.seen.connections.load(SeqCst), 6, "{protocol:?}: one for each lane");
    }
}

#[tokio::test]
async fn requests_that_are_refused_or_given_up_leave_the_connection_to_the_others() {
    for protocol in MULTIPLEXED {
        let (_server, caller) = start(protocol).await;
        let mut bystander = caller.stall(1, 1);
        caller.until_stalled(1).await;
        for round in 0..20 {
            let refused = caller.call("/refuse", chunk(2 * STREAM_WINDOW)).await;
            assert!(matches!(&refused, Err(CallError::Typed { code, .. }) if code == "busy"), "{refused:?}");
            let _ = tokio::time::timeout(Duration::from_millis(round), caller.call("/", chunk(8 << 20))).await;
            // In all, more than there are streams.
            join_all((0..60).map(|_| caller.within(Duration::from_millis(round), "/stall", chunk(1000)))).await;
            join_all((0..60).map(|_| caller.call("/refuse", chunk(70_000)))).await;
        }
        let late = caller.within(Duration::from_millis(200), "/stall", chunk(2 * STREAM_WINDOW)).await;
        assert!(matches!(late, Err(CallError::Unreachable(_))), "{late:?}");
        caller.until_stalled(1).await;
        caller.seen.go_on.notify_waiters();
        bystander.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!(caller.seen.connections.load(SeqCst), 1, "{protocol:?}");
    }
}

#[tokio::test]
async fn a_stopping_node_completes_requests_in_flight_and_later_requests_are_not_sent() {
    for protocol in ALL {
        let (server, caller) = start(protocol).await;
        let mut under_way = caller.stall(1, 0);
        caller.until_stalled(1).await;
        let stopping = tokio::spawn(server.stop(LONG));
        let call = async || caller.within(Duration::from_millis(300), "/", Body::Empty).await;
        until("nothing is sent", async || matches!(call().await, Err(CallError::NotSent(_)))).await;
        caller.seen.go_on.notify_waiters();
        under_way.join_next().await.unwrap().unwrap().unwrap();
        tokio::time::timeout(Duration::from_secs(10), stopping).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_connection_that_falls_silent_fails_its_requests_before_their_deadline_and_is_replaced() {
    join_all(MULTIPLEXED.map(async |protocol| {
        let (_server, mut caller) = start(protocol).await;
        let cut = Arc::new(Notify::new());
        caller.address = relay(caller.address, cut.clone()).await;
        let under_way = caller.stall(1, 1);
        caller.until_stalled(1).await;
        cut.notify_waiters();
        // More than the kernel takes: not even a ping can be written.
        let later = caller.stall(16, STREAM_WINDOW);
        for lost in [under_way.join_all().await, later.join_all().await].concat() {
            assert!(
                matches!(&lost, Err(CallError::Unreachable(why)) if !why.contains("deadline")),
                "{protocol:?}: {lost:?}"
            );
        }
        cut.notify_waiters();
        caller.call("/", chunk(1)).await.unwrap();
        assert_eq!(caller.seen.connections.load(SeqCst), 2);
        caller.until_stalled(0).await;
    }))
    .await;
}
