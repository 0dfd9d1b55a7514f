"""An older version never covers a newer one, whether it arrives by replication, import or restore."""

import datetime
import os
import shutil

import pytest

from conftest import BINARY
from harness.restore_site import Repository
from harness.sites import Site, history, put_in_parts, replicate, rule, status, versioned_bucket
from harness.tools import eventually, run


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    primary, standby = (Site(tmp_path_factory.mktemp(name)) for name in ("primary", "standby"))
    primary.add_target("standby", standby.url, standby.keys)
    standby.add_target("primary", primary.url, primary.keys)
    try:
        yield primary.start(), standby.start()
    finally:
        primary.kill()
        standby.kill()


def contents(site, bucket):
    keys = [one["Key"] for one in site.s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: site.s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def put(site, bucket, **objects):
    for key, body in objects.items():
        site.s3.put_object(Bucket=bucket, Key=key, Body=body)


def send_all(site, target, bucket, destination=None):
    replicate(site.s3, bucket, rule(target, destination or bucket, existing=True))
    site.wait_until_sent(bucket)


def restore(site, repository):
    site.kill()
    shutil.rmtree(site.directory / "disk")
    run(BINARY, "restore", *repository.words, site.directory / "disk", env=os.environ | site.environment)
    site.start()


def test_the_later_of_two_concurrent_writes_is_current_and_the_other_stays_a_version(sites):
    primary, standby = sites
    bucket = versioned_bucket(primary.s3, standby.s3)
    put_in_parts(primary.s3, bucket, "parts", [b"first"], ServerSideEncryption="AES256")
    put(primary, bucket, both=b"first")
    primary.s3.delete_object(Bucket=bucket, Key="written-later")
    put(standby, bucket, both=b"second", parts=b"second", deleted=b"first", **{"written-later": b"second"})
    primary.s3.delete_object(Bucket=bucket, Key="deleted")
    send_all(primary, "standby", bucket)
    send_all(standby, "primary", bucket)

    for site in sites:
        assert contents(site, bucket) == dict.fromkeys(["both", "parts", "written-later"], b"second")
        for key in ("both", "parts", "deleted"):
            loser = site.s3.list_object_versions(Bucket=bucket, Prefix=key)["Versions"][-1]["VersionId"]
            assert site.s3.get_object(Bucket=bucket, Key=key, VersionId=loser)["Body"].read() == b"first"
    assert history(standby.s3, bucket) == history(primary.s3, bucket)


def test_a_standby_that_was_seeded_by_import_does_not_revert_the_primary(sites):
    primary, standby = sites
    bucket = versioned_bucket(primary.s3)
    put(primary, bucket, overwritten=b"old", deleted=b"old")
    purged = primary.s3.put_object(Bucket=bucket, Key="purged", Body=b"old")["VersionId"]
    source = {"CAIRN_SOURCE_ACCESS_KEY": primary.keys.access_key, "CAIRN_SOURCE_SECRET_KEY": primary.keys.secret_key}
    run(BINARY, "import", primary.url, bucket, "--endpoint", standby.url, env=os.environ | standby.environment | source)
    replicate(primary.s3, bucket, rule("standby", bucket))
    put(primary, bucket, overwritten=b"new")
    primary.s3.delete_object(Bucket=bucket, Key="deleted")
    primary.s3.delete_object(Bucket=bucket, Key="purged", VersionId=purged)
    primary.wait_until_sent(bucket)
    before = history(primary.s3, bucket)

    send_all(standby, "primary", bucket)
    assert contents(primary, bucket) == {"overwritten": b"new"}
    assert history(primary.s3, bucket) == before


def test_an_object_that_was_deleted_and_purged_does_not_come_back(sites):
    primary, standby = sites
    bucket = versioned_bucket(primary.s3, standby.s3)
    put(standby, bucket, key=b"written during a failover")
    send_all(standby, "primary", bucket)
    written = primary.s3.head_object(Bucket=bucket, Key="key")["VersionId"]
    marker = primary.s3.delete_object(Bucket=bucket, Key="key")["VersionId"]
    send_all(primary, "standby", bucket)
    for version in (written, marker):
        primary.s3.delete_object(Bucket=bucket, Key="key", VersionId=version)

    standby.s3.delete_bucket_replication(Bucket=bucket)
    send_all(standby, "primary", bucket)
    assert contents(primary, bucket) == {}
    standby.cairn("replication", "resync", bucket)
    assert contents(primary, bucket) == contents(standby, bucket) == {}


def test_tags_and_locks_of_older_objects_arrive_after_the_rule_was_created_again(sites):
    primary, standby = sites
    bucket = versioned_bucket(primary.s3, standby.s3, lock=True)
    put(primary, bucket, held=b"x", retained=b"x", tagged=b"x")
    send_all(primary, "standby", bucket)
    primary.s3.delete_bucket_replication(Bucket=bucket)
    replicate(primary.s3, bucket, rule("standby", bucket))
    # Other traffic, so that the sender holds its lease before the changes are queued.
    put(primary, bucket, other=b"x")
    eventually(lambda: status(standby.s3, bucket, "other") == "REPLICA")

    until = datetime.datetime(2099, 1, 1, tzinfo=datetime.timezone.utc)
    tags = [{"Key": "case", "Value": "17"}]
    primary.s3.put_object_legal_hold(Bucket=bucket, Key="held", LegalHold={"Status": "ON"})
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": until}
    primary.s3.put_object_retention(Bucket=bucket, Key="retained", Retention=retention)
    primary.s3.put_object_tagging(Bucket=bucket, Key="tagged", Tagging={"TagSet": tags})
    primary.wait_until_sent(bucket)
    assert standby.s3.head_object(Bucket=bucket, Key="held").get("ObjectLockLegalHoldStatus") == "ON"
    assert standby.s3.head_object(Bucket=bucket, Key="retained").get("ObjectLockRetainUntilDate") == until
    assert standby.s3.get_object_tagging(Bucket=bucket, Key="tagged")["TagSet"] == tags

    replicate(standby.s3, bucket, rule("primary", bucket))
    standby.s3.put_object_legal_hold(Bucket=bucket, Key="held", LegalHold={"Status": "OFF"})
    standby.s3.delete_object_tagging(Bucket=bucket, Key="tagged")
    standby.wait_until_sent(bucket)
    primary.wait_until_sent(bucket)
    assert primary.s3.head_object(Bucket=bucket, Key="held")["ObjectLockLegalHoldStatus"] == "OFF"
    assert primary.s3.get_object_tagging(Bucket=bucket, Key="tagged")["TagSet"] == []
    assert status(standby.s3, bucket, "held") == "REPLICA"
    assert history(standby.s3, bucket) == history(primary.s3, bucket)


@pytest.fixture(scope="module")
def restored(sites):
    """Three buckets of a primary that was restored from a backup, after the standby had received later writes."""
    primary, standby = sites
    buckets = [versioned_bucket(primary.s3, standby.s3) for _ in range(3)]
    for bucket in buckets:
        primary.s3.delete_object(Bucket=bucket, Key="changed")
        put(primary, bucket, changed=b"old", deleted=b"old")
    repository = Repository(primary.directory)
    primary.cairn("backup", *repository.words)
    for bucket in buckets:
        put(primary, bucket, changed=b"new", added=b"new")
        primary.s3.delete_object(Bucket=bucket, Key="deleted")
        send_all(primary, "standby", bucket)
    restore(primary, repository)
    return buckets, repository


SINCE_BACKUP = {"added": b"new", "changed": b"new"}


def test_a_restored_primary_gets_back_what_it_wrote_since_its_backup(sites, restored):
    (primary, standby), bucket = sites, restored[0][0]
    send_all(standby, "primary", bucket)
    assert contents(primary, bucket) == SINCE_BACKUP
    assert history(primary.s3, bucket) == history(standby.s3, bucket)


def test_the_rule_of_a_restored_primary_does_not_roll_the_standby_back(sites, restored):
    (primary, standby), bucket = sites, restored[0][1]
    before = history(standby.s3, bucket)
    send_all(primary, "standby", bucket)
    assert contents(standby, bucket) == SINCE_BACKUP
    assert history(standby.s3, bucket) == before


def test_the_rule_of_a_restored_bucket_does_not_roll_the_standby_back(sites, restored):
    (primary, standby), bucket = sites, restored[0][2]
    before = history(standby.s3, bucket)
    primary.cairn("restore", *restored[1].words, "--bucket", bucket, "--as", f"{bucket}-again")
    send_all(primary, "standby", f"{bucket}-again", bucket)
    assert contents(standby, bucket) == SINCE_BACKUP
    assert history(standby.s3, bucket) == before
