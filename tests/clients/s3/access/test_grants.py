"""What owners of buckets grant, key by key, with their own keys: who reads, who writes, until when, and what goes before it."""

import concurrent.futures
import json
import os
import subprocess
import time
import uuid

import pytest
import requests

from conftest import BINARY, Service
from harness.expect import error
from harness.tools import before_expiry, run

UNSIGNED = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]


@pytest.fixture
def cairn(service):
    """The command with the owner's keys, who is not root."""

    def call(*arguments, ok=True, keys=None, way=None):
        environment = service.environment()
        if keys:
            environment |= {"AWS_ACCESS_KEY_ID": keys.access_key, "AWS_SECRET_ACCESS_KEY": keys.secret_key}
        command = [BINARY, *arguments, "--endpoint", (way or service).url, "--json"]
        said = subprocess.run(command, env=environment, capture_output=True, text=True)
        assert (said.returncode == 0) is ok, said.stdout + said.stderr
        return json.loads(said.stdout) if ok else said.stderr

    return call


@pytest.fixture
def other(cluster):
    """The name of another user, and the keys."""
    name = f"other-{uuid.uuid4().hex[:8]}"
    return name, cluster.add_user(name)


def admin(cluster, *arguments):
    run(BINARY, *arguments, "--endpoint", cluster.server.url, env=os.environ | cluster.environment)


def test_what_is_granted_to_read_is_read_and_nothing_else(service, s3, bucket, cairn, other, tmp_path):
    name, keys = other
    them = service.client(keys)
    for key in ["a", "b"]:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    with error("AccessDenied", 403):
        them.get_object(Bucket=bucket, Key="a")
    granted = cairn("grant", name, "read", f"s3://{bucket}/a")
    assert granted == {
        "bucket": bucket, "key": "a", "right": "read", "until": None, "user": name, "user_id": keys.user_id,
    }
    assert them.get_object(Bucket=bucket, Key="a")["Body"].read() == b"a"
    assert them.head_object(Bucket=bucket, Key="a")["ContentLength"] == 1
    assert them.get_object_attributes(Bucket=bucket, Key="a", ObjectAttributes=["ObjectSize"])["ObjectSize"] == 1
    assert them.get_object(Bucket=bucket, Key="a", VersionId="null")["Body"].read() == b"a"
    curl = ["curl", "-sS", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{keys.access_key}:{keys.secret_key}"]
    assert run(*curl, "--fail", f"{service.url}/{bucket}/a").stdout == "a"
    assert "AccessDenied" in run(*curl, f"{service.url}/{bucket}/b").stdout
    (tmp_path / "file").write_text("x")
    assert "AccessDenied" in run(*curl, *UNSIGNED, "-T", tmp_path / "file", f"{service.url}/{bucket}/a").stdout
    for refused in [
        lambda: them.put_object(Bucket=bucket, Key="a", Body=b"x"),
        lambda: them.delete_object(Bucket=bucket, Key="a"),
        lambda: them.create_multipart_upload(Bucket=bucket, Key="a"),
        lambda: them.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a"}]}),
        lambda: them.get_object_acl(Bucket=bucket, Key="a"),
        lambda: them.list_objects_v2(Bucket=bucket),
        lambda: them.get_object(Bucket=bucket, Key="missing"),
    ]:
        with error("AccessDenied", 403):
            refused()
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == b"a"
    nobody = requests.get(f"{service.url}/{bucket}/a", timeout=10)
    assert nobody.status_code == 403


def test_who_may_write_puts_in_parts_deletes_and_reads(service, s3, bucket, cairn, other):
    name, keys = other
    them = service.client(keys)
    cairn("grant", name, "write", f"s3://{bucket}/photos/*")
    them.put_object(Bucket=bucket, Key="photos/a", Body=b"a")
    assert them.get_object(Bucket=bucket, Key="photos/a")["Body"].read() == b"a"
    upload = them.create_multipart_upload(Bucket=bucket, Key="photos/b")["UploadId"]
    part = them.upload_part(Bucket=bucket, Key="photos/b", UploadId=upload, PartNumber=1, Body=b"b")["ETag"]
    assert len(them.list_parts(Bucket=bucket, Key="photos/b", UploadId=upload)["Parts"]) == 1
    parts = {"Parts": [{"PartNumber": 1, "ETag": part}]}
    them.complete_multipart_upload(Bucket=bucket, Key="photos/b", UploadId=upload, MultipartUpload=parts)
    upload = them.create_multipart_upload(Bucket=bucket, Key="photos/c")["UploadId"]
    them.abort_multipart_upload(Bucket=bucket, Key="photos/c", UploadId=upload)
    them.copy_object(Bucket=bucket, Key="photos/d", CopySource=f"{bucket}/photos/b")
    s3.put_object(Bucket=bucket, Key="photo", Body=b"mine")
    gone = them.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "photos/a"}, {"Key": "photo"}]})
    assert [entry["Key"] for entry in gone["Deleted"]] == ["photos/a"]
    assert [(entry["Key"], entry["Code"]) for entry in gone["Errors"]] == [("photo", "AccessDenied")]
    them.delete_object(Bucket=bucket, Key="photos/b")
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["photo", "photos/d"]
    # The new one takes the place of the old one.
    cairn("grant", name, "read", f"s3://{bucket}/photos/*")
    with error("AccessDenied", 403):
        them.put_object(Bucket=bucket, Key="photos/a", Body=b"a")
    them.get_object(Bucket=bucket, Key="photos/d")


def test_a_grant_ends_by_itself_or_is_revoked_and_is_listed_until_then(service, s3, bucket, cairn, other):
    name, keys = other
    them = service.client(keys)
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")

    def listed(*arguments):
        return [(grant["user"], grant["key"], grant["right"]) for grant in cairn("grants", *arguments)["grants"]]

    def use(ends):
        until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ends))
        cairn("grant", name, "read", f"s3://{bucket}/a", "--until", until)
        assert [grant["until"] for grant in cairn("grants", f"s3://{bucket}")["grants"]] == [until.replace("Z", ".000Z")]
        them.get_object(Bucket=bucket, Key="a")
        return ends

    ends = before_expiry(use)
    while time.time() < ends + 0.1:
        time.sleep(0.1)
    with error("AccessDenied", 403):
        them.get_object(Bucket=bucket, Key="a")
    assert listed(f"s3://{bucket}") == []

    cairn("grant", name, "read", f"s3://{bucket}/*", "--until", "2099-12-31")
    cairn("grant", name, "write", f"s3://{bucket}/a/b")
    both = [(name, "a/b", "write"), (name, "*", "read")]
    assert listed(f"s3://{bucket}") == listed(f"s3://{bucket}/a/b") == listed("--user", name) == both
    assert listed(f"s3://{bucket}/a") == both[1:]
    assert [grant for grant in listed() if grant[0] == name] == both
    shown = run(BINARY, "grants", f"s3://{bucket}", "--endpoint", service.url, env=service.environment()).stdout
    assert f"s3://{bucket}/a/b" in shown and "2099-12-31" in shown
    assert "NoSuchEntity" in cairn("revoke", name, f"s3://{bucket}/a", ok=False)
    them.get_object(Bucket=bucket, Key="a")
    cairn("revoke", name, f"s3://{bucket}/*")
    with error("AccessDenied", 403):
        them.get_object(Bucket=bucket, Key="a")
    assert "NoSuchEntity" in cairn("revoke", name, f"s3://{bucket}/*", ok=False)
    assert listed(f"s3://{bucket}") == both[:1]


def test_who_gets_the_name_of_a_removed_user_gets_nothing_with_it(cluster, service, s3, bucket, cairn, other):
    name, keys = other
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    cairn("grant", name, "read", f"s3://{bucket}/a")
    service.client(keys).get_object(Bucket=bucket, Key="a")
    admin(cluster, "user", "remove", name)
    left = cairn("grants", f"s3://{bucket}")["grants"]
    assert [(grant["user"], grant["user_id"]) for grant in left] == [(None, keys.user_id)]
    again = cluster.add_user(name)
    with error("AccessDenied", 403):
        service.client(again).get_object(Bucket=bucket, Key="a")
    # What was granted to who is no more goes with the next change.
    cairn("grant", name, "read", f"s3://{bucket}/b")
    assert [grant["user_id"] for grant in cairn("grants", f"s3://{bucket}")["grants"]] == [again.user_id]


def test_what_a_policy_denies_is_not_granted_and_explain_names_the_grant(cluster, service, s3, bucket, cairn, other):
    name, keys = other
    them = service.client(keys)
    s3.put_object(Bucket=bucket, Key="a/b", Body=b"a")
    cairn("grant", name, "read", f"s3://{bucket}/a/*")

    def explain():
        arguments = ["explain", "access", name, "s3:GetObject", f"{bucket}/a/b", "--endpoint", service.url, "--json"]
        told = json.loads(run(BINARY, *arguments, env=os.environ | cluster.environment).stdout)
        return told["allowed"], told["because"]

    them.get_object(Bucket=bucket, Key="a/b")
    assert explain() == (True, "the grant of a/* allows it")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/a/b"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": deny}))
    with error("AccessDenied", 403):
        them.get_object(Bucket=bucket, Key="a/b")
    assert explain()[0] is False
    s3.delete_bucket_policy(Bucket=bucket)
    them.get_object(Bucket=bucket, Key="a/b")


def test_only_who_may_change_the_policy_grants(cluster, service, s3, bucket, cairn, other):
    name, keys = other
    said = "AccessDenied"
    assert said in cairn("grant", name, "read", f"s3://{bucket}/a", keys=keys, ok=False)
    assert said in cairn("grants", f"s3://{bucket}", keys=keys, ok=False)
    assert said in cairn("revoke", name, f"s3://{bucket}/a", keys=keys, ok=False)
    assert cairn("grants", keys=keys)["grants"] == [], "no bucket is theirs"
    cairn("grant", name, "write", f"s3://{bucket}/*")
    assert said in cairn("grant", name, "write", f"s3://{bucket}/a", keys=keys, ok=False), "to write is not to grant"
    allow = {
        "Effect": "Allow",
        "Principal": {"AWS": f"arn:aws:iam::000000000000:user/{name}"},
        "Action": "s3:PutBucketPolicy",
        "Resource": f"arn:aws:s3:::{bucket}",
    }
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": allow}))
    cairn("grant", name, "read", f"s3://{bucket}/a", keys=keys)
    assert cairn("grants", f"s3://{bucket}", keys=cluster.root)["grants"] == cairn("grants", f"s3://{bucket}")["grants"]
    for wrong, why in [
        (["grant", "nobody-here", "read", f"s3://{bucket}/a"], "NoSuchUser"),
        (["grant", name, "read", f"s3://{bucket}-none/a"], "NoSuchBucket"),
        (["grant", name, "read", f"s3://{bucket}/a", "--until", "2001-01-01"], "InvalidArgument"),
        (["grant", name, "read", f"s3://{bucket}/{'k' * 1025}"], "InvalidArgument"),
        (["grant", name, "read", f"s3://{bucket}/"], "s3://BUCKET/KEY"),
        (["grant", name, "own", f"s3://{bucket}/a"], "invalid value"),
    ]:
        assert why in cairn(*wrong, ok=False), wrong
    # Neither a URL nor nobody gets in.
    assert requests.get(f"{service.url}/_cairn/grants/{bucket}", timeout=10).status_code == 403
    url = s3.generate_presigned_url("get_object", {"Bucket": "_cairn", "Key": f"grants/{bucket}"})
    told = requests.get(url, timeout=10)
    assert (told.status_code, "no presigned URLs" in told.text) == (403, True), told.text


def test_grants_of_one_gateway_hold_at_the_other_at_once_and_none_is_lost(cluster, user, s3, bucket, cairn, other):
    name, keys = other
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    ways = [Service(process.url, process.port, user, cluster) for process in (cluster.server, cluster.gateway)]
    for here, there in [ways, ways[::-1]] * 3:
        cairn("grant", name, "read", f"s3://{bucket}/a", way=here)
        there.client(keys).get_object(Bucket=bucket, Key="a")
        cairn("revoke", name, f"s3://{bucket}/a", way=here)
        with error("AccessDenied", 403):
            there.client(keys).get_object(Bucket=bucket, Key="a")
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        def grant(number):
            return cairn("grant", name, "read", f"s3://{bucket}/{number:02}", way=ways[number % 2])

        list(threads.map(grant, range(24)))
    assert [grant["key"] for grant in cairn("grants", f"s3://{bucket}")["grants"]] == [f"{number:02}" for number in range(24)]


def test_in_a_bucket_with_lists_a_grant_gives_what_is_the_owners(service, cluster, s3, cairn, other):
    name, keys = other
    bucket = f"test-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=bucket, ObjectOwnership="ObjectWriter", ACL="public-read-write")
    third = cluster.add_user(f"third-{uuid.uuid4().hex[:8]}")
    service.client(third).put_object(Bucket=bucket, Key="theirs", Body=b"theirs")
    s3.put_object(Bucket=bucket, Key="mine", Body=b"mine")
    cairn("grant", name, "read", f"s3://{bucket}/*")
    them = service.client(keys)
    assert them.get_object(Bucket=bucket, Key="mine")["Body"].read() == b"mine"
    with error("AccessDenied", 403):
        them.get_object(Bucket=bucket, Key="theirs")
