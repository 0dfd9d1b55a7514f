"""Copies within a metadata group share chunks, and read them only for a digest that is not stored."""

import base64
import contextlib
import hashlib
import os
import re
import types
import zlib

import pytest
import requests

from conftest import Keys, Process, Service
from harness.ports import free_port
from harness.tools import eventually, make_file, run
from s3.programs.test_rclone import environment, mount  # noqa: F401

MIB = 1 << 20
PART = 5 * MIB


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    """A server whose counters no other test moves."""
    directory, port, metrics = tmp_path_factory.mktemp("copies"), free_port(), f"127.0.0.1:{free_port()}"
    keys = Keys("ROOTROOTROOTROOTROOT", os.urandom(20).hex())
    variables = {
        "CAIRN_ROOT_ACCESS_KEY": keys.access_key,
        "CAIRN_ROOT_SECRET_KEY": keys.secret_key,
        "CAIRN_CLUSTER_SECRET": os.urandom(32).hex(),
        "CAIRN_RESERVE": "64MiB",
    }
    addresses = ["--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}", "--metrics", metrics]
    server = Process(["server", directory / "disk", *addresses], variables, port, directory / "server.log")
    yield Service(server.url, port, keys, types.SimpleNamespace(server=server, metrics=metrics))
    server.kill()


@contextlib.contextmanager
def costs(service, *, read, written):
    """Checks the bytes that the block reads from chunks, and those that it stores, even if they are duplicates."""

    def counters():
        text = requests.get(f"http://{service.cluster.metrics}/metrics", timeout=30).text
        names = ["cairn_chunk_get_bytes_total", "cairn_received_bytes_total"]
        return [sum(map(float, re.findall(rf"^{name}\S* (\S+)$", text, re.MULTILINE))) for name in names]

    before = counters()
    yield
    after = counters()
    assert after[1] - before[1] == written
    # Encryption adds a few bytes to each block.
    assert after[0] - before[0] == pytest.approx(read, rel=0.01)


def etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


def content(s3, bucket, key):
    """boto3 verifies a full-object checksum."""
    return s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")["Body"].read()


def start(s3, bucket, key, **options):
    upload = s3.create_multipart_upload(Bucket=bucket, Key=key, **options)
    return {"Bucket": bucket, "Key": key, "UploadId": upload["UploadId"]}


def multipart(s3, bucket, size, **options):
    """Uploads random bytes as `from`, in parts that have a CRC32."""
    data, upload, parts = os.urandom(size), start(s3, bucket, "from", **options), []
    for number, offset in enumerate(range(0, size, PART), 1):
        part = s3.upload_part(**upload, PartNumber=number, Body=data[offset : offset + PART], ChecksumAlgorithm="CRC32")
        parts.append({"PartNumber": number, "ETag": part["ETag"]})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    return data


@pytest.mark.needs("rclone")
@pytest.mark.parametrize("command", ["touch", "mv"])
def test_touch_and_mv_on_a_mount_write_no_chunk(service, s3, bucket, mount, command):  # noqa: F811
    data, key = multipart(s3, bucket, 2 * PART + 99), "to" if command == "mv" else "from"
    eventually((mount / "from").exists)
    with costs(service, read=len(data), written=0):
        run(command, *dict.fromkeys([mount / "from", mount / key]))
        eventually(lambda: s3.head_object(Bucket=bucket, Key=key)["ETag"] == etag(data))
    assert content(s3, bucket, key) == data


def test_aws_s3_mv_reads_and_writes_no_chunk(service, s3, bucket, tmp_path):
    digest = make_file(tmp_path / "file", 17 * MIB)
    s3.upload_file(str(tmp_path / "file"), bucket, "from")
    original = s3.head_object(Bucket=bucket, Key="from")["ETag"]
    with costs(service, read=0, written=0):
        run("aws", "s3", "mv", f"s3://{bucket}/from", f"s3://{bucket}/to", env=service.environment())
        s3.copy({"Bucket": bucket, "Key": "to"}, bucket, "again")
    head = s3.head_object(Bucket=bucket, Key="again", ChecksumMode="ENABLED")
    assert (head["ETag"], head["ChecksumType"], "ChecksumCRC64NVME" in head) == (original, "FULL_OBJECT", True)
    assert hashlib.sha256(content(s3, bucket, "again")).hexdigest() == digest


@pytest.mark.parametrize(
    ("algorithm", "first", "end", "read", "written"),
    [
        ("CRC32", 5, 10, 0, 0),
        ("SHA256", 5, 10, 5, 0),
        ("CRC32", 0, 10, 10, 0),
        # The ends are read for the digests, and again to be stored.
        ("CRC32", 3, 11, 8 + 3, 3),
        ("CRC32", 4, 6, 2, 2),
    ],
)
def test_a_copied_part_shares_the_whole_chunks_in_its_range(service, s3, bucket, algorithm, first, end, read, written):
    data = multipart(s3, bucket, 12 * MIB)[first * MIB : end * MIB]
    upload = start(s3, bucket, "to", ChecksumAlgorithm=algorithm)
    source = {"CopySource": f"{bucket}/from", "CopySourceRange": f"bytes={first * MIB}-{end * MIB - 1}"}
    with costs(service, read=read * MIB, written=written * MIB):
        result = s3.upload_part_copy(**upload, PartNumber=1, **source)["CopyPartResult"]
    checksum = zlib.crc32(data).to_bytes(4, "big") if algorithm == "CRC32" else hashlib.sha256(data).digest()
    part = {"ETag": etag(data), f"Checksum{algorithm}": base64.b64encode(checksum).decode()}
    assert part.items() <= result.items()
    s3.delete_object(Bucket=bucket, Key="from")
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part | {"PartNumber": 1}]})
    assert content(s3, bucket, "to") == data


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_annotations_and_a_new_checksum_need_no_new_chunks_unless_encrypted(service, s3, bucket, is_encrypted):
    data, options = os.urandom(MIB), {"ServerSideEncryption": "AES256"} if is_encrypted else {}
    s3.put_object(Bucket=bucket, Key="from", Body=data, **options)
    s3.put_object_annotation(Bucket=bucket, Key="from", AnnotationName="note", AnnotationPayload=b"text")
    for algorithm, is_read in [("CRC32", is_encrypted), ("SHA256", True)]:
        with costs(service, read=MIB * is_read, written=MIB * is_encrypted + len(b"text")):
            s3.copy_object(Bucket=bucket, Key="to", CopySource=f"{bucket}/from", ChecksumAlgorithm=algorithm)
        note = s3.get_object_annotation(Bucket=bucket, Key="to", AnnotationName="note")["AnnotationPayload"]
        assert (note.read(), content(s3, bucket, "to")) == (b"text", data)


def test_encrypted_chunks_are_shared_only_under_their_own_data_key(service, s3, bucket):
    data, other = multipart(s3, bucket, PART + 99, ServerSideEncryption="AES256"), f"{bucket}-other"
    s3.create_bucket(Bucket=other)
    for target, written in [(bucket, 0), (other, len(data))]:
        with costs(service, read=len(data), written=written):
            copy = s3.copy_object(Bucket=target, Key="to", CopySource=f"{bucket}/from")
        assert (copy["ServerSideEncryption"], copy["CopyObjectResult"]["ETag"]) == ("AES256", etag(data))
        assert "ChecksumCRC32" in s3.head_object(Bucket=target, Key="to", ChecksumMode="ENABLED")
        assert content(s3, target, "to") == data
    s3.put_object(Bucket=bucket, Key="plain", Body=data)
    for source, options in [("from", {}), ("plain", {"ServerSideEncryption": "AES256"})]:
        with costs(service, read=len(data), written=len(data)):
            s3.upload_part_copy(**start(s3, bucket, "part", **options), PartNumber=1, CopySource=f"{bucket}/{source}")
