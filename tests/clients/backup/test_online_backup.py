"""`cairn backup` and its subcommands, against a running cluster. test_restore.py restores backups."""

# ruff: noqa: F811

import contextlib
import json
import os
import secrets
import signal
import subprocess
import threading
import time

import pytest

from conftest import BINARY, Keys
from harness.backup_site import BUCKET, flip, proxy, remote, shared, shared_server, site  # noqa: F401
from harness.pages import follow, section
from harness.saved import WAYS, save
from harness.tools import eventually, run, tree

PAGE = "reference/backup.md"


@contextlib.contextmanager
def stalled_backup(site, after):
    """A backup that has copied `after` chunks and waits for the next. Yields the process and `finish()`."""
    requests, stalled, resume = [], threading.Event(), threading.Event()

    def intercept(_, path):
        if "/backup/chunks/" in path:
            requests.append(path)
            if len(requests) > after:
                stalled.set()
                resume.wait()

    def finish():
        resume.set()
        return child.communicate(timeout=120)

    with proxy(site, intercept) as url:
        command = site.command("backup", site.dest, "--workers", 1, "--endpoint", url, "--json")
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen(command, env=os.environ | site.environment, **pipes) as child:
            try:
                eventually(lambda: stalled.is_set() or child.poll() is not None)
                assert stalled.is_set(), child.stderr.read()
                yield child, finish
            finally:
                child.kill()
                resume.set()


def test_a_second_backup_copies_only_new_chunks(site):
    site.put("a", "b")
    site.put("encrypted", size=200_000, ServerSideEncryption="AES256")
    site.put("inline", size=100)
    first = site.json("backup", site.dest)
    assert (first["chunks"], first["copied_chunks"], first["copied_bytes"]) == (3, 3, 280_000)
    before = {path: path.stat().st_ino for path in site.files("chunks")}

    site.put("c")
    site.s3.delete_object(Bucket=BUCKET, Key="a")
    second = site.json("backup", site.dest)
    assert (second["chunks"], second["copied_chunks"], second["chunk_bytes"]) == (3, 1, 280_000)
    assert {path: path.stat().st_ino for path in before} == before
    assert site.names() == [first["name"], second["name"]]
    assert second["name"] in site.run("backup", "list", site.dest).stdout
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]
    assert site.files("locks") == site.files("tmp") == []


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGINT])
@pytest.mark.sample(2)
def test_an_interrupted_backup_is_not_listed_and_the_next_resumes(site, how):
    site.put(*"abcde")
    with stalled_backup(site, after=3) as (child, _):
        child.send_signal(how)
        assert child.wait(60) != 0
    assert len(site.files("locks")) == (how == signal.SIGKILL)
    assert site.names() == []
    assert "no complete backup" in site.refusal("backup", "verify", site.dest)

    resumed = site.json("backup", site.dest)
    assert (resumed["chunks"], resumed["copied_chunks"]) == (5, 2)
    pruned = site.json("backup", "prune", site.dest)
    assert (pruned["deleted"], pruned["deleted_chunks"]) == ([], 0) and pruned["freed_bytes"] > 0
    assert [path.name for path in (site.dest / "metadata").iterdir()] == [resumed["name"]]
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


@pytest.mark.parametrize("site", [{"flags": ["--gc-grace", "2s"]}], indirect=True)
def test_a_running_backup_excludes_a_prune_and_keeps_its_moment(site):
    def garbage_after_collection():
        site.store.cairn(site.service, "gc", "run")
        return sum(group["garbage_manifests"] for group in site.store.cairn(site.service, "gc", "status")["groups"])

    site.put(*"abc")
    with stalled_backup(site, after=1) as (child, finish):
        assert "locked by a running backup" in site.refusal("backup", "prune", site.dest)
        assert len(site.files("chunks")) == 1
        site.put("later")
        for key in "abc":
            site.s3.delete_object(Bucket=BUCKET, Key=key)
        overdue = time.monotonic() + 3
        eventually(lambda: time.monotonic() > overdue)
        assert garbage_after_collection() == 3
        out, errors = finish()
        assert child.returncode == 0, errors
    assert json.loads(out)["chunks"] == 3
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]
    eventually(lambda: garbage_after_collection() == 0)


@pytest.mark.full
def test_a_backup_continues_after_a_restart_of_the_server(site):
    site.put(*"abc")
    with stalled_backup(site, after=1) as (child, finish):
        site.start()
        out, errors = finish()
        assert (child.returncode, errors) == (0, "")
    assert json.loads(out)["copied_chunks"] == 3
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


@pytest.mark.parametrize(
    "site", [{"disks": 3}, {"disks": 3, "flags": ["--redundancy", "2+1"]}], indirect=True, ids=["copies", "shards"]
)
def test_a_damaged_chunk_is_read_from_other_disks_and_a_lost_one_makes_the_backup_partial(site):
    size = 1 << 20
    damaged, lost = site.put("damaged", "lost", size=size)

    def is_stored(key):
        (chunk,) = site.store.cairn(site.service, "explain", f"s3://{BUCKET}/{key}")["chunks"]
        return [piece["state"] for piece in chunk["copies"]] == ["whole"] * 3

    def places(needle):
        segments = sorted(site.directory.glob("disk*/chunks/**/segments/*"))
        return [(path, at) for path in segments if (at := path.read_bytes().find(needle)) >= 0]

    eventually(lambda: is_stored("damaged") and is_stored("lost"))
    # Two of three copies, or one shard. The lost chunk has the same block damaged in all copies, or in two shards.
    for path, at in places(damaged[1000:1064])[:2] + places(lost[1000:1064]) + places(lost[size // 2 + 1000 :][:64]):
        flip(path, at)
    assert "lost 1 chunk" in site.refusal("backup", site.dest)
    (partial,) = site.names()
    site.s3.delete_object(Bucket=BUCKET, Key="lost")
    summary = site.json("backup", site.dest)
    assert (summary["chunks"], summary["copied_chunks"]) == (1, 0)
    assert site.json("backup", "prune", site.dest, "--keep-last", 1)["deleted"] == [partial]
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


def test_a_backup_that_lost_its_lock_or_its_hold_writes_no_index(site):
    site.put("a")
    with stalled_backup(site, after=0) as (child, finish):
        site.files("locks")[0].unlink()
        assert "lost the lock" in finish()[1] and child.returncode == 1
    with proxy(site, lambda _, path: 409 if path.endswith("/renew") else None) as url:
        assert "cannot renew" in site.refusal("backup", site.dest, "--endpoint", url)
    assert site.names() == []


@pytest.mark.full
def test_transient_errors_are_retried_and_a_chunk_that_returns_completes_a_partial_backup(site):
    site.put(*"abc")
    seen, lost = set(), []

    def lose_one(_, path):
        if "/backup/chunks/" in path:
            lost.append(path)
            return 404 if path == lost[0] else None

    def fail_once(_, path):
        if path not in seen and ("/frames/" not in path or "/frames/1?" in path):
            seen.add(path)
            return 503

    with proxy(site, lose_one) as url:
        refusal = site.refusal("backup", site.dest, "--endpoint", url)
    assert f"backup {site.names()[0]} is partial: the cluster has lost 1 chunk " in refusal
    with proxy(site, fail_once) as url:
        assert site.json("backup", site.dest, "--endpoint", url)["copied_chunks"] == 1
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


@pytest.mark.full
def test_missing_and_damaged_chunks_are_named_and_later_backups_replace_them(site):
    site.put(*"abcd")
    name = site.json("backup", site.dest)["name"]
    missing, truncated, flipped, _ = site.files("chunks")
    missing.unlink()
    os.truncate(truncated, 1000)
    flip(flipped)

    def faults(*flags):
        (report,) = site.json("backup", "verify", site.dest, "--backup", name, *flags, ok=False)["backups"]
        return {site.dest / fault["object"]: fault["problem"] for fault in report["faults"]}

    assert faults() == {missing: "missing", truncated: "damaged"}
    assert faults("--read-data") == {missing: "missing", truncated: "damaged", flipped: "damaged"}
    assert f"{missing.name} is missing" in site.run("backup", "verify", site.dest, ok=False).stdout

    assert site.json("backup", site.dest)["copied_chunks"] == 2
    assert faults("--read-data") == {flipped: "damaged"}
    assert site.json("backup", site.dest, "--repair")["repaired_chunks"] == 1
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


def test_a_backup_with_damaged_metadata_is_refused_and_can_be_deleted(site):
    site.put("a")
    bad_frames, bad_index, good = (site.json("backup", site.dest)["name"] for _ in range(3))
    flip(site.dest / "metadata" / bad_frames / "0-frames-0")
    flip(site.dest / "backups" / bad_index)
    reports = site.json("backup", "verify", site.dest, ok=False)["backups"]
    assert {report["name"]: report["damaged"] for report in reports} == {bad_frames: 1, bad_index: 1, good: 0}
    assert site.json("backup", "list", site.dest, ok=False)["damaged"] == [bad_index]

    assert f"--backup {bad_index}" in site.refusal("backup", "prune", site.dest, "--keep-last", 1)
    site.run("backup", "prune", site.dest, "--backup", bad_frames, "--backup", bad_index)
    assert site.names() == [good]
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


def test_a_prune_deletes_only_what_the_kept_backups_do_not_need(site):
    site.put("constant")
    names = []
    for _ in range(3):
        site.put("changing")
        names.append(site.json("backup", site.dest)["name"])
    before = tree(site.dest)
    planned = site.json("backup", "prune", site.dest, "--keep-last", 2, "--dry-run")
    assert (planned["deleted"], planned["kept"], planned["deleted_chunks"]) == (names[:1], names[1:], 1)
    assert site.json("backup", "prune", site.dest, "--keep-within", "1d")["deleted"] == []
    assert "has no backup" in site.refusal("backup", "prune", site.dest, "--backup", "../key")
    assert "--keep-last" in site.refusal("backup", "prune", site.dest, "--keep-last", 0)
    assert tree(site.dest) == before

    assert site.json("backup", "prune", site.dest, "--keep-last", 2) == planned | {"dry_run": False}
    assert site.json("backup", "prune", site.dest, "--keep-within", "1ms")["kept"] == names[2:]
    assert len(site.files("chunks")) == 2
    assert site.json("backup", "verify", site.dest, "--read-data")["complete"]


def test_the_key_file_is_required_private_and_read_however_it_was_saved(shared):
    site = shared
    assert "--key-file" in run(BINARY, "backup", site.dest, env=os.environ | site.environment, ok=False).stderr
    name, key = site.json("backup", site.dest)["name"], site.key.read_text()
    for way in WAYS:
        save(site.key, key, way)
        assert site.names() == [name], way

    before = tree(site.dest)
    save(site.key, secrets.token_hex(32))
    for action in ([], ["list"], ["verify"], ["prune"]):
        assert "wrong key" in site.refusal("backup", *action, site.dest)
    save(site.key, "hunter2\n")
    assert "fewer than 32 characters" in site.refusal("backup", site.dest)
    save(site.key, key).chmod(0o660)
    assert "chmod 600" in site.refusal("backup", site.dest)
    assert tree(site.dest) == before


def test_an_unusable_destination_is_refused_with_its_cause(shared):
    site = shared
    assert "holds no backups" in site.refusal("backup", "list", site.dest)
    assert not site.dest.exists()
    assert "needs an empty destination" in site.refusal("backup", site.directory)
    assert "s3://BUCKET/PREFIX" in site.refusal("backup", "list", f"{site.service.url}/vault")
    assert "--s3-endpoint" in site.refusal("backup", "s3://vault")
    assert "write s3://vault/a" in site.refusal("backup", "list", "vault/a", "--s3-endpoint", site.service.url)
    assert "its own backup" in site.refusal("backup", f"s3://{BUCKET}", "--s3-endpoint", site.service.url)
    # The cluster's keys are in the environment, and are not used.
    listing = ["backup", "list", f"s3://{BUCKET}", "--s3-endpoint", site.service.url]
    assert "CAIRN_BACKUP_ACCESS_KEY" in site.refusal(*listing)


def test_only_root_can_back_up(shared):
    site = shared
    site.put("a")
    user = site.store.cairn(site.service, "user", "add", "anna")
    keys = {"CAIRN_ROOT_ACCESS_KEY": user["access_key"], "CAIRN_ROOT_SECRET_KEY": user["secret_key"]}
    assert "AccessDenied" in site.refusal("backup", site.dest, **keys)
    assert not site.dest.exists()
    assert "AccessDenied" in site.refusal("backup", site.dest, "--init", **keys)
    assert [path.name for path in site.files()] == ["cairn-backup.copy.json", "cairn-backup.json"]


def test_the_destination_holds_no_plaintext_and_no_secret(site):
    bodies = site.put("confidential-key") + site.put("inline", size=12_000)
    user = site.store.cairn(site.service, "user", "add", "confidential-user")
    requested = []
    with proxy(site, lambda _, path: requested.append(path)) as url:
        done = site.run("backup", site.dest, "--endpoint", url)
    (chunk_hash,) = (path.split("?")[0][-64:] for path in requested if "/backup/chunks/" in path)
    stored = b"\n".join(str(path.relative_to(site.dest)).encode() + path.read_bytes() for path in site.files())
    assert len(stored) > 52_000

    keys = [user["access_key"], user["secret_key"], site.key.read_text().strip(), chunk_hash[2:]]
    keys += [value for name, value in site.store.environment.items() if name != "CAIRN_RESERVE"]
    samples = [b"confidential", *(key.encode() for key in keys), *(body[1000:1016] for body in bodies)]
    assert [sample for sample in samples if sample in stored + (done.stdout + done.stderr).encode()] == []


def test_an_s3_store_holds_backups(site, remote):
    site.environment |= remote.credentials
    site.dest, store = "s3://vault/site a/", ["--s3-endpoint", remote.service.url, "--s3-region", "eu-west-1"]
    remote.s3.put_object(Bucket="vault", Key="site a2/other", Body=b"")
    site.put("a", "b")
    assert site.json("backup", site.dest, *store)["copied_chunks"] == 2
    site.put("a")
    second = site.json("backup", site.dest, *store)
    assert second["copied_chunks"] == 1
    assert site.json("backup", "prune", site.dest, *store, "--keep-last", 1)["deleted_chunks"] == 1
    assert site.json("backup", "verify", site.dest, *store, "--read-data")["complete"]

    keys = [entry["Key"] for entry in remote.s3.list_objects_v2(Bucket="vault")["Contents"]]
    assert "site a2/other" in keys and not [key for key in keys if "/locks/" in key]
    chunk, _ = (key for key in keys if "/chunks/" in key)
    remote.s3.delete_object(Bucket="vault", Key=chunk)
    (report,) = site.json("backup", "verify", site.dest, *store, ok=False)["backups"]
    assert report["faults"] == [{"problem": "missing", "object": chunk.removeprefix("site a/")}]

    assert "NoSuchBucket" in site.refusal("backup", "s3://absent", *store)
    assert "SignatureDoesNotMatch" in site.refusal("backup", site.dest, *store, CAIRN_BACKUP_SECRET_KEY="wrong")
    https = ["--s3-endpoint", remote.service.url.replace("http:", "https:"), "--s3-ca", site.key]
    assert "no PEM certificate" in site.refusal("backup", "list", site.dest, *https)


@pytest.mark.full
def test_keys_that_can_only_read_the_store_verify_but_do_not_back_up(site, remote):
    store = ["--s3-endpoint", remote.service.url]
    site.run("backup", "s3://vault", *store, **remote.credentials)
    user = remote.store.cairn(remote.service, "user", "add", "reader")
    reader = Keys(user["access_key"], user["secret_key"])
    allow = {
        "Effect": "Allow",
        "Principal": {"AWS": "arn:aws:iam::000000000000:user/reader"},
        "Action": ["s3:GetObject", "s3:ListBucket"],
        "Resource": ["arn:aws:s3:::vault", "arn:aws:s3:::vault/*"],
    }
    remote.s3.put_bucket_policy(Bucket="vault", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    site.environment |= {"CAIRN_BACKUP_ACCESS_KEY": reader.access_key, "CAIRN_BACKUP_SECRET_KEY": reader.secret_key}
    assert "without a lock" in site.run("backup", "verify", "s3://vault", *store).stderr
    assert "cannot lock" in site.refusal("backup", "s3://vault", *store)


@pytest.mark.full
def test_a_listing_of_several_pages_is_read_to_its_end(site, remote):
    site.environment |= remote.credentials | {"CAIRN_BACKUP_ENDPOINT": remote.service.url}
    site.run("backup", "s3://vault")
    for number in range(1001):
        remote.s3.put_object(Bucket="vault", Key=f"chunks/00/{number:062x}", Body=b"")
    assert site.json("backup", "prune", "s3://vault")["deleted_chunks"] == 1001


@pytest.mark.needs("openssl")
def test_the_commands_of_the_page_work(site, remote):
    site.put("a")
    local = f"""```sh
(umask 077; set -C; openssl rand -hex 32 > backup.key)
cairn backup {site.dest} --key-file backup.key
cairn backup list {site.dest} --key-file backup.key
cairn backup verify {site.dest} --key-file backup.key
cairn backup prune {site.dest} --keep-last 7 --keep-within 30d --dry-run --key-file backup.key
```
"""
    text = local + section(PAGE, "Back up to an S3 store")
    follow(text, site.directory, site.environment | remote.credentials | {"STORE": remote.service.url})
    site.key = site.directory / "backup.key"
    assert len(site.names()) == 1
    assert remote.s3.list_objects_v2(Bucket="vault", Prefix="site-a/backups/")["KeyCount"] == 1
