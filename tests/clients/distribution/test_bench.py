"""`cairn bench`: that each workload works and counts what it does; not how fast anything is."""

import json
import os

import pytest
from conftest import BINARY, Service
from harness.tools import run

WORKLOADS = "put,multipart,delete,get,presigned,zipf,zipf-mixed,range,head,copy,list,browse,mixed,churn,delete-many"


@pytest.fixture(scope="module")
def service(cluster):
    return Service(cluster.server.url, cluster.server.port, cluster.add_user("bencher"), cluster)


def bench(service, *arguments, ok=True):
    arguments = [*arguments, "--endpoint", service.url, "--duration", "50ms", "--connections", "2"]
    return run(BINARY, "bench", *arguments, env=service.environment(), ok=ok)


def test_each_workload_runs_and_leaves_nothing(service, s3, tmp_path):
    buckets = s3.list_buckets()["Buckets"]
    told = bench(service, WORKLOADS, "--objects", "150", "--json", "--pid", str(service.cluster.server.child.pid)).stdout
    runs = {each["workload"]: each for each in map(json.loads, told.splitlines())}
    assert ",".join(runs) == WORKLOADS
    assert all(each["operations"] > 0 and each["server"]["resident_mib"] > 0 for each in runs.values())
    keys = lambda name: round(runs[name]["keys_per_second"] / runs[name]["operations_per_second"])
    assert [keys(name) for name in ("get", "list", "browse", "delete-many")] == [1, 150, 10, 75]
    assert s3.list_buckets()["Buckets"] == buckets
    (tmp_path / "runs").write_text(told)
    compared = bench(service, "--compare", tmp_path / "runs", tmp_path / "runs").stdout.splitlines()
    assert [line.split()[6] for line in compared[1:]] == ["1.00"] * len(runs)


def test_what_was_in_a_given_bucket_stays(service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="mine")
    assert "p99.9" in bench(service, "multipart,range", "--bucket", bucket, "--size", "9MiB", "--objects", "1").stdout
    assert [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["mine"]


def test_requests_that_fail_are_told(service, bucket):
    run(BINARY, "quota", bucket, "--objects", "1", "--endpoint", service.url, env=os.environ | service.cluster.environment)
    assert "QuotaExceeded" in bench(service, "put", "--bucket", bucket, ok=False).stderr


def test_a_warm_up_sends_requests_that_are_not_reported(service, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    [line] = bench(service, "put", "--bucket", bucket, "--warm-up", "50ms", "--json").stdout.splitlines()
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    assert sum(len(page.get("Versions", [])) for page in pages) > json.loads(line)["operations"]
