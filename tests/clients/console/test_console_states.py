"""The console shows the state of every bucket setting, and all times in one format."""

# ruff: noqa: F811

import datetime
import json
import time

import pytest

from conftest import BINARY
from harness.browser import chromium, window  # noqa: F401
from harness.console_site import go, name, page, s3, site  # noqa: F401
from harness.tools import eventually, run


def states(page, bucket):
    """Maps the title of each settings card to the beginning of its first line."""
    go(page, "settings", bucket=bucket)
    titles, lines = (page.locator(f".tiles h2 {part}").all_text_contents() for part in ["a", "+ p"])
    return {title: line.split(" · ")[0] for title, line in zip(titles, lines, strict=True)}


def test_each_settings_card_leads_with_its_state(page, s3, name):
    new = states(page, name)
    assert new["Encryption"] == new["Versioning"] == new["Object Lock"] == new["Public read access"] == "Off"
    assert set(new.values()) <= {"Off", "Set", "Not set", "Owner only", "Cluster default"}
    page.look("settings-new")

    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    rule = {"Status": "Disabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration={"Rules": [rule]})
    assert states(page, name) == new | {"Versioning": "On", "Lifecycle": "Off"}


@pytest.mark.full
def test_the_card_for_public_reads_considers_the_other_settings(page, s3, name):
    for keys, is_restricted, public, block in [
        ("docs/*", False, "Public through the policy or ACL", "Off"),
        ("*", False, "On", "Off"),
        ("*", True, "Blocked", "Partly on"),
    ]:
        allow = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": f"arn:aws:s3:::{name}/{keys}",
        }
        s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
        s3.put_public_access_block(Bucket=name, PublicAccessBlockConfiguration={"RestrictPublicBuckets": is_restricted})
        shown = states(page, name)
        assert (shown["Public read access"], shown["Block public access"]) == (public, block)


def test_times_have_one_format_in_any_time_zone(chromium, site, s3, name):
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    run(BINARY, "history", "window", name, "7d", env=site.environment())
    until = datetime.datetime(2099, 1, 2, 3, 4, 5, tzinfo=datetime.timezone.utc)
    s3.put_object(Bucket=name, Key="a", Body=b"a", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
    written = s3.head_object(Bucket=name, Key="a")["LastModified"]
    point = written + datetime.timedelta(seconds=1)

    def text(moment):
        return f"{moment:%Y-%m-%d %H:%M:%S} UTC"

    with window(chromium, site.url, timezone_id="Asia/Tokyo", storage_state=site.login) as page:
        go(page, "objects", bucket=name)
        assert page.locator("time").inner_text() == text(written)
        go(page, "object", bucket=name, key="a")
        assert {text(written), text(until)} <= set(page.locator("dd").all_inner_texts())
        assert page.locator("#versions time").inner_text() == text(written)
        go(page, "history", bucket=name)
        shown = page.locator("time").last
        assert shown.inner_text() == shown.get_attribute("datetime")[:19].replace("T", " ") + " UTC"
        eventually(lambda: time.time() > point.timestamp())
        go(page, "objects", bucket=f"{name}_at_{point:%Y%m%dT%H%M%SZ}")
        assert f"view of {name} at {text(point)}" in page.inner_text("main")
