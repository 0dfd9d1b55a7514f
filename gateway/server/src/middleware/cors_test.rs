use bytes::Bytes;
use cairn_gateway_testing::FakeCluster;
use cairn_storage_api::meta::record::BucketSetting;
use http::StatusCode;
use http_body_util::{BodyExt, Full};

use super::{GatewayService, ServerHooks};

const RULES: &str = r#"[{"id": null, "origins": ["http://*.example"], "methods": ["GET", "PUT"], "headers": ["x-*"],
    "exposed": ["ETag"], "max_age_seconds": 60}]"#;

/// Sends a request and returns the status, the allowed origin and the body.
async fn send_request(
    service: &GatewayService,
    method: &str,
    uri: &str,
    headers: &[(&str, &str)],
) -> (StatusCode, String, String) {
    let mut request = http::Request::builder().method(method).uri(uri).header("host", "localhost");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = service.handle(request.body(Full::new(Bytes::new())).unwrap()).await.response;
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let origin = head.headers.get("access-control-allow-origin").map_or("", |value| value.to_str().unwrap());
    (head.status, origin.to_owned(), String::from_utf8(body.to_vec()).unwrap())
}

fn setup() -> (FakeCluster, GatewayService) {
    let fake = FakeCluster::default();
    let anna = fake.add_user("anna", false);
    let with_rules = fake.add_bucket("with", anna.id);
    fake.add_bucket("without", anna.id);
    fake.0.lock().set_bucket_setting(with_rules, BucketSetting::Cors, Some(RULES));
    let hooks = ServerHooks::default();
    let service = GatewayService::new(fake.gateway(), hooks);
    (fake, service)
}

#[tokio::test]
async fn preflight_requests_need_no_signature() {
    let (_fake, service) = setup();
    let origin = ("origin", "http://a.example");
    let method = ("access-control-request-method", "PUT");
    for uri in ["/with/k", "/with_at_snapshot/k"] {
        let (status, allowed, body) = send_request(&service, "OPTIONS", uri, &[origin, method]).await;
        assert_eq!((status, allowed.as_str(), body.as_str()), (StatusCode::OK, origin.1, ""), "{uri}");
    }
    for (uri, headers, status, code) in [
        ("/with/k", &[method][..], StatusCode::BAD_REQUEST, "BadRequest"),
        ("/with/k", &[origin], StatusCode::BAD_REQUEST, "BadRequest"),
        ("/with/k", &[("origin", "http://b"), method], StatusCode::FORBIDDEN, "AccessForbidden"),
        (
            "/with",
            &[origin, method, ("access-control-request-headers", "range")],
            StatusCode::FORBIDDEN,
            "AccessForbidden",
        ),
        ("/without/k", &[origin, method], StatusCode::FORBIDDEN, "AccessForbidden"),
        ("/nowhere/k", &[origin, method], StatusCode::NOT_FOUND, "NoSuchBucket"),
    ] {
        let (actual, allowed, body) = send_request(&service, "OPTIONS", uri, headers).await;
        assert_eq!((actual, allowed.as_str()), (status, ""), "{uri} {headers:?}");
        assert!(body.contains(&format!("<Code>{code}</Code>")), "{body}");
    }
}

#[tokio::test]
async fn error_responses_get_cors_headers_if_the_bucket_allows_it() {
    let (_fake, service) = setup();
    let origin = ("origin", "http://a.example");
    for (uri, headers, allowed) in [
        ("/with/k", &[origin][..], origin.1),
        ("/with/k", &[origin, ("authorization", "AWS KEYanna:x")], origin.1),
        ("/with/k", &[("origin", "http://b")], ""),
        ("/with/k", &[], ""),
        ("/without/k", &[origin], ""),
    ] {
        let (status, actual, _) = send_request(&service, "GET", uri, headers).await;
        assert_eq!((status, actual.as_str()), (StatusCode::FORBIDDEN, allowed), "{uri} {headers:?}");
    }
    assert_eq!(send_request(&service, "DELETE", "/with/k", &[origin]).await.1, "", "no rule allows DELETE");
}

#[tokio::test]
async fn preflights_for_nonexistent_buckets_cause_few_lookups() {
    let (fake, service) = setup();
    for number in 0..1_000 {
        let headers = [("origin", "http://a"), ("access-control-request-method", "GET")];
        send_request(&service, "OPTIONS", &format!("/made-up-{number}"), &headers).await;
    }
    assert!(fake.0.lock().root_queries < 500, "{}", fake.0.lock().root_queries);
}
