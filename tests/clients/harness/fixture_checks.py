"""Checks that a server has all that `harness.data_fixture` wrote at a cluster level."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError

from conftest import Keys
from harness.data_fixture import FIRST_PART, RETAIN_UNTIL, SSE_C, Store, body, text

FIXTURES = Path(__file__).parents[2] / "fixtures"


def refusal(call: Callable[..., object], **arguments: object) -> str:
    with pytest.raises(ClientError) as raised:
        call(**arguments)
    return raised.value.response["Error"]["Code"]


def check_objects(s3: BaseClient) -> None:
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


def check_versions_and_locks(s3: BaseClient, ids: dict[str, Any]) -> None:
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


def check_users(store: Store, ids: dict[str, Any]) -> None:
    clients = {name: store.s3(Keys(user["access_key"], user["secret_key"])) for name, user in ids["users"].items()}
    assert clients["reader"].get_object(Bucket="plain", Key="tagged")["Body"].read() == body("tagged")
    assert refusal(clients["reader"].put_object, Bucket="plain", Key="new", Body=b"") == "AccessDenied"
    assert clients["owner"].get_object(Bucket="owned", Key="own")["Body"].read() == body("own", 100)
    assert refusal(clients["disabled"].list_buckets) == "InvalidAccessKeyId"


def contents(s3: BaseClient, bucket: str) -> dict[str, bytes]:
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def check_history(store: Store) -> None:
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


def check_replicas(s3: BaseClient) -> None:
    for bucket, status in [("sent", "COMPLETED"), ("received", "REPLICA")]:
        found = s3.get_object(Bucket=bucket, Key="object")
        assert (found["Body"].read(), found["ReplicationStatus"]) == (body("sent", 100), status)
        assert [marker["Key"] for marker in s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]] == ["marker"]


def check_storage_rules(store: Store) -> None:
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


def check_conditional_upload(s3: BaseClient) -> None:
    [upload] = s3.list_multipart_uploads(Bucket="conditional")["Uploads"]
    at = {"Bucket": "conditional", "Key": "taken", "UploadId": upload["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": s3.list_parts(**at)["Parts"][0]["ETag"]}]
    assert refusal(s3.complete_multipart_upload, **at, MultipartUpload={"Parts": parts}) == "PreconditionFailed"
    assert contents(s3, "conditional") == {"taken": b"first"}


def check(store: Store, ids: dict[str, Any], level: int) -> None:
    if level >= 7:
        check_conditional_upload(store.s3())
        assert "inline-limit       100.0 GiB" in store.cairn("config", "show")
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
