"""The console's replication form, used by a bucket's owner who is not an administrator."""

# ruff: noqa: F811

import json

import pytest
from playwright.sync_api import expect

from conftest import Keys
from harness.browser import chromium, log_in, window  # noqa: F401
from harness.console_site import add, fill, go, press
from harness.sites import Site, replicate, rule, status, versioned_bucket
from harness.tools import eventually

# The operator names these buckets, so that their owner may choose the destinations.
UNUSED_NAMES = [f"sent-{number}" for number in range(10)]


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    source, target = (Site(tmp_path_factory.mktemp(name)) for name in ("source", "target"))
    for name, allow in [("north", "sent-*"), ("south", "sent-*"), ("vault", "payroll")]:
        source.add_target(name, target.url, target.keys, allow)
    for bucket in UNUSED_NAMES:
        source.flags += ["--replication-allow", f"north={bucket},south={bucket}"]
    try:
        source.start(), target.start()
        user = json.loads(source.cairn("user", "add", "anna", "--json"))
        source.user = Keys(user["access_key"], user["secret_key"])
        yield source, target
    finally:
        source.kill()
        target.kill()


@pytest.fixture(scope="module")
def page(chromium, sites):
    with window(chromium, sites[0].url) as page:
        log_in(page, sites[0].user)
        yield page


@pytest.fixture
def s3(sites):
    return sites[0].client(sites[0].port, sites[0].user)


@pytest.fixture
def name(sites, s3):
    return versioned_bucket(s3, sites[1].s3, name=UNUSED_NAMES.pop())


def rules(s3, name):
    return s3.get_bucket_replication(Bucket=name)["ReplicationConfiguration"]["Rules"]


def save(page, values):
    fill(page, values)
    press(page, "Save")


@pytest.mark.full
def test_an_owner_chooses_among_the_targets_of_the_bucket(sites, page, s3, name):
    go(page, "settings", bucket=name, of="replication")
    assert page.locator("main option").all_text_contents() == ["–", "north", "south"]
    assert "vault" not in page.content() and f":{sites[1].port}" not in page.content()
    add(page, "Rule", {"Destination bucket": name})
    press(page, "Save")
    expect(page.get_by_text("Choose a target")).to_be_visible()
    save(page, {"Target": ["south"]})
    assert rules(s3, name)[0]["Destination"] == {"Bucket": f"arn:cairn:replication::south:{name}"}

    assert not go(page, "settings", bucket="payroll", of="replication").ok and "vault" not in page.content()
    sites[0].s3.create_bucket(Bucket="payroll")
    assert go(page, "settings", bucket="payroll", of="replication").status == 403 and "vault" not in page.content()
    s3.create_bucket(Bucket="local")
    go(page, "settings", bucket="local", of="replication")
    expect(page.get_by_text("may not use any replication target")).to_be_visible()


def test_a_pause_catches_up_and_a_disabled_rule_skips(sites, page, s3, name):
    source, target = sites
    replicate(s3, name, rule("north", name, existing=True))
    go(page, "settings", bucket=name, of="replication")
    save(page, {"Paused": True, "Replicate existing objects": False})
    s3.put_object(Bucket=name, Key="paused", Body=b"1")
    assert status(s3, name, "paused") == "PENDING"
    expect(page.get_by_label("Paused").first).to_be_checked()
    expect(page.get_by_label("Disabled: skips writes").first).not_to_be_checked()
    save(page, {"Disabled": True})
    expect(page.get_by_text("paused or disabled, but not both")).to_be_visible()
    assert status(target.s3, name, "paused") == "missing"
    save(page, {"Paused": False, "Disabled": False})
    eventually(lambda: status(target.s3, name, "paused") == "REPLICA")

    save(page, {"Disabled": True})
    s3.put_object(Bucket=name, Key="skipped", Body=b"1")
    save(page, {"Disabled": False})
    source.wait_until_sent(name)
    assert status(target.s3, name, "skipped") == "missing"


@pytest.mark.full
def test_a_destination_keeps_its_spelling_until_it_is_changed(page, s3, name):
    destination = {"Bucket": f"arn:aws:s3:::{name}", "Account": "south"}
    replicate(s3, name, rule("south", name, Destination=destination))
    go(page, "settings", bucket=name, of="replication")
    expect(page.get_by_label("Target").first).to_have_value("south")
    save(page, {"Priority": "7"})
    assert [(one["Priority"], one["Destination"]) for one in rules(s3, name)] == [(7, destination)]
    save(page, {"Target": ["north"]})
    assert rules(s3, name)[0]["Destination"] == {"Bucket": f"arn:cairn:replication::north:{name}"}


def test_a_post_with_an_arn_is_accepted_for_an_allowed_target(page, s3, name):
    go(page, "settings", bucket=name, of="replication")
    form = {field: page.locator(f"main [name={field}]").first.input_value() for field in ("csrf", "seen")}
    form |= {"do": "save", ".Rule": "000", ".Rule.000.Status": "on"}
    post = "async form => (await fetch(location, {method: 'POST', body: new URLSearchParams(form)})).status"
    for target, expected in [("vault", 400), ("north", 200)]:
        arn = f"arn:cairn:replication::{target}:{name}"
        assert page.evaluate(post, form | {".Rule.000.Destination/Bucket": arn}) == expected
    assert [(one["Status"], one["Destination"]) for one in rules(s3, name)] == [("Disabled", {"Bucket": arn})]
