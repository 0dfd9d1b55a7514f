"""A refused write names its cause: the failed condition, or the MinIO extension that Cairn lacks."""

import io
import json

import minio
import pytest
from minio.commonconfig import SnowballObject

from harness.expect import error
from harness.wire import Request, send

OTHER_ETAG = f'"{"0" * 32}"'
SNOWBALL = {"x-amz-meta-snowball-auto-extract": "true"}


def failed_condition(operation, **arguments):
    with error("PreconditionFailed", 412) as caught:
        operation(**arguments)
    return caught.value.response["Error"].get("Condition")


@pytest.mark.parametrize(("header", "value"), [("If-None-Match", "*"), ("If-Match", OTHER_ETAG)])
def test_a_failed_write_names_its_condition(s3, bucket, header, value):
    place = {"Bucket": bucket, "Key": "key"}
    for key in ["key", "source"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    upload = s3.create_multipart_upload(**place)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**place, UploadId=upload, PartNumber=1, Body=b"new")["ETag"]}
    for operation, arguments in [
        (s3.put_object, {"Body": b"new"}),
        # A large body is checked before it is read.
        (s3.put_object, {"Body": bytes(1 << 20)}),
        (s3.put_object, {"Body": b"new", "WriteOffsetBytes": 3}),
        (s3.copy_object, {"CopySource": f"{bucket}/source"}),
        (s3.complete_multipart_upload, {"UploadId": upload, "MultipartUpload": {"Parts": [part]}}),
    ]:
        assert failed_condition(operation, **place, **arguments, **{header.replace("-", ""): value}) == header


def test_deletes_annotations_and_forms_name_their_conditions(service, s3, bucket):
    place = {"Bucket": bucket, "Key": "key"}
    s3.put_object(**place)
    for arguments, condition in [
        ({"IfMatch": OTHER_ETAG}, "If-Match"),
        ({"IfMatchSize": 1}, "x-amz-if-match-size"),
        ({"IfMatchLastModifiedTime": 1}, "x-amz-if-match-last-modified-time"),
        ({"IfMatch": "*", "IfMatchSize": 1}, "If-Match,x-amz-if-match-size"),
    ]:
        assert failed_condition(s3.delete_object, **place, **arguments) == condition
    annotation = place | {"AnnotationName": "note", "ObjectIfMatch": OTHER_ETAG}
    assert failed_condition(s3.delete_object_annotation, **annotation) == "x-amz-object-if-match"
    assert b"<Condition>Bucket POST must" in send(service.port, Request("POST", f"/{bucket}", service.keys)).body


def test_a_snowball_upload_is_refused(service, user, s3, bucket):
    client = minio.Minio(f"127.0.0.1:{service.port}", user.access_key, user.secret_key, secure=False)
    with pytest.raises(minio.S3Error, match="Upload the files individually") as caught:
        client.upload_snowball_objects(bucket, [SnowballObject("file", data=io.BytesIO(b"text"), length=4)])
    assert caught.value.code == "NotImplemented"
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    s3.put_object(Bucket=bucket, Key="archive", Metadata={"snowball-auto-extract": "false"})


def test_a_stored_snowball_archive_can_be_imported_and_copied(cluster, service, s3, bucket):
    headers = SNOWBALL | {"x-cairn-import-modified": "1700000000000"}
    root = service.client(cluster.root)
    root.meta.events.register("before-call.s3.PutObject", lambda params, **_: params["headers"].update(headers))
    root.put_object(Bucket=bucket, Key="archive")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/archive")
    assert s3.head_object(Bucket=bucket, Key="copy")["Metadata"] == {"snowball-auto-extract": "true"}


def test_a_forced_delete_is_refused_where_it_would_leave_objects_behind(service, user, s3, bucket):
    def force_delete(key, keys=user):
        request = Request("DELETE", f"/{bucket}/{key}", keys, headers={"x-minio-force-delete": "true"})
        return send(service.port, request).status

    for key in ["empty/", "file", "file-2", "folder/file"]:
        s3.put_object(Bucket=bucket, Key=key)
    expected = {"folder": 501, "folder/": 501, "file": 204, "empty/": 204, "missing": 204, "k" * 1024: 204}
    assert {key: force_delete(key) for key in expected} == expected

    # A caller who may not list the bucket learns nothing about its keys.
    other = service.cluster.add_user(bucket)
    grant = {"Effect": "Allow", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    grant["Principal"] = {"CanonicalUser": other.user_id}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [grant]}))
    assert [force_delete(key, other) for key in ["folder", "missing", "folder/", "missing/"]] == [204, 204, 501, 501]

    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert force_delete("file-2") == 204
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["folder/file"]
