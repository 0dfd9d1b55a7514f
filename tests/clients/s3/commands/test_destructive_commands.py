"""Commands that delete check first, ask on a terminal, and print an undo that works."""

# ruff: noqa: F811

import datetime
import json

import pytest

from harness.destructive_commands import b, cairn, deny, fill, printed_undo, service  # noqa: F401
from harness.history import Bucket, Cairn, new_name, read_tree, write_tree
from harness.tools import put_keys
from migration.test_import import stores  # noqa: F401


def test_a_terminal_is_asked_with_totals_before_the_first_change(cairn, b, tmp_path):
    before, path = fill(b, "d/a", "d/b", "d/c", "d2"), f"s3://{b}"
    write_tree(tmp_path, {"a": b"changed", "new": b"new"})
    for command, totals in [
        (("rm", "-rf", f"{path}/d", f"{path}/d/a"), "removes 3 objects (9 B)"),
        (("rm", f"{path}/d/*"), "cannot be undone"),
        (("mv", "-r", f"{path}/d", f"{path}/e"), "moves 3 objects (9 B)"),
        (("mirror", tmp_path, f"{path}/d"), "removes 2 objects (6 B)"),
        (("rb", "--force", path), "with 4 objects (11 B)"),
    ]:
        assert totals in cairn.fails(*command, typed="no")
        cairn(*command, "--dry-run", typed="no")
    assert b.contents() == before

    cairn("mirror", tmp_path, f"{path}/d", typed="yes")
    assert b.keys() == ["d/a", "d/new", "d2"]
    cairn("mv", "-r", f"{path}/d/", f"{path}/e", "--yes", typed="no")
    cairn("rm", f"{path}/d2", typed="no")
    fill(b, "f/a", "g")
    cairn("rm", "-r", f"{path}/e", f"{path}/f", typed="yes")
    assert b.keys() == ["g"]
    b.s3.create_multipart_upload(Bucket=b.name, Key="upload")
    assert "1 incomplete upload" in cairn.run("rb", "--force", path, typed="yes").stderr
    cairn.fails("ls", path, status=3)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("rm {0}/a {0}/d", "is a folder"),
        ("rm -r {0}/d --older-than 0m", "0min or 0months"),
    ],
)
def test_an_ambiguous_command_removes_nothing(cairn, b, line, advice):
    before = fill(b, "a", "d/a", "log", "log/a")
    done = cairn.run(*line.format(f"s3://{b}").split(), status=None)
    assert b.keys() == list(before)
    assert done.returncode and advice in done.stderr
    cairn("rm", "-r", f"s3://{b}/log/", f"s3://{b}/absent", "--older-than", "0h0m", status=3)
    assert b.keys() == ["a", "d/a", "log"]


@pytest.mark.parametrize("obstacle", ["snapshot", "unlisted snapshot", "AccessDenied", "held Lock", "timed Lock"])
def test_rb_does_not_empty_a_bucket_that_it_cannot_remove(cairn, s3, obstacle):
    b = Bucket.create(s3, ObjectLockEnabledForBucket="Lock" in obstacle)
    tomorrow = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
    locks = {
        "held Lock": {"ObjectLockLegalHoldStatus": "ON"},
        "timed Lock": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": tomorrow},
    }
    b["a"] = b"a"
    b.put("z", b"z", **locks.get(obstacle, {}))
    if "snapshot" in obstacle:
        cairn("snapshot", "create", b, "one")
    if action := {"unlisted snapshot": "s3:ListSnapshots", "AccessDenied": "s3:DeleteBucket"}.get(obstacle):
        deny(b, action)
    done = cairn.run("rb", "--force", f"s3://{b}", status=None)
    assert b.keys() == ["a", "z"]
    assert done.returncode and obstacle.split()[-1] in done.stderr


def test_undo_restores_from_a_snapshot_and_deletes_nothing(cairn, b):
    path = f"s3://{b}"
    fill(b, "u1/a", "u1/a.log", "u1/b +%", "u1/edited", "u10/a")
    b.put("u1/tagged", b"tagged", Tagging="k=v")
    cairn("snapshot", "create", b, "one")
    cairn("rm", "-rf", path)
    b["u1/new"], b["u1/edited"] = b"new", b"later"
    cairn("undo", f"{path}/u1/a")
    assert "--recursive" in cairn.fails("undo", f"{path}/u1")
    assert "did not exist at one" in cairn.fails("undo", f"{path}/u1/new")
    cairn.fails("undo", "-r", f"{path}/u", status=3)
    assert "skipped 3 objects" in cairn.run("undo", "-r", f"{path}/u1", "--since", "2020-01-01T00:00:00Z").stderr
    assert len(cairn.lines("undo", "-r", f"{path}/u1", "--dry-run")) == 3
    assert b.keys() == ["u1/a", "u1/edited", "u1/new"]
    assert [line["target"] for line in cairn.lines("undo", f"{path}/*/*.log")] == [f"{path}/u1/a.log"]

    deny(b, "s3:PutObject", "/u1/tagged")
    assert "u1/tagged" in cairn.fails("undo", "-r", f"{path}/u1", status=4)
    b.s3.delete_bucket_policy(Bucket=b.name)
    cairn("undo", "-r", f"{path}/u1")
    assert b.keys() == ["u1/a", "u1/a.log", "u1/b +%", "u1/edited", "u1/new", "u1/tagged"]
    assert b.head("u1/tagged")["TagCount"] == 1 and list(cairn.snapshots(b)) == ["one"]

    assert "This replaces" in cairn.fails("undo", f"{path}/u1/edited", typed="no")
    done = cairn.run("undo", f"{path}/u1/edited")
    assert b["u1/edited"] == b"u1/edited"
    cairn(*printed_undo(done))
    assert b["u1/edited"] == b"later"


@pytest.mark.parametrize("versioned", [False, pytest.param(True, marks=pytest.mark.full)])
def test_the_undo_of_a_repeated_rm_returns_to_before_the_first_attempt(cairn, s3, versioned):
    b = Bucket.create(s3, versioned)
    if not versioned:
        cairn("history", "window", b, "1h")
    fill(b, "it's/old")
    cairn("rm", f"s3://{b}/it's/old")
    before = fill(b, "it's/a", "it's/b")
    deny(b, "s3:DeleteObject", "/it's/b")
    cairn.fails("rm", "-r", f"s3://{b}/it's", status=4)
    s3.delete_bucket_policy(Bucket=b.name)
    done = cairn.run("rm", "-r", f"s3://{b}/it's/")
    assert b.keys() == []
    cairn(*printed_undo(done))
    assert b.contents() == before
    cairn("undo", f"s3://{b}/it's/old")


@pytest.mark.full
def test_undo_from_versions_names_an_object_that_only_history_holds(cairn, s3):
    b = Bucket.create(s3, versioned=True)
    fill(b, "d/a", "d/b")
    cairn("snapshot", "create", b, "one")
    del b["d/a"]
    cairn("rm", "--versions", "--force", f"s3://{b}/d/b")
    assert "such as d/b at one" in cairn.run("undo", "-r", f"s3://{b}/d").stderr and b.keys() == ["d/a"]
    cairn("snapshot", "restore", b, "one", "--missing-only")
    nothing = f"cairn: no removal to undo at s3://{b}/d; nothing was restored\n"
    assert cairn.run("undo", "-r", f"s3://{b}/d").stderr == nothing and b.keys() == ["d/a", "d/b"]


def test_the_undo_of_rb_brings_back_objects_that_were_just_written(cairn, b):
    cairn("history", "window", b, "7d")
    before = fill(b, "a", "d/b")
    cairn(*printed_undo(cairn.run("rb", "--force", f"s3://{b}")))
    assert b.contents() == before


@pytest.mark.full
def test_undo_from_history_takes_an_alias_and_encrypted_names(cairn, service, b, tmp_path):
    write_tree(tmp_path, {"key": b"0123456789abcdef" * 4, "in/d/a": b"a"})
    (tmp_path / "key").chmod(0o600)
    names = ("--names-key", tmp_path / "key")
    cairn.env["CAIRN_PASSPHRASE"] = "a long passphrase"
    cairn("alias", "set", "far", service.url, service.keys.access_key, service.keys.secret_key)
    cairn("sync", tmp_path / "in", f"far/{b}", "--passphrase", *names)
    cairn("snapshot", "create", b, "one")
    cairn.env["AWS_SECRET_ACCESS_KEY"] = "wrong"
    cairn(*printed_undo(cairn.run("rm", "-r", f"far/{b}/d", *names)))
    cairn("sync", f"far/{b}", tmp_path / "out", "--passphrase", *names)
    assert read_tree(tmp_path / "out") == {"d/a": b"a"}


@pytest.mark.full
def test_undo_from_history_goes_past_the_first_page(cairn, service, b):
    keys = [f"k{number:04}" for number in range(1005)]
    put_keys(service, b.name, keys)
    cairn("snapshot", "create", b, "one")
    assert "1,005 objects" in cairn.run("rm", "-rf", f"s3://{b}", typed="yes").stderr
    assert len(cairn.lines("undo", "-r", f"s3://{b}")) == 1005
    assert b.keys() == keys


@pytest.mark.full
def test_apply_asks_only_before_it_replaces_or_expires_something(cluster, tmp_path):
    root, name, file = Cairn(cluster.server.url, cluster.root), new_name(), tmp_path / "state.toml"
    file.write_text(f'[users.{name}]\npolicies = ["readonly"]\n[buckets.{name}]\nversioning = true')
    root("apply", file, typed="no")
    for text, line in [
        (f"[users.{name}]\npolicies = []", "detach readonly"),
        (f"[buckets.{name}]\nversioning = false\nquota_objects = 9", "2 changes, of which the 1 above"),
        (f'[[buckets.{name}.lifecycle]]\nid = "old"\nexpire_noncurrent_days = 1', "objects will expire"),
        (f"[buckets.{name}]\nlifecycle = []", 'remove rule "old"'),
    ]:
        file.write_text(text)
        planned = root.json("apply", file, "--dry-run", typed="no")["changes"]
        assert line in root.fails("apply", file, typed="no")
        assert root.json("apply", file, "--yes", typed="no")["changes"] == planned


def test_removing_an_identity_asks(cluster, tmp_path):
    root, name = Cairn(cluster.server.url, cluster.root), new_name()
    root("user", "add", name)
    key = json.loads(root("key", "add", name, "--json"))["access_key"]
    (tmp_path / "policy").write_text(root("policy", "info", "readonly"))
    root("policy", "set", name, tmp_path / "policy")
    assert "2 access keys" in root.fails("user", "remove", name, typed="no")
    for command in [("key", "set", key, "--new-secret"), ("key", "remove", key), ("policy", "remove", name)]:
        assert "cannot be undone" in root.fails(*command, typed="no")
        root(*command, "--yes", typed="no")
    root("user", "remove", name, typed="yes")
    assert "Continue?" not in root.fails("user", "remove", name, typed="yes")


@pytest.mark.full
def test_an_import_that_deletes_and_a_forced_removal_ask(stores):
    old, new = stores
    source = Bucket.create(old.service.client())
    target, root = Bucket(new.service.client(), source.name), Cairn(new.service.url, new.root)
    root.env |= {"CAIRN_SOURCE_ACCESS_KEY": old.root.access_key, "CAIRN_SOURCE_SECRET_KEY": old.root.secret_key}
    command = ("import", old.service.url, source, "--endpoint", new.service.url, "--delete")
    root(*command, typed="no")
    source["a"], target["extra"] = b"a", b"extra"
    assert "deletes 1 object, copies 1 version" in root.fails(*command, typed="no")
    assert target.keys() == ["extra"]
    root(*command, typed="yes")
    assert target.keys() == ["a"]

    for kind in ["node", "disk"]:
        member = json.loads(root(kind, "list", "--json"))[0]["id"]
        question = root.fails(kind, "remove", member, "--accept-data-loss", typed="no")
        assert f"This removes {kind} {member}" in question and "canceled" in question
