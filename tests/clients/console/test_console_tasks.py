"""Everyday questions at the console: why a request was refused, what fills the disk, and where an object is."""

# ruff: noqa: F811

import json

import pytest
import requests
from playwright.sync_api import expect

from conftest import BINARY, Keys
from console.test_console_access import ROOT, add_user, cannot_read, follow, page, read, store  # noqa: F401
from harness.browser import chromium, log_in, look, window  # noqa: F401
from harness.console_site import go, put_many
from harness.expect import error
from harness.tools import run
from s3.access.test_iam import client_of

MARKUP = "<img src=x onerror=alert(1)>"
# Without an audit log, the gateway collects the least about each request.
without_audit_log = pytest.mark.parametrize("store", [[]], indirect=True)


def policy(effect, action):
    statement = {"Effect": effect, "Action": action, "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def names(page):
    return page.locator("a.folder, a.object")


@without_audit_log
def test_one_click_shows_why_an_earlier_request_was_refused(page, store):
    keys = add_user(store, "gallery", policy("Allow", "s3:ListBucket"))
    with error("AccessDenied", 403):
        store.client(keys).get_object(Bucket="photos", Key=MARKUP)
    follow(page, "Requests")
    refusal = page.locator("#refused li")
    expect(refusal).to_contain_text(f"gallery GetObject photos/{MARKUP}")
    expect(refusal).to_contain_text("s3:GetObject: nothing allows it")

    read(store, ROOT)
    expect(page.locator("#latest li")).to_contain_text(["200 root GetObject photos/2026/cairn.jpg"])
    look(page, "requests")


@pytest.mark.full
@pytest.mark.parametrize("store", [[], ["--audit-file", "/dev/null"]], indirect=True)
def test_refusals_give_the_true_reason_and_need_the_permission_to_trace(chromium, page, store):
    denied = add_user(store, "denied", policy("Allow", "s3:*"), policy("Deny", "s3:GetObject"))
    disabled = add_user(store, "disabled")
    iam = client_of(store, "iam", ROOT)
    iam.update_access_key(UserName="disabled", AccessKeyId=disabled.access_key, Status="Inactive")
    cannot_read(store, denied)
    cannot_read(store, disabled, "InvalidAccessKeyId")
    cannot_read(store, Keys(denied.access_key, "not the secret"), "SignatureDoesNotMatch")
    go(page, "requests")
    expect(page.locator("#refused li")).to_contain_text(["signature", "the access key is disabled", "denies it"])

    page.get_by_label("User").fill("denied")
    with page.expect_navigation():
        page.keyboard.press("Enter")
    read(store, ROOT)
    cannot_read(store, denied)
    expect(page.locator("#latest li")).to_contain_text(["denies it"])
    expect(page.locator("#latest li")).to_have_count(1)

    with window(chromium, store.url) as other:
        log_in(other, denied)
        expect(other.get_by_role("link", name="Requests")).to_have_count(0)
        assert go(other, "requests").status == 403


@without_audit_log
def test_objects_are_sorted_and_filtered_as_the_user_types(page, store):
    for key, size in [("Report.pdf", 3), ("old/report.txt", 9), (f"report {MARKUP}", 2000), ("zebra", 10)]:
        store.client().put_object(Bucket="photos", Key=key, Body=bytes(size))
    go(page, "objects", bucket="photos")
    with page.expect_navigation():
        page.get_by_role("link", name="Size").press("Enter")
    expect(names(page)).to_have_text(["2026", "old", f"report {MARKUP}", "zebra", "Report.pdf"])

    page.get_by_role("searchbox").press_sequentially("PORT")
    expect(names(page)).to_have_text([f"report {MARKUP}", "Report.pdf"])
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.get_by_label("Select all on this page").check()
    expect(page.get_by_text("2 selected")).to_be_visible()
    page.reload()
    expect(names(page)).to_have_count(2)
    go(page, "objects", bucket="photos", filter="port")
    expect(page.get_by_text("No names start with “port”.")).to_be_visible()


@pytest.mark.full
@without_audit_log
def test_a_folder_that_is_too_large_to_sort_or_search_says_so(page, store):
    put_many(store.client(), "photos", [f"logs/{number}" for number in range(10_000)])
    go(page, "objects", bucket="photos", folder="logs/", sort="size", order="desc")
    expect(names(page).first).to_have_text("9999")
    follow(page, "Next page")
    expect(names(page).first).to_have_text("9799")

    store.client().put_object(Bucket="photos", Key="logs/one more")
    page.reload()
    expect(page.get_by_text("More than 10,000 entries cannot be sorted")).to_be_visible()
    expect(names(page).first).to_have_text("0")
    expect(page.locator("th[aria-sort]")).to_have_text("Name")
    page.get_by_role("searchbox").fill("999")
    expect(page.get_by_text("only names that start with “999”")).to_be_visible()
    expect(names(page)).to_have_text([f"999{digit}" for digit in [*range(9, -1, -1), ""]])
    look(page, "large-folder")
    go(page, "overview")
    expect(page.locator("#largest-buckets a")).to_have_text("photos")


@pytest.mark.full
def test_the_overview_names_the_largest_buckets_and_gives_no_needless_advice(page, store):
    s3 = store.client()
    s3.create_bucket(Bucket="empty")
    s3.create_bucket(Bucket="videos")
    s3.put_bucket_versioning(Bucket="videos", VersioningConfiguration={"Status": "Enabled"})
    for size in [2 << 20, 1 << 20]:
        s3.put_object(Bucket="videos", Key="a", Body=bytes(size))
    follow(page, "Overview")
    expect(page.locator("#largest-buckets td")).to_have_text(
        ["videos", "3.0 MiB", "2.0 MiB", "photos", "6 bytes", "0 bytes"]
    )
    expect(page.locator("#space")).to_contain_text("Objects")
    expect(page.locator("#space .hint")).to_have_count(0)
    look(page, "largest-buckets")


@pytest.mark.full
def test_the_list_of_users_shows_states_and_policies(chromium, page, store):
    iam = client_of(store, "iam", ROOT)
    lister = add_user(store, "anna", policy("Allow", "iam:ListUsers"))
    iam.attach_user_policy(UserName="anna", PolicyArn="arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess")
    iam.create_group(GroupName="staff")
    iam.add_user_to_group(GroupName="staff", UserName="anna")
    add_user(store, "ben")
    go(page, "user", name="ben")
    page.get_by_role("button", name="Disable this user").click()
    follow(page, "Users")
    expect(page.locator("td:not(.wide)")).to_have_text(
        ["anna", "enabled", "AmazonS3ReadOnlyAccess, p0 (inline), those of the group staff", "ben", "disabled", "none"]
    )
    look(page, "user-states")
    with window(chromium, store.url) as other:
        log_in(other, lister)
        follow(other, "Users")
        expect(other.locator("td:not(.wide)")).to_have_text(["anna", "ben"])


@pytest.mark.full
def test_settings_lead_with_the_common_ones_and_those_in_use(page, store):
    common = ["Versioning", "Public read access", "Lifecycle", "Quota"]
    shown = page.locator(".tiles a").filter(visible=True)
    go(page, "settings", bucket="photos")
    expect(shown).to_have_text(common)
    page.locator("summary", has_text="Stored, but without effect").press("Enter")
    expect(shown).to_have_text([*common, "Metrics", "Analytics"])
    look(page, "settings-unfolded")
    store.client().put_bucket_tagging(Bucket="photos", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    page.reload()
    expect(shown).to_have_text([*common, "Tags"])


@pytest.mark.full
def test_roots_keys_mention_no_standby_without_a_replication_target(page):
    follow(page, "My keys")
    expect(page.locator("main")).to_contain_text("Give each application its own key")
    expect(page.locator("main")).not_to_contain_text("standby")


@pytest.mark.full
def test_a_rule_that_frees_no_space_gets_a_warning(page, store):
    s3 = store.client()
    expire = {"Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 14}}
    purge = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}

    def count_warnings(*rules):
        s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": rules})
        go(page, "settings", bucket="photos", of="lifecycle")
        return page.get_by_text("This rule frees no space").count()

    assert count_warnings(expire) == 0
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    assert (count_warnings(expire), count_warnings(expire, purge)) == (1, 0)


@pytest.mark.full
def test_a_users_page_points_out_what_has_no_effect(page, store):
    add_user(store, "anna", policy("Allow", "s3:GetObject").replace('"*"', '"arn:aws:s3:::photos"'))
    go(page, "user", name="anna", inline="p0")
    expect(page.get_by_text("Statement 1 has an action on objects, but names only buckets")).to_be_visible()
    page.get_by_role("button", name="Disable this user").click()
    expect(page.get_by_text("user disabled", exact=True)).to_be_visible()
    expect(page.get_by_role("button", name="Activate")).to_have_count(0)


@pytest.mark.full
@without_audit_log
def test_an_earlier_refusal_identifies_the_client_and_shows_no_signature(page, store):
    keys = add_user(store, "scanner", policy("Allow", "s3:ListBucket"))
    s3 = store.client(keys)
    form = s3.generate_presigned_post("photos", "form")
    link = store.client().generate_presigned_url("get_object", {"Bucket": "photos", "Key": "2026/cairn.jpg"})
    preflight = {"origin": "http://app.test", "access-control-request-method": "PUT"}
    responses = [
        requests.post(form["url"], form["fields"], files={"file": b"a"}, timeout=60),
        requests.get(link.replace("?", "%3F"), timeout=60),
        requests.options(f"{store.url}/photos/a", headers=preflight, timeout=60),
    ]
    assert [response.status_code for response in responses] == [403] * 3
    with error("AccessDenied", 403):
        s3.copy_object(Bucket="photos", Key="copy", CopySource="photos/2026/cairn.jpg")
    cannot_read(store, Keys(keys.access_key, "not the secret"), "SignatureDoesNotMatch")
    go(page, "requests")
    expect(page.locator("#refused li")).to_contain_text(
        [f"{keys.access_key} · 127.0.0.1", "from photos/2026/cairn.jpg", "Preflight", "Signature=", "scanner Post"]
    )
    assert link.split("Signature=")[1][:8] not in page.content()


@pytest.mark.full
def test_going_back_does_not_move_a_selection_to_another_object(page, store):
    go(page, "objects", bucket="photos", folder="2026/")
    page.get_by_label("Select cairn.jpg").check()
    with page.expect_navigation():
        page.locator(".chosen").get_by_role("button", name="Delete…").click()
    store.client().put_object(Bucket="photos", Key="2026/a.jpg")
    page.go_back()
    expect(names(page)).to_have_text(["a.jpg", "cairn.jpg"])
    expect(page.locator("input:checked")).to_have_count(0)
    go(page, "objects", bucket="photos", search="2026/c")
    expect(names(page)).to_have_text(["2026/cairn.jpg"])


@pytest.mark.full
def test_the_deleted_tab_leads_to_the_restore_of_its_folder(page, store):
    s3 = store.client()
    run(BINARY, "snapshot", "create", "photos", "before", env=store.environment())
    s3.delete_object(Bucket="photos", Key="2026/cairn.jpg")
    go(page, "objects", bucket="photos", folder="2026/", deleted=1)
    follow(page, "Restore several of these at once…")
    expect(page.get_by_role("searchbox")).to_have_value("2026/")
    expect(page.locator("main")).to_contain_text("cairn.jpg")
    expect(page.get_by_text("Restore only what is missing…")).to_be_visible()
