use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_gateway_testing::{InMemoryCluster, pseudorandom_bytes};
use cairn_storage_base::types::now_ms;
use hmac::{Hmac, KeyInit, Mac};
use http::HeaderMap;
use http_body_util::BodyExt;
use http_body_util::Full;

use super::*;
use super::{GatewayService, ServerHooks};

/// The response to a form posted to the bucket `bucket`.
struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

async fn post_form(cluster: &InMemoryCluster, fields: &[(&str, &str)], file: &[u8]) -> TestResponse {
    let mut body = Vec::new();
    for (name, value) in fields {
        body.extend(format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n").into_bytes());
    }
    body.extend(b"--xx\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.txt\"\r\n\r\n");
    body.extend(file);
    body.extend(b"\r\n--xx--\r\n");
    let hooks = ServerHooks::default();
    let request = http::Request::post("/bucket")
        .header("host", "localhost:9000")
        .header("content-type", "multipart/form-data; boundary=xx")
        .header("content-length", body.len())
        .body(Full::new(Bytes::from(body)))
        .unwrap();
    let (head, body) = GatewayService::new(cluster.gateway.clone(), hooks).handle(request).await.response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    TestResponse { status: head.status, headers: head.headers, body: String::from_utf8(body.to_vec()).unwrap() }
}

/// Posts a form whose policy is signed with Signature Version 2 and expires tomorrow.
async fn post_signed_form(
    cluster: &InMemoryCluster,
    conditions: &str,
    fields: &[(&str, &str)],
    file: &[u8],
) -> TestResponse {
    let tomorrow = cairn_gateway_protocol::xml::format_iso_8601(now_ms() + 86_400_000);
    let policy = format!(r#"{{"expiration": "{tomorrow}", "conditions": [{{"bucket": "bucket"}}, {conditions}]}}"#);
    let policy = BASE64.encode(policy);
    let mut mac = Hmac::<sha1::Sha1>::new_from_slice(b"SK").unwrap();
    mac.update(policy.as_bytes());
    let signature = BASE64.encode(mac.finalize().into_bytes());
    let signed = [("AWSAccessKeyId", "AK"), ("policy", policy.as_str()), ("signature", signature.as_str())];
    post_form(cluster, &[&signed[..], fields].concat(), file).await
}

const ANY_KEY_CONDITION: &str = r#"["starts-with", "$key", ""]"#;

#[tokio::test]
async fn a_signed_form_puts_its_file_whatever_its_size() {
    let cluster = InMemoryCluster::new().await;
    for len in [0, 1, 16 << 10, (16 << 10) + 1, 9 << 20] {
        let file = pseudorandom_bytes(len, 1);
        let response = post_signed_form(&cluster, ANY_KEY_CONDITION, &[("key", "x/${filename}")], &file).await;
        assert_eq!((response.status, response.body.as_str()), (StatusCode::NO_CONTENT, ""), "{len}");
        assert_eq!(response.headers["location"], "http://localhost:9000/bucket/x/a.txt");
        let fetched = cluster.send("GET", "/bucket/x/a.txt", &[], "").await.unwrap();
        assert_eq!(
            (&fetched.body, fetched.header("etag")),
            (&file, response.headers["etag"].to_str().unwrap()),
            "{len}"
        );
    }
}

#[tokio::test]
async fn a_form_chooses_its_success_response() {
    let cluster = InMemoryCluster::new().await;
    let conditions = format!(
        r#"{ANY_KEY_CONDITION}, ["starts-with", "$success_action_status", ""], ["starts-with", "$success_action_redirect", ""]"#
    );
    let post_with =
        async |name, value| post_signed_form(&cluster, &conditions, &[("key", "a&b"), (name, value)], b"bar").await;
    let created = post_with("success_action_status", "201").await;
    assert_eq!(created.status, StatusCode::CREATED);
    assert!(created.body.contains("<Key>a&amp;b</Key>") && !created.body.contains("xmlns"), "{}", created.body);
    assert_eq!(post_with("success_action_status", "200").await.status, StatusCode::OK);
    assert_eq!(post_with("success_action_status", "404").await.status, StatusCode::NO_CONTENT);
    let page = post_with("success_action_redirect", "http://a.example/done?x=1").await;
    assert_eq!(page.status, StatusCode::SEE_OTHER);
    let location = "http://a.example/done?x=1&bucket=bucket&key=a%26b&etag=%2237b51d194a7513e45b56f6524f2d51f2%22";
    assert_eq!(page.headers["location"], location);
    assert_eq!(post_with("success_action_redirect", "javascript:x").await.status, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn a_rejected_form_changes_nothing() {
    let cluster = InMemoryCluster::new().await;
    let range = format!(r#"{ANY_KEY_CONDITION}, ["content-length-range", 2, 4]"#);
    let long = pseudorandom_bytes(100_000, 1);
    let fields = &[("key", "k")][..];
    for (response, code) in [
        (post_form(&cluster, fields, b"bar").await, "AccessDenied"),
        (post_form(&cluster, &[("key", "k"), ("policy", "e30=")], b"bar").await, "InvalidArgument"),
        (post_signed_form(&cluster, &range, fields, b"x").await, "EntityTooSmall"),
        (post_signed_form(&cluster, &range, fields, b"xxxxx").await, "EntityTooLarge"),
        (post_signed_form(&cluster, &range, fields, &long).await, "EntityTooLarge"),
        (
            post_signed_form(&cluster, ANY_KEY_CONDITION, &[("key", "k"), ("acl", "private")], b"bar").await,
            "AccessDenied",
        ),
        (
            post_signed_form(
                &cluster,
                ANY_KEY_CONDITION,
                &[("key", "k"), ("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")],
                b"bar",
            )
            .await,
            "BadDigest",
        ),
        (
            post_signed_form(&cluster, ANY_KEY_CONDITION, &[("key", "k"), ("signature", "x")], b"bar").await,
            "InvalidArgument",
        ),
        (post_signed_form(&cluster, ANY_KEY_CONDITION, &[], b"bar").await, "InvalidArgument"),
    ] {
        assert!(response.body.contains(&format!("<Code>{code}</Code>")), "{code}: {}", response.body);
    }
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/k", &[], "").await, "NoSuchKey");
    assert_eq!(post_signed_form(&cluster, &range, fields, b"xxxx").await.status, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn metadata_and_tags_from_a_form_are_stored() {
    let cluster = InMemoryCluster::new().await;
    let conditions = format!(
        r#"{ANY_KEY_CONDITION}, {{"x-amz-meta-a": "b"}}, ["starts-with", "$Content-Type", "text/"], ["starts-with", "$tagging", ""]"#
    );
    let tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>c</Value></Tag></TagSet></Tagging>";
    let fields = [("key", "k"), ("x-amz-meta-a", "b"), ("Content-Type", "text/x"), ("tagging", tags)];
    assert_eq!(post_signed_form(&cluster, &conditions, &fields, b"bar").await.status, StatusCode::NO_CONTENT);
    let fetched = cluster.send("GET", "/bucket/k", &[], "").await.unwrap();
    assert_eq!((fetched.header("content-type"), fetched.header("x-amz-meta-a")), ("text/x", "b"));
    assert_eq!(fetched.header("x-amz-tagging-count"), "1");
}
