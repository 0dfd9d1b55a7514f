use http::HeaderValue;

use super::*;
use crate::operation::{Operation, RequestTarget};

/// Routes `METHOD URI`. A trailing ` copy` adds a copy source header.
fn route_to_operation(line: &str) -> Result<Operation, Code> {
    let row = route_to_spec(line)?;
    if row.is_implemented() { Ok(row.operation) } else { Err(unimplemented_operation_error(row).code) }
}

fn route_to_spec(line: &str) -> Result<&'static OperationSpec, Code> {
    let mut words = line.split(' ');
    let method: Method = words.next().unwrap().parse().unwrap();
    let uri = words.next().unwrap();
    let (path, query) = uri.split_once('?').map_or((uri, None), |(path, query)| (path, Some(query)));
    let mut headers = HeaderMap::new();
    if words.next() == Some("copy") {
        headers.insert("x-amz-copy-source", HeaderValue::from_static("/b/k"));
    }
    let target = RequestTarget::parse("127.0.0.1", path, query, &[]).unwrap();
    find_operation(&method, &target, &headers).map_err(|error| error.code)
}

#[test]
fn every_request_finds_its_operation() {
    use crate::operation::Operation as O;
    let table = [
        ("GET /", O::ListBuckets),
        ("GET /?events=a", O::ListenNotification),
        ("GET /b?events=a&events=b&prefix=", O::ListenBucketNotification),
        ("GET /?prefix=a&x-id=ListBuckets", O::ListBuckets),
        ("PUT /b", O::CreateBucket),
        ("PUT /b/", O::CreateBucket),
        ("PUT /b/?x-id=CreateBucket", O::CreateBucket),
        ("HEAD /b", O::HeadBucket),
        ("DELETE /b", O::DeleteBucket),
        ("GET /b", O::ListObjects),
        ("GET /b?list-type=1", O::ListObjects),
        ("GET /b?prefix=a&delimiter=/", O::ListObjects),
        ("GET /b/?list-type=2&prefix=a", O::ListObjectsV2),
        ("GET /b?versions", O::ListObjectVersions),
        ("GET /b?uploads=&prefix=a", O::ListMultipartUploads),
        ("GET /b?location", O::GetBucketLocation),
        ("GET /b?versioning", O::GetBucketVersioning),
        ("PUT /b?versioning", O::PutBucketVersioning),
        ("GET /b?acl", O::GetBucketAcl),
        ("POST /b?delete", O::DeleteObjects),
        ("POST /b", O::PostObject),
        ("POST /b/", O::PostObject),
        ("GET /b?analytics", O::ListBucketAnalyticsConfigurations),
        ("GET /b?analytics&id=a", O::GetBucketAnalyticsConfiguration),
        ("GET /b?tagging", O::GetBucketTagging),
        ("PUT /b/k?tagging", O::PutObjectTagging),
        ("GET /b/k", O::GetObject),
        ("GET /b/k?partNumber=1", O::GetObject),
        ("GET /b/k?versionId=null", O::GetObject),
        ("GET /b/k?response-content-type=a&unknown=1", O::GetObject),
        ("GET /b/k?list-type=2", O::GetObject),
        ("GET /b//", O::GetObject),
        ("HEAD /b/k", O::HeadObject),
        ("PUT /b/k", O::PutObject),
        ("PUT /b/k?x-id=PutObject", O::PutObject),
        ("PUT /b/k copy", O::CopyObject),
        ("DELETE /b/k", O::DeleteObject),
        ("DELETE /b/k?versionId=null", O::DeleteObject),
        ("GET /b/k?acl", O::GetObjectAcl),
        ("GET /b/k?attributes", O::GetObjectAttributes),
        ("POST /b/k?uploads", O::CreateMultipartUpload),
        ("PUT /b/k?partNumber=1&uploadId=u", O::UploadPart),
        ("PUT /b/k?partNumber=1&uploadId=u copy", O::UploadPartCopy),
        ("POST /b/k?uploadId=u", O::CompleteMultipartUpload),
        ("DELETE /b/k?uploadId=u", O::AbortMultipartUpload),
        ("GET /b/k?uploadId=u", O::ListParts),
    ];
    for (line, operation) in table {
        assert_eq!(route_to_operation(line), Ok(operation), "{line}");
    }
}

#[test]
fn unimplemented_operations_are_reported_and_never_misrouted() {
    for row in OPERATION_TABLE.iter().filter(|row| !row.is_implemented() && !row.subresource.is_empty()) {
        let key = if row.level == ResourceLevel::Object { "k" } else { "" };
        let mark = if let OperationSelector::Parameter(name) = row.mark { name } else { "x" };
        let line = format!("{} /b/{key}?{}&{mark}=1", row.method, row.subresource);
        assert_eq!(route_to_operation(&line), Err(Code::NotImplemented), "{line}");
        if row.mark != OperationSelector::Nothing {
            // Without its distinguishing parameter, the subresource belongs to other rows.
            continue;
        }
        // A method that S3 does not define for the subresource is rejected too.
        for method in ["GET", "PUT", "DELETE", "POST"] {
            let line = format!("{method} /b/{key}?{}", row.subresource);
            assert!(
                matches!(route_to_operation(&line), Err(Code::NotImplemented | Code::MethodNotAllowed))
                    || is_built(&line),
                "{line}"
            );
        }
    }
    assert_eq!(route_to_operation("PUT /b?intelligent-tiering"), Err(Code::NotImplemented));
}

/// Whether the request routes to its subresource, and that is implemented for the method.
fn is_built(line: &str) -> bool {
    route_to_spec(line)
        .is_ok_and(|row| row.is_implemented() && line.ends_with(row.subresource) && !row.subresource.is_empty())
}

#[test]
fn a_write_with_an_unknown_subresource_is_rejected() {
    for line in [
        "PUT /b?tomorrow",
        "PUT /b/k?tomorrow=",
        "DELETE /b/?tomorrow",
        "DELETE /b/k?tomorrow",
        "PUT /b/k?tomorrow copy",
    ] {
        assert_eq!(route_to_operation(line), Err(Code::NotImplemented), "{line}");
    }
    assert_eq!(route_to_operation("GET /b/k?tomorrow"), Ok(Operation::GetObject));
    assert_eq!(route_to_operation("PUT /b/k?X-Amz-Security-Token="), Ok(Operation::PutObject));
    assert_eq!(route_to_operation("PUT /b/k?tomorrow=1"), Ok(Operation::PutObject));
}

#[test]
fn a_method_without_an_operation_is_not_allowed() {
    for line in [
        "PUT /",
        "POST /",
        "DELETE /",
        "HEAD /",
        "PATCH /b",
        "PATCH /b/k",
        "POST /b/k",
        "DELETE /b?acl",
        "DELETE /b?uploads",
        "DELETE /b?versions",
        "PUT /b?location",
        "GET /b?delete",
        "POST /b?uploads",
        "OPTIONS /b",
        "DELETE /b/k?acl",
        "PUT /b/k?uploads",
        "GET /b/k?uploads",
        "PUT /b/k?attributes",
    ] {
        assert_eq!(route_to_operation(line), Err(Code::MethodNotAllowed), "{line}");
    }
}

#[test]
fn parameter_order_does_not_affect_routing() {
    for query in ["acl&location", "location&acl", "uploads&versions", "policy&acl", "acl&policy"] {
        assert_eq!(route_to_operation(&format!("GET /b?{query}")), Err(Code::InvalidArgument), "{query}");
    }
    for query in ["uploadId=u&uploads", "uploads&uploadId=u", "uploadId=u&uploadId=v", "uploadId=v&uploadId=u"] {
        assert_eq!(route_to_operation(&format!("POST /b/k?{query}")), Err(Code::InvalidArgument), "{query}");
    }
    assert_eq!(route_to_operation("DELETE /b?tagging&acl"), Err(Code::InvalidArgument));
    assert_eq!(route_to_operation("GET /b?prefix=a&prefix=b"), Err(Code::InvalidArgument));
    assert_eq!(route_to_operation("GET /b?prefix=a&prefix=a&acl&acl"), Ok(Operation::GetBucketAcl));
}

#[test]
fn a_part_upload_needs_both_its_number_and_its_upload_id() {
    assert_eq!(route_to_operation("PUT /b/k?partNumber=1"), Err(Code::InvalidArgument));
    assert_eq!(route_to_operation("PUT /b/k?uploadId=u"), Err(Code::InvalidArgument));
}
