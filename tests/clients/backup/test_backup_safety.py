"""Backups under mistakes and faults: prune, master keys, lost chunks, wrong destinations and interruptions."""

# ruff: noqa: F811

import json
import os
import re
import secrets
import shutil
import tarfile
import threading

import pytest

from conftest import BINARY, Keys
from harness.admin_api import admin
from harness.backup_site import BUCKET, flip, proxy, remote, shared, shared_server, site  # noqa: F401
from harness.data_fixture import Store
from harness.fixture_checks import FIXTURES
from harness.history import Cairn
from harness.saved import save
from harness.tools import eventually, run, tree


def back_up_a_change(site):
    """Returns the name of a new backup, and the file of a chunk that no earlier backup has."""
    before = site.files("chunks")
    site.put("changing")
    name = site.json("backup", site.dest)["name"]
    (chunk,) = set(site.files("chunks")) - set(before)
    return name, chunk


def test_prune_refuses_a_bare_m_and_asks_with_totals(shared):
    site = shared
    names = [back_up_a_change(site)[0] for _ in range(2)]
    refusal = site.refusal("backup", "prune", site.dest, "--keep-within", "6m")
    assert "6min" in refusal and "6months" in refusal
    assert site.json("backup", "prune", site.dest, "--keep-within", "1h30m")["kept"] == names

    cairn, before = Cairn(site.service.url, site.store.root), tree(site.dest)
    prune = ["backup", "prune", site.dest, "--key-file", site.key]
    question = cairn.fails(*prune, "--keep-last", 1, typed="no")
    assert names[0] in question and "1 of 2 backups" in question and "1 chunk." in question
    assert tree(site.dest) == before
    assert cairn.json(*prune, "--keep-last", 1, typed="yes")["kept"] == names[1:]
    assert cairn.json(*prune, "--backup", names[1], "--yes", typed="no")["kept"] == []


@pytest.mark.parametrize(
    "damage", ["flipped", *(pytest.param(kind, marks=pytest.mark.full) for kind in ["missing", "metadata", "all"])]
)
def test_prune_keeps_a_good_backup_beside_a_damaged_one(shared, damage):
    site = shared
    names, chunks = map(list, zip(*(back_up_a_change(site) for _ in range(3)), strict=True))
    if damage in ("flipped", "metadata"):
        flip(chunks[2] if damage == "flipped" else site.dest / "metadata" / names[2] / "0-frames-0")
    else:
        for chunk in chunks if damage == "all" else chunks[2:]:
            chunk.unlink()
    done = site.run("backup", "prune", site.dest, "--keep-last", 1, "--json")
    assert json.loads(done.stdout)["kept"] == (names if damage == "all" else names[1:])
    assert f"{names[2]} is damaged" in done.stderr
    site.run("backup", "verify", site.dest, "--backup", names[1], "--read-data", ok=damage != "all")


def test_a_lost_chunk_of_a_locked_object_makes_backups_partial_which_never_count_as_complete(site):
    complete = site.json("backup", site.dest)["name"]
    completed_ms = site.store.cairn(site.service, "status")["backup"]["last_completed_ms"]
    body = os.urandom(40_000)
    site.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": "2099-01-01T00:00:00Z"}
    site.s3.put_object(Bucket="locked", Key="ledger", Body=body, **lock)
    site.put("intact")
    for path in site.directory.glob("disk*/chunks/**/segments/*"):
        if (at := path.read_bytes().find(body[1000:1064])) >= 0:
            flip(path, at)

    refusal = site.refusal("backup", site.dest)
    assert len(site.names()) == 2
    assert "is partial" in refusal and len(site.files("chunks")) == 1
    newest = site.json("backup", site.dest, ok=False)
    assert (newest["partial"], newest["lost_chunks"]) == (True, 1)
    assert site.json("backup", "prune", site.dest, "--keep-last", 1)["kept"] == [complete, newest["name"]]
    reports = site.json("backup", "verify", site.dest, ok=False)["backups"]
    assert [(report["complete"], report["partial"]) for report in reports] == [(True, False), (False, True)]
    assert site.run("backup", "list", site.dest).stdout.count(" partial\n") == 1
    assert "ledger" in site.run("backup", "ls", site.dest, "--backup", newest["name"], "--damaged", ok=None).stdout

    backups, status = (admin(site.service.url, site.store.root, f"GET {path}").json() for path in ["backup", "status"])
    assert (backups["last_completed"]["name"], backups["last_partial"]["name"]) == (complete, newest["name"])
    assert status["backup"] == {"running": False, "last_completed_ms": completed_ms, "lost_chunks": 1}
    assert any("backup is partial" in warning for warning in status["warnings"])


def restart(site, *flags, master_keys):
    site.service = site.store.start(*flags, master_keys=master_keys)
    site.s3 = site.service.client()
    site.environment["CAIRN_ENDPOINT"] = site.service.url


def test_after_a_rotation_verify_names_or_checks_the_master_key_of_each_backup(site):
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    restart(site, master_keys=[old])
    site.put("encrypted", ServerSideEncryption="AES256")
    site.run("backup", site.dest)
    restart(site, master_keys=[new, old])
    rotation = run(BINARY, "key", "rotate", env=os.environ | site.environment)
    site.run("backup", site.dest)

    verify = ["backup", "verify", site.dest]
    text = site.run(*verify).stdout
    assert "is complete" not in text
    old_id, new_id = re.findall(r"master key ([0-9a-f]{8})", text)
    assert old_id != new_id and "Keep a copy of any old master key" in rotation.stderr
    only_new = save(site.directory / "master", new)
    reports = site.json(*verify, "--master-key-file", only_new, ok=False)["backups"]
    assert [(one["complete"], one["missing_master_keys"]) for one in reports] == [(False, [old_id]), (True, [])]
    assert site.run(*verify, "--master-key-command", f"echo {new}; echo {old}").stdout.count("is complete") == 2


@pytest.mark.full
def test_a_backup_records_the_keys_of_deleted_buckets_history_and_access_keys(site):
    def cairn(*words):
        run(BINARY, *words, env=os.environ | site.environment)

    def keys():
        found = site.json("backup", site.dest)["keys"]
        return len(found["master"]), found["kms"]

    site.put("default", ServerSideEncryption="AES256")
    cairn("user", "add", "anna")
    assert keys() == (0, [])
    first, second, third = (secrets.token_hex(32) for _ in range(3))
    kms = save(site.directory / "kms", "".join(f"{name}:{secrets.token_hex(32)}\n" for name in ["a", "b", "unused"]))
    restart(site, "--kms-key-file", kms, master_keys=[first])
    site.put("object", ServerSideEncryption="aws:kms", SSEKMSKeyId="a")
    cairn("snapshot", "create", BUCKET, "before")
    site.put("object", ServerSideEncryption="aws:kms", SSEKMSKeyId="b")
    cairn("key", "add", "anna")

    restart(site, master_keys=[second, first])
    site.s3.create_bucket(Bucket="deleted")
    cairn("history", "window", "deleted", "7d")
    site.s3.put_object(Bucket="deleted", Key="a", Body=b"a", ServerSideEncryption="AES256")
    site.s3.delete_object(Bucket="deleted", Key="a")
    site.s3.delete_bucket(Bucket="deleted")

    restart(site, master_keys=[third, second, first])
    cairn("user", "add", "ben")
    assert keys() == (3, ["a", "b"])
    cairn("key", "rotate")
    assert keys() == (1, ["a", "b"])


def test_an_alias_is_not_taken_for_a_directory(shared, remote, monkeypatch):
    site = shared
    monkeypatch.chdir(site.directory)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(site.directory))
    (site.directory / "cairn").mkdir()
    root, aliases = remote.store.root, site.directory / "cairn" / "aliases.toml"
    keys = f'access_key = "{root.access_key}"\nsecret_key = "{root.secret_key}"\n'
    save(aliases, f'[own]\nurl = "{site.service.url}"\n[offsite]\nurl = "{remote.service.url}"\n{keys}')
    assert "its own backup" in site.refusal("backup", "own/vault")
    assert "offsite/BUCKET" in site.refusal("backup", "offsite")
    assert "both name a store" in site.refusal("backup", "offsite/vault", "--s3-endpoint", site.service.url)
    name = site.json("backup", "offsite/vault/a")["name"]
    remote.s3.head_object(Bucket="vault", Key=f"a/backups/{name}")
    assert name in site.run("backup", "list", "offsite/vault/a").stdout
    assert not (site.directory / "offsite").exists()
    assert f"new repository in {site.directory}/offsite/vault" in site.run("backup", "./offsite/vault").stdout
    assert "write ./offsite/vault" in site.refusal("backup", "offsite/vault")
    aliases.write_text("not TOML")
    site.run("backup", "list", "offsite/vault")
    assert "cannot check" in site.refusal("backup", "offsite/other")


def test_a_repository_that_is_gone_is_created_again_only_with_init(shared, monkeypatch):
    site = shared
    first = site.json("backup", site.dest)
    shutil.rmtree(site.dest)
    assert "--init" in site.refusal("backup", site.dest)
    site.dest.mkdir()
    monkeypatch.chdir(site.directory)
    assert "--init" in site.refusal("backup", "backups/", CAIRN_BACKUP_INIT="false")
    assert first["new_repository"] and site.files() == []
    assert site.json("backup", site.dest, CAIRN_BACKUP_INIT="true")["new_repository"]
    assert not site.json("backup", site.dest, "--init")["new_repository"]


@pytest.mark.full
def test_a_cluster_of_level_4_knows_only_that_it_had_a_repository(tmp_path, request):
    with tarfile.open(FIXTURES / "level-4.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = Store(tmp_path, 4)
    request.addfinalizer(store.process.kill)
    verified = run(BINARY, "backup", "verify", tmp_path / "backup", "--json", env=os.environ | store.environment)
    # That release recorded no keys, so they come from the metadata.
    report = json.loads(verified.stdout)["backups"][0]
    assert (len(report["keys"]["master"]), report["missing_master_keys"]) == (1, [])
    store.cairn("backup", tmp_path / "backup")
    shutil.rmtree(tmp_path / "backup")
    assert "--init" in store.cairn("backup", tmp_path / "backup", ok=False)
    store.cairn("backup", tmp_path / "backup", "--init")


def test_a_cluster_is_recognized_under_another_name_and_with_a_users_keys(shared):
    site = shared
    user = site.store.cairn(site.service, "user", "add", "keeper")
    s3 = site.service.client(Keys(user["access_key"], user["secret_key"]))
    s3.create_bucket(Bucket="vault")
    keys = {"CAIRN_BACKUP_ACCESS_KEY": user["access_key"], "CAIRN_BACKUP_SECRET_KEY": user["secret_key"]}
    store = f"http://localhost:{site.service.port}"
    assert "its own backup" in site.refusal("backup", "s3://vault", "--s3-endpoint", store, **keys)
    assert s3.list_objects_v2(Bucket="vault")["KeyCount"] == 0


def test_a_backup_starts_again_if_the_node_restarts_while_its_metadata_is_copied(site):
    site.put("a")
    restarts, lock = [site.start], threading.Lock()

    def restart_once(_, path):
        with lock:
            if "/frames/" in path and restarts:
                restarts.pop()()

    with proxy(site, restart_once) as url:
        assert "attempt 2 of 5" in site.run("backup", site.dest, "--endpoint", url).stderr
    (report,) = site.json("backup", "verify", site.dest, "--read-data")["backups"]
    backups = admin(site.service.url, site.store.root, "GET backup").json()
    assert (backups["running"], backups["last_completed"]["name"]) == (False, report["name"])


@pytest.mark.full
def test_a_backup_starts_again_if_a_voter_moves_while_its_metadata_is_copied(site):
    site.store.disks = [site.directory / f"four{number}" for number in range(4)]
    site.start()
    drained, lock = [], threading.Lock()

    def groups():
        return json.dumps(admin(site.service.url, site.store.root, "GET status").json()["groups"])

    def is_served(frame):
        return admin(site.service.url, site.store.root, f"GET {frame.partition('/admin/v1/')[2]}").ok

    def drain_once(_, path):
        with lock:
            if "/frames/" in path and not drained:
                disk = path.split(".")[-2]
                drained.append(disk in groups() and is_served(path))
                site.store.cairn(site.service, "disk", "drain", disk)
                # A replica serves its export until it is deleted, shortly after it has left its group.
                eventually(lambda: disk not in groups() and not is_served(path))

    with proxy(site, drain_once) as url:
        assert "attempt 2 of 5" in site.run("backup", site.dest, "--endpoint", url).stderr
    assert drained == [True]
    assert site.json("backup", "verify", site.dest)["complete"]


@pytest.mark.full
@pytest.mark.parametrize(("status", "attempts"), [(409, 5), (403, 1)])
def test_the_attempts_to_copy_the_metadata_are_bounded(shared, status, attempts):
    paths = []

    def refuse_frames(_, path):
        paths.append(path)
        return status if "/frames/" in path else None

    with proxy(shared, refuse_frames) as url:
        assert "cannot read the metadata" in shared.refusal("backup", shared.dest, "--endpoint", url)
    assert sum(path.endswith("/sessions") for path in paths) == attempts
    assert shared.names() == []
