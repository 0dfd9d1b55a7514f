"""`fsck --verify` names versions that contradict their multipart ETag, and an import can replace their content."""

import datetime
import hashlib
import json
import os
import subprocess
import tarfile

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Service
from harness.data_fixture import Store
from harness.fixture_checks import FIXTURES
from harness.sites import versioned_bucket

RIGHT, SCRAMBLED, OTHER = [b"right"], [b"thgir"], [b"other"]
LOCK = {
    "ObjectLockMode": "COMPLIANCE",
    "ObjectLockRetainUntilDate": datetime.datetime(2120, 1, 1, tzinfo=datetime.timezone.utc),
}
FOREIGN = {"x-cairn-foreign-etag": "true"}
SSE = {"ServerSideEncryption": "AES256"}


def etag_of(parts):
    return f"{hashlib.md5(b''.join(hashlib.md5(part).digest() for part in parts)).hexdigest()}-{len(parts)}"


def call(s3, operation, headers, **arguments):
    def add(request, **_):
        for name, value in headers.items():
            request.headers[name] = value

    s3.meta.events.register("before-sign.s3", add)
    try:
        return getattr(s3, operation)(**arguments)
    finally:
        s3.meta.events.unregister("before-sign.s3", add)


def begin(s3, at, parts, headers, **options):
    """Uploads the parts, and returns the arguments of the completion."""
    upload = at | {"UploadId": call(s3, "create_multipart_upload", headers, **at, **options)["UploadId"]}
    listed = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)
    ]
    return upload | {"MultipartUpload": {"Parts": listed}}


def import_as(s3, at, parts, claimed, headers=None, **options):
    """Stores `parts` under the ETag of `claimed`, and returns the header that replaces that version."""
    etag = {"x-cairn-import-etag": etag_of(claimed)} | (headers or {})
    version = call(s3, "complete_multipart_upload", etag, **begin(s3, at, parts, {}, **options)).get("VersionId")
    return {"x-cairn-import-replaces": f"{version or 'null'} {etag_of(claimed)}"}


def replace(s3, at, parts, replaces, claimed=None):
    etag = {"x-cairn-import-etag": etag_of(claimed)} | FOREIGN if claimed else {}
    return call(s3, "complete_multipart_upload", replaces | etag, **begin(s3, at, parts, replaces))


def version_of(replaces):
    return replaces["x-cairn-import-replaces"].split()[0]


def read(s3, at, replaces):
    """Returns a version's content, and all else that a replacement with the same ETag must keep."""
    at = at | {"VersionId": version_of(replaces)}
    response = s3.get_object(**at)
    kept = {name: value for name, value in response.items() if not name.startswith(("Body", "Response", "Checksum"))}
    listed = s3.list_object_versions(Bucket=at["Bucket"], Prefix=at["Key"])["Versions"]
    order = [(version["VersionId"], version["LastModified"]) for version in listed]
    return [response["Body"].read()], (kept, order, s3.get_object_tagging(**at)["TagSet"])


def lineage_headers(s3, operation, **arguments):
    headers = {"x-cairn-read-lineage": "true", "x-cairn-read-content-etag": "true"}
    return call(s3, operation, headers, **arguments)["ResponseMetadata"]["HTTPHeaders"]


def fsck(store, *flags):
    command = [BINARY, "fsck", "--verify", *flags, "--endpoint", store.process.url]
    return subprocess.run(command, env=os.environ | store.environment, capture_output=True, text=True, check=False)


@pytest.fixture
def level_7(tmp_path):
    with tarfile.open(FIXTURES / "level-7.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = Store(tmp_path, 7)
    yield store
    store.process.kill()


@pytest.fixture
def root(cluster):
    return Service(cluster.gateway.url, cluster.gateway.port, cluster.root, cluster).client()


def test_wrong_content_is_named_at_level_7_and_replaced_at_level_8(level_7):
    s3 = level_7.s3()
    bucket = versioned_bucket(s3, lock=True)
    first = bytes(5 << 20)
    attributes = LOCK | {"Metadata": {"a": "b"}, "ContentType": "text/x", "Tagging": "c=d"}
    wrong = []
    for key, options in [("plain", attributes), ("sealed", attributes | SSE), ("sealed", SSE)]:
        at = {"Bucket": bucket, "Key": key}
        wrong.append((at, import_as(s3, at, SCRAMBLED, RIGHT, **options), RIGHT))
    at = {"Bucket": bucket, "Key": "foreign"}
    wrong.append((at, import_as(s3, at, OTHER, RIGHT), OTHER))
    s3.create_bucket(Bucket="intact")
    for key, options in [("plain", {}), ("sealed", SSE), ("kms", {"ServerSideEncryption": "aws:kms"})]:
        at = {"Bucket": "intact", "Key": key}
        s3.complete_multipart_upload(**begin(s3, at, [first, b"12"], {}, **options))
        s3.put_object(**at, Body=b"3", WriteOffsetBytes=len(first) + 2)

    named = [f"s3://{bucket}/{at['Key']}?versionId={version_of(replaces)}" for at, replaces, _ in wrong]
    assert sorted(json.loads(fsck(level_7, "--json").stdout)["wrong_etags"]) == sorted(named)
    report = fsck(level_7)
    assert report.returncode == 1
    assert all(text in report.stdout for text in [*named, "cairn import repair DIRECTORIES"])
    assert lineage_headers(s3, "head_object", **wrong[0][0])["x-cairn-content-etag"] == etag_of(SCRAMBLED)
    assert "x-cairn-content-etag" not in lineage_headers(s3, "head_object", **wrong[1][0])
    assert "x-cairn-import-can-replace" not in lineage_headers(s3, "head_bucket", Bucket=bucket)
    with pytest.raises(ClientError, match=r"InvalidRequest.*needs cluster level 8"):
        begin(s3, wrong[0][0], RIGHT, wrong[0][1])

    level_7.cairn("upgrade", "finish")
    assert lineage_headers(s3, "head_bucket", Bucket=bucket)["x-cairn-import-can-replace"] == "true"
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    s3.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    level_7.cairn("quota", bucket, "--bytes", "1")
    for at, replaces, content in wrong:
        _, kept = read(s3, at, replaces)
        assert replace(s3, at, content, replaces, RIGHT)["VersionId"] == version_of(replaces)
        assert read(s3, at, replaces) == (content, kept)
    import_as(s3, {"Bucket": "intact", "Key": "foreign"}, OTHER, RIGHT, FOREIGN)
    assert "Clean." in fsck(level_7).stdout
    # As the command of 0.5.0 would, also at level 8.
    import_as(s3, {"Bucket": "intact", "Key": "unaware"}, SCRAMBLED, RIGHT)
    assert json.loads(fsck(level_7, "--json").stdout)["wrong_etags"] == ["s3://intact/unaware?versionId=null"]


def test_other_bytes_need_an_unlocked_version_and_the_right_to_delete_it(root):
    bucket = versioned_bucket(root, lock=True)
    locked, denied, free = ({"Bucket": bucket, "Key": key} for key in ("locked", "denied", "free"))
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObjectVersion"}
    deny["Resource"] = f"arn:aws:s3:::{bucket}/denied"
    root.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    for at, options in [(locked, LOCK), (denied, {})]:
        replaces = import_as(root, at, SCRAMBLED, RIGHT, **options)
        for parts, claimed in [(OTHER, RIGHT), (RIGHT, OTHER)]:
            with pytest.raises(ClientError, match="AccessDenied"):
                replace(root, at, parts, replaces, claimed)
        replace(root, at, RIGHT, replaces)
        # Once the content has its ETag, bytes with the same MD5 prove nothing.
        with pytest.raises(ClientError, match="AccessDenied"):
            replace(root, at, RIGHT, replaces)
        assert read(root, at, replaces)[0] == RIGHT
    replaces = import_as(root, free, SCRAMBLED, RIGHT)
    assert replace(root, free, OTHER, replaces)["ETag"] == f'"{etag_of(OTHER)}"'
    assert read(root, free, replaces)[0] == OTHER


def test_a_replacement_is_refused_unless_it_fits_the_version_and_the_caller(root, s3, bucket):
    at = {"Bucket": bucket, "Key": "a"}
    replaces = import_as(root, at, SCRAMBLED, RIGHT)
    completion = begin(root, at, RIGHT, replaces)
    upload = at | {"UploadId": completion["UploadId"]}
    for code, attempt in [
        ("AccessDenied", lambda: begin(s3, at, RIGHT, replaces)),
        ("AccessDenied", lambda: s3.upload_part(**upload, PartNumber=2, Body=b"1")),
        ("AccessDenied", lambda: call(s3, "complete_multipart_upload", replaces, **completion)),
        ("InvalidRequest", lambda: root.complete_multipart_upload(**completion)),
        ("InvalidRequest", lambda: call(root, "complete_multipart_upload", replaces, **begin(root, at, RIGHT, {}))),
        ("InvalidRequest", lambda: replace(root, at, [b"too long"], replaces)),
        ("InvalidArgument", lambda: begin(root, at, RIGHT, replaces, Tagging="a=b")),
        ("InvalidArgument", lambda: begin(root, at, RIGHT, {"x-cairn-import-replaces": "null"})),
        ("PreconditionFailed", lambda: begin(root, at, RIGHT, {"x-cairn-import-replaces": f"null {etag_of(OTHER)}"})),
    ]:
        with pytest.raises(ClientError, match=code):
            attempt()
    assert read(root, at, replaces)[0] == SCRAMBLED
    replace(root, at, RIGHT, replaces)
    assert read(root, at, replaces)[0] == RIGHT

    for change in [lambda: import_as(root, at, OTHER, RIGHT), lambda: s3.delete_object(**at)]:
        completion = begin(root, at, RIGHT, replaces)
        change()
        with pytest.raises(ClientError, match="PreconditionFailed"):
            call(root, "complete_multipart_upload", replaces, **completion)
    assert "Versions" not in s3.list_object_versions(Bucket=bucket)
