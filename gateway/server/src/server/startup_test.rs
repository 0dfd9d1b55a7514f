use cairn_gateway_testing::FakeCluster;
use http_body_util::BodyExt;
use tokio::time::sleep;

use super::*;
use crate::options::{ConnectionOptions, ServerLimits};

const REASON: &str = "It waits for a test.";

fn starting_handler() -> PortHandler {
    let mut options = StartupOptions::new(ServerLimits::default(), ConnectionOptions::new(Duration::MAX));
    options.website_domains = vec!["web.test".to_owned()];
    PortHandler { startup: StartupHandle::new(PortRole::Both, None, options), is_console: false }
}

/// Sends a request such as `GET host/path`, and returns the response's status, headers and body as text.
async fn send(handler: &PortHandler, request: &str, level: ServiceLevel) -> String {
    let (method, url) = request.split_once(' ').unwrap();
    let (host, path) = url.split_at(url.find('/').unwrap());
    let request = Request::builder().method(method).uri(path).header(header::HOST, host).body(Body::empty()).unwrap();
    let (head, body) = handler.serve(request, level).await.response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    format!("{} {:?} {}", head.status.as_u16(), head.headers, String::from_utf8_lossy(&body))
}

#[tokio::test(start_paused = true)]
async fn health_checks_and_refused_connections_are_not_held() {
    let handler = starting_handler();
    let started = Instant::now();
    for (request, level, status) in [
        ("GET s3.test/_cairn/health/live", ServiceLevel::Full, "200"),
        ("HEAD s3.test/minio/health/live", ServiceLevel::HealthOnly, "200"),
        ("GET s3.test/_cairn/health/ready", ServiceLevel::Full, "503"),
        ("GET s3.test/minio/health/cluster", ServiceLevel::Full, "503"),
        ("GET s3.test/bucket", ServiceLevel::HealthOnly, "503"),
        ("GET s3.test/_cairn/health/live", ServiceLevel::NotSecure, "400"),
    ] {
        let response = send(&handler, request, level).await;
        assert!(response.starts_with(status), "{request}: {response}");
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_process_gives_its_reason_in_the_format_of_each_api() {
    let handler = starting_handler();
    let started = Instant::now();
    for (request, expected) in [
        ("PUT s3.test/bucket/key", "<Error><Code>ServiceUnavailable</Code>"),
        ("GET s3.test/_cairn/admin/v1/status", "application/json"),
        ("POST s3.test/?Action=AssumeRole", "<ErrorResponse"),
        ("GET bucket.web.test/_cairn/health/live", "<h1>503 Service Unavailable</h1>"),
    ] {
        handler.startup.report_blocked_and_shorten_hold(REASON);
        let response = send(&handler, request, ServiceLevel::Full).await;
        assert!(response.starts_with("503"), "{response}");
        assert!([expected, REASON, "retry-after"].iter().all(|part| response.contains(part)), "{response}");
    }
    assert_eq!(started.elapsed(), BLOCKED_HOLD_TIME);
}

#[tokio::test(start_paused = true)]
async fn a_held_request_is_served_as_soon_as_the_gateway_runs() {
    let handler = starting_handler();
    let started = Instant::now();
    let start = async {
        handler.startup.report_blocked_and_shorten_hold(REASON);
        sleep(BLOCKED_HOLD_TIME / 2).await;
        handler.startup.report_startup_work("It works.");
        sleep(MAX_HOLD_TIME / 2).await;
        handler.startup.start_serving(FakeCluster::default().gateway(), ServerHooks::default());
    };
    let (response, ()) = tokio::join!(send(&handler, "GET s3.test/", ServiceLevel::Full), start);
    assert!(response.starts_with("403") && started.elapsed() < MAX_HOLD_TIME, "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_holds_requests_only_for_a_limited_time() {
    let handler = starting_handler();
    let started = Instant::now();
    for _ in 0..2 {
        assert!(send(&handler, "GET s3.test/", ServiceLevel::Full).await.starts_with("503"));
        assert_eq!(started.elapsed(), MAX_HOLD_TIME);
    }
}
