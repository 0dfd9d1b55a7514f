"""`cairn import` copies each attribute, names it as not copied, or fails; also with limited keys and request rates."""

# Fixtures of other modules are imported, and then named as parameters.
# ruff: noqa: F811

import collections
import datetime
import json
import os

import pytest

from conftest import BINARY, Keys
from harness import tools
from harness.imports import of_bucket, refusal
from migration.test_import import run, stores, versions  # noqa: F401
from migration.test_import_quirks import element, proxy
from migration.test_migration import mc, minio, new, take_over, webhook  # noqa: F401
from s3.access.test_iam import client_of, document
from s3.encryption.test_secrets import store  # noqa: F401

LOCK_HEADERS = ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date", "x-amz-object-lock-legal-hold")
UNTIL = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=1)
LOCKS = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL, "ObjectLockLegalHoldStatus": "ON"}


def locks(s3, bucket, key):
    head = s3.head_object(Bucket=bucket, Key=key)
    return {name: head[name] for name in LOCKS if name in head}


def put_parts(s3, at, algorithm, kind, **more):
    at = at | {
        "UploadId": s3.create_multipart_upload(**at, ChecksumAlgorithm=algorithm, ChecksumType=kind, **more)["UploadId"]
    }
    parts = []
    for number, size in enumerate([5 << 20, 3], 1):
        part = s3.upload_part(**at, PartNumber=number, Body=os.urandom(size), ChecksumAlgorithm=algorithm)
        parts.append({"PartNumber": number} | {name: part[name] for name in ("ETag", f"Checksum{algorithm}")})
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def fill_with_extras(s3, bucket):
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="whole", Body=b"1", ChecksumAlgorithm="SHA256", StorageClass="REDUCED_REDUNDANCY")
    put_parts(s3, {"Bucket": bucket, "Key": "composite"}, "SHA256", "COMPOSITE", StorageClass="REDUCED_REDUNDANCY")
    put_parts(s3, {"Bucket": bucket, "Key": "full"}, "CRC32", "FULL_OBJECT")


def extras(s3, bucket):
    heads = [s3.head_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED") for key in ("whole", "composite", "full")]
    return [[head.get(name) for name in ("StorageClass", "ChecksumSHA256", "ChecksumCRC32")] for head in heads]


@pytest.mark.parametrize("refused", [None, "retention", "legal-hold", "tagging"])
def test_locks_and_tags_that_headers_omit_are_requested(stores, refused):
    old, new = (store.service.client() for store in stores)
    bucket = f"omitted-{refused}".lower()
    old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    old.put_object(Bucket=bucket, Key="locked", Body=b"1", Tagging="a=1", **LOCKS)
    old.put_object(Bucket=bucket, Key="open", Body=b"1")

    def omit(request, forward):
        if f"/locked?{refused}=" in request.path:
            return refusal(403, "AccessDenied")
        status, headers, body = forward()
        return (
            status,
            {name: value for name, value in headers.items() if name not in (*LOCK_HEADERS, "x-amz-tagging-count")},
            body,
        )

    with proxy(stores[0], omit):
        told = run(stores, bucket, ok=not refused)
    assert locks(new, bucket, "open") == {}
    if refused:
        [problem] = told["problems"]
        assert problem.startswith(f"{bucket}/locked: ") and "s3:GetObject" in problem
        assert list(versions(new, bucket)[0]) == ["open"]
    else:
        assert locks(new, bucket, "locked") == LOCKS and new.get_object(Bucket=bucket, Key="locked")["TagCount"] == 1


def test_a_retention_date_that_the_target_rounded_up_is_no_difference(stores):
    old, new = (store.service.client() for store in stores)
    at = {"Bucket": "rounded", "Key": "a"}
    old.create_bucket(Bucket="rounded", ObjectLockEnabledForBucket=True)
    old.put_object(**at, Body=b"1")
    old.put_object_retention(
        **at, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL.replace(microsecond=123_000)}
    )
    run(stores, "rounded")
    # What 0.2.0 stored for the source's date.
    rounded = {"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL + datetime.timedelta(seconds=1)}
    new.put_object_retention(**at, Retention=rounded)
    told = run(stores, "rounded", "--overwrite", "--delete")
    assert (told["problems"], told["versions_updated"]) == ([], 0)
    assert new.get_object_retention(**at)["Retention"] == rounded


def test_locks_that_the_target_cannot_hold_are_named(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="unlockable", ObjectLockEnabledForBucket=True)
    new.create_bucket(Bucket="unlockable")
    old.put_object(Bucket="unlockable", Key="a", Body=b"1", **LOCKS)
    for _ in range(2):
        told = run(stores, "unlockable", "--without-settings")
        assert of_bucket(told, "unlockable") == ["the COMPLIANCE retention of a", "the legal hold of a"]


@pytest.mark.parametrize("refused", [("object-lock",), ("object-lock", "retention")], ids=["bucket", "both"])
def test_locks_are_requested_where_the_buckets_lock_configuration_is_refused(stores, refused):
    old, new = (store.service.client() for store in stores)
    bucket = f"unreadable-{len(refused)}"
    old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    new.create_bucket(Bucket=bucket)
    old.put_object(Bucket=bucket, Key="a", Body=b"1", **LOCKS)

    def hide(request, forward):
        if any(f"?{subresource}=" in request.path for subresource in refused):
            return refusal(403, "AccessDenied")
        status, headers, body = forward()
        return status, {name: value for name, value in headers.items() if name not in LOCK_HEADERS}, body

    with proxy(stores[0], hide):
        told = run(stores, bucket, "--without-settings", ok="retention" not in refused)
    if "retention" in refused:
        assert "s3:GetObjectRetention" in told["problems"][0] and not versions(new, bucket)[0]
    else:
        assert of_bucket(told, bucket) == ["the COMPLIANCE retention of a", "the legal hold of a"]


def test_storage_classes_and_checksums_are_copied(stores):
    old, new = (store.service.client() for store in stores)
    fill_with_extras(old, "extras")
    told = [run(stores, "extras") for _ in range(2)]
    assert extras(new, "extras") == extras(old, "extras")
    assert [of_bucket(one, "extras") for one in told] == [[], []]


def test_everything_that_stays_behind_is_named_by_every_run_and_in_the_report(stores, tmp_path):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="behind", ObjectOwnership="ObjectWriter")
    old.delete_public_access_block(Bucket="behind")
    old.put_bucket_acl(Bucket="behind", ACL="authenticated-read")
    old.put_bucket_metrics_configuration(Bucket="behind", Id="m", MetricsConfiguration={"Id": "m"})
    old.create_multipart_upload(Bucket="behind", Key="unfinished")
    old.put_object(Bucket="behind", Key="a", Body=b"1")
    put_parts(old, {"Bucket": "behind", "Key": "b"}, "SHA256", "COMPOSITE")
    quota = ["quota", "behind", "--bytes", "1000000000", "--objects", "9"]
    stores[0].cairn(stores[0].service, *quota)
    key, report = tmp_path / "key.pem", tmp_path / "report"
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)

    def archive(request, forward):
        status, headers, body = forward()
        if "partNumber=" in request.path:
            del headers["x-amz-checksum-sha256"]
        return status, {**headers, "x-amz-storage-class": "GLACIER"}, body

    with proxy(stores[0], archive, "Cairn"):
        first = run(stores, "behind")
        expected = [
            "the bucket's ACL",
            "the metrics configurations",
            "the object ownership ObjectWriter",
            "the unfinished multipart uploads",
            f"the quota; set it with `cairn {' '.join(quota)}`",
            "the SHA256 checksum of b",
            "the storage class GLACIER of 2 versions, such as a",
        ]
        assert of_bucket(first, "behind") == expected
        stores[1].cairn(stores[1].service, *quota)
        run(stores, "behind", "--report", report, "--signing-key", key)
    line, _, summary = map(json.loads, report.read_text().splitlines())
    assert of_bucket(summary["import"], "behind") == [line for line in expected if "quota" not in line]
    assert line["not_copied"] == ["the storage class GLACIER"]
    assert versions(new, "behind") == versions(old, "behind")


def test_the_grants_and_storage_rules_of_a_cairn_source_are_named(stores):
    stores[0].service.client().create_bucket(Bucket="extended")
    for command in ["user add reader", "grant reader read s3://extended/a", "bucket set extended --compression zstd"]:
        stores[0].cairn(stores[0].service, *command.split())
    assert of_bucket(run(stores, "extended"), "extended") == ["the grants", "the storage rules"]


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
@pytest.mark.sample(2)
def test_throttled_requests_are_retried(stores, side):
    old, new = (store.service.client() for store in stores)
    bucket, seen = f"throttled-{side}", collections.Counter()
    old.create_bucket(Bucket=bucket)
    old.put_object(Bucket=bucket, Key="a", Body=b"1")

    def throttle(request, forward):
        seen[request.command, request.path] += 1
        # The object's own request is rejected as often as a failed copy is repeated.
        rejections = 4 if request.path == f"/{bucket}/a" and request.command == "PUT" else "versions" in request.path
        return refusal(429, "TooManyRequests") if seen[request.command, request.path] <= rejections else forward()

    with proxy(stores[side], throttle):
        run(stores, bucket)
    assert versions(new, bucket) == versions(old, bucket)


def test_temporary_keys_that_cannot_list_buckets_import_a_named_bucket(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="named")
    old.put_object(Bucket="named", Key="a", Body=b"1")
    policy = document("Allow", "s3:*", ["arn:aws:s3:::named", "arn:aws:s3:::named/*"])
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")}
    names = [("CAIRN_SOURCE_ACCESS_KEY", "CAIRN_SOURCE_SECRET_KEY"), ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
    for site, keys, token in zip(stores, names, ["CAIRN_SOURCE_SESSION_TOKEN", "AWS_SESSION_TOKEN"], strict=True):
        made = client_of(site.service, "sts", site.root).get_federation_token(Name="importer", Policy=policy)[
            "Credentials"
        ]
        environment |= {keys[0]: made["AccessKeyId"], keys[1]: made["SecretAccessKey"], token: made["SessionToken"]}

    def no_list(request, forward):
        return refusal(403, "AccessDenied") if request.path == "/" else forward()

    with proxy(stores[0], no_list), proxy(stores[1], no_list):
        command = [BINARY, "import", "s3", stores[0].service.url, "--endpoint", stores[1].service.url]
        assert "name the ones to import" in tools.run(*command, env=environment, ok=False).stderr
        tools.run(*command, "named", env=environment)
    assert versions(new, "named") == versions(old, "named")
    assert run(stores, "named", "missing", ok=False) is None


def test_all_pages_of_the_bucket_list_are_imported(stores):
    for bucket in ("page-1", "page-2"):
        stores[0].service.client().create_bucket(Bucket=bucket)

    def paginate(request, forward):
        if request.path not in ("/", "/?continuation-token=next"):
            return forward()
        name, more = ("page-1", {"ContinuationToken": "next"}) if request.path == "/" else ("page-2", {})
        return (
            200,
            {},
            element("ListAllMyBucketsResult", element("Buckets", element("Bucket", Name=name)), **more).encode(),
        )

    with proxy(stores[0], paginate):
        run(stores)
    stores[1].service.client().head_bucket(Bucket="page-2")


@pytest.mark.full
def test_a_minio_key_that_cannot_read_locks_fails_the_import(minio, mc, new, tmp_path):
    there = minio.client()
    there.create_bucket(Bucket="kept", ObjectLockEnabledForBucket=True)
    there.put_object(Bucket="kept", Key="locked", Body=b"1", **LOCKS)
    statements = [
        {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]},
        {
            "Effect": "Deny",
            "Action": ["s3:GetObjectRetention", "s3:GetObjectLegalHold"],
            "Resource": ["arn:aws:s3:::*"],
        },
    ]
    (tmp_path / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    mc(f"admin policy create old blind {tmp_path / 'policy'}")
    mc("admin user add old blind blind-secret")
    mc("admin policy attach old blind --user blind")
    key, report = tmp_path / "key.pem", tmp_path / "report"
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    blind = type(minio)(minio.url, minio.port, Keys("blind", "blind-secret"), None)
    told = take_over(blind, new, "--report", report, "--signing-key", key, kind="s3", ok=False)
    assert "s3:GetObjectRetention" in told["problems"][0]
    assert not json.loads(report.read_text().splitlines()[-1])["complete"]
    take_over(minio, new, kind="s3")
    assert locks(new.client(), "kept", "locked") == LOCKS


@pytest.mark.full
def test_minios_classes_and_checksums_are_copied_and_its_quotas_and_hidden_keys_are_named(minio, mc, new):
    there = minio.client()
    fill_with_extras(there, "extras")
    for key in ("data", "data/part-1"):
        there.put_object(Bucket="extras", Key=key, Body=b"1")
    mc("quota set old/extras --size 1GiB")
    told = take_over(minio, new, kind="s3")
    assert extras(new.client(), "extras") == extras(there, "extras")
    assert of_bucket(told, "extras") == ["the quota; set it with `cairn quota extras --bytes 1073741824`"]
    assert [line for line in told["not_copied"] if "MinIO hides" in line and "data/part-1" in line]
