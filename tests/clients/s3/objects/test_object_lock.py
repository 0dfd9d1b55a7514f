"""Object Lock, as the S3 User Guide has it under "Locking objects with Object Lock"."""

import datetime
import json
import os
import time
import uuid

import pytest
from conftest import BINARY, Cluster, Service
from harness.expect import error
from harness.tools import before_expiry, run

LOCKED = "Access Denied because object protected by object lock."


def soon(seconds):
    return datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)


@pytest.fixture
def lockable(s3):
    name = f"test-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    return name


def set_default(s3, bucket, **retention):
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": retention}}
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=configuration)


def test_a_bucket_is_made_with_lock_and_versions_and_keeps_both(s3, lockable):
    assert s3.get_bucket_versioning(Bucket=lockable)["Status"] == "Enabled"
    configuration = s3.get_object_lock_configuration(Bucket=lockable)["ObjectLockConfiguration"]
    assert configuration == {"ObjectLockEnabled": "Enabled"}
    with error("InvalidBucketState", 409):
        s3.put_bucket_versioning(Bucket=lockable, VersioningConfiguration={"Status": "Suspended"})


def test_a_bucket_gets_a_lock_later_if_it_is_versioned(s3, bucket):
    with error("ObjectLockConfigurationNotFoundError", 404):
        s3.get_object_lock_configuration(Bucket=bucket)
    with error("InvalidBucketState", 409):
        set_default(s3, bucket, Mode="GOVERNANCE", Days=1)
    with error("InvalidRequest", 400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", ObjectLockLegalHoldStatus="ON")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    set_default(s3, bucket, Mode="GOVERNANCE", Days=1)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    assert s3.head_object(Bucket=bucket, Key="k")["ObjectLockMode"] == "GOVERNANCE"


def test_governance_is_bypassed_by_who_may_and_asks_for_it(s3, lockable):
    version = s3.put_object(
        Bucket=lockable, Key="k", Body=b"x", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=soon(3600)
    )["VersionId"]
    with error("AccessDenied", 403) as caught:
        s3.delete_object(Bucket=lockable, Key="k", VersionId=version)
    assert caught.value.response["Error"]["Message"] == LOCKED
    with error("AccessDenied", 403):
        retention = {"Mode": "GOVERNANCE", "RetainUntilDate": soon(60)}
        s3.put_object_retention(Bucket=lockable, Key="k", Retention=retention)
    objects = {"Objects": [{"Key": "k", "VersionId": version}]}
    failed = s3.delete_objects(Bucket=lockable, Delete=objects)["Errors"]
    assert [entry["Code"] for entry in failed] == ["AccessDenied"]
    s3.delete_objects(Bucket=lockable, Delete=objects, BypassGovernanceRetention=True)
    s3.delete_bucket(Bucket=lockable)


def test_compliance_is_bypassed_by_nobody_until_it_ends(s3, cluster, service):
    root = service.client(cluster.root)

    def lock(ends):
        name = f"test-{uuid.uuid4().hex[:16]}"
        s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
        at = {"Bucket": name, "Key": "k"}
        version = s3.put_object(**at, Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=ends)["VersionId"]
        for client in (s3, root):
            with error("AccessDenied", 403):
                client.delete_object(**at, VersionId=version, BypassGovernanceRetention=True)
            with error("AccessDenied", 403):
                client.put_object_retention(**at, Retention={}, BypassGovernanceRetention=True)
        # A delete marker deletes nothing.
        s3.delete_object(**at, VersionId=s3.delete_object(**at)["VersionId"])
        s3.put_object_retention(**at, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": ends + 1})
        return name, version

    lockable, version = before_expiry(lock)
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        try:
            s3.delete_object(Bucket=lockable, Key="k", VersionId=version)
            break
        except s3.exceptions.ClientError as refused:
            assert refused.response["Error"]["Code"] == "AccessDenied"
            time.sleep(0.1)
    s3.delete_bucket(Bucket=lockable)


def test_a_legal_hold_holds_until_it_is_lifted(s3, lockable):
    version = s3.put_object(Bucket=lockable, Key="k", Body=b"x")["VersionId"]
    with error("NoSuchObjectLockConfiguration", 404):
        s3.get_object_legal_hold(Bucket=lockable, Key="k")
    s3.put_object_legal_hold(Bucket=lockable, Key="k", VersionId=version, LegalHold={"Status": "ON"})
    assert s3.get_object_legal_hold(Bucket=lockable, Key="k")["LegalHold"] == {"Status": "ON"}
    assert s3.get_object(Bucket=lockable, Key="k")["ObjectLockLegalHoldStatus"] == "ON"
    with error("AccessDenied", 403):
        s3.delete_object(Bucket=lockable, Key="k", VersionId=version, BypassGovernanceRetention=True)
    s3.put_object_legal_hold(Bucket=lockable, Key="k", LegalHold={"Status": "OFF"})
    assert s3.get_object_legal_hold(Bucket=lockable, Key="k")["LegalHold"] == {"Status": "OFF"}
    s3.delete_object(Bucket=lockable, Key="k", VersionId=version)


def test_copies_and_uploads_are_locked_as_the_bucket_has_it(s3, lockable):
    set_default(s3, lockable, Mode="GOVERNANCE", Years=1)
    s3.put_object(Bucket=lockable, Key="k", Body=b"x")
    s3.copy_object(Bucket=lockable, Key="copy", CopySource={"Bucket": lockable, "Key": "k"})
    upload = s3.create_multipart_upload(Bucket=lockable, Key="parts")["UploadId"]
    part = s3.upload_part(Bucket=lockable, Key="parts", UploadId=upload, PartNumber=1, Body=b"x")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3.complete_multipart_upload(Bucket=lockable, Key="parts", UploadId=upload, MultipartUpload=parts)
    for key in ("k", "copy", "parts"):
        retention = s3.get_object_retention(Bucket=lockable, Key=key)["Retention"]
        assert retention["Mode"] == "GOVERNANCE" and retention["RetainUntilDate"] > soon(364 * 86400), key


def test_the_default_of_an_upload_in_parts_is_that_of_its_completion(s3, lockable):
    upload = s3.create_multipart_upload(Bucket=lockable, Key="k")["UploadId"]
    part = s3.upload_part(Bucket=lockable, Key="k", UploadId=upload, PartNumber=1, Body=b"x")
    set_default(s3, lockable, Mode="GOVERNANCE", Days=1)
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3.complete_multipart_upload(Bucket=lockable, Key="k", UploadId=upload, MultipartUpload=parts)
    made = s3.head_object(Bucket=lockable, Key="k")
    held = made["ObjectLockRetainUntilDate"] - made["LastModified"]
    assert datetime.timedelta(days=1) <= held <= datetime.timedelta(days=1, seconds=2)


def test_what_can_be_no_lock_is_refused(s3, lockable):
    for wrong in ({"Mode": "GOVERNANCE", "Days": 0}, {"Mode": "GOVERNANCE", "Years": -1}):
        with error("InvalidRetentionPeriod", 400):
            set_default(s3, lockable, **wrong)
    for wrong in ({"Mode": "GOVERNANCE", "Days": 1, "Years": 1}, {"Mode": "governance", "Days": 1}):
        with error("MalformedXML", 400):
            set_default(s3, lockable, **wrong)
    with error("InvalidArgument", 400):
        s3.put_object(Bucket=lockable, Key="k", Body=b"x", ObjectLockMode="GOVERNANCE")
    with error("InvalidArgument", 400):
        s3.put_object(
            Bucket=lockable, Key="k", Body=b"x", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=soon(-60)
        )


def test_a_policy_bounds_the_locks_that_are_asked_for(s3, lockable):
    deny = {"Effect": "Deny", "Principal": "*", "Resource": f"arn:aws:s3:::{lockable}/*"}
    statements = [
        {"Action": "s3:PutObjectRetention", "Condition": {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": 10}}},
        {"Action": "s3:PutObjectLegalHold", "Condition": {"StringNotEquals": {"s3:object-lock-legal-hold": "ON"}}},
    ]
    s3.put_bucket_policy(Bucket=lockable, Policy=json.dumps({"Statement": [deny | each for each in statements]}))
    at, within, beyond = {"Bucket": lockable, "Key": "k"}, soon(10 * 86_400), soon(10 * 86_400 + 3_600)
    for lock, allowed, denied in [
        (lambda until: s3.put_object(**at, ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until), soon(3_600), beyond),
        (lambda until: s3.put_object_retention(**at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until}), within, beyond),
        (lambda status: s3.put_object_legal_hold(**at, LegalHold={"Status": status}), "ON", "OFF"),
    ]:
        lock(allowed)
        with error("AccessDenied", 403):
            lock(denied)


def test_neither_a_policy_nor_a_repair_takes_a_locked_version(tmp_path, request):
    own = Cluster(tmp_path, disks=1)
    request.addfinalizer(own.stop)
    s3, body = Service(own.server.url, None, own.root, own).client(), os.urandom(100_000)
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    place = {"Bucket": "locked", "Key": "k"}
    put = s3.put_object(**place, Body=body, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=soon(86_400))
    s3.delete_object(**place)
    everything = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::locked/*"}
    s3.put_bucket_policy(Bucket="locked", Policy=json.dumps({"Statement": [everything]}))
    with error("AccessDenied", 403):
        s3.delete_object(**place, VersionId=put["VersionId"], BypassGovernanceRetention=True)
    run(BINARY, "fsck", "--repair", "--endpoint", own.server.url, env=os.environ | own.environment)
    assert s3.get_object(**place, VersionId=put["VersionId"])["Body"].read() == body
