"""Data that was written at each cluster level opens whole, before and after `cairn upgrade finish`."""

import json
import pathlib
import shutil
import tarfile

import pytest
from botocore.exceptions import ClientError
from conftest import Keys
from data_fixture import CODED_LEN, FIRST_PART, LEVELS, RETAIN_UNTIL, SSE_C, Store, body

FIXTURES = pathlib.Path(__file__).parent.parent / "fixtures"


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


def check_history(s3):
    then = {"deleted": body("deleted"), "inline": body("inline then", 100)}
    now = {"added": body("added", 100), "inline": body("inline now", 100)}
    for bucket, expected in [("past", now), ("past_at_then", then), ("forked", then)]:
        keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]]
        assert {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys} == expected, bucket


def check_level_4(store):
    check_history(store.s3())
    history = json.loads(store.cairn("history", "show", "past", "--json"))
    assert history["window_ms"] == 3650 * 86_400_000
    assert [(schedule["name"], schedule["keep"]) for schedule in history["schedules"]] == [("yearly", 2)]
    assert store.s3().head_object(Bucket="replicated", Key="queued")["ReplicationStatus"] in ("PENDING", "FAILED")
    backlogs = json.loads(store.cairn("status", "--json"))["replication"]
    assert [(backlog["bucket"], backlog["entries"]) for backlog in backlogs] == [("replicated", 2)]


def check(store, ids, level):
    if level >= 4:
        check_level_4(store)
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


def test_the_backup_of_level_4_restores(tmp_path):
    with tarfile.open(FIXTURES / "level-4.tar.gz") as tar:
        tar.extractall(tmp_path, [member for member in tar if not member.name.startswith("disk")])
    store = Store(tmp_path, 4, restored_from=tmp_path / "backup")
    try:
        ids = json.loads((tmp_path / "ids.json").read_text())
        check(store, ids, 3)
        check_history(store.s3())
    finally:
        store.process.kill()
