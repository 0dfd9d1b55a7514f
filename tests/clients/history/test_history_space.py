"""A snapshot keeps deleted data through garbage collection, and only as long as it exists."""

import hashlib
import os
import pathlib
import random
import shutil
import tempfile

import pytest

from conftest import BINARY
from harness.history import CHUNKED, KIB, MIB, Bucket, Site, write_tree
from harness.tools import run, scaled, tree
from s3.encryption.test_encryption import customer

MANY = 100_000
MEMORY = pathlib.Path(os.environ.get("CAIRN_TEST_MEMORY", "/dev/shm"))
LAYOUTS = {"copies": (3, {}), "erasure": (4, {"CAIRN_REDUNDANCY": "2+2"})}
# The key of the one object that is encrypted under the client's own key (SSE-C), which is `customer(ord("k"))`.
PRIVATE, PRIVATE_KEY = "private", "k" * 32
ERASURE_CODED = ["large", "multipart", "appended"]


@pytest.fixture
def tmp_path(tmp_path, count):
    """Many objects are kept in memory if they fit, because fsyncs would take most of the time."""
    if count < MANY or not MEMORY.is_dir() or shutil.disk_usage(MEMORY).free < 4 << 30:
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(prefix="cairn-", dir=MEMORY) as directory:
        yield pathlib.Path(directory)


@pytest.fixture
def site(tmp_path, layout, count):
    disks, variables = LAYOUTS[layout]
    site = Site(tmp_path, disks, 300 + count // 25, **variables)
    yield site
    site.kill()


def write_generation(site, bucket, directory, count, seed):
    """Writes every key, and returns the digests by key. Every tenth small object has a chunk; the others are inline."""
    generator = random.Random(seed)
    for number in range(count):
        size = CHUNKED if number % 10 == 0 else generator.randrange(16, 200)
        write_tree(directory, {f"{number % 97}/{number}": generator.randbytes(size)})
    write_tree(directory, {"large": generator.randbytes(2 * MIB + 300 * KIB)})
    site.cairn("cp", "-r", "--quiet", "--parallel", "32", f"{directory}/", f"s3://{bucket}/")

    parts = [generator.randbytes(size) for size in [5 * MIB, 300 * KIB]]
    bucket.upload("multipart", parts)
    pieces = [generator.randbytes(size) for size in [10, MIB, CHUNKED]]
    bucket["appended"] = pieces[0]
    for piece in pieces[1:]:
        bucket.append("appended", piece)
    others = {"multipart": b"".join(parts), "appended": b"".join(pieces)}
    for key, options in [("kms", {"ServerSideEncryption": "aws:kms"}), (PRIVATE, customer(ord("k")))]:
        others[key] = generator.randbytes(CHUNKED)
        bucket.put(key, others[key], **options)
    write_tree(directory, others)
    return take_tree(directory)


def take_tree(directory):
    digests = tree(directory)
    shutil.rmtree(directory)
    return digests


def add_private(site, bucket, directory):
    """Completes a download of the bucket with the aws CLI, and returns the digests by key."""
    line = ["aws", "s3", "cp", f"s3://{bucket}/{PRIVATE}", directory / PRIVATE, "--sse-c", "--sse-c-key", PRIVATE_KEY]
    run(*line, env=site.cairn.env)
    return take_tree(directory)


@pytest.mark.parametrize(
    ("layout", "encryption", "count"),
    [
        ("erasure", "encrypted", scaled(100, 300)),
        ("erasure", "plain", 300),
        ("copies", "encrypted", 300),
        ("copies", "plain", 300),
        pytest.param("erasure", "encrypted", MANY, marks=pytest.mark.timeout(3600)),
    ],
)
@pytest.mark.full
@pytest.mark.slow
def test_a_snapshot_survives_garbage_collection_and_its_space_returns(site, tmp_path, layout, encryption, count):
    cairn, b, local = site.cairn, Bucket.create(site.s3), tmp_path / "local"
    if encryption == "encrypted":
        b.encrypt()

    def delete_everything():
        cairn("rm", "-r", "--force", "--quiet", f"s3://{b}/")
        assert b.keys() == []

    def disks(field):
        return sum(disk[field] for disk in site.root.json("gc", "status")["disks"])

    original = write_generation(site, b, local, count, seed=1)
    assert len(original) > count
    for key in ["0/0", "1/1", *ERASURE_CODED]:
        assert b.head(key).get("ServerSideEncryption") == ("AES256" if encryption == "encrypted" else None), key
    for key in ERASURE_CODED:
        forms = {chunk["form"] for chunk in site.root.json("explain", f"s3://{b}/{key}")["chunks"]}
        assert ("2+2" in forms) == (layout == "erasure"), key
    chunks = site.root.json("fsck", status=None)["chunks"]
    assert chunks > count // 10
    cairn("snapshot", "create", b, "before")
    assert cairn.usage(b) == (0, 0)

    b.append("appended", b"after the snapshot" * CHUNKED)
    overwritten = write_generation(site, b, local, count, seed=2)
    assert all(overwritten[key] != digest for key, digest in original.items())
    assert hashlib.sha256(b["multipart"]).hexdigest() == overwritten["multipart"]
    differences = cairn.lines("snapshot", "diff", b, "before")
    assert [(line["key"], line["change"]) for line in differences] == [(key, "modified") for key in sorted(original)]
    delete_everything()
    assert site.collect()["chunks"] == chunks, "only the snapshot's chunks are left"
    objects, size = cairn.usage(b)
    assert objects == len(original) and disks("freed_bytes") > size, "the second generation is freed"

    view = b.at("before")
    # The aws CLI is too slow for many objects.
    line = (
        [BINARY, "sync", "--quiet", "--parallel", "32"]
        if count == MANY
        else ["aws", "s3", "sync", "--only-show-errors"]
    )
    run(*line, "--exclude", PRIVATE, f"s3://{view}", local, env=cairn.env, timeout=site.timeout)
    assert add_private(site, view, local) == original

    [summary] = cairn.lines("snapshot", "restore", b, "before", "--quiet", "--no-undo")
    assert [summary[field] for field in ["restored", "bytes", "deleted", "failed"]] == [len(original), size, 0, 0]
    assert site.root.json("fsck", "--verify")["chunks"] == chunks, "a restore copies no chunk"

    # The restored objects do not depend on the snapshot that they came from.
    cairn("snapshot", "delete", b, "before")
    site.collect_until(lambda: cairn.usage(b) == (0, 0))
    assert site.collect()["chunks"] == chunks
    cairn("sync", "--quiet", "--parallel", "32", "--exclude", PRIVATE, f"s3://{b}", local)
    assert add_private(site, b, local) == original

    cairn("snapshot", "create", b, "last")
    delete_everything()
    assert site.collect()["chunks"] == chunks and cairn.usage(b) == (objects, size)
    freed = disks("freed_bytes")
    cairn("snapshot", "delete", b, "last")
    site.collect_until(lambda: cairn.usage(b) == (0, 0) and disks("chunks") == 0)
    assert site.collect()["chunks"] == 0
    assert disks("freed_bytes") - freed > size
    site.s3.delete_bucket(Bucket=b.name)
