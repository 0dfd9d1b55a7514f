"""Forks: writable copies of a bucket that share its chunks and do not depend on it."""

# ruff: noqa: F811

import os

import pytest

from harness.account import policy, statement
from harness.expect import error
from harness.history import CHUNKED, MIB, Bucket, Cairn, b, cairn, new_name, service, site  # noqa: F401
from harness.tools import eventually
from s3.encryption.test_encryption import KINDS, KMS, reading
from s3.encryption.test_secrets import NEW, OLD, Store
from s3.objects.test_annotations import Object


def deny_reading(bucket, key):
    denial = statement("Deny", "s3:GetObject", f"arn:aws:s3:::{bucket}/{key}", Principal="*")
    bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=policy(denial))


@pytest.mark.parametrize("encrypted", [pytest.param(False, marks=pytest.mark.full), True])
def test_a_fork_copies_no_chunk_and_outlives_its_source(site, s3, cairn, b, encrypted):
    if encrypted:
        b.encrypt()
    objects = b.fill({"inline": b"small", "chunked": os.urandom(CHUNKED), "appended": os.urandom(CHUNKED)})
    parts = [os.urandom(5 * MIB), b"end"]
    b.upload("multipart", parts)
    objects["multipart"] = b"".join(parts)
    Object(s3, b.name, "inline").put("note", b"text")
    pieces = site.collect()["copies"]

    fork = Bucket(s3, new_name())
    summary = cairn.json("fork", b, fork)
    assert (summary["copied"], summary["bytes"]) == (4, sum(map(len, objects.values())))
    assert site.root.json("fsck")["copies"] == pieces > 0 and cairn.snapshots(b) == {}
    for key in objects:
        fields = ["ETag", "LastModified", "ServerSideEncryption"]
        assert [fork.head(key).get(field) for field in fields] == [b.head(key).get(field) for field in fields]

    fork.append("appended", b"of the fork")
    b.append("appended", b"of the source")
    Object(s3, b.name, "inline").delete("note")
    fork["new"] = b"new"
    assert fork.head("new").get("ServerSideEncryption") == ("AES256" if encrypted else None)
    assert b.contents() == objects | {"appended": objects["appended"] + b"of the source"}

    cairn("rb", f"s3://{b}", "--force")
    site.collect()
    assert fork.contents() == objects | {"appended": objects["appended"] + b"of the fork", "new": b"new"}
    assert Object(s3, fork.name, "inline").all() == {"note": b"text"}
    assert s3.get_object(Bucket=fork.name, Key="multipart", PartNumber=2)["Body"].read() == b"end"


def test_a_fork_of_a_snapshot_has_its_objects_but_not_the_sources_settings(s3, cairn):
    b, fork = Bucket.create(s3, ObjectLockEnabledForBucket=True), Bucket(s3, new_name())
    b["key"] = b"noncurrent"
    b.put("key", b"old", Tagging="a=b", ObjectLockLegalHoldStatus="ON")
    b["hidden"] = b"1"
    del b["hidden"]
    cairn("snapshot", "create", b, "one")
    b.fill({"key": b"new", "later": b"new"})
    deny_reading(b, "later")
    assert cairn("fork", f"{b}@one", fork) == f"Forked {b}@one to {fork}: 1 object, 3 B.\n"
    cairn("snapshot", "delete", b, "one")
    assert fork.contents() == {"key": b"old"} and len(fork.versions()) == 1
    assert s3.get_object_tagging(Bucket=fork.name, Key="key")["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert "Status" not in s3.get_bucket_versioning(Bucket=fork.name)
    with error("NoSuchBucketPolicy", 404):
        s3.get_bucket_policy(Bucket=fork.name)
    del fork["key"]
    s3.delete_bucket(Bucket=fork.name)


def test_an_unfinished_fork_is_closed_and_resumes_from_the_moment_at_which_it_began(s3, cairn, b):
    objects, fork = b.fill({"a": b"1", "denied": b"2", "z": b"3"}), Bucket(s3, new_name())
    deny_reading(b, "denied")
    message = cairn.fails("fork", b, fork)
    assert "failed: denied" in message and f"`cairn fork {b} {fork} --endpoint {b.s3.meta.endpoint_url}`" in message
    for attempt in [fork.keys, lambda: fork["a"], lambda: fork.put("b", b"")]:
        with error("InvalidBucketState", 409) as caught:
            attempt()
        assert "--abort" in str(caught.value)
    assert "InvalidBucketState" in cairn.fails("fork", Bucket.create(s3), fork)
    b.fill({"z": b"changed", "later": b"4"})
    s3.delete_bucket_policy(Bucket=b.name)
    cairn("fork", b, fork)
    assert fork.contents() == objects and cairn.snapshots(b) == {}


def test_an_unfinished_fork_can_be_aborted_but_no_other_bucket(s3, cairn, b):
    b.fill({"a": b"1", "denied": b"2"})
    deny_reading(b, "denied")
    name = new_name()
    for source in [[], [b]]:
        assert cairn.json("fork", b, name, status=1)["key"] == "denied"
        cairn("fork", *source, name, "--abort")
        with error("NoSuchBucket", 404):
            Bucket(s3, name).keys()
        assert cairn.snapshots(b) == {}
    assert "fork" in cairn.fails("fork", "--abort", b)
    assert b.keys() == ["a", "denied"]


def test_a_fork_needs_a_free_name_and_an_existing_snapshot(s3, cairn, b):
    b["key"] = b"source"
    taken, name = Bucket.create(s3), new_name()
    assert "BucketAlready" in cairn.fails("fork", b, taken)
    assert "BucketAlready" in cairn.fails("fork", b, b)
    assert "NoSuchSnapshot" in cairn.fails("fork", f"{b}@none", name)
    assert "InvalidBucketName" in cairn.fails("fork", b, "UPPER")
    assert taken.keys() == [] and cairn.snapshots(b) == {}
    assert "0 objects" in cairn("fork", taken, name)


def test_a_fork_stops_at_its_owners_quota_and_resumes_when_that_is_raised(site):
    name = new_name()
    keys = site.cluster.add_user(name)
    s3, cairn = site.service.client(keys), Cairn(site.service.url, keys)
    b, fork = Bucket.create(s3), Bucket(s3, new_name())
    objects = b.fill({f"{number:02}": bytes(100) for number in range(20)})
    site.root("quota", "--user", name, "--objects", "30")
    eventually(lambda: site.root.json("quota", "--user", name)["counted"])
    assert "QuotaExceeded" in cairn.fails("fork", b, fork)
    assert site.root.json("quota", "--user", name)["used_objects"] == 30
    site.root("quota", "--user", name, "--objects", "40")
    assert cairn.json("fork", b, fork)["copied"] == 10
    assert fork.contents() == objects


def test_snapshots_and_forks_stay_readable_when_the_master_key_is_replaced(tmp_path):
    store, kms = Store(tmp_path), tmp_path / "kms-keys"
    kms.touch(mode=0o600)
    kms.write_text(KMS)

    def start(*master_keys):
        service = store.start("--kms-key-file", str(kms), master_keys=master_keys)
        return service.client(), Cairn(service.url, store.root)

    try:
        s3, cairn = start(OLD)
        b, fork, second, unfinished = Bucket.create(s3), new_name(), new_name(), new_name()
        for kind, options in KINDS.items():
            b.put(kind, kind.encode(), **options)
        cairn("snapshot", "create", b, "one")
        cairn("fork", b, fork)
        Bucket(s3, fork).put("own", b"own", **KINDS["s3"])
        cairn("fork", fork, second)
        deny_reading(b, "s3")
        cairn.fails("fork", b, unfinished)
        s3.delete_bucket_policy(Bucket=b.name)
        for kind in KINDS:
            del b[kind]

        assert start(NEW, OLD)[1].json("key", "rotate")["locked"] == 0
        s3, cairn = start(NEW)
        cairn("fork", b, unfinished)
        cairn("snapshot", "restore", b, "one")
        for name in [b.name, b.at("one").name, fork, second, unfinished]:
            for kind in KINDS:
                assert s3.get_object(Bucket=name, Key=kind, **reading(kind))["Body"].read() == kind.encode(), name
        assert Bucket(s3, second)["own"] == b"own"
    finally:
        for process in store.processes:
            process.kill()
