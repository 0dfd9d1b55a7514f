//! Tests of the object operations against the real state machine.

use bytes::Bytes;
use cairn_gateway_testing::{InMemoryCluster, TestResponse, pseudorandom_bytes, root_test_pass};
use http::StatusCode;
use md5::{Digest, Md5};

const LARGE_OBJECT_LEN: usize = (20 << 20) + 12_345;

fn quoted_md5(bytes: &[u8]) -> String {
    format!("\"{}\"", hex::encode(Md5::digest(bytes)))
}

async fn put(
    cluster: &InMemoryCluster,
    target: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> TestResponse {
    cluster.send("PUT", target, headers, body).await.unwrap()
}

async fn get(cluster: &InMemoryCluster, target: &str, headers: &[(&str, &str)]) -> TestResponse {
    cluster.send("GET", target, headers, "").await.unwrap()
}

#[tokio::test]
async fn objects_of_every_size_round_trip() {
    let cluster = InMemoryCluster::new().await;
    for (key, len) in [("empty", 0), ("one", 1), ("inline", 16 << 10), ("chunk", 100_000), ("chunks", LARGE_OBJECT_LEN)]
    {
        let target = format!("/bucket/{key}");
        let body = pseudorandom_bytes(len, 1);
        let headers = [("content-type", "audio/ogg"), ("x-amz-meta-a", "b")];
        let response = put(&cluster, &target, &headers, body.clone()).await;
        assert_eq!(response.header("etag"), quoted_md5(&body), "{key}");
        assert_eq!(response.header("x-amz-checksum-type"), "FULL_OBJECT");
        let response = get(&cluster, &target, &[]).await;
        assert_eq!((response.status, &response.body), (StatusCode::OK, &body), "{key}");
        let head = cluster.send("HEAD", &target, &[], "").await.unwrap();
        assert_eq!(head.headers, response.headers, "{key}");
        assert_eq!(head.header("content-length"), len.to_string());
        assert_eq!((head.header("content-type"), head.header("x-amz-meta-a")), ("audio/ogg", "b"));
        assert!(head.body.is_empty());
    }
}

#[tokio::test]
async fn range_requests_return_the_requested_bytes() {
    let cluster = InMemoryCluster::new().await;
    for (key, len) in [("small", 1_000), ("big", LARGE_OBJECT_LEN)] {
        let target = format!("/bucket/{key}");
        let body = pseudorandom_bytes(len, 2);
        put(&cluster, &target, &[], body.clone()).await;
        let middle = len / 2;
        for (range, bytes) in [
            ("bytes=0-0".to_owned(), 0..1),
            (format!("bytes=3-{middle}"), 3..middle + 1),
            (format!("bytes={middle}-"), middle..len),
            ("bytes=-10".to_owned(), len - 10..len),
            (format!("bytes=-{}", len * 2), 0..len),
            (format!("bytes=5-{}", len * 2), 5..len),
        ] {
            let response = get(&cluster, &target, &[("range", &range)]).await;
            assert_eq!(response.status, StatusCode::PARTIAL_CONTENT, "{range}");
            assert_eq!(response.body, body.slice(bytes.clone()), "{range}");
            let content_range = format!("bytes {}-{}/{len}", bytes.start, bytes.end - 1);
            assert_eq!(response.header("content-range"), content_range);
            let head = cluster.send("HEAD", &target, &[("range", &range)], "").await.unwrap();
            assert_eq!((head.status, head.headers), (response.status, response.headers));
        }
        for range in [format!("bytes={len}-"), "bytes=-0".to_owned()] {
            assert_eq!(cluster.send_expecting_error("GET", &target, &[("range", &range)], "").await, "InvalidRange");
            assert_eq!(cluster.send_expecting_error("HEAD", &target, &[("range", &range)], "").await, "InvalidRange");
        }
        let whole = get(&cluster, &target, &[("range", "bytes=0-4"), ("if-range", "\"other\"")]).await;
        assert_eq!((whole.status, whole.body), (StatusCode::OK, body));
    }
    put(&cluster, "/bucket/empty", &[], "").await;
    assert_eq!(
        cluster.send_expecting_error("GET", "/bucket/empty", &[("range", "bytes=0-1")], "").await,
        "InvalidRange"
    );
}

/// Also checks that a missing part is `InvalidPartNumber`.
#[tokio::test]
async fn a_single_part_object_is_its_own_part_one() {
    let cluster = InMemoryCluster::new().await;
    for len in [0, 10, LARGE_OBJECT_LEN] {
        let body = pseudorandom_bytes(len, 3);
        put(&cluster, "/bucket/key", &[], body.clone()).await;
        let response = get(&cluster, "/bucket/key?partNumber=1", &[]).await;
        assert_eq!(response.body, body);
        let head = cluster.send("HEAD", "/bucket/key?partNumber=1", &[], "").await.unwrap();
        assert_eq!((head.status, head.headers), (response.status, response.headers));
        assert_eq!(cluster.send_expecting_error("GET", "/bucket/key?partNumber=2", &[], "").await, "InvalidPartNumber");
        assert_eq!(
            cluster.send_expecting_error("HEAD", "/bucket/key?partNumber=2", &[], "").await,
            "InvalidPartNumber"
        );
        let error = cluster.send("GET", "/bucket/key?partNumber=2", &[], "").await.unwrap_err();
        assert_eq!(
            (error.code.status(), error.message()),
            (StatusCode::RANGE_NOT_SATISFIABLE, "The requested partnumber is not satisfiable")
        );
        assert_eq!(error.details, [("PartNumberRequested", "2".to_owned()), ("ActualPartCount", "1".to_owned())]);
    }
}

#[tokio::test]
async fn writes_honor_preconditions() {
    let cluster = InMemoryCluster::new().await;
    let target = "/bucket/key";
    assert_eq!(cluster.send_expecting_error("PUT", target, &[("if-match", "*")], "1").await, "NoSuchKey");
    assert_eq!(cluster.send_expecting_error("PUT", target, &[("if-match", "badetag")], "1").await, "NoSuchKey");
    put(&cluster, target, &[("if-none-match", "*")], "1").await;
    assert_eq!(cluster.send_expecting_error("PUT", target, &[("if-none-match", "*")], "2").await, "PreconditionFailed");
    assert_eq!(
        cluster.send_expecting_error("PUT", target, &[("if-match", "badetag")], "2").await,
        "PreconditionFailed"
    );
    put(&cluster, target, &[("if-match", &quoted_md5(b"1"))], "2").await;
    assert_eq!(get(&cluster, target, &[]).await.body, "2");
    assert_eq!(
        cluster.send_expecting_error("GET", target, &[("if-none-match", &quoted_md5(b"2"))], "").await,
        "NotModified"
    );
    assert_eq!(
        cluster.send_expecting_error("GET", target, &[("if-match", &quoted_md5(b"1"))], "").await,
        "PreconditionFailed"
    );
    assert_eq!(
        cluster.send_expecting_error("DELETE", target, &[("if-match", &quoted_md5(b"1"))], "").await,
        "PreconditionFailed"
    );
    assert_eq!(
        cluster.send_expecting_error("DELETE", target, &[("x-amz-if-match-size", "7")], "").await,
        "PreconditionFailed"
    );
    let modified = get(&cluster, target, &[]).await.header("last-modified").to_owned();
    let old = ("x-amz-if-match-last-modified-time", "Thu, 01 Jan 2015 00:00:00 GMT");
    assert_eq!(cluster.send_expecting_error("DELETE", target, &[old], "").await, "PreconditionFailed");
    let conditions = [
        ("if-match", &*quoted_md5(b"2")),
        ("x-amz-if-match-size", "1"),
        ("x-amz-if-match-last-modified-time", &modified),
    ];
    let response = cluster.send("DELETE", target, &conditions, "").await.unwrap();
    assert_eq!(response.status, StatusCode::NO_CONTENT);
    assert_eq!(cluster.send_expecting_error("GET", target, &[], "").await, "NoSuchKey");
    assert_eq!(cluster.send_expecting_error("DELETE", target, &[("if-match", "*")], "").await, "NoSuchKey");
    for nothing in [&[][..], &[("x-amz-if-match-size", "7")], &[old]] {
        assert_eq!(cluster.send("DELETE", target, nothing, "").await.unwrap().status, StatusCode::NO_CONTENT);
    }
}

#[tokio::test]
async fn a_checksum_mismatch_changes_nothing() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/key", &[("x-amz-checksum-crc32", "tDuJkw==")], "old?").await;
    for headers in [
        ("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg=="),
        ("x-amz-checksum-crc32", "AAAAAA=="),
        ("x-amz-checksum-sha1", "2jmj7l5rSw0yVb/vlWAYkK/YBwk="),
    ] {
        assert_eq!(
            cluster.send_expecting_error("PUT", "/bucket/key", &[headers], "new").await,
            "BadDigest",
            "{headers:?}"
        );
    }
    assert_eq!(
        cluster.send_expecting_error("PUT", "/bucket/key", &[("content-md5", "x")], "new").await,
        "InvalidDigest"
    );
    let response = get(&cluster, "/bucket/key", &[("x-amz-checksum-mode", "ENABLED")]).await;
    assert_eq!((&response.body[..], response.header("x-amz-checksum-crc32")), (&b"old?"[..], "tDuJkw=="));
}

#[tokio::test]
async fn a_copy_has_the_source_bytes_and_follows_the_metadata_directive() {
    let cluster = InMemoryCluster::new().await;
    for len in [0, 1_000, LARGE_OBJECT_LEN] {
        let body = pseudorandom_bytes(len, 4);
        let headers = [("content-type", "audio/ogg"), ("x-amz-meta-a", "b"), ("cache-control", "no-cache")];
        put(&cluster, "/bucket/from", &headers, body.clone()).await;
        let from = ("x-amz-copy-source", "/bucket/from");
        let copied = put(&cluster, "/bucket/to", &[from], "").await;
        assert_eq!(copied.xml_element_text("ETag"), quoted_md5(&body).replace('"', "&quot;"));
        let response = get(&cluster, "/bucket/to", &[]).await;
        assert_eq!(response.body, body);
        assert_eq!((response.header("content-type"), response.header("x-amz-meta-a")), ("audio/ogg", "b"));

        let replace = [from, ("x-amz-metadata-directive", "REPLACE"), ("x-amz-meta-c", "d")];
        put(&cluster, "/bucket/to", &replace, "").await;
        let response = get(&cluster, "/bucket/to", &[]).await;
        assert_eq!(response.body, body);
        assert_eq!((response.header("content-type"), response.header("x-amz-meta-a")), ("binary/octet-stream", ""));
        assert_eq!((response.header("x-amz-meta-c"), response.header("cache-control")), ("d", ""));

        assert_eq!(cluster.send_expecting_error("PUT", "/bucket/from", &[from], "").await, "InvalidRequest");
        put(&cluster, "/bucket/from", &replace, "").await;
        let response = get(&cluster, "/bucket/from", &[]).await;
        assert_eq!((response.header("x-amz-meta-c"), &response.body), ("d", &body));

        let sha = [from, ("x-amz-checksum-algorithm", "SHA256")];
        assert!(!put(&cluster, "/bucket/to", &sha, "").await.xml_element_text("ChecksumSHA256").is_empty());
        let response = get(&cluster, "/bucket/to", &[("x-amz-checksum-mode", "ENABLED")]).await;
        assert!(!response.header("x-amz-checksum-sha256").is_empty());
        assert_eq!((response.header("x-amz-meta-c"), &response.body), ("d", &body));
        cluster.send("DELETE", "/bucket/from", &[], "").await.unwrap();
        assert_eq!(cluster.send_expecting_error("PUT", "/bucket/to", &[from], "").await, "NoSuchKey");
    }
}

#[tokio::test]
async fn a_copy_crosses_from_group_to_group() {
    let cluster = InMemoryCluster::new().await;
    // A bucket's group depends on its name, so some of these buckets are in the other group.
    let body = pseudorandom_bytes(LARGE_OBJECT_LEN, 5);
    put(&cluster, "/bucket/from", &[("x-amz-meta-a", "b")], body.clone()).await;
    let mut groups = std::collections::BTreeSet::new();
    for number in 0..8 {
        let bucket = format!("bucket{number}");
        put(&cluster, &format!("/{bucket}"), &[], "").await;
        groups.insert(cluster.gateway.read_directory_entry(root_test_pass(), &bucket).await.unwrap().unwrap().group);
        let target = format!("/{bucket}/to");
        put(&cluster, &target, &[("x-amz-copy-source", "bucket/from")], "").await;
        let response = get(&cluster, &target, &[]).await;
        assert_eq!((response.header("x-amz-meta-a"), &response.body), ("b", &body));
    }
    assert_eq!(groups.len(), 2);
}

#[tokio::test]
async fn a_copy_honors_source_and_target_preconditions() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/from", &[], "1").await;
    let from = ("x-amz-copy-source", "bucket/from");
    let copy = async |headers: &[(&str, &str)]| {
        let result = cluster.send("PUT", "/bucket/to", headers, "").await;
        result.map(|response| response.status).map_err(|error| error.code.as_str())
    };
    assert_eq!(copy(&[from, ("x-amz-copy-source-if-match", "ABCORZ")]).await, Err("PreconditionFailed"));
    assert_eq!(copy(&[from, ("x-amz-copy-source-if-none-match", &quoted_md5(b"1"))]).await, Err("PreconditionFailed"));
    assert_eq!(copy(&[from, ("if-match", "*")]).await, Err("NoSuchKey"));
    assert_eq!(copy(&[from, ("if-none-match", "*")]).await, Ok(StatusCode::OK));
    assert_eq!(copy(&[from, ("if-none-match", "*")]).await, Err("PreconditionFailed"));
    assert_eq!(copy(&[("x-amz-copy-source", "nowhere/from")]).await, Err("NoSuchBucket"));
    assert_eq!(copy(&[("x-amz-copy-source", "bucket")]).await, Err("InvalidArgument"));
}

#[tokio::test]
async fn a_suffix_range_of_an_empty_object_is_an_empty_200() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/empty", &[], "").await;
    put(&cluster, "/bucket/key", &[], "12345").await;
    for method in ["GET", "HEAD"] {
        let request_range = async |key: &str, range: &str| {
            let response = cluster.send(method, &format!("/bucket/{key}"), &[("range", range)], "").await;
            let response = response.map_err(|error| error.code.as_str())?;
            assert_eq!(response.header("content-range").is_empty(), response.status == StatusCode::OK);
            Ok((response.status.as_u16(), response.header("content-length").to_owned()))
        };
        assert_eq!(request_range("empty", "bytes=-5").await, Ok((200, "0".to_owned())), "{method}");
        for range in ["bytes=0-", "bytes=0-5", "bytes=-0"] {
            assert_eq!(request_range("empty", range).await, Err("InvalidRange"), "{method} {range}");
        }
        for range in ["bytes= -1", "bytes=- 1", "bytes=1 -2", "bytes =1-2"] {
            assert_eq!(request_range("key", range).await, Ok((200, "5".to_owned())), "{method} {range}");
        }
        assert_eq!(request_range("key", "bytes=-5").await, Ok((206, "5".to_owned())));
    }
}

#[tokio::test]
async fn a_plus_in_a_copy_source_is_a_space() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/a%20b", &[], "blank").await;
    put(&cluster, "/bucket/a+b", &[], "plus").await;
    for (source, body) in [("/bucket/a+b", "blank"), ("/bucket/a%20b", "blank"), ("/bucket/a%2Bb", "plus")] {
        put(&cluster, "/bucket/to", &[("x-amz-copy-source", source)], "").await;
        assert_eq!(get(&cluster, "/bucket/to", &[]).await.body, body, "{source}");
    }
}

/// 404 for `*` and for an ETag: User Guide, "How to perform conditional deletes": "If the object doesn't exist when
/// evaluating either of the preconditions, S3 rejects the request and returns a Not Found error response."
#[tokio::test]
async fn a_conditional_delete_of_a_missing_key_is_not_found() {
    let cluster = InMemoryCluster::new().await;
    let etag = quoted_md5(b"1");
    for condition in ["*", &etag] {
        assert_eq!(
            cluster.send_expecting_error("DELETE", "/bucket/key", &[("if-match", condition)], "").await,
            "NoSuchKey"
        );
        let one = format!("<Delete><Object><Key>key</Key><ETag>{condition}</ETag></Object></Delete>");
        let response = cluster.send("POST", "/bucket?delete", &[], one).await.unwrap();
        assert_eq!((response.status, response.xml_element_text("Code")), (StatusCode::OK, "NoSuchKey"));
        put(&cluster, "/bucket/key", &[], "2").await;
        let expected = if condition == "*" { Ok(StatusCode::NO_CONTENT) } else { Err("PreconditionFailed") };
        let deleted = cluster.send("DELETE", "/bucket/key", &[("if-match", condition)], "").await;
        assert_eq!(deleted.map(|response| response.status).map_err(|error| error.code.as_str()), expected);
        assert_eq!(cluster.send("DELETE", "/bucket/key", &[], "").await.unwrap().status, StatusCode::NO_CONTENT);
    }
}

#[tokio::test]
async fn responses_are_well_formed_for_keys_that_xml_cannot_represent() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/a%01b", &[], "1").await;
    put(&cluster, "/bucket/a%EF%BF%BF/c", &[], "1").await;
    put(&cluster, "/bucket/d%20e", &[], "1").await;
    cluster.send("POST", "/bucket/u%0C?uploads", &[], "").await.unwrap();
    for (query, keys) in [
        ("", vec!["a%01b", "a%EF%BF%BF/c", "<Key>d e</Key>"]),
        ("list-type=2", vec!["a%01b", "a%EF%BF%BF/c", "<Key>d e</Key>"]),
        ("versions", vec!["a%01b", "a%EF%BF%BF/c", "<Key>d e</Key>"]),
        ("list-type=2&delimiter=/", vec!["a%01b", "<Prefix>a%EF%BF%BF/</Prefix>", "<Key>d e</Key>"]),
        ("list-type=2&prefix=d&start-after=%01", vec!["<StartAfter>%01</StartAfter>", "<Key>d e</Key>"]),
        ("list-type=2&prefix=d", vec!["<Key>d e</Key>"]),
        ("prefix=%1F", vec!["<Prefix>%1F</Prefix>"]),
        ("uploads", vec!["<Key>u%0C</Key>"]),
    ] {
        let response = get(&cluster, &format!("/bucket?{query}"), &[]).await;
        let text = response.text();
        assert!(cairn_gateway_protocol::xml::is_xml_representable(text) && !text.contains("&#x1;"), "{query}: {text}");
        let plain = query == "list-type=2&prefix=d";
        assert_eq!(text.contains("<EncodingType>url</EncodingType>"), !plain, "{query}: {text}");
        assert!(keys.iter().all(|key| text.contains(key)), "{query}: {text}");
    }
    let error = cluster.send("GET", "/bucket/no%01", &[], "").await.unwrap_err();
    let error_xml = cairn_gateway_protocol::xml::error_document(&error, "/bucket/no\u{1}", "ID", "HOST").finish();
    assert!(error_xml.contains("<Key>no\u{fffd}</Key><Resource>/bucket/no\u{fffd}</Resource>"), "{error_xml}");

    // The raw character makes the document malformed; as a character reference it names the key.
    let raw = "<Delete><Object><Key>d e</Key></Object><Object><Key>a\u{1}b</Key></Object></Delete>";
    assert_eq!(cluster.send_expecting_error("POST", "/bucket?delete", &[], raw).await, "MalformedXML");
    assert_eq!(get(&cluster, "/bucket/d%20e", &[]).await.body, "1");
    let reference = "<Delete><Object><Key>a&#x1;b</Key></Object></Delete>";
    let response = cluster.send("POST", "/bucket?delete", &[], reference).await.unwrap();
    assert_eq!(response.xml_element_text("Key"), "a\u{fffd}b");
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/a%01b", &[], "").await, "NoSuchKey");
}

#[tokio::test]
async fn too_much_metadata_is_refused_wherever_it_is_given() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/from", &[], "1").await;
    let long = "x".repeat(2_048);
    let meta = ("x-amz-meta-a", long.as_str());
    let source = ("x-amz-copy-source", "bucket/from");
    let replace = ("x-amz-metadata-directive", "REPLACE");
    for (method, target, headers) in [
        ("PUT", "/bucket/key", vec![meta]),
        ("POST", "/bucket/key?uploads", vec![meta]),
        ("PUT", "/bucket/key", vec![meta, source, replace]),
        ("PUT", "/bucket/from", vec![meta, source, replace]),
    ] {
        assert_eq!(
            cluster.send_expecting_error(method, target, &headers, "").await,
            "MetadataTooLarge",
            "{method} {target}"
        );
    }
    // With the `COPY` directive, metadata headers are ignored.
    assert_eq!(put(&cluster, "/bucket/key", &[meta, source], "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_missing_bucket_is_reported_before_invalid_parameters() {
    let cluster = InMemoryCluster::new().await;
    assert_eq!(cluster.send_expecting_error("GET", "/nowhere/key?attributes", &[], "").await, "NoSuchBucket");
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/key?attributes", &[], "").await, "InvalidArgument");
    for (source, number) in [("bucket", "1"), ("bucket/key", "0"), ("", "x")] {
        let copy = ("x-amz-copy-source", source);
        let part = |bucket: &str| format!("/{bucket}/key?uploadId=x&partNumber={number}");
        assert_eq!(cluster.send_expecting_error("PUT", &part("nowhere"), &[copy], "").await, "NoSuchBucket");
        assert_eq!(cluster.send_expecting_error("PUT", &part("bucket"), &[copy], "").await, "InvalidArgument");
    }
}

/// The error messages must match S3's verbatim.
#[tokio::test]
async fn error_messages_match_s3() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/key", &[], "12345").await;
    let source = ("x-amz-copy-source", "bucket/key");
    for (method, target, headers, message) in [
        ("GET", "/nowhere", vec![], "The specified bucket does not exist"),
        ("GET", "/bucket/no", vec![], "The specified key does not exist."),
        ("DELETE", "/bucket", vec![], "The bucket you tried to delete is not empty."),
        ("GET", "/bucket/key", vec![("range", "bytes=9-")], "The requested range is not satisfiable"),
        (
            "GET",
            "/bucket/key",
            vec![("if-match", "x")],
            "At least one of the pre-conditions you specified did not hold",
        ),
        ("GET", "/bucket/key?versionId=", vec![], "Version id cannot be the empty string"),
        ("GET", "/bucket/key?versionId=a/b", vec![], "Invalid version id specified"),
        ("GET", "/bucket?max-keys=-1", vec![], "Argument max-keys must be an integer between 0 and 2147483647"),
        ("GET", "/bucket?max-keys=x", vec![], "Provided max-keys not an integer or within integer range"),
        ("GET", "/bucket?encoding-type=x", vec![], "Invalid Encoding Method specified in Request"),
        ("GET", "/bucket?list-type=2&continuation-token=x", vec![], "The continuation token provided is incorrect"),
        (
            "POST",
            "/bucket?delete",
            vec![],
            "The XML you provided was not well-formed or did not validate against our published schema: the body must \
             be one XML element, encoded in UTF-8",
        ),
        ("PUT", "/bucket/key", vec![source, ("x-amz-metadata-directive", "X")], "Unknown metadata directive."),
        (
            "PUT",
            "/bucket/key",
            vec![("if-none-match", "x, y")],
            "A header you provided implies functionality that is not implemented",
        ),
        (
            "GET",
            "/bucket/key?uploadId=x",
            vec![],
            "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.",
        ),
    ] {
        let error = cluster.send(method, target, &headers, "").await.unwrap_err();
        assert_eq!(error.message(), message, "{method} {target}");
    }
}

#[tokio::test]
async fn many_keys_are_deleted_at_once() {
    let cluster = InMemoryCluster::new().await;
    for key in ["a", "b", "c"] {
        put(&cluster, &format!("/bucket/{key}"), &[], key).await;
    }
    let document = "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key><ETag>bad</ETag></Object>\
        <Object><Key>nothing</Key></Object><Object><Key>c</Key><VersionId>null</VersionId></Object></Delete>";
    let response = cluster.send("POST", "/bucket?delete", &[], document).await.unwrap();
    assert_eq!(response.text().matches("<Deleted>").count(), 3, "{}", response.text());
    assert!(response.text().contains("<Error><Key>b</Key><Code>PreconditionFailed</Code>"), "{}", response.text());
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/a", &[], "").await, "NoSuchKey");
    assert_eq!(get(&cluster, "/bucket/b", &[]).await.body, "b");
    assert_eq!(cluster.send_expecting_error("POST", "/bucket?delete", &[], "<Delete>").await, "MalformedXML");
    assert_eq!(cluster.send_expecting_error("POST", "/nowhere?delete", &[], document).await, "NoSuchBucket");

    let long = "k".repeat(1_020);
    let keys: String = (1_000..2_000).map(|n| format!("<Object><Key>{long}{n}</Key></Object>")).collect();
    let response = cluster.send("POST", "/bucket?delete", &[], format!("<Delete>{keys}</Delete>")).await.unwrap();
    assert_eq!(response.text().matches("<Deleted>").count(), 1_000);
}

#[tokio::test]
async fn attributes_and_acl_are_shown() {
    let cluster = InMemoryCluster::new().await;
    put(&cluster, "/bucket/key", &[("x-amz-checksum-crc32", "26gLsg==")], "body").await;
    let all = ("x-amz-object-attributes", "ETag,Checksum,ObjectParts,StorageClass,ObjectSize");
    let response = get(&cluster, "/bucket/key?attributes", &[all]).await;
    assert_eq!(response.xml_element_text("ETag"), hex::encode(Md5::digest(b"body")));
    assert_eq!((response.xml_element_text("ObjectSize"), response.xml_element_text("StorageClass")), ("4", "STANDARD"));
    assert!(!response.text().contains("ObjectParts"));
    let acl = get(&cluster, "/bucket/key?acl", &[]).await;
    assert_eq!((acl.xml_element_text("DisplayName"), acl.xml_element_text("Permission")), ("Ann", "FULL_CONTROL"));
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/no?acl", &[], "").await, "NoSuchKey");
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/no?attributes", &[all], "").await, "NoSuchKey");
}

#[tokio::test]
async fn a_body_that_is_too_large_or_of_no_length_is_refused_at_once() {
    let cluster = InMemoryCluster::new().await;
    assert_eq!(cluster.send_expecting_error("PUT", "/nowhere/key", &[], "x").await, "NoSuchBucket");
    assert!(super::check_max_length(5 << 30, super::MAX_PUT_LEN).is_ok());
    assert!(super::check_max_length((5 << 30) + 1, super::MAX_PUT_LEN).is_err());
}
