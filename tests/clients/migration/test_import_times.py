"""`cairn import` keeps modification times, ETags and lineages, or names what it could not keep."""

# ruff: noqa: F811

import dataclasses
import datetime
import hashlib
import json
import os
import re
import time
import uuid

import pytest
from botocore.exceptions import ClientError

from conftest import Keys
from harness import tools
from harness.imports import import_from, of_bucket
from harness.sites import put_in_parts, versioned_bucket
from migration.test_import import PART, run, stores  # noqa: F401
from migration.test_import_quirks import proxy
from migration.test_migration import minio, webhook  # noqa: F401
from s3.access.test_iam import client_of, document

LONG_AGO = datetime.datetime(2020, 1, 2, 3, 4, 5, tzinfo=datetime.timezone.utc)
DATED = {"x-cairn-import-modified": str(int(LONG_AGO.timestamp()) * 1000)}


@pytest.fixture
def old(stores):
    return stores[0].service.client()


@pytest.fixture
def new(stores):
    return stores[1].service.client()


@pytest.fixture
def user(stores):
    """The target, with the keys of a new user."""
    name = f"user-{uuid.uuid4().hex[:8]}"
    added = stores[1].cairn(stores[1].service, "user", "add", name)
    service = dataclasses.replace(stores[1].service, keys=Keys(added["access_key"], added["secret_key"]))
    service.name = name
    return service


def with_headers(service, headers, when="before-sign"):
    def add(request, **_):
        for name, value in headers.items():
            request.headers[name] = value

    s3 = service.client()
    s3.meta.events.register(f"{when}.s3", add)
    return s3


def listing(s3, bucket):
    page = s3.list_object_versions(Bucket=bucket)
    entries = page.get("Versions", []) + page.get("DeleteMarkers", [])
    return [
        (one["Key"], one["LastModified"].replace(microsecond=0), one.get("ETag"), one["IsLatest"]) for one in entries
    ]


def lineages(store, bucket):
    s3, bodies = with_headers(store.service, {"x-cairn-read-lineage": "true"}), []
    s3.meta.events.register("after-call.s3", lambda http_response, **_: bodies.append(http_response.text))
    s3.list_object_versions(Bucket=bucket)
    return re.findall("<CairnLineage>(.*?)<", bodies[0])


def next_second():
    now = int(time.time())
    tools.eventually(lambda: time.time() > now + 1)


def foreign(request, forward):
    """Responds like a store that has no lineages and does not report part sizes."""
    if request.command == "HEAD" and "partNumber=" in request.path:
        return 501, {}, b""
    status, headers, body = forward()
    if "versions" in request.path:
        headers.pop("content-length", None)
        body = re.sub(rb"<CairnLineage>.*?</CairnLineage>", b"", body)
    return status, {name: value for name, value in headers.items() if not name.startswith("x-cairn-")}, body


def check_times_and_sync(source, target, directory):
    old, new = source.client(), target.client()
    bucket = versioned_bucket(old)
    for key in ("twice", "twice", "deleted"):
        old.put_object(Bucket=bucket, Key=key, Body=os.urandom(8))
    old.delete_object(Bucket=bucket, Key="deleted")
    put_in_parts(old, bucket, "parts", [os.urandom(PART + 7), b"end"])
    next_second()
    sync = ["aws", "s3", "sync", "--exact-timestamps", "--no-progress", f"s3://{bucket}", directory]
    assert tools.run(*sync, env=source.environment()).stdout.count("download:") == 2
    first, second = (json.loads(import_from(source, target, bucket, "--json")) for _ in range(2))
    assert tools.run(*sync, env=target.environment()).stdout == ""
    assert listing(new, bucket) == listing(old, bucket)
    assert (first["versions_copied"], second["versions_copied"], second["problems"]) == (5, 0, [])
    assert not re.search("time|ETag", str(first["not_copied"] + second["not_copied"]))
    return bucket


def test_times_etags_and_lineages_are_kept_so_that_a_sync_transfers_nothing(stores, tmp_path):
    bucket = check_times_and_sync(stores[0].service, stores[1].service, tmp_path)
    originals, copies = (lineages(store, bucket) for store in stores)
    assert len(originals) == 5 and copies == originals


@pytest.mark.full
def test_times_and_etags_are_kept_from_minio(minio, stores, tmp_path):
    check_times_and_sync(minio, stores[1].service, tmp_path / "synced")


def test_a_multipart_etag_is_kept_without_the_part_sizes(stores, old, new):
    bucket, parts = versioned_bucket(old), [os.urandom(PART + 7), b"end"]
    etag = put_in_parts(old, bucket, "parts", parts)["ETag"]
    with proxy(stores[0], foreign):
        copied = [run(stores, bucket)["versions_copied"] for _ in range(2)]
    copy = new.get_object(Bucket=bucket, Key="parts")
    assert copy["ETag"] == etag
    assert copied == [1, 0] and copy["Body"].read() == b"".join(parts)


def test_an_etag_that_is_not_kept_is_named_and_its_copy_is_recognized(stores, old, new):
    old.create_bucket(Bucket="opaque")
    dated, at = with_headers(stores[0].service, DATED), {"Bucket": "opaque", "Key": "a"}
    with proxy(stores[0], foreign):
        # Only their bytes tell these two writes apart.
        for body in (b"1", b"2"):
            dated.put_object(**at, Body=body, ServerSideEncryption="aws:kms")
            for expected in (1, 0):
                told = run(stores, "opaque")
                assert told["versions_copied"] == expected and "the ETag of a" in of_bucket(told, "opaque")
            assert new.get_object(**at)["Body"].read() == body


def test_a_kms_bucket_keeps_its_etags_and_follows_a_write_of_the_same_second(stores, old, new):
    old.create_bucket(Bucket="sealed")
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]
    old.put_bucket_encryption(Bucket="sealed", ServerSideEncryptionConfiguration={"Rules": rules})
    for body in (b"1", b"2"):
        with_headers(stores[0].service, DATED).put_object(Bucket="sealed", Key="a", Body=body)
        assert [run(stores, "sealed", "--quick")["versions_copied"] for _ in range(2)] == [1, 0]
        assert listing(new, "sealed") == listing(old, "sealed")


def test_without_the_right_times_are_named_and_a_later_run_builds_on_those_copies(stores, old, new, user):
    bucket, dated = versioned_bucket(old), with_headers(stores[0].service, DATED)
    dated.put_object(Bucket=bucket, Key="a", Body=b"1")
    output = import_from(stores[0].service, user, bucket)
    assert "times of objects, because the keys for the target lack admin:ImportObject" in output.split("Not copied")[1]

    iam = client_of(stores[1].service, "iam", stores[1].root)
    iam.put_user_policy(
        UserName=user.name, PolicyName="import", PolicyDocument=document("Allow", "admin:ImportObject", "*")
    )
    # This version is older than the copy of the first, and must still cover it.
    dated.put_object(Bucket=bucket, Key="a", Body=b"2")
    told = json.loads(import_from(stores[0].service, user, bucket, "--json"))
    assert (told["versions_copied"], of_bucket(told, bucket)) == (1, ["the modification time of a"])
    copy = new.get_object(Bucket=bucket, Key="a")
    assert (copy["Body"].read(), copy["LastModified"]) == (b"2", LONG_AGO)


def test_an_older_target_gets_no_import_headers(stores, old, new):
    bucket = versioned_bucket(old)
    with_headers(stores[0].service, DATED).put_object(Bucket=bucket, Key="a", Body=b"1")
    with proxy(stores[1], foreign):
        assert "because the target is not a Cairn cluster at level 5" in str(run(stores, bucket)["not_copied"])
    assert new.head_object(Bucket=bucket, Key="a")["LastModified"] > LONG_AGO


def test_overwrite_covers_newer_writes_with_older_versions(stores, old, new):
    bucket, dated = versioned_bucket(old), with_headers(stores[0].service, DATED)
    for key in ("kept", "deleted"):
        dated.put_object(Bucket=bucket, Key=key, Body=b"1")
    dated.delete_object(Bucket=bucket, Key="deleted")
    run(stores, bucket)
    for key in ("kept", "deleted", "extra"):
        new.put_object(Bucket=bucket, Key=key, Body=b"2")
    assert run(stores, bucket)["newer_in_target"] == 2
    assert [run(stores, bucket, "--overwrite", "--delete")["versions_copied"] for _ in range(2)] == [3, 0]
    current = {
        key: (modified == LONG_AGO, etag) for key, modified, etag, is_latest in listing(new, bucket) if is_latest
    }
    etag = f'"{hashlib.md5(b"1").hexdigest()}"'
    assert current == {"kept": (True, etag), "deleted": (True, None), "extra": (False, None)}


def test_a_later_write_in_the_target_is_not_taken_for_a_copy_of_the_same_bytes(stores, old, new):
    at = {"Bucket": versioned_bucket(old), "Key": "key"}
    old.put_object(**at, Body=b"a")
    run(stores, at["Bucket"])
    for s3, body in [(old, b"b"), (new, b"c"), (new, b"a")]:
        s3.put_object(**at, Body=body)
    told = run(stores, at["Bucket"], ok=False)
    assert (new.get_object(**at)["Body"].read(), told["newer_in_target"]) == (b"a", 1)


def test_a_rewrite_with_the_same_bytes_renews_the_time(stores, old, new):
    old.create_bucket(Bucket="touched")
    with_headers(stores[0].service, DATED).put_object(Bucket="touched", Key="a", Body=b"1")
    run(stores, "touched")
    old.put_object(Bucket="touched", Key="a", Body=b"1")
    assert run(stores, "touched")["problems"] == ["touched/a: the source has a later time; see --overwrite"]
    assert [run(stores, "touched", "--overwrite")["versions_updated"] for _ in range(2)] == [1, 0]
    assert listing(new, "touched") == listing(old, "touched")


def test_an_object_that_is_replaced_during_the_copy_gets_its_new_time(stores, old, new):
    old.create_bucket(Bucket="raced")
    with_headers(stores[0].service, DATED).put_object(Bucket="raced", Key="a", Body=b"1")
    pending = [b"2"]

    def replace(request, forward):
        if request.path.startswith("/raced/a") and pending:
            old.put_object(Bucket="raced", Key="a", Body=pending.pop())
        return forward()

    with proxy(stores[0], replace):
        assert of_bucket(run(stores, "raced"), "raced") == []
    assert listing(new, "raced") == listing(old, "raced")


def test_lifecycle_ages_carry_over_and_a_default_retention_starts_with_the_copy(stores, old, new):
    bucket = versioned_bucket(old, new, lock=True)
    with_headers(stores[0].service, DATED).put_object(Bucket=bucket, Key="a", Body=b"1")
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    new.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    rules = {"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 36_600}}]}
    new.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=rules)
    assert "expiration rules of its own" in str(run(stores, bucket, "--dry-run")["problems"])
    old.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=rules)
    assert run(stores, bucket)["problems"] == [f"{bucket}: object-lock: it is set in the target, but not in the source"]
    copy = new.head_object(Bucket=bucket, Key="a")
    assert "Mar 2120" in copy["Expiration"]
    assert copy["ObjectLockRetainUntilDate"] > datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)


@pytest.mark.parametrize("lacking", ["right", "signature"])
def test_the_import_headers_need_the_admin_right_and_a_signature(stores, user, lacking):
    service, when = (user, "before-sign") if lacking == "right" else (stores[1].service, "before-send")
    s3 = service.client()
    at = {"Bucket": versioned_bucket(s3), "Key": "a"}
    s3.put_object(**at)
    upload = {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**at, **upload, PartNumber=1, Body=b"1")["ETag"]}]
    before, [lineage] = listing(s3, at["Bucket"]), lineages(stores[1], at["Bucket"])
    for operation, headers, more in [
        ("put_object", DATED, {}),
        ("put_object", DATED | {"x-cairn-lineage": lineage}, {}),
        ("put_object", {"x-cairn-import-etag": "0" * 32}, {}),
        ("delete_object", DATED, {}),
        ("create_multipart_upload", DATED, {}),
        (
            "complete_multipart_upload",
            {"x-cairn-import-etag": "0" * 32 + "-1"},
            upload | {"MultipartUpload": {"Parts": parts}},
        ),
    ]:
        with pytest.raises(ClientError, match="AccessDenied"):
            getattr(with_headers(service, headers, when), operation)(**at, **more)
    assert listing(s3, at["Bucket"]) == before
