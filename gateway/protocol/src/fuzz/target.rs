//! Fuzz target for request targets and hosts: a signature identifies one resource, however that is encoded.

use http::{HeaderValue, header};

use crate::auth::fuzz_head::{FuzzHead, decode_parameters, percent_decode, split_at_nul};
use crate::auth::sign::uri_encode;
use crate::operation::{MAX_KEY_LEN, RequestTarget};
use crate::params::RequestParams;
use crate::{host, router};

pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "GET /\nhost: localhost:9000",
        "GET /bucket?list-type=2&prefix=a%2Fb+c&delimiter=/\nhost: 127.0.0.1:9000",
        "PUT /bucket/a//b/../c%20d%C3%A9?partNumber=1&uploadId=abc\nhost: localhost\nx-amz-copy-source: /b/k",
        "DELETE /a%2Fb%252F?versionId=null\nhost: bucket.localhost:9000",
        "POST /?delete\nhost: a.b.s3.example.org",
        "GET http://bucket.localhost/k?acl\nhost: bucket.localhost",
        "GET http://bucket.localhost/k HTTP/1.0",
        "HEAD /_cairn/health/live\nhost: [::1]:9000",
        "OPTIONS *\nhost: localhost",
    ];
    seeds.map(|seed| seed.as_bytes().to_vec()).to_vec()
}

fn parse_target(host: &str, path: &str, query: Option<&str>) -> Option<RequestTarget> {
    let domains = ["localhost", "s3.example.org", "example.org"].map(str::to_owned);
    RequestTarget::parse(host, path, query, &domains).ok()
}

/// Checks that a request has one host, that its target is exactly the decoded path and query, that re-encoding it in
/// canonical form gives the same target, and that routing does not depend on parameter order.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn request_target(data: &[u8]) -> bool {
    let Some(head) = FuzzHead::parse(split_at_nul(data).0) else { return false };
    let mut parts = head.to_parts();
    let Ok(host) = host::resolve_and_set_host_header(&mut parts) else { return false };
    assert!(head.http_1_0 || !host.is_empty());
    let hosts: Vec<_> = parts.headers.get_all(header::HOST).iter().map(HeaderValue::as_bytes).collect();
    assert_eq!(hosts, if host.is_empty() { vec![] } else { vec![host.as_bytes()] });

    let Some(target) = parse_target(&host, head.path(), parts.uri.query()) else { return false };
    let RequestTarget { bucket, key, query, virtual_host } = &target;
    assert!(key.len() <= MAX_KEY_LEN);
    let path = percent_decode(head.path());
    let expected_path = if *virtual_host { format!("/{key}") } else { format!("/{bucket}/{key}") };
    // The slash after a bucket is optional, as is the slash of an empty path.
    let without_slash = expected_path.strip_suffix('/').filter(|_| key.is_empty());
    let spellings =
        [Some(expected_path.as_str()), without_slash, Some("").filter(|_| bucket.is_empty() && key.is_empty())];
    assert!(
        spellings.into_iter().flatten().any(|expected_path| expected_path.as_bytes() == path),
        "{expected_path:?} of {path:?}"
    );
    let query_pairs: Vec<_> = query.0.iter().map(|(n, v)| (n.clone().into_bytes(), v.clone().into_bytes())).collect();
    assert_eq!(query_pairs, decode_parameters(head.query()));

    let escaped: Vec<String> = key.split('/').map(uri_encode).collect();
    let escaped_query: Vec<String> =
        query.0.iter().map(|(name, value)| format!("{}={}", uri_encode(name), uri_encode(value))).collect();
    let escaped = escaped.join("/");
    let escaped_query = escaped_query.join("&");
    let path_style = format!("/{}/{escaped}", uri_encode(bucket));
    let reencoded =
        if *virtual_host { (host.as_str(), format!("/{escaped}")) } else { (host.as_str(), path_style.clone()) };
    let path_style = if bucket.is_empty() { reencoded.clone() } else { ("localhost", path_style) };
    for (host, path) in [reencoded, path_style] {
        let path = if bucket.is_empty() { "/" } else { &path };
        let reencoded = parse_target(host, path, Some(&escaped_query)).expect("a re-encoded target must parse");
        assert_eq!((&reencoded.bucket, &reencoded.key, &reencoded.query.0), (bucket, key, &query.0));
    }

    let reversed = RequestTarget { query: RequestParams(query.0.iter().rev().cloned().collect()), ..target.clone() };
    let route = |target| router::find_operation(&head.method, target, &parts.headers).ok().map(|row| row.operation);
    assert_eq!(route(&target), route(&reversed));
    true
}
