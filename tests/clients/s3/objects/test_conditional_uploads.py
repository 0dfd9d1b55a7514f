"""A condition on CreateMultipartUpload, where minio-go sends it, stays with the upload until its completion."""

import json
import tarfile

import pytest

from harness.data_fixture import Store
from harness.expect import error
from harness.pages import TOP

OTHER_ETAG = f'"{"0" * 32}"'


def begin(s3, bucket, **headers):
    """Creates an upload of one part with these headers, and returns the arguments that complete it."""

    def add_headers(request, **_):
        for name, value in headers.items():
            request.headers[name.replace("_", "-")] = value

    s3.meta.events.register("before-sign.s3.CreateMultipartUpload", add_headers)
    try:
        upload = {"Bucket": bucket, "Key": "key"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    finally:
        s3.meta.events.unregister("before-sign.s3.CreateMultipartUpload", add_headers)
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"parts")["ETag"]
    return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}


def put(s3, bucket, body):
    return s3.put_object(Bucket=bucket, Key="key", Body=body)["ETag"]


def content(s3, bucket):
    return s3.get_object(Bucket=bucket, Key="key")["Body"].read()


def test_only_the_first_of_two_uploads_creates_the_object(s3, bucket):
    first, second = (begin(s3, bucket, if_none_match="*") for _ in range(2))
    etag = s3.complete_multipart_upload(**first)["ETag"]
    assert s3.complete_multipart_upload(**first)["ETag"] == etag
    with error("PreconditionFailed", 412) as refusal:
        s3.complete_multipart_upload(**second)
    assert refusal.value.response["Error"]["Condition"] == "If-None-Match"
    # The object does not inherit the condition.
    s3.copy_object(Bucket=bucket, Key="key", CopySource=f"{bucket}/key", MetadataDirective="REPLACE")


def test_a_condition_that_already_fails_opens_no_upload(s3, bucket):
    with error("NoSuchKey", 404):
        begin(s3, bucket, if_match=OTHER_ETAG)
    put(s3, bucket, b"first")
    for headers in [{"if_none_match": "*"}, {"if_match": OTHER_ETAG}]:
        with error("PreconditionFailed", 412):
            begin(s3, bucket, **headers)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def test_the_conditions_of_the_creation_and_of_the_completion_must_both_hold(s3, bucket):
    upload = begin(s3, bucket, if_match=put(s3, bucket, b"first"))
    second = put(s3, bucket, b"second")
    for condition in [{}, {"IfMatch": second}]:
        with error("PreconditionFailed", 412):
            s3.complete_multipart_upload(**upload, **condition)
    assert content(s3, bucket) == b"second"
    put(s3, bucket, b"first")
    with error("PreconditionFailed", 412):
        s3.complete_multipart_upload(**upload, IfNoneMatch="*")
    s3.complete_multipart_upload(**upload)
    assert content(s3, bucket) == b"parts"


def test_an_encrypted_upload_keeps_its_condition(s3, bucket):
    upload = begin(s3, bucket, if_none_match="*", x_amz_server_side_encryption="AES256")
    put(s3, bucket, b"first")
    with error("PreconditionFailed", 412):
        s3.complete_multipart_upload(**upload)


def test_a_condition_on_an_etag_needs_the_right_to_read(s3, bucket):
    etag = put(s3, bucket, b"first")
    upload = begin(s3, bucket, if_match=etag)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    with error("AccessDenied", 403):
        begin(s3, bucket, if_match=etag)
    with error("AccessDenied", 403):
        s3.complete_multipart_upload(**upload)
    s3.delete_object(Bucket=bucket, Key="key")
    s3.complete_multipart_upload(**begin(s3, bucket, if_none_match="*"))


@pytest.mark.full
def test_below_level_7_the_condition_is_refused_and_the_error_names_the_upgrade(tmp_path):
    with tarfile.open(TOP / "tests/fixtures/level-6.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = Store(tmp_path, 6)
    try:
        with error("NotImplemented", 501) as refusal:
            begin(store.s3(), "plain", if_none_match="*")
        assert "cairn upgrade finish" in refusal.value.response["Error"]["Message"]
        store.cairn("upgrade", "finish")
        store.s3().complete_multipart_upload(**begin(store.s3(), "plain", if_none_match="*"))
    finally:
        store.process.kill()
