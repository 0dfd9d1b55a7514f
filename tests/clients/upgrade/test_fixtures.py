"""Data that was written at each cluster level opens whole, before and after `cairn upgrade finish`."""

import json
import os
import pathlib
import shutil
import tarfile

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Keys
from harness.data_fixture import CODED_LEN, FIRST_PART, LEVELS, RETAIN_UNTIL, SHARED, SSE_C, Store, body, text
from harness.tools import eventually, run

FIXTURES = pathlib.Path(__file__).parents[2] / "fixtures"


def refusal(call, **arguments):
    with pytest.raises(ClientError) as raised:
        call(**arguments)
    return raised.value.response["Error"]["Code"]


def check_objects(s3):
    small = s3.get_object(Bucket="plain", Key="small/ü +")
    assert (small["Body"].read(), small["ContentType"], small["Metadata"]) == (
        body("small", 1000),
        "text/plain",
        {"a": "b"},
    )
    for key, encryption in [("tagged", None), ("sse-s3", "AES256"), ("sse-kms", "aws:kms")]:
        found = s3.get_object(Bucket="plain", Key=key)
        assert (found["Body"].read(), found.get("ServerSideEncryption")) == (body(key), encryption)
    assert s3.get_object(Bucket="plain", Key="sse-c", **SSE_C)["Body"].read() == body("sse-c")
    tags = s3.get_object_tagging(Bucket="plain", Key="tagged")["TagSet"]
    assert {tag["Key"]: tag["Value"] for tag in tags} == {"class": "internal", "team": "a b"}
    assert s3.get_bucket_tagging(Bucket="plain")["TagSet"] == [{"Key": "cost", "Value": "42"}]


def check_versions_and_locks(s3, ids):
    history = s3.list_object_versions(Bucket="locked", Prefix="history")
    assert [version["VersionId"] for version in history["Versions"]] == ids["versions"][::-1]
    assert [(marker["VersionId"], marker["IsLatest"]) for marker in history["DeleteMarkers"]] == [(ids["marker"], True)]
    for number, version in enumerate(ids["versions"], 1):
        assert s3.get_object(Bucket="locked", Key="history", VersionId=version)["Body"].read() == body(
            f"v{number}", 20_000
        )
    retained, held = (s3.head_object(Bucket="locked", Key=key) for key in ("retained", "held"))
    assert (retained["ObjectLockMode"], retained["ObjectLockRetainUntilDate"]) == ("COMPLIANCE", RETAIN_UNTIL)
    assert held["ObjectLockLegalHoldStatus"] == "ON"
    for key, found in [("retained", retained), ("held", held)]:
        assert refusal(s3.delete_object, Bucket="locked", Key=key, VersionId=found["VersionId"]) == "AccessDenied"


def check_users(store, ids):
    clients = {name: store.s3(Keys(user["access_key"], user["secret_key"])) for name, user in ids["users"].items()}
    assert clients["reader"].get_object(Bucket="plain", Key="tagged")["Body"].read() == body("tagged")
    assert refusal(clients["reader"].put_object, Bucket="plain", Key="new", Body=b"") == "AccessDenied"
    assert clients["owner"].get_object(Bucket="owned", Key="own")["Body"].read() == body("own", 100)
    assert refusal(clients["disabled"].list_buckets) == "InvalidAccessKeyId"


def contents(s3, bucket):
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def check_history(store):
    s3 = store.s3()
    assert contents(s3, "past") == {"added": body("added", 100), "inline": body("inline now", 100)}
    for bucket in ("past_at_then", "forked"):
        assert contents(s3, bucket) == {"deleted": body("deleted"), "inline": body("inline then", 100)}, bucket
        note = s3.get_object_annotation(Bucket=bucket, Key="inline", AnnotationName="note")
        assert note["AnnotationPayload"].read() == b"then"
    assert refusal(s3.list_objects_v2, Bucket="unfinished") == "InvalidBucketState"
    history = json.loads(store.cairn("history", "show", "past", "--json"))
    assert history["window_ms"] == 3650 * 86_400_000
    assert [(schedule["name"], schedule["keep"]) for schedule in history["schedules"]] == [("yearly", 2)]


def check_replicas(s3):
    for bucket, status in [("sent", "COMPLETED"), ("received", "REPLICA")]:
        found = s3.get_object(Bucket=bucket, Key="object")
        assert (found["Body"].read(), found["ReplicationStatus"]) == (body("sent", 100), status)
        assert [marker["Key"] for marker in s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]] == ["marker"]


def check_storage_rules(store):
    s3 = store.s3()
    assert contents(s3, "packed") == {"dump.sql": text("dump"), "mixed": body("mixed", 131_072) + text("mixed")}
    shown = json.loads(store.cairn("bucket", "show", "packed", "--json"))
    assert shown["default"]["average_chunk"] == 65_536
    assert [(rule["suffix"], rule["dedup"], rule["compression"]) for rule in shown["rules"]] == [
        ("", None, "zstd"),
        (".sql", "content", None),
    ]
    chunks = json.loads(store.cairn("explain", "s3://packed/dump.sql", "--json"))["chunks"]
    assert len(chunks) > 3 and all(chunk["compressed"] for chunk in chunks)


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


def check_conditional_upload(s3):
    [upload] = s3.list_multipart_uploads(Bucket="conditional")["Uploads"]
    at = {"Bucket": "conditional", "Key": "taken", "UploadId": upload["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.list_parts(**at)["Parts"][0]["ETag"]}]
    assert refusal(s3.complete_multipart_upload, **at, MultipartUpload={"Parts": parts}) == "PreconditionFailed"
    assert contents(s3, "conditional") == {"taken": b"first"}


def check(store, ids, level):
    if level >= 7:
        check_conditional_upload(store.s3())
    if level >= 6:
        assert contents(store.s3(), "copies") == {"part": FIRST_PART, "whole": FIRST_PART + body("last part", 20_000)}
    if level >= 4:
        check_history(store)
        check_replicas(store.s3())
        check_storage_rules(store)
    check_objects(store.s3())
    check_versions_and_locks(store.s3(), ids)
    check_users(store, ids)
    store.cairn("fsck", "--verify")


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
    assert list(range(1, newest + 1)) == LEVELS, "each level needs a fixture"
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
        assert ("chunks are awaited" in report) == (level >= 7)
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
