"""A user cannot write with a replication target's keys to a destination that nobody has approved."""

import json
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient

from conftest import Keys
from harness import data_fixture
from harness.expect import error
from harness.mock_store import running_mock
from harness.site_pair import PairedSite, running_pair
from harness.sites import replicate, rule, status
from harness.tools import eventually

Pair = tuple[PairedSite, PairedSite]


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    yield from running_pair(tmp_path)


@pytest.fixture
def user(pair: Pair) -> Keys:
    """A read-only user who owns `own`, while root owns `photos`. The standby has the user and both buckets."""
    primary, _ = pair
    keys = primary.new_keys("user", "add", "reader")
    primary.command("policy", "attach", "readonly", "--user", "reader")
    create(primary.s3, "photos")
    create(primary.signed(keys), "own")
    primary.command("replication", "standby", "standby")
    return keys


def create(s3: BaseClient, bucket: str) -> None:
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def rules(s3: BaseClient, bucket: str) -> list[dict[str, Any]]:
    return s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]


def store_unapproved(site: PairedSite, keys: Keys, target: str, *new: dict[str, Any]) -> None:
    """Gives `own` rules without an approval, as release 0.3.0 stored them, by naming the bucket for one run."""
    site.stop()
    site.start("--replication-allow", f"{target}=own")
    replicate(site.signed(keys), "own", *new)
    site.stop()
    site.start()


def queue(site: PairedSite, destination: str, bucket: str = "own") -> dict[str, Any]:
    (found,) = [
        it for it in site.report("replication", "status", bucket)["buckets"] if it["destination"] == destination
    ]
    return found


def assert_held(site: PairedSite, destination: str, bucket: str = "own") -> None:
    """Waits until the sender has dealt with the queue's only entry, and checks that the entry is untouched."""
    log = site.directory / "log"
    eventually(lambda: "holding a replication" in log.read_text() or not queue(site, destination, bucket)["entries"])
    found = queue(site, destination, bucket)
    assert (found["entries"], found["failed"], found["skipped"]) == (1, 0, 0)
    eventually(lambda: queue(site, destination, bucket)["held"])


def test_only_root_adds_a_destination_under_a_pattern(pair: Pair, user: Keys, tmp_path: Path) -> None:
    primary, standby = pair
    s3 = primary.signed(user)
    for fields in [{}, {"Status": "Disabled"}, {"ID": rules(s3, "own")[0]["ID"]}]:
        with error("AccessDenied", 403) as caught:
            replicate(s3, "own", rule("standby", "photos", **fields))
        assert "standby=own to --replication-allow" in caught.value.response["Error"]["Message"]
    with error("AccessDenied", 403):
        replicate(standby.signed(user), "own", rule("primary", "photos"))
    with error("AccessDenied", 403):
        replicate(s3, "own", rule("standby", "own", ID="cairn-failover-0:standby"))
    create(standby.s3, "namesake")
    create(s3, "namesake")
    with error("AccessDenied", 403):
        replicate(s3, "namesake", rule("standby", "namesake"))

    # Neither rights in one of root's buckets nor a restricted key of root are enough.
    policy = tmp_path / "policy.json"
    statement = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::photos*"}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for keys in [primary.add_user("writer"), primary.new_keys("key", "add", "root", "--policy", policy)]:
        replicate(primary.signed(keys), "photos", *rules(primary.s3, "photos"))
        with error("AccessDenied", 403):
            replicate(primary.signed(keys), "photos", rule("standby", "own"))


def test_an_approval_survives_the_owners_edits_but_not_the_bucket(pair: Pair, user: Keys) -> None:
    primary, standby = pair
    s3 = primary.signed(user)
    replicate(primary.s3, "own", rule("standby", "photos"))
    replicate(s3, "own", rule("standby", "photos", ID="edited"))
    assert rules(s3, "own") == [rule("standby", "photos", ID="edited")]
    version = s3.put_object(Bucket="own", Key="cat", Body=b"approved")["VersionId"]
    eventually(lambda: status(standby.s3, "photos", "cat") == "REPLICA")

    s3.delete_object(Bucket="own", Key="cat", VersionId=version)
    s3.delete_bucket(Bucket="own")
    create(s3, "own")
    with error("AccessDenied", 403):
        replicate(s3, "own", rule("standby", "photos", ID="edited"))


def test_an_existing_rule_is_held_until_root_approves_it(pair: Pair, user: Keys) -> None:
    primary, standby = pair
    store_unapproved(primary, user, "standby", rule("standby", "photos", ID="cairn:approved"))
    replicate(primary.s3, "own", *rules(primary.s3, "own"))
    primary.signed(user).put_object(Bucket="own", Key="cat", Body=b"held")
    assert_held(primary, "photos")
    remedy = "cairn replication approve own standby/photos"
    (problem,) = [one for one in primary.report("status")["problems"] if one["kind"] == "replication-held"]
    assert remedy in problem["action"]
    assert remedy in primary.command("replication", "resync", "own", ok=False).stderr
    assert "No replication rule" in primary.command("replication", "approve", "own", "standby/typo", ok=False).stderr
    assert status(standby.s3, "photos", "cat") == "missing"

    primary.command("replication", "approve", "own", "standby/photos")
    eventually(lambda: queue(primary, "photos")["up_to_date"])
    assert status(standby.s3, "photos", "cat") == "REPLICA"


@pytest.mark.slow
def test_a_failover_drill_neither_approves_nor_waits_for_a_held_rule(pair: Pair, user: Keys) -> None:
    primary, standby = pair
    store_unapproved(primary, user, "standby", rule("standby", "photos"))
    store_unapproved(standby, user, "primary", rule("primary", "photos"))
    primary.command("replication", "standby", "standby")
    primary.s3.put_object(Bucket="photos", Key="cat", Body=b"root")
    primary.signed(user).put_object(Bucket="own", Key="cat", Body=b"before")
    assert standby.report("replication", "failover", "primary")["verified"]
    standby.signed(user).put_object(Bucket="own", Key="cat", Body=b"during")
    assert standby.report("replication", "failback", "primary")["verified"]
    for site in pair:
        assert site.s3.get_object(Bucket="photos", Key="cat")["Body"].read() == b"root"
        assert site.s3.get_object(Bucket="own", Key="cat")["Body"].read() == b"during"
        assert_held(site, "photos")


def test_a_failover_does_not_approve_a_namesake_with_another_owner(pair: Pair, user: Keys) -> None:
    primary, standby = pair
    primary.command("policy", "attach", "readwrite", "--user", "replicator")
    create(primary.s3, "payroll")
    create(standby.signed(user), "payroll")
    standby.command("replication", "failover", "primary", "--without-primary")
    standby.signed(user).put_object(Bucket="payroll", Key="may", Body=b"user")
    assert_held(standby, "payroll", bucket="payroll")
    assert status(primary.s3, "payroll", "may") == "missing"


def test_sending_stops_when_the_destination_gets_another_owner(pair: Pair, user: Keys) -> None:
    primary, standby = pair
    s3 = primary.signed(user)
    # A version that keeps failing keeps the sender running, so the owner is not checked from the start again.
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::own/denied"}
    s3.put_bucket_policy(Bucket="own", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    s3.put_object(Bucket="own", Key="denied", Body=b"")
    eventually(lambda: queue(primary, "own")["failed"])
    standby.s3.delete_bucket(Bucket="own")
    create(standby.s3, "own")
    s3.put_object(Bucket="own", Key="cat", Body=b"user")
    s3.delete_object(Bucket="own", Key="dog")
    eventually(lambda: (found := queue(primary, "own"))["failed"] == found["entries"])
    assert not standby.s3.list_object_versions(Bucket="own").keys() & {"Versions", "DeleteMarkers"}
    assert queue(primary, "own")["held"]

    shown = primary.command("replication", "standby", "standby", "--overwrite", "--except", "buckets.own.owner").stdout
    assert "buckets.own: approve replication to standby/own" in shown
    eventually(lambda: status(standby.s3, "own", "cat") == "REPLICA")


def test_a_store_that_ignores_the_expected_owner_proves_nothing(pair: Pair, user: Keys) -> None:
    primary, _ = pair
    with running_mock() as store:
        copy = store.add_bucket("own")
        primary.add_target("other", store.url, Keys("access", "secret"))
        store_unapproved(primary, user, "other", rule("other", "own"))
        primary.signed(user).put_object(Bucket="own", Key="cat", Body=b"user")
        assert_held(primary, "own")
        assert not copy.objects


def test_at_level_4_the_operator_approves_by_naming_the_bucket(tmp_path: Path) -> None:
    with tarfile.open(Path(__file__).parents[2] / "fixtures/level-4.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = data_fixture.Store(tmp_path, 4)

    def restart(allow: str) -> None:
        store.process.stop()
        store.environment["CAIRN_REPLICATION_ALLOW"] = allow
        store.start()

    try:
        restart("standby=*")
        created = json.loads(store.cairn("user", "add", "tenant", "--json"))
        keys = Keys(created["access_key"], created["secret_key"])
        create(store.s3(keys), "own")
        replicate(store.s3(), "own", rule("standby", "received"))
        remedy = "add standby=own to --replication-allow"
        eventually(lambda: remedy in store.cairn("replication", "status", "own"), seconds=10)
        assert remedy in store.cairn("replication", "approve", "own", "standby/received", ok=False)
        restart("standby=own")
        store.s3(keys).put_object(Bucket="own", Key="cat", Body=b"named")
        eventually(lambda: status(store.s3(), "received", "cat") == "REPLICA")
    finally:
        store.process.kill()
