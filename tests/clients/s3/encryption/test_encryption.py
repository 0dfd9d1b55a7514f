"""Server-side encryption by S3's own client: what lies on the disks, who can read it, and by which key."""

import base64
import hashlib
import json
import os
import secrets
import time

import pytest

from conftest import Keys, Process
from harness.expect import error
from s3.objects.test_annotations import Object
from s3.encryption.test_secrets import NEW, OLD, Store
from harness.tools import run

pytestmark = pytest.mark.both_paths

KMS = "first: a key that was named first\nsecond: a key that was named second\n"
TEXT = b"the text that nobody may find on a disk "
PART = 5 << 20


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    store = Store(tmp_path_factory.mktemp("encryption"))
    keys = store.directory / "kms-keys"
    keys.touch(mode=0o600)
    keys.write_text(KMS)
    store.service = store.start("--kms-key-file", str(keys), master_keys=[OLD])
    store.kms = keys
    yield store
    for process in store.processes:
        process.stop()


@pytest.fixture
def s3(store):
    return store.service.client()


@pytest.fixture
def bucket(s3):
    name = f"sealed-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name)
    return name


def customer(byte, prefix=""):
    key = bytes([byte]) * 32
    md5 = base64.b64encode(hashlib.md5(key).digest()).decode()
    fields = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": base64.b64encode(key).decode(), "SSECustomerKeyMD5": md5}
    return {prefix + name: value for name, value in fields.items()}


KINDS = {
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "second"},
    "customer": customer(1),
}


def reading(kind):
    return customer(1) if kind == "customer" else {}


def encrypt(s3, bucket, algorithm="AES256", **more):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm, **more}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [0, 1, 16 << 10, (16 << 10) + 1, 65_508, 3_000_001])
def test_what_is_put_encrypted_comes_back_whole_and_in_ranges(s3, bucket, kind, size):
    body = os.urandom(size)
    put = s3.put_object(Bucket=bucket, Key="a", Body=body, Metadata={"m": "1"}, ContentType="a/b", **KINDS[kind])
    got = s3.get_object(Bucket=bucket, Key="a", **reading(kind))
    assert got["Body"].read() == body
    assert (got["Metadata"], got["ContentType"], got["ETag"]) == ({"m": "1"}, "a/b", put["ETag"])
    for name in ("ServerSideEncryption", "SSEKMSKeyId", "SSECustomerAlgorithm", "SSECustomerKeyMD5"):
        assert put.get(name) == got.get(name) == KINDS[kind].get(name), name
    tells = hashlib.md5(body).hexdigest() == put["ETag"].strip('"')
    assert tells == (kind == "s3"), "only of what SSE-S3 encrypts the ETag is the MD5"
    for first, last in [(0, 0), (size // 2, size - 1), (65_507, 65_508), (size - 1, size - 1)]:
        if 0 <= first <= last < size:
            part = s3.get_object(Bucket=bucket, Key="a", Range=f"bytes={first}-{last}", **reading(kind))
            assert part["Body"].read() == body[first : last + 1], (first, last)


@pytest.mark.parametrize("kind", KINDS)
def test_parts_are_encrypted_as_their_upload_is(s3, bucket, kind):
    parts = [os.urandom(PART), os.urandom(PART + 1), os.urandom(7)]
    upload = s3.create_multipart_upload(Bucket=bucket, Key="a", Metadata={"m": "1"}, **KINDS[kind])
    at = {"Bucket": bucket, "Key": "a", "UploadId": upload["UploadId"]}
    done = []
    for number, part in enumerate(parts, 1):
        answer = s3.upload_part(PartNumber=number, Body=part, **at, **reading(kind))
        done.append({"PartNumber": number, "ETag": answer["ETag"]})
    if kind == "customer":
        with error("InvalidRequest", 400):
            s3.upload_part(PartNumber=1, Body=b"x", **at)
        with error("InvalidRequest", 400):
            s3.upload_part(PartNumber=1, Body=b"x", **at, **customer(2))
    s3.complete_multipart_upload(MultipartUpload={"Parts": done}, **at, **reading(kind))
    got = s3.get_object(Bucket=bucket, Key="a", **reading(kind))
    assert got["Body"].read() == b"".join(parts) and got["Metadata"] == {"m": "1"}
    across = s3.get_object(Bucket=bucket, Key="a", Range=f"bytes={PART - 3}-{PART + 3}", **reading(kind))
    assert across["Body"].read() == parts[0][-3:] + parts[1][:4]
    second = s3.get_object(Bucket=bucket, Key="a", PartNumber=2, **reading(kind))
    assert second["Body"].read() == parts[1]


@pytest.mark.parametrize("target", [None, *KINDS])
@pytest.mark.parametrize("source", [None, *KINDS])
def test_a_copy_is_encrypted_as_it_is_asked_for_whatever_its_source_is(s3, bucket, source, target):
    body = os.urandom(100_000)
    s3.put_object(Bucket=bucket, Key="a", Body=body, Metadata={"m": "1"}, **KINDS.get(source, {}))
    key = customer(1, "CopySource") if source == "customer" else {}
    asked = customer(2) if target == "customer" else KINDS.get(target, {})
    s3.copy_object(Bucket=bucket, Key="b", CopySource=f"{bucket}/a", **key, **asked)
    got = s3.get_object(Bucket=bucket, Key="b", **(customer(2) if target == "customer" else {}))
    assert got["Body"].read() == body and got["Metadata"] == {"m": "1"}
    kind = target or ("s3" if source else None)
    assert got.get("ServerSideEncryption") == KINDS.get(kind, {}).get("ServerSideEncryption"), "nothing is laid open"
    if source == "customer":
        with error("InvalidRequest", 400):
            s3.copy_object(Bucket=bucket, Key="b", CopySource=f"{bucket}/a")


def test_a_customers_key_is_needed_for_all_that_tells_of_the_object(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x", **customer(1))
    s3.put_object(Bucket=bucket, Key="open", Body=b"x")
    for call, more in [(s3.get_object, {}), (s3.get_object_attributes, {"ObjectAttributes": ["ETag"]})]:
        for key in ({}, customer(2)):
            with error("InvalidRequest", 400):
                call(Bucket=bucket, Key="a", **more, **key)
        with error("InvalidRequest", 400):
            call(Bucket=bucket, Key="open", **more, **customer(1))
    with error("400", 400):
        s3.head_object(Bucket=bucket, Key="a")
    assert s3.head_object(Bucket=bucket, Key="a", **customer(1))["ContentLength"] == 1
    s3.put_object_tagging(Bucket=bucket, Key="a", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["Size"] == 1
    s3.delete_object(Bucket=bucket, Key="a")


def test_a_bucket_encrypts_by_its_default_and_may_refuse_customers_keys(s3, bucket):
    with error("ServerSideEncryptionConfigurationNotFoundError", 404):
        s3.get_bucket_encryption(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="before", Body=b"x")
    encrypt(s3, bucket, "aws:kms", KMSMasterKeyID="second")
    put = s3.put_object(Bucket=bucket, Key="a", Body=b"x")
    assert (put["ServerSideEncryption"], put["SSEKMSKeyId"]) == ("aws:kms", "second")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="b")
    assert upload["SSEKMSKeyId"] == "second"
    assert s3.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="AES256")["ServerSideEncryption"] == "AES256"
    assert "ServerSideEncryption" not in s3.head_object(Bucket=bucket, Key="before")
    copied = s3.copy_object(Bucket=bucket, Key="before", CopySource=f"{bucket}/before", MetadataDirective="REPLACE")
    assert copied["ServerSideEncryption"] == "aws:kms"
    rule = {
        "ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"},
        "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]},
    }
    try:
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    except Exception as problem:  # a client that does not know it yet
        assert "BlockedEncryptionTypes" in str(problem)
    else:
        assert s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"][0].items() >= rule.items()
        with error("AccessDenied", 403):
            s3.put_object(Bucket=bucket, Key="c", Body=b"x", **customer(1))
    s3.delete_bucket_encryption(Bucket=bucket)
    assert "ServerSideEncryption" not in s3.put_object(Bucket=bucket, Key="a", Body=b"x")


def test_keys_that_are_not_there_and_headers_that_do_not_fit_are_refused(store, s3, bucket):
    with error("KMS.NotFoundException", 400):
        s3.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="aws:kms", SSEKMSKeyId="third")
    assert s3.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="aws:kms")["SSEKMSKeyId"] == "first"
    with error("NotImplemented", 501):
        s3.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="aws:kms:dsse")
    with error("InvalidArgument", 400):
        s3.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="AES256", **customer(1))
    s3.meta.events.register("before-call.s3.GetObject", lambda params, **_: params["headers"].update(asks))
    asks = {"x-amz-server-side-encryption": "aws:kms"}
    with error("InvalidArgument", 400):
        s3.get_object(Bucket=bucket, Key="a")


def test_another_key_for_an_object_costs_no_copy(s3, bucket):
    body = os.urandom(100_000)
    put = s3.put_object(Bucket=bucket, Key="a", Body=body, ServerSideEncryption="AES256")
    s3.put_object(Bucket=bucket, Key="open", Body=b"x")
    s3.put_object(Bucket=bucket, Key="own", Body=b"x", **customer(1))
    arn = "arn:aws:kms:us-east-1:000000000000:key/"
    new = {"ObjectEncryption": {"SSEKMS": {"KMSKeyArn": arn + "second", "BucketKeyEnabled": True}}}
    s3.update_object_encryption(Bucket=bucket, Key="a", **new)
    got = s3.get_object(Bucket=bucket, Key="a")
    assert (got["Body"].read(), got["ETag"], got["SSEKMSKeyId"], got["BucketKeyEnabled"]) == (body, put["ETag"], arn + "second", True)
    for key in ("open", "own"):
        with error("InvalidRequest", 400):
            s3.update_object_encryption(Bucket=bucket, Key=key, **new)
    new["ObjectEncryption"]["SSEKMS"]["KMSKeyArn"] = arn + "third"
    with error("KMS.NotFoundException", 400):
        s3.update_object_encryption(Bucket=bucket, Key="a", **new)


def test_what_another_gateway_has_set_is_heeded_within_a_second(store, bucket):
    here = store.service.client()
    there = store.run("gateway", Process, "--join", f"127.0.0.1:{store.rpc}", keys=[OLD]).client()
    there.put_object(Bucket=bucket, Key="before", Body=b"x")
    encrypt(here, bucket)
    time.sleep(1.1)
    mark = secrets.token_hex(16).encode()
    for key, size in [("short", 1), ("long", 5_000)]:
        put = there.put_object(Bucket=bucket, Key=key, Body=(mark + TEXT) * size)
        assert put["ServerSideEncryption"] == "AES256"
    assert mark not in store.bytes()
    assert here.get_object(Bucket=bucket, Key="short")["Body"].read() == mark + TEXT


def test_a_policy_that_demands_encryption_takes_the_parts_of_an_encrypted_upload(store, s3, bucket):
    user = store.cairn(store.service, "user", "add", f"u{secrets.token_hex(4)}")
    deny = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    statements = [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*", "Condition": deny},
    ]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    theirs = store.service.client(Keys(user["access_key"], user["secret_key"]))
    with error("AccessDenied", 403):
        theirs.create_multipart_upload(Bucket=bucket, Key="a")
    upload = theirs.create_multipart_upload(Bucket=bucket, Key="a", ServerSideEncryption="AES256")["UploadId"]
    at = {"Bucket": bucket, "Key": "a", "UploadId": upload}
    etag = theirs.upload_part(PartNumber=1, Body=b"x", **at)["ETag"]
    theirs.complete_multipart_upload(MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}, **at)
    s3.delete_bucket_policy(Bucket=bucket)
    upload = s3.create_multipart_upload(Bucket=bucket, Key="b")["UploadId"]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    with error("AccessDenied", 403):
        theirs.upload_part(PartNumber=1, Body=b"x", Bucket=bucket, Key="b", UploadId=upload)


def test_a_checksum_is_given_back_and_tells_nobody_else_what_a_short_text_is(store, s3, bucket):
    for kind in KINDS:
        put = s3.put_object(Bucket=bucket, Key=kind, Body=b"pin=4711", ChecksumAlgorithm="CRC64NVME", **KINDS[kind])
        head = s3.head_object(Bucket=bucket, Key=kind, ChecksumMode="ENABLED", **reading(kind))
        assert head["ChecksumCRC64NVME"] == put["ChecksumCRC64NVME"]
        upload = s3.create_multipart_upload(Bucket=bucket, Key="p", ChecksumAlgorithm="SHA256", **KINDS[kind])["UploadId"]
        at = {"Bucket": bucket, "Key": "p", "UploadId": upload}
        part = s3.upload_part(PartNumber=1, Body=b"pin=4711", ChecksumAlgorithm="SHA256", **at, **reading(kind))
        assert s3.list_parts(**at, **reading(kind))["Parts"][0]["ChecksumSHA256"] == part["ChecksumSHA256"]
        done = {"PartNumber": 1, "ETag": part["ETag"], "ChecksumSHA256": part["ChecksumSHA256"]}
        s3.complete_multipart_upload(MultipartUpload={"Parts": [done]}, **at, **reading(kind))
        told = s3.get_object_attributes(Bucket=bucket, Key="p", ObjectAttributes=["ObjectParts"], **reading(kind))
        assert told["ObjectParts"]["Parts"][0]["ChecksumSHA256"] == part["ChecksumSHA256"]
    assert base64.b64decode(put["ChecksumCRC64NVME"]) not in store.bytes()


def test_a_policy_that_forbids_to_choose_takes_the_parts_of_what_the_bucket_encrypts(store, s3, bucket):
    encrypt(s3, bucket)
    named = {"Null": {"s3:x-amz-server-side-encryption": "false"}}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*", "Condition": named}
    allow = {key: value for key, value in deny.items() if key != "Condition"} | {"Effect": "Allow"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]}))
    user = store.cairn(store.service, "user", "add", f"u{secrets.token_hex(4)}")
    theirs = store.service.client(Keys(user["access_key"], user["secret_key"]))
    with error("AccessDenied", 403):
        theirs.put_object(Bucket=bucket, Key="a", Body=b"x", ServerSideEncryption="AES256")
    upload = theirs.create_multipart_upload(Bucket=bucket, Key="a")
    assert upload["ServerSideEncryption"] == "AES256"
    theirs.upload_part(PartNumber=1, Body=b"x", Bucket=bucket, Key="a", UploadId=upload["UploadId"])


def test_new_metadata_of_an_encrypted_object_cost_no_copy_of_its_bytes(s3, bucket):
    body = os.urandom(100_000)
    for asked in ({"ServerSideEncryption": "AES256"}, KINDS["kms"]):
        put = s3.put_object(Bucket=bucket, Key="a", Body=body, **asked)
        copy = s3.copy_object(
            Bucket=bucket, Key="a", CopySource=f"{bucket}/a", MetadataDirective="REPLACE", Metadata={"m": "2"}, **asked
        )
        assert copy["CopyObjectResult"]["ETag"] == put["ETag"]
        got = s3.get_object(Bucket=bucket, Key="a")
        assert (got["Body"].read(), got["Metadata"]) == (body, {"m": "2"})


def test_nothing_of_an_encrypted_object_is_on_the_disks_in_the_clear(store, s3, bucket):
    marks = {kind: secrets.token_hex(16).encode() for kind in ("open", *KINDS)}
    for kind, mark in marks.items():
        asked = KINDS.get(kind, {})
        s3.put_object(Bucket=bucket, Key=f"{kind}-short", Body=mark + TEXT, Metadata={"m": mark[::-1].decode()}, **asked)
        s3.put_object(Bucket=bucket, Key=f"{kind}-long", Body=mark + TEXT * 5_000, **asked)
        at = {"Bucket": bucket, "Key": f"{kind}-parts"}
        upload = s3.create_multipart_upload(**at, Metadata={"m": mark[::-1].decode()}, **asked)["UploadId"]
        s3.upload_part(PartNumber=1, Body=mark + TEXT, UploadId=upload, **at, **reading(kind))
    disks = store.bytes()
    assert disks.count(marks["open"]) >= 3 and marks["open"][::-1] in disks
    for kind in KINDS:
        assert marks[kind] not in disks and marks[kind][::-1] not in disks, kind
    assert base64.b64decode(customer(1)["SSECustomerKey"]) not in disks
    log = b"".join(path.read_bytes() for path in store.directory.glob("*.log"))
    assert customer(1)["SSECustomerKey"].encode() not in log


def test_a_new_master_key_costs_a_line_for_each_bucket_and_opens_all_objects(store, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=TEXT, ServerSideEncryption="AES256")
    flags = ("--kms-key-file", str(store.kms))
    both = store.start(*flags, master_keys=[NEW, OLD])
    assert both.client().get_object(Bucket=bucket, Key="a")["Body"].read() == TEXT
    told = store.cairn(both, "key", "rotate")
    assert told["sealed"] >= 1 and told["locked"] == 0
    assert store.cairn(both, "key", "rotate")["sealed"] == 0
    store.service = store.start(*flags, master_keys=[NEW])
    client = store.service.client()
    assert client.get_object(Bucket=bucket, Key="a")["Body"].read() == TEXT
    client.put_object(Bucket=bucket, Key="b", Body=TEXT, ServerSideEncryption="AES256")


def test_a_server_may_encrypt_all_that_is_put(store):
    service = store.start("--encrypt", "on", "--kms-key-file", str(store.kms), master_keys=[NEW])
    store.service, s3 = service, service.client()
    s3.create_bucket(Bucket="always")
    assert s3.put_object(Bucket="always", Key="a", Body=b"x")["ServerSideEncryption"] == "AES256"
    rules = s3.get_bucket_encryption(Bucket="always")["ServerSideEncryptionConfiguration"]["Rules"]
    assert rules[0]["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    copied = run("aws", "s3", "cp", "s3://always/a", "-", env=service.environment())
    assert copied.stdout.strip() in (b"x", "x")


def test_annotations_are_on_no_disk_and_follow_the_key_of_their_object(store, s3, bucket):
    secret = b"an annotation that nobody may find on a disk "
    texts = {"short": secret, "long": secret * 1000}
    for key, how in {"plain": {}, "kms": KINDS["kms"]}.items():
        s3.put_object(Bucket=bucket, Key=key, Body=b"object", **how)
        for name, text in texts.items():
            put = Object(s3, bucket, key).put(name, text)
            assert put["ServerSideEncryption"] == how.get("ServerSideEncryption", "AES256")
        s3.copy_object(Bucket=bucket, Key=f"{key}-copy", CopySource=f"{bucket}/{key}")
    first = {"SSEKMS": {"KMSKeyArn": "arn:aws:kms:us-east-1:000000000000:key/first"}}
    s3.update_object_encryption(Bucket=bucket, Key="kms", ObjectEncryption=first)
    assert all(Object(s3, bucket, key).all() == texts for key in ["plain", "plain-copy", "kms", "kms-copy"])
    assert secret not in store.bytes()
    s3.put_object(Bucket=bucket, Key="own", Body=b"object", **customer(1))
    with error("InvalidRequest", 400):
        Object(s3, bucket, "own").put("n")
    with error("InvalidRequest", 400):
        s3.copy_object(Bucket=bucket, Key="own", CopySource=f"{bucket}/kms", **customer(1))


def test_a_copy_into_another_bucket_has_a_key_of_its_own(s3, bucket):
    """The ETag of SSE-KMS is keyed by the data key. Of so many buckets some are in the source's metadata group."""
    body = os.urandom(100_000)
    etag = s3.put_object(Bucket=bucket, Key="a", Body=body, **KINDS["kms"])["ETag"]
    for other in (f"{bucket}-{number}" for number in range(8)):
        s3.create_bucket(Bucket=other)
        assert s3.copy_object(Bucket=other, Key="a", CopySource=f"{bucket}/a", **KINDS["kms"])["CopyObjectResult"]["ETag"] != etag
        assert s3.get_object(Bucket=other, Key="a")["Body"].read() == body


def test_a_part_that_is_not_there_is_missed_before_the_customers_key(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x", **customer(1))
    for number, code, status in ((1, "InvalidRequest", 400), (2, "InvalidPartNumber", 416)):
        with error(code, status):
            s3.get_object(Bucket=bucket, Key="a", PartNumber=number)
