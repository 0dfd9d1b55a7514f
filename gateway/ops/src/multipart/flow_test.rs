//! Tests of the multipart operations against the real state machine.

use bytes::Bytes;
use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::checksum;
use cairn_gateway_testing::{InMemoryCluster, TestResponse, pseudorandom_bytes, root_test_pass, test_gateway_settings};
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use http::StatusCode;
use md5::{Digest, Md5};

const PART_LEN: usize = 5 << 20;
const ALL_ATTRIBUTES: (&str, &str) = ("x-amz-object-attributes", "ETag,Checksum,ObjectParts,StorageClass,ObjectSize");

async fn create_upload(cluster: &InMemoryCluster, key: &str, headers: &[(&str, &str)]) -> String {
    let response = cluster.send("POST", &format!("/bucket/{key}?uploads"), headers, "").await.unwrap();
    response.xml_element_text("UploadId").to_owned()
}

async fn upload_part(
    cluster: &InMemoryCluster,
    key: &str,
    id: &str,
    number: u16,
    headers: &[(&str, &str)],
    body: Bytes,
) -> TestResponse {
    let target = format!("/bucket/{key}?partNumber={number}&uploadId={id}");
    cluster.send("PUT", &target, headers, body).await.unwrap()
}

fn md5_hex(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// Builds a CompleteMultipartUpload body for these parts. `checksum` names an algorithm to include for each part.
fn complete_document(parts: &[(u16, &Bytes)], checksum: Option<&str>) -> String {
    let part = |(number, bytes): &(u16, &Bytes)| {
        let checksum = checksum.map_or(String::new(), |name| {
            let algorithm = checksum::algorithm_from_name(name).unwrap();
            let value = checksum::format_checksum_base64(&checksum::compute(algorithm, bytes), None);
            format!("<Checksum{name}>{value}</Checksum{name}>")
        });
        format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{}\"</ETag>{checksum}</Part>", md5_hex(bytes))
    };
    format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.iter().map(part).collect::<String>())
}

#[tokio::test]
async fn parts_become_an_object() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[("content-type", "audio/ogg"), ("x-amz-meta-a", "b")]).await;
    let bodies =
        [pseudorandom_bytes(PART_LEN + 17, 1), pseudorandom_bytes(PART_LEN, 2), pseudorandom_bytes(1 << 20, 3)];
    upload_part(&cluster, "key", &id, 2, &[], pseudorandom_bytes(100, 9)).await;
    for (number, body) in [(7, &bodies[2]), (2, &bodies[0]), (3, &bodies[1])] {
        let response = upload_part(&cluster, "key", &id, number, &[], body.clone()).await;
        assert_eq!(response.header("etag"), format!("\"{}\"", md5_hex(body)));
    }
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/key?partNumber=1", &[], "").await, "NoSuchKey");
    let target = format!("/bucket/key?uploadId={id}");
    let list = cluster.send("GET", &target, &[], "").await.unwrap();
    assert_eq!(list.text().matches("<Part>").count(), 3);
    assert_eq!((list.xml_element_text("IsTruncated"), list.xml_element_text("DisplayName")), ("false", "Ann"));
    let page = cluster.send("GET", &format!("{target}&max-parts=1&part-number-marker=2"), &[], "").await.unwrap();
    assert_eq!((page.xml_element_text("PartNumber"), page.xml_element_text("IsTruncated")), ("3", "true"));
    assert_eq!(page.xml_element_text("NextPartNumberMarker"), "3");

    let completion_body = complete_document(&[(2, &bodies[0]), (3, &bodies[1]), (7, &bodies[2])], None);
    let completion = cluster.send("POST", &target, &[], completion_body.clone()).await.unwrap();
    let digests: Vec<u8> = bodies.iter().flat_map(|body| Md5::digest(body).to_vec()).collect();
    let expected = format!("{}-3", md5_hex(&digests));
    assert_eq!(completion.xml_element_text("ETag"), format!("&quot;{expected}&quot;"));
    let whole = Bytes::from(bodies.concat());
    let response = cluster.send("GET", "/bucket/key", &[], "").await.unwrap();
    assert_eq!(
        (response.header("content-type"), response.header("x-amz-meta-a"), &response.body),
        ("audio/ogg", "b", &whole)
    );
    let range = format!("bytes={}-{}", PART_LEN, PART_LEN + 40);
    let response = cluster.send("GET", "/bucket/key", &[("range", &range)], "").await.unwrap();
    assert_eq!(response.body, whole.slice(PART_LEN..PART_LEN + 41));

    // Retry the completion, then retry it with different parts.
    let retry = cluster.send("POST", &target, &[], completion_body).await.unwrap();
    assert_eq!(retry.text(), completion.text());
    assert_eq!(
        cluster.send_expecting_error("POST", &target, &[], complete_document(&[(2, &bodies[0])], None)).await,
        "NoSuchUpload"
    );
    for (method, target) in
        [("GET", target.clone()), ("DELETE", target.clone()), ("PUT", format!("{target}&partNumber=1"))]
    {
        assert_eq!(cluster.send_expecting_error(method, &target, &[], "").await, "NoSuchUpload", "{method}");
    }

    for (number, body) in [(2, &bodies[0]), (3, &bodies[1]), (7, &bodies[2])] {
        let target = format!("/bucket/key?partNumber={number}");
        let response = cluster.send("GET", &target, &[], "").await.unwrap();
        assert_eq!((response.status, &response.body), (StatusCode::PARTIAL_CONTENT, body));
        assert_eq!(response.header("x-amz-mp-parts-count"), "3");
        let head = cluster.send("HEAD", &target, &[], "").await.unwrap();
        assert_eq!((head.status, head.headers), (response.status, response.headers));
    }
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/key?partNumber=5", &[], "").await, "InvalidPartNumber");

    let response = cluster.send("GET", "/bucket/key?attributes", &[ALL_ATTRIBUTES], "").await.unwrap();
    assert_eq!((response.xml_element_text("ETag"), response.xml_element_text("PartsCount")), (&*expected, "3"));
    assert_eq!(response.text().matches("<Part>").count(), 3);
    let page = [ALL_ATTRIBUTES, ("x-amz-max-parts", "1"), ("x-amz-part-number-marker", "3")];
    let response = cluster.send("GET", "/bucket/key?attributes", &page, "").await.unwrap();
    assert_eq!((response.xml_element_text("PartNumber"), response.xml_element_text("IsTruncated")), ("7", "false"));
}

#[tokio::test]
async fn invalid_parts_leave_the_upload_open() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[]).await;
    let small = pseudorandom_bytes(100, 1);
    let other = pseudorandom_bytes(200, 2);
    upload_part(&cluster, "key", &id, 1, &[], small.clone()).await;
    upload_part(&cluster, "key", &id, 2, &[], other.clone()).await;
    let target = format!("/bucket/key?uploadId={id}");
    for (expected, completion_body) in [
        ("MalformedXML", String::new()),
        ("MalformedXML", complete_document(&[], None)),
        ("InvalidPartOrder", complete_document(&[(2, &other), (1, &small)], None)),
        ("InvalidPart", complete_document(&[(9_999, &small)], None)),
        ("InvalidPart", complete_document(&[(1, &other)], None)),
        ("EntityTooSmall", complete_document(&[(1, &small), (2, &other)], None)),
    ] {
        assert_eq!(cluster.send_expecting_error("POST", &target, &[], completion_body).await, expected);
    }
    let completion_body = complete_document(&[(2, &other)], None);
    assert_eq!(
        cluster.send_expecting_error("POST", &target, &[("if-match", "*")], completion_body.clone()).await,
        "NoSuchKey"
    );
    assert_eq!(
        cluster.send_expecting_error("POST", &target, &[("x-amz-mp-object-size", "1")], completion_body.clone()).await,
        "InvalidRequest"
    );
    let headers = [("if-none-match", "*"), ("x-amz-mp-object-size", "200")];
    cluster.send("POST", &target, &headers, completion_body).await.unwrap();
    assert_eq!(cluster.send("GET", "/bucket/key", &[], "").await.unwrap().body, other);

    for (method, target) in [("POST", "/bucket/key?uploadId=x"), ("PUT", "/bucket/key?uploadId=x&partNumber=1")] {
        assert_eq!(cluster.send_expecting_error(method, target, &[], "x").await, "NoSuchUpload");
    }
    assert_eq!(
        cluster.send_expecting_error("PUT", &format!("{target}&partNumber=0"), &[], "x").await,
        "InvalidArgument"
    );
    assert_eq!(
        cluster.send_expecting_error("PUT", "/nowhere/key?uploadId=x&partNumber=1", &[], "x").await,
        "NoSuchBucket"
    );
}

#[tokio::test]
async fn an_aborted_upload_is_gone() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[]).await;
    upload_part(&cluster, "key", &id, 1, &[], pseudorandom_bytes(100, 1)).await;
    let target = format!("/bucket/key?uploadId={id}");
    let response = cluster.send("DELETE", &target, &[], "").await.unwrap();
    assert_eq!(response.status, StatusCode::NO_CONTENT);
    assert_eq!(cluster.send_expecting_error("DELETE", &target, &[], "").await, "NoSuchUpload");
    assert_eq!(cluster.send_expecting_error("DELETE", "/bucket/key?uploadId=56788", &[], "").await, "NoSuchUpload");
}

#[tokio::test]
async fn checksums_of_every_kind_are_stored_and_returned() {
    let cluster = InMemoryCluster::new().await;
    let bodies = [pseudorandom_bytes(PART_LEN, 1), pseudorandom_bytes(PART_LEN, 2), pseudorandom_bytes(77, 3)];
    let whole = bodies.concat();
    let kinds = [
        ("CRC32", "FULL_OBJECT"),
        ("CRC32C", "FULL_OBJECT"),
        ("CRC64NVME", "FULL_OBJECT"),
        ("CRC32", "COMPOSITE"),
        ("CRC32C", "COMPOSITE"),
        ("SHA1", "COMPOSITE"),
        ("SHA256", "COMPOSITE"),
        ("SHA512", "COMPOSITE"),
        ("MD5", "COMPOSITE"),
        ("XXHASH64", "COMPOSITE"),
        ("XXHASH3", "COMPOSITE"),
        ("XXHASH128", "COMPOSITE"),
    ];
    for (name, kind) in kinds {
        let algorithm = checksum::algorithm_from_name(name).unwrap();
        let encoded_checksum =
            |bytes: &[u8]| checksum::format_checksum_base64(&checksum::compute(algorithm, bytes), None);
        let header = checksum::header_name(algorithm);
        let declared = [("x-amz-checksum-algorithm", name), ("x-amz-checksum-type", kind)];
        let id = create_upload(&cluster, "key", &declared).await;
        let numbered: Vec<(u16, &Bytes)> = (1..).zip(&bodies).collect();
        for (number, body) in &numbered {
            let part_digest = encoded_checksum(body);
            let response =
                upload_part(&cluster, "key", &id, *number, &[(header.as_str(), &part_digest)], (*body).clone()).await;
            assert_eq!(response.header(header.as_str()), part_digest);
        }
        let expected = if kind == "FULL_OBJECT" {
            encoded_checksum(&whole)
        } else {
            let values = bodies.each_ref().map(|body| checksum::compute(algorithm, body).value);
            let composite = checksum::combine_composite(algorithm, values.iter().map(|value| &value[..]));
            checksum::format_checksum_base64(&composite, Some(3))
        };
        let target = format!("/bucket/key?uploadId={id}");
        let completion_body = complete_document(&numbered, Some(name));
        assert_eq!(
            cluster.send_expecting_error("POST", &target, &[(header.as_str(), "bad")], completion_body.clone()).await,
            "InvalidRequest"
        );
        let other = encoded_checksum(b"other");
        assert_eq!(
            cluster.send_expecting_error("POST", &target, &[(header.as_str(), &other)], completion_body.clone()).await,
            "BadDigest"
        );
        let completion = cluster.send("POST", &target, &[(header.as_str(), &expected)], completion_body).await.unwrap();
        assert_eq!(
            (completion.xml_element_text(&format!("Checksum{name}")), completion.xml_element_text("ChecksumType")),
            (&*expected, kind)
        );

        let mode = ("x-amz-checksum-mode", "ENABLED");
        let response = cluster.send("HEAD", "/bucket/key", &[mode], "").await.unwrap();
        assert_eq!((response.header(header.as_str()), response.header("x-amz-checksum-type")), (&*expected, kind));
        assert_eq!(cluster.send("HEAD", "/bucket/key", &[], "").await.unwrap().header(header.as_str()), "");
        let response = cluster.send("GET", "/bucket/key?partNumber=2", &[mode], "").await.unwrap();
        assert_eq!(
            (response.header(header.as_str()), response.header("x-amz-checksum-type")),
            (&*encoded_checksum(&bodies[1]), kind)
        );
        let response = cluster.send("GET", "/bucket/key?attributes", &[ALL_ATTRIBUTES], "").await.unwrap();
        // The part count is omitted here, unlike in the HEAD and GET headers.
        let bare = expected.strip_suffix("-3").unwrap_or(&expected);
        assert_eq!(
            (response.xml_element_text(&format!("Checksum{name}")), response.xml_element_text("ChecksumType")),
            (bare, kind)
        );
    }
}

#[tokio::test]
async fn a_part_with_another_checksum_than_its_uploads_is_refused() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[("x-amz-checksum-algorithm", "SHA256")]).await;
    let target = format!("/bucket/key?partNumber=1&uploadId={id}");
    assert_eq!(cluster.send_expecting_error("PUT", &target, &[], "x").await, "InvalidRequest");
    assert_eq!(
        cluster.send_expecting_error("PUT", &target, &[("x-amz-checksum-crc32", "jLVRww==")], "x").await,
        "InvalidRequest"
    );
    let declared = [("x-amz-checksum-algorithm", "SHA256"), ("x-amz-checksum-type", "FULL_OBJECT")];
    assert_eq!(cluster.send_expecting_error("POST", "/bucket/key?uploads", &declared, "").await, "InvalidRequest");
}

#[tokio::test]
async fn parts_are_copied_from_objects() {
    let cluster = InMemoryCluster::new().await;
    let body = pseudorandom_bytes(2 * PART_LEN + 99, 1);
    cluster.send("PUT", "/bucket/from", &[], body.clone()).await.unwrap();
    cluster.send("PUT", "/bucket/small", &[], "01234").await.unwrap();
    for declared in [&[][..], &[("x-amz-checksum-algorithm", "CRC32C")]] {
        let id = create_upload(&cluster, "key", declared).await;
        let ranges = [0..PART_LEN, PART_LEN..2 * PART_LEN, 2 * PART_LEN..body.len()];
        let mut completion_body = String::new();
        for (number, range) in (1..).zip(&ranges) {
            let target = format!("/bucket/key?partNumber={number}&uploadId={id}");
            let span = format!("bytes={}-{}", range.start, range.end - 1);
            let headers = [("x-amz-copy-source", "bucket/from"), ("x-amz-copy-source-range", &*span)];
            let response = cluster.send("PUT", &target, &headers, "").await.unwrap();
            let part_digest = md5_hex(&body[range.clone()]);
            assert_eq!(response.xml_element_text("ETag"), format!("&quot;{part_digest}&quot;"));
            let sum = response.xml_element_text("ChecksumCRC32C");
            let sum = if sum.is_empty() { String::new() } else { format!("<ChecksumCRC32C>{sum}</ChecksumCRC32C>") };
            completion_body
                .push_str(&format!("<Part><PartNumber>{number}</PartNumber><ETag>{part_digest}</ETag>{sum}</Part>"));
        }
        let completion_body = format!("<CompleteMultipartUpload>{completion_body}</CompleteMultipartUpload>");
        cluster.send("POST", &format!("/bucket/key?uploadId={id}"), &[], completion_body).await.unwrap();
        assert_eq!(cluster.send("GET", "/bucket/key", &[], "").await.unwrap().body, body);
    }

    let id = create_upload(&cluster, "key", &[]).await;
    let target = format!("/bucket/key?partNumber=1&uploadId={id}");
    let copy = async |source: &str, range: &str| {
        let headers = [("x-amz-copy-source", source), ("x-amz-copy-source-range", range)];
        cluster
            .send("PUT", &target, &headers, "")
            .await
            .map(|response| response.status)
            .map_err(|error| error.code.as_str())
    };
    for range in ["0-2", "bytes=0", "bytes=hello-world", "bytes=0-bar", "bytes=hello-", "bytes=0-2,3-5"] {
        assert_eq!(copy("bucket/small", range).await, Err("InvalidArgument"), "{range}");
    }
    assert_eq!(copy("bucket/small", "bytes=0-21").await, Err("InvalidArgument"));
    assert_eq!(copy("bucket/small", "bytes=9-21").await, Err("InvalidArgument"));
    assert_eq!(copy("bucket/small", "bytes=1-4").await, Ok(StatusCode::OK));
    assert_eq!(copy("bucket/none", "bytes=1-4").await, Err("NoSuchKey"));
    let whole = cluster.send("PUT", &target, &[("x-amz-copy-source", "bucket/small")], "").await.unwrap();
    assert_eq!(whole.xml_element_text("ETag"), format!("&quot;{}&quot;", md5_hex(b"01234")));
}

#[tokio::test]
async fn the_location_follows_the_scheme_and_style_of_the_request() {
    let cluster = InMemoryCluster::new().await;
    for (host, target, scheme, location) in [
        ("localhost:9000", "/bucket/a%20b/c", "", "http://localhost:9000/bucket/a%20b/c"),
        ("s3.example", "/bucket/a%20b/c", "https", "https://s3.example/bucket/a%20b/c"),
        ("bucket.s3.example", "/a%20b/c", "http", "http://bucket.s3.example/a%20b/c"),
        ("bucket.s3.example:9000", "/a%20b/c", "https", "https://bucket.s3.example:9000/a%20b/c"),
    ] {
        let headers = [("host", host), ("x-forwarded-proto", scheme)];
        let response = cluster.send("POST", &format!("{target}?uploads"), &headers, "").await.unwrap();
        let target = format!("{target}?uploadId={}", response.xml_element_text("UploadId"));
        let part = pseudorandom_bytes(10, 1);
        cluster.send("PUT", &format!("{target}&partNumber=1"), &headers, part.clone()).await.unwrap();
        let completion = cluster.send("POST", &target, &headers, complete_document(&[(1, &part)], None)).await.unwrap();
        assert_eq!(completion.xml_element_text("Location"), location);
    }
}

#[tokio::test]
async fn an_empty_part_makes_an_empty_object() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[]).await;
    upload_part(&cluster, "key", &id, 1, &[], Bytes::new()).await;
    let completion_body = complete_document(&[(1, &Bytes::new())], None);
    cluster.send("POST", &format!("/bucket/key?uploadId={id}"), &[], completion_body).await.unwrap();
    let response = cluster.send("GET", "/bucket/key", &[], "").await.unwrap();
    assert_eq!((response.status, response.header("content-length")), (StatusCode::OK, "0"));
    assert!(response.header("etag").ends_with("-1\""));
}

#[tokio::test]
async fn open_uploads_are_listed() {
    let cluster = InMemoryCluster::new().await;
    let mut ids = Vec::new();
    for key in ["a/1", "a/2", "b", "b", "c%20d"] {
        ids.push(create_upload(&cluster, key, &[]).await);
    }
    let list = async |query: &str| cluster.send("GET", &format!("/bucket?uploads&{query}"), &[], "").await.unwrap();
    let all = list("").await;
    assert_eq!(all.text().matches("<Upload>").count(), 5);
    assert!(ids.iter().all(|id| all.text().contains(id.as_str())));
    assert_eq!((all.xml_element_text("DisplayName"), all.xml_element_text("IsTruncated")), ("Ann", "false"));
    let folded = list("delimiter=/&encoding-type=url").await;
    assert_eq!(folded.text().matches("<Upload>").count(), 3);
    assert!(folded.text().contains("<CommonPrefixes><Prefix>a/</Prefix></CommonPrefixes>"));
    assert!(folded.text().contains("<Key>c%20d</Key>"));

    let mut response = 0;
    let mut markers = String::new();
    loop {
        let page = list(&format!("max-uploads=1&{markers}")).await;
        response += page.text().matches("<Upload>").count();
        if page.xml_element_text("IsTruncated") == "false" {
            break;
        }
        let key = page.xml_element_text("NextKeyMarker").replace(' ', "%20");
        let id = page.xml_element_text("NextUploadIdMarker");
        markers = format!("key-marker={key}&upload-id-marker={id}");
    }
    assert_eq!(response, 5);
    assert_eq!(list("max-uploads=0").await.text().matches("<Upload>").count(), 0);
}

#[tokio::test]
async fn a_copy_of_a_multipart_object_is_single_part_in_any_group() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[("x-amz-checksum-algorithm", "CRC32")]).await;
    let bodies = [pseudorandom_bytes(PART_LEN, 1), pseudorandom_bytes(77, 2)];
    let numbered: Vec<(u16, &Bytes)> = (1..).zip(&bodies).collect();
    for (number, body) in &numbered {
        upload_part(&cluster, "key", &id, *number, &[("x-amz-sdk-checksum-algorithm", "CRC32")], (*body).clone()).await;
    }
    let completion_body = complete_document(&numbered, Some("CRC32"));
    cluster.send("POST", &format!("/bucket/key?uploadId={id}"), &[], completion_body).await.unwrap();
    let from = ("x-amz-copy-source", "bucket/key");
    let body = Bytes::from(bodies.concat());
    let crc32 = checksum::format_checksum_base64(&checksum::compute(ChecksumAlgorithm::Crc32, &body), None);
    let mut groups = std::collections::BTreeSet::new();
    // A bucket's group depends on its name, so some of these buckets are in the other group.
    for bucket in ["bucket", "bucket0", "bucket1", "bucket2", "bucket3", "bucket4", "bucket5", "bucket6", "bucket7"] {
        if bucket != "bucket" {
            cluster.send("PUT", &format!("/{bucket}"), &[], "").await.unwrap();
        }
        groups.insert(cluster.gateway.read_directory_entry(root_test_pass(), bucket).await.unwrap().unwrap().group);
        for key in ["a", "b/c", "%C3%BC"] {
            let target = format!("/{bucket}/to/{key}");
            let response = cluster.send("PUT", &target, &[from], "").await.unwrap();
            assert_eq!(response.xml_element_text("ETag"), format!("&quot;{}&quot;", md5_hex(&body)));
            assert_eq!(
                (response.xml_element_text("ChecksumCRC32"), response.xml_element_text("ChecksumType")),
                (&*crc32, "FULL_OBJECT")
            );
            let response = cluster.send("GET", &target, &[("x-amz-checksum-mode", "ENABLED")], "").await.unwrap();
            assert_eq!((response.header("x-amz-checksum-crc32"), &response.body), (&*crc32, &body));
            assert_eq!(response.header("x-amz-checksum-type"), "FULL_OBJECT");
        }
        let response = cluster.send("GET", &format!("/{bucket}/to/a?attributes"), &[ALL_ATTRIBUTES], "").await.unwrap();
        assert_eq!(response.xml_element_text("PartsCount"), "");
    }
    assert_eq!(groups.len(), 2);
}

#[tokio::test]
async fn an_upload_without_an_algorithm_gets_the_default_one_over_the_whole_object() {
    let cluster = InMemoryCluster::new().await;
    let bodies = [pseudorandom_bytes(PART_LEN, 1), pseudorandom_bytes(77, 2)];
    let numbered: Vec<(u16, &Bytes)> = (1..).zip(&bodies).collect();
    let mode = ("x-amz-checksum-mode", "ENABLED");
    // The second case is a client that adds CRC32 to each part automatically.
    for (name, sdk) in [("CRC64NVME", None), ("CRC32", Some(("x-amz-sdk-checksum-algorithm", "CRC32")))] {
        let algorithm = checksum::algorithm_from_name(name).unwrap();
        let header = checksum::header_name(algorithm);
        let id = create_upload(&cluster, "key", &[]).await;
        for (number, body) in &numbered {
            let response = upload_part(&cluster, "key", &id, *number, sdk.as_slice(), (*body).clone()).await;
            let part_digest = checksum::format_checksum_base64(&checksum::compute(algorithm, body), None);
            assert_eq!(response.header(header.as_str()), part_digest);
        }
        let whole = checksum::format_checksum_base64(&checksum::compute(algorithm, &bodies.concat()), None);
        let target = format!("/bucket/key?uploadId={id}");
        let completion_body = complete_document(&numbered, None);
        let composite = [("x-amz-checksum-type", "COMPOSITE")];
        assert_eq!(
            cluster.send_expecting_error("POST", &target, &composite, completion_body.clone()).await,
            "InvalidRequest"
        );
        let completion = cluster.send("POST", &target, &[(header.as_str(), &whole)], completion_body).await.unwrap();
        assert_eq!(
            (
                completion.xml_element_text(checksum::xml_element_name(algorithm)),
                completion.xml_element_text("ChecksumType")
            ),
            (&*whole, "FULL_OBJECT")
        );
        let response = cluster.send("HEAD", "/bucket/key", &[mode], "").await.unwrap();
        assert_eq!(
            (response.header(header.as_str()), response.header("x-amz-checksum-type")),
            (&*whole, "FULL_OBJECT")
        );
    }
}

#[tokio::test]
async fn a_missing_upload_is_reported_before_the_body_is_read() {
    let cluster = InMemoryCluster::new().await;
    let id = create_upload(&cluster, "key", &[]).await;
    let complete = |key: &str, id: &str| format!("/bucket/{key}?uploadId={id}");
    assert_eq!(cluster.send_expecting_error("POST", &complete("key", &id), &[], "no document").await, "MalformedXML");
    assert_eq!(cluster.send_expecting_error("POST", &complete("other", &id), &[], "no document").await, "NoSuchUpload");
    cluster.send("DELETE", &complete("key", &id), &[], "").await.unwrap();
    assert_eq!(cluster.send_expecting_error("POST", &complete("key", &id), &[], "no document").await, "NoSuchUpload");
}

#[tokio::test]
async fn open_uploads_per_bucket_are_limited() {
    let cluster = InMemoryCluster::with_settings(GatewaySettings { open_uploads: 3, ..test_gateway_settings() }).await;
    let first = create_upload(&cluster, "key", &[]).await;
    for _ in 0..2 {
        create_upload(&cluster, "key", &[]).await;
    }
    let create_rejected = || cluster.send_expecting_error("POST", "/bucket/key?uploads", &[], "");
    assert_eq!(
        (create_rejected().await, create_rejected().await),
        ("InvalidRequest".to_owned(), "InvalidRequest".to_owned())
    );
    cluster.send("DELETE", &format!("/bucket/key?uploadId={first}"), &[], "").await.unwrap();
    create_upload(&cluster, "key", &[]).await;
    assert_eq!(create_rejected().await, "InvalidRequest");
}

#[tokio::test]
async fn an_object_of_parts_that_would_be_too_large_leaves_the_upload_open() {
    let max_len = (PART_LEN + 10) as u64;
    let cluster =
        InMemoryCluster::with_settings(GatewaySettings { max_object_len: max_len, ..test_gateway_settings() }).await;
    let id = create_upload(&cluster, "key", &[]).await;
    let bodies = [pseudorandom_bytes(PART_LEN, 1), pseudorandom_bytes(11, 2), pseudorandom_bytes(10, 3)];
    for (number, body) in (1..).zip(&bodies) {
        upload_part(&cluster, "key", &id, number, &[], body.clone()).await;
    }
    let target = format!("/bucket/key?uploadId={id}");
    let too_large = complete_document(&[(1, &bodies[0]), (2, &bodies[1])], None);
    assert_eq!(cluster.send_expecting_error("POST", &target, &[], too_large).await, "EntityTooLarge");
    assert_eq!(
        cluster.send_expecting_error("PUT", "/bucket/other", &[], pseudorandom_bytes(PART_LEN + 11, 4)).await,
        "EntityTooLarge"
    );
    cluster.send("POST", &target, &[], complete_document(&[(1, &bodies[0]), (3, &bodies[2])], None)).await.unwrap();
}
