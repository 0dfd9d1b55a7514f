"""Error codes, headers and multipart checksums for which Cairn returns what AWS S3 returns."""

import base64
import datetime
import hashlib

import pytest
import requests

from harness.expect import error
from s3.objects.test_checksums import of, quiet
from s3.protocol.test_payloads import Chunked

PART = bytes(range(256)) * (5 << 12)
CUSTOMER_KEY = b"k" * 32
SSE_C = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(CUSTOMER_KEY).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(CUSTOMER_KEY).digest()).decode(),
}


def start_upload(s3, bucket, **options):
    """Creates an upload without a checksum algorithm, and returns the parameters that name it."""
    target = {"Bucket": bucket, "Key": "key"}
    created = s3.create_multipart_upload(**target, **options)
    assert "ChecksumAlgorithm" not in created
    return target | {"UploadId": created["UploadId"]}


def test_a_part_number_past_the_end_is_416(s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"x")
    with error("InvalidPartNumber", 416):
        s3.get_object(Bucket=bucket, Key="key", PartNumber=2)
    with error("416", 416):
        s3.head_object(Bucket=bucket, Key="key", PartNumber=2)


@pytest.mark.parametrize("span", ["bytes=0-5", "bytes=5-9"])
def test_a_copy_range_past_the_source_is_an_invalid_argument(service, bucket, span):
    s3 = quiet(service)
    s3.put_object(Bucket=bucket, Key="source", Body=b"01234")
    with error("InvalidArgument", 400):
        s3.upload_part_copy(
            **start_upload(s3, bucket), PartNumber=1, CopySource=f"{bucket}/source", CopySourceRange=span
        )


def test_a_malformed_checksum_is_an_invalid_request(service, bucket):
    s3 = quiet(service)
    upload = start_upload(s3, bucket)
    with error("InvalidRequest", 400):
        s3.put_object(Bucket=bucket, Key="key", Body=b"x", ChecksumSHA256="bad")
    with error("InvalidRequest", 400):
        s3.upload_part(**upload, PartNumber=1, Body=b"x", ChecksumCRC32="bad")
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
    with error("InvalidRequest", 400):
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, ChecksumCRC64NVME="bad")


def test_eleven_tags_are_a_bad_request(s3, bucket):
    with error("BadRequest", 400):
        s3.put_object(Bucket=bucket, Key="key", Tagging="&".join(f"k{number}=v" for number in range(11)))


@pytest.mark.parametrize("header", ["=", "=v", "a=b&=v"])
def test_a_tagging_header_with_an_empty_key_is_an_invalid_argument(s3, bucket, header):
    with error("InvalidArgument", 400):
        s3.put_object(Bucket=bucket, Key="key", Tagging=header)


def test_a_malformed_version_id_is_an_invalid_argument(s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"x")
    version = {"Key": "key", "VersionId": "abc"}
    for call in (s3.get_object, s3.get_object_tagging, s3.get_object_acl, s3.delete_object):
        with error("InvalidArgument", 400):
            call(Bucket=bucket, **version)
    with error("InvalidArgument", 400):
        s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, **version})
    result = s3.delete_objects(Bucket=bucket, Delete={"Objects": [version, {"Key": "other"}]})
    assert [(entry["Key"], entry["Code"]) for entry in result["Errors"]] == [("key", "InvalidArgument")]
    assert [entry["Key"] for entry in result["Deleted"]] == ["other"]
    with error("NoSuchVersion", 404):
        s3.get_object(Bucket=bucket, Key="key", VersionId="0" * 24)


@pytest.mark.parametrize("frames", [b"zz\r\nnew\r\n0\r\n\r\n", b"2\r\nnew\r\n0\r\n\r\n"])
def test_broken_chunk_framing_is_an_incomplete_body(service, bucket, frames):
    trailer = ("x-amz-checksum-crc32", of("CRC32", b"new"))
    request = Chunked(service, f"/{bucket}/key", b"new", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", trailer=trailer)
    response = requests.put(f"{service.url}/{bucket}/key", data=frames, headers=request.headers, timeout=30)
    assert response.status_code == 400 and "<Code>IncompleteBody</Code>" in response.text, response.text


@pytest.mark.parametrize("location", ["elsewhere", "/" + "x" * 3000], ids=["relative", "long"])
def test_a_bad_website_redirect_is_an_invalid_redirect_location(s3, bucket, location):
    with error("InvalidRedirectLocation", 400):
        s3.put_object(Bucket=bucket, Key="key", WebsiteRedirectLocation=location)


def test_a_request_for_a_version_gets_no_expiration(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    rule = {"ID": "rule", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1000}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    version = s3.put_object(Bucket=bucket, Key="key", Body=b"x")["VersionId"]
    for call in (s3.head_object, s3.get_object):
        assert 'rule-id="rule"' in call(Bucket=bucket, Key="key")["Expiration"]
        assert "Expiration" not in call(Bucket=bucket, Key="key", VersionId=version)


def test_a_retention_date_keeps_its_milliseconds(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    target = {"Bucket": bucket, "Key": "key"}
    until = datetime.datetime(2099, 1, 1, microsecond=123_000, tzinfo=datetime.timezone.utc)
    # botocore drops the fraction from a date in a header, but not from one in a body.
    s3.put_object(**target, Body=b"x")
    s3.put_object_retention(**target, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
    assert s3.head_object(**target)["ObjectLockRetainUntilDate"] == until
    retention = s3.get_object_retention(**target)["Retention"]
    assert retention["RetainUntilDate"] == until
    # Sending back the reported date does not shorten the retention, but an earlier date in the same second does.
    s3.put_object_retention(**target, Retention=retention)
    with error("AccessDenied", 403):
        s3.put_object_retention(**target, Retention=retention | {"RetainUntilDate": until.replace(microsecond=0)})


@pytest.mark.parametrize("mode", ["GOVERNANCE", "COMPLIANCE"])
def test_a_retention_date_that_was_stored_rounded_up_can_be_sent_again(s3, bucket, mode):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    target = {"Bucket": bucket, "Key": "key"}
    original = datetime.datetime(2099, 1, 1, microsecond=123_000, tzinfo=datetime.timezone.utc)
    # What 0.2.0 stored for the original date.
    stored = original.replace(second=1, microsecond=0)
    s3.put_object(**target, Body=b"x", ObjectLockMode=mode, ObjectLockRetainUntilDate=stored)
    s3.put_object_retention(**target, Retention={"Mode": mode, "RetainUntilDate": original})
    with error("AccessDenied", 403):
        s3.put_object_retention(**target, Retention={"Mode": mode, "RetainUntilDate": original.replace(microsecond=0)})
    assert s3.get_object_retention(**target)["Retention"] == {"Mode": mode, "RetainUntilDate": stored}


@pytest.mark.parametrize("source", ["responses", "listing"])
def test_an_sse_c_upload_is_completed_with_what_its_parts_returned(service, bucket, source):
    s3 = quiet(service)
    s3.put_object(Bucket=bucket, Key="source", Body=PART)
    upload = start_upload(s3, bucket, **SSE_C)
    results = [
        s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"{bucket}/source", **SSE_C)["CopyPartResult"],
        s3.upload_part(**upload, PartNumber=2, Body=b"tail", **SSE_C),
    ]
    if source == "listing":
        results = s3.list_parts(**upload, **SSE_C)["Parts"]
    parts = [
        {"PartNumber": number}
        | {name: value for name, value in result.items() if name.startswith(("ETag", "Checksum"))}
        for number, result in enumerate(results, 1)
    ]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket=bucket, Key="key", **SSE_C)["Body"].read() == PART + b"tail"


@pytest.mark.both_paths
@pytest.mark.parametrize(
    "encryption", [{}, {"ServerSideEncryption": "AES256"}, SSE_C], ids=["plain", "sse-s3", "sse-c"]
)
@pytest.mark.parametrize("tail, tail_algorithm", [(b"tail", "CRC32"), (b"", "CRC32"), (b"tail", "CRC64NVME")])
@pytest.mark.sample(5)
def test_crc32_parts_are_completed_with_a_crc64nvme(service, bucket, encryption, tail, tail_algorithm):
    s3 = quiet(service)
    key = SSE_C if encryption is SSE_C else {}
    upload = start_upload(s3, bucket, **encryption)
    parts = []
    for number, body, algorithm in [(1, PART, "CRC32"), (2, tail, tail_algorithm)]:
        checksum = {f"Checksum{algorithm}": of(algorithm, body)}
        etag = s3.upload_part(**upload, PartNumber=number, Body=body, **checksum, **key)["ETag"]
        parts.append({"PartNumber": number, "ETag": etag, **checksum})
    request = upload | key | {"MultipartUpload": {"Parts": parts}}
    with error("BadDigest", 400):
        s3.complete_multipart_upload(**request, ChecksumCRC64NVME=base64.b64encode(bytes(8)).decode())
    whole = of("CRC64NVME", PART + tail)
    assert s3.complete_multipart_upload(**request, ChecksumCRC64NVME=whole)["ChecksumCRC64NVME"] == whole
    stored = s3.get_object(Bucket=bucket, Key="key", ChecksumMode="ENABLED", **key)
    assert (stored["ChecksumCRC64NVME"], stored["Body"].read()) == (whole, PART + tail)


def test_a_self_copy_applies_the_default_encryption(s3, bucket):
    target = {"Bucket": bucket, "Key": "key"}
    s3.put_object(**target, Body=b"text", Metadata={"a": "b"})
    with error("InvalidRequest", 400):
        s3.copy_object(**target, CopySource=target)
    for algorithm in ("AES256", "aws:kms"):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}}
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
        s3.copy_object(**target, CopySource=target)
        stored = s3.get_object(**target)
        assert (stored["ServerSideEncryption"], stored["Metadata"], stored["Body"].read()) == (
            algorithm,
            {"a": "b"},
            b"text",
        )
        with error("InvalidRequest", 400):
            s3.copy_object(**target, CopySource=target)


def test_a_self_copy_drops_the_customer_key(s3, bucket):
    target = {"Bucket": bucket, "Key": "key"}
    s3.put_object(**target, Body=b"text", **SSE_C)
    s3.copy_object(**target, CopySource=target, **{f"CopySource{name}": value for name, value in SSE_C.items()})
    stored = s3.get_object(**target)
    assert (stored["ServerSideEncryption"], stored["Body"].read()) == ("AES256", b"text")
