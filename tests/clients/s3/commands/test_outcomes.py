"""Commands report only what they did, and say so when their arguments match nothing."""

# ruff: noqa: F811

import json
import threading

import pytest

from harness.destructive_commands import b, cairn, deny, fill, service  # noqa: F401
from harness.history import Bucket, Cairn, new_name, write_tree
from harness.own_client import Proxy
from harness.tools import put_keys


@pytest.fixture
def versioned(s3):
    return Bucket.create(s3, versioned=True)


@pytest.fixture
def proxy(service):
    proxy = Proxy(service.port)
    threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
    yield proxy
    proxy.shutdown()
    proxy.server_close()


def set_versioning(bucket, status):
    bucket.s3.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": status})


def delete(bucket, *keys):
    for key in keys:
        del bucket[key]


def undone(cairn, *words):
    return sorted(line["target"].split("/", 3)[3] for line in cairn.lines("undo", *words))


def test_undo_restores_a_key_that_was_deleted_twice(cairn, versioned):
    path = f"s3://{versioned}"
    versioned["one"] = b"older"
    delete(versioned, "one")
    before = fill(versioned, "one", "one2", "d/once", "d/thrice", "d/kept", "e.log")
    delete(versioned, "one", "one", "d/once", *["d/thrice"] * 3, "e.log", "e.log")
    assert undone(cairn, "-r", path, "--dry-run") == ["d/once", "d/thrice", "e.log", "one"]
    assert undone(cairn, f"{path}/one") == ["one"]
    assert undone(cairn, "-r", f"{path}/d") == ["d/once", "d/thrice"]
    assert undone(cairn, f"{path}/*.log") == ["e.log"]
    assert versioned.contents() == before
    # The older version and the marker on top of it stay.
    assert len(versioned.versions()) == len(before) + 2


def test_undo_does_not_claim_a_key_that_has_only_a_marker(cairn, versioned):
    delete(versioned, "never")
    assert "no version to restore" in cairn.fails("undo", f"s3://{versioned}/never", status=3)
    done = cairn.run("undo", "-r", f"s3://{versioned}")
    assert done.stdout == "" and "no version to restore" in done.stderr and "nothing was restored" in done.stderr


def test_a_recursive_undo_leaves_a_version_that_was_removed_below_its_marker(cairn, versioned):
    version = versioned.s3.put_object(Bucket=versioned.name, Key="erased")["VersionId"]
    cairn("snapshot", "create", versioned, "one")
    delete(versioned, "erased")
    versioned.s3.delete_object(Bucket=versioned.name, Key="erased", VersionId=version)
    assert "on purpose" in cairn.run("undo", "-r", f"s3://{versioned}").stderr and versioned.keys() == []
    cairn("undo", f"s3://{versioned}/erased")
    assert versioned.keys() == ["erased"]


def test_undo_fails_if_the_key_stays_deleted(cairn, versioned, proxy):
    fill(versioned, "key")
    delete(versioned, "key")
    proxy.meddle(before=lambda request: request.method == "DELETE" and delete(versioned, "key"))
    done = cairn.run("undo", f"s3://{versioned}/key", "--endpoint", proxy.url, status=1)
    assert done.stdout == "" and "still removed" in done.stderr


def test_undo_reaches_changes_from_before_versioning(cairn, b):
    path = f"s3://{b}"
    before = fill(b, "edited", "retried", "d/early", "d/late", "d/retried", "early.log", "kept.log")
    cairn("snapshot", "create", b, "one")
    b["edited"] = b"mistake"
    delete(b, "retried", "d/early", "d/retried", "early.log")
    set_versioning(b, "Enabled")
    delete(b, "retried", "d/late", "d/retried")
    for flags in [["--dry-run"], []]:
        assert undone(cairn, "-r", f"{path}/d", *flags) == ["d/early", "d/late", "d/retried"]
    for name in ["edited", "retried", "*.log"]:
        cairn("undo", f"{path}/{name}")
    assert b.contents() == before


@pytest.mark.full
def test_undo_takes_the_newer_of_history_and_a_version(cairn, versioned):
    fill(versioned, "deleted", "edited", "stale")
    cairn.next_second(versioned)
    set_versioning(versioned, "Suspended")
    before = versioned.fill({"deleted": b"newer", "edited": b"newer"})
    cairn("snapshot", "create", versioned, "one")
    set_versioning(versioned, "Enabled")
    before |= versioned.fill({"stale": b"newer than the snapshot"})
    set_versioning(versioned, "Suspended")
    versioned["edited"] = b"mistake"
    delete(versioned, "deleted", "stale")
    set_versioning(versioned, "Enabled")
    for key in before:
        cairn("undo", f"s3://{versioned}/{key}")
    assert versioned.contents() == before


@pytest.mark.full
def test_a_second_delete_does_not_move_a_removal_into_the_period(cairn, versioned):
    fill(versioned, "old", "recent")
    cairn.next_second(versioned)
    fill(versioned, "brief")
    delete(versioned, "old", "brief")
    since = cairn.next_second(versioned).strftime("%Y-%m-%dT%H:%M:%SZ")
    delete(versioned, "old", "brief", "recent", "recent")
    assert undone(cairn, "-r", f"s3://{versioned}", "--since", since) == versioned.keys() == ["recent"]


@pytest.mark.full
def test_undo_follows_stacked_markers_across_pages(cairn, service, versioned):
    keys = [f"k{number:03}" for number in range(340)]
    put_keys(service, versioned.name, keys)
    for _ in range(2):
        versioned.s3.delete_objects(Bucket=versioned.name, Delete={"Objects": [{"Key": key} for key in keys]})
    assert undone(cairn, "-r", f"s3://{versioned}") == versioned.keys() == keys


def test_undo_from_versions_needs_no_right_to_history(cairn, versioned):
    fill(versioned, "key")
    cairn("snapshot", "create", versioned, "one")
    delete(versioned, "key", "key")
    deny(versioned, "s3:ReadSnapshot")
    assert "only versions were searched" in cairn.run("undo", "-r", f"s3://{versioned}").stderr
    assert versioned.keys() == ["key"]


def test_an_empty_match_is_reported_and_keeps_its_exit_status(cairn, b, tmp_path):
    before, path, none = fill(b, "d/a") | b.fill({"empty/": b""}), f"s3://{b}", ("--include", "*.typo")
    write_tree(tmp_path, {"d/a": before["d/a"]})
    cairn("snapshot", "create", b, "one")
    commands = [
        ("rm", "-f", f"{path}/typo"),
        ("rm", "-r", f"{path}/d", "--older-than", "1d"),
        ("cp", "-r", tmp_path, path, *none),
        ("cp", "-r", path, "-", *none),
        ("mv", "-r", f"{path}/d", f"{path}/e", *none),
        *[(command, tmp_path, path, *none) for command in ["sync", "mirror", "diff"]],
        ("share", "-r", f"{path}/empty"),
        ("snapshot", "restore", f"{path}/typo", "one"),
        ("snapshot", "restore", f"{path}/typo/", "one", "--missing-only"),
        ("snapshot", "restore", f"{path}/d", "one", "--exact"),
        ("snapshot", "diff", f"{path}/typo", "one"),
        ("history", "purge", f"{path}/d/"),
    ]
    assert [words for words in commands if "nothing matches" not in cairn.run(*words).stderr.lower()] == []
    assert "nothing matches" in cairn.run(*commands[1], typed="no").stderr
    assert "nothing matches" in json.loads(cairn.run(*commands[0], "--json").stderr)["warning"]
    assert cairn.run(*commands[0], "--quiet").stderr == ""
    for command in ["sync", "diff"]:
        assert cairn.run(command, tmp_path / "d", f"{path}/d").stderr == ""
    assert b.contents() == before


def test_mb_does_not_claim_to_create_an_existing_bucket(cairn):
    path = f"s3://{new_name()}"
    actions = [cairn.json("mb", path, *flags)["action"] for flags in [[], [], ["-p"], ["-p", "--with-versioning"]]]
    assert actions == ["make_bucket", "skip", "skip", "enable_versioning"]


def test_a_dry_run_of_rb_fails_as_the_command_would(cairn, b):
    assert "remove_bucket" in cairn("rb", f"s3://{b}", "--dry-run")
    fill(b, "key")
    assert "not empty" in cairn.fails("rb", f"s3://{b}", "--dry-run")


def test_a_purge_says_that_a_version_remains(cairn, versioned):
    fill(versioned, "secret")
    cairn("snapshot", "create", versioned, "one")
    delete(versioned, "secret")
    assert "still has a version" in cairn.run("history", "purge", f"s3://{versioned}/secret").stderr


def test_grant_and_revoke_warn_when_they_do_less_than_it_seems(cluster, cairn, b):
    name, path = new_name(), f"s3://{b}"
    cluster.add_user(name)
    for key, warns in [("d/", True), ("*.jpg", True), ("e/*", False), ("e/a", False)]:
        assert ("only a final *" in cairn.run("grant", name, "read", f"{path}/{key}").stderr) is warns
    assert f"still has a grant to read {path}/e/*" in cairn.run("revoke", name, f"{path}/e/a").stderr
    assert cairn.run("revoke", name, f"{path}/e/*").stderr == ""


def test_explain_access_warns_of_an_unknown_action(cluster, b):
    root = Cairn(cluster.server.url, cluster.root)
    assert "not a known policy action" in root.run("explain", "access", "*", "s3:ListObjects", b).stderr
    assert root.run("explain", "access", "*", "s3:ListBucket", b).stderr == ""


@pytest.mark.parametrize(
    ("command", "show", "change", "parts", "silent"),
    [("scrub", "status", "start", "disks", {"reached": False}), ("clock", "show", "reset", "groups", {"time": None})],
)
def test_a_change_that_misses_a_disk_or_group_fails(cluster, proxy, command, show, change, parts, silent):
    root = Cairn(proxy.url, cluster.root)
    response = root.json(command, show)
    response[parts][0] |= silent
    proxy.meddle(before=lambda request: (200, json.dumps(response).encode()))
    assert "did not confirm" in root.fails(command, change)
    root(command, show)
