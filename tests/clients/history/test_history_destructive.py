"""The history commands follow the rule for destructive commands: paths, checks first, totals, and a true undo."""

# ruff: noqa: F811

import json
import re

import pytest

from harness.account import policy, statement
from harness.effects import Caller
from harness.history import b, cairn, service, site, suggested  # noqa: F401


@pytest.mark.parametrize("command", ["restore", pytest.param("rewind", marks=pytest.mark.full)])
def test_a_folder_does_not_cover_a_sibling_that_starts_with_its_name(cairn, b, command):
    b["user1/old"] = b"old"
    if command == "restore":
        cairn("snapshot", "create", b, "one")
        words = ["snapshot", "restore", f"s3://{b}/user1", "one"]
    else:
        cairn("history", "window", b, "1h")
        words = ["rewind", f"s3://{b}/user1", "--to", cairn.next_second(b).isoformat()]
    del b["user1/old"]
    b["user10/new"] = b"new"
    done = cairn(*words)
    assert b.keys() == ["user1/old", "user10/new"]
    assert "already matches" in cairn(*words)
    cairn(*suggested(done, "To undo"))
    assert b.keys() == ["user10/new"]


def test_one_key_is_restored_alone_and_an_ambiguous_path_is_refused(cairn, b):
    b["report"] = b"old"
    cairn("snapshot", "create", b, "one")
    b.fill({"report": b"new", "report.bak": b"new"})
    done = cairn("snapshot", "restore", f"{b}/report", "one")
    assert b.contents() == {"report": b"old", "report.bak": b"new"}
    b["report/page"] = b"new"
    assert "--exact" in cairn.fails("snapshot", "restore", f"{b}/report", "one")
    assert "--prefix" in cairn.fails("snapshot", "restore", f"{b}/rep", "one")
    assert "needs a key" in cairn.fails("snapshot", "restore", b, "one", "--exact")
    cairn(*suggested(done, "To undo"))
    after = {"report": b"new", "report.bak": b"new", "report/page": b"new"}
    assert b.contents() == after
    done = cairn("snapshot", "restore", f"{b}/rep", "one", "--prefix")
    assert b.contents() == {"report": b"old"}
    cairn(*suggested(done, "To undo"))
    assert b.contents() == after


def change_two_keys_and_protect_one(cairn, b):
    b.fill({"a": b"old", "z": b"old"})
    cairn("snapshot", "create", b, "one")
    new = b.fill({"a": b"new", "z": b"new"})
    denial = statement("Deny", "s3:PutObject", f"arn:aws:s3:::{b}/z", Principal="*")
    b.s3.put_bucket_policy(Bucket=b.name, Policy=policy(denial))
    return new


def test_a_restore_that_cannot_change_every_key_changes_none(cairn, b):
    new = change_two_keys_and_protect_one(cairn, b)
    message = cairn.fails("snapshot", "restore", b, "one")
    assert b.contents() == new and list(cairn.snapshots(b)) == ["one"]
    assert "failed: z" in message and "--skip-failed" in message


@pytest.mark.parametrize("ending", ["repeated", "undone"])
def test_the_undo_of_a_repeated_restore_returns_to_before_its_first_attempt(site, cairn, b, ending):
    new = change_two_keys_and_protect_one(cairn, b)
    owner = Caller(site.service.port, (site.service.keys.access_key, site.service.keys.secret_key))
    first = json.loads(owner.send("POST", f"/_cairn/history/{b}/restore", body='{"to": "one"}').text)
    owner.connection.close()
    assert b.contents() == {"a": b"old", "z": b"new"}
    b.s3.delete_bucket_policy(Bucket=b.name)
    if ending == "undone":
        cairn("snapshot", "restore", b, first["undo"])
    b["between"] = b"between"
    between = b.contents()
    done = cairn("snapshot", "restore", b, "one")
    assert "job" not in [snapshot["kind"] for snapshot in cairn.snapshots(b).values()]
    cairn(*suggested(done, "To undo"))
    assert b.contents() == (new if ending == "repeated" else between)
    if ending == "repeated":
        cairn(*suggested(done, ".* To undo only this one"))
        assert b.contents() == between


def test_no_snapshot_is_deleted_if_one_name_is_wrong(cairn, b):
    cairn("snapshot", "create", b, "one")
    assert "NoSuchSnapshot" in cairn.fails("snapshot", "delete", b, "one", "typo")
    assert list(cairn.snapshots(b)) == ["one"]
    cairn("snapshot", "delete", b, "one", "one")


@pytest.mark.parametrize("of", ["bucket", "cluster"])
def test_a_bare_m_does_not_shorten_a_window(site, b, of):
    root, words = site.root, ["history", "window", b] if of == "bucket" else ["config", "set", "history-window"]
    try:
        root(*words, "30m")
        assert "6min or 6months" in root.fails(*words, "6m")
        assert re.search(r"\d+ past version.* from 30min to 6min", root.fails(*words, "6min", typed="no"))
    finally:
        root(*words, "off")


def test_a_schedule_asks_before_it_deletes_snapshots_sooner(site, cairn, b):
    words = ["snapshot", "schedule", b, "daily"]
    cairn(*words, "--every", "1d", "--keep", "7", typed="no")
    site.collect_until(lambda: cairn.snapshots(b))
    assert "the rest within 1day" in cairn.fails(*words, "--every", "1d", "--keep", "1", typed="no")
    assert "1min or 1months" in cairn.fails(*words, "--every", "1m", "--keep", "7")
    assert "every 1day, keeps 7" in cairn("history", "show", b)
    cairn(*words, "--every", "1d", "--keep", "1", "--yes", typed="no")
