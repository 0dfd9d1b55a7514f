"""Data that was written at each cluster level opens whole, before and after `cairn upgrade finish`."""

import json
import os
import shutil
import tarfile

import pytest

from conftest import BINARY
from harness.data_fixture import CODED_LEN, FIRST_PART, LEVELS, SHARED, Store, body
from harness.fixture_checks import FIXTURES, check, contents, refusal
from harness.tools import eventually, run

# Its formats may still change, so it gets its fixture with the release.
UNRELEASED_LEVEL = 8


def check_undelete(store):
    s3 = store.s3()
    assert refusal(s3.list_objects_v2, Bucket="removed") == "NoSuchBucket"
    store.cairn("bucket", "undelete", "removed")
    assert contents(s3, "removed") == {"inline": body("removed", 100), "sealed": body("removed", 20_000)}
    assert s3.get_bucket_tagging(Bucket="removed")["TagSet"] == [{"Key": "cost", "Value": "7"}]


def check_shared_bodies(store):
    def used():
        return json.loads(store.cairn("quota", "limited", "--json"))["used_bytes"]

    s3, shared = store.s3(), sum(SHARED.values())
    assert contents(s3, "limited_at_then") == {key: body(key, length) for key, length in SHARED.items()}
    assert used() == shared + len(b"end")
    assert refusal(s3.put_object, Bucket="limited", Key="more", Body=bytes(10_000)) == "QuotaExceeded"
    # Only a change reads the stored reference counts.
    s3.delete_objects(Bucket="limited", Delete={"Objects": [{"Key": key} for key in SHARED]})
    assert used() == shared


def stored_format(store):
    return json.loads((store.directory / "disk/cairn.json").read_text())["format"]


@pytest.fixture(params=LEVELS)
def unpacked(request, tmp_path):
    with tarfile.open(FIXTURES / f"level-{request.param}.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = Store(tmp_path, request.param)
    yield request.param, store, json.loads((tmp_path / "ids.json").read_text())
    store.process.kill()


def test_a_fixture_opens_at_its_level_and_after_the_upgrade(unpacked):
    level, store, ids = unpacked
    status = json.loads(store.cairn("upgrade", "status", "--json"))
    newest = status["newest_level"]
    assert list(range(1, newest + 1)) == [*LEVELS, UNRELEASED_LEVEL], "each released level needs a fixture"
    assert (status["level"], status["blockers"]) == (level, [])
    check(store, ids, level)
    assert stored_format(store) == (2 if level == 1 else 3)
    for command in (["status"], ["upgrade", "status"]):
        assert ("run `cairn upgrade finish`" in store.cairn(*command)) == (level < newest)

    assert "The upgrade is finished" in store.cairn("upgrade", "finish")
    store.process.kill()
    store.start()
    assert json.loads(store.cairn("upgrade", "finish", "--json"))["level"] == newest
    assert stored_format(store) == 3
    check(store, ids, level)
    if level >= 4:
        queues = {queue["bucket"]: queue for queue in json.loads(store.cairn("status", "--json"))["replication"]}
        assert queues["stuck"]["skipped"] == (level >= 5)
        # Replicas of level 4 have no lineage, and must still be recognized.
        store.cairn("replication", "verify", "sent")
    if level >= 5:
        check_undelete(store)
        check_shared_bodies(store)
    pinned_disks = json.loads(store.cairn("status", "--json"))["groups"][1]["pinned_disks"]
    assert len(pinned_disks) == (3 if level >= 7 else 0)

    s3, upload = store.s3(), {"Bucket": "plain", "Key": "open", "UploadId": ids["upload"]}
    s3.upload_part(**upload, PartNumber=2, Body=b"end")
    parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in s3.list_parts(**upload)["Parts"]]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket="plain", Key="open")["Body"].read() == FIRST_PART + b"end"


@pytest.mark.parametrize("lost", ["disk", "disk-2", "disk-3"])
def test_the_shards_of_level_3_decode_without_any_one_disk(tmp_path, lost):
    with tarfile.open(FIXTURES / "level-3.tar.gz") as tar:
        tar.extractall(tmp_path)
    shutil.rmtree(tmp_path / lost / "chunks")
    store = Store(tmp_path, 3)
    try:
        for key in ("coded", "coded-sse"):
            assert store.s3().get_object(Bucket="plain", Key=key)["Body"].read() == body(key, CODED_LEN)
            assert "2+1" in store.cairn("explain", f"s3://plain/{key}")
    finally:
        store.process.kill()


@pytest.mark.parametrize("unpacked", [1, 3], indirect=True)
@pytest.mark.sample(2)
def test_older_data_gets_snapshots_and_backups_only_after_the_upgrade(unpacked, tmp_path_factory):
    level, store, ids = unpacked
    backup = store.directory / "backup"
    commands = [("snapshot", "create", "plain", "old"), ("backup", backup), ("config", "set", "history-window", "1d")]
    commands += [("bucket", "set", "plain", "--compression", "zstd"), ("config", "set", "dedup", "content")]
    for command in commands:
        assert "cairn upgrade finish" in store.cairn(*command, ok=False)
    store.cairn("upgrade", "finish")
    for command in commands:
        store.cairn(*command)

    store.cairn("rm", "-r", "--force", "s3://plain")
    assert store.s3().list_objects_v2(Bucket="plain")["KeyCount"] == 0
    store.cairn("snapshot", "restore", "plain", "old")
    check(store, ids, level)

    restored = Store(tmp_path_factory.mktemp("restored"), level, restored_from=backup)
    try:
        check(restored, ids, level)
    finally:
        restored.process.kill()


@pytest.mark.parametrize("unpacked", [4], indirect=True)
def test_the_unfinished_work_of_level_4_continues(unpacked):
    _, store, _ = unpacked
    s3 = store.s3()
    assert store.backlogs() == {"sent": 0, "stuck": 2}
    assert s3.head_object(Bucket="stuck", Key="object")["ReplicationStatus"] in ("PENDING", "FAILED")
    s3.create_bucket(Bucket="absent", ObjectLockEnabledForBucket=True)
    eventually(lambda: store.backlogs()["stuck"] == 0, seconds=120)
    assert contents(s3, "absent") == {"object": body("stuck", 100)}

    # The fork cannot be resumed, because its source expires after a week.
    store.cairn("fork", "--abort", "unfinished")
    assert refusal(s3.list_objects_v2, Bucket="unfinished") == "NoSuchBucket"


@pytest.mark.parametrize("level", [6, *(pytest.param(level, marks=pytest.mark.full) for level in LEVELS if level > 6)])
def test_the_unfinished_restore_in_a_fixture_continues(tmp_path, level):
    with tarfile.open(FIXTURES / f"level-{level}.tar.gz") as tar:
        tar.extractall(tmp_path, [member for member in tar if not member.name.startswith("disk")])
    store = Store(tmp_path / "restoring", level)
    try:
        checked = run(BINARY, "fsck", "--endpoint", store.process.url, env=os.environ | store.environment, ok=False)
        report = checked.stdout + checked.stderr
        assert "cairn restore REPOSITORY --chunks" in report
        assert ("yet to be restored from a backup" in report) == (level >= 7)
        store.cairn("restore", tmp_path / "backup", "--chunks")
        check(store, json.loads((tmp_path / "ids.json").read_text()), level)
    finally:
        store.process.kill()


@pytest.mark.parametrize("level", [4, *(pytest.param(level, marks=pytest.mark.full) for level in LEVELS[4:])])
def test_the_backup_in_a_fixture_restores(tmp_path, level):
    with tarfile.open(FIXTURES / f"level-{level}.tar.gz") as tar:
        tar.extractall(tmp_path, [member for member in tar if not member.name.startswith("disk")])
    store = Store(tmp_path, level, restored_from=tmp_path / "backup")
    try:
        check(store, json.loads((tmp_path / "ids.json").read_text()), level)
        if level >= 5:
            check_undelete(store)
            check_shared_bodies(store)
        # The gateway must commit with the round that the restored group has.
        store.s3().put_object(Bucket="plain", Key="new", Body=body("new"))
    finally:
        store.process.kill()
