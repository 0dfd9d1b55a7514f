"""The console asks before it destroys anything, and leads back to deleted objects and buckets."""

# ruff: noqa: F811

import json
import re
import time

import pytest
from playwright.sync_api import expect

from conftest import BINARY
from harness.browser import chromium  # noqa: F401
from harness.console_site import fill, go, name, page, press, put_many, s3, site  # noqa: F401
from harness.tools import eventually, put_keys, run


@pytest.fixture
def cairn(site):
    return lambda *arguments: run(BINARY, *arguments, env=site.environment()).stdout


def keys(s3, bucket):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode()


def set_versioning(s3, bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def notices(page):
    return page.locator(".notice[role]").all_inner_texts()


def next_second():
    """Waits until a history window holds the writes so far: it keeps the state at the start of each second."""
    moment = int(time.time()) + 1
    eventually(lambda: time.time() > moment)


def follow(page, text):
    with page.expect_navigation():
        page.get_by_role("link", name=text).last.click()


def plan_restore(page):
    page.get_by_text("Undo these changes…").click()
    page.get_by_role("heading", name="Return to").wait_for()


def restore(page):
    page.get_by_role("button", name="Restore", exact=True).click()
    expect(page.get_by_text("An undo snapshot keeps")).to_be_visible()


def deny_deleting(s3, bucket, key):
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{bucket}/{key}"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))


def test_a_recursive_delete_is_found_on_the_timeline_and_undone(site, page, s3, name, cairn):
    cairn("history", "window", name, "7d")
    before = [f"trips/{number:02}.jpg" for number in range(12)]
    put_keys(site, name, before)
    next_second()
    cairn("rm", "-r", f"s3://{name}/trips")
    go(page, "history", bucket=name)
    assert "12 deletes" in page.inner_text("main")
    follow(page, re.compile(r"\d+ deletes?, "))
    expect(page.locator("tbody td.name")).to_have_text(before)
    plan_restore(page)
    restore(page)
    assert [s3.get_object(Bucket=name, Key=key)["Body"].read().decode() for key in keys(s3, name)] == before


@pytest.mark.full
def test_a_click_on_the_end_of_a_long_delete_picks_its_start_and_not_an_earlier_delete(site, page, s3, name, cairn):
    cairn("history", "window", name, "7d")
    before = [f"trips/{number:02}.jpg" for number in range(9)]
    put_keys(site, name, [*before, "unwanted"])
    next_second()
    s3.delete_object(Bucket=name, Key="unwanted")
    for _ in range(5):
        next_second()
        put_many(s3, name, ["notes"])
    for batch in [before[:2], before[2:6], before[6:]]:
        next_second()
        s3.delete_objects(Bucket=name, Delete={"Objects": [{"Key": key} for key in batch]})
    go(page, "history", bucket=name)
    page.look("timeline-activity")
    follow(page, re.compile(r"\d+ deletes?, "))
    expect(page.locator("tbody td.name")).to_have_text(before)
    page.look("timeline-second")
    follow(page, "3 deletes, ")
    expect(page.locator("tbody td.name")).to_have_text(before[6:])
    # In a longer window, one bar holds all of these deletes.
    go(page, "history", bucket=name, before="deletes", start=0, end=int(time.time() + 1) * 1000)
    expect(page.locator("tbody td.name")).to_have_text(before)


def test_a_window_is_not_discarded_by_an_empty_field_or_without_asking(page, name, cairn):
    def window_ms():
        return json.loads(cairn("history", "show", name, "--json"))["window_ms"]

    cairn("history", "window", name, "7d")
    go(page, "history", bucket=name)
    field = page.get_by_label("Window length")
    field.evaluate("field => { field.required = false; }")
    for length in ["", "0"]:
        field.fill(length)
        with page.expect_navigation():
            field.press("Enter")
        assert window_ms() == 7 * 86_400_000
    follow(page, "Cancel")
    press(page, "Use the default")
    expect(page.get_by_text("shrinks from 7 days to 0 seconds")).to_be_visible()
    press(page, "Discard history")
    assert window_ms() is None


@pytest.mark.full
def test_a_restore_shows_totals_beyond_its_first_page_and_can_be_undone(site, page, s3, name, cairn):
    old, new = [f"a/{number:04}" for number in range(1200)], [f"z/{number:02}" for number in range(73)]
    # Long keys make the dry run take more than one request.
    old = [key + ("/" + "x" * 250) * 4 for key in old]
    put_keys(site, name, old)
    cairn("snapshot", "create", name, "monday")
    cairn("rm", "-r", f"s3://{name}/a/")
    put_keys(site, name, new)
    go(page, "history", bucket=name, **{"from": "monday"})
    plan_restore(page)
    assert page.get_by_text("73 objects").count() == 1
    expect(page.locator("td")).to_have_text(["1,200 objects", "1.2 MiB", "73 objects", "292 bytes"])
    page.look("timeline-totals")
    assert keys(s3, name) == new
    restore(page)
    assert keys(s3, name) == old
    follow(page, "Undo this restore…")
    plan_restore(page)
    restore(page)
    assert keys(s3, name) == new


@pytest.mark.full
def test_a_restore_of_a_folder_spares_its_siblings_and_an_ambiguous_name_is_refused(page, s3, name, cairn):
    cairn("snapshot", "create", name, "monday")
    put_many(s3, name, ["user1/new", "user10", "user10/new"])
    go(page, "history", bucket=name, prefix="user1", **{"from": "monday"})
    plan_restore(page)
    restore(page)
    assert keys(s3, name) == ["user10", "user10/new"]
    go(page, "history", bucket=name, prefix="user10", **{"from": "monday"})
    expect(page.get_by_role("alert")).to_contain_text("both an object and a folder")
    follow(page, "Only the object")
    plan_restore(page)
    restore(page)
    assert keys(s3, name) == ["user10/new"]


@pytest.mark.parametrize(
    "versioned, count",
    [(False, 3), pytest.param(True, 3, marks=pytest.mark.full), pytest.param(False, 2100, marks=pytest.mark.full)],
)
def test_restoring_only_what_is_missing_keeps_newer_uploads(site, page, s3, name, cairn, versioned, count):
    if versioned:
        set_versioning(s3, name, "Enabled")
    # With many long keys, the restore takes several requests, and the newer uploads come in the last.
    lost = [f"a/{number:04}" + ("/" + "x" * 250) * 4 * (count > 3) for number in range(count)]
    put_keys(site, name, [*lost, "a/replaced", "a/uploaded-during-preview"])
    cairn("snapshot", "create", name, "monday")
    cairn("rm", "-r", f"s3://{name}/a/")
    newer = ["a/added", "a/replaced", "a/uploaded-during-preview"]
    for key in newer[:2]:
        s3.put_object(Bucket=name, Key=key, Body=b"newer")
    go(page, "history", bucket=name, **{"from": "monday"})
    assert "Restore only what is missing…" in page.inner_text("main")
    if versioned:
        page.look("missing-offer")
        plan_restore(page)
        page.look("missing-alternative")
    page.get_by_text("Restore only what is missing…").click()
    expect(page.locator("td").first).to_have_text(f"{count + 1:,} objects")
    if versioned:
        page.look("missing-plan")
    s3.put_object(Bucket=name, Key=newer[2], Body=b"newer")
    restore(page)
    assert keys(s3, name) == lost + newer
    assert [read(s3, name, key) for key in [lost[-1], *newer]] == [lost[-1], "newer", "newer", "newer"]


@pytest.mark.full
def test_a_restore_that_finds_nothing_says_so(page, s3, name, cairn):
    cairn("snapshot", "create", name, "monday")
    put_many(s3, name, ["a"])
    go(page, "history", bucket=name, **{"from": "monday"})
    plan_restore(page)
    s3.delete_object(Bucket=name, Key="a")
    press(page, "Restore")
    assert notices(page) == ["There is nothing to restore."]
    put_many(s3, name, ["a"])
    go(page, "history", bucket=name, **{"from": "monday"})
    press(page, "Restore only what is missing…")
    assert notices(page) == ["There is nothing to restore."]
    expect(page.locator("main button")).to_have_count(0)
    page.look("missing-nothing")


@pytest.mark.parametrize("markers", [2, pytest.param(101, marks=pytest.mark.full)])
def test_undelete_removes_all_markers_and_takes_no_credit_for_a_new_upload(page, s3, name, markers):
    set_versioning(s3, name, "Enabled")
    put_many(s3, name, ["a", "ab"])
    for key in ["a"] * markers + ["ab"]:
        s3.delete_object(Bucket=name, Key=key)
    go(page, "object", bucket=name, key="a")
    press(page, "Undelete")
    assert notices(page) == ["Restored. This is now the current version."]
    assert read(s3, name, "a") == "a"

    go(page, "objects", bucket=name, deleted=1)
    s3.put_object(Bucket=name, Key="ab", Body=b"newer")
    press(page, "Undelete")
    [notice] = notices(page)
    assert "exists again" in notice and read(s3, name, "ab") == "newer"


@pytest.mark.full
def test_undelete_uses_history_if_only_a_marker_is_left(page, s3, name, cairn):
    put_many(s3, name, ["a"])
    cairn("snapshot", "create", name, "monday")
    set_versioning(s3, name, "Suspended")
    for key in ["a", "never-written"]:
        s3.delete_object(Bucket=name, Key=key)
        go(page, "object", bucket=name, key=key)
        press(page, "Undelete")
    assert keys(s3, name) == ["a"] and read(s3, name, "a") == "a"
    expect(page.get_by_role("alert")).to_contain_text("Neither an earlier version nor")
    page.look("undelete-nothing")


@pytest.mark.full
@pytest.mark.parametrize("button, verb", [("Delete…", "Delete"), ("Copy…", "Copy"), ("Rename or move…", "Move")])
def test_an_action_on_a_folder_that_is_gone_reports_no_success(page, s3, name, button, verb):
    put_many(s3, name, ["from/a"])
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder from/").check()
    press(page, button)
    if verb != "Delete":
        page.get_by_label("New name").fill("to")
    s3.delete_object(Bucket=name, Key="from/a")
    press(page, f"{verb} 1 object")
    assert notices(page) == ["The selection contains no objects. Nothing was changed."]
    page.look("selection-gone")


@pytest.mark.parametrize("count", [3, pytest.param(2500, marks=pytest.mark.full)])
def test_the_deleted_tab_restores_one_object_from_a_snapshot(site, page, s3, name, cairn, count):
    names = sorted(["1", "10", *map(str, range(11, 9 + count))])
    put_keys(site, name, [f"docs/{one}" for one in names])
    cairn("snapshot", "create", name, "monday")
    cairn("rm", "-r", f"s3://{name}/docs/")
    go(page, "objects", bucket=name, deleted=1)
    assert "No deleted objects" not in page.inner_text("main")
    follow(page, "docs")
    first_page, listed = page.url, page.locator("a.object").all_inner_texts()
    while page.get_by_text("Next page").count():
        follow(page, "Next page")
        listed += page.locator("a.object").all_inner_texts()
    assert listed == names
    page.goto(first_page)
    page.get_by_role("button", name="Undelete").first.click()
    expect(page.get_by_text("Restored.")).to_be_visible()
    assert keys(s3, name) == ["docs/1"]

    page.goto(first_page)
    s3.put_object(Bucket=name, Key="docs/10", Body=b"newer")
    page.get_by_role("button", name="Undelete").first.click()
    expect(page.get_by_role("alert")).to_contain_text("exists again")
    assert s3.get_object(Bucket=name, Key="docs/10")["Body"].read() == b"newer"


@pytest.mark.full
def test_the_delete_dialog_tells_how_history_can_undo_it(page, s3, name, cairn):
    put_many(s3, name, ["a", "ab"])
    for command, text in [
        (["history", "show", name], "This cannot be undone."),
        (["snapshot", "create", name, "monday"], "as they were in the snapshot monday"),
        (["history", "window", name, "7d"], "history for 7 days"),
    ]:
        cairn(*command)
        go(page, "object", bucket=name, key="a")
        press(page, "Delete…")
        assert text in page.inner_text("main")
    expect(page.get_by_text("Total size: 1 byte.")).to_be_visible()


@pytest.mark.full
def test_a_deleted_bucket_returns_with_its_objects_or_is_purged(page, s3, name, cairn):
    cairn("history", "window", name, "7d")
    put_many(s3, name, ["a", "b"])
    next_second()
    cairn("rb", "--force", f"s3://{name}")
    s3.create_bucket(Bucket=name)
    cairn("history", "window", name, "3d")
    go(page, "settings", bucket=name)
    page.get_by_text("Delete this bucket…").click()
    assert "It can be undeleted for 3 days." in page.inner_text("main")
    press(page, f"Delete {name}")
    follow(page, "Deleted buckets")
    page.get_by_role("listitem").filter(has_text="0 objects").get_by_text("Purge…").click()
    page.look("deleted-buckets")
    press(page, "Remove permanently")
    page.get_by_text("Undelete…").click()
    fill(page, {"Name": f"{name}-old"})
    press(page, "Undelete")
    press(page, "Restore the objects…")
    restore(page)
    assert keys(s3, f"{name}-old") == ["a", "b"]


@pytest.mark.full
def test_an_upload_asks_before_it_replaces_objects(page, s3, name):
    put_many(s3, name, ["a%41"])
    files = [{"name": key, "mimeType": "text/plain", "buffer": b"new"} for key in ["a", "a%41"]]
    for button, existing, body in [("Cancel", 1, b"a%41"), ("Skip them", 1, b"a%41"), ("Replace", 2, b"new")]:
        go(page, "objects", bucket=name)
        page.locator("#files").set_input_files(files)
        page.locator("dialog, .notice.good").wait_for()
        assert s3.get_object(Bucket=name, Key="a%41")["Body"].read() == b"a%41"
        expect(page.get_by_role("dialog")).to_contain_text(f"{existing} of 2")
        if button == "Cancel":
            page.look("overwrite")
            page.get_by_role("button", name=button).click()
            expect(page.locator("dialog, .transfer")).to_have_count(0)
        else:
            press(page, button)
        assert s3.get_object(Bucket=name, Key="a%41")["Body"].read() == body


@pytest.mark.full
def test_a_move_onto_a_taken_name_changes_nothing(page, s3, name):
    put_many(s3, name, before := ["from/a", "from/b", "to/b"])
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder from/").check()
    press(page, "Rename or move…")
    page.get_by_label("New name").fill("to")
    press(page, "Move 2 objects")
    assert keys(s3, name) == before
    expect(page.get_by_role("alert")).to_contain_text("to/b")


@pytest.mark.full
@pytest.mark.parametrize("site", ["user"], indirect=True)
def test_a_denied_key_is_reported_before_a_delete_or_restore_changes_anything(page, s3, name, cairn):
    cairn("snapshot", "create", name, "monday")
    put_many(s3, name, before := ["docs/a", "docs/b"])
    deny_deleting(s3, name, "docs/b")
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder docs/").check()
    press(page, "Delete…")
    press(page, "Delete 2 objects")
    assert keys(s3, name) == before
    expect(page.get_by_role("alert")).to_contain_text("docs/b")
    go(page, "history", bucket=name, **{"from": "monday"})
    plan_restore(page)
    expect(page.get_by_role("alert")).to_contain_text("cannot be changed: 1")
    press(page, "Restore the rest")
    expect(page.get_by_text("Undo this restore…")).to_be_visible()
    assert keys(s3, name) == ["docs/b"]


@pytest.mark.full
def test_replacing_a_schedule_and_saving_an_emptied_form_ask_first(page, s3, name, cairn):
    cairn("snapshot", "schedule", name, "daily", "--every", "1d", "--keep", "30")
    go(page, "history", bucket=name)
    fill(page, {"Schedule name": "daily", "Interval": "1", "Snapshots to keep": "1"})
    press(page, "Add")
    assert json.loads(cairn("history", "show", name, "--json"))["schedules"][0]["keep"] == 30
    press(page, "Replace the schedule")
    expect(page.get_by_role("listitem").filter(has_text="keeping 1")).to_be_visible()

    deny_deleting(s3, name, "*")
    s3.put_bucket_website(Bucket=name, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    for setting, label in [("policy", "Policy (JSON)"), ("website", "Index document")]:
        read = getattr(s3, f"get_bucket_{setting}")
        go(page, "settings", bucket=name, of=setting)
        fill(page, {label: ""})
        press(page, "Save")
        read(Bucket=name)
        press(page, "Remove permanently")
        with pytest.raises(s3.exceptions.ClientError, match="NoSuch"):
            read(Bucket=name)
