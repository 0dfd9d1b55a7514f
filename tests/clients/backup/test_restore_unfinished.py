"""An unfinished restore exempts only the awaited chunks from checks, and the repository keeps their backup."""

# ruff: noqa: F811

import itertools
import json
import os
import shutil
import tarfile
import time

import pytest

from conftest import BINARY
from harness.data_fixture import Store
from harness.fixture_checks import FIXTURES
from harness.restore_nodes import SIZES, is_intact, problems, small, start_without_chunks, status  # noqa: F401
from harness.restore_site import (
    KIB,
    Repository,
    content,
    flip,
    sites,  # noqa: F401
    status_of,
)
from harness.tools import eventually, run

NEW_SIZE = 20 * KIB


def copy_of(repository, directory):
    copy = Repository(directory)
    shutil.copytree(repository.path, copy.path, ignore=shutil.ignore_patterns("awaited.*"))
    return copy


def fsck(site):
    return json.loads(run(BINARY, "fsck", "--json", env=site.environment(), ok=False).stdout)


def test_chunks_that_were_written_or_have_arrived_are_reported_as_lost(small, sites, tmp_path):
    site, damaged = start_without_chunks(sites(1), small), copy_of(small, tmp_path)
    # The chunk of `largest` stays awaited, and the two others arrive.
    flip(damaged.files("chunks")[-1])
    site.cairn("restore", *damaged.words, "--chunks", ok=False)
    site.s3.put_object(Bucket="bucket", Key="new", Body=content(NEW_SIZE))
    site.kill()
    shutil.rmtree(site.disks[0] / "chunks")
    site.start()

    eventually(lambda: status(site)["lost_chunks"] == 3, seconds=20)
    assert {"data-lost", "restore-unfinished"} <= problems(site)
    report = fsck(site)
    assert report["damaged"] == [f"s3://bucket/{key}" for key in ("deleted", "kept", "new")]
    assert report["awaited_chunks"] == 1
    assert "written after the backup" in site.cairn("restore", *small.words, "--chunks", ok=False)


@pytest.mark.full
def test_a_read_tells_an_awaited_chunk_from_a_lost_one(small, sites):
    site = start_without_chunks(sites(1), small)
    # These bytes are in the backup too, but now an acknowledged write relies on them.
    site.s3.put_object(Bucket="bucket", Key="again", Body=content(SIZES["kept"], "kept"))
    site.kill()
    shutil.rmtree(site.disks[0] / "chunks")
    site.start()
    found = {key: status_of(site.s3.get_object, Bucket="bucket", Key=key) for key in ("again", "largest")}
    assert found == {"again": 500, "largest": 503}


def disk_id(path):
    return json.loads((path / "cairn.json").read_text())["disk"]


def wait_until_settled(site):
    """The fixture of level 6 also has replication rules without a target."""
    eventually(lambda: {kind for kind in problems(site) if "replication" not in kind} == {"restore-unfinished"})


def unplug_three_disks(site):
    """Takes away three disks that leave every group a majority, and returns their ids once they are out."""
    groups = [{voter["disk"] for voter in group["voters"]} for group in status(site)["groups"]]
    paths = {disk_id(path): path for path in site.disks}
    candidates = itertools.combinations(paths, 3)
    chosen = next(ids for ids in candidates if all(len(voters.intersection(ids)) <= 1 for voters in groups))
    site.cairn("config", "set", "out-after", "3s", "--yes")
    for disk in chosen:
        paths[disk].rename(paths[disk].with_suffix(".away"))
    eventually(lambda: sum(disk["state"] == "out" for disk in status(site)["disks"]) == 3, seconds=120)
    return chosen


def start_restore_of_level_6(site, directory):
    with tarfile.open(FIXTURES / "level-6.tar.gz") as tar:
        tar.extractall(directory, [member for member in tar if member.name.startswith("restoring")])
    store = Store(directory / "restoring", 6)
    store.process.kill()
    site.variables |= {name: value for name, value in store.environment.items() if "REPLICATION" not in name}
    site.disks[:3] = [store.directory / disk for disk in store.disks]
    site.start().s3.create_bucket(Bucket="bucket")


@pytest.mark.full
@pytest.mark.parametrize("level", [6, "newest"])
def test_disks_with_the_only_copies_of_new_objects_are_not_removed_without_consent(small, sites, tmp_path, level):
    site = sites(7)
    if level == 6:
        start_restore_of_level_6(site, tmp_path)
    else:
        start_without_chunks(site, small)
    wait_until_settled(site)
    keys = [f"new/{number}" for number in range(400)]
    for key in keys:
        site.s3.put_object(Bucket="bucket", Key=key, Body=content(NEW_SIZE, key))
    wait_until_settled(site)
    missing = unplug_three_disks(site)

    # The other disks take over the rows meanwhile, which must not make the missing ones seem unneeded.
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        report = status(site)
        assert report["tolerance"]["disks"] == 0 and "--force" not in json.dumps(report["problems"]), report
        time.sleep(0.5)
    assert "data-unavailable" in problems(site)
    removals = [run(BINARY, "disk", "remove", disk, "--force", env=site.environment(), ok=None) for disk in missing]
    assert all("would lose data" in removal.stderr for removal in removals), removals
    if level == 6:
        return

    for disk in missing:
        site.cairn("disk", "remove", disk, "--accept-data-loss")
    lost = [key for key in keys if status_of(site.s3.get_object, Bucket="bucket", Key=key) != 200]
    eventually(lambda: status(site)["lost_chunks"] == len(lost) > 0)
    assert fsck(site)["damaged"] == sorted(f"s3://bucket/{key}" for key in lost)


@pytest.mark.full
def test_awaited_chunks_do_not_keep_a_replaced_disk_in_the_cluster(small, sites):
    site = start_without_chunks(sites(4), small)
    wait_until_settled(site)
    replaced = disk_id(site.disks[3])
    site.kill()
    shutil.rmtree(site.disks[3])
    site.disks[3].mkdir()
    site.start()
    eventually(lambda: all(disk["id"] != replaced or disk["state"] == "removed" for disk in status(site)["disks"]))


@pytest.fixture
def outdated(sites):
    """A repository, and the name of the older of its two backups. Only that one has the object `kept`."""
    site = sites(1).start("--metadata-groups", "1")
    site.s3.create_bucket(Bucket="bucket")
    site.s3.put_object(Bucket="bucket", Key="kept", Body=content(SIZES["kept"], "kept"))
    [index] = site.back_up().files("backups")
    site.s3.delete_object(Bucket="bucket", Key="kept")
    repository = site.back_up()
    site.kill()
    return repository, index.name


def prune(site, repository, *flags):
    """The backups that a prune to the newest one deletes."""
    return site.offline("backup", "prune", *repository.words, "--keep-last", "1", "--json", *flags)["deleted"]


def test_a_prune_keeps_the_awaited_backup_until_the_restore_ends(outdated, sites):
    repository, name = outdated
    site = start_without_chunks(sites(1), repository, "--backup", name)
    assert prune(site, repository) == []
    site.cairn("restore", *repository.words, "--chunks")
    assert is_intact(site, "kept", SIZES["kept"])
    assert prune(site, repository) == [name]


@pytest.mark.full
def test_a_prune_keeps_the_backup_of_an_interrupted_restore_in_one_step(outdated, sites):
    repository, name = outdated
    site, [chunk] = sites(1), repository.files("chunks")
    intact = chunk.read_bytes()
    flip(chunk)
    words = ["restore", *repository.words, *site.disks, "--backup", name]
    site.offline(*words, ok=False)
    chunk.write_bytes(intact)
    assert prune(site, repository) == []
    site.offline(*words)
    assert prune(site, repository) == [name]


@pytest.mark.full
def test_a_backup_is_kept_until_each_of_its_restores_is_given_up(outdated, sites):
    repository, name = outdated
    running, gone = (start_without_chunks(sites(1), repository, "--backup", name) for _ in range(2))
    clusters = [status(site)["cluster"] for site in (running, gone)]
    gone.kill()
    listed = running.offline("backup", "list", *repository.words, "--json")["backups"]
    assert [backup["awaited_by"] for backup in listed] == [sorted(clusters), []]
    words = ["backup", "prune", *repository.words]
    assert "awaits its chunks" in running.offline(*words, "--backup", name, ok=False)
    assert "keeps no backup" in running.offline(*words, "--abandon-restore", "0" * 32, ok=False)

    running.cairn("restore", *repository.words, "--chunks", "--abandon")
    assert f"--abandon-restore {clusters[1]}" in running.offline(*words, "--keep-last", "1")
    assert prune(running, repository, "--abandon-restore", clusters[1], "--dry-run") == [name]
    assert prune(running, repository) == []
    assert prune(running, repository, "--abandon-restore", clusters[1]) == [name]
    assert not repository.files("locks")


@pytest.mark.full
def test_a_second_run_releases_the_hold_that_an_interrupted_one_has_left(outdated, sites):
    repository, name = outdated
    site = start_without_chunks(sites(1), repository, "--backup", name)
    [hold] = repository.files("locks")
    site.cairn("restore", *repository.words, "--chunks")
    hold.touch()
    assert "awaits no chunks" in site.cairn("restore", *repository.words, "--chunks", ok=False)
    assert prune(site, repository) == [name]


@pytest.mark.full
@pytest.mark.parametrize("may_list_locks", [True, False])
def test_a_restore_with_read_only_keys_names_the_file_that_keeps_its_backup(outdated, sites, may_list_locks):
    repository, name = outdated
    store = sites(1).start()
    store.s3.create_bucket(Bucket="vault")
    for path in repository.files(""):
        store.s3.put_object(Bucket="vault", Key=str(path.relative_to(repository.path)), Body=path.read_bytes())
    reader = store.add_user("reader")
    allow = {
        "Effect": "Allow",
        "Principal": {"AWS": "arn:aws:iam::000000000000:user/reader"},
        "Action": ["s3:GetObject", "s3:ListBucket"],
        "Resource": ["arn:aws:s3:::vault", "arn:aws:s3:::vault/*"],
    }
    deny = allow | {"Effect": "Deny", "Action": "s3:ListBucket", "Condition": {"StringLike": {"s3:prefix": "locks*"}}}
    statements = [allow] if may_list_locks else [allow, deny]
    store.s3.put_bucket_policy(Bucket="vault", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    words = ["s3://vault", "--s3-endpoint", store.process.url, *repository.words[1:]]

    def credentials(keys):
        return {"CAIRN_BACKUP_ACCESS_KEY": keys.access_key, "CAIRN_BACKUP_SECRET_KEY": keys.secret_key}

    site = sites(1, **credentials(reader))
    output = site.offline("restore", *words, *site.disks, "--metadata-only", "--backup", name)
    hold = f"locks/awaited.{name}.{status(site.start())['cluster']}"
    assert "Do not prune" in output and hold in output
    store.s3.put_object(Bucket="vault", Key=hold, Body=b"")
    pruned = run(BINARY, "backup", "prune", *words, "--keep-last", "1", env=os.environ | credentials(store.root))
    assert f"keeping backup {name}" in pruned.stderr
    restored = run(BINARY, "restore", *words, "--chunks", env=site.environment() | credentials(reader))
    assert "--abandon-restore" in restored.stderr and is_intact(site, "kept", SIZES["kept"])
