"""History in unusual states: a damaged past version, and a snapshot of a bucket that has grown far beyond it."""

import os

import pytest

from harness.history import CHUNKED, Bucket, Site, write_tree
from harness.restore_site import flip


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    yield site
    site.kill()


def test_fsck_names_a_damaged_past_version_until_it_is_purged(site, tmp_path):
    bucket = Bucket.create(site.s3)
    bodies = bucket.fill({key: os.urandom(CHUNKED) for key in ("damaged", "intact")})
    site.cairn("snapshot", "create", bucket, "kept")
    for key in bodies:
        del bucket[key]
    files = [path for path in (tmp_path / "disk1" / "chunks").rglob("*") if path.is_file()]
    [(path, at)] = [(path, at) for path in files if (at := path.read_bytes().find(bodies["damaged"][-64:-32])) >= 0]
    flip(path, at)

    assert site.root.json("fsck", "--verify", status=1)["damaged"] == [f"s3://{bucket}/damaged?history"]
    site.cairn("history", "purge", f"s3://{bucket}/damaged")
    site.collect()
    assert bucket.at("kept").contents() == {"intact": bodies["intact"]}


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_a_snapshot_lists_whole_after_more_new_keys_than_one_query_steps_over(site, tmp_path):
    bucket = Bucket.create(site.s3)
    bucket.fill({"first": b"", "old": b""})
    site.cairn("snapshot", "create", bucket, "small")
    write_tree(tmp_path / "new", {f"{number % 97}/{number}": b"" for number in range(100_100)})
    site.cairn("cp", "-r", "--quiet", "--parallel", "32", f"{tmp_path}/new/", f"s3://{bucket}/new/")
    assert bucket.at("small").keys() == ["first", "old"]
