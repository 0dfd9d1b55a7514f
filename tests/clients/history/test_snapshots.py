"""Snapshots: reading them with ordinary clients, comparing and restoring them, schedules, purging, and quotas."""

# ruff: noqa: F811

import os
import re
import subprocess

import pytest

from conftest import BINARY
from harness.expect import error
from harness.history import CHUNKED, Bucket, b, cairn, read_tree, service, site, write_tree  # noqa: F401
from harness.tools import run
from s3.encryption.test_encryption import customer
from s3.objects.test_annotations import Object
from s3.programs.test_rclone import environment, mount, rclone  # noqa: F401

ODD = "dir/ü & a+b %41?.txt"


def fill(bucket):
    return bucket.fill({"same": b"same", "gone": os.urandom(CHUNKED), "dir/changed": b"old", ODD: b"odd", "empty": b""})


def change(bucket):
    del bucket["gone"]
    bucket["dir/changed"] = b"first"
    bucket["dir/changed"] = b"second"
    bucket["dir/new"] = b"new"
    del bucket[ODD]


@pytest.mark.parametrize("versioned", [False, True])
def test_a_snapshot_keeps_its_contents_and_a_restore_can_be_undone(site, cairn, versioned):
    b = Bucket.create(site.s3, versioned)
    before = fill(b)
    assert f"s3://{b}_at_one" in cairn("snapshot", "create", b, "one")
    change(b)
    after = b.contents()
    assert b.at("one").contents() == before != after

    *changes, summary = cairn.lines("snapshot", "restore", b, "one")
    expected = {"dir/changed": "restore", "dir/new": "delete", ODD: "restore", "gone": "restore"}
    assert {line["key"]: line["action"] for line in changes} == expected
    assert [summary[field] for field in ["restored", "bytes", "deleted", "failed"]] == [3, CHUNKED + 6, 1, 0]
    assert b.contents() == before
    # A restore adds versions and removes none.
    assert len([version for version in b.versions() if version["Key"] == "dir/changed"]) == (4 if versioned else 1)
    assert "already matches one" in cairn("snapshot", "restore", b, "one")
    kinds = {name: snapshot["kind"] for name, snapshot in cairn.snapshots(b).items()}
    assert kinds == {"one": "manual", summary["undo"]: "undo"}

    assert cairn.json("snapshot", "restore", b, summary["undo"], "--no-undo")["undo"] is None
    assert b.contents() == after and cairn.snapshots(b).keys() == kinds.keys()


@pytest.mark.needs("rclone")
@pytest.mark.full
def test_the_aws_cli_rclone_and_cairn_read_a_snapshot(cairn, b, rclone, tmp_path):
    before = fill(b)
    cairn("snapshot", "create", f"s3://{b}", "one")
    change(b)
    view = b.at("one")
    run("aws", "s3", "sync", f"s3://{view}", tmp_path / "aws", env=cairn.env)
    rclone("sync", f"cairn:{view}", tmp_path / "rclone")
    rclone("check", tmp_path / "rclone", f"cairn:{view}")
    cairn("sync", f"s3://{view}", tmp_path / "cairn")
    for client in ["aws", "rclone", "cairn"]:
        assert read_tree(tmp_path / client) == before, client
    assert len(cairn("ls", "-r", f"s3://{view}").splitlines()) == len(before)
    cairn("cp", f"s3://{view}/gone", f"s3://{b}/copied-by-cairn")
    run("aws", "s3", "cp", f"s3://{view}/gone", f"s3://{b}/copied-by-aws", env=cairn.env)
    assert b["copied-by-cairn"] == b["copied-by-aws"] == before["gone"]


@pytest.fixture
def bucket(cairn, b):
    """The bucket that `mount` mounts: a view of objects that have changed since."""
    b.fill({"same": b"same", "gone": b"gone" * CHUNKED, "dir/changed": b"old", ODD: b"odd"})
    cairn("snapshot", "create", b, "one")
    change(b)
    return b.at("one").name


@pytest.mark.needs("rclone")
def test_rclone_mounts_a_snapshot(mount):
    assert read_tree(mount) == {"same": b"same", "gone": b"gone" * CHUNKED, "dir/changed": b"old", ODD: b"odd"}


def test_a_view_lists_in_pages_and_folders_under_its_own_name(s3, cairn, b):
    before = fill(b)
    cairn("snapshot", "create", b, "one")
    change(b)
    b["later/key"] = b"1"
    view = b.at("one").name
    for operation, field in [
        ("list_objects", "Contents"),
        ("list_objects_v2", "Contents"),
        ("list_object_versions", "Versions"),
    ]:
        pages = list(s3.get_paginator(operation).paginate(Bucket=view, PaginationConfig={"PageSize": 2}))
        assert [found["Key"] for page in pages for found in page[field]] == sorted(before), operation
        assert {page["Name"] for page in pages} == {view}
    assert s3.list_objects_v2(Bucket=view, Delimiter="/")["CommonPrefixes"] == [{"Prefix": "dir/"}]
    assert s3.get_object(Bucket=view, Key="gone", Range="bytes=5-9")["Body"].read() == before["gone"][5:10]
    assert view not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
    with error("NoSuchKey", 404):
        b.at("one")["dir/new"]
    with error("NoSuchBucket", 404):
        b.at("two").keys()


def test_a_view_cannot_be_changed(s3, cairn, b):
    b["key"] = b"1"
    cairn("snapshot", "create", b, "one")
    view, at = b.at("one").name, {"Bucket": b.at("one").name, "Key": "key"}
    for attempt in [
        lambda: s3.put_object(**at, Body=b"2"),
        lambda: s3.copy_object(**at, CopySource=f"{b}/key"),
        lambda: s3.delete_object(**at),
        lambda: s3.delete_objects(Bucket=view, Delete={"Objects": [{"Key": "key"}]}),
        lambda: s3.put_object_tagging(**at, Tagging={"TagSet": []}),
        lambda: s3.create_multipart_upload(**at),
        lambda: s3.put_bucket_versioning(Bucket=view, VersioningConfiguration={"Status": "Enabled"}),
        lambda: s3.delete_bucket(Bucket=view),
    ]:
        with error("AccessDenied", 403) as caught:
            attempt()
        assert "read-only" in str(caught.value)
    assert b.contents() == b.at("one").contents() == {"key": b"1"}


def test_changes_in_place_do_not_reach_a_snapshot_and_are_restored(s3, cairn, b):
    body, tags = os.urandom(CHUNKED), [{"Key": "state", "Value": "old"}]
    keys = ["annotated", "appended", "overwritten", "renamed", "tagged"]
    for key in keys:
        b.put(key, body, Tagging="state=old", Metadata={"m": "1"}, ContentType="text/plain")
    Object(s3, b.name, "annotated").put("note", b"old")

    def state(bucket):
        fields = ["ETag", "Metadata", "ContentType", "ChecksumCRC32"]
        return {
            key: (
                bucket[key],
                [bucket.head(key)[field] for field in fields],
                s3.get_object_tagging(Bucket=bucket.name, Key=key)["TagSet"],
                Object(s3, bucket.name, key).all(),
            )
            for key in bucket.keys()  # noqa: SIM118
        }

    before = state(b)
    assert before["annotated"][2:] == (tags, {"note": b"old"})
    cairn("snapshot", "create", b, "one")
    Object(s3, b.name, "annotated").put("note", b"new")
    b.append("appended", b"more")
    b["overwritten"] = body
    s3.rename_object(Bucket=b.name, Key="elsewhere", RenameSource="renamed")
    s3.delete_object_tagging(Bucket=b.name, Key="tagged")
    assert state(b.at("one")) == before
    assert {line["key"] for line in cairn.lines("snapshot", "diff", b, "one")} == {*keys, "elsewhere"}
    cairn("snapshot", "restore", b, "one")
    assert state(b) == before
    b.append("appended", b"again")
    assert (b["appended"], b.at("one")["appended"]) == (body + b"again", body)


def test_an_object_under_a_customers_key_still_needs_that_key(s3, cairn, b):
    b.put("key", b"secret", **customer(1))
    cairn("snapshot", "create", b, "one")
    del b["key"]
    cairn("snapshot", "restore", b, "one")
    for bucket in [b, b.at("one")]:
        assert s3.get_object(Bucket=bucket.name, Key="key", **customer(1))["Body"].read() == b"secret"
        with error("InvalidRequest", 400):
            bucket["key"]


def test_a_version_that_was_deleted_for_good_stays_in_the_snapshot(site, s3, cairn):
    b, body = Bucket.create(s3, versioned=True), os.urandom(CHUNKED)
    b["key"] = b"noncurrent"
    version = b.put("key", body)["VersionId"]
    cairn("snapshot", "create", b, "one")
    s3.delete_object(Bucket=b.name, Key="key", VersionId=version)
    assert (b["key"], b.at("one")["key"]) == (b"noncurrent", body)
    assert [found["VersionId"] for found in b.at("one").versions()] == [version]
    cairn("snapshot", "restore", b, "one")
    assert b["key"] == body


def test_diff_compares_two_snapshots_or_a_prefix(cairn, b):
    fill(b)
    cairn("snapshot", "create", b, "one")
    assert "No differences" in cairn.run("snapshot", "diff", b, "one").stderr
    change(b)
    cairn("snapshot", "create", b, "two")
    b["line\nbreak \x1b[2J"] = b"1"
    changes = [(line["key"], line["change"]) for line in cairn.lines("snapshot", "diff", b, "one", "two")]
    assert changes == [("dir/changed", "modified"), ("dir/new", "added"), (ODD, "removed"), ("gone", "removed")]
    assert cairn("snapshot", "diff", f"{b}/dir/ü & a+", "two", "one").split(None, 3) == ["added", "3", "B", f"{ODD}\n"]
    assert cairn("snapshot", "diff", b, "two").endswith("  line\\u000abreak \\u001b[2J\n")


def test_a_restore_is_completed_although_nobody_reads_its_output(cairn, b):
    before = fill(b)
    cairn("snapshot", "create", b, "one")
    change(b)
    reader, writer = os.pipe()
    os.close(reader)
    line = [BINARY, "snapshot", "restore", b.name, "one", "--yes"]
    subprocess.run(line, env=cairn.env, stdout=writer, check=True, timeout=120)
    os.close(writer)
    assert b.contents() == before


@pytest.mark.full
def test_a_diff_and_a_restore_go_on_after_a_page_of_keys(cairn, b, tmp_path):
    b["kept"] = b"1"
    cairn("snapshot", "create", b, "one")
    added = {f"{number:04}": b"" for number in range(1_100)}
    write_tree(tmp_path, added)
    cairn("cp", "-r", "--quiet", "--parallel", "32", f"{tmp_path}/", f"s3://{b}/")
    assert [line["key"] for line in cairn.lines("snapshot", "diff", b, "one")] == list(added)
    *changes, summary = cairn.lines("snapshot", "restore", b, "one")
    assert [line["key"] for line in changes] == list(added) and b.keys() == ["kept"]
    assert cairn.snapshots(b).keys() == {"one", summary["undo"]}
    assert b.at(summary["undo"]).keys() == [*added, "kept"]


def test_snapshots_are_listed_and_deleted_and_a_terminal_is_asked_first(cairn, b):
    assert "has no snapshots" in cairn("snapshot", "list", b)
    b["key"] = b"1"
    generated = cairn.json("snapshot", "create", b)["name"]
    assert re.fullmatch(r"manual-\d{8}-\d{6}", generated)
    b["key"] = b"2"
    cairn("snapshot", "create", b, "alias", "--at", generated)
    cairn("snapshot", "create", b, "last")
    rows = [row.split() for row in cairn("snapshot", "list", b).splitlines()[1:]]
    assert {row[0]: row[2:] for row in rows} == {
        name: ["manual", "-", f"{b}_at_{name}"] for name in [generated, "alias", "last"]
    }
    assert "canceled" in cairn.fails("snapshot", "delete", b, generated, typed="no")
    assert "1 object to restore" in cairn.fails("snapshot", "restore", b, "alias", typed="")
    assert len(cairn.snapshots(b)) == 3 and b["key"] == b"2"
    cairn("snapshot", "delete", b, generated, typed="yes")
    cairn("snapshot", "restore", b, "alias", "--no-undo", typed="yes")
    assert b["key"] == b"1"
    cairn("snapshot", "delete", b, "alias", "last", "--yes", typed="no")
    assert cairn.snapshots(b) == {}


def test_mistakes_are_named(cairn, b):
    cairn("snapshot", "create", b, "one")
    for words, status, message in [
        (["snapshot", "create", b, "one"], 1, "SnapshotAlreadyExists"),
        (["snapshot", "create", b, "Upper"], 2, "lowercase"),
        (["snapshot", "create", b, "now"], 2, "current state"),
        (["snapshot", "create", b, "x" * 64], 1, "InvalidArgument"),
        (["snapshot", "create", f"{b}/dir", "two"], 2, "whole bucket"),
        (["snapshot", "create", b.at("one"), "two"], 2, "read-only view"),
        (["snapshot", "create", "no-such-bucket", "one"], 1, "NoSuchBucket"),
        (["snapshot", "delete", b, "two"], 1, "NoSuchSnapshot"),
        (["snapshot", "diff", b, "two"], 1, "NoSuchSnapshot"),
        (["snapshot", "restore", b, "two"], 1, "NoSuchSnapshot"),
        (["snapshot", "schedule", b, "fast", "--every", "1ms", "--keep", "1"], 1, "InvalidArgument"),
        (["snapshot", "unschedule", b, "none"], 1, "NoSuchSchedule"),
        (["history", "purge", b], 2, "BUCKET/KEY"),
    ]:
        assert message in cairn.fails(*words, status=status), words
    assert list(cairn.snapshots(b)) == ["one"]


def test_a_bucket_with_snapshots_cannot_be_deleted(s3, cairn, b):
    b["key"] = b"1"
    cairn("snapshot", "create", b, "one")
    del b["key"]
    with error("BucketNotEmpty", 409) as caught:
        s3.delete_bucket(Bucket=b.name)
    assert "snapshot" in str(caught.value)
    b["still-writable"] = b"1"
    del b["still-writable"]
    assert b.at("one")["key"] == b"1"
    cairn("snapshot", "delete", b, "one")
    s3.delete_bucket(Bucket=b.name)
    s3.create_bucket(Bucket=b.name)
    assert cairn.snapshots(b) == {} and cairn.usage(b) == (0, 0)


def test_a_schedule_keeps_its_newest_snapshots_and_no_others_are_touched(site, cairn, b):
    b["key"] = b"1"
    cairn("snapshot", "create", b, "tick-by-hand")
    assert "every 1s" in cairn("snapshot", "schedule", b, "tick", "--every", "1s", "--keep", "2")
    assert "tick: every 1s, keeps 2" in cairn("history", "show", b)
    seen = set()

    def scheduled():
        names = sorted(name for name, snapshot in cairn.snapshots(b).items() if snapshot["schedule"] == "tick")
        seen.update(names)
        return names

    site.collect_until(lambda: scheduled() and len(seen) > 2)
    assert cairn.json("snapshot", "unschedule", b, "tick")["schedules"] == []
    kept = scheduled()
    assert kept == sorted(seen)[-2:] and re.fullmatch(r"tick-\d{8}-\d{6}", kept[0])
    cairn.next_second(b)
    site.root("gc", "run")
    assert set(cairn.snapshots(b)) == {"tick-by-hand", *kept}
    assert b.at(kept[0]).contents() == {"key": b"1"}


def test_a_purged_key_is_in_no_snapshot(cairn, b):
    for name in ["one", "two"]:
        b.fill({"secret": name.encode(), "secret2": name.encode()})
        cairn("snapshot", "create", b, name)
    b.fill({"secret": b"live", "secret2": b"live"})
    assert cairn.usage(b) == (4, 12)
    assert "canceled" in cairn.fails("history", "purge", f"s3://{b}/secret", typed="no")
    assert cairn.json("history", "purge", f"s3://{b}/secret", "--yes")["removed"] == 2
    assert [b.at(name).contents() for name in ["one", "two"]] == [{"secret2": b"one"}, {"secret2": b"two"}]
    assert b["secret"] == b"live" and cairn.usage(b) == (2, 6)
    assert "0 past states" in cairn("history", "purge", f"s3://{b}/secret")


def test_history_counts_towards_a_quota_until_its_snapshot_is_deleted(site, cairn, b):
    site.root("quota", b, "--bytes", "50KB")
    b["key"] = os.urandom(30_000)
    cairn("snapshot", "create", b, "one")
    assert cairn.usage(b) == (0, 0)
    with error("QuotaExceeded", 403):
        b["key"] = os.urandom(30_000)
    del b["key"]
    assert "1 past version, 29.3 KiB" in cairn("history", "show", b)
    quota = site.root.json("quota", b)
    assert (quota["used_bytes"], quota["history_bytes"], quota["history_objects"]) == (30_000, 30_000, 1)
    with error("QuotaExceeded", 403):
        b["other"] = os.urandom(30_000)
    cairn("snapshot", "restore", b, "one", "--no-undo")
    assert site.root.json("quota", b)["used_bytes"] == len(b["key"])
    del b["key"]
    cairn("snapshot", "delete", b, "one")
    site.collect_until(lambda: cairn.usage(b) == (0, 0))
    assert site.root.json("quota", b)["used_bytes"] == 0
    b["other"] = os.urandom(30_000)
