"""Quotas of buckets and users: what `cairn quota` and MinIO's clients set."""

import concurrent.futures
import json
import os
import uuid

import pytest
import requests
from conftest import BINARY, Service
from harness.expect import error
from s3.protocol.test_hostile import signed
from harness.tools import run


@pytest.fixture
def quota(service, bucket):
    """Runs `cairn quota` on the bucket."""

    def quota(*arguments, name=bucket, ok=True):
        env = os.environ | service.cluster.environment
        done = run(BINARY, "quota", name, *arguments, "--endpoint", service.url, "--json", env=env, ok=ok)
        return json.loads(done.stdout) if ok else done.stderr

    return quota


def test_a_bucket_holds_what_it_may_and_no_more(s3, bucket, quota):
    s3.put_object(Bucket=bucket, Key="there", Body=b"x" * 40_000)
    assert quota()["counted"] is None
    told = quota("--bytes", "100KB", "--objects", "3")
    assert told == {
        "bucket": bucket,
        "bytes": 100_000,
        "objects": 3,
        "used_bytes": 40_000,
        "used_objects": 1,
        "counted": True,
        "history_bytes": 0,
        "history_objects": 0,
    }
    s3.put_object(Bucket=bucket, Key="a", Body=b"x" * 60_000)
    with error("QuotaExceeded", 403):
        s3.put_object(Bucket=bucket, Key="b", Body=b"x")
    with error("QuotaExceeded", 403):
        s3.copy_object(Bucket=bucket, Key="b", CopySource={"Bucket": bucket, "Key": "a"})
    upload = s3.create_multipart_upload(Bucket=bucket, Key="b")["UploadId"]
    with error("QuotaExceeded", 403):
        s3.upload_part(Bucket=bucket, Key="b", UploadId=upload, PartNumber=1, Body=b"x")
    s3.put_object(Bucket=bucket, Key="a", Body=b"")
    s3.put_object(Bucket=bucket, Key="b", Body=b"")
    with error("QuotaExceeded", 403):
        s3.put_object(Bucket=bucket, Key="c", Body=b"")
    s3.delete_object(Bucket=bucket, Key="b")
    assert (quota()["used_bytes"], quota()["used_objects"]) == (40_000, 2)
    assert quota("--remove")["counted"] is None
    s3.put_object(Bucket=bucket, Key="b", Body=b"x" * 200_000)


def test_a_new_quota_applies_at_once_to_a_bucket_with_recent_large_uploads(s3, bucket, quota):
    body = bytes(1 << 20)
    for key in "ab":
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    quota("--objects", "2")
    with error("QuotaExceeded", 403):
        s3.put_object(Bucket=bucket, Key="c", Body=body)


def test_many_who_write_at_once_do_not_get_past_it(s3, bucket, quota):
    quota("--objects", "5")

    def put(number):
        try:
            s3.put_object(Bucket=bucket, Key=f"k{number}", Body=b"x")
            return 1
        except s3.exceptions.ClientError as failure:
            assert failure.response["Error"]["Code"] == "QuotaExceeded"
            return 0

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(put, range(20))) == 5
    assert len(s3.list_objects_v2(Bucket=bucket)["Contents"]) == 5


def test_only_root_sets_a_quota_and_of_a_bucket_that_is_there(service, quota):
    assert "NoSuchBucket" in quota("--objects", "1", name="nobodys-bucket", ok=False)
    keys = {"CAIRN_ROOT_ACCESS_KEY": service.keys.access_key, "CAIRN_ROOT_SECRET_KEY": service.keys.secret_key}
    denied = run(BINARY, "quota", "any", "--endpoint", service.url, env=os.environ | keys, ok=False)
    assert "AccessDenied" in denied.stderr


@pytest.fixture
def owner(cluster):
    """A new user's name, its clients at both processes, and so many buckets that they lie in several groups."""
    name = f"owner-{uuid.uuid4().hex[:8]}"
    keys = cluster.add_user(name)
    clients = [Service(each.url, each.port, keys, cluster).client() for each in (cluster.server, cluster.gateway)]
    buckets = [f"{name}-{number}" for number in range(9)]
    for bucket in buckets:
        clients[0].create_bucket(Bucket=bucket)
    return name, clients, buckets


def test_any_bucket_of_a_user_may_hold_all_that_the_others_leave(owner, quota):
    name, (s3, _), buckets = owner
    s3.put_object(Bucket=buckets[0], Key="there", Body=b"x" * 400_000)
    told = quota("--user", "--bytes", "2MB", name=name)
    assert (told["used_bytes"], told["counted"], quota(name=buckets[0])["counted"]) == (400_000, True, None)
    s3.create_bucket(Bucket=f"{name}-later")
    for bucket in [*buckets, f"{name}-later"]:
        with error("QuotaExceeded", 403):
            s3.put_object(Bucket=bucket, Key="k", Body=b"x" * 1_600_001)
        s3.put_object(Bucket=bucket, Key="k", Body=b"x" * 1_600_000)
        with error("QuotaExceeded", 403):
            s3.put_object(Bucket=buckets[1], Key="one", Body=b"x")
        s3.delete_object(Bucket=bucket, Key="k")
    assert quota("--user", "--remove", name=name)["counted"] is None
    s3.put_object(Bucket=buckets[0], Key="k", Body=b"x" * 3_000_000)
    assert "no user" in quota("--user", name="nobody-at-all", ok=False)


def test_writers_at_two_gateways_fill_a_users_quota_exactly(owner, quota):
    name, clients, buckets = owner
    quota("--user", "--objects", "60", name=name)

    def put(number):
        s3 = clients[number % 2]
        try:
            s3.put_object(Bucket=buckets[number % 9], Key=f"k{number}", Body=b"x")
            return 1
        except s3.exceptions.ClientError as failure:
            code = failure.response["Error"]["Code"]
            assert code in ("QuotaExceeded", "SlowDown")
            return put(number) if code == "SlowDown" else 0

    with concurrent.futures.ThreadPoolExecutor(12) as pool:
        assert sum(pool.map(put, range(100))) == 60
    assert sum(clients[0].list_objects_v2(Bucket=bucket)["KeyCount"] for bucket in buckets) == 60


@pytest.mark.parametrize("of_user", [False, True])
def test_a_body_of_unknown_length_ends_where_the_room_does(cluster, quota, of_user):
    name = f"streams-{uuid.uuid4().hex[:8]}"
    service = Service(cluster.server.url, cluster.server.port, cluster.add_user(name), cluster)
    s3 = service.client()
    s3.create_bucket(Bucket=name)
    quota(*["--user"] * of_user, "--bytes", "2MB", name=name)

    def put(target, body, said=None):
        headers = signed(service, "PUT", target, body=said or body)
        return requests.put(service.url + target, data=iter([body]), headers=headers, timeout=120)

    upload = s3.create_multipart_upload(Bucket=name, Key="k")["UploadId"]
    for target in (f"/{name}/k", f"/{name}/k?partNumber=1&uploadId={upload}"):
        # Read to its end, it would be refused for its hash.
        assert "QuotaExceeded" in put(target, bytes(2_000_001), b"other").text
    assert put(f"/{name}/k", bytes(2_000_000)).ok
    assert put(f"/{name}/k", bytes(2_000_000)).ok, "what is replaced makes room"
