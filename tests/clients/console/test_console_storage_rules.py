"""The console's form for deduplication and compression."""

# ruff: noqa: F811

import pytest
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from harness.console_site import go, name, page, press, s3, site  # noqa: F401


@pytest.mark.parametrize("site", ["administrator"], indirect=True)
def test_a_rule_is_added_refused_and_removed(page, s3, name):
    def rule(title):
        return page.get_by_role("group", name=title)

    go(page, "settings", bucket=name, of="storage")
    expect(page.get_by_text("Encrypted objects are neither")).to_be_visible()
    rule("New rule").get_by_label("Key prefix").fill("<logs>/")
    press(page, "Save")
    expect(page.get_by_text("A storage rule must set")).to_be_visible()
    rule("New rule").get_by_label("Compression").select_option("zstd")
    press(page, "Save")
    expect(rule("Rule 1").get_by_label("Key prefix")).to_have_value("<logs>/")
    expect(rule("Rule 1").get_by_label("Compression")).to_have_value("zstd")
    page.look("settings-storage")

    rule("Rule 1").get_by_label("Compression").select_option("Inherit")
    press(page, "Save")
    expect(rule("Rule 1")).to_have_count(0)
    go(page, "cluster")
    expect(page.locator(".card").filter(has_text="Chunks on the disks").locator("dd")).not_to_have_text("–")
