"""`cairn replication failover` and `failback`: planned, after the loss of the primary, and as the guide shows them."""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import random
import shutil
import threading

import pytest

from conftest import REGION, Keys
from harness.pages import DOCS, follow, section
from harness.site_pair import running_pair
from harness.sites import Site, versioned_bucket
from harness.tools import eventually

WRITERS = 3
KEYS_PER_WRITER = 8


@pytest.fixture
def pair(tmp_path):
    yield from running_pair(tmp_path)


def contents(s3, bucket):
    """The bodies of each key's versions, oldest first, and the body of each current object. Also counts markers."""

    def read(key, **version):
        return s3.get_object(Bucket=bucket, Key=key, **version)["Body"].read()

    versions, current, markers = {}, {}, {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for one in page.get("Versions", []):
            versions.setdefault(one["Key"], []).insert(0, read(one["Key"], VersionId=one["VersionId"]))
        for one in page.get("DeleteMarkers", []):
            markers[one["Key"]] = markers.get(one["Key"], 0) + 1
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        current |= {one["Key"]: read(one["Key"]) for one in page.get("Contents", [])}
    return versions, current, markers


def test_a_planned_failover_and_failback_carry_objects_buckets_and_identities(pair):
    primary, standby = pair
    bucket, app = versioned_bucket(primary.s3), primary.add_user("app")
    revoked = primary.new_keys("key", "add", "app")
    primary.command("replication", "standby", "standby")
    late = primary.add_user("late")
    primary.s3.put_object(Bucket=bucket, Key="a", Body=b"first")
    assert standby.report("replication", "failover", "primary", "--standby-name", "standby")["verified"]
    assert standby.signed(late).get_object(Bucket=bucket, Key="a")["Body"].read() == b"first"
    repeated = standby.report("replication", "failover", "primary", "--without-primary")
    assert (repeated["changes"], repeated["verified"]) == ([], False)

    newcomer = standby.add_user("newcomer")
    standby.signed(app).put_object(Bucket=bucket, Key="a", Body=b"second")
    standby.signed(newcomer).create_bucket(Bucket="new")
    standby.s3.put_object(Bucket="new", Key="b", Body=b"unversioned")
    assert "has taken over" in primary.command("replication", "standby", "standby", "--overwrite", ok=False).stderr

    primary.command("key", "remove", revoked.access_key)
    failback = ["replication", "failback", "primary", "--enable-versioning"]
    assert "may have been revoked at the primary" in standby.command(*failback, ok=False).stderr
    standby.command("key", "remove", revoked.access_key)
    assert standby.report(*failback)["verified"]
    assert primary.signed(newcomer).get_object(Bucket="new", Key="b")["Body"].read() == b"unversioned"
    assert contents(primary.s3, bucket)[0] == {"a": [b"first", b"second"]}

    # The primary decides again, so a repeated failback brings nothing back.
    primary.command("user", "remove", "late")
    assert standby.report(*failback)["changes"] == []
    primary.command("replication", "standby", "standby", "--overwrite")
    for site in pair:
        site.command("replication", "verify")
        assert not site.accepts(late) and not site.accepts(revoked)


@dataclasses.dataclass
class Write:
    key: str
    body: bytes | None
    # False if it was not acknowledged, or may have been lost with the primary's disk.
    is_safe: bool = False


class Load:
    """Writers, each with its own keys, and the journal of everything that they attempted."""

    def __init__(self, bucket, keys):
        self.bucket, self.keys, self.journal = bucket, keys, []
        self.numbers, self.is_dying, self.goal = itertools.count(), False, 0

    def write(self, s3, writer, stop):
        # Every version is read back in each round, so the writers slow down unless the test waits for them.
        while not stop.wait(0.03 if len(self.journal) < self.goal else 0.5):
            number = next(self.numbers)
            chance = random.Random(number)
            body = b"%d " % number + chance.randbytes(chance.choice([10, 10, 40_000]))
            write = Write(f"{writer}/{chance.randrange(KEYS_PER_WRITER)}", body if chance.random() < 0.8 else None)
            self.journal.append(write)
            try:
                if write.body:
                    s3.put_object(Bucket=self.bucket, Key=write.key, Body=write.body)
                else:
                    s3.delete_object(Bucket=self.bucket, Key=write.key)
            except Exception:
                if self.is_dying:
                    return
                raise
            write.is_safe = True

    @contextlib.contextmanager
    def on(self, site):
        stop, s3, self.is_dying = threading.Event(), site.signed(self.keys), False
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self.write, s3, writer, stop) for writer in range(WRITERS)]
            try:
                self.advance()
                yield
            finally:
                stop.set()
                for writer in writers:
                    writer.result()

    def advance(self):
        goal = len(self.journal) + 30
        # The next step begins under full load.
        self.goal = goal + 100
        eventually(lambda: len(self.journal) >= goal)

    def settle(self, found):
        """Drops the unsafe writes that `found` lacks. From then on the journal is exact."""
        versions, _, markers = found
        spare = dict(markers)
        for write in self.journal:
            if write.body is None and write.is_safe:
                spare[write.key] = spare.get(write.key, 0) - 1
        for write in self.journal:
            if write.body:
                write.is_safe |= write.body in versions.get(write.key, [])
            elif not write.is_safe and spare.get(write.key, 0) > 0:
                write.is_safe, spare[write.key] = True, spare[write.key] - 1
        self.journal = [write for write in self.journal if write.is_safe]

    def expected(self):
        versions, current, markers = {}, {}, {}
        for write in self.journal:
            current[write.key] = write.body
            if write.body:
                versions.setdefault(write.key, []).append(write.body)
            else:
                markers[write.key] = markers.get(write.key, 0) + 1
        return versions, {key: body for key, body in current.items() if body}, markers


@pytest.mark.full
@pytest.mark.parametrize("fates", [["restored"] * 3, ["returned", "new", "restored"]], ids="-".join)
def test_both_sites_match_the_journal_after_loss_failover_and_failback_under_load(pair, tmp_path, fates):
    primary, standby = pair
    users = [primary.add_user("app")]
    bucket = versioned_bucket(primary.signed(users[0]))
    load, key_file, disk = Load(bucket, users[0]), tmp_path / "backup.key", primary.directory / "disk"
    key_file.touch(0o600)
    key_file.write_text("the key of this test's backups, which is long enough")
    primary.command("replication", "standby", "standby")

    for number, fate in enumerate(fates):
        repository = tmp_path / f"backup-{number}"
        with load.on(primary):
            primary.command("backup", repository, "--key-file", key_file)
            users.append(primary.add_user(f"after-backup-{number}"))
            primary.command("replication", "standby", "standby")
            load.advance()
            replicated = {id(write) for write in load.journal if write.is_safe}
            primary.command("replication", "resync")
            if fate == "returned":
                # The primary keeps a queue of versions, whose keys the standby will write again.
                standby.kill()
            load.advance()
            load.is_dying = True
            primary.kill()
        if fate == "returned":
            standby.start()
        else:
            shutil.rmtree(disk)
            for write in load.journal:
                write.is_safe = id(write) in replicated
            load.settle(contents(standby.s3, bucket))

        assert "NOT VERIFIED" in standby.command("replication", "failover", "primary").stdout
        with load.on(standby):
            users += [standby.add_user(f"at-standby-{number}"), standby.new_keys("key", "add", "app")]
            if fate == "restored":
                primary.command("restore", repository, disk, "--key-file", key_file)
            primary.start()
            # A restored primary cannot tell the user that it lost from one that was revoked.
            consent = ["--overwrite"] if fate == "restored" else []
            assert standby.report("replication", "failback", "primary", *consent)["verified"]

        for site in pair:
            site.wait_until_sent(bucket)
        found = [contents(site.signed(users[-1]), bucket) for site in pair]
        load.settle(found[0])
        assert found == [load.expected()] * 2
        assert all(site.accepts(keys) for site in pair for keys in users)
        primary.command("replication", "verify")


@pytest.mark.full
def test_the_guide_sets_up_a_standby_and_fails_over_and_back(tmp_path):
    page, primary, standby = "guide/second-site.md", Site(tmp_path / "primary"), Site(tmp_path / "standby")
    # An operator who followed the migration guide still has its variables, which name the primary.
    variables = {
        "CAIRN_ENDPOINT": primary.url,
        "CAIRN_ROOT_ACCESS_KEY": primary.keys.access_key,
        "CAIRN_ROOT_SECRET_KEY": primary.keys.secret_key,
        "AWS_CONFIG_FILE": str(tmp_path / "profiles"),
    }
    for name, site in [("PRIMARY", primary), ("STANDBY", standby)]:
        variables |= {
            f"{name}_URL": site.url,
            f"{name}_KEY": site.keys.access_key,
            f"{name}_SECRET": site.keys.secret_key,
        }
        with (tmp_path / "profiles").open("a") as file:
            file.write(
                f"[profile {name.lower()}]\nregion = {REGION}\nendpoint_url = {site.url}\n"
                f"aws_access_key_id = {site.keys.access_key}\naws_secret_access_key = {site.keys.secret_key}\n"
            )

    def do(heading, page=page):
        follow(section(page, heading), tmp_path, variables)

    try:
        primary.start()
        standby.start()
        follow((DOCS / page).read_text().split("\n## ")[0], tmp_path, variables)
        do("Connect the sites")
        primary.stop()
        standby.stop()
        user = json.loads((tmp_path / "replicator.json").read_text())
        for site, name, other in [(primary, "standby", standby), (standby, "primary", primary)]:
            site.add_target(name, other.url, Keys(user["access_key"], user["secret_key"]))
            site.start()
        do("Set up the standby")
        # The replication user's rights are enough for later changes of tags.
        for tags in ([{"Key": "a", "Value": "1"}], []):
            primary.s3.put_object_tagging(Bucket="photos", Key="cat.txt", Tagging={"TagSet": tags})
            primary.wait_until_sent("photos")
            assert standby.s3.get_object_tagging(Bucket="photos", Key="cat.txt")["TagSet"] == tags
        do("Check the standby")
        do("Keep users and settings current")

        # The primary is lost with a write that it has not sent.
        standby.stop()
        primary.s3.put_object(Bucket="photos", Key="dog.txt", Body=b"outdated")
        primary.kill()
        standby.start()
        do("Fail over")
        primary.start()
        do("Fail back")

        primary.s3.put_object(Bucket="photos", Key="bird.txt", Body=b"tweet")
        primary.wait_until_sent("photos")
        expected = {"bird.txt": [b"tweet"], "cat.txt": [b"meow\n"], "dog.txt": [b"outdated", b"woof\n"]}
        assert [contents(site.s3, "photos")[0] for site in (primary, standby)] == [expected] * 2
        do("Rules", "reference/replication.md")
        assert ["replicate-archive" in site.cairn("export") for site in (primary, standby)] == [False, True]
    finally:
        primary.kill()
        standby.kill()
