use cairn_gateway_testing::{InMemoryCluster, pseudorandom_bytes};

const TAGS: &str =
    "<Tagging><TagSet><Tag><Key>b</Key><Value>2</Value></Tag><Tag><Key>a</Key><Value/></Tag></TagSet></Tagging>";

/// Returns an object's tags, formatted as a query string.
async fn get_tags(cluster: &InMemoryCluster, key: &str) -> String {
    let response = cluster.send("GET", &format!("/bucket/{key}?tagging"), &[], "").await.unwrap();
    let text = response.text().replace("</Key><Value>", "=").replace("</Value></Tag>", "&").replace("<Tag><Key>", "");
    text.split_once("<TagSet>").unwrap().1.split_once("</TagSet>").unwrap().0.trim_end_matches('&').to_owned()
}

#[tokio::test]
async fn tags_are_set_replaced_and_deleted() {
    let cluster = InMemoryCluster::new().await;
    assert_eq!(cluster.send_expecting_error("PUT", "/bucket/k?tagging", &[], TAGS).await, "NoSuchKey");
    assert_eq!(cluster.send_expecting_error("GET", "/bucket/k?tagging", &[], "").await, "NoSuchKey");
    cluster.send("PUT", "/bucket/k", &[("x-amz-tagging", "x=y")], "body").await.unwrap();
    assert_eq!(get_tags(&cluster, "k").await, "x=y");
    cluster.send("PUT", "/bucket/k?tagging", &[], TAGS).await.unwrap();
    assert_eq!(get_tags(&cluster, "k").await, "a=&b=2");
    let response = cluster.send("HEAD", "/bucket/k", &[], "").await.unwrap();
    assert_eq!(
        (response.header("x-amz-tagging-count"), response.header("etag")),
        ("2", "\"841a2d689ad86bd1611447453c22c6fc\"")
    );
    for (body, code) in [("<Tagging/>", "MalformedXML"), (TAGS.replace("<Key>a", "<Key>aws:a").as_str(), "InvalidTag")]
    {
        assert_eq!(cluster.send_expecting_error("PUT", "/bucket/k?tagging", &[], body.to_owned()).await, code);
    }
    assert_eq!(
        cluster.send_expecting_error("PUT", "/bucket/k?tagging&versionId=x", &[], TAGS).await,
        "InvalidArgument"
    );
    assert_eq!(
        cluster.send_expecting_error("PUT", "/bucket/k", &[("x-amz-tagging", "a=1&a=1")], "new").await,
        "InvalidArgument"
    );
    assert_eq!(get_tags(&cluster, "k").await, "a=&b=2", "a rejected request changes nothing");
    assert_eq!(cluster.send("DELETE", "/bucket/k?tagging", &[], "").await.unwrap().status, 204);
    assert_eq!(get_tags(&cluster, "k").await, "");
    let response = cluster.send("GET", "/bucket/k", &[], "").await.unwrap();
    assert_eq!((response.header("x-amz-tagging-count"), &response.body[..]), ("", &b"body"[..]));
}

#[tokio::test]
async fn a_copy_has_the_tags_of_its_source_or_its_own() {
    let cluster = InMemoryCluster::new().await;
    for (source, body) in [("small", pseudorandom_bytes(10, 1)), ("large", pseudorandom_bytes(100_000, 1))] {
        cluster.send("PUT", &format!("/bucket/{source}"), &[("x-amz-tagging", "a=1")], body).await.unwrap();
        let from = format!("bucket/{source}");
        // A different checksum algorithm forces the bytes to be copied.
        for more in [("x-other", ""), ("x-amz-checksum-algorithm", "SHA256")] {
            for (directive, own, expected) in [("COPY", "b=2", "a=1"), ("REPLACE", "b=2", "b=2"), ("REPLACE", "", "")] {
                let headers = [
                    ("x-amz-copy-source", &*from),
                    ("x-amz-tagging-directive", directive),
                    ("x-amz-tagging", own),
                    more,
                ];
                cluster.send("PUT", "/bucket/copy", &headers, "").await.unwrap();
                assert_eq!(get_tags(&cluster, "copy").await, expected, "{source} {directive} {own} {more:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_multipart_upload_keeps_the_tags_it_was_created_with() {
    let cluster = InMemoryCluster::new().await;
    let created = cluster.send("POST", "/bucket/k?uploads", &[("x-amz-tagging", "a=1")], "").await.unwrap();
    let id = created.xml_element_text("UploadId").to_owned();
    let part = cluster.send("PUT", &format!("/bucket/k?partNumber=1&uploadId={id}"), &[], "part").await.unwrap();
    let document = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );
    cluster.send("POST", &format!("/bucket/k?uploadId={id}"), &[], document).await.unwrap();
    assert_eq!(get_tags(&cluster, "k").await, "a=1");
}

#[tokio::test]
async fn a_bucket_has_tags_of_its_own() {
    let cluster = InMemoryCluster::new().await;
    assert_eq!(cluster.send_expecting_error("GET", "/bucket?tagging", &[], "").await, "NoSuchTagSet");
    assert_eq!(cluster.send("PUT", "/bucket?tagging", &[], TAGS).await.unwrap().status, 204);
    assert_eq!(cluster.send("GET", "/bucket?tagging", &[], "").await.unwrap().xml_element_text("Key"), "a");
    cluster.send("DELETE", "/bucket?tagging", &[], "").await.unwrap();
    assert_eq!(cluster.send_expecting_error("GET", "/bucket?tagging", &[], "").await, "NoSuchTagSet");
}
