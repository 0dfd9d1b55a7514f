"""A backup of three nodes under write load restores onto one node as a single moment of the recorded history."""

import concurrent.futures
import dataclasses
import hashlib
import itertools
import math
import secrets
import shutil
import threading
import time

import pytest

from harness.restore_site import UNTIL, Site, content, listed_versions
from harness.tools import eventually

BUCKETS = [f"load-{number}" for number in range(6)]


@dataclasses.dataclass
class Operation:
    """A request that made `fact` true at some time between `start` and `end`. No later request undoes a fact."""

    start: float
    end: float
    fact: tuple


def changes(site, name, buckets):
    """Makes one change for each item that is taken, and yields its fact."""
    s3, iam = site.client(site.root), site.iam()
    for number in itertools.count():
        for bucket in buckets:
            at = {"Bucket": bucket, "Key": f"{name}/{number % 5}"}
            body = content(40_000 if number % 2 else 100, f"{name}/{bucket}/{number}")
            version = s3.put_object(**at, Body=body)["VersionId"]
            yield "version", bucket, version, hashlib.md5(body).hexdigest()
            if number % 3 == 0:
                s3.put_object_legal_hold(**at, VersionId=version, LegalHold={"Status": "ON"})
                yield "hold", bucket, version
            elif number % 3 == 1:
                retention = {"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL}
                s3.put_object_retention(**at, VersionId=version, Retention=retention)
                yield "retention", bucket, version
            else:
                yield "marker", bucket, s3.delete_object(**at)["VersionId"]
            if len(buckets) > 1:
                yield "user", iam.create_user(UserName=f"{name}-{bucket}-{number}")["User"]["UserName"]


def facts_of(site):
    facts = {("user", user["name"]) for user in site.cairn("user", "list", "--json")["users"] if not user["root"]}
    for bucket in BUCKETS:
        for entry in listed_versions(site.s3, bucket):
            version = entry["VersionId"]
            if entry["IsMarker"]:
                facts.add(("marker", bucket, version))
                continue
            got = site.s3.get_object(Bucket=bucket, Key=entry["Key"], VersionId=version)
            facts.add(("version", bucket, version, hashlib.md5(got["Body"].read()).hexdigest()))
            if got.get("ObjectLockLegalHoldStatus") == "ON":
                facts.add(("hold", bucket, version))
            if got.get("ObjectLockRetainUntilDate") == UNTIL:
                facts.add(("retention", bucket, version))
    return facts


def is_one_moment(operations, facts, began=0, ended=math.inf):
    """Whether at some instant of the period every present operation had begun, and no absent one had ended."""
    latest_start = max(operation.start for operation in operations if operation.fact in facts)
    earliest_end = min(operation.end for operation in operations if operation.fact not in facts)
    is_possible = max(latest_start, began) <= min(earliest_end, ended)
    return is_possible and facts <= {operation.fact for operation in operations}


def test_the_check_refuses_a_gap_and_an_unknown_fact():
    operations = [Operation(0, 1, "a"), Operation(2, 5, "b"), Operation(3, 4, "c"), Operation(6, 7, "d")]
    assert all(is_one_moment(operations, set(facts)) for facts in ["a", "ab", "ac", "abc"])
    assert not any(is_one_moment(operations, set(facts)) for facts in ["b", "abd", "ax"])
    assert not is_one_moment(operations, {"a"}, began=4.5) and not is_one_moment(operations, {"a", "b"}, ended=1)


@pytest.mark.parametrize("backups", [1, pytest.param(8, marks=pytest.mark.full)])
def test_three_nodes_under_load_are_restored_onto_one_as_one_moment(tmp_path, request, backups):
    shared = {
        "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
        "CAIRN_ROOT_ACCESS_KEY": "ROOTROOTROOT",
        "CAIRN_ROOT_SECRET_KEY": secrets.token_hex(20),
    }
    nodes = [Site(tmp_path / f"node{number}", **shared) for number in range(3)]
    for node in nodes:
        request.addfinalizer(node.kill)
    join = ["--join", ",".join(node.rpc for node in nodes), "--bootstrap-expect", "3"]
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda node: node.start(*join), nodes))
    first = nodes[0]
    eventually(lambda: (status := first.cairn("status", "--json"))["health"] == "healthy" and len(status["nodes"]) == 3)
    for bucket in BUCKETS:
        first.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    probes = [first.s3.put_object(Bucket=bucket, Key="probe")["VersionId"] for bucket in BUCKETS]
    assert len({first.cairn("explain", f"s3://{bucket}/probe", "--json")["group"] for bucket in BUCKETS}) > 2
    for bucket, version in zip(BUCKETS, probes, strict=True):
        first.s3.delete_object(Bucket=bucket, Key="probe", VersionId=version)

    operations, periods, stop = [], [], threading.Event()

    def record(writer):
        while not stop.is_set():
            start, fact = time.monotonic(), next(writer)
            operations.append(Operation(start, time.monotonic(), fact))

    def wait_for_more(count):
        goal = len(operations) + count
        eventually(lambda: len(operations) >= goal or any(writer.done() and writer.result() for writer in running))

    # Three writers pass through all groups in turn, so that groups captured at different times would show a gap.
    writers = [changes(node, f"all{number}", BUCKETS) for number, node in enumerate(nodes)]
    writers += [changes(node, f"one{number}", [BUCKETS[number]]) for number, node in enumerate(nodes)]
    with concurrent.futures.ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(record, writer) for writer in writers]
        try:
            wait_for_more(120)
            for _ in range(backups):
                began, repository = time.monotonic(), first.back_up()
                periods.append((began, time.monotonic()))
            wait_for_more(30)
        finally:
            stop.set()
    for writer in running:
        writer.result()
    names = [backup["name"] for backup in first.cairn("backup", "list", *repository.words, "--json")["backups"]]
    for node in nodes:
        node.kill()
        shutil.rmtree(node.disks[0])

    for name, period in zip(names, periods, strict=True):
        site = Site(tmp_path / name)
        request.addfinalizer(site.kill)
        site.offline("restore", *repository.words, *site.disks, "--backup", name)
        facts = facts_of(site.start())
        assert {fact[0] for fact in facts} == {"version", "marker", "hold", "retention", "user"}
        assert is_one_moment(operations, facts, *period)
        assert site.cairn("fsck", "--json")["clean"]
        site.kill()
