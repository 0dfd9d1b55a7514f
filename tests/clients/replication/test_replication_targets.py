"""Replication to stores that ignore or reject parts of S3."""

import base64
import datetime
import os
import pathlib
import tarfile

import pytest

from conftest import Keys, Process, free_port
from harness import data_fixture
from harness.expect import error
from harness.garage_server import running_garage
from harness.minio_server import running_minio
from harness.mock_store import etag, refusal, running_mock, xml
from harness.sites import Site, put_in_parts, replicate, rule, status, versioned_bucket
from harness.tools import eventually

FIXTURES = pathlib.Path(__file__).parents[2] / "fixtures"
UNTIL = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
ENCRYPTED = {"ServerSideEncryption": "AES256"}
RETAINED = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL}
HELD = {"ObjectLockLegalHoldStatus": "ON"}
PROTECTIONS = [(ENCRYPTED, "encryption"), (RETAINED, "Object Lock"), (HELD, "Object Lock")]
TAGS = {"TagSet": [{"Key": "a", "Value": "1"}]}


class Source:
    """A new bucket that replicates to one of the same name at the site's target `other`."""

    def __init__(self, site, create_copy):
        self.site, self.s3 = site, site.s3
        self.bucket = versioned_bucket(site.s3, lock=True)
        self.copy = create_copy(self.bucket)
        replicate(site.s3, self.bucket, rule("other", self.bucket))

    def outcome(self, key):
        return eventually(lambda: (found := status(self.s3, self.bucket, key)) != "PENDING" and found, 20)

    def put(self, key, body, **options):
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=body, **options)
        return self.outcome(key)

    def tag(self, key):
        self.s3.put_object_tagging(Bucket=self.bucket, Key=key, Tagging=TAGS)
        return self.outcome(key)

    def delete(self, key):
        self.s3.delete_object(Bucket=self.bucket, Key=key)
        self.site.wait_until_sent(self.bucket, 20)

    def assert_refused(self, cause):
        self.site.wait_until_sent(self.bucket, 20)
        eventually(lambda: cause in (self.site.backlog(self.bucket)["last_error"] or ""), 20)


@pytest.fixture(scope="module")
def mock():
    with running_mock() as server:
        yield server


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory, mock):
    site = Site(tmp_path_factory.mktemp("near"))
    site.add_target("other", mock.url, Keys("access", "secret"))
    yield site.start()
    site.kill()


@pytest.fixture
def source(shared_site, mock):
    source = Source(shared_site, mock.add_bucket)
    yield source
    source.s3.delete_bucket_replication(Bucket=source.bucket)


@pytest.fixture
def near(tmp_path):
    site = Site(tmp_path / "near")
    yield site
    site.kill()


@pytest.mark.parametrize(("options", "cause"), PROTECTIONS)
def test_a_protected_object_is_not_sent_to_a_store_that_ignores_its_protection(source, options, cause):
    assert source.put("key", b"old") == "COMPLETED"
    assert source.put("key", b"secret", **options) == "FAILED"
    source.assert_refused(cause)
    assert (source.copy.objects, source.copy.uploads, source.copy.times_received(b"secret")) == ({"key": b"old"}, {}, 0)
    assert source.put("key", b"new") == "COMPLETED"


@pytest.mark.parametrize(("options", "cause"), PROTECTIONS)
def test_a_copy_is_deleted_if_the_store_only_claims_to_protect_it(source, options, cause):
    def claim(request):
        if "object-lock" in request.query:
            return 200, {}, xml("ObjectLockConfiguration", ObjectLockEnabled="Enabled")
        return "partNumber" in request.query and (200, {"x-amz-server-side-encryption": "AES256"}, b"")

    source.copy.intercept = claim
    assert source.put("key", b"secret", **options) == "FAILED"
    source.assert_refused(f"{cause}, so the copy was deleted")
    assert (source.copy.objects, source.copy.times_received(b"secret")) == ({}, 1)


def test_a_lock_that_cannot_be_read_back_fails_and_keeps_the_copy(source):
    source.copy.intercept = lambda request: request.method == "GET" and refusal(403, "AccessDenied")
    assert source.put("key", b"body", **RETAINED) == "FAILED"
    source.assert_refused("s3:GetObjectRetention")
    assert source.copy.objects == {"key": b"body"}


@pytest.mark.parametrize("response", [refusal(501, "NotImplemented"), (200, {}, b"")])
def test_a_failed_change_of_tags_does_not_hold_back_newer_content(source, response):
    source.copy.intercept = lambda request: "tagging" in request.query and response
    assert (source.put("key", b"old"), source.tag("key")) == ("COMPLETED", "FAILED")
    assert source.site.backlog(source.bucket)["entries"] == 0
    assert (source.put("key", b"new"), source.copy.objects) == ("COMPLETED", {"key": b"new"})


def test_newer_content_passes_the_denied_tags_of_a_version_that_the_store_keeps(source):
    def versioned(request):
        if "tagging" in request.query:
            return refusal(403, "AccessDenied")
        return request.key and (200, etag(request.body) | {"x-amz-version-id": "id"}, b"")

    source.copy.intercept = versioned
    assert (source.put("key", b"old"), source.tag("key")) == ("COMPLETED", "FAILED")
    assert source.put("key", b"new") == "COMPLETED"
    assert source.site.backlog(source.bucket)["entries"] == 1


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(None, id="garage"),
        pytest.param(
            refusal(501, "NotImplemented", "Header 'x-amz-tagging' with value 'a=1' not implemented"), id="r2"
        ),
        pytest.param(refusal(400, "InvalidArgument", "Unsupported header 'x-amz-tagging' received"), id="b2"),
    ],
)
def test_a_store_without_tags_gets_the_content_and_the_version_fails(source, response):
    source.copy.intercept = lambda request: "x-amz-tagging" in request.headers and response
    assert [source.put(key, key, Tagging="a=1") for key in ("one", "two")] == ["FAILED", "FAILED"]
    assert source.copy.objects == {"one": b"one", "two": b"two"}
    source.assert_refused("tags")
    assert source.copy.times_received(b"two") == 1


def test_a_key_whose_slash_the_store_drops_does_not_touch_another_object(source):
    source.copy.normalize = lambda key: key.lstrip("/")
    outcomes = [source.put(key, key) for key in ("a", "a//b", "/a")]
    assert source.copy.objects == {"a": b"a", "a//b": b"a//b"}
    assert outcomes == ["COMPLETED", "COMPLETED", "FAILED"]
    source.delete("/a")
    assert (source.copy.objects["a"], source.copy.uploads) == (b"a", {})
    source.assert_refused("slash")


def test_a_store_that_takes_one_checksum_gets_the_md5(source):
    response = refusal(400, "InvalidRequest", "You can only specify one non-default checksum at a time.")
    source.copy.intercept = lambda request: "x-amz-checksum-crc32" in request.headers and response
    assert [source.put(key, key, ChecksumAlgorithm="CRC32") for key in ("one", "two")] == ["COMPLETED", "COMPLETED"]
    assert [source.copy.times_received(body) for body in (b"one", b"two")] == [2, 1]
    assert all("Content-MD5" in request.headers for request in source.copy.requests if request.body)


def test_uneven_parts_are_split_again_for_a_store_that_rejects_them(source):
    def reject_uneven(request):
        parts = source.copy.uploads.get(request.query.get("uploadId"), {})
        is_uneven = request.method == "POST" and len({len(parts[number]) for number in sorted(parts)[:-1]}) > 1
        return is_uneven and refusal(400, "InvalidPart", "All non-trailing parts must have the same length.")

    source.copy.intercept = reject_uneven
    parts = [os.urandom(5 << 20), os.urandom((5 << 20) + 1), b"tail"]
    put_in_parts(source.s3, source.bucket, "key", parts)
    assert source.outcome("key") == "COMPLETED"
    assert (source.copy.objects["key"] == b"".join(parts), source.copy.uploads) == (True, {})


def test_a_resync_sends_a_refused_version_again_but_never_over_a_newer_one(source):
    source.copy.intercept = lambda request: request.body == b"odd" and refusal(400, "MetadataTooLarge")
    assert [source.put(key, b"odd") for key in ("kept", "replaced")] == ["FAILED", "FAILED"]
    old = source.s3.head_object(Bucket=source.bucket, Key="replaced")["VersionId"]
    assert source.put("replaced", b"new") == "COMPLETED"
    source.assert_refused("MetadataTooLarge")
    assert source.copy.times_received(b"odd") == 2

    source.copy.intercept = lambda _: None
    source.s3.put_object_tagging(Bucket=source.bucket, Key="replaced", VersionId=old, Tagging=TAGS)
    source.site.cairn("replication", "resync", source.bucket)
    assert (source.outcome("kept"), source.copy.objects) == ("COMPLETED", {"kept": b"odd", "replaced": b"new"})
    replicate(source.s3, source.bucket, rule("other", source.bucket, existing=True))
    source.site.wait_until_sent(source.bucket)
    assert source.copy.objects == {"kept": b"odd", "replaced": b"new"}


def test_a_large_body_is_not_sent_again_while_the_store_denies_it(source):
    source.copy.intercept = lambda request: request.key and refusal(403, "AccessDenied")
    body = os.urandom(1 << 20)
    assert source.put("key", body) == "FAILED"
    eventually(lambda: sum(request.key == "key" for request in source.copy.requests) > 1)
    assert source.copy.times_received(body) == 1
    source.copy.intercept = lambda _: None
    eventually(lambda: source.outcome("key") == "COMPLETED")


@pytest.mark.full
def test_below_level_5_a_refused_version_stays_queued_and_is_not_sent_again(tmp_path, mock):
    with tarfile.open(FIXTURES / "level-4.tar.gz") as tar:
        tar.extractall(tmp_path)
    store, port = data_fixture.Store(tmp_path, 4), free_port()
    store.process.stop()
    arguments = ["server", *(tmp_path / disk for disk in store.disks), "--listen", f"127.0.0.1:{port}"]
    arguments += ["--rpc", f"127.0.0.1:{free_port()}", "--replication-target", f"standby={mock.url}"]
    environment = store.environment | {"CAIRN_REPLICATION_ALLOW": "standby=sent-*"}
    store.process = Process(arguments, environment, port, tmp_path / "server.log")
    try:
        s3 = store.s3()
        bucket = versioned_bucket(s3)
        copy = mock.add_bucket(bucket)
        responses = {b"odd": refusal(400, "MetadataTooLarge"), b"denied": refusal(403, "AccessDenied")}
        copy.intercept = lambda request: responses.get(request.body)
        replicate(s3, bucket, rule("standby", bucket))
        for key, body in [("key", b"odd"), ("key", b"new"), ("retried", b"denied")]:
            s3.put_object(Bucket=bucket, Key=key, Body=body)
        eventually(lambda: copy.times_received(b"denied") > 3)
        assert (copy.times_received(b"odd"), copy.objects) == (1, {})

        criteria = {"SseKmsEncryptedObjects": {"Status": "Disabled"}}
        with error("InvalidRequest", 400):
            replicate(s3, bucket, rule("standby", bucket, SourceSelectionCriteria=criteria))
        store.cairn("upgrade", "finish")
        eventually(lambda: copy.objects == {"key": b"new"})
    finally:
        store.process.kill()


def contents(s3, bucket):
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


@pytest.mark.full
def test_a_real_garage_gets_only_what_it_can_store(near, tmp_path):
    with running_garage(tmp_path) as garage:
        near.add_target("other", garage.url, garage.keys)
        there = near.client(garage.port, garage.keys, region="garage")
        source = Source(near.start(), lambda name: there.create_bucket(Bucket=name))
        for options, cause in PROTECTIONS:
            assert source.put("protected", b"secret", **options) == "FAILED"
            source.assert_refused(cause)
        assert [source.put("a", b"old"), source.tag("a"), source.put("a", b"a")] == ["COMPLETED", "FAILED", "COMPLETED"]
        assert [source.put("/a", b"/a"), source.put("a//b", b"b")] == ["FAILED", "COMPLETED"]
        source.delete("/a")
        assert source.put("tagged", b"tagged", Tagging="a=1") == "FAILED"
        assert contents(there, source.bucket) == {"a": b"a", "a//b": b"b", "tagged": b"tagged"}
        assert "Uploads" not in there.list_multipart_uploads(Bucket=source.bucket)


@pytest.mark.full
def test_a_real_minio_protects_its_copies_and_keeps_keys_apart(near, tmp_path):
    keys, kms_key = Keys(os.urandom(8).hex(), os.urandom(16).hex()), base64.b64encode(os.urandom(32)).decode()
    with running_minio(tmp_path, keys, MINIO_KMS_SECRET_KEY=f"key:{kms_key}") as minio:
        near.add_target("other", minio.url, keys)
        there = minio.client()
        source = Source(near.start(), lambda name: there.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True))
        assert source.put("a/b", b"secret", Tagging="a=1", **ENCRYPTED, **RETAINED, **HELD) == "COMPLETED"
        assert source.put("kms", b"", ServerSideEncryption="aws:kms") == "COMPLETED"
        put_in_parts(near.s3, source.bucket, "parts", [b"part"], **ENCRYPTED, **RETAINED)
        assert source.outcome("parts") == "COMPLETED"
        for key in ("/a/b", "a//b"):
            assert source.put(key, key) == "FAILED"
            source.delete(key)
        assert contents(there, source.bucket) == {"a/b": b"secret", "kms": b"", "parts": b"part"}
        copy = there.head_object(Bucket=source.bucket, Key="a/b")
        assert (copy["ServerSideEncryption"], copy["ObjectLockMode"]) == ("AES256", "COMPLIANCE")
