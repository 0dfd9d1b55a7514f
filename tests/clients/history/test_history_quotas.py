"""Quotas count the bytes that history shares once, and no limit blocks an undo."""

# ruff: noqa: F811

import os

import pytest

from harness.expect import error
from harness.history import CHUNKED, Bucket, Cairn, b, cairn, new_name, site  # noqa: F401


@pytest.mark.parametrize(("of_user", "versioned"), [(False, False), (False, True), (True, False)])
def test_an_emptied_bucket_at_80_percent_of_its_quota_is_restored_as_the_dry_run_says(site, of_user, versioned):
    user = new_name()
    keys = site.cluster.add_user(user)
    b, cairn = Bucket.create(site.service.client(keys), versioned), Cairn(site.service.url, keys)
    quota = ("quota", "--user", user) if of_user else ("quota", b)
    site.root(*quota, "--bytes", "200KB", "--objects", "12")
    objects = b.fill({str(number): os.urandom(30_000 if number % 2 else 2_000) for number in range(10)})
    cairn("snapshot", "create", b, "full")
    b.s3.delete_objects(Bucket=b.name, Delete={"Objects": [{"Key": key} for key in objects]})
    planned = cairn.lines("snapshot", "restore", b, "full", "--dry-run")[:-1]
    done = cairn.lines("snapshot", "restore", b, "full")[:-1]
    assert [line["action"] for line in done] == [line["action"] for line in planned] == ["restore"] * 10
    assert b.contents() == objects
    assert site.root.json(*quota)["used_bytes"] == 160_000
    with error("QuotaExceeded", 403):
        b["more"] = bytes(40_001)


@pytest.mark.parametrize("change", ["tag", "append", "metadata"])
def test_four_changes_count_an_object_once(site, cairn, b, change):
    site.root("quota", b, "--bytes", "1MB")
    b["key"] = os.urandom(CHUNKED)
    at = {"Bucket": b.name, "Key": "key"}
    for number in "1234":
        cairn("snapshot", "create", b, f"before-{number}")
        if change == "tag":
            b.s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "n", "Value": number}]})
        elif change == "append":
            b.append("key", b"line\n")
        else:
            b.s3.copy_object(**at, CopySource=at, Metadata={"n": number}, MetadataDirective="REPLACE")
    size = len(b["key"])
    assert site.root.json("quota", b)["used_bytes"] == size
    site.root("quota", b, "--remove")
    assert site.root.json("quota", b, "--bytes", "1MB")["used_bytes"] == size


def test_a_bucket_at_its_limit_of_snapshots_is_restored_with_an_undo(cairn, b):
    b["key"] = b"old"
    cairn("snapshot", "create", b, "one")
    cairn("snapshot", "schedule", b, "daily", "--every", "1d", "--keep", "999")
    assert "at most 1000" in cairn.fails("snapshot", "create", b, "two")
    b["key"] = b"new"
    undo = cairn.json("snapshot", "restore", b, "one")["undo"]
    assert b["key"] == b"old"
    cairn("snapshot", "restore", b, undo)
    assert b["key"] == b"new"
