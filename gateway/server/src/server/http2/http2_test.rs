//! Tests HTTP/2 with a client that writes raw frames, using the default limits and Tokio's paused clock.

use std::io;
use std::time::Duration;

use axum::body::Body as AnyBody;
use cairn_gateway_testing::FakeCluster;
use futures::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::middleware::GatewayService;
use crate::server::tests::hooks;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_BYTES: usize = 16 << 10;

const SECOND: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
const LIVENESS_PATH: &str = "/_cairn/health/live";
const LOCAL_AUTHORITY: (&str, &str) = (":authority", "localhost");

struct RawFrame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl RawFrame {
    fn u32_at(&self, offset: usize) -> u32 {
        u32::from_be_bytes(self.payload[offset..offset + 4].try_into().unwrap())
    }
}

struct RawH2Client {
    io: DuplexStream,
    next_stream: u32,
    shutdown_token: ShutdownToken,
    server_task: JoinHandle<()>,
    /// The body of `/large`. `is_unique` is true once the server holds no reference to it.
    large: Arc<Bytes>,
}

/// Simulates operations on a few special paths, and passes all other requests to the real service.
async fn test_handler(
    service: GatewayService,
    large: Arc<Bytes>,
    request: Request<Http2RequestBody>,
    level: ServiceLevel,
) -> Response<AnyBody> {
    Response::new(match request.uri().path() {
        "/never" if level == ServiceLevel::Full => std::future::pending().await,
        "/large" => Bytes::clone(&large).into(),
        "/headers" => format!("{:?}", request.headers()).into(),
        "/length" => match request.into_body().collect().await {
            Ok(body) => body.to_bytes().len().to_string().into(),
            Err(_) => "cut".into(),
        },
        "/preempted" => AnyBody::from_stream(stream::once(async {
            #[allow(clippy::disallowed_methods, reason = "simulates a preempted thread")]
            tokio::task::block_in_place(|| std::thread::sleep(SECOND / 5));
            io::Result::Ok("refused")
        })),
        "/broken" => {
            let failure = sleep(SECOND).map(|()| Err(io::Error::other("lost")));
            AnyBody::from_stream(stream::iter([Ok("begin")]).chain(failure.into_stream()))
        }
        _ => return service.serve(request.map(axum::body::Body::new), level).await.response.map(AnyBody::new),
    })
}

impl RawH2Client {
    fn without_preface(slots: Arc<ConnectionSlots>) -> Self {
        let limits = ServerLimits::default();
        let fake = FakeCluster::default();
        fake.add_bucket("b", fake.add_user("anna", false).id);
        let service = GatewayService::new(fake.gateway(), hooks(limits));
        let (io, server) = tokio::io::duplex(4 << 20);
        let shutdown_token = ShutdownToken::default();
        let address = [127, 0, 0, 1].into();
        let slot = slots.try_acquire(address);
        let signal = shutdown_token.clone();
        let large = Arc::new(Bytes::from(vec![b'x'; 2 << 20]));
        let shared = large.clone();
        let handler = move |request, level| test_handler(service.clone(), shared.clone(), request, level);
        let server_task = tokio::spawn(async move {
            let connection = Http2Connection {
                address,
                slot: slot.as_ref(),
                slots,
                limits,
                idle_timeout: IDLE_TIMEOUT,
                shutdown_token: signal,
            };
            connection.serve(Box::new(server), handler).await;
        });
        Self { io, next_stream: 1, shutdown_token, server_task, large }
    }

    async fn new(connections: usize) -> Self {
        Self::with_slots(&ConnectionSlots::new(connections, 0)).await
    }

    async fn with_slots(slots: &Arc<ConnectionSlots>) -> Self {
        let mut client = Self::without_preface(slots.clone());
        client.io.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.send_frame(SETTINGS, 0, 0, &[]).await;
        client.send_frame(SETTINGS, ACK, 0, &[]).await;
        client.open_window(0, 1 << 30).await;
        client
    }

    async fn send_frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        let _ = self.io.write_all(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()).await;
    }

    async fn open_window(&mut self, stream: u32, bytes: u32) {
        self.send_frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes()).await;
    }

    async fn reset(&mut self, stream: u32) {
        self.send_frame(RST_STREAM, 0, stream, &u32::from(Reason::CANCEL).to_be_bytes()).await;
    }

    /// Sends request headers as HPACK literals. A GET has no body.
    async fn send_headers(&mut self, method: &str, path: &str, fields: &[(&str, &str)]) -> u32 {
        let mut block = Vec::new();
        for (name, value) in [(":method", method), (":scheme", "https"), (":path", path)].iter().chain(fields) {
            block.push(0);
            for text in [name, value] {
                block.push(text.len().min(127) as u8);
                if let Some(rest) = text.len().checked_sub(127) {
                    block.extend([rest as u8 | 128, (rest >> 7) as u8 | 128, (rest >> 14) as u8]);
                }
                block.extend(text.bytes());
            }
        }
        let stream = self.next_stream;
        self.next_stream += 2;
        for (index, part) in block.chunks(FRAME_BYTES).enumerate() {
            let (kind, flags) = if index == 0 { (HEADERS, u8::from(method == "GET")) } else { (CONTINUATION, 0) };
            let end = if (index + 1) * FRAME_BYTES >= block.len() { END_HEADERS } else { 0 };
            self.send_frame(kind, flags | end, stream, part).await;
        }
        stream
    }

    async fn fill_window(&mut self, stream: u32) {
        for _ in 0..STREAM_WINDOW as usize / FRAME_BYTES {
            self.send_frame(DATA, 0, stream, &[0; FRAME_BYTES]).await;
        }
    }

    /// Returns the next frame of `stream`, or a GOAWAY with an error code. Skips all other frames.
    async fn next_frame(&mut self, stream: u32) -> RawFrame {
        loop {
            let mut head = [0; 9];
            timeout(600 * SECOND, self.io.read_exact(&mut head)).await.unwrap().unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.io.read_exact(&mut payload).await.unwrap();
            let id = u32::from_be_bytes(head[5..].try_into().unwrap());
            let frame = RawFrame { kind: head[3], flags: head[4], stream: id, payload };
            if frame.stream == stream || frame.kind == GOAWAY && frame.u32_at(4) != 0 {
                return frame;
            }
        }
    }

    /// Returns a stream's response body, or the reason it was reset. For stream 0, returns the next GOAWAY's reason.
    async fn read_outcome(&mut self, stream: u32) -> Result<String, Reason> {
        let mut body = Vec::new();
        loop {
            let frame = self.next_frame(stream).await;
            match frame.kind {
                RST_STREAM => return Err(frame.u32_at(0).into()),
                GOAWAY => return Err(frame.u32_at(4).into()),
                DATA => body.extend(frame.payload),
                _ => {}
            }
            if matches!(frame.kind, DATA | HEADERS) && frame.flags & END_STREAM != 0 {
                return Ok(String::from_utf8(body).unwrap());
            }
        }
    }

    async fn get(&mut self, path: &str, fields: &[(&str, &str)]) -> Result<String, Reason> {
        let stream = self.send_headers("GET", path, fields).await;
        let outcome = self.read_outcome(stream).await;
        sleep(SECOND / 100).await;
        outcome
    }
}

#[track_caller]
fn assert_code(outcome: Result<String, Reason>, code: &str) {
    assert!(outcome.as_ref().is_ok_and(|body| body.contains(&format!("<Code>{code}</Code>"))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn oversized_headers_get_an_s3_error_and_endless_ones_close_the_connection() {
    let mut client = RawH2Client::new(10).await;
    let many = |count| [vec![LOCAL_AUTHORITY], vec![("x", "y"); count]].concat();
    assert_eq!(client.get(LIVENESS_PATH, &many(1_000)).await.unwrap(), "live\n");
    assert_code(client.get("/b/k", &many(1_001)).await, "RequestHeaderSectionTooLarge");
    assert_code(
        client.get("/b/k", &[LOCAL_AUTHORITY, ("x", &"y".repeat(100_000))]).await,
        "RequestHeaderSectionTooLarge",
    );
    let half = "y".repeat(40_000);
    assert_code(
        client.get("/b/k", &[(":authority", half.as_str()), ("x", half.as_str())]).await,
        "RequestHeaderSectionTooLarge",
    );
    assert_eq!(client.get("/b/k", &[LOCAL_AUTHORITY, ("x", &"y".repeat(1 << 20))]).await.map_err(drop), Err(()));
    timeout(SECOND, client.server_task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_has_one_host() {
    let mut client = RawH2Client::new(10).await;
    for good in [&[LOCAL_AUTHORITY][..], &[("host", "localhost")], &[LOCAL_AUTHORITY, ("host", "localhost")]] {
        assert_eq!(client.get(LIVENESS_PATH, good).await.unwrap(), "live\n");
    }
    for bad in [&[][..], &[LOCAL_AUTHORITY, ("host", "b.localhost")], &[(":authority", "b.localhost@localhost")]] {
        assert_code(client.get(LIVENESS_PATH, bad).await, "BadRequest");
    }
}

#[tokio::test(start_paused = true)]
async fn headers_are_normalized_to_their_http_1_form() {
    let mut client = RawH2Client::new(10).await;
    let fields = [LOCAL_AUTHORITY, ("cookie", "a=1"), ("x-amz-acl", " public-read\t"), ("cookie", "b=2")];
    assert_eq!(client.get("/headers", &fields).await.unwrap(), r#"{"cookie": "a=1; b=2", "x-amz-acl": "public-read"}"#);
    let stream = client.send_headers("PUT", "/headers", &[LOCAL_AUTHORITY]).await;
    assert_eq!(client.read_outcome(stream).await.unwrap(), r#"{"transfer-encoding": "chunked"}"#);
}

#[tokio::test(start_paused = true)]
async fn continue_is_sent_only_if_the_body_is_read() {
    let mut client = RawH2Client::new(10).await;
    let fields = [LOCAL_AUTHORITY, ("expect", "100-Continue"), ("content-length", "3")];
    let stream = client.send_headers("PUT", "/length", &fields).await;
    assert_eq!(client.next_frame(stream).await.kind, HEADERS);
    client.send_frame(DATA, END_STREAM, stream, b"abc").await;
    assert_eq!(client.read_outcome(stream).await.unwrap(), "3");
    let stream = client.send_headers("PUT", "/b/k", &fields).await;
    assert_eq!([client.next_frame(stream).await.kind, client.next_frame(stream).await.kind], [HEADERS, DATA]);
    assert_eq!(client.read_outcome(stream).await, Err(Reason::NO_ERROR), "the server must not wait for the body");
}

#[tokio::test(start_paused = true)]
async fn a_body_that_differs_from_its_content_length_is_rejected() {
    let mut client = RawH2Client::new(10).await;
    for (body, end) in [("ab", DATA), ("abcd", DATA), ("ab", HEADERS)] {
        let stream = client.send_headers("PUT", "/length", &[LOCAL_AUTHORITY, ("content-length", "3")]).await;
        sleep(SECOND).await;
        client.send_frame(DATA, 0, stream, body.as_bytes()).await;
        client.send_frame(end, END_STREAM | END_HEADERS, stream, &[]).await;
        assert_eq!(client.read_outcome(stream).await, Err(Reason::PROTOCOL_ERROR));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_upload_can_be_sent_to_its_end() {
    let mut client = RawH2Client::new(10).await;
    let stream = client.send_headers("PUT", "/b/k", &[LOCAL_AUTHORITY, ("content-length", "8388608")]).await;
    assert_code(client.read_outcome(stream).await, "AccessDenied");
    let mut window = STREAM_WINDOW as usize;
    for _ in 0..(8 << 20) / FRAME_BYTES {
        while window < FRAME_BYTES {
            let frame = client.next_frame(stream).await;
            assert_eq!(frame.kind, WINDOW_UPDATE);
            window += frame.u32_at(0) as usize;
        }
        client.send_frame(DATA, 0, stream, &[0; FRAME_BYTES]).await;
        window -= FRAME_BYTES;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_ends_its_upload_on_error_headers_still_gets_the_error_body() {
    let mut client = RawH2Client::new(10).await;
    let stream = client.send_headers("PUT", "/preempted", &[LOCAL_AUTHORITY, ("content-length", "3")]).await;
    assert_eq!(client.next_frame(stream).await.kind, HEADERS);
    client.send_frame(DATA, END_STREAM, stream, &[]).await;
    assert_eq!(client.next_frame(stream).await.payload, b"refused");
}

#[tokio::test(start_paused = true)]
async fn uploads_that_are_not_read_hold_one_window_each_and_starve_no_other() {
    let mut client = RawH2Client::new(100).await;
    sleep(SECOND).await;
    for _ in 0..8 {
        let stream = client.send_headers("PUT", "/never", &[LOCAL_AUTHORITY]).await;
        client.fill_window(stream).await;
    }
    let stream = client.send_headers("PUT", "/length", &[LOCAL_AUTHORITY]).await;
    client.fill_window(stream).await;
    client.send_frame(DATA, END_STREAM, stream, &[]).await;
    assert_eq!(client.read_outcome(stream).await.unwrap(), STREAM_WINDOW.to_string());
    client.send_frame(DATA, 0, 1, b"x").await;
    assert_eq!(client.read_outcome(1).await, Err(Reason::FLOW_CONTROL_ERROR));
}

#[tokio::test(start_paused = true)]
async fn streams_count_as_connections_and_a_large_upload_as_four() {
    let mut client = RawH2Client::new(5).await;
    let upload = client.send_headers("PUT", "/never", &[LOCAL_AUTHORITY]).await;
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "AccessDenied");
    client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "SlowDown");
    assert_eq!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await.unwrap(), "live\n");
    for _ in 0..MAX_OVERFLOW_STREAMS {
        client.send_headers("PUT", "/never", &[LOCAL_AUTHORITY]).await;
    }
    assert_eq!(client.get("/b/k", &[LOCAL_AUTHORITY]).await, Err(Reason::REFUSED_STREAM));
    client.reset(upload).await;
    sleep(SECOND).await;
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "AccessDenied");

    let mut alone = RawH2Client::new(1).await;
    let stream = alone.send_headers("PUT", "/b/k", &[LOCAL_AUTHORITY]).await;
    assert_code(alone.read_outcome(stream).await, "AccessDenied");
}

#[tokio::test(start_paused = true)]
async fn a_connection_has_a_hundred_streams() {
    let mut client = RawH2Client::new(1_000).await;
    for _ in 0..99 {
        client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    }
    assert!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await.is_ok());
    client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    assert_eq!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await, Err(Reason::REFUSED_STREAM));
}

#[tokio::test(start_paused = true)]
async fn a_stream_below_the_minimum_rate_releases_its_memory_and_the_connection_survives() {
    for (rate, expected) in [(0, Err(Reason::CANCEL)), (100, Err(Reason::CANCEL)), (15_000, Ok(2 << 20))] {
        let mut client = RawH2Client::new(10).await;
        let stream = client.send_headers("GET", "/large", &[LOCAL_AUTHORITY]).await;
        for second in 0..150 {
            sleep(SECOND).await;
            assert!(second > 110 || !client.large.is_unique());
            if rate > 0 {
                client.open_window(stream, rate).await;
            }
        }
        assert!(client.large.is_unique(), "{rate}");
        assert_eq!(client.read_outcome(stream).await.map(|body| body.len()), expected);
        assert!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_that_is_reset_gives_its_memory_and_its_slot_back_at_once() {
    let mut client = RawH2Client::new(1).await;
    let stream = client.send_headers("GET", "/large", &[LOCAL_AUTHORITY]).await;
    client.next_frame(stream).await;
    client.reset(stream).await;
    sleep(SECOND).await;
    assert!(client.large.is_unique());
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "AccessDenied");
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_the_first_byte_resets_its_stream_alone() {
    let mut client = RawH2Client::new(10).await;
    assert_eq!(client.get("/broken", &[LOCAL_AUTHORITY]).await, Err(Reason::INTERNAL_ERROR));
    assert!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn idling_pings_and_partial_headers_do_not_keep_a_connection_open() {
    let silent = RawH2Client::without_preface(ConnectionSlots::new(1, 0));
    let mut pinging = RawH2Client::new(1).await;
    let mut halfway = RawH2Client::new(1).await;
    halfway.send_frame(HEADERS, 0, 1, &[0x82]).await;
    for second in 1..=63 {
        sleep(SECOND).await;
        pinging.send_frame(PING, 0, 0, &[0; 8]).await;
        for client in [&silent, &pinging, &halfway] {
            assert!((60..63).contains(&second) || client.server_task.is_finished() == (second == 63), "{second}");
        }
    }
    assert_eq!(pinging.read_outcome(0).await, Err(Reason::NO_ERROR));
}

#[tokio::test(start_paused = true)]
async fn rapid_reset_ends_the_connection_whether_or_not_the_work_had_begun() {
    for has_begun in [false, true] {
        let mut client = RawH2Client::new(1_000).await;
        for _ in 0..=MAX_RESETS {
            let stream = client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
            if has_begun {
                sleep(SECOND / 100).await;
            }
            client.reset(stream).await;
        }
        assert_eq!(client.read_outcome(0).await, Err(Reason::ENHANCE_YOUR_CALM));
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_sends_goaway_and_finishes_requests_in_flight() {
    let mut client = RawH2Client::new(10).await;
    let stream = client.send_headers("PUT", "/length", &[LOCAL_AUTHORITY]).await;
    sleep(SECOND).await;
    client.shutdown_token.cancel();
    assert_eq!(client.read_outcome(0).await, Err(Reason::NO_ERROR));
    sleep(10 * SECOND).await;
    client.send_frame(DATA, END_STREAM, stream, b"late").await;
    assert_eq!(client.read_outcome(stream).await.unwrap(), "4");
    timeout(LINGER_STALL_TIMEOUT + SECOND, client.server_task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutdown_resets_a_paused_download_and_finishes_a_slow_one() {
    let mut client = RawH2Client::new(10).await;
    client.send_headers("GET", "/large", &[LOCAL_AUTHORITY]).await;
    let slow = client.send_headers("GET", "/large", &[LOCAL_AUTHORITY]).await;
    sleep(SECOND).await;
    client.shutdown_token.cancel();
    for _ in 0..8 {
        sleep(3 * SECOND).await;
        client.open_window(slow, 256 << 10).await;
    }
    assert_eq!(client.read_outcome(slow).await.unwrap().len(), 2 << 20);
    timeout(SHUTDOWN_STALL_TIMEOUT + SECOND, client.server_task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_a_silent_client_that_has_its_response() {
    for method in ["GET", "PUT"] {
        let mut client = RawH2Client::new(10).await;
        let stream = client.send_headers(method, "/headers", &[LOCAL_AUTHORITY]).await;
        client.read_outcome(stream).await.unwrap();
        client.shutdown_token.cancel();
        timeout(4 * SECOND, client.server_task).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_has_served_a_request_gets_the_idle_timeout() {
    let mut client = RawH2Client::new(10).await;
    for _ in 0..2 {
        assert!(client.get(LIVENESS_PATH, &[LOCAL_AUTHORITY]).await.is_ok());
        sleep(IDLE_TIMEOUT - SECOND).await;
    }
    timeout(4 * SECOND, client.server_task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stream_takes_the_slot_of_an_idle_connection_but_not_of_a_busy_one() {
    let slots = ConnectionSlots::new(3, 0);
    let mut busy = RawH2Client::with_slots(&slots).await;
    let mut idle = RawH2Client::with_slots(&slots).await;
    let mut client = RawH2Client::with_slots(&slots).await;
    busy.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    sleep(2 * SECOND).await;
    client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "AccessDenied");
    assert!(idle.server_task.is_finished());
    assert_eq!(idle.read_outcome(0).await, Err(Reason::NO_ERROR));
    client.send_headers("GET", "/never", &[LOCAL_AUTHORITY]).await;
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "SlowDown");
}

#[tokio::test(start_paused = true)]
async fn a_crowded_server_admits_more_uploads_with_smaller_windows() {
    let slots = ConnectionSlots::new(16, 0);
    let _crowd: Vec<_> = (0..4).map(|_| slots.try_acquire([127, 0, 0, 1].into())).collect();
    let mut client = RawH2Client::with_slots(&slots).await;
    for _ in 0..11 {
        client.send_headers("PUT", "/never", &[LOCAL_AUTHORITY]).await;
    }
    assert_code(client.get("/b/k", &[LOCAL_AUTHORITY]).await, "AccessDenied");
    client.fill_window(1).await;
    assert_eq!(client.read_outcome(1).await, Err(Reason::FLOW_CONTROL_ERROR));
}
