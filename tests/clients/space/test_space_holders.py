"""`StorageFull`, the status and the console name the kinds of data that hold the space."""

# ruff: noqa: F811

import os
import re
import shutil

import pytest
from botocore.exceptions import ClientError

from conftest import Keys, Service
from harness.account import Console
from harness.history import Bucket, Cairn
from harness.metadata_nodes import ROOT, mount, new_node, reports  # noqa: F401
from harness.tools import eventually

KIB, MIB = 1 << 10, 1 << 20


def test_the_status_and_the_console_show_the_sizes_that_a_client_has_stored(new_node):
    node = new_node(1)
    node.start("--metadata-groups", "2")
    cairn, s3 = Cairn(node.process.url, ROOT), node.s3
    plain, past, removed = (Bucket.create(s3) for _ in range(3))
    versioned = Bucket.create(s3, versioned=True)

    plain["key"] = os.urandom(101 * KIB)
    plain.upload("key", [os.urandom(103 * KIB)])
    plain["key"] = os.urandom(107 * KIB)
    plain["source"] = os.urandom(149 * KIB)
    # Like the move of a large object, this leaves no garbage, because the copy shares its source's chunks.
    moved = {"Bucket": plain.name, "Key": "moved"}
    moved["UploadId"] = s3.create_multipart_upload(**moved)["UploadId"]
    part = s3.upload_part_copy(**moved, PartNumber=1, CopySource=f"{plain.name}/source")["CopyPartResult"]
    s3.complete_multipart_upload(**moved, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    del plain["source"]
    upload = s3.create_multipart_upload(Bucket=plain.name, Key="open")["UploadId"]
    for number in (1, 2):
        s3.upload_part(Bucket=plain.name, Key="open", UploadId=upload, PartNumber=number, Body=os.urandom(109 * KIB))
    for key, size in (("kept", 113), ("kept", 127), ("hidden", 131)):
        versioned[key] = os.urandom(size * KIB)
    del versioned["hidden"]
    past["key"] = os.urandom(137 * KIB)
    cairn("snapshot", "create", past, "before")
    del past["key"]
    removed["key"] = os.urandom(139 * KIB)
    cairn("history", "window", removed, "7d")
    cairn.next_second(removed)
    cairn("rb", "--force", f"s3://{removed}")

    found = {holder["kind"]: (holder["bytes"], holder["bound"]) for holder in cairn.json("status")["space_holders"]}
    text, page = cairn("status"), Console(node.process, ROOT).get("overview").text
    for kind, in_text, in_console, size, remedy in [
        ("objects", "objects", "Objects", 107 + 127 + 149, "Delete objects"),
        ("old-versions", "old versions", "Earlier versions", 113 + 131, "lifecycle rule"),
        ("history", "history", "History", 137, "cairn snapshot delete"),
        ("deleted-buckets", "deleted buckets", "Deleted buckets", 139, "cairn bucket purge"),
        ("uploads", "unfinished uploads", "Unfinished uploads", 2 * 109, "cairn rm --incomplete"),
        ("garbage", "garbage", "Deleted data, not yet freed", 101 + 103, "cairn gc run --now"),
    ]:
        assert found[kind] == (size * KIB, "exact"), kind
        assert re.search(rf"^{in_text} +{size}\.0 KiB .*{remedy}", text, re.MULTILINE), text
        # The console gives no advice while there is enough space.
        assert re.search(rf"<td>{in_console}</td><td[^>]*>{size}(\.0)?\sKiB", page)


def fill(bucket):
    """Overwrites a key until that is refused, and returns the error's message."""
    with pytest.raises(ClientError, match="StorageFull") as refusal:
        for _ in range(100):
            bucket["key"] = os.urandom(4 * MIB)
    return refusal.value.response["Error"]["Message"]


def start_small(node, volume):
    """Returns a versioned bucket of an ordinary user."""
    node.start(volume / "disk")
    user = Cairn(node.process.url, ROOT).json("user", "add", "tenant")
    service = Service(node.process.url, node.port, Keys(user["access_key"], user["secret_key"]), None)
    return Bucket.create(service.client(), versioned=True)


def test_storage_full_names_old_versions_but_no_size_or_bucket(mount, new_node):
    node = new_node(0)
    bucket = start_small(node, mount("128M"))
    message = fill(bucket)
    assert "held by old versions" in message and "lifecycle rule" in message
    assert not re.search(rf"\d|{bucket}|Delete objects|other files", message), message
    status = node.wait_for(reports("held by old versions"))
    [old] = (holder["bytes"] for holder in status["space_holders"] if holder["kind"] == "old-versions")
    assert old == sum(version["Size"] for version in bucket.versions() if not version["IsLatest"])
    assert re.search(
        "<td>Earlier versions<div[^>]*>[^<]*lifecycle rule", Console(node.process, ROOT).get("overview").text
    )


@pytest.mark.full
def test_storage_full_names_other_programs_files(mount, new_node):
    node, volume = new_node(0), mount("128M")
    bucket = start_small(node, volume)
    size = (volume / "filler").write_bytes(bytes(shutil.disk_usage(volume).free - 12 * MIB))

    def has_measured_the_whole_filler(status):
        [other] = (holder["bytes"] for holder in status["space_holders"] if holder["kind"] == "other-files")
        return size <= other == pytest.approx(shutil.disk_usage(volume).used, abs=8 * MIB)

    node.wait_for(has_measured_the_whole_filler)
    node.wait_for(reports("mostly held by other files."))
    eventually(lambda: "mostly held by other files. Remove other programs' files" in fill(bucket))
