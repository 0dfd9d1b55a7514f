"""`cairn restore --bucket` creates one bucket of a backup in a running cluster."""

import concurrent.futures
import json
import os
import shutil
import subprocess
import time

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from conftest import REGION
from harness.restore_site import (
    RULE,
    Repository,
    Site,
    content,
    fill,
    inventory,
    listed_versions,
    policy,
    set_versioning,
    status_of,
)
from harness.tools import eventually


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("old")).start()
    site.alice = site.add_user("alice")
    fill(site.client(site.alice))
    site.cairn("quota", "plain", "--bytes", "1GiB")
    site.repository = site.back_up()
    yield site
    site.kill()


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    """A cluster with other secrets, users and groups."""
    site = Site(tmp_path_factory.mktemp("other"), 2).start("--metadata-groups", "1")
    site.bob = site.add_user("bob")
    yield site
    site.kill()


@pytest.mark.parametrize("bucket", ["plain", "versioned", "locked"])
@pytest.mark.sample(2)
def test_a_bucket_returns_in_another_cluster_with_all_but_its_version_ids(old, other, bucket):
    words = ["restore", *old.repository.words, "--bucket", bucket]
    assert "alice, is not a user of this cluster" in other.cairn(*words, ok=False)
    report = other.cairn(*words, "--owner", "bob", "--keep-lifecycle", "--json")
    expected, s3 = inventory(old.s3, bucket, ids=False), other.client(other.bob)
    assert inventory(s3, bucket, ids=False) == expected
    assert report["versions_written"] == len(expected["versions"])
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert other.cairn("fsck", "--json")["clean"]
    assert "exists" in other.cairn(*words, "--owner", "bob", ok=False)


def test_a_copy_under_another_name_has_its_own_policy_and_no_active_lifecycle(old):
    printed = old.cairn("restore", *old.repository.words, "--bucket", "plain", "--as", "copy")
    assert "lifecycle rules were disabled" in printed
    s3 = old.client(old.alice)
    assert json.loads(s3.get_bucket_policy(Bucket="copy")["Policy"]) == policy("copy")
    assert s3.get_bucket_lifecycle_configuration(Bucket="copy")["Rules"] == [RULE | {"Status": "Disabled"}]
    assert s3.get_bucket_tagging(Bucket="copy")["TagSet"] == [{"Key": "team", "Value": "a"}]
    assert old.cairn("quota", "copy", "--json")["bytes"] == 1 << 30
    assert inventory(s3, "copy", ids=False) == inventory(s3, "plain", ids=False)
    assert "has no bucket absent" in old.cairn("restore", *old.repository.words, "--bucket", "absent", ok=False)


def test_a_bucket_with_missing_data_stays_closed_until_it_is_complete_or_abandoned(old, other, tmp_path):
    repository = Repository(tmp_path)
    shutil.copytree(old.repository.path, repository.path)
    shutil.rmtree(repository.path / "chunks")
    words = ["restore", *repository.words, "--bucket", "locked", "--owner", "bob", "--as"]
    for name in ("resumed", "abandoned"):
        refusal = other.cairn(*words, name, ok=False)
        assert 'key "parts"' in refusal and 'key "retained"' in refusal and 'key "held"' not in refusal
        assert status_of(other.s3.get_object, Bucket=name, Key="held") == 409
        assert status_of(other.s3.put_object, Bucket=name, Key="new") == 409
    assert "unfinished restore of bucket locked" in other.cairn(
        "restore", *repository.words, "--bucket", "plain", "--as", "resumed", ok=False
    )
    assert "another owner than root" in other.cairn(
        "restore", *repository.words, "--bucket", "locked", "--as", "resumed", "--owner", "root", ok=False
    )

    other.cairn(*words, "abandoned", "--abandon")
    assert other.s3.get_object(Bucket="abandoned", Key="held")["Body"].read() == b"held"
    assert "no unfinished restore" in other.cairn(*words, "abandoned", "--abandon", ok=False)

    shutil.copytree(old.repository.path / "chunks", repository.path / "chunks")
    other.cairn(*words, "resumed")
    assert inventory(other.s3, "resumed", ids=False) == inventory(old.s3, "locked", ids=False)


@pytest.mark.parametrize(("keys", "versions"), [(20, 10), pytest.param(3, 1100, marks=pytest.mark.full)])
@pytest.mark.full
def test_a_restore_that_is_killed_again_and_again_writes_each_version_once(old, other, tmp_path, keys, versions):
    bucket = f"many-{versions}"
    old.s3.create_bucket(Bucket=bucket)
    set_versioning(old.s3, bucket, "Enabled")

    def write(key):
        for number in range(versions):
            if number % 4 == 3:
                old.s3.delete_object(Bucket=bucket, Key=key)
            else:
                old.s3.put_object(Bucket=bucket, Key=key, Body=f"{key}/{number}")

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(write, ["k" * length for length in range(1, keys + 1)]))
    repository = Repository(tmp_path)
    old.cairn("backup", *repository.words)

    kills, delay = 0, 0.02
    while status_of(other.s3.head_bucket, Bucket=bucket) != 200:
        restore = other.spawn(other.environment(), "restore", *repository.words, "--bucket", bucket)
        while restore.poll() is None and status_of(other.s3.head_bucket, Bucket=bucket) == 404:
            time.sleep(0.005)
        try:
            assert restore.wait(delay) == 0
        except subprocess.TimeoutExpired:
            restore.kill()
            restore.wait()
            kills, delay = kills + 1, delay * 1.6

    def history(s3):
        fields = ["Key", "IsMarker", "IsLatest", "LastModified", "ETag"]
        return [[entry.get(field) for field in fields] for entry in listed_versions(s3, bucket)]

    assert kills > 0
    assert history(other.s3) == history(old.s3) and len(history(old.s3)) == keys * versions


@pytest.mark.full
def test_small_objects_share_requests(tmp_path):
    audit, count = tmp_path / "audit", 1100
    site = Site(tmp_path).start("--audit-file", audit)
    try:
        site.s3.create_bucket(Bucket="small")
        # The largest inline bodies fill a batch by size, and the others by count.
        bodies = {f"{number:04}": content(16 << 10 if number < 450 else 9, number) for number in range(count)}
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: site.s3.put_object(Bucket="small", Key=key, Body=bodies[key]), bodies))
        report = site.cairn("restore", *site.back_up().words, "--bucket", "small", "--as", "batched", "--json")
        assert (report["versions_written"], report["bytes_written"]) == (count, sum(map(len, bodies.values())))
        assert listed_versions(site.s3, "batched") == listed_versions(site.s3, "small")
        assert site.s3.get_object(Bucket="batched", Key="0000")["Body"].read() == bodies["0000"]
        eventually(lambda: "GetObject" in audit.read_text())
        assert sum("batched" in line for line in audit.read_text().splitlines()) < 25
    finally:
        site.kill()


def test_an_interrupted_restore_leaves_neither_unencrypted_metadata_nor_its_lock(old, other, tmp_path):
    repository, scratch = Repository(tmp_path), tmp_path / "scratch"
    shutil.copytree(old.repository.path, repository.path)
    scratch.mkdir()
    # Nothing writes to these pipes, so the restore cannot end by itself.
    for chunk in repository.files("chunks"):
        chunk.unlink()
        os.mkfifo(chunk)
    words = ["restore", *repository.words, "--bucket", "plain", "--as", "interrupted", "--owner", "bob"]
    restore = other.spawn(other.environment() | {"TMPDIR": str(scratch)}, *words)
    try:
        eventually(lambda: status_of(other.s3.head_bucket, Bucket="interrupted") == 409)
        assert os.listdir(scratch) and repository.files("locks")
        restore.terminate()
        assert restore.wait(60) == 1
    finally:
        restore.kill()
    assert not os.listdir(scratch) and not repository.files("locks")


def send(site, keys, method, path, body=b""):
    request = AWSRequest(method, f"{site.process.url}/_cairn/admin/v1/restore/{path}", data=body)
    S3SigV4Auth(Credentials(keys.access_key, keys.secret_key), "s3", REGION).add_auth(request)
    response = requests.request(method, request.url, headers=dict(request.headers), data=body, timeout=30)
    return response.status_code, response.json().get("code")


def test_the_routes_serve_only_root_and_write_no_ordinary_bucket_or_wrong_chunk(old):
    chunk = f"chunks/1/{'0' * 64}"
    # The step that suspends versioning, in the first run.
    step = bytes([1, 0, 1, 0])
    for method, path in [("PUT", chunk), ("POST", "key"), ("POST", "buckets/new"), ("DELETE", "buckets/locked")]:
        assert send(old, old.alice, method, path) == (403, "AccessDenied")
    assert send(old, old.root, "POST", "buckets/locked/steps", step) == (409, "InvalidBucketState")
    assert send(old, old.root, "POST", "buckets/new", b"\x01nonsense") == (400, "InvalidArgument")
    assert send(old, old.root, "PUT", chunk, content(100)) == (400, "BadDigest")
    assert send(old, old.root, "PUT", chunk) == (400, "InvalidArgument")
    assert send(old, old.root, "PUT", f"chunks/0/{'0' * 64}", content(100)) == (400, "InvalidArgument")
