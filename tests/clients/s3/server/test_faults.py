"""Fault injection with `--allow-faults` and `cairn fault`. test_testing_page.py shows boto3's retries."""

import concurrent.futures
import json
import os
import time
import uuid

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import botocore.exceptions
import pytest
import requests

from conftest import BINARY, REGION, Cluster, Keys, Service
from harness.admin_api import admin
from harness.pki import SecureServer
from harness.tools import eventually, make_file, run


@pytest.fixture(scope="module")
def faulty(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("faults"), disks=1, CAIRN_ALLOW_FAULTS="true")
    yield cluster
    cluster.stop()


@pytest.fixture
def root(faulty):
    yield Service(faulty.gateway.url, faulty.gateway.port, faulty.root, faulty)
    admin(faulty.gateway.url, faulty.root, "DELETE faults").raise_for_status()


@pytest.fixture
def s3(root):
    """A client that does not retry."""
    client = root.client()
    client.meta.events.register_first("needs-retry.s3", lambda **_: False)
    return client


def cairn(service, *words, ok=True):
    keys = {"CAIRN_ROOT_ACCESS_KEY": service.keys.access_key, "CAIRN_ROOT_SECRET_KEY": service.keys.secret_key}
    return run(BINARY, *words, "--endpoint", service.url, env=os.environ | keys, ok=ok)


def add(service, **rule):
    response = admin(service.url, service.keys, "POST faults", rule)
    assert response.ok, response.text
    return response.json()


def hits(service):
    return [rule["hits"] for rule in admin(service.url, service.keys, "GET faults").json()["rules"]]


def outcome(call, **parameters):
    try:
        call(**parameters)
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    except botocore.exceptions.ConnectionClosedError:
        return "dropped"
    return "ok"


def test_rules_are_added_listed_and_cleared(root, s3, bucket):
    assert cairn(root, "fault", "list").stdout == "No fault rules.\n"
    selection = ["--operation", "PutObject,GetObject", "--bucket", bucket, "--prefix", "a/", "--count", "2"]
    added = cairn(root, "fault", "add", "--error", "SlowDown", "--delay", "1ms", *selection).stdout
    assert f"delay 1ms, error SlowDown for PutObject,GetObject, bucket {bucket}, prefix a/." in added
    cairn(root, "fault", "add", "--cut-after", "1KiB", "--probability", "0.5", "--seed", "7", "--bucket", "other")
    last = json.loads(cairn(root, "fault", "add", "--drop-response", "--bucket", "other", "--json").stdout)
    assert outcome(s3.put_object, Bucket=bucket, Key="a/1") == "SlowDown"

    _, first, second, third = (" ".join(line.split()[1:]) for line in cairn(root, "fault", "list").stdout.splitlines())
    assert first.startswith("1/2 delay 1ms, error SlowDown PutObject")
    assert second == "0 cut after 1.0 KiB all operations, bucket other, probability 0.5 (seed 7)"
    assert third == "0 drop response all operations, bucket other"

    assert cairn(root, "fault", "clear", last["id"]).stdout == "Removed 1 rule.\n"
    assert f"no fault rule {last['id']}" in cairn(root, "fault", "clear", last["id"], ok=False).stderr
    assert cairn(root, "fault", "clear").stdout == "Removed 2 rules.\n"
    assert outcome(s3.put_object, Bucket=bucket, Key="a/1") == "ok"


def test_a_rule_hits_only_matching_requests_of_its_process(root, s3, bucket, faulty):
    other = f"other-{uuid.uuid4().hex}"
    s3.create_bucket(Bucket=other)
    rule = add(root, operations=["PutObject", "ListObjectsV2"], bucket=bucket, prefix="a/", error="InternalError")
    assert outcome(s3.put_object, Bucket=bucket, Key="b/a/") == "ok"
    assert outcome(s3.put_object, Bucket=other, Key="a/1") == "ok"
    assert outcome(s3.list_objects_v2, Bucket=bucket) == "ok"
    Service(faulty.server.url, faulty.server.port, faulty.root, faulty).client().put_object(Bucket=bucket, Key="a/2")
    assert hits(root) == [0]

    assert outcome(s3.list_objects_v2, Bucket=bucket, Prefix="a/b") == "InternalError"
    with pytest.raises(botocore.exceptions.ClientError) as raised:
        s3.put_object(Bucket=bucket, Key="a/1", Body=bytes(3 << 20))
    response = raised.value.response["ResponseMetadata"]
    assert (response["HTTPStatusCode"], response["HTTPHeaders"]["x-cairn-fault"]) == (500, str(rule["id"]))
    assert outcome(s3.get_object, Bucket=bucket, Key="a/1") == "NoSuchKey"
    assert hits(root) == [2]


def test_counts_are_exact_under_concurrency_and_older_rules_go_first(root, s3, bucket):
    add(root, error="SlowDown", count=1)
    add(root, error="KMS.DisabledException", count=7)
    assert outcome(s3.list_objects_v2, Bucket=bucket) == "SlowDown"
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        outcomes = list(pool.map(lambda _: outcome(s3.list_objects_v2, Bucket=bucket), range(20)))
    assert sorted(outcomes) == ["KMS.DisabledException"] * 7 + ["ok"] * 13
    assert hits(root) == [1, 7]


def test_a_seed_repeats_the_sequence_of_hits(root, s3, bucket):
    def sequence(**seed):
        rule = add(root, operations=["HeadBucket"], error="SlowDown", probability=0.5, **seed)
        outcomes = [outcome(s3.head_bucket, Bucket=bucket) for _ in range(40)]
        assert hits(root) == [outcomes.count("503")]
        admin(root.url, root.keys, "DELETE faults")
        return rule["seed"], outcomes

    seed, outcomes = sequence()
    assert set(outcomes) == {"ok", "503"}
    assert sequence(seed=seed)[1] == outcomes != sequence(seed=seed + 1)[1]


def test_a_delayed_request_succeeds_afterwards(root, s3, bucket):
    add(root, delay_ms=300, count=1)
    started = time.monotonic()
    s3.put_object(Bucket=bucket, Key="key", Body=b"data")
    assert time.monotonic() - started >= 0.3
    assert s3.get_object(Bucket=bucket, Key="key")["Body"].read() == b"data"


def test_a_dropped_response_hides_a_commit_or_an_error(root, s3, bucket):
    upload = {"Bucket": bucket, "Key": "key"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"data")["ETag"]}]
    add(root, drop_response=True, count=3)
    assert outcome(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}) == "dropped"
    assert outcome(s3.head_object, Bucket=bucket, Key="key") == "dropped"
    assert outcome(s3.get_object, Bucket=bucket, Key="missing") == "dropped"
    assert s3.get_object(Bucket=bucket, Key="key")["Body"].read() == b"data"


def test_presigned_urls_and_signed_forms_are_hit(root, s3, bucket):
    form = s3.generate_presigned_post(bucket, "key")
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "key"})
    add(root, error="SlowDown", count=2)
    add(root, drop_response=True, count=1)
    assert requests.get(url, timeout=60).status_code == 503
    assert requests.post(form["url"], form["fields"], files={"file": b"first"}, timeout=60).status_code == 503
    with pytest.raises(requests.ConnectionError):
        requests.post(form["url"], form["fields"], files={"file": b"second"}, timeout=60)
    assert requests.get(url, timeout=60).content == b"second"


def test_only_authenticated_s3_requests_are_hit(root, s3, bucket):
    add(root, error="SlowDown", count=1)
    assert requests.get(f"{root.url}/{bucket}/key", timeout=60).status_code == 403
    assert requests.post(f"{root.url}/{bucket}", {"key": "key"}, files={"file": b""}, timeout=60).status_code == 403
    forged = root.client(Keys(root.keys.access_key, "wrong"))
    assert outcome(forged.list_buckets) == "SignatureDoesNotMatch"
    for path in ["_cairn/health/ready", "minio/health/live", "_cairn/console"]:
        assert requests.get(f"{root.url}/{path}", timeout=60).status_code == 200
    assert admin(root.url, root.keys, "GET status").ok
    assert hits(root) == [0]
    assert outcome(s3.list_buckets) == "SlowDown"


def test_only_root_manages_rules(root, faulty):
    keys = faulty.add_user("administrator")
    cairn(root, "policy", "attach", "consoleAdmin", "--user", "administrator")
    eventually(lambda: admin(root.url, keys, "GET status").ok)
    rule = add(root, error="SlowDown")
    for caller in [keys, None]:
        for route in ["GET faults", "POST faults", "DELETE faults", f"DELETE faults/{rule['id']}"]:
            assert admin(root.url, caller, route, {"error": "SlowDown"}).status_code == 403, route
    assert hits(root) == [0]


def test_an_invalid_rule_is_refused_with_its_cause(root):
    error = {"error": "SlowDown"}
    for rule, cause in [
        ({}, "no effect"),
        ({"error": "Slowdown"}, "'Slowdown'"),
        ({"error": "NotModified"}, "'NotModified'"),
        (error | {"operations": ["GetObject", "GetObjekt"]}, "'GetObjekt'"),
        (error | {"buckets": "b"}, "`buckets`"),
        (error | {"bucket": "photos/2025"}, "bucket"),
        (error | {"prefix": "x" * 1025}, "prefix"),
        (error | {"count": 0}, "count"),
        (error | {"probability": 0}, "probability"),
        (error | {"probability": 1.5}, "probability"),
        (error | {"seed": 1}, "seed"),
        (error | {"drop_response": True}, "only one"),
        ({"delay_ms": 0}, "delay"),
        ({"delay_ms": 600_001}, "delay"),
        ({"delay_ms": 2**64 - 1}, "delay"),
    ]:
        response = admin(root.url, root.keys, "POST faults", rule)
        assert response.status_code == 400 and cause in response.json()["message"], response.text
    assert "--error" in cairn(root, "fault", "add", "--count", "1", ok=False).stderr
    assert "probability" in cairn(root, "fault", "add", "--drop-response", "--probability", "NaN", ok=False).stderr
    assert hits(root) == []


def test_the_number_of_rules_is_limited(root):
    for _ in range(100):
        add(root, error="SlowDown")
    assert "at most 100" in cairn(root, "fault", "add", "--drop-response", ok=False).stderr
    assert len(hits(root)) == 100


def test_without_the_flag_the_routes_are_unknown(cluster, user):
    def response(keys, route):
        result = admin(cluster.gateway.url, keys, route, {"error": "SlowDown"})
        return result.status_code, sorted(result.headers), result.json() | {"request_id": ""}

    for keys in [cluster.root, user, None]:
        for route in ["GET faults", "POST faults", "DELETE faults", "DELETE faults/1"]:
            assert response(keys, route) == response(keys, route.replace("faults", "unknown")), route
    service = Service(cluster.gateway.url, cluster.gateway.port, cluster.root, cluster)
    assert "--allow-faults" in cairn(service, "fault", "list", ok=False).stderr


def curl(server, *arguments):
    user = f"{server.root.access_key}:{server.root.secret_key}"
    credentials = ["--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", user]
    options = ["--cacert", server.ca, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--max-time", "60"]
    return run("curl", "-sS", *credentials, *options, *arguments, ok=None)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SecureServer(tmp_path_factory.mktemp("secure"), "--http2", "on", "--allow-faults") as server:
        assert curl(server, "--fail", "-X", "PUT", f"{server.url}/bucket").returncode == 0
        yield server


# curl's exit codes: 18 is a partial body, 52 and 56 a closed connection, and 92 a reset stream.
@pytest.mark.parametrize("version, cut, dropped", [("1.1", {18, 56}, {52, 56}), ("2", {92}, {92})])
def test_each_fault_over_both_http_versions(secure, tmp_path, version, cut, dropped):
    url, up, down = f"{secure.url}/bucket/{version}", tmp_path / "up", tmp_path / "down"
    make_file(up, 300_000)

    def under(fault, *arguments):
        secure.command("fault", "add", "--count", "1", *fault.split())
        down.write_bytes(b"")
        done = curl(secure, f"--http{version}", "-w", "%{http_code}", "-o", down, *arguments)
        return done.returncode, done.stdout

    assert under("--error SlowDown", "-T", up, url) == (0, "503")
    assert under("--delay 10ms", "-w", "%{http_version} %{http_code}", url) == (0, f"{version} 404")
    code, status = under("--drop-response", "-H", "Expect:", "-T", up, url)
    assert code in dropped and status == "000"
    assert curl(secure, "--fail", "-o", down, url).returncode == 0 and down.read_bytes() == up.read_bytes()

    for size, limit in [("0", 0), ("1000", 1000), ("1GiB", 299_999)]:
        code, status = under(f"--cut-after {size}", url)
        assert code in cut and status == "200"
        assert up.read_bytes()[:limit].startswith(down.read_bytes()) and bool(down.read_bytes()) == bool(limit)
    code, status = under("--cut-after 10", f"{url}-missing")
    assert code in cut and status == "404"
    for arguments in [["--head"], ["-X", "DELETE"]]:
        code, status = under("--cut-after 10", *arguments, url)
        assert code in dropped and status == "000"
    assert "NoSuchKey" in curl(secure, url).stdout


def test_shutdown_ends_a_delay(tmp_path):
    with SecureServer(tmp_path, "--allow-faults") as server, concurrent.futures.ThreadPoolExecutor() as pool:
        server.command("fault", "add", "--delay", "10m")
        delayed = pool.submit(curl, server, server.url)
        eventually(lambda: json.loads(server.command("fault", "list", "--json"))["rules"][0]["hits"])
        assert server.stop() == 0
        assert "ListAllMyBucketsResult" in delayed.result().stdout
