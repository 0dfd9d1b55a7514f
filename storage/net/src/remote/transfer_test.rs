use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use axum::Router;
use axum::extract::Request;
use axum::routing::{any, get};
use futures::future::join_all;
use http::{StatusCode, Version};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::harness::{LONG_TIMEOUT, serve, start_proxy, wait_until};
use super::transfer::ChunkTransfer;
use super::*;
use crate::server::RpcServer;

static NOISE: LazyLock<Bytes> = LazyLock::new(|| noise(8 << 20));

#[derive(Default)]
struct UploadObservations {
    connections: AtomicUsize,
    /// The number of requests that arrived over HTTP/1.1.
    dedicated: AtomicUsize,
    /// Each stalled request has a clone.
    stalled: Arc<()>,
    resume: Notify,
    rejects_http1: AtomicBool,
}

type Caller = harness::TestCaller<Arc<UploadObservations>>;

fn noise(len: usize) -> Bytes {
    cairn_storage_testing::fixtures::pseudorandom_bytes(len, 0).into()
}

async fn start_server(protocol: RpcProtocol) -> (RpcServer, Caller) {
    let observed = Arc::new(UploadObservations::default());
    let opened = observed.clone();
    let stalling = observed.clone();
    let counting = observed.clone();
    let challenge = move |version: Version| async move {
        opened.connections.fetch_add(1, SeqCst);
        let is_rejected = version == Version::HTTP_11 && opened.rejects_http1.load(SeqCst);
        (if is_rejected { StatusCode::FORBIDDEN } else { StatusCode::OK }, [0u8; 16])
    };
    let stall = move |_: Bytes| async move {
        let resume = stalling.resume.notified();
        let _held = stalling.stalled.clone();
        resume.await;
    };
    let hash = async |body: axum::body::Body| {
        blake3::hash(&axum::body::to_bytes(body, 16 << 20).await.unwrap_or_default()).as_bytes().to_vec()
    };
    // Over HTTP/1.1, the response exceeds the caller's limit, which fails the connection.
    let too_long = async |version: Version, _: Bytes| noise(if version == Version::HTTP_11 { 1 << 20 } else { 1 });
    let count = move |request: Request| {
        counting.dedicated.fetch_add(usize::from(request.version() == Version::HTTP_11), SeqCst);
        std::future::ready(request)
    };
    let router = Router::new()
        .route("/stall", any(stall))
        .route("/hash", any(hash))
        .route("/noise", get(async || NOISE.slice(..bulk::MIN_DEDICATED_DOWNLOAD_LEN)))
        .route("/too-long", any(too_long))
        .route("/refuse", any((StatusCode::SERVICE_UNAVAILABLE, [(message::ERROR_HEADER, "busy")], "too much")))
        .layer(axum::middleware::map_request(count))
        .route(path::CHALLENGE, get(challenge));
    serve(protocol, router, observed).await
}

impl Caller {
    async fn upload(&self, target: &str, len: usize) -> Result<Vec<u8>, RpcError> {
        let pieces = vec![NOISE.slice(..1), NOISE.slice(1..len)];
        self.remote
            .transfer_chunk(self.disk, &self.address.to_string(), target, ChunkTransfer::Upload(pieces), LONG_TIMEOUT)
            .await?
            .read_bytes(100)
            .await
    }

    async fn download(&self, target: &str, len: usize) -> Result<Vec<u8>, RpcError> {
        let address = self.address.to_string();
        let download = ChunkTransfer::Download { len };
        self.remote.transfer_chunk(self.disk, &address, target, download, LONG_TIMEOUT).await?.read_bytes(len).await
    }

    async fn upload_intact(&self, len: usize) {
        assert_eq!(self.upload("/hash", len).await.unwrap(), blake3::hash(&NOISE[..len]).as_bytes());
    }

    fn dedicated_request_count(&self) -> usize {
        self.observed.dedicated.load(SeqCst)
    }

    /// Returns once a dedicated connection is idle.
    async fn warm_up(&self) {
        let before = self.dedicated_request_count();
        wait_until("a dedicated connection is used", async || {
            self.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN).await;
            self.dedicated_request_count() > before
        })
        .await;
    }

    /// Starts an upload that stalls, and waits until the server has it.
    async fn start_stalled_upload(&self, tasks: &mut JoinSet<Result<Vec<u8>, RpcError>>) {
        let own = self.clone();
        let before = Arc::strong_count(&self.observed.stalled);
        tasks.spawn(async move { own.upload("/stall", bulk::MIN_DEDICATED_UPLOAD_LEN).await });
        wait_until("the request stalls", async || Arc::strong_count(&self.observed.stalled) > before).await;
    }
}

#[tokio::test]
async fn long_uploads_reuse_a_dedicated_connection_and_short_ones_use_http2() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.warm_up().await;
    let before = (caller.dedicated_request_count(), caller.observed.connections.load(SeqCst));
    for len in [1, bulk::MIN_DEDICATED_UPLOAD_LEN - 1, bulk::MIN_DEDICATED_UPLOAD_LEN, 8 << 20] {
        caller.upload_intact(len).await;
    }
    assert_eq!((caller.dedicated_request_count(), caller.observed.connections.load(SeqCst)), (before.0 + 2, before.1));
}

#[tokio::test]
async fn the_uploads_to_72_disks_of_a_node_share_a_dedicated_connection() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.warm_up().await;
    let before = (caller.dedicated_request_count(), caller.observed.connections.load(SeqCst));
    for _ in 0..72 {
        Caller { disk: DiskId::random(), ..caller.clone() }.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN).await;
    }
    assert_eq!(caller.dedicated_request_count(), before.0 + 72);
    assert_eq!(caller.observed.connections.load(SeqCst), before.1 + 72, "only each disk's HTTP/2 connection is new");
}

#[tokio::test]
async fn long_downloads_keep_their_dedicated_connection_after_an_error_and_short_ones_use_http2() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.warm_up().await;
    let requests = caller.dedicated_request_count();
    let len = bulk::MIN_DEDICATED_DOWNLOAD_LEN;
    for len in [len - 1, len, len, len] {
        let refused = caller.download("/refuse", len).await;
        assert!(matches!(&refused, Err(RpcError::Typed { code, .. }) if code == "busy"), "{refused:?}");
    }
    assert!(caller.download("/noise", len).await.unwrap() == NOISE[..len]);
    assert_eq!(caller.dedicated_request_count(), requests + 4);
    assert_eq!(caller.download("/too-long", len).await.unwrap(), noise(1), "it is repeated over HTTP/2");
}

#[tokio::test]
async fn eight_downloads_from_one_disk_get_a_connection_each() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    let is_each_dedicated = async || {
        let before = caller.dedicated_request_count();
        let downloads = join_all((0..8).map(|_| caller.download("/stall", bulk::MIN_DEDICATED_DOWNLOAD_LEN)));
        let idle_count = Arc::strong_count(&caller.observed.stalled);
        let resume = async {
            wait_until("all stall", async || Arc::strong_count(&caller.observed.stalled) == idle_count + 8).await;
            caller.observed.resume.notify_waiters();
        };
        assert!(tokio::join!(downloads, resume).0.iter().all(Result::is_ok));
        caller.dedicated_request_count() == before + 8
    };
    wait_until("all eight are in flight on dedicated connections", is_each_dedicated).await;
}

#[tokio::test]
async fn http3_opens_no_dedicated_connection() {
    let (_server, caller) = start_server(RpcProtocol::Http3).await;
    for _ in 0..10 {
        caller.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN).await;
    }
    assert_eq!(caller.observed.connections.load(SeqCst), 1);
}

#[tokio::test]
async fn uploads_beyond_the_limits_of_dedicated_connections_use_http2() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    let mut stalled = JoinSet::new();
    for disks in 1..=bulk::MAX_CONNECTIONS_PER_NODE / bulk::MAX_CONNECTIONS_PER_DISK + 1 {
        let caller = Caller { disk: DiskId::random(), ..caller.clone() };
        let limit = (disks * bulk::MAX_CONNECTIONS_PER_DISK).min(bulk::MAX_CONNECTIONS_PER_NODE);
        let stall_several = async |stalled: &mut JoinSet<_>| {
            let before = Arc::strong_count(&caller.observed.stalled);
            for own in std::iter::repeat_n(caller.clone(), 3) {
                stalled.spawn(async move { own.upload("/stall", bulk::MIN_DEDICATED_UPLOAD_LEN).await });
            }
            wait_until("they stall", async || Arc::strong_count(&caller.observed.stalled) == before + 3).await;
        };
        while caller.dedicated_request_count() < limit {
            stall_several(&mut stalled).await;
        }
        for _ in 0..3 {
            stall_several(&mut stalled).await;
        }
        assert_eq!(
            (caller.dedicated_request_count(), caller.observed.connections.load(SeqCst)),
            (limit, limit + disks)
        );
    }
    caller.observed.resume.notify_waiters();
    assert!(stalled.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_rejected_upload_reports_the_nodes_reason_and_the_node_is_not_avoided() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    for _ in 0..10 {
        caller.warm_up().await;
        let refused = caller.upload("/refuse", 8 << 20).await;
        assert!(matches!(&refused, Err(RpcError::Typed { code, .. }) if code == "busy"), "{refused:?}");
        assert!(!caller.remote.is_avoided(&caller.address.to_string()));
    }
}

#[tokio::test]
async fn an_upload_whose_dedicated_connection_fails_is_repeated_over_http2() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.warm_up().await;
    let before = caller.dedicated_request_count();
    assert_eq!(caller.upload("/too-long", bulk::MIN_DEDICATED_UPLOAD_LEN).await.unwrap(), noise(1));
    assert_eq!(caller.dedicated_request_count(), before + 1);
}

#[tokio::test]
async fn idle_dedicated_connections_are_closed() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.warm_up().await;
    let lease = caller
        .remote
        .pool
        .acquire_lease(&caller.address.to_string(), pool::ConnectionLane::Disk(caller.disk))
        .await
        .unwrap();
    for (max_idle, used) in [(LONG_TIMEOUT, 1), (Duration::ZERO, 0)] {
        let before = caller.dedicated_request_count();
        lease.bulk_pool().unwrap().node.close_idle(max_idle);
        caller.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN).await;
        assert_eq!(caller.dedicated_request_count(), before + used);
    }
}

#[tokio::test]
async fn uploads_succeed_while_no_dedicated_connection_can_be_opened() {
    let (_server, caller) = start_server(RpcProtocol::Http2).await;
    caller.observed.rejects_http1.store(true, SeqCst);
    wait_until("a connection is rejected", async || {
        join_all((0..4).map(|_| caller.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN))).await;
        caller.observed.connections.load(SeqCst) > 1
    })
    .await;
    caller.upload_intact(bulk::MIN_DEDICATED_UPLOAD_LEN).await;
    assert_eq!(caller.dedicated_request_count(), 0);
}

#[tokio::test]
async fn a_silent_node_fails_a_dedicated_upload_early_and_its_idle_connections_are_discarded() {
    let (_server, mut caller) = start_server(RpcProtocol::Http2).await;
    let cut = Arc::new(Notify::new());
    caller.address = start_proxy(caller.address, cut.clone()).await;
    let mut stalled = JoinSet::new();
    caller.warm_up().await;
    let before = caller.dedicated_request_count();
    caller.start_stalled_upload(&mut stalled).await;
    assert_eq!(caller.dedicated_request_count(), before + 1);
    caller.warm_up().await;
    cut.notify_waiters();
    let lost = stalled.join_next().await.unwrap().unwrap();
    assert!(matches!(&lost, Err(RpcError::Unreachable(why)) if why.contains("was lost")), "{lost:?}");
    cut.notify_waiters();
    caller.warm_up().await;
}

#[tokio::test]
async fn a_stopping_node_completes_a_dedicated_upload() {
    let (server, caller) = start_server(RpcProtocol::Http2).await;
    let mut stalled = JoinSet::new();
    caller.warm_up().await;
    caller.start_stalled_upload(&mut stalled).await;
    let stopping = tokio::spawn(server.stop(LONG_TIMEOUT));
    let short = async || caller.upload("/hash", 1).await;
    wait_until("nothing is sent", async || matches!(short().await, Err(RpcError::NotSent(_)))).await;
    caller.observed.resume.notify_waiters();
    stalled.join_next().await.unwrap().unwrap().unwrap();
    tokio::time::timeout(Duration::from_secs(10), stopping).await.unwrap().unwrap();
}
