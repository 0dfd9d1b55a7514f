"""Access logs of buckets: what S3's clients set, and what lies in the target afterwards."""

import re
import time

import pytest
import requests

from conftest import Keys
from harness.expect import error
from s3.access.test_iam import client_of
from s3.encryption.test_secrets import Store

FIELDS = re.compile(r'\[[^]]*\]|"[^"]*"|\S+')


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("access-logs"))
    store.service = store.start("--access-log-every", "1s")
    yield store
    for process in store.processes:
        process.stop()


@pytest.fixture(scope="module")
def s3(store):
    s3 = store.service.client()
    for name in ("source", "logs"):
        s3.create_bucket(Bucket=name)
    return s3


def log_to(s3, prefix, **more):
    target = {"TargetBucket": "logs", "TargetPrefix": prefix, **more}
    s3.put_bucket_logging(Bucket="source", BucketLoggingStatus={"LoggingEnabled": target})


def lines(s3, prefix, count, bucket="logs"):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]
        found = [line for key in keys for line in s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode().splitlines()]
        if len(found) >= count:
            return keys, [FIELDS.findall(line) for line in found]
        time.sleep(0.2)
    raise AssertionError(f"{count} lines were expected, and these came: {found}")


def test_each_request_is_a_line_in_the_format_of_s3(s3, store):
    iam = client_of(store.service, "iam", store.root)
    leaver = iam.create_user(UserName="leaver")["User"]["Arn"]
    key = iam.create_access_key(UserName="leaver")["AccessKey"]
    iam.update_access_key(UserName="leaver", AccessKeyId=key["AccessKeyId"], Status="Inactive")
    log_to(s3, "simple/")
    s3.put_object(Bucket="source", Key="a b", Body=b"12345")
    s3.get_object(Bucket="source", Key="a b", Range="bytes=1-2")["Body"].read()
    with error("NoSuchKey", 404):
        s3.get_object(Bucket="source", Key="none")
    url = s3.generate_presigned_url("get_object", {"Bucket": "source", "Key": "a b"})
    assert requests.get(url, headers={"User-Agent": 'x" 200 "'}).status_code == 200
    with error("InvalidAccessKeyId", 403):
        store.service.client(Keys(key["AccessKeyId"], key["SecretAccessKey"])).get_object(Bucket="source", Key="a b")
    keys, found = lines(s3, "simple/", 5)
    assert all(re.fullmatch(r"simple/\d{4}-\d\d-\d\d-\d\d-\d\d-\d\d-[0-9A-F]{16}", key) for key in keys)
    assert all(len(fields) == 26 and fields[1] == "source" for fields in found), found
    told = {(fields[6], fields[7], fields[9], fields[10]): fields for fields in found}
    put = told[("REST.PUT.OBJECT", "a%20b", "200", "-")]
    assert (put[4], put[12], put[19], put[21]) == ("arn:aws:iam::000000000000:root", "5", "SigV4", "AuthHeader")
    part = told[("REST.GET.OBJECT", "a%20b", "206", "-")]
    assert (part[11], part[12]) == ("2", "5"), "what was sent, and how long the object is"
    assert ("REST.GET.OBJECT", "none", "404", "NoSuchKey") in told
    assert told[("REST.GET.OBJECT", "a%20b", "403", "InvalidAccessKeyId")][4] == leaver
    presigned = told[("REST.GET.OBJECT", "a%20b", "200", "-")]
    assert presigned[21] == "QueryString" and url.split("X-Amz-Signature=")[1] not in " ".join(presigned)


def test_logs_lie_by_bucket_and_day_where_that_is_asked_for_and_end_when_they_are_to(s3):
    partitioned = {"TargetObjectKeyFormat": {"PartitionedPrefix": {"PartitionDateSource": "EventTime"}}}
    log_to(s3, "days/", **partitioned)
    told = s3.get_bucket_logging(Bucket="source")["LoggingEnabled"]
    assert told == {"TargetBucket": "logs", "TargetPrefix": "days/", **partitioned}
    s3.head_bucket(Bucket="source")
    keys, _ = lines(s3, "days/", 1)
    assert re.fullmatch(r"days/0{12}/us-east-1/source/\d{4}/\d\d/\d\d/\S+-00-00-00-[0-9A-F]{16}", keys[0]), keys
    s3.put_bucket_logging(Bucket="source", BucketLoggingStatus={})
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket="source")


def test_nobody_has_logs_put_where_he_may_put_nothing(s3, store):
    s3.put_bucket_logging(Bucket="source", BucketLoggingStatus={})
    with error("InvalidTargetBucketForLogging", 400):
        target = {"TargetBucket": "not-there", "TargetPrefix": ""}
        s3.put_bucket_logging(Bucket="source", BucketLoggingStatus={"LoggingEnabled": target})
    user = store.cairn(store.service, "user", "add", "anna")
    theirs = store.service.client(Keys(user["access_key"], user["secret_key"]))
    theirs.create_bucket(Bucket="annas")
    with error("InvalidTargetBucketForLogging", 400):
        target = {"TargetBucket": "logs", "TargetPrefix": ""}
        theirs.put_bucket_logging(Bucket="annas", BucketLoggingStatus={"LoggingEnabled": target})


@pytest.mark.full
def test_target_grants_open_the_logs_and_a_line_says_where_an_acl_was_needed(s3, store):
    user = store.cairn(store.service, "user", "add", "reader")
    theirs = store.service.client(Keys(user["access_key"], user["secret_key"]))
    their_id = theirs.list_buckets()["Owner"]["ID"]
    grants = [{"Grantee": {"Type": "CanonicalUser", "ID": their_id}, "Permission": "READ"}]
    with error("AccessControlListNotSupported", 400):
        log_to(s3, "", TargetGrants=grants)
    s3.create_bucket(Bucket="granted", ObjectOwnership="ObjectWriter", GrantRead=f"id={their_id}")
    s3.create_bucket(Bucket="shared", ObjectOwnership="ObjectWriter", GrantRead=f"id={their_id}")
    target = {"TargetBucket": "shared", "TargetPrefix": "", "TargetGrants": grants}
    s3.put_bucket_logging(Bucket="granted", BucketLoggingStatus={"LoggingEnabled": target})
    (kept,) = s3.get_bucket_logging(Bucket="granted")["LoggingEnabled"]["TargetGrants"]
    assert (kept["Grantee"]["ID"], kept["Permission"]) == (their_id, "READ")
    theirs.head_bucket(Bucket="granted")
    found = []
    while not {("REST.GET.LOGGING", "-"), ("REST.HEAD.BUCKET", "Yes")} <= {(line[6], line[25]) for line in found}:
        _, found = lines(theirs, "", len(found) + 1, "shared")
    # Without its grants a log is still delivered.
    s3.put_bucket_acl(Bucket="shared", ACL="private")
    s3.put_bucket_ownership_controls(Bucket="shared", OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]})
    s3.head_bucket(Bucket="granted")
    lines(s3, "", len(found) + 1, "shared")


def logged_bucket(s3, name):
    """Makes a bucket with a log and the five bytes `a b`."""
    s3.create_bucket(Bucket=name)
    target = {"TargetBucket": "logs", "TargetPrefix": f"{name}/"}
    s3.put_bucket_logging(Bucket=name, BucketLoggingStatus={"LoggingEnabled": target})
    s3.put_object(Bucket=name, Key="a b", Body=b"12345")


def lines_of(s3, bucket, answer, count):
    """Operation, key, status, error, object size and version in the lines of one request."""
    found, own = [], []
    while len(own) < count:
        _, found = lines(s3, f"{bucket}/", len(found) + 1)
        own = [line for line in found if line[5] == answer["ResponseMetadata"]["RequestId"]]
    assert all(len(line) == 26 and line[1] == bucket for line in found), found
    for line in own:
        if line[6].startswith("BATCH.") or line[6].endswith("_GET"):
            assert {line[8], line[11], *line[13:17]} == {"-"}, line
    return sorted(" ".join(line[at] for at in (6, 7, 9, 10, 12, 17)) for line in own)


def test_each_key_of_delete_objects_has_a_line_with_its_own_outcome(s3):
    logged_bucket(s3, "batch")
    objects = [{"Key": "a b"}, {"Key": "c", "VersionId": "null"}, {"Key": "d", "VersionId": 'x "\ny'}]
    answer = s3.delete_objects(Bucket="batch", Delete={"Objects": objects, "Quiet": True})
    assert lines_of(s3, "batch", answer, 4) == [
        "BATCH.DELETE.OBJECT a%20b 204 - - -",
        "BATCH.DELETE.OBJECT c 204 - - null",
        "BATCH.DELETE.OBJECT d 400 InvalidArgument - x%20%22%0Ay",
        "REST.POST.MULTI_OBJECT_DELETE - 200 - - -",
    ]


def test_a_copy_has_a_line_in_the_log_of_its_source_whether_or_not_its_target_has_one(s3):
    logged_bucket(s3, "copied")
    s3.create_bucket(Bucket="unlogged")
    source, target = {"Bucket": "copied", "Key": "a b"}, {"Bucket": "unlogged", "Key": "k"}
    upload = s3.create_multipart_upload(**target)["UploadId"]
    part = s3.upload_part_copy(**target, CopySource=source | {"VersionId": "null"}, UploadId=upload, PartNumber=1)
    whole = s3.copy_object(**target, CopySource=source)
    within = s3.copy_object(Bucket="copied", Key="k", CopySource=source)
    with error("NoSuchKey", 404) as missing:
        s3.copy_object(**target, CopySource="copied/none")
    read = "REST.COPY.OBJECT_GET a%20b 200 - 5 -"
    assert lines_of(s3, "copied", part, 1) == ["REST.COPY.PART_GET a%20b 200 - 5 null"]
    assert lines_of(s3, "copied", whole, 1) == [read]
    assert lines_of(s3, "copied", within, 2) == ["REST.COPY.OBJECT k 200 - - -", read]
    assert lines_of(s3, "copied", missing.value.response, 1) == ["REST.COPY.OBJECT_GET none 404 NoSuchKey - -"]
