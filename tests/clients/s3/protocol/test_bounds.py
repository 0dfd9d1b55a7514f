"""Size limits are reported as such, and one tenant cannot use up memory that others share."""

import concurrent.futures
import json
import pathlib
import re
import resource
import urllib.parse

import boto3
import pytest
import requests

from conftest import REGION, Cluster, Service
from harness.expect import error
from s3.protocol.test_hostile import send

MIB = 1 << 20


@pytest.fixture
def own_cluster(tmp_path):
    cluster = Cluster(tmp_path, disks=1)
    yield cluster
    cluster.gateway.kill()
    cluster.server.kill()


def message(caught):
    return caught.value.response["Error"]["Message"]


def test_stored_headers_are_limited_to_8_kib_in_every_write(s3, bucket):
    s3.put_object(Bucket=bucket, Key="source", ContentDisposition="d" * (8192 - len("Content-Disposition")))
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/source")
    large = {"Bucket": bucket, "Key": "large", "ContentDisposition": "d" * 4000, "CacheControl": "c" * 3000}
    large["Metadata"] = {"m": "m" * 1500}
    for write in [
        lambda: s3.put_object(**large),
        lambda: s3.put_object(**large, WriteOffsetBytes=0, Body=b"appended"),
        lambda: s3.create_multipart_upload(**large),
        lambda: s3.copy_object(**large, CopySource=f"{bucket}/source", MetadataDirective="REPLACE"),
        lambda: s3.copy_object(Bucket=bucket, Key="large", CopySource=f"{bucket}/source", WebsiteRedirectLocation="/a"),
    ]:
        with error("RequestHeaderSectionTooLarge", 400) as caught:
            write()
        assert "8192" in message(caught)
    fields = {"Content-Disposition": "d" * 8200}
    form = s3.generate_presigned_post(bucket, "large", fields, [["starts-with", "$Content-Disposition", ""]])
    response = requests.post(form["url"], data=form["fields"], files={"file": b"x"}, timeout=30)
    assert response.status_code == 400 and "<MaxSizeAllowed>8192<" in response.text
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["copy", "source"]


def memory(pid, field):
    return int(re.search(rf"{field}:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]) << 10


@pytest.mark.isolated
def test_listing_uploads_with_large_records_fits_under_a_memory_cap(own_cluster):
    server = own_cluster.server
    service = Service(server.url, server.port, own_cluster.root, own_cluster)
    s3 = service.client(max_pool_connections=16)
    s3.create_bucket(Bucket="uploads")
    tags = urllib.parse.urlencode({f"{number}{'𐐀' * 63}": "𐐀" * 128 for number in range(10)})

    def create(number):
        s3.create_multipart_upload(Bucket="uploads", Key=str(number), ContentDisposition="d" * 8000, Tagging=tags)

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(create, range(1000)))
        pid = server.child.pid
        cap = memory(pid, "VmData") + 192 * MIB
        resource.prlimit(pid, resource.RLIMIT_DATA, (cap, cap))
        # The cap does not cover address space that the allocator has already reserved, so measure the peak too.
        pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")
        before = memory(pid, "VmRSS")
        pages = list(pool.map(lambda _: send(service, "GET", "/uploads?uploads"), range(32)))
    assert [page.text.count("<Upload>") for page in pages] == [1000] * 32
    assert memory(pid, "VmHWM") - before < 64 * MIB


def test_one_tenant_cannot_fill_the_access_log_buffer(own_cluster):
    def tenant(name, buckets):
        keys = own_cluster.add_user(name)
        s3, direct = (
            Service(process.url, process.port, keys, own_cluster).client()
            for process in [own_cluster.gateway, own_cluster.server]
        )
        s3.create_bucket(Bucket=f"{name}-logs")
        for number in range(buckets):
            s3.create_bucket(Bucket=f"{name}-{number}")
            logging = {"LoggingEnabled": {"TargetBucket": f"{name}-logs", "TargetPrefix": ""}}
            s3.put_bucket_logging(Bucket=f"{name}-{number}", BucketLoggingStatus=logging)
        return s3, direct

    def delete(s3, bucket, count):
        s3.delete_objects(
            Bucket=bucket, Delete={"Objects": [{"Key": f"{n}{'+' * 1000}"} for n in range(count)], "Quiet": True}
        )

    (busy, _), (quiet, reader) = tenant("busy", 60), tenant("quiet", 1)
    # No bucket's lines are enough for a full log object, but together they exceed the buffer.
    for number in range(60):
        delete(busy, f"busy-{number}", 180)
    delete(quiet, "quiet-0", 50)
    own_cluster.gateway.stop()
    keys = [entry["Key"] for entry in reader.list_objects_v2(Bucket="quiet-logs")["Contents"]]
    logs = b"".join(reader.get_object(Bucket="quiet-logs", Key=key)["Body"].read() for key in keys)
    assert logs.count(b"BATCH.DELETE.OBJECT") == 50


def test_a_thousand_lifecycle_rules_fit_and_larger_configurations_name_the_limit(s3, bucket):
    def put(count, length):
        rule = {"Status": "Enabled", "Expiration": {"Days": 30}}
        rules = [rule | {"Filter": {"Prefix": f"{number:0{length}}"}} for number in range(count)]
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})

    put(1000, 80)
    with error("InvalidRequest", 400) as caught:
        put(1000, 200)
    assert "the limit is 262144" in message(caught)
    with error("MalformedXML", 400) as caught:
        put(1001, 5)
    assert "at most 1000 Rule" in message(caught)
    assert len(s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]) == 1000


@pytest.mark.parametrize("setting", ["lifecycle", "cors", "website", "notification", "policy", "tagging", "logging"])
def test_a_body_that_is_too_large_names_the_limit(service, bucket, setting):
    body = b" " * (1 << 10)
    while (response := send(service, "PUT", f"/{bucket}?{setting}", body=body)).text.count("MaxMessageLength") == 0:
        assert response.status_code == 400 and len(body) < 16 * MIB
        body *= 2
    assert len(body) // 2 <= int(re.search(r"limited to (\d+) bytes", response.text)[1]) < len(body)


def test_iam_limits_are_named(cluster, service, bucket):
    iam = boto3.client(
        "iam",
        endpoint_url=service.url,
        aws_access_key_id=cluster.root.access_key,
        aws_secret_access_key=cluster.root.secret_key,
        region_name=REGION,
    )
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement] * 60})
    iam.create_group(GroupName=bucket)
    iam.put_group_policy(GroupName=bucket, PolicyName="first", PolicyDocument=policy)
    with error("LimitExceeded", 409) as caught:
        iam.put_group_policy(GroupName=bucket, PolicyName="second", PolicyDocument=policy)
    assert "10240 bytes of inline policies" in message(caught)
    iam.delete_group_policy(GroupName=bucket, PolicyName="first")
    iam.delete_group(GroupName=bucket)


def test_tags_acl_and_encrypted_headers_share_a_limit(s3, bucket):
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    place = {"Bucket": bucket, "Key": "k"}
    url = s3.generate_presigned_url("put_object", place)
    response = requests.put(url, data=b"x", headers={"Content-Disposition": b"\xe9" * 8170}, timeout=30)
    assert response.status_code == 400 and "<MaxSizeAllowed>16384<" in response.text
    assert requests.put(url, data=b"x", headers={"Content-Disposition": b"\xe9" * 7800}, timeout=30).ok

    letter = "\U00010400"
    tags = {"TagSet": [{"Key": f"{number}{letter * 127}", "Value": letter * 256} for number in range(10)]}
    owner = s3.get_object_acl(**place)["Owner"]["ID"]
    grant = {"Grantee": {"Type": "CanonicalUser", "ID": owner}, "Permission": "FULL_CONTROL"}
    acl = {"Owner": {"ID": owner}, "Grants": [grant] * 100}
    s3.put_object_tagging(**place, Tagging=tags)
    with error("MetadataTooLarge", 400) as caught:
        s3.put_object_acl(**place, AccessControlPolicy=acl)
    assert "32256" in message(caught)
    with error("MetadataTooLarge", 400) as caught:
        grants = ",".join([f"id={owner}"] * 100)
        s3.copy_object(Bucket=bucket, Key="copy", CopySource=place, GrantFullControl=grants)
    assert "32256" in message(caught)
    s3.delete_object_tagging(**place)
    s3.put_object_acl(**place, AccessControlPolicy=acl)
    with error("MetadataTooLarge", 400) as caught:
        s3.put_object_tagging(**place, Tagging=tags)
    assert "32256" in message(caught)


def test_too_many_query_parameters_names_the_limit(service, bucket):
    query = "&".join(f"p{number}=1" for number in range(257))
    response = requests.get(f"{service.url}/{bucket}?{query}", timeout=30)
    assert response.status_code == 400 and "the limit is 256" in response.text
