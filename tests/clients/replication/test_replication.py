"""Replication between two running Cairn servers."""

import datetime
import json
import os

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest
import requests

from conftest import BINARY, REGION, Keys, free_port
from harness.expect import error
from harness.sites import Site, history, put_in_parts, replicate, rule, status, versioned_bucket
from harness.tools import eventually, run


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    near, far = (Site(tmp_path_factory.mktemp(name)) for name in ("near", "far"))
    near.add_target("far", far.url, far.keys, allow="sent-*")
    far.add_target("near", near.url, near.keys)
    near.metrics = f"127.0.0.1:{free_port()}"
    try:
        yield near.start("--metrics", near.metrics, "--storage-class", "STANDARD_IA"), far.start()
    finally:
        near.kill()
        far.kill()


@pytest.fixture
def near(sites):
    return sites[0]


@pytest.fixture
def far(sites):
    return sites[1]


@pytest.fixture
def bucket(near, far):
    """A bucket that replicates everything."""
    bucket = versioned_bucket(near.s3, far.s3)
    replicate(near.s3, bucket, rule("far", bucket))
    return bucket


def tags(s3, bucket, key, **version):
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=bucket, Key=key, **version)["TagSet"]}


def test_versions_and_markers_arrive_in_order_with_their_metadata(near, far, bucket):
    key = "dir/a b+c%25 ä?&=#"
    headers = {
        "ContentType": "text/x-cat",
        "CacheControl": "no-cache",
        "ContentEncoding": "gzip",
        "Metadata": {"by": "me"},
    }
    for body in (b"", b"small", os.urandom(300_000)):
        near.s3.put_object(Bucket=bucket, Key=key, Body=body)
        near.s3.delete_object(Bucket=bucket, Key=key)
    near.s3.put_object(Bucket=bucket, Key=key, Body=body, Tagging="a%20b=c%2Bd", ChecksumAlgorithm="SHA256", **headers)
    near.s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": key}, ChecksumAlgorithm="SHA1")
    near.wait_until_sent(bucket)

    assert history(far.s3, bucket) == history(near.s3, bucket)
    original, copy = (site.s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED") for site in (near, far))
    for field in (*headers, "ETag", "LastModified", "ChecksumSHA256"):
        assert copy[field] == original[field], field
    assert copy["Body"].read() == body
    assert (original["ReplicationStatus"], copy["ReplicationStatus"]) == ("COMPLETED", "REPLICA")
    assert tags(far.s3, bucket, key) == {"a b": "c+d"}


def test_keys_that_a_url_would_resolve_arrive_unchanged(near, far, bucket):
    keys = [".", "..", "./a", "a/../b", "/a//b/", "../other/key"]
    for key in keys:
        near.s3.put_object(Bucket=bucket, Key=key, Body=key)
        near.s3.delete_object(Bucket=bucket, Key=key)
    near.wait_until_sent(bucket)
    assert sorted(history(far.s3, bucket)) == sorted(keys)
    assert history(far.s3, bucket) == history(near.s3, bucket)


def test_a_storage_class_is_kept_if_the_target_has_it(near, far, bucket):
    classes = {"REDUCED_REDUNDANCY": "REDUCED_REDUNDANCY", "STANDARD_IA": "STANDARD"}
    for name in classes:
        near.s3.put_object(Bucket=bucket, Key=name, Body=bytes(3 << 20), StorageClass=name)
    near.wait_until_sent(bucket)
    assert {one["Key"]: one["StorageClass"] for one in far.s3.list_objects_v2(Bucket=bucket)["Contents"]} == classes


def test_multipart_appended_and_encrypted_objects_arrive_whole(near, far, bucket):
    parts = [os.urandom(5 << 20), os.urandom(1000)]
    put_in_parts(near.s3, bucket, "parts", parts, ServerSideEncryption="AES256", Metadata={"by": "me"})
    near.s3.put_object(Bucket=bucket, Key="kms", Body=parts[1], ServerSideEncryption="aws:kms")
    near.s3.put_object(Bucket=bucket, Key="own-key", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    # Appending needs a bucket without versioning, so this object predates its rule.
    older = f"{bucket}-older"
    near.s3.create_bucket(Bucket=older)
    near.s3.put_object(Bucket=older, Key="log", Body=b"one")
    near.s3.put_object(Bucket=older, Key="log", Body=b"two", WriteOffsetBytes=3)
    near.s3.put_bucket_versioning(Bucket=older, VersioningConfiguration={"Status": "Enabled"})
    replicate(near.s3, older, rule("far", bucket, existing=True))
    near.wait_until_sent(bucket)
    near.wait_until_sent(older)

    for key, body, kind in [
        ("parts", b"".join(parts), "AES256"),
        ("kms", parts[1], "aws:kms"),
        ("log", b"onetwo", None),
    ]:
        copy = far.s3.get_object(Bucket=bucket, Key=key)
        assert (copy["Body"].read() == body, copy.get("ServerSideEncryption")) == (True, kind), key
    assert history(far.s3, bucket)["parts"] == history(near.s3, bucket)["parts"]
    assert far.s3.head_object(Bucket=bucket, Key="parts")["Metadata"] == {"by": "me"}
    assert "own-key" not in history(far.s3, bucket)


def test_only_what_the_filters_select_is_sent(near, far):
    bucket = versioned_bucket(near.s3, far.s3)
    by_tag = rule("far", bucket, markers=False, Priority=2, Filter={"Tag": {"Key": "send", "Value": "yes"}})
    near.s3.put_object(Bucket=bucket, Key="in/older")
    replicate(near.s3, bucket, rule("far", bucket, markers=False, Filter={"Prefix": "in/"}), by_tag)
    for key, tagging in [("in/new", ""), ("out/tagged", "send=yes"), ("out/other", "send=no")]:
        near.s3.put_object(Bucket=bucket, Key=key, Tagging=tagging)
    near.s3.delete_object(Bucket=bucket, Key="in/new")
    near.wait_until_sent(bucket)
    assert {key: len(versions) for key, versions in history(far.s3, bucket).items()} == {"in/new": 1, "out/tagged": 1}
    assert status(near.s3, bucket, "out/other") is None


def test_existing_objects_are_sent_oldest_first_and_permanent_deletes_are_not(near, far):
    bucket = versioned_bucket(near.s3, far.s3)
    ids = [near.s3.put_object(Bucket=bucket, Key=f"key-{n % 3}", Body=str(n))["VersionId"] for n in range(9)]
    near.s3.delete_object(Bucket=bucket, Key="key-1")
    replicate(near.s3, bucket, rule("far", bucket, existing=True))
    near.wait_until_sent(bucket)
    before = history(near.s3, bucket)
    assert history(far.s3, bucket) == before
    near.s3.delete_object(Bucket=bucket, Key="key-0", VersionId=ids[0])
    near.wait_until_sent(bucket)
    assert history(far.s3, bucket) == before


def test_changed_tags_and_locks_reach_the_right_version(near, far):
    bucket = versioned_bucket(near.s3, far.s3, lock=True)
    replicate(near.s3, bucket, rule("far", bucket))
    now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    soon, later = now + datetime.timedelta(days=1), now + datetime.timedelta(days=2)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": soon, "ObjectLockLegalHoldStatus": "ON"}
    first = {"Bucket": bucket, "Key": "key"}
    first["VersionId"] = near.s3.put_object(**first, Body=b"first", Tagging="a=1", **lock)["VersionId"]
    near.wait_until_sent(bucket)
    copy = far.s3.head_object(Bucket=bucket, Key="key")
    assert {field: copy[field] for field in lock} == lock

    def lock_of_copy():
        near.wait_until_sent(bucket)
        found = far.s3.head_object(Bucket=bucket, Key="key", VersionId=copy["VersionId"])
        return [found[field] for field in lock]

    near.s3.put_object(Bucket=bucket, Key="key", Body=b"second")
    near.s3.put_object_tagging(**first, Tagging={"TagSet": [{"Key": "b", "Value": "2"}]})
    near.s3.put_object_retention(**first, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": later})
    near.s3.put_object_legal_hold(**first, LegalHold={"Status": "OFF"})
    assert lock_of_copy() == ["GOVERNANCE", later, "OFF"]
    assert (tags(far.s3, bucket, "key", VersionId=copy["VersionId"]), tags(far.s3, bucket, "key")) == ({"b": "2"}, {})

    near.s3.delete_object_tagging(**first)
    near.s3.put_object_retention(
        **first, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": soon}, BypassGovernanceRetention=True
    )
    assert lock_of_copy() == ["GOVERNANCE", later, "OFF"]
    assert tags(far.s3, bucket, "key", VersionId=copy["VersionId"]) == {}
    near.s3.put_object_retention(
        **first, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": soon}, BypassGovernanceRetention=True
    )
    assert lock_of_copy() == ["COMPLIANCE", later, "OFF"]
    assert history(far.s3, bucket) == history(near.s3, bucket)


@pytest.mark.parametrize("action", ["s3:GetObject", "s3:GetObjectVersionForReplication"])
def test_a_deny_holds_back_its_keys_until_it_is_lifted(near, far, action):
    user = json.loads(near.cairn("user", "add", f"owner-{len(action)}", "--json"))
    s3 = near.client(near.port, Keys(user["access_key"], user["secret_key"]))
    bucket = versioned_bucket(s3, far.s3)
    replicate(near.s3, bucket, rule("far", bucket))
    deny = {"Effect": "Deny", "Principal": "*", "Action": action}
    by_key = deny | {"Resource": f"arn:aws:s3:::{bucket}/secret"}
    by_tag = deny | {
        "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {"StringEquals": {"s3:ExistingObjectTag/keep": "here"}},
    }
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [by_key, by_tag]}))
    for key, tagging in [("secret", ""), ("tagged", "keep=here"), ("tagged", ""), ("unrestricted", "")]:
        s3.put_object(Bucket=bucket, Key=key, Body=tagging, Tagging=tagging)

    found = eventually(
        lambda: (
            (found := near.backlog(bucket))["failed"] == 2 and found["entries"] == 3 and found["last_error"] and found
        )
    )
    assert "AccessDenied" in found["last_error"]
    assert list(history(far.s3, bucket)) == ["unrestricted"]
    assert status(s3, bucket, "tagged") == "PENDING"
    # A version that no longer exists leaves the queue, although its key may not be read.
    (secret,) = s3.list_object_versions(Bucket=bucket, Prefix="secret")["Versions"]
    s3.delete_object(Bucket=bucket, Key="secret", VersionId=secret["VersionId"])
    eventually(lambda: near.backlog(bucket)["entries"] == 2)
    s3.delete_bucket_policy(Bucket=bucket)
    near.wait_until_sent(bucket)
    assert history(far.s3, bucket) == history(s3, bucket)


def test_a_failure_shows_in_the_header_the_status_the_admin_route_and_the_metrics(near, far):
    bucket = versioned_bucket(near.s3)
    replicate(near.s3, bucket, rule("far", bucket))
    gone = near.s3.put_object(Bucket=bucket, Key="gone", Body=b"123")["VersionId"]
    near.s3.put_object(Bucket=bucket, Key="key", Body=b"12345")
    eventually(lambda: (found := near.backlog(bucket))["failed"] == 2 and found["last_error"])
    assert status(near.s3, bucket, "key") == "FAILED"
    shown = near.cairn("status")
    assert f"Replication of {bucket} to far/{bucket}: 2 queued (8 B), 2 failed" in shown and "NoSuchBucket" in shown

    request = botocore.awsrequest.AWSRequest("GET", f"{near.url}/_cairn/admin/v1/replication")
    assert requests.get(request.url, timeout=60).status_code == 403
    credentials = botocore.credentials.Credentials(near.keys.access_key, near.keys.secret_key)
    botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
    route = requests.get(request.url, headers=dict(request.headers), timeout=60).json()
    assert (route["targets"], route["complete"]) == (
        [{"name": "far", "endpoint": far.url, "buckets": ["sent-*"]}],
        True,
    )
    assert [(one["entries"], one["lag_ms"] > 0) for one in route["buckets"] if one["bucket"] == bucket] == [(2, True)]

    def is_exported(count):
        line = f'cairn_replication_failed_entries{{group="1",target="far"}} {count}'
        return line in requests.get(f"http://{near.metrics}/metrics", timeout=60).text.splitlines()

    eventually(lambda: is_exported(2))
    near.s3.delete_object(Bucket=bucket, Key="gone", VersionId=gone)
    far.s3.create_bucket(Bucket=bucket)
    far.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    near.wait_until_sent(bucket)
    assert list(history(far.s3, bucket)) == ["key"]
    assert f"Replication of {bucket} to far/{bucket}: up to date" in near.cairn("status")
    eventually(lambda: is_exported(0))
    assert far.keys.secret_key not in (near.directory / "log").read_text()


def test_two_way_rules_do_not_loop(near, far, bucket):
    replicate(far.s3, bucket, rule("near", bucket, existing=True))
    version = near.s3.put_object(Bucket=bucket, Key="from-near", Body=b"1")["VersionId"]
    far.s3.put_object(Bucket=bucket, Key="from-far", Body=b"2")
    eventually(lambda: status(far.s3, bucket, "from-near") == "REPLICA")
    far.s3.delete_object(Bucket=bucket, Key="from-near")
    near.s3.put_object_tagging(
        Bucket=bucket, Key="from-near", VersionId=version, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]}
    )
    for site in (near, far, near, far):
        site.wait_until_sent(bucket)
    assert history(near.s3, bucket) == history(far.s3, bucket)
    assert {key: len(versions) for key, versions in history(near.s3, bucket).items()} == {"from-near": 2, "from-far": 1}


def test_writes_through_another_gateway_are_sent(near, far, bucket):
    gateway = near.start_gateway()
    try:
        for number, s3 in enumerate([near.s3, gateway, near.s3, gateway]):
            s3.put_object(Bucket=bucket, Key="key", Body=str(number))
            eventually(lambda s3=s3: status(s3, bucket, "key") == "COMPLETED")
    finally:
        assert near.processes.pop().stop() == 0
    assert history(far.s3, bucket) == history(near.s3, bucket)


def test_a_bucket_uses_a_target_only_while_the_operator_lists_it(near, far, tmp_path):
    near.s3.create_bucket(Bucket="unlisted")
    near.s3.put_bucket_versioning(Bucket="unlisted", VersioningConfiguration={"Status": "Enabled"})
    with error("InvalidRequest", 400):
        replicate(near.s3, "unlisted", rule("far", "unlisted"))

    own = Site(tmp_path)
    own.add_target("far", far.url, far.keys)
    try:
        bucket = versioned_bucket(own.start().s3, far.s3)
        replicate(own.s3, bucket, rule("far", bucket))
        own.stop()
        own.flags[-1] = "far=another"
        own.start().s3.put_object(Bucket=bucket, Key="key")
        assert "replication_allow" in own.backlog(bucket)["last_error"]
        assert (status(own.s3, bucket, "key"), history(far.s3, bucket)) == ("PENDING", {})
        own.stop()
        own.flags[-1] = f"far={bucket}"
        own.start().wait_until_sent(bucket)
        assert status(far.s3, bucket, "key") == "REPLICA"
    finally:
        own.kill()


def test_a_target_with_a_private_ca_and_its_own_region_is_reached(tmp_path):
    near, far = Site(tmp_path / "near"), Site(tmp_path / "far")
    ca, url = far.directory / "disk/tls-certificate.pem", far.url.replace("http", "https")
    near.add_target("far", url, far.keys)
    try:
        far.start("--tls-self-signed", "--region", "eu-far-1", ca=ca)
        at_far = far.client(far.port, ca=ca, region="eu-far-1")
        bucket = versioned_bucket(near.start("--replication-ca", ca).s3, at_far)
        replicate(near.s3, bucket, rule("far", bucket))
        near.s3.put_object(Bucket=bucket, Key="key", Body=b"over TLS")
        near.wait_until_sent(bucket)
        assert at_far.get_object(Bucket=bucket, Key="key")["Body"].read() == b"over TLS"
    finally:
        near.kill()
        far.kill()


def test_a_target_without_keys_stops_the_start(tmp_path):
    flags = ["--replication-target", f"far=http://127.0.0.1:{free_port()}", "--replication-allow", "far=*"]
    done = run(BINARY, "server", tmp_path, "--listen", f"127.0.0.1:{free_port()}", *flags, ok=False, timeout=60)
    assert "CAIRN_REPLICATION_KEYS" in done.stderr
