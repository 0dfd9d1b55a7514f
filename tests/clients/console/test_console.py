"""Objects at the console, in a real browser, as a user and as the administrator."""

import io
import json
import os
import re
import struct
import zipfile

import pytest
import requests
import zxingcpp
from PIL import Image, ImageDraw
from playwright.sync_api import expect

from harness.browser import PHONE, chromium, log_in, look, window  # noqa: F401
from harness.console_site import add, go, name, page, press, put_many, s3, site  # noqa: F401
from harness.tools import make_file, sha256

EVIL = "<img src=x onerror=alert(1)>.html"
PART = 16 << 20


def stones(kind):
    """A picture of 640 by 300 pixels in one of Pillow's formats."""
    picture = Image.new("RGB", (1280, 600), "#cfe6e3")
    draw = ImageDraw.Draw(picture)
    draw.rectangle((0, 500, 1280, 600), "#9dbfa5")
    for box, colour in [((400, 390, 880, 550), "#47605f"), ((470, 260, 820, 400), "#5f7b79"), ((540, 160, 740, 266), "#7f9996")]:
        draw.ellipse(box, colour)
    picture.reduce(2).save(out := io.BytesIO(), kind)
    return out.getvalue()


def film():
    """A WebM of one frame: a lossy WebP is a key frame of VP8 after 20 bytes."""

    def box(tag, *content):
        return bytes.fromhex(tag) + struct.pack(">Q", 1 << 56 | sum(map(len, content))) + b"".join(content)

    size = box("e0", box("b0", struct.pack(">H", 640)), box("ba", struct.pack(">H", 300)))
    track = box("1654ae6b", box("ae", box("d7", b"\1"), box("83", b"\1"), box("86", b"V_VP8"), size))
    frames = box("1f43b675", box("e7", b"\0"), box("a3", b"\x81\0\0\x80", stones("WEBP")[20:]))
    info = box("1549a966", box("4489", struct.pack(">f", 1000)))
    return box("1a45dfa3", box("4282", b"webm")) + box("18538067", info, track, frames)


def keys(s3, name):
    return [one["Key"] for one in s3.list_objects_v2(Bucket=name).get("Contents", [])]


def read(s3, name, key):
    return s3.get_object(Bucket=name, Key=key)["Body"].read()


def test_from_the_login_to_a_shared_picture_on_a_phone(chromium, site, page):
    page.context.clear_cookies()
    log_in(page, site.keys)
    if not page.get_by_label("Name", exact=True).is_visible():
        page.locator("summary", has_text="New bucket").click()
    page.get_by_label("Name", exact=True).fill("holidays")
    page.look("new-bucket")
    press(page, "Create bucket")
    page.locator("#files").set_input_files({"name": "stones.png", "mimeType": "image/png", "buffer": stones("PNG")})
    page.get_by_role("link", name="stones.png", exact=True).click()
    width = "image => image.decode().then(() => image.naturalWidth)"
    assert page.get_by_role("img", name="Preview of stones.png").evaluate(width) == 640
    page.get_by_label("Valid for").select_option("an hour")
    press(page, "Create link")
    page.look("share")

    page.emulate_media(color_scheme="dark")
    code = Image.open(io.BytesIO(page.get_by_role("img", name="QR code").screenshot(caret="initial")))
    link = zxingcpp.read_barcode(code, formats=zxingcpp.QRCode).text
    assert link == page.get_by_label("Shared link").input_value() and "X-Amz-Expires=3600&" in link
    with window(chromium, site.url, viewport=PHONE, is_mobile=True) as phone:
        phone.goto(link)
        assert phone.locator("img").evaluate(width) == 640
    assert requests.get(link.replace("stones", "others")).status_code == 403

    # Nothing is kept at the one server that another gateway would miss.
    page.goto(f"{site.cluster.gateway.url}/_cairn/console/objects?bucket=holidays")
    expect(page.get_by_role("link", name="stones.png", exact=True)).to_be_visible()
    press(page, "Log out")
    go(page, "objects", bucket="holidays")
    expect(page.get_by_label("Secret key")).to_be_visible()


def test_the_first_page_is_below_100_kib_and_asks_no_other_host(site, page, name):
    answers = []
    page.on("response", lambda answer: answers.append(answer))
    go(page, "")
    assert len(answers) > 3 and all(answer.url.startswith(site.url) for answer in answers)
    assert sum(len(page.request.get(answer.url).body()) for answer in list(answers)) < 100 << 10
    page.look("buckets-plain")


def test_german_by_the_browsers_wish_until_the_switch_says_otherwise(chromium, site, s3, name):
    s3.put_object(Bucket=name, Key="Steine.png", Body=stones("PNG"))
    with window(chromium, site.url, locale="de-DE", storage_state=site.login) as page:
        for place, query, text in [
            ("settings", {}, "Lebenszyklus"),
            ("settings", {"of": "policy"}, "Wer was darf"),
            ("object", {"key": "Steine.png"}, "Link erzeugen"),
            ("objects", {}, "Dateien hochladen"),
        ]:
            go(page, place, bucket=name, **query)
            expect(page.locator("html[lang=de] main")).to_contain_text(text)
            if not site.is_root:
                look(page, f"german-{query.get('of', place)}")
        page.get_by_label("Steine.png auswählen").check()
        expect(page.get_by_text("1 ausgewählt")).to_be_visible()
        page.get_by_role("link", name="English").click()
        expect(page.locator("html[lang=en] main")).to_contain_text("Upload files")


@pytest.mark.full
def test_an_upload_and_a_deletion_by_keyboard_alone(page, s3, name):
    def reach(control, key):
        control.wait_for()
        page.wait_for_load_state()
        for _ in range(60):
            page.keyboard.press("Tab")
            if control.evaluate("control => control.matches(':focus-visible')"):
                return page.keyboard.press(key)
        pytest.fail(f"Tab does not reach {control}")

    go(page, "objects", bucket=name)
    reach(page.get_by_role("link", name="Skip to content"), "Enter")
    with page.expect_file_chooser() as chooser:
        reach(page.get_by_label("Upload files"), "Space")
    chooser.value.set_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    reach(page.get_by_label("Select a.txt"), "Space")
    reach(page.get_by_role("button", name="Delete…"), "Enter")
    reach(page.get_by_role("button", name="Delete 1 object"), "Enter")
    expect(page.get_by_text("Removed.")).to_be_visible()
    assert keys(s3, name) == []


@pytest.mark.full
def test_pages_and_the_filter_and_a_large_folder_moved_and_deleted(page, s3, name):
    put_many(s3, name, [f"logs/{number:03}" for number in range(205)])
    go(page, "objects", bucket=name, folder="logs/")
    expect(page.locator("a.object")).to_have_count(200)
    page.get_by_role("link", name="Next page").click()
    expect(page.locator("a.object")).to_have_text(["200", "201", "202", "203", "204"])
    page.get_by_role("searchbox").fill("07")
    press(page, "Filter")
    expect(page.locator("a.object")).to_have_text(["007", *(f"07{digit}" for digit in range(10)), "107"])
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder logs/").check()
    press(page, "Rename or move…")
    page.get_by_label("New name").fill("old")
    page.get_by_role("button", name="Move 205 objects").click()
    expect(page.get_by_text("Moved.")).to_be_visible(timeout=180_000)
    assert keys(s3, name) == [f"old/{number:03}" for number in range(205)]
    page.get_by_label("Select folder old/").check()
    press(page, "Delete…")
    page.look("delete")
    page.get_by_role("button", name="Delete 205 objects").click()
    expect(page.get_by_text("No objects yet.")).to_be_visible()


@pytest.mark.full
def test_a_dropped_folder_keeps_its_paths(page, s3, name, tmp_path):
    paths = ["alps/day 1/summit.txt", "alps/route.txt", "packing list.txt", "tickets.txt"]
    for path in paths:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(path * 200)
    go(page, "objects", bucket=name)
    page.get_by_text("New folder").click()
    page.get_by_label("Folder name").fill("trips")
    press(page, "Open")
    # Chromium drops input until it has drawn the page.
    page.get_by_role("heading", name="trips").click()
    browser = page.context.new_cdp_session(page)
    dragged = {"items": [], "files": [str(path) for path in tmp_path.iterdir()], "dragOperationsMask": 1}
    for step in ["dragEnter", "dragOver", "drop"]:
        browser.send("Input.dispatchDragEvent", {"type": step, "x": 20, "y": 300, "data": dragged})
    page.get_by_label("Select folder alps/").check()
    assert keys(s3, name) == [f"trips/{path}" for path in paths]
    page.look("objects-plain")


# Notes the parts that a page sends, and holds the second back while session storage says so.
WATCH_PARTS = """{
    const { open, send } = XMLHttpRequest.prototype;
    XMLHttpRequest.prototype.open = function (method, url) {
        this.part = new URL(url, location).searchParams.get("partNumber");
        open.call(this, method, this.part === "2" && sessionStorage.hold ? "/held" : url);
    };
    XMLHttpRequest.prototype.send = function (body) {
        sessionStorage.sent += this.part ?? "";
        send.call(this, body);
    };
}"""


@pytest.mark.parametrize(
    "then",
    ["changed with its old date"]
    + [pytest.param(then, marks=pytest.mark.full) for then in ["reload", "cancel", "resume", "changed", "aborted"]],
)
def test_a_paused_upload_sends_only_what_is_missing_of_the_same_file(page, s3, name, tmp_path, then):
    file = tmp_path / "film.bin"
    make_file(file, PART + (3 << 20))
    page.add_init_script(WATCH_PARTS)
    page.route("**/held", lambda route: None)
    go(page, "objects", bucket=name)
    page.evaluate("sessionStorage.hold = 1")
    page.locator("#files").set_input_files(file)
    page.evaluate("""async () => {
        for (const deadline = Date.now() + 180_000; !JSON.stringify(localStorage).includes("etag"); ) {
            if (Date.now() > deadline) throw new Error("the first part has not arrived");
            await new Promise(go => setTimeout(go, 50));
        }
    }""")
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Paused")).to_be_visible()
    page.evaluate("sessionStorage.hold = sessionStorage.sent = ''")
    [upload] = s3.list_multipart_uploads(Bucket=name)["Uploads"]

    if then == "cancel":
        page.get_by_role("button", name="Cancel").click()
        expect(page.locator(".transfer")).to_have_count(0)
        assert keys(s3, name) == [] and "Uploads" not in s3.list_multipart_uploads(Bucket=name)
        return
    if then.startswith("changed"):
        date = file.stat().st_mtime_ns + (10**10 if then == "changed" else 0)
        with file.open("r+b") as out:
            out.write(b"another beginning")
        os.utime(file, ns=(date, date))
    if then == "aborted":
        s3.abort_multipart_upload(Bucket=name, Key="film.bin", UploadId=upload["UploadId"])
    if then == "resume":
        page.get_by_role("button", name="Resume").click()
    else:
        page.reload()
        expect(page.get_by_text("Interrupted.")).to_be_visible()
        if then == "reload":
            page.look("upload")
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Resume").click()
        chooser.value.set_files(file)
    page.get_by_role("link", name="film.bin", exact=True).click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download", exact=True).click()
    assert download.value.suggested_filename == "film.bin" and sha256(download.value.path()) == sha256(file)
    assert set(page.evaluate("sessionStorage.sent")) == ({"2"} if then in ["resume", "reload"] else {"1", "2"})
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=name) and page.evaluate("localStorage.length") == 0
    file.unlink()


@pytest.mark.both_roles
def test_a_folder_as_a_zip_has_harmless_names_and_no_holes(page, s3, name):
    names = {"../../up": "_/_/up", "/root": "_/root", "C:\\x": "C__x", "C__x": "C__x~4", "sub/grüß.txt": "sub/grüß.txt"}
    files = {key: os.urandom(300_000) for key in names}
    for key, body in (files | {"": b"", "void/": b""}).items():
        s3.put_object(Bucket=name, Key=f"top/{key}", Body=body)
    s3.put_object(Bucket=name, Key="topless", Body=b"")
    go(page, "objects", bucket=name, folder="top/")
    with page.expect_download() as download:
        page.get_by_role("link", name="Download as zip").click()
    assert download.value.suggested_filename == "top.zip"
    with zipfile.ZipFile(download.value.path()) as archive:
        found = {path: archive.read(path) for path in archive.namelist()}
    assert found == {f"top/{names[key]}": body for key, body in files.items()} | {"top/": b"", "top/void/": b""}

    s3.put_object(Bucket=name, Key="top/unreadable", Body=b"x", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    with pytest.raises((requests.exceptions.ChunkedEncodingError, requests.ConnectionError)):
        requests.get(download.value.url, cookies={one["name"]: one["value"] for one in page.context.cookies()})


@pytest.mark.full_browser
@pytest.mark.full
def test_previews_of_a_video_a_pdf_and_a_long_text(page, s3, name):
    for key, body in [("stones.webm", film()), ("stones.pdf", stones("PDF")), ("long.txt", b"stones\n" * 10_000 + b"the end")]:
        s3.put_object(Bucket=name, Key=key, Body=body)
    with page.expect_response(re.compile("/preview")) as answer:
        go(page, "object", bucket=name, key="stones.webm")
    assert answer.value.status == 206
    expect(page.locator("video")).to_have_js_property("videoWidth", 640)
    assert page.request.get(answer.value.url, headers={"range": "bytes=10-19"}).body() == film()[10:20]
    go(page, "object", bucket=name, key="long.txt")
    expect(page.locator("figure")).to_contain_text("Showing the first 64 KiB")
    expect(page.locator("figure")).not_to_contain_text("the end")
    go(page, "object", bucket=name, key="stones.pdf")
    expect(page.locator("iframe")).to_have_js_property("contentDocument.contentType", "application/pdf")
    page.look("pdf")


def test_versions_are_compared_restored_and_removed(page, s3, name):
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    first = b"boots\nmap\numbrella\nwater\n"
    for body in [first, b"boots\nmap\nrain jacket\nwater\n"]:
        s3.put_object(Bucket=name, Key="packing.txt", Body=body, ContentType="text/plain", Tagging="trip=alps")
    go(page, "object", bucket=name, key="packing.txt")
    page.look("object")
    press(page, "Compare A with B")
    expect(page.locator("del, ins")).to_have_text(["- umbrella", "+ rain jacket"])
    page.look("compare")
    page.get_by_role("link", name="Versions").click()
    press(page, "Restore")
    assert read(s3, name, "packing.txt") == first
    for _ in range(3):
        page.get_by_text("Remove…").first.click()
        press(page, "Remove permanently")
    expect(page.get_by_text("No objects yet.")).to_be_visible()


def test_tags_and_metadata_change_and_the_rest_stays(page, s3, name):
    kept = {"CacheControl": "no-cache", "StorageClass": "STANDARD_IA", "ServerSideEncryption": "aws:kms", "WebsiteRedirectLocation": "/b"}
    s3.put_object(Bucket=name, Key="a", Body=b"a", Metadata={"by": "me"}, Tagging="x%3Dy=", **kept)
    go(page, "object", bucket=name, key="a")
    add(page, "Tag", {"Name": "trip", "Value": "alps"})
    press(page, "Save tags")
    page.get_by_text("Edit metadata").click()
    page.get_by_label("Content-Type").fill("text/plain")
    add(page, "Custom field", {"Name": "place", "Value": "Zürich"})
    page.look("metadata")
    press(page, "Save metadata")
    expect(page.locator("dd", has_text="Zürich")).to_be_visible()
    head = s3.head_object(Bucket=name, Key="a")
    assert {key: head[key] for key in kept} == kept and (head["ContentType"], head["Metadata"]["by"]) == ("text/plain", "me")
    assert {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=name, Key="a")["TagSet"]} == {"x=y": "", "trip": "alps"}


@pytest.mark.parametrize("versioned", [False, True])
@pytest.mark.sample(2)
def test_copying_and_renaming_overwrite_nothing(page, s3, name, versioned):
    if versioned:
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    put_many(s3, name, ["drafts/a ü+?", "drafts/b"])
    go(page, "object", bucket=name, key="drafts/a ü+?")
    press(page, "Rename or move…")
    for new, said in [("drafts/b", "The destination already exists"), ("drafts/c", "Moved.")]:
        page.get_by_label("New name").fill(new)
        press(page, "Move 1 object")
        expect(page.get_by_text(said)).to_be_visible()
    assert {key: read(s3, name, key).decode() for key in keys(s3, name)} == {"drafts/b": "drafts/b", "drafts/c": "drafts/a ü+?"}

    s3.create_bucket(Bucket=f"{name}-copy")
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder drafts/").check()
    press(page, "Copy…")
    if versioned:
        page.look("copy")
    page.get_by_label("New name").fill("drafts/inner")
    press(page, "Copy 2 objects")
    expect(page.get_by_role("alert")).to_contain_text("outside the selection")
    page.get_by_label("Destination bucket").fill(f"{name}-copy")
    press(page, "Copy 2 objects")
    expect(page.get_by_text("Copied.")).to_be_visible()
    assert (keys(s3, name), keys(s3, f"{name}-copy")) == (["drafts/b", "drafts/c"], ["drafts/inner/b", "drafts/inner/c"])


def test_a_key_that_is_html_is_text_everywhere(page, s3, name):
    keys = [EVIL, f"{EVIL}/{EVIL}", "a\nb", 'quote"\'&amp;', "ends/", "slash//slash"]
    for key in keys:
        s3.put_object(Bucket=name, Key=key, Body=b"<script>alert(2)</script>", ContentType="text/html")
    go(page, "objects", bucket=name)
    expect(page.get_by_role("link", name=EVIL).first).to_be_visible()
    page.locator("a.object", has_text=EVIL).click()
    expect(page.get_by_text("<script>alert(2)</script>")).to_be_visible()
    page.go_back()
    page.locator("a.folder", has_text=EVIL).click()
    expect(page.get_by_role("heading", name=EVIL)).to_be_visible()
    go(page, "objects", bucket=name)
    page.get_by_label("Select all on this page").check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name=re.compile("Delete 6 objects")).click()
    expect(page.get_by_text("No objects yet.")).to_be_visible()
    assert s3.list_objects_v2(Bucket=name)["KeyCount"] == 0


def test_a_key_that_xml_does_not_have_is_deleted_and_no_other(page, s3, name):
    for key in ["odd\x01key", "odd\ufffdkey"]:
        s3.put_object(Bucket=name, Key=key, Body=b"")
    go(page, "objects", bucket=name)
    page.locator("input[name=key]").first.check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name="Delete 1 object").click()
    expect(page.get_by_text("Removed.")).to_be_visible()
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=name)["Contents"]] == ["odd\ufffdkey"]


@pytest.mark.full
def test_what_was_deleted_with_its_folder_is_found_and_restored(page, s3, name):
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=name, Key="a/b/c.txt", Body=b"stones")
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder a/").check()
    page.get_by_role("button", name="Delete…").click()
    page.get_by_role("button", name="Delete 1 object").click()
    page.get_by_role("link", name="Deleted").click()
    for folder in ["a", "b"]:
        page.locator("a.folder", has_text=folder).click()
    s3.delete_object(Bucket=name, Key="a/b/c.txt")
    page.look("deleted")
    press(page, "Undelete")
    expect(page.get_by_text("Restored")).to_be_visible()
    assert s3.get_object(Bucket=name, Key="a/b/c.txt")["Body"].read() == b"stones"


def test_an_object_that_is_a_page_cannot_act_as_who_looks_at_it(page, s3, name):
    script = """<!doctype html><title>?</title><script>
        const ask = (url, more) => fetch(url, more).then(answer => answer.text(), () => "refused");
        Promise.all([
            ask("/_cairn/console", {credentials: "include"}),
            ask("/_cairn/console/buckets", {method: "POST", credentials: "include", body: new URLSearchParams({do: "make", name: "stolen-bucket"})}),
        ]).then(answers => document.title = `${origin} ${answers.join(" ")}`)
    </script>"""
    s3.put_object(Bucket=name, Key="page.html", Body=script, ContentType="text/html")
    link = s3.generate_presigned_url("get_object", Params={"Bucket": name, "Key": "page.html"})
    # The same cookies, in a tab where the browser may complain.
    tab = page.context.new_page()
    tab.goto(link)
    expect(tab).to_have_title("null refused refused")
    assert "stolen-bucket" not in [one["Name"] for one in s3.list_buckets()["Buckets"]]


def test_a_folder_or_key_longer_than_any_key_is_refused(page, name):
    assert go(page, "objects", bucket=name, folder="a" * 1023 + "/").status == 200
    for place, field in [("objects", "folder"), ("objects", "new"), ("object", "key")]:
        assert go(page, place, bucket=name, **{field: "a/" * 513}).status == 400, field


def suspend_over_a_version(s3, name):
    for status in ["Enabled", "Suspended"]:
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": status})
        s3.put_object(Bucket=name, Key="a", Body=status.encode())


def test_what_destroys_a_null_version_warns_first(page, s3, name):
    suspend_over_a_version(s3, name)
    go(page, "object", bucket=name, key="a")
    warnings = page.get_by_text("While versioning is suspended").filter(visible=True)
    for count, summary in enumerate(["Edit metadata", "Restore…"], 1):
        page.get_by_text(summary).click()
        expect(warnings).to_have_count(count)
    press(page, "Restore")
    assert read(s3, name, "a") == b"Enabled"
    press(page, "Rename or move…")
    expect(warnings).to_have_count(1)


def test_undeleting_over_a_null_marker_is_a_conditional_write(page, s3, name):
    suspend_over_a_version(s3, name)
    s3.delete_object(Bucket=name, Key="a")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{name}/*"}
    deny["Condition"] = {"Null": {"s3:if-none-match": "true"}}
    s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    go(page, "object", bucket=name, key="a")
    press(page, "Undelete")
    assert read(s3, name, "a") == b"Enabled"


@pytest.mark.user_role
def test_a_zip_ends_with_its_login(site, page, s3, name):
    # The first is more than the sockets buffer, so the second is opened after the logout.
    for key, size in [("a", 3 * PART), ("b", 1)]:
        s3.put_object(Bucket=name, Key=key, Body=bytes(size))
    page.context.clear_cookies()
    log_in(page, site.keys)
    cookies = {one["name"]: one["value"] for one in page.context.cookies()}
    with requests.get(f"{site.url}/_cairn/console/zip?bucket={name}", cookies=cookies, stream=True) as answer:
        assert answer.status_code == 200
        press(page, "Log out")
        with pytest.raises((requests.exceptions.ChunkedEncodingError, requests.ConnectionError)):
            list(answer.iter_content(1 << 20))


def test_a_drop_that_is_being_read_keeps_the_page_and_tells_of_its_failure(page, name):
    go(page, "objects", bucket=name)
    page.evaluate("""() => {
        const entry = { name: "slow", createReader: () => ({ readEntries: (_, reject) => (window.fail = reject) }) };
        const dataTransfer = { types: ["Files"], items: [{ webkitGetAsEntry: () => entry }] };
        dispatchEvent(Object.assign(new Event("drop"), { dataTransfer }));
    }""")
    page.locator("#files").set_input_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    expect(page.locator(".transfer")).to_contain_text("Uploaded.")
    page.evaluate("fail(new Error('unreadable'))")
    expect(page.get_by_role("alert")).to_have_text("slow: unreadable")


def test_a_move_can_skip_taken_names_and_keeps_their_sources(page, s3, name):
    put_many(s3, name, ["from/a", "from/b", "to/a"])
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder from/").check()
    press(page, "Rename or move…")
    page.get_by_label("New name").fill("to")
    page.get_by_label("Skip objects").check()
    page.get_by_role("button", name="Move 2 objects").click()
    assert page.locator(".notice[role=status]").inner_text() == "Moved: 1. Skipped because the destination exists: 1."
    page.look("move-skipped")
    assert {key: read(s3, name, key) for key in keys(s3, name)} == {"from/a": b"from/a", "to/a": b"to/a", "to/b": b"from/b"}


@pytest.mark.parametrize("obstacle", [None, "OperationAborted", "PreconditionFailed", "NotImplemented"])
@pytest.mark.sample(2)
def test_a_large_object_is_moved_in_parts(page, s3, name, obstacle):
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    source, target = ({"Bucket": name, "Key": key} for key in ("from/a", "to/a"))
    body = os.urandom((5 << 20) + 1)
    kept = {"ContentType": "text/x", "Metadata": {"m": "1"}, "StorageClass": "STANDARD_IA", "ServerSideEncryption": "AES256"}
    s3.put_object(**source, **kept, Body=body, Tagging="k=v%20w")
    put_many(s3, name, ["from/b"])
    if obstacle == "NotImplemented":
        s3.put_object_annotation(**source, AnnotationName="note", AnnotationPayload=b"1")
    go(page, "objects", bucket=name)
    page.get_by_label("Select folder from/").check()
    press(page, "Rename or move…")
    page.get_by_label("New name").fill("to")
    small = {"type": "hidden", "name": "part-size", "value": 5 << 20}
    page.get_by_label("New name").evaluate("(to, small) => to.form.append(Object.assign(document.createElement('input'), small))", small)

    def between_parts(route):
        written = {"OperationAborted": source, "PreconditionFailed": target}.get(obstacle)
        if written and "part_etags" in (route.request.post_data or ""):
            s3.put_object(**written, Body=body[::-1])
        route.continue_()

    page.route(re.compile("/console/move"), between_parts)
    page.get_by_role("button", name="Move 2 objects").click()
    expect(page.get_by_text(obstacle or "Moved.")).to_be_visible()
    assert not s3.list_multipart_uploads(Bucket=name).get("Uploads")
    if obstacle:
        assert sorted(keys(s3, name)) == ["from/a", "from/b"] + ["to/a"] * (obstacle == "PreconditionFailed")
        return
    got = s3.get_object(**target)
    assert sorted(keys(s3, name)) == ["to/a", "to/b"] and got["Body"].read() == body and got["ETag"].endswith('-2"')
    assert {field: got[field] for field in kept} == kept
    assert s3.get_object_tagging(**target)["TagSet"] == [{"Key": "k", "Value": "v w"}]
