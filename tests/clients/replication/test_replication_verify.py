"""`cairn replication verify` and `resync`, and when the status says "up to date"."""

import concurrent.futures
import datetime
import json
import os
import re
import shutil
import threading
from urllib.request import Request, urlopen

import pytest
import requests

from conftest import BINARY, Keys, free_port
from harness.garage_server import running_garage
from harness.history import Cairn
from harness.minio_server import running_minio
from harness.mock_store import refusal, running_mock
from harness.restore_site import Repository
from harness.sites import Site, history, put_in_parts, replicate, rule, versioned_bucket
from harness.tools import eventually, run, scaled

TAGGING = {"TagSet": [{"Key": "state", "Value": "final"}]}


@pytest.fixture(scope="module")
def mock():
    with running_mock() as server:
        yield server


@pytest.fixture(scope="module")
def far(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("far")).start()
    yield site
    site.kill()


@pytest.fixture(scope="module")
def near(tmp_path_factory, far, mock):
    site = Site(tmp_path_factory.mktemp("near"))
    user = json.loads(far.cairn("user", "add", "limited", "--json"))
    site.add_target("far", far.url, far.keys)
    site.add_target("limited", far.url, Keys(user["access_key"], user["secret_key"]))
    site.add_target("mock", mock.url, Keys("access", "secret"))
    site.metrics = f"127.0.0.1:{free_port()}"
    yield site.start("--metrics", site.metrics)
    site.kill()


@pytest.fixture
def bucket(near, far):
    """A replicated bucket whose one object has arrived."""
    bucket = versioned_bucket(near.s3, far.s3, lock=True)
    replicate(near.s3, bucket, rule("far", bucket))
    put(near.s3, bucket, "first")
    eventually(lambda: is_up_to_date(near, bucket))
    return bucket


def put(s3, bucket, key, body=b"original", **options):
    return s3.put_object(Bucket=bucket, Key=key, Body=body, **options).get("VersionId")


def contents(s3, bucket):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    keys = [one["Key"] for page in pages for one in page.get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def purge(s3, bucket, prefix=""):
    for one in s3.list_object_versions(Bucket=bucket, Prefix=prefix)["Versions"]:
        s3.delete_object(Bucket=bucket, Key=one["Key"], VersionId=one["VersionId"])


def is_up_to_date(site, bucket):
    """What the documented scripts test."""
    return bool(re.search(f"Replication of {bucket}.*up to date", site.cairn("status")))


def command(site, *arguments, code=0):
    done = run(BINARY, "replication", *arguments, "--endpoint", site.url, env=os.environ | site.environment, ok=None)
    print("$", *arguments, f"\n{done.stdout}{done.stderr}")
    assert done.returncode == code
    return done


def differences(site, *arguments):
    (report,) = json.loads(command(site, *arguments, "--json", code=1).stdout)["buckets"]
    assert report["error"] is None
    return sorted((one["kind"], one["key"]) for one in report["differences"])


def test_a_disabled_rule_is_reported_until_the_skipped_writes_are_sent(near, far, bucket):
    replicate(near.s3, bucket, rule("far", bucket, Status="Disabled"))
    assert not is_up_to_date(near, bucket)
    put(near.s3, bucket, "skipped")
    near.s3.delete_object(Bucket=bucket, Key="first")
    assert "its rule is disabled" in command(near, "resync", bucket, "--dry-run").stdout

    replicate(near.s3, bucket, rule("far", bucket))
    assert not is_up_to_date(near, bucket)
    shown = command(near, "status", bucket, "--target", "far").stdout
    assert "0 queued, 2 skipped, 0 failed; never verified" in shown and f"cairn replication resync {bucket}" in shown
    problems = json.loads(near.cairn("status", "--json"))["problems"]
    assert [one["kind"] for one in problems if bucket in one["cause"]] == ["replication-incomplete"]

    command(near, "resync", bucket)
    assert history(far.s3, bucket) == history(near.s3, bucket)
    assert "up to date\n  0 queued, 0 skipped, 0 failed; last verified 20" in command(near, "status", bucket).stdout


def test_an_object_with_a_customer_key_is_reported_until_it_is_deleted(near, bucket):
    put(near.s3, bucket, "secret", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    assert not is_up_to_date(near, bucket)
    assert "SSE-C" in command(near, "resync", bucket, code=1).stdout
    state = near.backlog(bucket)
    assert (state["skipped"], state["differences"], state["up_to_date"]) == (1, 1, False)
    purge(near.s3, bucket, "secret")
    command(near, "verify", bucket)
    assert is_up_to_date(near, bucket)


def test_an_undo_is_reported_until_it_is_resynced(near, far, bucket):
    near.s3.delete_object(Bucket=bucket, Key="first")
    near.wait_until_sent(bucket)
    near.cairn("undo", "-r", f"s3://{bucket}")
    assert not is_up_to_date(near, bucket)
    command(near, "resync", bucket)
    assert contents(far.s3, bucket) == {"first": b"original"} and is_up_to_date(near, bucket)


def test_a_recreated_target_bucket_is_noticed_without_a_write(near, far, bucket):
    purge(far.s3, bucket)
    far.s3.delete_bucket(Bucket=bucket)
    far.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    eventually(lambda: not is_up_to_date(near, bucket), 5)
    put(near.s3, bucket, "later")
    near.wait_until_sent(bucket)
    assert "was replaced" in command(near, "status", bucket).stdout
    command(near, "resync", bucket)
    assert history(far.s3, bucket) == history(near.s3, bucket) and is_up_to_date(near, bucket)


def test_an_emptied_or_missing_bucket_of_another_store_is_noticed(near, mock):
    there = mock.add_bucket(bucket := versioned_bucket(near.s3))
    replicate(near.s3, bucket, rule("mock", bucket))
    put(near.s3, bucket, "key", b"old")
    put(near.s3, bucket, "key", b"new")
    eventually(lambda: is_up_to_date(near, bucket))
    there.objects.clear()
    eventually(lambda: not is_up_to_date(near, bucket), 5)
    assert "noncurrent versions" in command(near, "resync", bucket).stdout
    assert (there.objects, there.times_received(b"old")) == ({"key": b"new"}, 1) and is_up_to_date(near, bucket)

    there.intercept = lambda _: refusal(404, "NoSuchBucket")
    eventually(lambda: "bucket is missing" in command(near, "status", bucket).stdout, 5)
    assert "has no bucket" in command(near, "verify", bucket, code=1).stderr


def test_refused_tags_count_as_failed_and_remain_a_difference(near, mock):
    mock.add_bucket(bucket := versioned_bucket(near.s3))
    replicate(near.s3, bucket, rule("mock", bucket))
    put(near.s3, bucket, "key")
    near.wait_until_sent(bucket)
    near.s3.put_object_tagging(Bucket=bucket, Key="key", Tagging=TAGGING)
    near.wait_until_sent(bucket, 10)
    assert differences(near, "verify", bucket) == [("changed", "key")]
    assert near.backlog(bucket)["failed"] == 1 and not is_up_to_date(near, bucket)


def test_a_queued_delete_marker_is_not_recorded(near, mock):
    there = mock.add_bucket(bucket := versioned_bucket(near.s3))
    there.intercept = lambda request: refusal(403, "AccessDenied") if request.method == "DELETE" else None
    replicate(near.s3, bucket, rule("mock", bucket))
    put(near.s3, bucket, "key")
    near.s3.delete_object(Bucket=bucket, Key="key")
    assert differences(near, "verify", bucket) == [("missing", "key")]
    assert near.backlog(bucket)["differences"] == 0


def test_a_stuck_resync_names_the_cause_and_queued_versions_are_not_recorded(near, mock):
    there = mock.add_bucket(bucket := versioned_bucket(near.s3))
    there.intercept = lambda request: refusal(403, "AccessDenied", "Read-only") if request.method == "PUT" else None
    replicate(near.s3, bucket, rule("mock", bucket))
    put(near.s3, bucket, "key")
    eventually(lambda: near.backlog(bucket)["last_error"])
    resync = [BINARY, "replication", "resync", bucket, "--stall-timeout", "100ms", "--endpoint", near.url]
    stalled = run(*resync, env=os.environ | near.environment, ok=False)
    assert stalled.returncode == 1 and re.search("stuck.*Read-only", stalled.stderr)
    assert differences(near, "verify", bucket) == [("missing", "key")]
    assert near.backlog(bucket)["differences"] == 0


def find_and_mend(near, there, target, bucket, versioned=True):
    """Lets a target differ in each way, also outside the rule's prefix, and mends it."""
    covering = rule(target, bucket, Filter={"Prefix": "in/"})
    replicate(near.s3, bucket, covering)
    for key in ["in/same ä+%", "in/missing", "in/changed", "in/newer", "in/deleted", "out/here"]:
        put(near.s3, bucket, key)
    put_in_parts(near.s3, bucket, "in/parts", [b"one part"])
    near.s3.delete_object(Bucket=bucket, Key="in/deleted")
    near.wait_until_sent(bucket)
    command(near, "verify", bucket)

    for key in ["in/newer", "in/extra", "out/there"]:
        put(there, bucket, key, b"intruder")
    replicate(near.s3, bucket, covering | {"Status": "Disabled"})
    if versioned:
        purge(there, bucket, "in/missing")
        near.s3.put_object_tagging(Bucket=bucket, Key="in/changed", Tagging=TAGGING)
    else:
        there.delete_object(Bucket=bucket, Key="in/missing")
        put(near.s3, bucket, "in/changed", b"modified")
    replicate(near.s3, bucket, covering)

    before = contents(there, bucket)
    assert differences(near, "verify", bucket) == [
        (kind, f"in/{kind}") for kind in ["changed", "extra", "missing", "newer"]
    ]
    plan = command(near, "resync", bucket, "--dry-run", "--overwrite-target").stdout
    assert ("destroys data" in plan) != versioned
    root = Cairn(near.url, near.keys)
    assert "overwrites 2 changes" in root.fails("replication", "resync", bucket, "--overwrite-target", typed="no")
    assert near.backlog(bucket)["entries"] == 0 and contents(there, bucket) == before

    assert differences(near, "resync", bucket) == [("extra", "in/extra"), ("newer", "in/newer")]
    assert contents(there, bucket)["in/newer"] == b"intruder" and not is_up_to_date(near, bucket)
    assert "--overwrite-target" in command(near, "verify", bucket, code=1).stdout
    command(near, "resync", bucket, "--overwrite-target")
    expected = contents(near.s3, bucket) | {"out/there": b"intruder"}
    del expected["out/here"]
    assert contents(there, bucket) == expected and is_up_to_date(near, bucket)
    if versioned:
        assert there.get_object_tagging(Bucket=bucket, Key="in/changed")["TagSet"] == TAGGING["TagSet"]
        assert len(there.list_object_versions(Bucket=bucket, Prefix="in/extra")["Versions"]) == 1


def find_and_mend_locks(near, there, target):
    bucket = versioned_bucket(near.s3, there, lock=True)
    until = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=1)
    replicate(near.s3, bucket, rule(target, bucket))
    for key in ["held", "retained"]:
        put(near.s3, bucket, key)
    near.wait_until_sent(bucket)
    replicate(near.s3, bucket, rule(target, bucket, Status="Disabled"))
    near.s3.put_object_legal_hold(Bucket=bucket, Key="held", LegalHold={"Status": "ON"})
    near.s3.put_object_retention(
        Bucket=bucket, Key="retained", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until}
    )
    replicate(near.s3, bucket, rule(target, bucket))
    assert differences(near, "verify", bucket) == [("changed", "held"), ("changed", "retained")]
    command(near, "resync", bucket)
    assert there.head_object(Bucket=bucket, Key="held")["ObjectLockLegalHoldStatus"] == "ON"
    assert there.head_object(Bucket=bucket, Key="retained")["ObjectLockRetainUntilDate"] == until


def find_across_pages(near, there, target, bucket, keys):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: put(near.s3, bucket, key), keys))
    replicate(near.s3, bucket, rule(target, bucket))
    (report,) = json.loads(command(near, "verify", bucket, "--json", code=1).stdout)["buckets"]
    assert (report["missing"], len(report["differences"]), report["truncated"]) == (len(keys), 1000, True)
    (report,) = json.loads(command(near, "resync", bucket, "--json").stdout)["buckets"]
    assert (report["queued"], report["compared"]) == (len(keys), len(keys))
    assert contents(there, bucket).keys() == set(keys)


def test_differences_at_cairn_are_found_and_mended(near, far):
    find_and_mend(near, far.s3, "far", versioned_bucket(near.s3, far.s3))


def test_weaker_locks_at_cairn_are_found_and_mended(near, far):
    find_and_mend_locks(near, far.s3, "far")


def test_a_missing_right_or_rule_is_named(near, far):
    def set_policy(site, effect, action):
        resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
        statement = {"Effect": effect, "Principal": "*", "Action": action, "Resource": resources}
        site.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    bucket = versioned_bucket(near.s3, far.s3)
    put(near.s3, bucket, "key")
    assert "no replication rule" in command(near, "verify", bucket, code=1).stderr
    replicate(near.s3, bucket, rule("limited", bucket))
    set_policy(far, "Allow", "s3:ListBucket")
    assert "denied s3:ListBucketVersions" in command(near, "verify", bucket, code=1).stderr

    replicate(near.s3, bucket, rule("far", bucket))
    set_policy(near, "Deny", "s3:GetObject")
    assert "a policy denies" in command(near, "resync", bucket, code=1).stdout
    assert contents(far.s3, bucket) == {}
    set_policy(near, "Deny", "s3:ListBucketVersions")
    assert "as its owner" in command(near, "verify", bucket, code=1).stderr


@pytest.mark.parametrize("target", ["far", pytest.param("mock", marks=pytest.mark.full)])
def test_writes_in_flight_are_no_differences(near, far, mock, target):
    mock.add_bucket(bucket := versioned_bucket(near.s3, far.s3))
    replicate(near.s3, bucket, rule(target, bucket))
    stop = threading.Event()

    def write():
        while not stop.is_set():
            put(near.s3, bucket, os.urandom(1).hex(), os.urandom(8))
            near.s3.delete_object(Bucket=bucket, Key=os.urandom(1).hex())

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            for _ in range(scaled(2, 25)):
                command(near, "verify", bucket)
        finally:
            stop.set()
        writer.result()
    eventually(lambda: is_up_to_date(near, bucket))


@pytest.mark.full
def test_the_metrics_count_what_the_status_shows(near, bucket):
    put(near.s3, bucket, "secret", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    queues = json.loads(command(near, "status", "--target", "far", "--json").stdout)["buckets"]
    fields = {"skipped_changes": "skipped", "incomplete_buckets": "needs_resync"}
    lines = {
        f'cairn_replication_{name}{{target="far"}} {sum(one[field] for one in queues)}'
        for name, field in fields.items()
    }
    eventually(lambda: lines <= set(requests.get(f"http://{near.metrics}/metrics", timeout=60).text.splitlines()))


@pytest.mark.full
def test_a_key_with_more_versions_than_a_page_is_compared_in_full(near, far):
    bucket = versioned_bucket(near.s3, far.s3)
    # A key's versions are sent one at a time, so most of them are outside the rule, or written at the target.
    replicate(near.s3, bucket, rule("far", bucket, markers=False, Filter={"Tag": TAGGING["TagSet"][0]}))
    # Signing each of these requests would take most of the test's time.
    links = [site.s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "many"}) for site in (near, far)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        for between in (0, 0, 2100, 2100, 0):
            list(pool.map(lambda link: urlopen(Request(link, method="PUT")).close(), links * between))
            put(near.s3, bucket, "many", Tagging="state=final")
    near.wait_until_sent(bucket)
    assert "5 versions compared, no differences" in command(near, "verify", bucket).stdout
    pages = far.s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    for copy in [one for page in pages for one in page["Versions"] if one["Size"]][::2]:
        far.s3.delete_object(Bucket=bucket, Key="many", VersionId=copy["VersionId"])
    assert differences(near, "verify", bucket) == [("missing", "many")] * 3
    command(near, "resync", bucket)


@pytest.fixture
def alone(tmp_path):
    site = Site(tmp_path / "near")
    yield site
    site.kill()


@pytest.mark.full
def test_a_restored_source_is_reported_and_a_resync_keeps_the_later_writes(alone, far):
    alone.add_target("far", far.url, far.keys)
    bucket, repository = versioned_bucket(alone.start().s3, far.s3), Repository(alone.directory)
    replicate(alone.s3, bucket, rule("far", bucket))
    alone.cairn("backup", *repository.words)
    put(alone.s3, bucket, "later")
    alone.wait_until_sent(bucket)
    alone.kill()
    shutil.rmtree(alone.directory / "disk")
    run(BINARY, "restore", *repository.words, alone.directory / "disk", env=os.environ | alone.environment)
    replicate(alone.start().s3, bucket, rule("far", bucket))
    assert not is_up_to_date(alone, bucket)
    assert "was restored" in command(alone, "status").stdout
    assert differences(alone, "resync") == [("extra", "later")]
    assert contents(far.s3, bucket) == {"later": b"original"} and not is_up_to_date(alone, bucket)


MANY_KEYS = [f"dir {number % 7}/ä+{number}" for number in range(1100)]


@pytest.mark.full
def test_differences_at_minio_are_found_and_mended(alone, tmp_path):
    with running_minio(tmp_path, Keys(os.urandom(8).hex(), os.urandom(16).hex())) as minio:
        alone.add_target("minio", minio.url, minio.keys)
        there = minio.client()
        find_and_mend(alone.start(), there, "minio", versioned_bucket(alone.s3, there))
        find_and_mend_locks(alone, there, "minio")
        find_across_pages(alone, there, "minio", versioned_bucket(alone.s3, there), MANY_KEYS)


@pytest.mark.full
def test_differences_at_garage_are_found_and_mended(alone, tmp_path):
    with running_garage(tmp_path) as garage:
        alone.add_target("garage", garage.url, garage.keys)
        there = alone.start().client(garage.port, garage.keys, region="garage")
        few, many = versioned_bucket(alone.s3), versioned_bucket(alone.s3)
        for bucket in (few, many):
            there.create_bucket(Bucket=bucket)
        find_and_mend(alone, there, "garage", few, versioned=False)
        find_across_pages(alone, there, "garage", many, MANY_KEYS)
