"""The console's timeline of a bucket, and its page about backup and replication."""

# ruff: noqa: F811

import datetime
import itertools
import re
import secrets
import time

import pytest
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from harness.console_site import add, fill, go, name, page, press, s3, site  # noqa: F401
from harness.sites import Site
from harness.tools import eventually


def contents(s3, bucket):
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def follow(page, text):
    with page.expect_navigation():
        page.get_by_role("link", name=text, exact=True).first.click()


def test_a_snapshot_is_taken_browsed_compared_forked_restored_and_deleted(page, s3, name):
    before = {"<b>kept": b"same", "changed.txt": b"old text", "removed": b"gone"}
    for key, body in before.items():
        s3.put_object(Bucket=name, Key=key, Body=body, ContentType="text/plain")
    go(page, "objects", bucket=name)
    follow(page, "History")
    page.get_by_text("New snapshot").click()
    fill(page, {"Snapshot name": "monday"})
    press(page, "Take snapshot")
    s3.put_object(Bucket=name, Key="changed.txt", Body=b"the new text")
    s3.put_object(Bucket=name, Key="<i>added", Body=b"new")
    s3.delete_object(Bucket=name, Key="removed")
    page.reload()
    page.look("timeline")

    follow(page, "Browse")
    expect(page.get_by_text(f"read-only view of {name} at monday")).to_be_visible()
    expect(page.get_by_text("Upload files")).to_have_count(0)
    expect(page.locator("button").filter(has_text=re.compile("Delete|Rename"))).to_have_count(0)
    follow(page, "changed.txt")
    expect(page.locator("pre")).to_have_text("old text")
    expect(page.locator("button").filter(has_text=re.compile("Delete|Rename|Save"))).to_have_count(0)
    page.look("timeline-object")

    follow(page, "History")
    follow(page, "Compare or restore…")
    expect(page.locator("tbody td.name")).to_have_text(["<i>added", "changed.txt", "removed"])
    expect(page.locator("tbody .badge")).to_have_text(["added", "changed", "deleted"])
    page.look("timeline-compare")
    page.get_by_text("Fork into a new bucket…").click()
    fill(page, {"Name of the new bucket": f"{name}-fork"})
    press(page, "Fork")
    expect(page.get_by_text("Bucket created.")).to_be_visible()
    assert contents(s3, f"{name}-fork") == before

    go(page, "history", bucket=name, **{"from": "monday"})
    press(page, "Undo these changes…")
    press(page, "Restore")
    expect(page.get_by_text("taken before a restore")).to_be_visible()
    assert contents(s3, name) == before

    row = page.get_by_role("listitem").filter(has_text="monday")
    row.get_by_text("Delete…").click()
    with page.expect_navigation():
        row.get_by_role("button", name="Yes, delete it").click()
    expect(page.get_by_text("monday")).to_have_count(0)


@pytest.mark.full
def test_one_object_is_copied_back_and_usage_counts_what_history_keeps(page, s3, name):
    s3.put_object(Bucket=name, Key="key", Body=b"kept", Tagging="state=old")
    go(page, "history", bucket=name)
    page.get_by_text("New snapshot").click()
    fill(page, {"Snapshot name": "monday"})
    press(page, "Take snapshot")
    s3.delete_object(Bucket=name, Key="key")
    go(page, "usage", bucket=name)
    expect(page.locator(".card").filter(has_text="Kept by history").locator("dd")).to_have_text("1 4 bytes")

    go(page, "object", bucket=f"{name}_at_monday", key="key")
    expect(page.locator("section").filter(has_text="Tags").locator("dd")).to_have_text("old")
    press(page, "Copy…")
    expect(page.get_by_label("Destination bucket")).to_have_value(name)
    press(page, "Copy 1 object")
    assert contents(s3, name) == {"key": b"kept"}


def test_a_window_allows_a_rewind_to_a_time(page, s3, name):
    go(page, "history", bucket=name)
    fill(page, {"Window length": "2"})
    press(page, "Save")
    expect(page.get_by_label("Window length")).to_have_value("2")
    s3.put_object(Bucket=name, Key="key", Body=b"good")
    # A time names the start of a second, so the two writes need one between them.
    moment = int(time.time()) + 1
    eventually(lambda: time.time() > moment)
    s3.put_object(Bucket=name, Key="key", Body=b"spoiled")
    typed = datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S")
    # Browsers normalize a time with zero seconds.
    fill(page, {"Time (UTC)": typed.removesuffix(":00")})
    press(page, "Compare or rewind…")
    press(page, "Undo these changes…")
    press(page, "Restore")
    expect(page.get_by_text("taken before a restore")).to_be_visible()
    assert contents(s3, name) == {"key": b"good"}


def test_a_schedule_is_added_and_removed(page, name):
    go(page, "history", bucket=name)
    fill(page, {"Schedule name": "weekly", "Interval": "7", "Snapshots to keep": "4"})
    press(page, "Add")
    expect(page.get_by_text("every 7 days, keeping 4")).to_be_visible()
    press(page, "Remove")
    expect(page.get_by_text("every 7 days")).to_have_count(0)


@pytest.mark.both_roles
def test_only_an_administrator_sees_backup_and_replication(page, site):
    assert go(page, "protection").status == (200 if site.is_root else 403)
    expect(page.get_by_text("No backup of this cluster has completed.")).to_have_count(int(site.is_root))
    expect(page.get_by_text("name no replication target")).to_have_count(int(site.is_root))


@pytest.fixture
def sites(tmp_path):
    source, target = Site(tmp_path / "source"), Site(tmp_path / "target")
    source.add_target("north", target.url, target.keys)
    try:
        yield source.start(), target.start()
    finally:
        source.kill()
        target.kill()


@pytest.mark.full
def test_a_replication_rule_is_added_and_its_backlog_and_a_backup_are_shown(chromium, sites, tmp_path):
    source, target = sites
    for bucket, own in itertools.product(["invoices", "photos"], sites):
        own.s3.create_bucket(Bucket=bucket)
        own.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    with window(chromium, source.url) as page:
        log_in(page, source.keys)
        go(page, "keys")
        expect(page.locator(".entries li").first).to_contain_text("not copied to a standby")
        for bucket in ["invoices", "photos"]:
            go(page, "settings", bucket=bucket, of="replication")
            arn = f"arn:cairn:replication::north:{bucket}"
            destination = {"Target": ["north"], "Destination bucket": bucket}
            add(page, "Rule", destination | {"Key prefix": "2025/", "Replicate delete markers": True})
            press(page, "Save")
        look(page, "settings-replication")
        saved = source.s3.get_bucket_replication(Bucket="photos")["ReplicationConfiguration"]
        [rule] = saved["Rules"]
        assert (rule["Status"], rule["Filter"], rule["Destination"]) == (
            "Enabled",
            {"Prefix": "2025/"},
            {"Bucket": arn},
        )
        press(page, "Save")
        assert source.s3.get_bucket_replication(Bucket="photos")["ReplicationConfiguration"] == saved

        source.s3.put_object(Bucket="invoices", Key="2025/sent", Body=b"1")
        source.wait_until_sent("invoices")
        assert contents(target.s3, "invoices") == {"2025/sent": b"1"}
        go(page, "protection")
        invoices = page.get_by_role("listitem").filter(has_text="north/invoices")
        expect(invoices).to_contain_text("up to date")
        target.kill()
        source.s3.put_object(Bucket="photos", Key="2025/waiting", Body=b"12345")
        eventually(lambda: source.backlog("photos")["last_error"])
        (key := tmp_path / "key").touch(0o600)
        key.write_text(secrets.token_hex(32))
        go(page, "overview")
        assert "No backup of this cluster has completed." in page.inner_text("main")
        began = int(time.time())
        source.cairn("backup", tmp_path / "backup", "--key-file", key)
        page.reload()
        shown = page.locator("#advice time").inner_text().replace("UTC", "Z")
        assert began <= datetime.datetime.strptime(shown, "%Y-%m-%d %H:%M:%S %z").timestamp() <= time.time()
        look(page, "overview-backup")

        for place in ["overview", "cluster"]:
            go(page, place)
            expect(page.get_by_text("Replication of photos to north/photos is failing")).to_be_visible()
        follow(page, "Backup and replication")
        expect(page.get_by_text("Last completed backup:")).to_be_visible()
        expect(invoices).to_contain_text("0 queued, 0 skipped, 0 failed")
        expect(page.get_by_role("listitem").filter(has_text="north/photos")).to_contain_text("1 waiting (5 bytes)")
        look(page, "protection")
