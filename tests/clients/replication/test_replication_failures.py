"""Replication through outages and crashes, and into other stores."""

import concurrent.futures
import datetime
import hashlib
import http.client
import http.server
import os
import threading

import botocore.auth
import botocore.credentials
import pytest
from botocore.awsrequest import AWSRequest

from conftest import REGION, Keys
from harness.minio_server import running_minio
from harness.sites import Site, history, put_in_parts, replicate, rule, status, versioned_bucket
from harness.tools import eventually

WRITERS = 16


@pytest.fixture
def near(tmp_path):
    site = Site(tmp_path / "near")
    yield site
    site.kill()


@pytest.fixture
def far(tmp_path):
    site = Site(tmp_path / "far")
    yield site
    site.kill()


def write_share(site, bucket, numbers):
    """Writes three versions and a marker of each numbered key, on one connection. Returns what `history` must show."""
    signer = botocore.auth.S3SigV4Auth(
        botocore.credentials.Credentials(site.keys.access_key, site.keys.secret_key), "s3", REGION
    )
    connection, expected = http.client.HTTPConnection("127.0.0.1", site.port, timeout=120), {}
    for number in numbers:
        key = f"key-{number:06}"
        for step in range(4):
            body = None if step == number % 3 + 1 else f"{key}/{step}".encode()
            request = AWSRequest("PUT" if body else "DELETE", f"{site.url}/{bucket}/{key}", data=body)
            signer.add_auth(request)
            connection.request(request.method, f"/{bucket}/{key}", body, dict(request.headers))
            response = connection.getresponse()
            assert (response.read(), response.status) == (b"", 200 if body else 204)
            expected.setdefault(key, []).insert(0, body and f'"{hashlib.md5(body).hexdigest()}"')
    connection.close()
    return expected


@pytest.mark.parametrize("backlog", [400, pytest.param(120_000, marks=pytest.mark.timeout(3000))])
@pytest.mark.full
@pytest.mark.slow
def test_both_sides_converge_after_the_target_was_stopped_and_the_source_killed(near, far, backlog):
    near.add_target("far", far.url, far.keys)
    bucket = versioned_bucket(near.start().s3, far.start().s3)
    replicate(near.s3, bucket, rule("far", bucket))
    far.stop()

    keys, expected = range(backlog // 4), {}
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        for share in pool.map(lambda first: write_share(near, bucket, keys[first::WRITERS]), range(WRITERS)):
            expected |= share
    eventually(lambda: near.backlog(bucket)["failed"])
    near.kill()
    assert near.start().backlog(bucket)["entries"] == backlog

    far.start()
    # A long queue leaves time to kill both sides while it is being sent.
    if backlog > 1000:
        eventually(lambda: near.backlog(bucket)["entries"] < backlog * 0.9, 600)
        for site in (near, far):
            site.kill()
        assert near.start().backlog(bucket)["entries"]
        far.start()
    near.wait_until_sent(bucket, 120 + backlog // 100)
    assert history(far.s3, bucket) == expected
    assert history(near.s3, bucket) == expected


@pytest.mark.full
def test_another_gateway_takes_over_from_one_that_is_killed_while_it_sends(near, far):
    near.add_target("far", far.url, far.keys)
    # Only the gateways know the target.
    flags, near.flags = near.flags, []
    bucket = versioned_bucket(near.start().s3, far.start().s3)
    near.flags = flags
    gateway = near.start_gateway()
    expected = write_share(near, bucket, range(500))
    replicate(gateway, bucket, rule("far", bucket, existing=True))
    eventually(lambda: far.s3.list_object_versions(Bucket=bucket, MaxKeys=1).get("Versions"))
    near.processes.pop().kill()
    assert near.backlog(bucket)["entries"]
    near.start_gateway()
    near.wait_until_sent(bucket, 180)
    assert history(far.s3, bucket) == expected


@pytest.mark.full
def test_a_restarted_source_learns_the_targets_region_from_a_change_of_tags(near, far):
    near.add_target("far", far.url, far.keys)
    at_far = far.start("--region", "eu-far-1").client(far.port, region="eu-far-1")
    bucket = versioned_bucket(near.start().s3, at_far)
    replicate(near.s3, bucket, rule("far", bucket))
    near.s3.put_object(Bucket=bucket, Key="key")
    near.wait_until_sent(bucket)
    near.stop()
    tags = [{"Key": "a", "Value": "1"}]
    near.start().s3.put_object_tagging(Bucket=bucket, Key="key", Tagging={"TagSet": tags})
    near.wait_until_sent(bucket)
    assert at_far.get_object_tagging(Bucket=bucket, Key="key")["TagSet"] == tags


def etag(body):
    return {"ETag": f'"{hashlib.md5(body).hexdigest()}"'}


class OtherStore(http.server.BaseHTTPRequestHandler):
    """Records each request, and responds with the status, headers and body from `server.respond`, or not at all."""

    def handle_request(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "x-cairn-find-copy" in self.headers:
            self.send_error(404)
            return
        self.server.requests.append((self.command, self.path))
        if response := self.server.respond(self.command, self.path, body):
            code, headers, body = response
            self.send_response_only(code)
            for name, value in (headers | {"Content-Length": len(body), "Connection": "close"}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = handle_request

    def log_message(self, *_):
        pass


@pytest.fixture
def other(near):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), OtherStore) as store:
        store.requests = []
        threading.Thread(target=store.serve_forever, args=[0.02], daemon=True).start()
        near.add_target("other", f"http://127.0.0.1:{store.server_port}", Keys("access", "secret"))
        store.bucket = versioned_bucket(near.start().s3)
        replicate(near.s3, store.bucket, rule("other", "copy"))
        yield store
        store.shutdown()


@pytest.mark.parametrize(
    ("code", "headers", "problem"), [(307, {"Location": "/elsewhere"}, "307"), (200, {}, "no ETag")]
)
def test_a_redirect_or_the_response_of_a_web_server_is_a_failure(near, other, code, headers, problem):
    other.respond = lambda *_: (code, headers, b"")
    near.s3.put_object(Bucket=other.bucket, Key="key")
    assert problem in eventually(lambda: near.backlog(other.bucket)["last_error"])
    assert set(other.requests) == {("PUT", "/copy/key")}


def test_a_key_that_another_store_might_resolve_is_not_sent_to_it(near, other):
    other.respond = lambda _, __, body: (200, etag(body), b"")
    near.s3.put_object(Bucket=other.bucket, Key="../key")
    assert "segment" in eventually(lambda: near.backlog(other.bucket)["last_error"])
    assert {method for method, _ in other.requests} == {"GET"}


def test_a_marker_counts_as_sent_if_the_store_does_not_have_its_key(near, other):
    other.respond = lambda *_: (404, {}, b"<Error><Code>NoSuchKey</Code></Error>")
    near.s3.delete_object(Bucket=other.bucket, Key="key")
    near.wait_until_sent(other.bucket)
    # `cairn status` also probes the bucket.
    assert [request for request in other.requests if "/copy/key" in request[1]] == [("DELETE", "/copy/key")]


def test_a_part_that_fails_is_sent_again_without_the_others(near, other):
    first, second = (("PUT", f"/copy/key?partNumber={number}&uploadId=id") for number in (1, 2))

    def respond(method, path, body):
        if method == "PUT":
            return (
                (503, {}, b"")
                if (method, path) == second and other.requests.count(second) < 3
                else (200, etag(body), b"")
            )
        root, child = ("Complete", "ETag") if body else ("Initiate", "UploadId")
        return 200, {}, f"<{root}MultipartUploadResult><{child}>id</{child}></{root}MultipartUploadResult>".encode()

    other.respond = lambda method, *rest: (200, {}, b"") if method == "HEAD" else respond(method, *rest)
    put_in_parts(near.s3, other.bucket, "key", [bytes(5 << 20), b"tail"])
    near.wait_until_sent(other.bucket)
    assert (other.requests.count(first), other.requests.count(second)) == (1, 3)


@pytest.mark.full
def test_a_delayed_put_that_overtakes_its_successor_is_corrected(near, other):
    puts = []

    def respond(method, path, body):
        """The first PUT gets no response, and is carried out after the third."""
        if path != "/copy/key":
            return 200, {}, b""
        if method == "HEAD":
            return 200, etag(puts[0] if len(puts) == 3 else puts[-1]), b""
        puts.append(body)
        return (200, etag(body), b"") if len(puts) > 1 else None

    other.respond = respond
    for body in (b"old", b"new"):
        near.s3.put_object(Bucket=other.bucket, Key="key", Body=body)
    eventually(lambda: len(puts) == 4, 120)
    assert puts == [b"old", b"old", b"new", b"new"]


@pytest.fixture
def minio(tmp_path):
    with running_minio(tmp_path, Keys(os.urandom(8).hex(), os.urandom(16).hex())) as service:
        yield service


@pytest.mark.full
def test_a_real_minio_receives_versions_markers_parts_tags_and_locks(near, minio):
    near.add_target("minio", minio.url, minio.keys)
    there = minio.client()
    bucket = versioned_bucket(near.start("--storage-class", "STANDARD_IA").s3, there, lock=True)
    near.s3.put_object(Bucket=bucket, Key="existing", Body=b"before the rule", StorageClass="STANDARD_IA")
    replicate(near.s3, bucket, rule("minio", bucket, existing=True))
    until = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=1)
    key, parts = "a b+c%25/ä", [os.urandom(5 << 20), b"tail"]
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    first = near.s3.put_object(Bucket=bucket, Key=key, Body=b"first", Tagging="a=1", Metadata={"by": "me"}, **lock)[
        "VersionId"
    ]
    near.s3.put_object(Bucket=bucket, Key=key, Body=b"second", Metadata={"spaces": "a  b"}, ChecksumAlgorithm="SHA256")
    near.s3.put_object(Bucket=bucket, Key="deleted")
    near.s3.delete_object(Bucket=bucket, Key="deleted")
    put_in_parts(near.s3, bucket, "parts", parts, **lock)
    near.wait_until_sent(bucket)
    first = {"Bucket": bucket, "Key": key, "VersionId": first}
    until += datetime.timedelta(days=1)
    near.s3.put_object_tagging(**first, Tagging={"TagSet": [{"Key": "b", "Value": "2"}]})
    near.s3.put_object_retention(**first, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
    near.s3.put_object_legal_hold(**first, LegalHold={"Status": "ON"})
    near.wait_until_sent(bucket)

    def listed(s3):
        page = s3.list_object_versions(Bucket=bucket)
        return [(one["Key"], one.get("ETag"), one["IsLatest"]) for one in page["Versions"] + page["DeleteMarkers"]]

    assert listed(there) == listed(near.s3)
    assert there.get_object(Bucket=bucket, Key="parts")["Body"].read() == b"".join(parts)
    first["VersionId"] = there.list_object_versions(Bucket=bucket, Prefix=key)["Versions"][1]["VersionId"]
    copy = there.get_object(**first)
    assert (copy["Body"].read(), list(copy["Metadata"].values())) == (b"first", ["me"])
    assert (copy["ObjectLockRetainUntilDate"], copy["ObjectLockLegalHoldStatus"]) == (until, "ON")
    assert there.get_object_tagging(**first)["TagSet"] == [{"Key": "b", "Value": "2"}]

    near.s3.put_object_retention(
        Bucket=bucket,
        Key="parts",
        Retention={"Mode": "COMPLIANCE", "RetainUntilDate": until},
        BypassGovernanceRetention=True,
    )
    near.wait_until_sent(bucket)
    assert there.head_object(Bucket=bucket, Key="parts")["ObjectLockMode"] == "COMPLIANCE"

    # This MinIO has no KMS. It must not get the object without encryption.
    near.s3.put_object(Bucket=bucket, Key="encrypted", Body=b"x", ServerSideEncryption="AES256")
    eventually(lambda: status(near.s3, bucket, "encrypted") == "FAILED")
    assert status(there, bucket, "encrypted") == "missing"
