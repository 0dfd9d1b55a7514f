"""The console in a real browser: Debian's Chromium, driven by Playwright."""

import pathlib
import re
import uuid

import pytest
from playwright.sync_api import expect

from browser import chromium, log_in, look, page  # noqa: F401
from conftest import Service
from tools import make_file, sha256

EVIL = "<img src=x onerror=alert(1)>.html"


@pytest.fixture
def bucket(cluster, user):
    s3 = Service(cluster.server.url, cluster.server.port, user, cluster).client()
    name = f"console-{uuid.uuid4().hex[:10]}"
    s3.create_bucket(Bucket=name)
    return s3, name


def test_from_the_login_to_a_shared_picture(page, cluster, user, tmp_path):
    page.goto("/_cairn/console/users")
    look(page, "login")
    log_in(page, user)
    name = f"console-{uuid.uuid4().hex[:10]}"
    if not page.get_by_label("Name", exact=True).is_visible():
        page.locator("summary", has_text="New bucket").click()
    page.get_by_label("Name", exact=True).fill(name)
    look(page, "new-bucket")
    page.get_by_role("button", name="Make the bucket").click()
    expect(page.get_by_text("The bucket is ready.")).to_be_visible()
    look(page, "empty")

    image = pathlib.Path(tmp_path / "stones.svg")
    image.write_text('<svg xmlns="http://www.w3.org/2000/svg" width="640" height="360"><rect width="640" height="360" fill="#9cc"/>'
                     '<ellipse cx="320" cy="280" rx="180" ry="50" fill="#577"/><ellipse cx="310" cy="190" rx="120" ry="42" fill="#688"/></svg>')
    large = tmp_path / "large.bin"
    digest = make_file(large, (40 << 20) + 12_345)
    page.locator("#files").set_input_files([image, large])
    expect(page.get_by_text("Uploaded.")).to_be_visible(timeout=60_000)
    expect(page.get_by_role("link", name="large.bin")).to_be_visible()
    look(page, "objects")

    with page.expect_download() as started:
        page.get_by_role("link", name="large.bin").click()
        page.get_by_role("link", name="Download").click()
    assert started.value.suggested_filename == "large.bin"
    assert sha256(started.value.path()) == digest

    page.go_back()
    page.get_by_role("link", name="stones.svg").click()
    shown = page.get_by_role("img", name="Preview of stones.svg")
    expect(shown).to_be_visible()
    assert shown.evaluate("image => image.decode().then(() => image.naturalWidth)") == 640
    page.get_by_role("button", name="Make the link").click()
    link = page.get_by_label("The link").input_value()
    look(page, "object")
    answer = page.context.request.get(link, headers={"cookie": ""})
    assert answer.status == 200 and answer.body() == image.read_bytes()
    assert page.context.request.get(link.replace("stones", "large")).status == 403

    # Nothing is kept at the one server that another gateway would miss.
    page.goto(f"{cluster.gateway.url}/_cairn/console/objects?bucket={name}")
    expect(page.get_by_role("link", name="large.bin")).to_be_visible()

    page.get_by_label("Choose all on this page").check()
    expect(page.get_by_text("2 chosen")).to_be_visible()
    page.get_by_role("button", name="Delete…").click()
    expect(page.get_by_role("heading", name="Delete 2 objects?")).to_be_visible()
    look(page, "delete")
    page.get_by_role("button", name="Delete 2 objects").click()
    expect(page.get_by_text("Nothing is here yet.")).to_be_visible()

    # It keeps earlier versions, unless told otherwise.
    page.get_by_role("link", name="Deleted").click()
    page.get_by_role("link", name="stones.svg").click()
    look(page, "versions")
    page.get_by_role("button", name="Restore").click()
    expect(page.get_by_text("Restored")).to_be_visible()

    page.get_by_role("button", name="Log out").click()
    page.goto("/_cairn/console/objects?bucket=" + name)
    expect(page.get_by_label("Secret key")).to_be_visible()


def test_a_key_that_is_html_is_text_everywhere(page, user, bucket):
    s3, name = bucket
    keys = [EVIL, f"{EVIL}/{EVIL}", "a\nb", 'quote"\'&amp;', "ends/", "slash//slash"]
    for key in keys:
        s3.put_object(Bucket=name, Key=key, Body=b"<script>alert(2)</script>", ContentType="text/html")
    log_in(page, user)
    page.goto(f"/_cairn/console/objects?bucket={name}")
    expect(page.get_by_role("link", name=EVIL).first).to_be_visible()
    page.locator("a.object", has_text=EVIL).click()
    expect(page.get_by_text("<script>alert(2)</script>")).to_be_visible()
    page.go_back()
    page.locator("a.folder", has_text=EVIL).click()
    expect(page.get_by_role("heading", name=EVIL)).to_be_visible()
    page.goto(f"/_cairn/console/objects?bucket={name}")
    page.get_by_label("Choose all on this page").check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name=re.compile("Delete 6 objects")).click()
    expect(page.get_by_text("Nothing is here yet.")).to_be_visible()
    assert s3.list_objects_v2(Bucket=name)["KeyCount"] == 0


def test_a_key_that_xml_does_not_have_is_deleted_and_no_other(page, user, bucket):
    s3, name = bucket
    for key in ["odd\x01key", "odd\ufffdkey"]:
        s3.put_object(Bucket=name, Key=key, Body=b"")
    log_in(page, user)
    page.goto(f"/_cairn/console/objects?bucket={name}")
    page.locator("input[name=key]").first.check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name="Delete 1 object").click()
    expect(page.get_by_text("Removed.")).to_be_visible()
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=name)["Contents"]] == ["odd\ufffdkey"]


def test_what_was_deleted_with_its_folder_is_found_and_restored(page, user, bucket):
    s3, name = bucket
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=name, Key="a/b/c.txt", Body=b"stones")
    log_in(page, user)
    page.goto(f"/_cairn/console/objects?bucket={name}")
    page.get_by_label("Choose the folder a/").check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name="Delete 1 object").click()
    page.get_by_role("link", name="Deleted").click()
    for folder in ["a", "b"]:
        page.locator("a.folder", has_text=folder).click()
    page.locator("a.object", has_text="c.txt").click()
    page.get_by_role("button", name="Restore").click()
    expect(page.get_by_text("Restored")).to_be_visible()
    assert s3.get_object(Bucket=name, Key="a/b/c.txt")["Body"].read() == b"stones"


def test_an_object_that_is_a_page_cannot_act_as_who_looks_at_it(page, user, bucket):
    s3, name = bucket
    script = """<!doctype html><title>?</title><script>
        const ask = (url, more) => fetch(url, more).then(answer => answer.text(), () => "refused");
        Promise.all([
            ask("/_cairn/console", {credentials: "include"}),
            ask("/_cairn/console/buckets", {method: "POST", credentials: "include", body: new URLSearchParams({do: "make", name: "stolen-bucket"})}),
        ]).then(answers => document.title = `${origin} ${answers.join(" ")}`)
    </script>"""
    s3.put_object(Bucket=name, Key="page.html", Body=script, ContentType="text/html")
    log_in(page, user)
    link = s3.generate_presigned_url("get_object", Params={"Bucket": name, "Key": "page.html"})
    page.goto(link)
    expect(page).to_have_title("null refused refused")
    assert "stolen-bucket" not in [one["Name"] for one in s3.list_buckets()["Buckets"]]


def test_who_may_not_is_told_so(page, cluster, bucket):
    other = cluster.add_user(f"other-{uuid.uuid4().hex[:6]}")
    log_in(page, other)
    expect(page.get_by_role("link", name="Cluster")).to_have_count(0)
    page.goto(f"/_cairn/console/objects?bucket={bucket[1]}")
    expect(page.get_by_text("You may not do this")).to_be_visible()
    look(page, "denied")
    page.goto("/_cairn/console/cluster")
    expect(page.get_by_text("You may not do this")).to_be_visible()


def test_the_settings_of_a_bucket(page, user, bucket):
    s3, name = bucket
    log_in(page, user)
    page.goto(f"/_cairn/console/settings?bucket={name}")
    look(page, "settings")
    page.get_by_role("button", name="Keep earlier versions").click()
    expect(page.get_by_text("Saved.")).to_be_visible()
    assert s3.get_bucket_versioning(Bucket=name)["Status"] == "Enabled"
    page.get_by_label("One on each line").fill("team=stones\nplace = far + away = home")
    page.locator("section", has_text="One on each line").get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved.")).to_be_visible()
    tags = {tag["Key"]: tag["Value"] for tag in s3.get_bucket_tagging(Bucket=name)["TagSet"]}
    assert tags == {"team": "stones", "place": "far + away = home"}
    wrong = '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:Fly", "Resource": "*"}]}'
    page.get_by_label("Policy (JSON)").fill(wrong)
    page.locator("section", has_text="Policy (JSON)").get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("Statement")
    expect(page.get_by_label("Policy (JSON)")).to_have_value(wrong)
    page.get_by_text("Delete this bucket…").click()
    page.get_by_role("button", name=f"Delete {name}").click()
    expect(page.get_by_text("Removed.")).to_be_visible()


def test_root_sees_the_cluster_and_gives_keys(page, cluster):
    log_in(page, cluster.root)
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_role("heading", name="Cluster")).to_be_visible()
    expect(page.get_by_text("Copies of each chunk")).to_be_visible()
    look(page, "cluster")
    page.get_by_role("link", name="Users").click()
    name = f"made-{uuid.uuid4().hex[:6]}"
    if not page.get_by_label("Name", exact=True).is_visible():
        page.locator("summary", has_text="New user").click()
    page.get_by_label("Name", exact=True).fill(name)
    page.get_by_role("button", name="Make the user").click()
    page.get_by_role("button", name="Make a key").click()
    access_key = page.get_by_label("Access key", exact=True).input_value()
    secret_key = page.get_by_label("Secret key", exact=True).input_value()
    look(page, "user")
    page.goto(f"/_cairn/console/user?name={name}")
    page.get_by_label("Give it").select_option("readonly")
    page.get_by_role("button", name="Attach").click()
    expect(page.get_by_role("button", name="Take away")).to_be_visible()
    s3 = Service(cluster.server.url, cluster.server.port, cluster.root, cluster).client()
    made = type(cluster.root)(access_key, secret_key)
    client = Service(cluster.server.url, cluster.server.port, made, cluster).client()
    client.list_buckets()
    page.get_by_role("button", name="Disable this user").click()
    expect(page.get_by_text("disabled", exact=True)).to_be_visible()
    with pytest.raises(Exception, match="InvalidAccessKeyId"):
        client.list_buckets()
    assert s3.list_buckets()
