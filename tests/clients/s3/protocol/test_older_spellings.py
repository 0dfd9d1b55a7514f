"""Requests as scripts and older SDKs spell them. MinIO accepts each of them too."""

import base64
import datetime
import hashlib
import re
from urllib.parse import urlencode

import pytest

from conftest import REGION
from harness.wire import HOST, Request, send, signature


@pytest.fixture
def call(service, s3, bucket):
    """Sends a signed request to the bucket, which holds the object `key`."""
    s3.put_object(Bucket=bucket, Key="key", Body=b"content", Metadata={"kept": "yes"})

    def call(method, target, body="", **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers["content-md5"] = base64.b64encode(hashlib.md5(body.encode()).digest()).decode()
        return send(service.port, Request(method, f"/{bucket}{target}", service.keys, body.encode(), headers))

    return call


def presign_as_javascript(keys, path, listed, **parameters):
    """Lists the headers `listed` in `SignedHeaders`, and repeats their values in the query."""
    time = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
    covered = {"host": HOST} | listed
    query = parameters | listed | {"X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Date": time, "X-Amz-Expires": "600"}
    query["X-Amz-Credential"] = f"{keys.access_key}/{time[:8]}/{REGION}/s3/aws4_request"
    query["X-Amz-SignedHeaders"] = ";".join(sorted(covered))
    target = f"{path}?{urlencode(query)}"
    signed = signature(Request("PUT", target, keys), target, covered, "UNSIGNED-PAYLOAD", time)
    return f"{target}&X-Amz-Signature={signed}"


def test_a_presigned_upload_takes_its_signed_headers_from_the_query(service, s3, bucket):
    def put(target, headers=None):
        return send(service.port, Request("PUT", target, None, b"content", headers or {}))

    options = {"x-amz-acl": "private", "x-amz-meta-a": "b"}
    target = presign_as_javascript(service.keys, f"/{bucket}/key", options, **{"Content-Type": "text/csv"})
    for headers, content_type in [({}, "text/csv"), (options | {"content-type": "text/plain"}, "text/plain")]:
        assert put(target, headers).status == 200
        stored = s3.head_object(Bucket=bucket, Key="key")
        assert (stored["Metadata"], stored["ContentType"]) == ({"a": "b"}, content_type)
    assert put(target, {"x-amz-meta-a": "other"}).status == 403
    changed = put(target.replace("x-amz-meta-a=b", "x-amz-meta-a=c"))
    assert (changed.status, b"is missing" in changed.body) == (403, False)

    # Leaving out a listed checksum must not be a way around it.
    for name, value in [("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-content-sha256", "0" * 64)]:
        assert put(presign_as_javascript(service.keys, f"/{bucket}/checked", {name: value})).status == 403
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1


def test_documents_may_have_the_root_elements_of_the_early_javascript_sdk(call, s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="parts")["UploadId"]
    etag = dict(call("PUT", f"/parts?partNumber=1&uploadId={upload}", "part").headers)["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag><ChecksumCRC32/><ChecksumSHA1/></Part>"
    for root, status in [("MultipartUpload", 400), ("CompletedMultipartUpload", 200)]:
        assert call("POST", f"/parts?uploadId={upload}", f"<{root}>{part}</{root}>").status == status
    assert s3.get_object(Bucket=bucket, Key="parts")["Body"].read() == b"part"

    rule = "<Rule><Prefix>old</Prefix><Status>Enabled</Status><Expiration><Days>9</Days></Expiration></Rule>"
    call("PUT", "?lifecycle", f"<BucketLifecycleConfiguration>{rule}</BucketLifecycleConfiguration>")
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"][0]["Expiration"] == {"Days": 9}

    status = "<Status>Enabled</Status><MFADelete>Disabled</MFADelete>"
    assert call("PUT", "?versioning", f"<VersioningConfiguration>{status}</VersioningConfiguration>").status == 200
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    s3.put_object(Bucket=bucket, Key="key")
    call("PUT", "/key?legal-hold", "<ObjectLockLegalHold><Status>ON</Status></ObjectLockLegalHold>")
    retention = "<Mode>GOVERNANCE</Mode><RetainUntilDate>2100-01-01T00:00:00Z</RetainUntilDate>"
    call("PUT", "/key?retention", f"<ObjectLockRetention>{retention}</ObjectLockRetention>")
    locked = s3.head_object(Bucket=bucket, Key="key")
    assert (locked["ObjectLockLegalHoldStatus"], locked["ObjectLockMode"]) == ("ON", "GOVERNANCE")


def test_a_declaration_may_follow_white_space_and_name_an_encoding_that_changes_nothing(call):
    def delete(start, key, quiet=""):
        response = call("POST", "?delete", f"{start}<Delete>{quiet}<Object><Key>{key}</Key></Object></Delete>")
        return response.status, b"<Deleted>" in response.body

    assert delete('\n  <?xml version="1.0"?>\n', "a") == (200, True)
    for encoding in ("ISO-8859-1", "utf-16"):
        declaration = f'<?xml version="1.0" encoding="{encoding}"?>'
        assert (delete(declaration, "a"), delete(declaration, "ä")) == ((200, True), (400, False))
    assert (delete("", "a", "<Quiet>1</Quiet>"), delete("", "a", "<Quiet/>")) == ((200, False), (200, True))


def test_an_empty_option_counts_as_absent(call, s3, bucket):
    for query in ["prefix=&marker=&max-keys=", "versions&max-keys=", "list-type=2&max-keys=&fetch-owner=1"]:
        listing = call("GET", f"?{query}&encoding-type=URL").body
        assert all(each in listing for each in [b"<MaxKeys>1000<", b"<Key>key<", b"<Owner>", b"<EncodingType>url<"])
    assert b"<MaxUploads>1000<" in call("GET", "?uploads&max-uploads=").body
    empty = {"x-amz-metadata-directive": "", "x-amz-tagging-directive": "", "x-amz-checksum-algorithm": ""}
    assert call("PUT", "/copy", x_amz_copy_source=f"{bucket}/key", **empty).status == 200
    assert s3.head_object(Bucket=bucket, Key="copy")["Metadata"] == {"kept": "yes"}
    assert call("PUT", "/new", "content", x_amz_sdk_checksum_algorithm="").status == 200
    # A guard is never dropped.
    assert call("PUT", "/key", if_match="").status == 412


def test_reads_and_deletes_ignore_the_options_of_an_upload(call):
    options = {"x_amz_acl": "public-read", "x_amz_tagging": "a=b"}
    requests = [("GET", ""), ("GET", "/key"), ("HEAD", "/key"), ("DELETE", "/key")]
    assert [call(*request, **options).status for request in requests] == [200, 200, 200, 204]


def test_a_conditional_date_may_have_a_one_digit_day(call):
    assert call("GET", "/key", if_unmodified_since="Sun, 6 Nov 1994 08:49:37 GMT").status == 412


def test_listings_have_the_elements_of_s3_in_its_order(call, s3, bucket):
    def elements(query):
        return re.findall(r"<(\w+)>", call("GET", f"?{query}").body.decode().partition("<IsTruncated>")[0])

    s3.put_object(Bucket=bucket, Key="last")
    page, options = "max-keys=1&delimiter=/", ["MaxKeys", "Delimiter"]
    assert elements(page) == ["Name", "Prefix", "Marker", "NextMarker", *options]
    assert elements(f"list-type=2&{page}") == ["Name", "Prefix", "NextContinuationToken", "KeyCount", *options]
    markers = ["KeyMarker", "VersionIdMarker", "NextKeyMarker", "NextVersionIdMarker"]
    assert elements(f"versions&{page}") == ["Name", "Prefix", *markers, *options]
    assert elements("uploads")[:5] == ["Bucket", "KeyMarker", "UploadIdMarker", "NextKeyMarker", "NextUploadIdMarker"]
