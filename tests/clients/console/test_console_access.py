"""The console's pages about who may do what, and the audit log, as root and as users."""

import json
import time

import pytest
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from conftest import Keys, Process, Service, free_port
from harness.expect import error
from harness.clean_shell import copy_with_default_rclone, paste
from s3.access.test_iam import client_of, document

HOME = "/_cairn/console"
ROOT = Keys("ROOTROOTROOTROOTROOT", "the secret of root")


@pytest.fixture
def store(request, tmp_path):
    """A server with one disk and one object. The parameter is its flags for the audit log."""
    port = free_port()
    flags = getattr(request, "param", ["--audit-file", tmp_path / "audit.log"])
    arguments = ["server", tmp_path / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
    variables = {"CAIRN_ROOT_ACCESS_KEY": ROOT.access_key, "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key}
    server = Process([*arguments, "--reserve", "64MiB", *flags], variables, port, tmp_path / "log")
    request.addfinalizer(server.stop)
    store = Service(server.url, port, ROOT, None)
    store.client().create_bucket(Bucket="photos")
    store.client().put_object(Bucket="photos", Key="2026/cairn.jpg", Body=b"stones")
    return store


@pytest.fixture
def page(chromium, store):
    with window(chromium, store.url) as page:
        log_in(page, ROOT)
        yield page


def add_user(store, name, *policies):
    iam = client_of(store, "iam", ROOT)
    iam.create_user(UserName=name)
    for number, policy in enumerate(policies):
        iam.put_user_policy(UserName=name, PolicyName=f"p{number}", PolicyDocument=policy)
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return Keys(key["AccessKeyId"], key["SecretAccessKey"])


def read(store, keys):
    return store.client(keys).get_object(Bucket="photos", Key="2026/cairn.jpg")["Body"].read()


def cannot_read(store, keys, code="AccessDenied"):
    with error(code, 403):
        read(store, keys)


def press(page, name, role="button", /, **fields):
    """Fills the visible fields of these names in, presses, and waits for the next page."""
    for field, value in fields.items():
        page.locator(f"[name={field}]:visible").first.fill(value)
    with page.expect_navigation():
        page.get_by_role(role, name=name, exact=True).first.click()


def follow(page, name):
    press(page, name, "link")


def unfold(page, summary):
    page.locator("summary", has_text=summary).first.click()


def delete(page, summary):
    unfold(page, summary)
    press(page, "Yes, delete it")


def new_key(page):
    unfold(page, "New access key")
    page.get_by_label("Everything that").check()
    press(page, "Create access key")
    return Keys(*(page.get_by_label(label, exact=True).input_value() for label in ["Access key", "Secret key"]))


@pytest.mark.full
def test_a_user_from_its_making_to_its_deletion(page, store):
    follow(page, "Users")
    unfold(page, "New user")
    press(page, "Create user", name="anna")
    unfold(page, "New inline policy")
    press(page, "Save", policy="own", document=document("Allow", "s3:GetObject"))
    unfold(page, "New inline policy")
    press(page, "Save", policy="own", document=document("Deny", "s3:GetObject"))
    expect(page.get_by_role("alert")).to_contain_text("already exists")
    anna = new_key(page)
    look(page, "user")
    assert read(store, anna)
    unfold(page, "Deactivate…")
    for off, on in [("Deactivate", "Activate"), ("Disable this user", "Enable this user")]:
        press(page, off)
        cannot_read(store, anna, "InvalidAccessKeyId")
        press(page, on)
        assert read(store, anna) and anna.secret_key not in page.content()
    follow(page, "own")
    press(page, "Save", document=page.get_by_label("Policy (JSON)").input_value().replace("Allow", "Deny"))
    cannot_read(store, anna)
    follow(page, "Users")
    look(page, "users")
    follow(page, "anna")
    delete(page, "Delete this user…")
    expect(page.get_by_role("alert")).to_contain_text("DeleteConflict")
    for summary in ["Delete…", "Delete…", "Delete this user…"]:
        delete(page, summary)
    expect(page.get_by_text("no users besides root")).to_be_visible()


@pytest.mark.full
def test_a_policy_reaches_a_user_by_way_of_a_group(page, store):
    anna = add_user(store, "anna")
    follow(page, "Policies")
    unfold(page, "New policy")
    good = page.get_by_label("Policy (JSON)").input_value().replace("BUCKET", "photos")
    press(page, "Create policy", name="read-photos", document=good.replace("Allow", "Maybe"))
    expect(page.get_by_role("alert")).to_contain_text("Effect")
    expect(page.get_by_label("Policy (JSON)")).to_have_value(good.replace("Allow", "Maybe"))
    press(page, "Create policy", document=good)
    follow(page, "Groups")
    unfold(page, "New group")
    press(page, "Create group", name="editors")
    press(page, "Add", user="anna")
    cannot_read(store, anna)
    page.get_by_label("Policy to attach").select_option(label="read-photos")
    press(page, "Attach")
    assert read(store, anna)
    look(page, "group")
    for name in ["Groups", "Policies"]:
        follow(page, name)
        look(page, name.lower())
    follow(page, "read-photos")
    press(page, "Save", document=good.replace("photos", "others"))
    cannot_read(store, anna)
    press(page, "Set as default")
    assert read(store, anna)
    look(page, "managed-policy")
    delete(page, "Delete…")
    follow(page, "editors")
    unfold(page, "Remove…")
    press(page, "Remove")
    cannot_read(store, anna)
    unfold(page, "Detach…")
    press(page, "Detach")
    delete(page, "Delete this group…")
    expect(page.get_by_text("There are no groups yet.")).to_be_visible()
    follow(page, "Policies")
    follow(page, "read-photos")
    delete(page, "Delete this policy…")
    assert client_of(store, "iam", ROOT).list_policies(Scope="Local")["Policies"] == []


def test_a_grant_is_given_and_revoked_by_the_owner_alone(chromium, page, store):
    anna = add_user(store, "anna")
    follow(page, "Grants")
    unfold(page, "New grant")
    press(page, "Grant access", user="anna", bucket="photos", key="2026/*", until="2099-12-31")
    assert read(store, anna)
    follow(page, "Grants")
    look(page, "grants")
    with window(chromium, store.url) as hers:
        log_in(hers, anna)
        hers.goto(f"{HOME}/grants?bucket=photos")
        assert "2026/*" not in hers.content()
        unfold(hers, "New grant")
        hers.get_by_label("Also allow write").check()
        press(hers, "Grant access", user="anna", bucket="photos", key="*")
    with error("AccessDenied", 403):
        store.client(anna).put_object(Bucket="photos", Key="2026/b", Body=b"")
    unfold(page, "Revoke…")
    press(page, "Revoke")
    cannot_read(store, anna)


def test_a_user_sees_and_does_what_policies_allow_and_no_more(chromium, store):
    own = {"Effect": "Allow", "Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/${aws:username}"}
    own = json.dumps({"Version": "2012-10-17", "Statement": [own]})
    anna, ben = add_user(store, "anna"), add_user(store, "ben", own, document("Allow", ["iam:ListUsers", "iam:GetUser"]))
    with window(chromium, store.url) as page:
        log_in(page, anna)
        expect(page.locator("header nav a")).to_have_text(["Overview", "Buckets", "Grants"])
        policy = "managed-policy?arn=arn:aws:iam::aws:policy/readonly"
        pages = "users user?name=ben keys groups group?name=g policies cluster change audit explain?bucket=photos&key=k"
        for path in [policy, *pages.split()]:
            assert page.request.get(f"{HOME}/{path}").status == 403, path
        token = page.locator("header [name=csrf]").input_value()
        posts = [("users", "make"), ("groups", "make"), ("policies", "make"), ("keys", "key"), ("change", "")]
        for path, action in [*posts, ("user?name=ben", "disable"), ("user?name=ben", "key")]:
            form = {"csrf": token, "do": action, "name": "new", "document": own}
            answer = page.request.post(f"{HOME}/{path}", form=form, headers={"origin": store.url})
            assert answer.status == 403 and "Log out" in answer.text(), path
    with window(chromium, store.url) as page:
        log_in(page, ben)
        expect(page.locator("header nav a")).to_have_text(["Overview", "Buckets", "Grants", "My keys", "Users"])
        follow(page, "My keys")
        assert [user["UserName"] for user in client_of(store, "iam", new_key(page)).list_users()["Users"]] == ["anna", "ben"]
        unfold(page, "New access key")
        press(page, "Create access key", description="Gallery", until="2099-01-31", others="photos")
        expect(page.locator(".entries li", has_text="Gallery")).to_contain_text("Reads photos")
        unfold(page, "New access key")
        look(page, "keys")
        follow(page, "Users")
        expect(page.get_by_text("New user")).to_have_count(0)
        follow(page, "anna")
        expect(page.locator("main :is(button, section)")).to_have_count(0)


@pytest.mark.full
def test_root_gives_an_application_one_folder(page, store, tmp_path):
    follow(page, "My keys")
    unfold(page, "New access key")
    page.get_by_label("Read, write and delete").check()
    press(page, "Create access key", description="scanner", others="photos", folder="<b>in")
    keys = Keys(*(page.get_by_label(label, exact=True).input_value() for label in ["Access key", "Secret key"]))
    store.client(keys).put_object(Bucket="photos", Key="<b>in/scan.pdf")
    assert "scan.pdf" in paste(page.get_by_label("aws", exact=True).input_value(), tmp_path)
    with pytest.raises(Exception, match="AccessDenied"):
        store.client(keys).put_object(Bucket="photos", Key="scan.pdf")


@pytest.mark.full
def test_root_gives_an_application_its_own_user_and_settings_that_work(page, store, tmp_path):
    def create():
        unfold(page, "New access key")
        page.get_by_label("Read, write and delete").check()
        press(page, "Create access key", description="gallery", others="photos")

    follow(page, "My keys")
    of_root = new_key(page)
    expect(page.locator(".entries li", has_text=of_root.access_key)).to_be_visible()
    assert "<Name>photos</Name>" in paste(page.get_by_label("curl", exact=True).input_value(), tmp_path)
    create()
    keys = Keys(*(page.get_by_label(label, exact=True).input_value() for label in ["Access key", "Secret key"]))
    assert client_of(store, "sts", keys).get_caller_identity()["Arn"].endswith(":user/gallery")
    for client in ["aws", "rclone", "curl"]:
        assert "2026/" in paste(page.get_by_label(client, exact=True).input_value(), tmp_path)
    copy_with_default_rclone(store.url, keys, "photos", tmp_path)
    unfold(page, "New access key")
    look(page, "keys-application")
    follow(page, "gallery")
    expect(page.get_by_text(keys.access_key)).to_be_visible()
    follow(page, "My keys")
    create()
    expect(page.get_by_role("alert")).to_contain_text("The user gallery already exists")
    assert read(store, keys)


def search(page, query, count):
    """Lines are written a moment after their requests."""
    deadline = time.monotonic() + 60
    while page.goto(f"{HOME}/audit?{query}") and page.locator(".log li").count() != count:
        assert time.monotonic() < deadline, page.inner_text("main")


@pytest.mark.full
def test_the_audit_log_is_filtered_and_paged(page, store):
    cannot_read(store, add_user(store, "anna"))
    search(page, "kind=denied", 1)
    follow(page, "Audit log")
    look(page, "audit")
    press(page, "Search", who="ANNA", bucket="photos")
    expect(page.locator(".log li")).to_have_count(1)
    unfold(page, "GetObject")
    expect(page.get_by_text('"allowed": false')).to_be_visible()
    s3 = store.client()
    for _ in range(103):
        s3.head_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="<img src=x onerror=alert(1)>", Body=b"")
    search(page, "key=onerror&from=127.0.0.1&since=2020-01-01T00:00&until=2999-01-01T00:00", 1)
    expect(page.locator(".log summary")).to_contain_text("<img src=x")
    search(page, "kind=changes&bucket=photos", 3)
    for query in ["until=2020-01-01T00:00", "since=2999-01-01T00:00", "from=10.9", "before=1-1"]:
        search(page, query, 0)
    search(page, "operation=HeadBucket", 100)
    follow(page, "Search older entries")
    expect(page.locator(".log li")).to_have_count(3)


@pytest.mark.parametrize("store", [["--audit-syslog", "udp://127.0.0.1:9"]], indirect=True)
@pytest.mark.full
def test_without_a_file_the_last_lines_are_shown(page):
    search(page, "operation=PutObject", 1)
    expect(page.get_by_text("writes no audit file")).to_be_visible()


@pytest.mark.parametrize("store", [[]], indirect=True)
@pytest.mark.full
def test_one_disk_and_no_audit_log_in_german(page):
    page.get_by_role("link", name="Deutsch").click()
    follow(page, "Audit-Log")
    expect(page.get_by_text("führt kein Audit-Log")).to_be_visible()
    page.goto(f"{HOME}/explain?bucket=photos&key=2026/cairn.jpg")
    expect(page.get_by_text("Dieses Objekt ist klein")).to_be_visible()
    follow(page, "Cluster")
    expect(page.get_by_text("nur eine Kopie")).to_be_visible()
    expect(page.get_by_role("link", name="Leeren")).to_have_count(0)
    page.get_by_label("Laufend aktualisieren").uncheck()
    look(page, "cluster-german")
