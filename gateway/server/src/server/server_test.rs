use std::io;
use std::time::Duration;

use cairn_gateway_testing::FakeCluster;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::middleware::GatewayService;

pub(crate) struct RunningTestServer {
    pub address: SocketAddr,
    pub stop: Option<oneshot::Sender<()>>,
    pub running: JoinHandle<()>,
}

async fn start_server(limits: ServerLimits) -> RunningTestServer {
    start_server_with(limits, None).await
}

pub(crate) async fn start_server_with(limits: ServerLimits, tls: Option<Arc<TlsTerminator>>) -> RunningTestServer {
    let fake = FakeCluster::default();
    // A private bucket.
    fake.add_bucket("b", fake.add_user("anna", false).id);
    let gateway = fake.gateway();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(serve(listener, gateway, ServerHooks { tls, ..hooks(limits) }, async {
        let _ = stopped.await;
    }));
    RunningTestServer { address, stop: Some(stop), running }
}

pub(super) fn hooks(limits: ServerLimits) -> ServerHooks {
    let ready = || -> BoxFuture<'static, bool> {
        Box::pin(async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            true
        })
    };
    ServerHooks { ready: Arc::new(ready), metrics: None, limits, tls: None }
}

/// Reads one response: its head, and as much body as `Content-Length` announces.
pub(crate) async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut received = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let text = String::from_utf8_lossy(&received).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let head = head.to_ascii_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            if body.len() >= length.map_or(0, |length| length.parse().unwrap()) {
                return Ok(text);
            }
        }
        match timeout(Duration::from_secs(10), stream.read(&mut buffer)).await.unwrap()? {
            0 => return Ok(text),
            len => received.extend_from_slice(&buffer[..len]),
        }
    }
}

pub(crate) async fn is_closed(stream: &mut (impl AsyncRead + Unpin)) -> bool {
    matches!(timeout(Duration::from_secs(10), stream.read(&mut [0; 1])).await.unwrap(), Ok(0) | Err(_))
}

pub(crate) const LIVENESS_REQUEST: &[u8] = b"GET /_cairn/health/live HTTP/1.1\r\nhost: localhost\r\n\r\n";

#[tokio::test]
async fn a_client_that_waits_for_100_is_refused_without_it() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let head = b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 10\r\nexpect: 100-continue\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let response = read_response(&mut stream).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 403 Forbidden\r\n"), "{response}");
    assert!(response.contains("Connection: close\r\n") && response.contains("<Code>AccessDenied</Code>"), "{response}");
    assert!(is_closed(&mut stream).await);
}

#[tokio::test]
async fn a_connection_survives_a_rejected_small_body() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut request = b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 524288\r\n\r\n".to_vec();
    request.extend(vec![0; 512 << 10]);
    stream.write_all(&request).await.unwrap();
    assert!(read_response(&mut stream).await.unwrap().starts_with("HTTP/1.1 403"));
    stream.write_all(LIVENESS_REQUEST).await.unwrap();
    assert!(read_response(&mut stream).await.unwrap().starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_client_that_sends_a_large_body_without_waiting_can_read_the_error() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 33554432\r\n\r\n").await.unwrap();
    for _ in 0..14 {
        stream.write_all(&[0; 64 << 10]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let response = read_response(&mut stream).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 403") && response.contains("Connection: close"), "{response}");
    assert!(response.ends_with("</Error>"), "{response}");
    // The server does not drain the body forever.
    let endless = async { while stream.write_all(&[0; 64 << 10]).await.is_ok() {} };
    timeout(Duration::from_secs(10), endless).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_can_finish_sending_a_rejected_upload_and_read_the_error() {
    let server = start_server(ServerLimits::default()).await;
    for size in [8 << 20, 64 << 20] {
        for framing in ["content-length: {}", "transfer-encoding: chunked"] {
            for _ in 0..16 {
                let mut stream = TcpStream::connect(server.address).await.unwrap();
                let length = framing.replace("{}", &size.to_string());
                let head = format!("PUT /b/k HTTP/1.1\r\nhost: localhost\r\n{length}\r\n\r\n");
                stream.write_all(head.as_bytes()).await.unwrap();
                // Like Python's client, send the whole body before reading the response.
                for _ in 0..size / (64 << 10) {
                    if length.starts_with('t') {
                        stream.write_all(b"10000\r\n").await.unwrap();
                    }
                    stream.write_all(&[b'x'; 64 << 10]).await.unwrap();
                    if length.starts_with('t') {
                        stream.write_all(b"\r\n").await.unwrap();
                    }
                }
                let response = read_response(&mut stream).await.unwrap();
                assert!(response.starts_with("HTTP/1.1 403"), "{response}");
                assert!(response.contains("Connection: close") && response.ends_with("</Error>"), "{response}");
            }
        }
    }
}

/// Asserts that the next response is an S3 error with this status and code, and a request id.
pub(crate) async fn assert_refused(stream: &mut (impl AsyncRead + Unpin), status: &str, code: &str) {
    let response = read_response(stream).await.unwrap();
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let id = head.lines().find_map(|line| line.strip_prefix("x-amz-request-id: ")).unwrap();
    assert!(body.contains(&format!("<Code>{code}</Code>")), "{response}");
    assert!(body.contains(&format!("<RequestId>{id}</RequestId>")), "{response}");
    assert!(head.contains("Content-Type: application/xml"), "{response}");
    assert!(
        code != "SlowDown" || head.contains("Retry-After: 1") && head.contains("x-amz-retry-after: 1000"),
        "{response}"
    );
}

fn request_with_headers(count: usize) -> Vec<u8> {
    let extra_headers: String = (0..count).map(|number| format!("x-amz-meta-{number}: v\r\n")).collect();
    format!("GET / HTTP/1.1\r\nhost: localhost\r\n{extra_headers}\r\n").into_bytes()
}

#[tokio::test]
async fn an_oversized_head_always_gets_an_s3_error() {
    let server = start_server(ServerLimits { head_bytes: 70_000, ..ServerLimits::default() }).await;
    // Exceed Cairn's limits, then hyper's: head size, header count and URI length.
    for (size, status, code) in [
        (80_000, "400", "RequestHeaderSectionTooLarge"),
        (200_000, "400", "RequestHeaderSectionTooLarge"),
        (4_000_000, "400", "RequestHeaderSectionTooLarge"),
    ] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let request = format!("GET / HTTP/1.1\r\nhost: localhost\r\nx-long: {}\r\n\r\n", "x".repeat(size));
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_refused(&mut stream, status, code).await;
    }
    for count in [1_001, 1_100] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&request_with_headers(count)).await.unwrap();
        assert_refused(&mut stream, "400", "RequestHeaderSectionTooLarge").await;
    }
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = format!("GET /{} HTTP/1.1\r\nhost: localhost\r\n\r\n", "x".repeat(66_000));
    stream.write_all(request.as_bytes()).await.unwrap();
    assert_refused(&mut stream, "400", "InvalidURI").await;
}

#[tokio::test]
async fn invalid_http_gets_an_s3_error_even_on_a_reused_connection() {
    let server = start_server(ServerLimits::default()).await;
    for request in [
        "GET / HTTP/9.9\r\nhost: localhost\r\n\r\n",
        "GET  HTTP/1.1\r\nhost: localhost\r\n\r\n",
        "GET / HTTP/1.1\r\nhost localhost\r\n\r\n",
        "PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: ten\r\n\r\n",
        "PUT /b/k HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: gzip\r\n\r\n",
    ] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        for _ in 0..2 {
            stream.write_all(LIVENESS_REQUEST).await.unwrap();
            assert!(read_response(&mut stream).await.unwrap().starts_with("HTTP/1.1 200"));
        }
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_refused(&mut stream, "400", "BadRequest").await;
        assert!(is_closed(&mut stream).await);
    }
}

#[tokio::test]
async fn an_error_without_a_body_is_not_mistaken_for_a_hyper_rejection() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    for _ in 0..3 {
        stream.write_all(b"HEAD /b/k HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let head = String::from_utf8(head).unwrap();
        assert!(head.starts_with("HTTP/1.1 403") && !head.contains("Connection: close"), "{head}");
    }
    stream.write_all(LIVENESS_REQUEST).await.unwrap();
    assert!(read_response(&mut stream).await.unwrap().starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn as_many_headers_as_s3_allows_are_accepted() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&request_with_headers(900)).await.unwrap();
    assert!(read_response(&mut stream).await.unwrap().contains("<Code>AccessDenied</Code>"));
}

#[tokio::test]
async fn a_head_that_never_arrives_ends_the_connection() {
    let server =
        start_server(ServerLimits { head_timeout: Duration::from_millis(100), ..ServerLimits::default() }).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert!(is_closed(&mut stream).await);
}

#[tokio::test]
async fn beyond_the_connection_limit_only_health_checks_are_served() {
    for limits in [
        ServerLimits { connections: 2, ..ServerLimits::default() },
        ServerLimits { connections_per_address: 2, ..ServerLimits::default() },
    ] {
        let server = start_server(limits).await;
        let mut held = Vec::new();
        for _ in 0..2 {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(LIVENESS_REQUEST).await.unwrap();
            read_response(&mut stream).await.unwrap();
            // An idle connection would be evicted.
            stream.write_all(&LIVENESS_REQUEST[..1]).await.unwrap();
            held.push(stream);
        }
        let mut health = TcpStream::connect(server.address).await.unwrap();
        health.write_all(LIVENESS_REQUEST).await.unwrap();
        assert!(read_response(&mut health).await.unwrap().starts_with("HTTP/1.1 200"));
        assert!(is_closed(&mut health).await);
        // Includes requests that only resemble health checks: object keys, writes and other internal paths.
        for (request, is_s3) in [
            ("GET /_cairn/healthy HTTP/1.1\r\nhost: localhost", false),
            ("GET /_cairn/health/other HTTP/1.1\r\nhost: localhost", false),
            ("GET /_cairn/health/live HTTP/1.1\r\nhost: bucket.localhost", true),
            ("PUT /_cairn/health/live HTTP/1.1\r\nhost: bucket.localhost\r\ncontent-length: 0", true),
            ("POST /_cairn/health/live HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0", false),
        ] {
            let mut other = TcpStream::connect(server.address).await.unwrap();
            other.write_all(format!("{request}\r\n\r\n").as_bytes()).await.unwrap();
            if is_s3 {
                assert_refused(&mut other, "503", "SlowDown").await;
            } else {
                let response = read_response(&mut other).await.unwrap();
                assert!(
                    response.starts_with("HTTP/1.1 503") && response.contains(r#""code":"SlowDown""#),
                    "{response}"
                );
            }
            assert!(is_closed(&mut other).await);
        }
        // Both held connections still work, and closing one frees a slot.
        for stream in &mut held {
            stream.write_all(&LIVENESS_REQUEST[1..]).await.unwrap();
            assert!(read_response(stream).await.unwrap().starts_with("HTTP/1.1 200"));
        }
        held.pop();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
        loop {
            let mut next = TcpStream::connect(server.address).await.unwrap();
            next.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
            if read_response(&mut next).await.unwrap().starts_with("HTTP/1.1 403") {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline);
        }
    }
}

#[tokio::test]
async fn silent_clients_do_not_block_health_checks() {
    let server = start_server(ServerLimits { connections: 4, lane: 4, ..ServerLimits::default() }).await;
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(server.address).await.unwrap());
    }
    for _ in 0..10 {
        let mut health = TcpStream::connect(server.address).await.unwrap();
        health.write_all(LIVENESS_REQUEST).await.unwrap();
        assert!(read_response(&mut health).await.unwrap().starts_with("HTTP/1.1 200"));
    }
}

/// Returns a connected pair of sockets. The first is wrapped as the server wraps it.
async fn connected_pair(min_rate: u64, window: Duration) -> (Http1Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    let render_error = Box::new(|_| Bytes::new());
    let socket = Box::new(PacedSocket::new(server, min_rate, window));
    (Http1Stream::new(socket, min_rate, Arc::default(), render_error), client)
}

#[tokio::test]
async fn a_client_that_reads_too_slowly_is_disconnected() {
    let window = Duration::from_millis(500);
    for (min_rate, read_len) in [(0, 0), (1 << 30, 0), (1 << 30, 100)] {
        let (mut stream, mut client) = connected_pair(min_rate, window).await;
        let writing = async {
            loop {
                if let Err(error) = stream.write_all(&[0; 64 << 10]).await {
                    break error;
                }
            }
        };
        let reading = async {
            loop {
                tokio::time::sleep(Duration::from_millis(20)).await;
                let mut buffer = vec![0; read_len];
                client.read_exact(&mut buffer).await.unwrap();
            }
        };
        let error = tokio::select! {
            error = timeout(Duration::from_secs(20), writing) => error.unwrap(),
            () = reading => unreachable!(),
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}

#[tokio::test]
async fn a_client_that_reads_fast_enough_keeps_its_connection() {
    let (mut stream, mut client) = connected_pair(1 << 20, Duration::from_millis(500)).await;
    let writing = tokio::spawn(async move {
        stream.write_all(&vec![0; 16 << 20]).await.unwrap();
    });
    let mut remaining = 16 << 20;
    while remaining > 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let mut buffer = vec![0; remaining.min(256 << 10)];
        remaining -= client.read_exact(&mut buffer).await.unwrap();
    }
    writing.await.unwrap();
}

#[tokio::test]
async fn shutdown_finishes_requests_in_flight_and_closes_idle_connections() {
    let mut server = start_server(ServerLimits::default()).await;
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    idle.write_all(LIVENESS_REQUEST).await.unwrap();
    read_response(&mut idle).await.unwrap();
    let mut busy = TcpStream::connect(server.address).await.unwrap();
    busy.write_all(b"GET /_cairn/health/ready HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    server.stop.take().unwrap().send(()).unwrap();
    assert!(read_response(&mut busy).await.unwrap().starts_with("HTTP/1.1 200"));
    assert!(is_closed(&mut idle).await);
    timeout(Duration::from_secs(5), server.running).await.unwrap().unwrap();
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn bytes_after_a_rejected_unread_body_are_not_parsed_as_a_request() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut request = b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2097152\r\n\r\n".to_vec();
    // The body consists of valid requests, and one more request follows it.
    request.extend(LIVENESS_REQUEST.iter().copied().cycle().take(2 << 20));
    request.extend(LIVENESS_REQUEST);
    stream.write_all(&request).await.unwrap();
    let mut responses = String::new();
    timeout(Duration::from_secs(20), stream.read_to_string(&mut responses)).await.unwrap().unwrap();
    assert!(responses.starts_with("HTTP/1.1 403") && responses.ends_with("</Error>"), "{responses}");
    assert_eq!(responses.matches("HTTP/1.1").count(), 1, "{responses}");
}

#[tokio::test]
async fn a_body_with_two_lengths_is_refused() {
    let server = start_server(ServerLimits::default()).await;
    for lengths in ["content-length: 5\r\ncontent-length: 6", "transfer-encoding: chunked, gzip"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let head = format!("PUT /b/k HTTP/1.1\r\nhost: localhost\r\n{lengths}\r\n\r\n0\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        assert_refused(&mut stream, "400", "BadRequest").await;
    }
}

/// With both headers, HTTP treats the body as chunked. A proxy in front may have used the length instead, so the bytes
/// that follow could be another client's request and must not be read (RFC 9112, section 6.1).
#[tokio::test]
async fn nothing_is_read_after_a_chunked_body_that_has_a_length_too() {
    let server = start_server(ServerLimits::default()).await;
    let chunked = "transfer-encoding: chunked\r\n";
    let length = "content-length: 50\r\n";
    for lengths in [[chunked, length], [length, chunked]] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let head = format!("PUT /b/k HTTP/1.1\r\nhost: localhost\r\n{}\r\n0\r\n\r\n", lengths.concat());
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(LIVENESS_REQUEST).await.unwrap();
        assert!(read_response(&mut stream).await.unwrap().starts_with("HTTP/1.1 40"));
        assert!(is_closed(&mut stream).await);
    }
}

#[tokio::test]
async fn a_head_request_with_a_body_gets_a_bodiless_response_and_keeps_the_connection() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"HEAD /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\n\r\nhello").await.unwrap();
    stream.write_all(LIVENESS_REQUEST).await.unwrap();
    let mut both = String::new();
    while !both.ends_with("live\n") {
        both.push(char::from(timeout(Duration::from_secs(10), stream.read_u8()).await.unwrap().unwrap()));
    }
    let (first, second) = both.split_once("\r\n\r\n").unwrap();
    assert!(first.starts_with("HTTP/1.1 403") && second.starts_with("HTTP/1.1 200"), "{both}");
}

#[tokio::test]
async fn an_http_1_0_client_that_expects_100_gets_one_response() {
    let server = start_server(ServerLimits::default()).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let head = b"PUT /b/k HTTP/1.0\r\nhost: localhost\r\ncontent-length: 5\r\nexpect: 100-continue\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let mut response = String::new();
    timeout(Duration::from_secs(20), stream.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.split(' ').nth(1) == Some("403") && response.ends_with("</Error>"), "{response}");
}

#[tokio::test]
async fn each_request_carries_its_peer() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpSocket::new_v4().unwrap();
    client.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut client = client.connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, peer) = listener.accept().await.unwrap();
    let limits = ServerLimits::default();
    let service = GatewayService::new(FakeCluster::default().gateway(), hooks(limits));
    let (peer_tx, mut peer_rx) = mpsc::unbounded_channel();
    let handle = move |request: http::Request<Incoming>| {
        peer_tx.send(request.extensions().get::<RemotePeer>().copied()).unwrap();
        let service = service.clone();
        async move { service.handle(request).await }
    };
    let render_error = Box::new(|_| Bytes::new());
    let opened = NegotiatedStream { is_tls: true, ..NegotiatedStream::plain(stream) };
    tokio::spawn(serve_http1(opened, peer, render_error, handle, limits, lifetime(), ServiceLevel::Full));
    for _ in 0..3 {
        client.write_all(LIVENESS_REQUEST).await.unwrap();
        let handle = read_response(&mut client).await.unwrap();
        assert!(handle.starts_with("HTTP/1.1 200"), "{handle}");
        assert_eq!(
            peer_rx.recv().await.unwrap(),
            Some(RemotePeer { address: "127.0.0.2".parse().unwrap(), secure: true })
        );
    }
}

fn lifetime() -> ConnectionLifetime<'static> {
    let head_timeout = Duration::from_secs(60);
    let idle_timeout = Duration::from_secs(180);
    ConnectionLifetime { head_timeout, idle_timeout, slot: None, shutdown_token: ShutdownToken::default() }
}

/// Serves a connection in memory, whose buffer is smaller than any response.
fn serve_in_memory() -> tokio::io::DuplexStream {
    let (client, server) = tokio::io::duplex(64);
    let limits = ServerLimits::default();
    let service = GatewayService::new(FakeCluster::default().gateway(), hooks(limits));
    let handler =
        move |request: http::Request<Incoming>| service.serve(request.map(axum::body::Body::new), ServiceLevel::Full);
    let peer = ([127, 0, 0, 1], 1).into();
    let render_error = Box::new(|_| Bytes::new());
    tokio::spawn(serve_http1(
        NegotiatedStream::plain(server),
        peer,
        render_error,
        handler,
        limits,
        lifetime(),
        ServiceLevel::Full,
    ));
    client
}

#[tokio::test(start_paused = true)]
async fn the_idle_timeout_applies_between_requests_and_the_header_timeout_otherwise() {
    for (requests, then, seconds) in [(0, "", 60), (0, "GET", 60), (2, "", 180), (2, "GET", 60)] {
        let mut client = serve_in_memory();
        for _ in 0..requests {
            client.write_all(LIVENESS_REQUEST).await.unwrap();
            // The connection is not idle until its response has been written.
            tokio::time::sleep(Duration::from_secs(200)).await;
            assert!(read_response(&mut client).await.unwrap().ends_with("live\n"));
        }
        client.write_all(then.as_bytes()).await.unwrap();
        let start = tokio::time::Instant::now();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(start.elapsed().as_secs(), seconds, "{requests} requests, then {then:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_byte_does_not_restart_the_header_timeout_of_a_new_connection() {
    let mut client = serve_in_memory();
    let start = tokio::time::Instant::now();
    tokio::time::sleep(Duration::from_secs(50)).await;
    client.write_all(b"GET").await.unwrap();
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    assert_eq!(start.elapsed().as_secs(), 60);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_kernel_queues_little_for_a_client_that_does_not_read() {
    let (mut stream, client) = connected_pair(0, Duration::from_millis(200)).await;
    let mut written = 0;
    while let Ok(len) = stream.write(&[0; 64 << 10]).await {
        written += len;
    }
    assert!(written < SockRef::from(&client).recv_buffer_size().unwrap() + (256 << 10), "{written}");
}
