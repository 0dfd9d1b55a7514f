"""A deleted bucket that had a history window can be brought back, with its objects, settings and owner."""

# ruff: noqa: F811

import json
import os
import re

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest
import requests
from botocore.exceptions import ClientError

from conftest import Service
from harness import restore_site
from harness.history import CHUNKED, Bucket, Cairn, Site, b, cairn, new_name, site  # noqa: F401
from harness.tools import eventually
from s3.encryption.test_secrets import NEW, OLD, Store


def remove(cairn, bucket, window="7d"):
    cairn("history", "window", bucket, window)
    cairn.next_second(bucket)
    cairn("rb", "--force", f"s3://{bucket}")


def deleted(cairn, bucket):
    return cairn.json("bucket", "deleted", bucket)["buckets"]


def deny(bucket, action, key=""):
    statement = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}{key}"}
    bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps({"Statement": [statement]}))


def signed(site, keys, method, path, body=None):
    url, data = f"{site.service.url}/_cairn/{path}", json.dumps(body).encode() if body else b""
    request = botocore.awsrequest.AWSRequest(method, url, data=data)
    if keys:
        credentials = botocore.credentials.Credentials(keys.access_key, keys.secret_key)
        botocore.auth.S3SigV4Auth(credentials, "s3", "us-east-1").add_auth(request)
    return requests.request(method, url, data=data, headers=dict(request.headers), timeout=60)


def test_a_removed_bucket_returns_with_its_objects_and_settings(site, cairn):
    b = Bucket.create(site.s3, versioned=True)
    b.encrypt()
    b.fill({"small": b"older", "gone": b"deleted on purpose"})
    del b["gone"]
    objects = b.fill({"small": b"newer", "large": os.urandom(CHUNKED)})
    site.root("quota", b, "--bytes", "30KiB")
    remove(cairn, b)
    assert b.name not in cairn("ls")
    assert site.root.json("status", status=None)["deleted_buckets"]["bytes"] >= CHUNKED

    assert "older versions do not return" in cairn.run("bucket", "undelete", b).stderr
    assert b.contents() == objects and b.name in cairn("ls")
    assert b.put("new", b"")["ServerSideEncryption"] == "AES256" and b.head("new")["VersionId"]
    with pytest.raises(ClientError, match="QuotaExceeded"):
        b["more"] = os.urandom(CHUNKED)
    assert "no deleted bucket" in cairn.fails("bucket", "undelete", b)


def test_a_new_owner_of_the_name_gets_nothing_and_the_bucket_returns_under_another(site, cairn, b):
    b.fill({"open": b"old", "secret": b"hidden"})
    deny(b, "s3:GetObject", "/secret")
    server = site.cluster.server
    # This second gateway has the old bucket in its cache.
    cached = Bucket(Service(server.url, server.port, site.cluster.root, site.cluster).client(), b.name)
    assert cached["open"] == b"old"
    remove(cairn, b)
    [old] = deleted(cairn, b)

    keys = site.cluster.add_user("successor")
    site.root("policy", "attach", "readwrite", "--user", "successor")
    other, theirs = Cairn(site.service.url, keys), Bucket(site.service.client(keys), b.name)
    other("mb", f"s3://{b}")
    theirs["open"] = b"new"
    assert deleted(other, b) == [] and other.snapshots(b) == {} and other.usage(b) == (0, 0)
    for route in ["undelete", "purge-deleted"]:
        for caller, status in [(keys, 404), (None, 403)]:
            assert signed(site, caller, "POST", f"history/{b}/{route}", {"id": old["id"]}).status_code == status
    assert signed(site, None, "GET", "history").status_code == 403

    assert "--as" in cairn.fails("bucket", "undelete", b)
    renamed = Bucket(site.s3, new_name())
    assert "only root" in cairn.fails("bucket", "undelete", b, "--as", renamed, "--owner", "successor")
    assert "failed: secret" in cairn.fails("bucket", "undelete", b, "--as", renamed), "the Deny follows the name"
    cached["late"] = b"for the new bucket"
    assert renamed.contents() == {"open": b"old"} and theirs.keys() == ["late", "open"]


def test_two_deleted_buckets_of_one_name_need_an_id_and_a_purge_asks(site, cairn, b):
    for _ in range(2):
        cairn("history", "window", b, "1h")
        deny(b, "s3:PurgeHistory")
        site.s3.delete_bucket(Bucket=b.name)
        site.s3.create_bucket(Bucket=b.name)
    site.s3.delete_bucket(Bucket=b.name)
    first, second = deleted(cairn, b)
    for command in ["undelete", "purge"]:
        assert "choose one with --id" in cairn.fails("bucket", command, b)
    assert "s3:PurgeHistory" in cairn.fails("bucket", "purge", b, "--id", first["id"], "--yes")
    assert "0 past versions" in site.root.fails("bucket", "purge", b, "--id", first["id"], typed="no")
    site.root("bucket", "purge", b, "--id", first["id"], typed="yes")
    assert deleted(cairn, b) == [second]
    for _ in range(2):
        assert "It is empty" in cairn("bucket", "undelete", b)
        site.s3.delete_bucket(Bucket=b.name)
        assert b.name not in cairn("ls")


@pytest.mark.full
def test_tags_that_were_set_after_an_unrelated_delete_return(cairn, b):
    b.fill({"junk": b"", "report": b"secret"})
    cairn("history", "window", b, "7d")
    cairn.next_second(b)
    del b["junk"]
    at, tags = {"Bucket": b.name, "Key": "report"}, [{"Key": "class", "Value": "secret"}]
    b.s3.put_object_tagging(**at, Tagging={"TagSet": tags})
    remove(cairn, b)
    cairn("bucket", "undelete", b)
    assert b.s3.get_object_tagging(**at)["TagSet"] == tags and b.keys() == ["report"]


@pytest.mark.full
@pytest.mark.parametrize("versioned", [False, True])
def test_an_undelete_leads_to_the_objects_that_its_estimate_misses(site, cairn, versioned):
    b = Bucket.create(site.s3, versioned)
    objects = b.fill({key: key.encode() for key in "abc"})
    cairn("history", "window", b, "7d")
    cairn.next_second(b)
    del b["a"], b["b"]
    objects |= b.fill({"log": b"a write that ends the run of deletes"})
    remove(cairn, b)
    warnings = cairn.run("bucket", "undelete", b).stderr
    assert b.keys() == ["c", "log"]
    assert "not undone: 2." in warnings and "is an estimate" in warnings and "Writes after" not in warnings
    cairn(*re.search("`cairn (rewind s3.*) --dry-run`", warnings)[1].split())
    assert b.contents() == objects


@pytest.mark.full
def test_an_undelete_reports_the_writes_during_a_mass_delete(cairn, b):
    objects = b.fill({str(number): b"" for number in range(11)})
    cairn("history", "window", b, "7d")
    cairn.next_second(b)
    b.s3.delete_objects(Bucket=b.name, Delete={"Objects": [{"Key": key} for key in objects]})
    b["late"] = b""
    remove(cairn, b)
    warnings = cairn.run("bucket", "undelete", b).stderr
    assert b.contents() == objects and "Writes after that time: 1." in warnings and "not undone" not in warnings


@pytest.mark.full
def test_an_aborted_fork_is_not_kept(site, cairn, b):
    b.fill({"open": b"copied", "secret": b"stops the fork"})
    deny(b, "s3:GetObject", "/secret")
    fork = new_name()
    site.root("config", "set", "history-window", "7d")
    try:
        cairn.fails("fork", b, fork)
        cairn("fork", "--abort", fork)
        assert deleted(cairn, fork) == []
    finally:
        site.root("config", "set", "history-window", "off")


@pytest.mark.full
def test_root_gives_the_bucket_of_a_removed_user_to_another(site, cairn):
    keys = site.cluster.add_user("leaver")
    leaver, b = Cairn(site.service.url, keys), Bucket.create(site.service.client(keys))
    b["key"] = b"work"
    remove(leaver, b)
    site.root("policy", "attach", "readonly", "--user", "leaver")
    assert "only root can rename" in leaver.fails("bucket", "undelete", b, "--as", new_name())
    site.root("user", "remove", "leaver")
    assert "--owner" in site.root.fails("bucket", "undelete", b)
    printed = site.root("bucket", "undelete", b, "--owner", "owner", "--empty")
    assert Bucket(site.s3, b.name).keys() == []
    cairn(*printed.split(": cairn ")[1].split())
    assert Bucket(site.s3, b.name).contents() == {"key": b"work"}


@pytest.mark.full
def test_a_deleted_bucket_holds_its_chunks_until_it_is_purged_or_expires(tmp_path):
    site = Site(tmp_path)
    try:
        kept, brief = Bucket.create(site.s3), Bucket.create(site.s3)
        kept["key"], brief["key"] = os.urandom(CHUNKED), os.urandom(CHUNKED)
        placement = signed(site, site.cluster.root, "GET", f"admin/v1/explain?bucket={kept}&key=key").json()
        remove(site.cairn, kept)
        assert site.collect()["chunks"] == 2, "rb discarded the window"
        remove(site.cairn, brief, "2s")
        site.collect_until(lambda: not deleted(site.cairn, brief))
        assert site.collect()["chunks"] == 1

        assert "Deleted buckets: 1, holding 20.0 KiB" in site.root("status", status=None)
        gauge = f"\ncairn_deleted_bucket_bytes {CHUNKED}\n"
        eventually(lambda: gauge in signed(site, site.cluster.root, "GET", "metrics").text)
        chunks = [f"{placement['group']}-{placement['chunks'][0]['hash']}"]
        named = signed(site, site.cluster.root, "POST", "admin/v1/fsck/objects", chunks).json()["objects"]
        assert named == [f"s3://{kept}_deleted_{deleted(site.cairn, kept)[0]['id']}/key?history"]
        site.cairn("bucket", "purge", kept)
        assert site.collect()["chunks"] == 0
    finally:
        site.kill()


@pytest.mark.full
def test_an_encrypted_deleted_bucket_survives_key_rotation(tmp_path):
    store = Store(tmp_path)

    def start(*master_keys):
        service = store.start(master_keys=master_keys)
        return service.client(), Cairn(service.url, store.root)

    try:
        s3, cairn = start(OLD)
        b = Bucket.create(s3)
        b.put("key", b"sealed", ServerSideEncryption="AES256")
        remove(cairn, b)
        assert start(NEW, OLD)[1].json("key", "rotate")["locked"] == 0
        s3, cairn = start(NEW)
        cairn("bucket", "undelete", b)
        assert Bucket(s3, b.name)["key"] == b"sealed"
    finally:
        for process in store.processes:
            process.kill()


@pytest.mark.full
def test_a_cluster_that_is_restored_from_a_backup_has_its_deleted_buckets(tmp_path):
    lost, new = restore_site.Site(tmp_path / "lost").start(), restore_site.Site(tmp_path / "new")
    try:
        b = Bucket.create(lost.s3)
        b.encrypt()
        objects = b.fill({"small": b"inline", "large": os.urandom(CHUNKED)})
        remove(Cairn(lost.process.url, lost.root), b)
        new.offline("restore", *lost.back_up().words, *new.disks)
        new.start().cairn("bucket", "undelete", b.name)
        assert Bucket(new.s3, b.name).contents() == objects
    finally:
        lost.kill()
        new.kill()
