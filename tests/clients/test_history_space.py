"""A snapshot keeps deleted data through garbage collection, and only as long as it exists.

CAIRN_HISTORY_OBJECTS sets the number of objects.
"""

import os
import random
import shutil

import pytest
from history import CHUNKED, KIB, MIB, Bucket, Site, write_tree
from tools import run, tree

OBJECTS = int(os.environ.get("CAIRN_HISTORY_OBJECTS", "300"))
TIMEOUT = 300 + OBJECTS // 25
LAYOUTS = {"copies": (3, {}), "erasure": (4, {"CAIRN_REDUNDANCY": "2+2"})}


@pytest.fixture
def site(tmp_path, layout):
    disks, variables = LAYOUTS[layout]
    site = Site(tmp_path, disks, TIMEOUT, **variables)
    yield site
    site.kill()


def write_generation(site, bucket, directory, seed):
    """Writes every key, and returns the digests by key. Every tenth object has a chunk; the others are inline."""
    generator = random.Random(seed)
    for number in range(OBJECTS):
        size = CHUNKED if number % 10 == 0 else generator.randrange(1, 200)
        write_tree(directory, {f"{number % 97}/{number}": generator.randbytes(size)})
    write_tree(directory, {"large": generator.randbytes(2 * MIB + 300 * KIB)})
    site.cairn("cp", "-r", "--quiet", "--parallel", "32", f"{directory}/", f"s3://{bucket}/")
    parts = [generator.randbytes(size) for size in [5 * MIB, 300 * KIB]]
    bucket.upload("multipart", parts)
    pieces = [generator.randbytes(size) for size in [10, 300 * KIB, CHUNKED]]
    bucket["appended"] = pieces[0]
    for piece in pieces[1:]:
        bucket.append("appended", piece)
    write_tree(directory, {"multipart": b"".join(parts), "appended": b"".join(pieces)})
    return take_tree(directory)


def take_tree(directory):
    digests = tree(directory)
    shutil.rmtree(directory)
    return digests


@pytest.mark.timeout(4 * TIMEOUT)
@pytest.mark.parametrize(
    ("layout", "encryption"),
    [
        ("erasure", "encrypted"),
        pytest.param("erasure", "plain", marks=pytest.mark.full),
        pytest.param("copies", "encrypted", marks=pytest.mark.full),
        pytest.param("copies", "plain", marks=pytest.mark.full),
    ],
)
def test_a_snapshot_survives_garbage_collection_and_its_space_returns(site, tmp_path, layout, encryption):
    cairn, b, local = site.cairn, Bucket.create(site.s3), tmp_path / "local"
    if encryption == "encrypted":
        b.encrypt()

    def delete_everything():
        cairn("rm", "-r", "--force", "--quiet", f"s3://{b}/")
        assert b.keys() == []

    original = write_generation(site, b, local, seed=1)
    assert b.head("large").get("ServerSideEncryption") == ("AES256" if encryption == "encrypted" else None)
    forms = {chunk["form"] for chunk in site.root.json("explain", f"s3://{b}/large")["chunks"]}
    assert ("2+2" in forms) == (layout == "erasure")
    chunks = site.root.json("fsck", status=None)["chunks"]
    assert chunks > OBJECTS // 10
    cairn("snapshot", "create", b, "before")

    b.append("appended", b"after the snapshot" * CHUNKED)
    overwritten = write_generation(site, b, local, seed=2)
    assert overwritten.keys() == original.keys()
    delete_everything()
    assert site.collect()["chunks"] == chunks, "only the snapshot's chunks are left"
    assert cairn.usage(b)[0] == len(original)

    run("aws", "s3", "sync", "--only-show-errors", f"s3://{b.at('before')}", local, env=cairn.env, timeout=TIMEOUT)
    assert take_tree(local) == original

    [summary] = cairn.lines("snapshot", "restore", b, "before", "--quiet", "--no-undo")
    assert (summary["restored"], summary["deleted"], summary["failed"]) == (len(original), 0, 0)
    assert site.root.json("fsck", "--verify")["chunks"] == chunks, "a restore copies no chunk"

    # The restored objects do not depend on the snapshot that they came from.
    cairn("snapshot", "delete", b, "before")
    site.collect_until(lambda: cairn.usage(b) == (0, 0))
    assert site.collect()["chunks"] == chunks
    cairn("sync", "--quiet", "--parallel", "32", f"s3://{b}", local)
    assert take_tree(local) == original

    cairn("snapshot", "create", b, "last")
    delete_everything()
    assert site.collect()["chunks"] == chunks
    size = cairn.usage(b)[1]

    def disks(field):
        return sum(disk[field] for disk in site.root.json("gc", "status")["disks"])

    freed = disks("freed_bytes")
    cairn("snapshot", "delete", b, "last")
    site.collect_until(lambda: cairn.usage(b) == (0, 0) and disks("chunks") == 0)
    assert site.collect()["chunks"] == 0
    assert disks("freed_bytes") - freed > size
    site.s3.delete_bucket(Bucket=b.name)
