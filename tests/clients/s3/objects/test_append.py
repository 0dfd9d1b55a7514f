"""Appends, as S3 has them for directory buckets: PutObject with the length that the object has."""

import base64
import concurrent.futures
import hashlib
import os
import secrets
import socket
import zlib

import pytest
from conftest import BINARY
from harness.expect import error
from s3.protocol.test_hostile import lines_of, signed
from harness.tools import run

pytestmark = pytest.mark.both_paths

SIZES = [0, 10, 16 << 10, 300_000]


def append(s3, bucket, key, offset, body, **more):
    return s3.put_object(Bucket=bucket, Key=key, Body=body, WriteOffsetBytes=offset, **more)


def read(s3, bucket, key, **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def crc32(body):
    return base64.b64encode(zlib.crc32(body).to_bytes(4, "big")).decode()


@pytest.mark.parametrize("first", SIZES)
def test_an_object_grows_by_what_is_sent(s3, bucket, first):
    whole, tags = secrets.token_bytes(first), set()
    said = {"Metadata": {"m": "1"}, "ContentType": "text/plain", "Tagging": "a=b"}
    made = append(s3, bucket, "k", 0, whole, **said)
    assert made["Size"] == first
    for size in [5, 0, 200_000, 17]:
        more = secrets.token_bytes(size)
        grown = append(s3, bucket, "k", len(whole), more)
        whole += more
        assert (grown["Size"], grown["ChecksumCRC32"]) == (len(whole), crc32(more))
        tags.add(grown["ETag"])
    assert len(tags) == 4
    head = s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert (head["ContentLength"], head["ETag"], head["ChecksumCRC32"]) == (len(whole), grown["ETag"], crc32(whole))
    assert (head["Metadata"], head["ContentType"]) == ({"m": "1"}, "text/plain")
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert read(s3, bucket, "k") == whole
    assert read(s3, bucket, "k", Range="bytes=3-100002") == whole[3:100003]
    assert read(s3, bucket, "k", PartNumber=5) == whole[-17:]
    assert [entry["Size"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == [len(whole)]
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    assert s3.head_object(Bucket=bucket, Key="copy")["ETag"] == f'"{hashlib.md5(whole).hexdigest()}"'


def test_the_offset_is_the_length_and_conditions_hold(s3, bucket):
    for offset in [1, 1 << 40]:
        with error("InvalidWriteOffset", 400):
            append(s3, bucket, "k", offset, b"x")
    with error("NoSuchKey", 404):
        append(s3, bucket, "k", 0, b"x", IfMatch="*")
    old = append(s3, bucket, "k", 0, b"12345", IfNoneMatch="*")["ETag"]
    for offset in [0, 4, 6]:
        with error("InvalidWriteOffset", 400):
            append(s3, bucket, "k", offset, b"x")
    with error("PreconditionFailed", 412):
        append(s3, bucket, "k", 5, b"x", IfNoneMatch="*")
    append(s3, bucket, "k", 5, b"67", IfMatch=old)
    with error("PreconditionFailed", 412):
        append(s3, bucket, "k", 7, b"x", IfMatch=old)
    with error("BadDigest", 400):
        append(s3, bucket, "k", 7, b"x", ChecksumCRC32=crc32(b"y"))
    assert read(s3, bucket, "k") == b"1234567"


def test_of_those_who_append_at_once_one_wins(cluster, s3, bucket):
    """Each offset is won once, and what is there at the end is what the winners sent, in order."""
    won = {}

    def write(worker):
        offset = 0
        for turn in range(25):
            body = f"{worker}:{turn};".encode() + os.urandom(20_000 if turn % 5 == 0 else 1)
            try:
                size = append(s3, bucket, "k", offset, body)["Size"]
                assert size == offset + len(body) and won.setdefault(offset, body) is body
                offset = size
            except s3.exceptions.ClientError as failed:
                assert failed.response["Error"]["Code"] == "InvalidWriteOffset", failed
                offset = s3.head_object(Bucket=bucket, Key="k")["ContentLength"]

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(4)))
    assert read(s3, bucket, "k") == b"".join(body for _, body in sorted(won.items()))
    run(BINARY, "fsck", "--endpoint", cluster.server.url, env=os.environ | cluster.environment)


def test_an_upload_in_parts_grows_and_each_part_keeps_its_checksum(s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k", ChecksumAlgorithm="CRC32")["UploadId"]
    named = {"Bucket": bucket, "Key": "k", "UploadId": upload}
    part = s3.upload_part(**named, PartNumber=7, Body=b"first")
    parts = [{"PartNumber": 7, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}]
    s3.complete_multipart_upload(**named, MultipartUpload={"Parts": parts})
    sha256 = append(s3, bucket, "k", 5, b"second", ChecksumAlgorithm="SHA256")["ChecksumSHA256"]
    assert sha256 == base64.b64encode(hashlib.sha256(b"second").digest()).decode()
    told = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectParts", "Checksum", "ObjectSize"])
    assert told["ObjectSize"] == 11 and "Checksum" not in told
    shown = [(part["PartNumber"], part["Size"], part.get("ChecksumSHA256")) for part in told["ObjectParts"]["Parts"]]
    assert shown == [(7, 5, None), (8, 6, sha256)]
    head = s3.head_object(Bucket=bucket, Key="k", PartNumber=8, ChecksumMode="ENABLED")
    assert (head["PartsCount"], head["ChecksumSHA256"]) == (2, sha256)


@pytest.mark.parametrize("first", [10, 300_000])
@pytest.mark.parametrize("kind", ["AES256", "aws:kms"])
def test_what_is_encrypted_grows_by_its_own_key(s3, bucket, kind, first):
    whole = secrets.token_bytes(first)
    append(s3, bucket, "k", 0, whole, ServerSideEncryption=kind)
    for said in [{}, {"ServerSideEncryption": kind}]:
        more = secrets.token_bytes(70_000)
        assert append(s3, bucket, "k", len(whole), more, **said)["ServerSideEncryption"] == kind
        whole += more
    other = "AES256" if kind == "aws:kms" else "aws:kms"
    with error("EncryptionTypeMismatch", 400):
        append(s3, bucket, "k", len(whole), b"x", ServerSideEncryption=other)
    head = s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")
    assert (head["ServerSideEncryption"], head["ChecksumCRC32"]) == (kind, crc32(whole))
    assert read(s3, bucket, "k") == whole
    assert read(s3, bucket, "k", Range=f"bytes={first - 3}-{first + 3}") == whole[first - 3 : first + 4]


def test_nothing_comes_in_the_clear_into_a_bucket_that_encrypts(s3, bucket):
    append(s3, bucket, "k", 0, b"clear")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    with error("EncryptionTypeMismatch", 400):
        append(s3, bucket, "k", 5, b"x")


def test_what_cannot_grow_is_refused(s3, bucket):
    append(s3, bucket, "k", 0, b"x")
    for said in [{"Metadata": {"a": "b"}}, {"Tagging": "a=b"}, {"StorageClass": "REDUCED_REDUNDANCY"}]:
        with error("InvalidRequest", 400):
            append(s3, bucket, "k", 1, b"x", **said)
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    s3.abort_multipart_upload(Bucket=bucket, Key="k", UploadId=upload)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    for key, offset in [("k", 1), ("new", 0)]:
        with error("InvalidBucketState", 409):
            append(s3, bucket, key, offset, b"x")
    assert read(s3, bucket, "k") == b"x"


def test_a_quota_bounds_what_is_appended(cluster, s3, bucket):
    append(s3, bucket, "k", 0, b"x" * 900)
    run(BINARY, "quota", bucket, "--bytes", "1000", "--endpoint", cluster.server.url, env=os.environ | cluster.environment)
    append(s3, bucket, "k", 900, b"x" * 100)
    with error("QuotaExceeded", 403):
        append(s3, bucket, "k", 1000, b"x")


def test_a_first_append_with_a_condition_overwrites_nothing(service, s3, bucket):
    asked = {"x-amz-write-offset-bytes": "0", "If-None-Match": '"x"'}
    headers = lines_of(signed(service, "PUT", f"/{bucket}/k", asked, b"late"))
    with socket.create_connection(("127.0.0.1", service.port), timeout=60) as late, late.makefile("rb") as answer:
        late.sendall(f"PUT /{bucket}/k HTTP/1.1\r\n{headers}Content-Length: 4\r\nExpect: 100-continue\r\n\r\n".encode())
        assert answer.readline().startswith(b"HTTP/1.1 100") and answer.readline() == b"\r\n"
        s3.put_object(Bucket=bucket, Key="k", Body=b"first")
        late.sendall(b"late")
        assert answer.readline().startswith(b"HTTP/1.1 400")
    assert read(s3, bucket, "k") == b"first"
