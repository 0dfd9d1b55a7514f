"""`cairn restore` forms a new cluster from a backup, and heals damaged objects in a running one."""

# ruff: noqa: F811

import dataclasses
import json
import os
import re
import secrets
import shutil
import signal
import time

import pytest
import requests

from harness.restore_site import (
    MIB,
    RULE,
    Repository,
    Site,
    content,
    fill,
    flip,
    inventory,
    set_versioning,
    sites,  # noqa: F401
    status_of,
)
from harness.sites import replicate, rule
from harness.tools import eventually

BUCKETS = ["plain", "versioned", "locked"]
MARKER = ".cairn-restoring"


@dataclasses.dataclass
class Lost:
    """What is known of a cluster whose disks are gone."""

    repository: Repository
    root: object
    alice: object
    reader: object
    buckets: dict
    upload: dict
    # A version id that the cluster issued after its backup.
    later_version: str


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("lost"), 2).start()
    try:
        alice, reader = site.add_user("alice"), site.add_user("reader")
        site.cairn("user", "attach", "reader", "--policy", "readonly")
        s3 = site.client(alice)
        fill(s3)
        s3.put_object(Bucket="plain", Key="changed", Body=content(MIB, "before"))
        site.cairn("snapshot", "create", "plain", "before")
        s3.put_object(Bucket="plain", Key="changed", Body=b"after")
        upload = {"Bucket": "versioned", "Key": "open"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        s3.upload_part(**upload, PartNumber=1, Body=content(1000))
        buckets = {bucket: inventory(s3, bucket) for bucket in BUCKETS}
        repository = site.back_up()
        later = s3.put_object(Bucket="locked", Key="held", Body=b"not in the backup")["VersionId"]
    finally:
        site.kill()
    for disk in site.disks:
        shutil.rmtree(disk)
    return Lost(repository, site.root, alice, reader, buckets, upload, later)


def assert_restored(site, lost):
    s3 = site.client(lost.alice)
    assert {bucket: inventory(s3, bucket) for bucket in BUCKETS} == lost.buckets
    found = site.cairn("fsck", "--verify", "--json")
    assert found["clean"] and found["chunks"] > 10


def assert_no_server_starts(site):
    for role in ("server", "storage"):
        listen = ["--listen", "127.0.0.1:0"] if role == "server" else []
        refusal = site.offline(role, *site.disks, *listen, "--rpc", site.rpc, ok=False)
        assert "a restore into this directory has not finished" in refusal


def test_a_default_installation_returns_from_its_backup_and_the_key_file_alone(lost, sites):
    site = sites(3)
    printed = site.offline("restore", *lost.repository.words, *site.disks)
    assert "3 users, 3 buckets" in printed and lost.root.secret_key not in printed
    assert "Lifecycle rules were disabled" in printed
    assert "out-after" in printed and "cairn config show" in printed
    site.start()
    assert site.root == lost.root
    assert_restored(site, lost)
    s3 = site.client(lost.alice)

    assert s3.get_object(Bucket="plain_at_before", Key="changed")["Body"].read() == content(MIB, "before")
    reader = site.client(lost.reader)
    assert reader.get_object(Bucket="plain", Key="sse/100")["Body"].read() == content(100)
    assert status_of(reader.put_object, Bucket="plain", Key="new") == 403
    assert requests.get(f"{site.process.url}/plain/public/ä ö", timeout=30).content == b"anyone"
    assert s3.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"] == [RULE | {"Status": "Disabled"}]
    for old in lost.buckets["locked"]["versions"]:
        if old["Key"] != "parts" and not old["IsMarker"]:
            assert status_of(s3.delete_object, Bucket="locked", Key=old["Key"], VersionId=old["VersionId"]) == 403

    [part] = s3.list_parts(**lost.upload)["Parts"]
    s3.complete_multipart_upload(**lost.upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    assert s3.get_object(Bucket="versioned", Key="open")["Body"].read() == content(1000)

    # Version ids keep growing, and a snapshot tells new versions from the ones that it holds.
    new = s3.put_object(Bucket="locked", Key="held", Body=b"new")["VersionId"]
    listed = [version["VersionId"] for version in s3.list_object_versions(Bucket="locked", Prefix="held")["Versions"]]
    assert listed[0] == new > lost.later_version > listed[1]
    s3.delete_object(Bucket="plain", Key="clear/100")
    assert s3.get_object(Bucket="plain_at_before", Key="clear/100")["Body"].read() == content(100)
    s3.create_bucket(Bucket="new")
    assert "Contents" not in s3.list_objects_v2(Bucket="new")
    assert site.cairn("key", "rotate", "--json")["sealed"] == 0, "all secrets are under the new cluster's key"


@pytest.mark.full
def test_another_node_joins_the_restored_one(lost, sites):
    secret = {"CAIRN_CLUSTER_SECRET": secrets.token_hex(32)}
    first = sites(1, **secret)
    first.offline("restore", *lost.repository.words, *first.disks, "--keep-lifecycle", "--reserve", "32MiB")
    first.start()
    root = {"CAIRN_ROOT_ACCESS_KEY": lost.root.access_key, "CAIRN_ROOT_SECRET_KEY": lost.root.secret_key}
    second = sites(2, **secret, **root).start("--join", first.rpc)

    def has_three_copies():
        found = second.cairn("fsck", "--json", ok=None)
        return isinstance(found, dict) and found["copies"] == 3 * found["chunks"]

    eventually(has_three_copies)
    assert len(second.cairn("status", "--json")["nodes"]) == 2
    assert_restored(second, lost)
    assert second.s3.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"] == [RULE]
    assert second.s3.put_object(Bucket="locked", Key="held", Body=b"new")["VersionId"] > lost.later_version


@pytest.mark.full
def test_the_new_cluster_can_use_erasure_coding(lost, sites):
    site = sites(4)
    words = ["restore", *lost.repository.words, *site.disks]
    assert "add --metadata-only" in site.offline(*words, "--redundancy", "4+2", ok=False)
    site.offline(*words, "--redundancy", "2+2", "--failures", "1")
    site.start()
    chunks = site.cairn("explain", f"s3://plain/sse/{2 * MIB + 1}", "--json")["chunks"]
    assert [chunk["form"] for chunk in chunks] == ["2+2", "2+2", "copies"]
    assert_restored(site, lost)


def test_a_killed_restore_serves_nothing_and_can_be_repeated(lost, sites):
    site = sites(2)
    words = ["restore", *lost.repository.words, *site.disks]
    first, last = site.disks

    def is_at(stage):
        try:
            return stage in (last / MARKER).read_text() and (last / "meta").exists()
        except FileNotFoundError:
            return False

    def kill_at(stage):
        """Returns false, and empties the directories, if the restore was past that stage before it was killed."""
        restore = site.spawn(os.environ | site.variables, *words)
        while restore.poll() is None and not is_at(stage):
            time.sleep(0.001)
        restore.kill()
        assert restore.wait() in (0, -signal.SIGKILL)
        if is_at(stage):
            return True
        shutil.rmtree(first)
        shutil.rmtree(last)
        return False

    for stage in ("Started", "Loaded"):
        assert any(kill_at(stage) for _ in range(10))
        assert_no_server_starts(site)
    site.offline(*words)
    assert "holds a cluster's data" in site.offline(*words, ok=False)
    assert_restored(site.start(), lost)


def test_a_damaged_backup_is_refused_with_what_is_missing(lost, sites, tmp_path):
    site, repository = sites(1), Repository(tmp_path)
    shutil.copytree(lost.repository.path, repository.path)
    words = ["restore", *repository.words, *site.disks]
    *others, chunk = repository.files("chunks")
    frames = [path for path in repository.files("metadata") if "-frames-" in path.name][-1]

    def lost_without(path):
        aside = path.rename(tmp_path / "aside")
        refusal = site.offline(*words, ok=False)
        assert "missing" in refusal and path.name in refusal
        aside.rename(path)
        return set(re.findall(r"s3://[^:\s]+", refusal))

    # The refusal names one chunk of each object, so the two chunks must belong to different objects.
    objects = lost_without(chunk)
    other = next(path for path in others if not objects & lost_without(path))
    lost_without(frames)
    flip(frames)
    assert "damaged" in site.offline(*words, ok=False)
    flip(frames)
    assert not site.disks[0].exists()

    # Damage within a chunk shows only when it is read.
    flip(chunk)
    flip(other)
    refusal = site.offline(*words, ok=False)
    assert "damaged" in refusal and chunk.name in refusal and other.name in refusal
    assert_no_server_starts(site)
    flip(chunk)
    flip(other)
    site.variables["CAIRN_CLUSTER_SECRET"] = secrets.token_hex(32)
    assert "another master key or cluster secret" in site.offline(*words, "--allow-locked-keys", ok=False)
    site.variables["CAIRN_CLUSTER_SECRET"] = ""
    assert "Resuming" in site.offline(*words)
    assert_restored(site.start(), lost)


def test_directories_with_other_files_and_unclear_commands_are_refused(lost, sites):
    site = sites(2)
    site.disks[1].mkdir()
    (site.disks[1] / "notes").write_text("mine")
    words = ["restore", *lost.repository.words]
    assert "is not empty" in site.offline(*words, *site.disks, ok=False)
    assert "no backup" in site.offline(*words, site.disks[0], "--backup", "20200101T000000Z", ok=False)
    assert "required" in site.offline(*words, ok=False)
    assert "cannot be used with" in site.offline(*words, site.disks[0], "--damaged", ok=False)
    assert not site.disks[0].exists() and os.listdir(site.disks[1]) == ["notes"]


def test_a_cluster_with_its_own_master_key_needs_that_key_or_loses_its_secrets(sites, tmp_path):
    master_key = tmp_path / "master.key"
    master_key.touch(0o600)
    master_key.write_text("the master key of the old cluster\n")
    old = sites(1).start("--master-key-file", master_key, "--metadata-groups", "1")
    old.s3.create_bucket(Bucket="bucket")
    old.s3.put_object(Bucket="bucket", Key="sse", Body=b"sse", ServerSideEncryption="AES256")
    old.s3.put_object(Bucket="bucket", Key="clear", Body=b"clear")
    words = ["restore", *old.back_up().words]

    site = sites(1)
    refusal = site.offline(*words, *site.disks, ok=False)
    assert "--master-key-file" in refusal and old.root.access_key in refusal
    assert_no_server_starts(site)
    site.offline(*words, *site.disks, "--master-key-command", f"cat {master_key}")
    site.start("--master-key-file", master_key)
    assert site.client(old.root).get_object(Bucket="bucket", Key="sse")["Body"].read() == b"sse"

    site = sites(1, CAIRN_ROOT_ACCESS_KEY=old.root.access_key, CAIRN_ROOT_SECRET_KEY=old.root.secret_key)
    site.offline(*words, *site.disks, "--master-key-file", master_key)
    assert not (site.disks[0] / "root-credentials").exists(), "keys from the environment stay off the disks"

    site = sites(1)
    report = site.offline(*words, *site.disks, "--allow-locked-keys", "--json")
    assert (report["locked_keys"], report["is_root_new"]) == (2, True)
    assert site.start().s3.get_object(Bucket="bucket", Key="clear")["Body"].read() == b"clear"
    assert status_of(site.s3.get_object, Bucket="bucket", Key="sse") == 503
    refusal = site.cairn(*words, "--bucket", "bucket", "--as", "other", ok=False)
    assert "master key" in refusal and status_of(site.s3.head_bucket, Bucket="other") == 404


def test_lost_chunks_are_put_back_and_their_objects_heal_in_place(sites):
    site = sites(2).start("--metadata-groups", "2")
    site.s3.create_bucket(Bucket="bucket")
    set_versioning(site.s3, "bucket", "Enabled")
    bodies = {key: content(size, key) for key, size in [("one", 2 * MIB), ("two", 50_000), ("intact", 50_000)]}
    for key, body in bodies.items():
        site.s3.put_object(Bucket="bucket", Key=key, Body=body)
    before = inventory(site.s3, "bucket")
    words = ["restore", *site.back_up().words, "--damaged"]
    bodies["later"] = content(50_000, "later")
    later = site.s3.put_object(Bucket="bucket", Key="later", Body=bodies["later"])["VersionId"]
    site.process.stop()
    for key in ("one", "two", "later"):
        segments = [path for disk in site.disks for path in (disk / "chunks" / "segments").iterdir()]
        copies = [(path, at) for path in segments if (at := path.read_bytes().find(bodies[key][-64:-32])) >= 0]
        assert len(copies) == 2
        for path, at in copies:
            flip(path, at)
    site.start()

    printed = site.cairn(*words, "--verify", ok=False)
    assert "restored 2" in printed and printed.count("is in no backup") == 1
    damaged = json.loads(site.cairn("fsck", "--verify", "--json", ok=False).splitlines()[0])["damaged"]
    assert damaged == ["s3://bucket/later"]
    site.s3.delete_object(Bucket="bucket", Key="later", VersionId=later)
    assert inventory(site.s3, "bucket") == before
    assert site.cairn(*words, "--json")["restored"] == 0


def test_a_small_object_with_a_damaged_body_is_reported_and_not_counted_as_healed(sites):
    site = sites(1).start("--metadata-groups", "1")
    site.s3.create_bucket(Bucket="bucket")
    bodies = [content(16_000, number) for number in range(8)]
    for number, body in enumerate(bodies):
        site.s3.put_object(Bucket="bucket", Key=str(number), Body=body)
    words = ["restore", *site.back_up().words, "--damaged", "--verify"]
    # The check writes the database's buffers to its files.
    assert site.cairn(*words, "--json")["damaged_metadata"] == 0
    for path in (site.disks[0] / "meta" / "db").glob("*.blob"):
        if (at := path.read_bytes().find(bodies[4][:32])) >= 0:
            flip(path, at)
    refusal = site.cairn(*words, ok=False)
    assert "s3://bucket/4" in refusal and "--bucket and --as" in refusal


@pytest.mark.full
def test_a_restored_cluster_can_be_backed_up_and_restored_again(lost, sites):
    first, second = sites(1), sites(1)
    first.offline("restore", *lost.repository.words, *first.disks)
    first.start().s3.create_bucket(Bucket="newer")
    set_versioning(first.s3, "newer", "Enabled")
    versions = [first.s3.put_object(Bucket="newer", Key="key", Body=b"1")["VersionId"]]
    first.cairn("fork", "plain@before", "fork")
    fork = inventory(first.s3, "fork")
    second.offline("restore", *first.back_up().words, *second.disks)
    assert_restored(second.start(), lost)
    assert inventory(second.s3, "fork") == fork
    versions.insert(0, second.s3.put_object(Bucket="newer", Key="key", Body=b"2")["VersionId"])
    assert [version["VersionId"] for version in second.s3.list_object_versions(Bucket="newer")["Versions"]] == versions


@pytest.mark.full
@pytest.mark.slow
def test_replication_is_disabled_after_a_restore_unless_it_is_kept(sites):
    target = sites(1).start("--metadata-groups", "1")
    keys = {"CAIRN_REPLICATION_KEYS": f"standby={target.root.access_key}:{target.root.secret_key}"}
    flags = ["--replication-target", f"standby={target.process.url}", "--replication-allow", "standby=bucket"]
    old = sites(1, **keys).start("--metadata-groups", "1", *flags)
    for site in (target, old):
        site.s3.create_bucket(Bucket="bucket")
        set_versioning(site.s3, "bucket", "Enabled")
    replicate(old.s3, "bucket", rule("standby", "bucket"))
    target.kill()
    for key in "abc":
        old.s3.put_object(Bucket="bucket", Key=key, Body=key)
    words = ["restore", *old.back_up().words]
    old.kill()
    target.start()

    site = sites(1, **keys)
    report = site.offline(*words, *site.disks, "--json")
    assert (report["replication_disabled"], report["replication_dropped"]) == (["bucket"], 3)
    [disabled] = site.start(*flags).s3.get_bucket_replication(Bucket="bucket")["ReplicationConfiguration"]["Rules"]
    assert disabled["Status"] == "Disabled"
    assert not any(queue["entries"] for queue in site.cairn("status", "--json")["replication"])

    site = sites(1, **keys)
    assert site.offline(*words, *site.disks, "--keep-replication", "--json")["replication_disabled"] == []
    site.start(*flags)
    eventually(lambda: target.s3.list_objects_v2(Bucket="bucket")["KeyCount"] == 3)
