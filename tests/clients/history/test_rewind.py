"""The history window, and rewinding to a second within it."""

# ruff: noqa: F811

import datetime
import os
import re

import pytest
from dateutil.parser import isoparse

from harness.expect import error
from harness.history import CHUNKED, Bucket, b, cairn, service, site, suggested  # noqa: F401

HOUR = datetime.timedelta(hours=1)


@pytest.mark.parametrize("versioned", [False, True])
def test_a_prefix_is_previewed_rewound_and_brought_forward_again(s3, cairn, versioned):
    b = Bucket.create(s3, versioned)
    assert cairn("history", "window", b, "1h").endswith(": 1h\n")
    good = b.fill({"it's/gone": os.urandom(CHUNKED), "it's/changed": b"old", "it's/same": b"same", "outside": b"old"})
    then = cairn.next_second(b)
    del b["it's/gone"]
    b.fill({"it's/changed": b"new", "it's/added": b"new", "outside": b"new"})
    bad = b.contents()
    assert b.at(then).contents() == good

    in_another_zone = then.astimezone(datetime.timezone(2 * HOUR)).isoformat()
    preview = cairn("rewind", f"s3://{b}/it's/", "--to", in_another_zone, "--dry-run")
    assert preview.splitlines()[:3] == [
        "(dry run) delete: it's/added",
        "(dry run) restore: it's/changed",
        "(dry run) restore: it's/gone",
    ]
    assert b.contents() == bad and cairn.snapshots(b) == {}

    done = cairn(*suggested(preview, "To rewind to the same second"))
    assert "2 objects restored" in done and "1 object deleted" in done
    assert b.contents() == good | {"outside": b"new"}
    [undo] = cairn.snapshots(b).values()
    assert undo["kind"] == "undo" and undo["expires"]
    cairn(*suggested(done, "To undo"))
    assert b.contents() == bad


def test_every_second_can_be_read_forked_or_kept_and_relative_times_count_back_from_now(s3, cairn, b):
    cairn("history", "window", b, "1h")
    seconds = []
    for body in [b"1", b"2"]:
        b["key"] = body
        seconds.append(cairn.next_second(b))
    del b["key"]
    assert [b.at(second)["key"] for second in seconds] == [b"1", b"2"]
    [line] = cairn.lines("snapshot", "diff", b, *(second.isoformat() for second in seconds))
    assert line["change"] == "modified"
    cairn("fork", f"{b}@{seconds[0].isoformat()}", f"{b}-fork")
    assert Bucket(s3, f"{b}-fork").contents() == {"key": b"1"}
    cairn("snapshot", "create", b, "kept", "--at", seconds[1].isoformat())

    earliest = isoparse(cairn.json("history", "show", b)["now"]).replace(microsecond=0)
    [summary] = cairn.lines("rewind", f"s3://{b}", "--to", "1 second ago", "--dry-run", "--quiet")
    latest = isoparse(cairn.json("history", "show", b)["now"])
    assert earliest <= isoparse(summary["to"]) + datetime.timedelta(seconds=1) <= latest

    assert "from 1h to off" in cairn.fails("history", "window", b, "off", typed="no")
    assert b.at(seconds[0])["key"] == b"1"
    cairn("history", "window", b, "off", typed="yes")
    with error("NoSuchBucket", 404):
        b.at(seconds[0])["key"]
    assert b.at("kept")["key"] == b"2"


def test_a_time_outside_the_window_is_refused_and_changes_nothing(cairn, b):
    b["key"] = b"1"
    assert "OutsideHistoryWindow" in cairn.fails("rewind", f"s3://{b}", "--to", "1 second ago")
    cairn("history", "window", b, "7d")
    future = (datetime.datetime.now(datetime.timezone.utc) + HOUR).isoformat()
    for time in ["10 minutes ago", "8 days ago", future]:
        assert "OutsideHistoryWindow" in cairn.fails("rewind", f"s3://{b}", "--to", time), time
    for time in ["10m", "2030-01-31 10:15", "yesterday"]:
        assert "10 minutes ago" in cairn.fails("rewind", f"s3://{b}", "--to", time, status=2), time
    assert "InvalidArgument" in cairn.fails("history", "window", b, "11years")
    assert "shortest" in cairn.fails("history", "window", b, "1us", status=2)
    assert b.contents() == {"key": b"1"} and cairn.snapshots(b) == {}


def test_a_rewind_removes_no_locked_version(s3, cairn):
    b = Bucket.create(s3, ObjectLockEnabledForBucket=True)
    cairn("history", "window", b, "1h")
    lock = {
        "ObjectLockMode": "COMPLIANCE",
        "ObjectLockRetainUntilDate": datetime.datetime.now(datetime.timezone.utc) + HOUR,
    }
    b.put("changed", b"old", ObjectLockLegalHoldStatus="ON")
    then = cairn.next_second(b)
    locked = {key: b.put(key, b"locked", **lock)["VersionId"] for key in ["changed", "added"]}
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(Bucket=b.name, ObjectLockConfiguration=configuration)
    cairn("rewind", f"s3://{b}", "--to", then.isoformat())
    assert b.contents() == {"changed": b"old"}
    restored = b.head("changed")
    assert restored["ObjectLockMode"] == "GOVERNANCE" and restored.get("ObjectLockLegalHoldStatus") != "ON"
    for key, version in locked.items():
        cairn("history", "purge", f"s3://{b}/{key}")
        found = s3.get_object(Bucket=b.name, Key=key, VersionId=version)
        assert (found["Body"].read(), found["ObjectLockMode"]) == (b"locked", "COMPLIANCE")
        with error("AccessDenied", 403):
            s3.delete_object(Bucket=b.name, Key=key, VersionId=version)


def test_history_older_than_the_window_is_released(site, cairn, b):
    cairn("history", "window", b, "1h")
    b["key"] = os.urandom(CHUNKED)
    then = cairn.next_second(b)
    del b["key"]
    site.root("gc", "run")
    assert cairn.usage(b) == (1, CHUNKED)
    cairn("history", "window", b, "1s")
    site.collect_until(lambda: cairn.usage(b) == (0, 0))
    assert "OutsideHistoryWindow" in cairn.fails("rewind", f"s3://{b}", "--to", then.isoformat())


def test_the_clusters_default_applies_to_buckets_without_a_window_of_their_own(site, s3, cairn, b):
    exempt = Bucket.create(s3)
    cairn("history", "window", exempt, "off")
    assert "Window     off (the cluster's default)" in cairn("history", "show", b)
    assert "AccessDenied" in cairn.fails("config", "set", "history-window", "1d")
    assert "neither a duration" in site.root.fails("config", "set", "history-window", "default")
    try:
        assert site.root.json("config", "set", "history-window", "1d")["history_window_ms"] == 86_400_000
        assert re.search("^history-window +1day$", site.root("config", "show"), re.MULTILINE)
        # Enough new buckets to reach more than one metadata group.
        followers = [b, *(Bucket.create(s3) for _ in range(4))]
        for bucket in [*followers, exempt]:
            bucket["key"] = b"1"
        then = cairn.next_second(b)
        for bucket in [*followers, exempt]:
            del bucket["key"]
        assert [bucket.at(then)["key"] for bucket in followers] == [b"1"] * len(followers)
        assert "OutsideHistoryWindow" in cairn.fails("rewind", f"s3://{exempt}", "--to", then.isoformat())
        assert "1day (the cluster's default)" in cairn("history", "window", exempt, "default")
        # Unlike a snapshot, the window does not keep a bucket from being deleted.
        s3.delete_bucket(Bucket=followers[-1].name)
        assert "from 1day to off" in site.root.fails("config", "set", "history-window", "off", typed="no")
    finally:
        assert site.root.json("config", "set", "history-window", "off")["history_window_ms"] == 0
    assert cairn.json("history", "show", b)["oldest"] is None
