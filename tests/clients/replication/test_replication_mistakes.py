"""An operator's mistakes with a standby: commands at an outdated site, forgotten buckets, and a wrong key."""

import shutil

import botocore.auth
import botocore.credentials
import pytest
import requests
from botocore.awsrequest import AWSRequest

from conftest import REGION
from harness.site_pair import LINK, running_pair
from harness.sites import versioned_bucket

pytestmark = pytest.mark.full

STANDBY = ["replication", "standby", "standby"]
FAILOVER = ["replication", "failover", "primary"]
FAILBACK = ["replication", "failback", "primary"]
OVERWRITE = ["replication", "resync", "--overwrite-target"]


@pytest.fixture
def pair(tmp_path):
    yield from running_pair(tmp_path)


def refusal(site, *words, **variables):
    return site.command(*words, ok=False, **variables).stderr


@pytest.mark.parametrize("flags", [[], ["--keep-replication"]], ids=["disabled", "kept"])
def test_a_restored_primary_neither_rolls_the_standby_back_nor_revives_a_user(pair, tmp_path, flags):
    primary, standby = pair
    versioned_bucket(primary.s3)
    removed, key_file, disk = primary.add_user("removed"), tmp_path / "key", primary.directory / "disk"
    primary.command(*STANDBY)
    primary.command("user", "remove", "removed")
    key_file.touch(0o600)
    key_file.write_text("the key of this test's backups, which is long enough")
    primary.command("backup", tmp_path / "backup", "--key-file", key_file)
    newer = primary.add_user("newer")
    primary.command(*STANDBY, "--except", "users.removed")
    primary.kill()
    shutil.rmtree(disk)
    primary.command("restore", tmp_path / "backup", disk, "--key-file", key_file, *flags)
    primary.start()

    assert "was restored from a backup" in refusal(primary, *STANDBY, "--overwrite")
    assert "was restored" in refusal(primary, *OVERWRITE)
    assert not standby.report(*FAILOVER, "--overwrite")["verified"]
    assert "users.removed: create, although" in refusal(standby, *FAILBACK)
    standby.command("user", "remove", "removed")
    standby.command(*FAILBACK, "--overwrite")
    assert all(site.accepts(newer) and not site.accepts(removed) for site in pair)
    assert primary.report(*STANDBY)["changes"] == []


def test_a_rebuilt_primary_does_not_overwrite_the_standby(pair):
    primary, standby = pair
    bucket, user = versioned_bucket(primary.s3), primary.add_user("app")
    primary.s3.put_object(Bucket=bucket, Key="a")
    primary.command(*STANDBY)
    primary.wait_until_sent(bucket)
    primary.kill()
    shutil.rmtree(primary.directory / "disk")
    primary.start()
    for name in ("another", bucket):
        primary.s3.create_bucket(Bucket=name)
        assert "may have newer data" in refusal(primary, *STANDBY, "--overwrite", "--enable-versioning")
    assert standby.accepts(user)


def test_the_serving_site_is_not_overwritten_and_a_stricter_block_can_stay(pair):
    primary, standby = pair
    bucket = versioned_bucket(primary.s3)
    primary.command(*STANDBY)
    assert "cannot check" in refusal(primary, *OVERWRITE, CAIRN_TARGET_ACCESS_KEY="")
    primary.command(*OVERWRITE)
    primary.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    standby.command(*FAILOVER, "--without-primary")
    assert "standby has taken over, so" in refusal(primary, *OVERWRITE)

    assert "remove public_access_block" in refusal(standby, *FAILBACK)
    standby.command(*FAILBACK, "--except", f"buckets.{bucket}.public_access_block")
    assert primary.s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"]["RestrictPublicBuckets"]
    assert "this site is the standby" in refusal(standby, *OVERWRITE)


def test_a_forgotten_bucket_or_a_missing_version_is_not_verified(pair):
    primary, standby = pair
    bucket = versioned_bucket(primary.s3)
    primary.command(*STANDBY)
    primary.s3.create_bucket(Bucket="forgotten")
    assert primary.report("replication", "verify", ok=False)["drift"] == [
        "buckets.forgotten is not replicated to standby"
    ]
    primary.command("replication", "verify", "--except", "buckets.forgotten")
    assert "buckets.forgotten has no standby" in refusal(standby, *FAILOVER)
    assert not standby.report(*FAILOVER, "--accept-missing")["verified"]
    assert not standby.report(*FAILBACK)["verified"]
    primary.s3.delete_bucket(Bucket="forgotten")

    primary.s3.put_object(Bucket=bucket, Key="own-key", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    for command in (FAILOVER, FAILBACK):
        rules = standby.s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
        assert "standby still lacks 1 version" in refusal(standby, *command)
        assert standby.s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"] == rules
        assert "NOT VERIFIED" in standby.command(*command, "--accept-missing").stdout


def test_standby_keeps_a_pause_and_fails_if_the_replication_key_is_wrong(pair):
    primary, _ = pair
    bucket = versioned_bucket(primary.s3)
    primary.command(*STANDBY)

    def rules(method, body=""):
        request = AWSRequest(method, f"{primary.url}/{bucket}?replication", data=body.encode())
        keys = botocore.credentials.Credentials(primary.keys.access_key, primary.keys.secret_key)
        botocore.auth.S3SigV4Auth(keys, "s3", REGION).add_auth(request)
        response = requests.request(method, request.url, data=body, headers=dict(request.headers), timeout=30)
        assert response.ok, response.text
        return response.text

    rules("PUT", rules("GET").replace("Enabled</Status>", "Disabled</Status><CairnPaused>true</CairnPaused>", 1))
    assert "stays paused" in primary.command(*STANDBY, "--overwrite").stderr
    assert primary.backlog(bucket)["paused"]

    primary.command("key", "set", LINK.access_key, "--new-secret")
    assert "objects cannot be replicated" in refusal(primary, *STANDBY, "--overwrite")
