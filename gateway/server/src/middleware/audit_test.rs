//! Tests of the audit records written for requests, and of per-key rate limiting.

use std::time::Duration;

use cairn_gateway_core::audit::{AuditDestinations, AuditLog};
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{RequestToSign, SigningCredentials, presigned_query};
use cairn_storage_api::meta::record::BucketSetting;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Method};
use http_body_util::Full;
use serde_json::Value;
use tempfile::TempDir;

use super::tests::{ServiceFixture, setup_with};
use super::*;

struct AuditFixture {
    setup: ServiceFixture,
    dir: TempDir,
}

impl AuditFixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let destinations = AuditDestinations {
            file: Some(dir.path().join("log")),
            max_file_len: 1 << 30,
            ..AuditDestinations::default()
        };
        let setup = setup_with(GatewaySettings {
            audit: AuditLog::start(&destinations).unwrap(),
            ..GatewaySettings::default()
        });
        Self { setup, dir }
    }

    /// Flushes the log and returns it both as text and as parsed lines.
    async fn read_log(self) -> (String, Vec<Value>) {
        let audit = self.setup.service.state.gateway.settings().audit.clone();
        audit.shut_down(Duration::from_secs(10)).await;
        let text = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        (text, lines)
    }
}

/// Returns the named fields of a line, with empty strings for missing ones.
fn line_fields<'a, const N: usize>(line: &'a Value, names: [&str; N]) -> [&'a str; N] {
    names.map(|name| line[name].as_str().unwrap_or_default())
}

#[tokio::test]
async fn a_line_records_the_caller_the_operation_and_the_deciding_rule() {
    let fixture = AuditFixture::new();
    let setup = &fixture.setup;
    let bucket = setup.fake.0.lock().directory["annas"].id;
    let policy = r#"{"Statement": [{"Sid": "Ben reads", "Effect": "Allow", "Principal":
        {"AWS": "arn:aws:iam::000000000000:user/ben"}, "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::annas"}]}"#;
    setup.signed_request("anna", "GET", "/annas?location", "").await;
    setup.signed_request("ben", "GET", "/annas", "").await;
    setup.fake.0.lock().set_bucket_setting(bucket, BucketSetting::Policy, Some(policy));
    setup.signed_request("ben", "GET", "/annas", "").await;
    setup.signed_request("", "DELETE", "/annas/a%20key?versionId=null", "").await;
    setup.signed_request("root", "GET", "/_cairn/admin/v1/users", "").await;
    setup.signed_request("", "GET", "/_cairn/health/live", "").await;
    setup.signed_request("nobody", "GET", "/annas/key", "").await;
    let (_, lines) = fixture.read_log().await;
    let recorded: Vec<_> = lines
        .iter()
        .map(|line| (line_fields(line, ["user", "operation", "key", "error", "because"]), line["allowed"].as_bool()))
        .collect();
    let allows = "statement 1 (\"Ben reads\") of the bucket's policy allows it";
    assert_eq!(
        recorded,
        [
            (["anna", "GetBucketLocation", "", "", "the caller owns the bucket"], Some(true)),
            (["ben", "ListObjects", "", "AccessDenied", "nothing allows it"], Some(false)),
            (["ben", "ListObjects", "", "", allows], Some(true)),
            (["", "DeleteObject", "a key", "AccessDenied", "nothing allows it"], Some(false)),
            (["root", "Admin", "admin/v1/users", "", "the caller is root"], Some(true)),
            (["", "GetObject", "key", "InvalidAccessKeyId", ""], None),
        ]
    );
    assert_eq!(
        line_fields(&lines[1], ["arn", "access_key", "action", "bucket", "method"]),
        ["arn:aws:iam::000000000000:user/ben", "KEYben", "s3:ListBucket", "annas", "GET"]
    );
    assert_eq!((lines[1]["status"].as_u64(), lines[3]["version"].as_str()), (Some(403), Some("null")));
    assert!(lines[1]["sent"].as_u64() > Some(100) && lines[1]["cut_off"].is_null(), "{}", lines[1]);
    assert!(lines[5]["access_key"].is_null(), "an unknown key must not be logged: it could be a secret");
}

#[tokio::test]
async fn the_signature_of_a_presigned_url_is_not_logged() {
    let fixture = AuditFixture::new();
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost:9000"));
    let credentials = SigningCredentials { access_key: "KEYanna", secret_key: "secret of anna" };
    let unsigned = RequestToSign { method: &Method::GET, raw_path: "/annas", raw_query: "", headers: &headers };
    let query = presigned_query(&unsigned, credentials, &SignatureRules::for_s3("us-east-1"), now_ms(), 60);
    let mut request = http::Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = format!("/annas?{query}").parse().unwrap();
    *request.headers_mut() = headers;
    assert_eq!(fixture.setup.send(request).await.status, StatusCode::OK);
    let (text, lines) = fixture.read_log().await;
    assert_eq!(line_fields(&lines[0], ["user", "operation"]), ["anna", "ListObjects"]);
    let signature = query.split_once("X-Amz-Signature=").unwrap().1;
    assert!(!text.contains(&signature[..16]) && !text.contains("Amz") && !text.contains("secret"), "{text}");
}

#[tokio::test]
async fn a_failed_login_logs_the_access_key_only_if_it_exists() {
    let fixture = AuditFixture::new();
    let origin = [("origin", "http://localhost:9000")];
    for tried in ["KEYanna", "secret-of-anna"] {
        let form = format!("access_key={tried}&secret_key=guess");
        let response = fixture.setup.signed_request_with("", "POST", "/_cairn/console/login", &form, &origin).await;
        assert_eq!(response.status, StatusCode::FORBIDDEN);
    }
    let (text, lines) = fixture.read_log().await;
    let recorded: Vec<_> = lines.iter().map(|line| line_fields(line, ["operation", "access_key", "error"])).collect();
    assert_eq!(recorded, [["ConsoleLogin", "KEYanna", "AccessDenied"], ["ConsoleLogin", "", "AccessDenied"]]);
    assert!(!text.contains("secret") && !text.contains("guess"), "{text}");
}

#[tokio::test]
async fn a_request_is_logged_even_if_the_client_disconnects() {
    let fixture = AuditFixture::new();
    fixture.setup.signed_request("anna", "GET", "/annas?location", "").await;
    fixture.setup.fake.0.lock().query_latency = Duration::from_secs(60);
    let request = fixture.setup.signed_request("anna", "GET", "/annas", "");
    assert!(tokio::time::timeout(Duration::from_millis(200), request).await.is_err());
    let (_, lines) = fixture.read_log().await;
    assert_eq!(line_fields(&lines[1], ["user", "operation", "bucket"]), ["anna", "ListObjects", "annas"]);
    assert!(lines[1]["status"].is_null(), "{}", lines[1]);
}

#[tokio::test]
async fn a_key_over_its_rate_limit_gets_retry_after_and_other_keys_are_unaffected() {
    let setup = setup_with(GatewaySettings { requests_per_key: 2, ..GatewaySettings::default() });
    let mut last = None;
    for _ in 0..5 {
        last = Some(setup.signed_request("anna", "GET", "/annas", "").await);
    }
    let last = last.unwrap();
    assert_eq!(last.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(last.body.contains("<Code>SlowDown</Code>"), "{}", last.body);
    assert_eq!(last.headers["retry-after"], "1");
    assert_eq!(setup.signed_request("ben", "GET", "/", "").await.status, StatusCode::OK);
    assert_eq!(setup.signed_request("root", "GET", "/_cairn/admin/v1/users", "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_wrong_signature_does_not_consume_the_keys_rate_limit() {
    let setup = setup_with(GatewaySettings { requests_per_key: 2, ..GatewaySettings::default() });
    let forged = [("authorization", "AWS KEYanna:AAAAAAAAAAAAAAAAAAAAAAAAAAA="), ("date", "")];
    for _ in 0..20 {
        let date = cairn_gateway_protocol::xml::format_http_date(now_ms());
        let headers_sent = [forged[0], (forged[1].0, date.to_str().unwrap())];
        assert_eq!(
            setup.signed_request_with("", "GET", "/annas", "", &headers_sent).await.status,
            StatusCode::FORBIDDEN
        );
    }
    assert_eq!(setup.signed_request("anna", "GET", "/annas", "").await.status, StatusCode::OK);
}
