"""The last run of an import, for which writers stop: its requests, the changes that it finds, and its duration."""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import concurrent.futures
import contextlib
import html
import http.client
import json
import os
import random
import re
import statistics
import threading
import time
import types
import urllib.parse

import pytest

from conftest import BINARY
from harness.imports import create
from harness.mock_store import running_mock
from harness.own_client import Proxy
from harness.tools import run
from migration.test_migration import KEYS, OLD, mc, minio, new, objects, take_over, variables, webhook  # noqa: F401
from s3.encryption.test_secrets import store  # noqa: F401

LAST_RUN = ["--delete", "--overwrite", "--yes"]
CONNECTIONS = 8
both_kinds = pytest.mark.parametrize("bucket", ["plain", "versioned"])


@contextlib.contextmanager
def recorded(service):
    with Proxy(service.port) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield types.SimpleNamespace(url=proxy.url, keys=service.keys, seen=proxy.seen)
        finally:
            proxy.shutdown()


def test_both_stores_are_listed_at_the_same_time():
    barrier = threading.Barrier(2, timeout=20)

    def meet(request):
        if "versions" in request.query:
            with contextlib.suppress(threading.BrokenBarrierError):
                barrier.wait()
        elif "encryption" in request.query:
            return 200, {}, "<ServerSideEncryptionConfiguration/>"

    with running_mock() as source, running_mock() as target:
        for mock in (source, target):
            mock.keys, mock.add_bucket("both").intercept = OLD, meet
        target.add_bucket("").intercept = lambda _: (200, {}, "<ListAllMyBucketsResult/>")
        result = take_over(source, target, "both", "--without-settings", kind="s3")
    assert not barrier.broken, "one listing waited for the other"
    assert "minio-defaults" not in str(result)


@pytest.mark.full
def test_minios_defaults_are_recommended_until_they_are_on(minio, mc, new, store):
    mc("mb old/plain")
    for kind in ("minio", "s3"):
        assert "`cairn config set minio-defaults on`" in str(take_over(minio, new, kind=kind)["not_copied"])
    store.cairn(new, "config", "set", "minio-defaults", "on")
    assert "minio-defaults" not in str(take_over(minio, new))


@pytest.mark.full
@both_kinds
def test_only_changed_objects_cost_requests(minio, mc, new, bucket):
    source, target = minio.client(), new.client()
    create(source, bucket)
    changed = {"retagged", "untagged", "retyped", "rewritten", "deleted", "retagged-in-target"}
    for key in [*KEYS, *changed]:
        source.put_object(Bucket=bucket, Key=key, Body=b"1", Metadata={"user_id": "<1> &"}, Tagging="b=1+2&a=%2B")
    source.put_object(Bucket=bucket, Key="folder/")
    take_over(minio, new)

    tags = {"TagSet": [{"Key": "a", "Value": "2"}]}
    source.put_object_tagging(Bucket=bucket, Key="retagged", Tagging=tags)
    target.put_object_tagging(Bucket=bucket, Key="retagged-in-target", Tagging=tags)
    source.delete_object_tagging(Bucket=bucket, Key="untagged")
    source.copy_object(
        Bucket=bucket, Key="retyped", CopySource=f"{bucket}/retyped", MetadataDirective="REPLACE", ContentType="text/z"
    )
    source.put_object(Bucket=bucket, Key="rewritten", Body=b"2")
    source.delete_object(Bucket=bucket, Key="deleted")
    with recorded(minio) as old, recorded(new) as cairn:
        take_over(old, cairn, *LAST_RUN)

    paths = {request.path.partition("?")[0] for request in old.seen + cairn.seen}
    assert {path.split("/", 2)[2] for path in paths if re.match(f"/{bucket}/.", path)} == changed
    assert sum("encoding-type" in request.path for request in old.seen) == (1 if bucket == "plain" else 2)
    assert objects(target, bucket) == objects(source, bucket)
    assert target.get_object_tagging(Bucket=bucket, Key="retagged")["TagSet"] == tags["TagSet"]


@pytest.mark.full
def test_changes_that_listings_cannot_show_are_found(minio, mc, new):
    source, target = minio.client(), new.client()
    held, odd = {"Bucket": "locked", "Key": "held"}, {"Bucket": "plain", "Key": "odd"}
    source.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    source.create_bucket(Bucket="plain")
    source.put_object(**held)
    source.put_object(Bucket="plain", Key="first")
    # MinIO lists this name as invalid XML.
    source.put_object(**odd, Metadata={"a&'b": "1"}, Tagging="a=1")
    assert take_over(minio, new)["versions_copied"] == 3
    source.put_object_legal_hold(**held, LegalHold={"Status": "ON"})
    source.delete_object_tagging(**odd)
    assert take_over(minio, new, *LAST_RUN)["versions_updated"] == 2
    assert target.get_object_legal_hold(**held)["LegalHold"] == {"Status": "ON"}
    assert target.get_object_tagging(**odd)["TagSet"] == []


def connect(service):
    return contextlib.closing(http.client.HTTPConnection("127.0.0.1", service.port, timeout=120))


def send(connection, method, path, body=None):
    connection.request(method, path, body)
    response = connection.getresponse()
    document = response.read().decode()
    assert response.status < 300, document
    return document


def send_all(service, method, bucket, numbers):
    """Writes or deletes objects of 1 KiB in 100 folders. Unsigned requests cost a fraction of boto3's CPU time."""

    def send_share(first):
        with connect(service) as connection:
            for number in numbers[first::CONNECTIONS]:
                body = os.urandom(1024) if method == "PUT" else None
                send(connection, method, f"/{bucket}/{number % 100:02}/{number:08}", body)

    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(send_share, range(CONNECTIONS)))


def time_listing(service, bucket, expected):
    """Returns the seconds that one ListObjectsV2 scan takes, without parsing its entries."""
    start, count, query = time.monotonic(), 0, {"list-type": 2}
    with connect(service) as connection:
        while True:
            page = send(connection, "GET", f"/{bucket}?{urllib.parse.urlencode(query)}")
            count += page.count("<Contents>")
            if not (token := re.search("<NextContinuationToken>(.+?)<", page)):
                assert count == expected
                return time.monotonic() - start
            query["continuation-token"] = html.unescape(token[1])


@pytest.mark.full
@pytest.mark.isolated
@pytest.mark.timeout(3600)
@both_kinds
def test_benchmark_of_the_pause(minio, mc, new, bucket, tmp_path):
    """Prints the figures for docs/reference/performance.md. CAIRN_IMPORT_OBJECTS sets the size."""
    count = int(os.environ.get("CAIRN_IMPORT_OBJECTS", 1200))
    quarter, chance = count // 400, random.Random(1)
    live, unused = list(range(count)), iter(range(count, 2 * count))

    def timed_import(*flags):
        start, environment = time.monotonic(), os.environ | variables(minio, new)
        done = run(BINARY, "import", "minio", minio.url, "--json", *flags, env=environment, timeout=3000)
        return time.monotonic() - start, json.loads(done.stdout)

    def pause(*flags):
        """Changes 1% of the objects: half of those are overwritten, a quarter deleted and a quarter new."""
        chance.shuffle(live)
        send_all(minio, "DELETE", bucket, live[:quarter])
        live[:quarter] = [next(unused) for _ in range(quarter)]
        send_all(minio, "PUT", bucket, live[: 3 * quarter])
        seconds, result = timed_import(*LAST_RUN, *flags)
        assert result["versions_copied"] + result["deleted"] == 4 * quarter, result
        return seconds

    create(minio.client(), bucket)
    mc(f"anonymous set public old/{bucket}")
    send_all(minio, "PUT", bucket, live)
    assert timed_import()[1]["versions_copied"] == count
    rounds = [(time_listing(minio, bucket, count), pause(), pause("--quick")) for _ in range(3)]
    key = tmp_path / "report.key"
    run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    with_report = pause("--report", tmp_path / "report", "--signing-key", key)
    figures = [*map(statistics.median, zip(*rounds, strict=True)), with_report]
    print(f"\nWith {count:,} objects of 1 KiB, of which 1% changed, and both stores on the same {os.cpu_count()} cores")
    print("with one directory each (medians of three runs; one run with `--report`):\n")
    print("| Bucket | One listing of MinIO | Pause | With `--quick` | With `--report` |\n| --- |" + " ---: |" * 4)
    print(f"| {bucket} |" + "".join(f" {seconds:.1f} s |" for seconds in figures))
