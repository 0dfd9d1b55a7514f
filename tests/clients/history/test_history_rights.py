"""History widens nobody's rights, and its operations are in the audit log."""

import json

import pytest
import requests

from harness.account import Account, policy, statement
from harness.expect import error
from harness.history import Bucket, Cairn, new_name
from harness.tools import eventually

SECRET = {"TagSet": [{"Key": "class", "Value": "secret"}]}
IS_SECRET = {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}
OBJECT_ACTIONS = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:CreateBucket"]
HISTORY_ACTIONS = [
    "s3:ListSnapshots",
    "s3:CreateSnapshot",
    "s3:DeleteSnapshot",
    "s3:ReadSnapshot",
    "s3:RewindBucket",
    "s3:ForkBucket",
    "s3:ConfigureHistory",
    "s3:PurgeHistory",
]


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("history-rights"))
    yield account
    account.server.kill()


@pytest.fixture
def root(account):
    return Cairn(account.url, account.root)


@pytest.fixture
def b(account, root):
    """Root's bucket. Both keys were deleted after the snapshot `one`."""
    b = Bucket.create(account.s3())
    b.fill({"open": b"open", "secret": b"secret"})
    root("snapshot", "create", b, "one")
    del b["open"], b["secret"]
    return b


def set_policy(bucket, *statements):
    bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=policy(*statements))


def arns(bucket):
    return [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]


def test_each_command_needs_its_own_action(account, b):
    name, keys = account.user()
    cairn = Cairn(account.url, keys)
    for action, words in [
        ("s3:ListSnapshots", ["snapshot", "list", b]),
        ("s3:CreateSnapshot", ["snapshot", "create", b, "two"]),
        ("s3:DeleteSnapshot", ["snapshot", "delete", b, "two"]),
        ("s3:ReadSnapshot", ["snapshot", "diff", b, "one"]),
        ("s3:ListBucket", ["snapshot", "diff", b, "one"]),
        ("s3:ReadSnapshot", ["fork", f"{b}@one", new_name()]),
        ("s3:ForkBucket", ["fork", b, new_name()]),
        ("s3:CreateBucket", ["fork", b, new_name()]),
        ("s3:ReadSnapshot", ["snapshot", "restore", b, "one", "--dry-run"]),
        ("s3:RewindBucket", ["snapshot", "restore", b, "one"]),
        ("s3:ConfigureHistory", ["history", "window", b, "1h"]),
        ("s3:ConfigureHistory", ["snapshot", "schedule", b, "daily", "--every", "1d", "--keep", "1"]),
        ("s3:PurgeHistory", ["history", "purge", f"s3://{b}/secret"]),
    ]:
        everything = statement("Allow", OBJECT_ACTIONS + HISTORY_ACTIONS)
        others = [other for other in everything["Action"] if other != action]
        # Users may create buckets unless that is denied.
        denial = [statement("Deny", action)] if action == "s3:CreateBucket" else []
        account.set_policy(name, statement("Allow", others), *denial)
        assert "AccessDenied" in cairn.fails(*words), (action, words)
        account.set_policy(name, everything)
        cairn(*words)


def test_reading_a_snapshot_needs_its_permission_and_that_for_the_object(account, b):
    name, keys = account.user()
    s3 = account.s3(keys)
    view, own = Bucket(s3, b.at("one").name), Bucket.create(s3)
    reads = [
        view.keys,
        lambda: view["open"],
        lambda: s3.copy_object(Bucket=own.name, Key="k", CopySource=f"{view}/open"),
    ]
    for actions in [["s3:ListBucket", "s3:GetObject"], ["s3:ReadSnapshot"]]:
        account.set_policy(name, statement("Allow", actions, arns(b)))
        for read in reads:
            with error("AccessDenied", 403):
                read()
    account.set_policy(name, statement("Allow", ["s3:ListBucket", "s3:GetObject", "s3:ReadSnapshot"], arns(b)))
    for read in reads:
        read()
    assert own["k"] == b"open"


def test_a_public_buckets_snapshots_are_not_public(account, b):
    b["live"] = b"live"
    set_policy(b, statement("Allow", "s3:*", arns(b), Principal="*"))
    assert requests.get(f"{account.url}/{b}/live", timeout=60).content == b"live"
    for path in [b.at("one"), f"{b.at('one')}/open", f"_cairn/history/{b}"]:
        assert requests.get(f"{account.url}/{path}", timeout=60).status_code == 403, path
    _, keys = account.user()
    stranger = Bucket(account.s3(keys), b.name)
    assert stranger["live"] == b"live"
    with error("AccessDenied", 403):
        stranger.at("one")["open"]
    cairn = Cairn(account.url, keys)
    for words in [["snapshot", "list", b], ["snapshot", "delete", b, "one"], ["fork", b, new_name()]]:
        assert "AccessDenied" in cairn.fails(*words), words


@pytest.mark.parametrize("by", ["key", "tag"])
def test_a_deny_that_is_newer_than_the_snapshot_stops_reads_restores_and_forks(account, root, by):
    b = Bucket.create(account.s3())
    b["open"] = b"open"
    b.put("secret", b"secret", Tagging="class=secret")
    root("snapshot", "create", b, "one")
    del b["open"], b["secret"]
    tagged = {"Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}}
    resource, more = ("secret", {}) if by == "key" else ("*", tagged)
    set_policy(b, statement("Deny", "s3:GetObject", f"arn:aws:s3:::{b}/{resource}", Principal="*", **more))
    _, keys = account.user(statement("Allow", "s3:*"))
    cairn, view, fork = Cairn(account.url, keys), Bucket(account.s3(keys), b.at("one").name), new_name()

    assert view["open"] == b"open"
    with error("AccessDenied", 403):
        view["secret"]
    for flags in [["--dry-run"], ["--skip-failed"]]:
        change, failure, summary = cairn.lines("snapshot", "restore", b, "one", *flags, status=1)
        assert (change["key"], failure["key"], failure["code"]) == ("open", "secret", "AccessDenied")
        assert (summary["restored"], summary["failed"]) == (1, 1)
    assert b.keys() == ["open"]
    assert "failed: secret" in cairn.fails("fork", f"{b}@one", fork)
    with error("InvalidBucketState", 409):
        Bucket(view.s3, fork)["secret"]


@pytest.mark.parametrize(
    "then",
    [
        "kept",
        "replaced twice",
        "noncurrent",
        *(pytest.param(then, marks=pytest.mark.full) for then in ["deleted", "renamed", "snapshot and delete"]),
    ],
)
def test_a_deny_applies_to_a_tag_that_is_newer_than_the_snapshot(account, root, then):
    b = Bucket.create(account.s3(), versioned=then == "noncurrent")
    written, version = b.put("key", b"secret"), {}
    root("snapshot", "create", b, "one")
    if then == "noncurrent":
        b["key"], version = b"other", {"VersionId": written["VersionId"]}
    b.s3.put_object_tagging(Bucket=b.name, Key="key", Tagging=SECRET, **version)
    if then == "replaced twice":
        b.put("key", b"other", Tagging="class=public")
        b["key"] = b"other"
    elif then == "renamed":
        b.s3.rename_object(Bucket=b.name, Key="moved", RenameSource="key")
    elif "delete" in then:
        if then != "deleted":
            root("snapshot", "create", b, "two")
        del b["key"]
    _, keys = account.user(statement("Allow", "s3:*"), statement("Deny", "s3:GetObject", Condition=IS_SECRET))
    cairn = Cairn(account.url, keys)
    with error("AccessDenied", 403):
        Bucket(account.s3(keys), b.name).at("one")["key"]
    assert "failed: key" in cairn.fails("fork", f"{b}@one", new_name())
    assert "failed: key" in cairn.fails("snapshot", "restore", b, "one", "--skip-failed")
    assert "secret" not in cairn("snapshot", "diff", b, "one", "--json")
    assert b.at("one")["key"] == b"secret"


@pytest.mark.full
@pytest.mark.parametrize("undo", [[], ["--no-undo"]])
def test_deleting_an_object_that_was_restored_and_then_tagged_does_not_lift_the_deny(account, root, undo):
    b = Bucket.create(account.s3())
    b["key"] = b"secret"
    root("snapshot", "create", b, "one")
    b.s3.put_object_tagging(Bucket=b.name, Key="key", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    root("snapshot", "restore", b, "one", "--no-undo")
    del b["key"]
    root("snapshot", "restore", b, "one", *undo)
    _, keys = account.user(statement("Allow", "s3:*"), statement("Deny", "s3:GetObject", Condition=IS_SECRET))
    denied = Bucket(account.s3(keys), b.name)
    assert denied.at("one")["key"] == b"secret"
    b.s3.put_object_tagging(Bucket=b.name, Key="key", Tagging=SECRET)
    del denied["key"]
    with error("AccessDenied", 403):
        denied.at("one")["key"]
    assert "s3:GetObject" in Cairn(account.url, keys).fails("undo", f"s3://{b}/key", status=4)


@pytest.mark.parametrize(("old", "action"), [("", "s3:DeleteObjectTagging"), ("class=public", "s3:PutObjectTagging")])
def test_a_restore_does_not_remove_a_tag_that_the_caller_may_not_change(account, root, old, action):
    b = Bucket.create(account.s3())
    b.put("key", b"secret", Tagging=old)
    root("snapshot", "create", b, "one")
    b.s3.put_object_tagging(Bucket=b.name, Key="key", Tagging=SECRET)
    _, keys = account.user(statement("Allow", "s3:*"), statement("Deny", action, Condition=IS_SECRET))
    assert action in Cairn(account.url, keys).fails("snapshot", "restore", b, "one")
    assert b.s3.get_object_tagging(Bucket=b.name, Key="key")["TagSet"] == SECRET["TagSet"]


def test_a_restore_writes_and_deletes_only_what_the_caller_may(account, b):
    b["added"] = b"added"
    denials = [("s3:PutObject", "secret"), ("s3:DeleteObject", "added")]
    denials = [statement("Deny", action, f"arn:aws:s3:::{b}/{key}") for action, key in denials]
    _, keys = account.user(statement("Allow", "s3:*"), *denials)
    message = Cairn(account.url, keys).fails("snapshot", "restore", b, "one", "--skip-failed")
    assert "failed: added" in message and "failed: secret" in message and "2 keys could not" in message
    assert b.keys() == ["added", "open"]


def test_the_audit_log_names_each_operation_its_snapshot_and_each_restored_key(account, root, b):
    name, keys = account.user()
    Cairn(account.url, keys).fails("snapshot", "delete", b, "one")
    fork = new_name()
    assert b.at("one")["open"] == b"open"
    b["added"] = b"added"
    root("snapshot", "diff", b, "one")
    root("snapshot", "restore", b, "one")
    root("history", "window", b, "1h")
    root("snapshot", "schedule", b, "daily", "--every", "1d", "--keep", "1")
    root("snapshot", "unschedule", b, "daily")
    root("fork", b, fork)
    root("history", "purge", f"s3://{b}/secret")
    root("snapshot", "delete", b, "one")

    def lines():
        return [json.loads(line) for line in account.audit.read_text().split("\n")[:-1]]

    def is_of_key(line):
        return line.get("bucket") == b.name and "key" in line

    def logged(operation, **fields):
        wanted = {"operation": operation, "bucket": b.name, "allowed": True} | fields
        return any(wanted.items() <= line.items() for line in lines())

    eventually(lambda: logged("DeleteSnapshot", target_snapshot="one"))
    assert logged("DeleteSnapshot", user=name, allowed=False, status=403)
    assert logged("CreateSnapshot", target_snapshot="one")
    assert logged("DiffBucket") and logged("PutHistoryWindow")
    assert logged("RestoreBucket", action="s3:RewindBucket")
    of_keys = {
        (line["key"], line["action"]) for line in lines() if line["operation"] == "RestoreBucket" and is_of_key(line)
    }
    assert of_keys == {("added", "s3:DeleteObject"), ("open", "s3:PutObject"), ("secret", "s3:PutObject")}
    assert logged("PutSnapshotSchedule", target_schedule="daily") and logged("DeleteSnapshotSchedule")
    assert logged("ForkBucket", target_bucket=fork)
    assert logged("PurgeHistory", key="secret")
    assert logged("GetObject", bucket=b.at("one").name, key="open")
