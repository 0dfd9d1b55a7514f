"""The console's bucket list, object list and overview, in a real browser at desktop and phone width."""

# Test parameters shadow the imported fixture `chromium`.
# ruff: noqa: F811

import gzip
import io
import json
import os
import re
import subprocess
import time
import zipfile

import pytest
import requests
from PIL import Image, ImageDraw
from playwright.sync_api import expect

from conftest import Cluster, Service
from harness.browser import DESK, PHONE, chromium, log_in, look, window  # noqa: F401
from harness.console_site import go, press, put_many
from s3.access.test_iam import client_of, document

EVIL = "<img src=x onerror=alert(1)>"


def start(request, directory):
    cluster = Cluster(directory, disks=1)
    request.addfinalizer(cluster.stop)
    return Service(cluster.server.url, cluster.server.port, cluster.root, cluster)


def public_read(bucket, **more):
    return {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/*",
    } | more


def put_policy(s3, bucket, statements):
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def statements(s3, bucket):
    return json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"])["Statement"]


def block(s3, bucket, setting):
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={setting: True})


def landscape(sky, hill):
    picture = Image.new("RGB", (640, 480), sky)
    draw = ImageDraw.Draw(picture)
    draw.ellipse((440, 70, 530, 160), "#fff6d8")
    draw.polygon([(0, 400), (190, 170), (340, 340), (450, 250), (640, 410), (640, 480), (0, 480)], hill)
    picture.save(out := io.BytesIO(), "PNG")
    return out.getvalue()


@pytest.fixture(scope="module")
def store(request, chromium, tmp_path_factory):
    """A server with a bucket of each kind, and root's login."""
    store = start(request, tmp_path_factory.mktemp("lists"))
    s3 = store.client()
    store.client(store.cluster.add_user("anna")).create_bucket(Bucket="team-notes")
    time.sleep(1)
    s3.create_bucket(Bucket="team-records", ObjectLockEnabledForBucket=True)
    for bucket in ["team-backups", "team-website"]:
        # Creation dates have whole seconds.
        time.sleep(1)
        s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket="team-backups", VersioningConfiguration={"Status": "Enabled"})
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
    s3.put_bucket_encryption(Bucket="team-backups", ServerSideEncryptionConfiguration={"Rules": rules})
    put_policy(s3, "team-website", [public_read("team-website")])
    for bucket, keys, size in [
        ("team-backups", "aab", 3 << 20),
        ("team-records", "a", 700 << 10),
        ("team-website", "abc", 4096),
    ]:
        for key in keys:
            s3.put_object(Bucket=bucket, Key=f"files/{key}", Body=bytes(size))
    with window(chromium, store.url) as page:
        log_in(page, store.keys)
        store.login = page.context.storage_state()
    return store


@pytest.fixture
def page(chromium, store):
    with window(chromium, store.url, storage_state=store.login) as page:
        yield page


@pytest.fixture
def s3(store):
    return store.client()


@pytest.fixture
def bucket(s3):
    name = f"test-{os.urandom(3).hex()}"
    s3.create_bucket(Bucket=name, ObjectOwnership="ObjectWriter")
    return name


def row(page, name):
    return page.get_by_role("row").filter(has=page.get_by_role("link", name=name, exact=True))


def badges(page, bucket):
    go(page, "buckets", search=bucket)
    return row(page, bucket).locator(".badge").all_inner_texts()


@pytest.mark.full
def test_buckets_have_sizes_owners_and_badges_and_can_be_searched_and_sorted(page):
    go(page, "")
    page.get_by_role("searchbox").fill("TEAM")
    press(page, "Search")
    names = page.locator("a.bucket")
    expect(names).to_have_text(["team-backups", "team-notes", "team-records", "team-website"])
    for name, cells, shown in [
        ("team-backups", ["6.0 MiB", "2", "root"], ["versioned", "encrypted"]),
        ("team-notes", ["0 bytes", "0", "anna"], []),
        ("team-records", ["700 KiB", "1", "root"], ["versioned", "locked"]),
        ("team-website", ["12 KiB", "3", "root"], ["public"]),
    ]:
        assert row(page, name).locator(".number, .owner").all_inner_texts() == cells
        assert row(page, name).locator(".badge").all_inner_texts() == shown
    look(page, "buckets")
    for column, order in [
        ("Size", "backups records website notes"),
        ("Size", "notes website records backups"),
        ("Objects", "website backups records notes"),
        ("Owner", "notes backups records website"),
        ("Created", "website backups records notes"),
        ("Name", "backups notes records website"),
        ("Name", "website records notes backups"),
    ]:
        with page.expect_navigation():
            page.locator("thead").get_by_role("link", name=column).click()
        assert names.all_inner_texts() == [f"team-{name}" for name in order.split()], column
    page.goto(f"/_cairn/console/buckets?search={EVIL}&sort={EVIL}&page=-1")
    expect(page.locator(".empty")).to_have_text(f"No bucket name contains “{EVIL}”.")


@pytest.mark.full
def test_a_page_has_fifty_buckets_and_a_count_spans_several_listings(page, s3):
    names = [f"many-test-{number:02}" for number in range(52)]
    for name in names:
        s3.create_bucket(Bucket=name)
    put_many(s3, names[-1], [f"{number:04}" for number in range(1001)])
    go(page, "buckets", search="many-")
    expect(page.locator("a.bucket")).to_have_text(names[:50])
    page.get_by_role("link", name="Next page").click()
    expect(page.locator("a.bucket")).to_have_text(names[50:])
    expect(row(page, names[-1]).locator(".number")).to_have_text(["3.9 KiB", "1,001"])
    page.get_by_role("link", name="Previous page").click()
    page.locator("thead").get_by_role("link", name="Size").click()
    expect(page.get_by_text("sorts only the buckets on this page")).to_be_visible()
    for name in names[:-1]:
        s3.delete_bucket(Bucket=name)


@pytest.mark.full
def test_the_public_badge_follows_the_policy_the_acl_and_block_public_access(page, s3, bucket):
    assert badges(page, bucket) == []
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    assert badges(page, bucket) == ["public"]
    block(s3, bucket, "RestrictPublicBuckets")
    assert badges(page, bucket) == ["public"], "this setting does not affect ACLs"
    block(s3, bucket, "IgnorePublicAcls")
    assert badges(page, bucket) == []
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    put_policy(s3, bucket, [public_read(bucket)])
    assert badges(page, bucket) == ["public"]
    block(s3, bucket, "RestrictPublicBuckets")
    assert badges(page, bucket) == ["public policy blocked"]


@pytest.mark.full
def test_missing_permissions_show_as_unknown(chromium, store, s3):
    keys = store.cluster.add_user("ben")
    store.client(keys).create_bucket(Bucket="bens-test")
    put_many(s3, "bens-test", ["a"])
    hidden = ["s3:ListBucket", "s3:GetBucketAcl", "s3:GetBucketPolicyStatus", "s3:GetBucketVersioning"]
    deny = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:user/ben"}, "Action": hidden}
    put_policy(s3, "bens-test", [public_read("bens-test"), deny | {"Resource": "arn:aws:s3:::bens-test"}])
    s3.put_bucket_versioning(Bucket="bens-test", VersioningConfiguration={"Status": "Enabled"})
    with window(chromium, store.url) as page:
        log_in(page, keys)
        expect(page.locator("a.bucket")).to_have_text(["bens-test"])
        expect(page.locator("td.number, .owner")).to_have_text(["unknown"] * 3)
        expect(page.locator(".badge")).to_have_text(["access unknown", "settings unknown"])
        look(page, "buckets-unknown")
        page.get_by_role("link", name="Overview").click()
        expect(page.locator("dd")).to_have_text(["1", "unknown", "unknown", "unknown"])
        expect(page.locator(".glance, .plot, progress")).to_have_count(0)
        look(page, "overview-user")
        assert go(page, "overview", poll=1).status == 403
        assert go(page, "settings", bucket="team-website", of="public").status == 403
        token = page.locator("header [name=csrf]").input_value()
        for path, form in [
            ("settings?bucket=team-website&of=public", {"do": "save", "public": "off"}),
            ("zip", {"bucket": "team-records", "key": "files/a"}),
        ]:
            response = page.request.post(
                f"/_cairn/console/{path}", form=form | {"csrf": token}, headers={"origin": store.url}
            )
            assert response.status == 403, path
    assert statements(s3, "team-website") == [public_read("team-website")]


def flip(page):
    with page.expect_navigation():
        page.get_by_role("switch").click()


def test_the_public_read_switch_warns_and_keeps_other_statements(page, store, s3, bucket):
    put_many(s3, bucket, ["a"])
    url = f"{store.url}/{bucket}/a"
    other = public_read(bucket, Sid="Anna", Principal={"AWS": "arn:aws:iam::000000000000:user/anna"})
    put_policy(s3, bucket, other)
    go(page, "buckets", search=bucket)
    page.get_by_label(f"Actions for {bucket}").click()
    page.get_by_role("link", name="Public read access").click()
    flip(page)
    expect(page.get_by_role("alert")).to_contain_text(f"Make {bucket} public?")
    assert requests.get(url).status_code == 403
    look(page, "settings-public")
    press(page, "Make public")
    expect(page.get_by_role("switch")).to_be_checked()
    look(page, "settings-public-on")
    assert statements(s3, bucket) == [other, public_read(bucket, Sid="PublicRead")]
    assert (requests.get(url).content, requests.get(f"{store.url}/{bucket}").status_code) == (b"a", 403)
    flip(page)
    assert statements(s3, bucket) == [other] and requests.get(url).status_code == 403


def test_the_switch_recognizes_a_statement_by_its_content(page, s3, bucket):
    objects = f"arn:aws:s3:::{bucket}/*"
    put_policy(
        s3,
        bucket,
        [public_read(bucket, Sid="Any", Principal={"AWS": ["*"]}, Action=["s3:GetObject"], Resource=[objects])],
    )
    go(page, "settings", bucket=bucket, of="public")
    expect(page.get_by_role("switch")).to_be_checked()
    flip(page)
    with pytest.raises(s3.exceptions.ClientError, match="NoSuchBucketPolicy"):
        statements(s3, bucket)

    conditional = public_read(bucket, Condition={"StringLike": {"aws:Referer": "https://example.com/*"}})
    put_policy(s3, bucket, [public_read(bucket, Action=["s3:GetObject", "s3:GetObjectVersion"]), conditional])
    page.reload()
    flip(page)
    assert statements(s3, bucket) == [public_read(bucket, Action=["s3:GetObjectVersion"]), conditional]
    expect(page.get_by_role("switch")).not_to_be_checked()
    expect(page.get_by_text("public through another policy statement")).to_be_visible()


def test_turning_the_switch_off_keeps_other_resources(page, store, s3, bucket):
    put_many(s3, bucket, ["a", "site/a"])
    arn = f"arn:aws:s3:::{bucket}"
    everything, site = f"{arn}/*", f"{arn}/site/*"
    reads = public_read(bucket, Action=["s3:GetObject"], Resource=[site])
    lists = public_read(bucket, Sid="Web", Action=["s3:ListBucket"], Resource=[arn, everything, site])
    both = {"Action": ["s3:GetObject", "s3:ListBucket"]}
    no_site = lists | {"Resource": [arn, everything]}
    for before, after, status in [
        (reads | {"Resource": [everything, site]}, [reads], 200),
        (lists | both, [lists, reads], 200),
        (no_site | both, [no_site], 403),
    ]:
        put_policy(s3, bucket, [before])
        go(page, "settings", bucket=bucket, of="public")
        flip(page)
        assert statements(s3, bucket) == after
        assert [requests.get(f"{store.url}/{bucket}/{key}").status_code for key in ["a", "site/a"]] == [403, status]
        expect(page.get_by_role("switch")).not_to_be_checked()
        expect(page.locator(".badge.public")).to_be_visible()


@pytest.mark.full
def test_the_settings_tile_shows_public_access_that_the_switch_does_not_recognize(page, s3, bucket):
    def tile_badges():
        go(page, "settings", bucket=bucket)
        return page.locator(".tiles h2", has_text="Public read access").locator(".badge").all_inner_texts()

    assert tile_badges() == []
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    assert tile_badges() == ["public"]
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    for action in ["s3:*", "s3:Get*"]:
        put_policy(s3, bucket, [public_read(bucket, Action=action)])
        assert tile_badges() == ["public"], action


@pytest.mark.parametrize("setting", ["BlockPublicPolicy", "RestrictPublicBuckets"])
@pytest.mark.full
def test_the_switch_explains_block_public_access(page, s3, bucket, setting):
    go(page, "settings", bucket=bucket, of="public", confirm=1)
    block(s3, bucket, setting)
    press(page, "Make public")
    expect(page.get_by_role("alert")).to_contain_text("Block Public Access prevents public reads")
    expect(page.get_by_role("switch")).to_be_disabled()
    assert badges(page, bucket) == []


@pytest.mark.full
def test_icons_and_a_grid_with_bounded_previews(page, s3):
    s3.create_bucket(Bucket="trips")
    icons = {
        "budget.csv": "data",
        "clip.MP4": "video",
        "maps.zip": "archive",
        "notes.md": "text",
        "route.json": "source",
    }
    icons |= {"song.mp3": "audio", "tickets.pdf": "pdf", "track.gpx": "file"}
    files = {key: bytes(3000 * len(key)) for key in [*icons, "2025/a"]} | {"panorama.jpg": bytes((8 << 20) + 1)}
    colours = {
        "alps.png": ("#bfdcef", "#55707f"),
        "dunes.png": ("#f6d3a8", "#c07f45"),
        "forest.png": ("#d5eadb", "#3f7458"),
    }
    for key, body in (files | {key: landscape(*pair) for key, pair in colours.items()}).items():
        s3.put_object(Bucket="trips", Key=key, Body=body)
    previews = []
    page.on("request", lambda request: "/preview" in request.url and previews.append(request.url))
    go(page, "objects", bucket="trips")
    for key, icon in (icons | {"alps.png": "image", "2025": "container"}).items():
        expect(row(page, key).locator(f".name svg.{icon}")).to_be_visible()
    page.get_by_label("Actions for dunes.png").click()
    look(page, "objects")
    assert previews == []

    page.get_by_role("link", name="Grid view").click()
    expect(page.locator(".thumbnail.loaded")).to_have_count(3)
    expect(page.get_by_text("Previews are limited to 8.0 MiB")).to_be_visible()
    look(page, "objects-grid")
    page.get_by_label("Select alps.png").check()
    look(page, "objects-grid-selected")
    assert {re.search("key=([^&]+)", url)[1] for url in previews} == set(colours)
    s3.put_object(Bucket="trips", Key="alps.png", Body=b"a replacement of any size")
    assert page.request.get(next(url for url in previews if "alps" in url)).status == 412
    page.get_by_role("link", name="2025", exact=True).click()
    expect(page.locator(".grid a.object")).to_have_text(["a"])


@pytest.mark.full
def test_the_grid_does_not_preview_encoded_images(page, s3, bucket):
    image = landscape("#bfdcef", "#55707f")
    s3.put_object(Bucket=bucket, Key="plain.png", Body=image)
    s3.put_object(Bucket=bucket, Key="packed.png", Body=gzip.compress(image), ContentEncoding="gzip")
    go(page, "objects", bucket=bucket, view="grid")
    expect(page.locator(".thumbnail img")).to_have_count(1)
    expect(page.locator("a.object:has(.loaded)")).to_have_text(["plain.png"])
    page.get_by_role("link", name="packed.png", exact=True).click()
    expect(page.locator("img[src*=preview]")).to_have_js_property("naturalWidth", 640)


def test_previews_run_no_scripts_and_names_stay_text(page, s3, bucket):
    script = "<script>alert(1); document.documentElement.id = 'ran'</script>"
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">{script}</svg>'
    s3.put_object(Bucket=bucket, Key=f"{EVIL}.svg", Body=svg, ContentType="image/svg+xml")
    s3.put_object(Bucket=bucket, Key="page.png", Body=script, ContentType="text/html")
    go(page, "objects", bucket=bucket, view="grid")
    expect(page.locator("a.object")).to_have_text([f"{EVIL}.svg", "page.png"])
    expect(page.locator(".thumbnail.loaded")).to_have_count(1)
    expect(page.locator(".thumbnail img")).to_have_count(1)
    # In this tab the browser may report the blocked script.
    tab = page.context.new_page()
    tab.goto(page.locator(".thumbnail img").get_attribute("src"))
    assert tab.evaluate("[origin, document.documentElement.id]") == ["null", ""]


@pytest.mark.parametrize(
    ("viewport", "view"),
    [(DESK, ""), *(pytest.param(PHONE, view, marks=pytest.mark.full) for view in ["", "grid"])],
    ids=["desk", "phone", "phone-grid"],
)
def test_row_actions_and_the_download_of_a_selection(page, s3, bucket, viewport, view):
    put_many(s3, bucket, ["top/a ü+?", "top/a ü+?.bak", "top/b", "top/c/1", "top/c/2", "top/d/1"])
    page.set_viewport_size(viewport)
    go(page, "objects", bucket=bucket, folder="top/", view=view)
    with page.expect_download() as download:
        page.get_by_role("link", name="Download b").click()
    assert download.value.path().read_bytes() == b"top/b"
    for label in ["Select a ü+?", "Select folder c/"]:
        page.get_by_label(label, exact=True).check()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download", exact=True).click()
    with zipfile.ZipFile(download.value.path()) as archive:
        assert {key: archive.read(key).decode() for key in archive.namelist()} == {
            key: key for key in ["top/a ü+?", "top/c/1", "top/c/2"]
        }

    # A row's menu ignores the checked rows.
    menu = page.locator(".menu[open]")
    page.get_by_label("Actions for b").click()
    page.keyboard.press("Escape")
    expect(menu).to_have_count(0)
    page.get_by_label("Actions for d").click()
    menu.get_by_role("button", name="Delete…").click()
    press(page, "Delete 1 object")
    expect(page.locator(".grid")).to_have_count(1 if view else 0)
    page.get_by_label("Actions for b").click()
    menu.get_by_role("button", name="Rename or move…").click()
    page.get_by_label("New name").fill("top/e")
    press(page, "Move 1 object")
    remaining = [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert remaining == ["top/a ü+?", "top/a ü+?.bak", "top/c/1", "top/c/2", "top/e"]

    page.get_by_label("Select a ü+?", exact=True).check()
    s3.delete_object(Bucket=bucket, Key="top/a ü+?")
    press(page, "Download")
    expect(page.get_by_role("alert")).to_contain_text("NoSuchKey")
    go(page, "objects", bucket=bucket, folder="top/", view=view)
    page.get_by_label("Actions for e").click()
    menu.get_by_role("link", name="Share…").click()
    expect(page.get_by_role("button", name="Create link")).to_be_in_viewport()


@pytest.mark.full
def test_uploads_show_their_total_progress_and_speed(page, bucket):
    held = {}
    for name in ["film", "song"]:
        page.route(re.compile(f"upload.*key={name}"), lambda route, _, name=name: held.update({name: route}))
    go(page, "objects", bucket=bucket, view="grid")
    # The speed drops to zero a few seconds after the last byte, so record what the page showed.
    page.locator("#total .hint").evaluate("""label => new MutationObserver(() => (window.rate ||= label.textContent))
        .observe(label, {childList: true})""")
    sizes = {"notes.txt": 1 << 20, "film.mp4": 2 << 20, "song.mp3": 1 << 20}
    page.locator("#files").set_input_files(
        [{"name": name, "mimeType": "a/b", "buffer": bytes(size)} for name, size in sizes.items()]
    )
    total = page.locator("#total")
    expect(total).to_contain_text("Files: 1 of 3 · 1.0 MiB of 4.0 MiB")
    expect(page.get_by_label("Total progress")).to_have_js_property("value", 0.25)
    assert re.fullmatch(r"[\d.,]+ [KM]iB/s · \d+ \w+ left", page.evaluate("rate"))
    look(page, "upload-total")
    page.get_by_role("group", name="film.mp4").get_by_role("button", name="Cancel").click()
    expect(total).to_contain_text("Files: 1 of 2 · 1.0 MiB of 2.0 MiB")
    held["film"].abort()
    held["song"].continue_()
    expect(page.locator(".grid a.object")).to_have_text(["notes.txt", "song.mp3"])


@pytest.mark.full
def test_the_time_left_excludes_a_paused_upload(page, bucket):
    held = []
    page.route(re.compile("upload.*key=(film|song)"), lambda route: held.append(route))
    go(page, "objects", bucket=bucket)
    # With a clock that has advanced by one second, the speed is the size of the finished upload.
    page.evaluate("() => { performance.now = () => window.now ?? 0; }")
    sizes = {"notes.txt": 1 << 20, "film.mp4": 3 << 20, "song.mp3": 2 << 20}
    page.locator("#files").set_input_files(
        [{"name": name, "mimeType": "a/b", "buffer": bytes(size)} for name, size in sizes.items()]
    )
    total = page.locator("#total")
    expect(total).to_contain_text("Files: 1 of 3")
    page.evaluate("window.now = 1000")
    expect(total).to_contain_text("5 seconds left")
    film = page.get_by_role("group", name="film.mp4")
    film.get_by_role("button", name="Pause").click()
    expect(total).to_contain_text("2 seconds left")
    page.get_by_role("group", name="song.mp3").get_by_role("button", name="Pause").click()
    expect(total).not_to_contain_text("left")
    film.get_by_role("button", name="Cancel").click()
    expect(total).to_contain_text("Files: 1 of 2")
    for route in held:
        route.abort()


def test_the_overview_shows_health_capacity_and_traffic_and_refreshes(page, s3):
    go(page, "")
    page.get_by_role("link", name="Overview").click()
    expect(page.locator(".glance")).to_contain_text("Nodes up: 1 of 1")
    expect(page.locator(".capacity")).to_contain_text(re.compile(r"\d \w+ free"))
    expect(page.locator(".plot")).to_have_count(4)
    expect(page.locator(".quick-start")).to_have_count(0)
    s3.create_bucket(Bucket="test-refresh")
    expect(page.locator(".plot", has_text="Requests")).not_to_contain_text("peak 0/s")
    expect(page.locator(".totals dd").first).to_have_text(str(len(s3.list_buckets()["Buckets"])))
    page.get_by_label("Auto-refresh").uncheck()
    look(page, "overview")


def paste_commands(page, keys, directory):
    """Runs the page's commands in a shell with a stale session token, and types the secret key at the prompt."""
    assert keys.secret_key not in page.content()
    script = "\n".join(block.input_value() for block in page.locator(".quick-start textarea").all())
    variables = {"PATH": os.environ["PATH"], "HOME": str(directory), "AWS_EC2_METADATA_DISABLED": "true"}
    variables |= {"AWS_SESSION_TOKEN": "stale", "AWS_SECURITY_TOKEN": "stale"}
    result = subprocess.run(
        ["bash", "-ec", script], input=f"{keys.secret_key}\n", env=variables, capture_output=True, text=True
    )
    assert result.returncode == 0 and result.stdout.endswith(" 13 hello.txt\n"), result


@pytest.mark.needs("aws")
@pytest.mark.full
def test_an_empty_store_shows_commands_that_work(request, chromium, tmp_path):
    store = start(request, tmp_path)
    with window(chromium, store.url) as page:
        log_in(page, store.keys)
        look(page, "buckets-empty")
        page.get_by_role("link", name="Overview").click()
        page.get_by_label("Auto-refresh").uncheck()
        look(page, "overview-empty")
        paste_commands(page, store.keys, tmp_path)
        page.reload()
        expect(page.locator(".quick-start")).to_have_count(0)
    # Root's bucket has taken the obvious name.
    anna = store.cluster.add_user("anna")
    with window(chromium, store.url, locale="de-DE") as page:
        log_in(page, anna)
        paste_commands(page, anna, tmp_path)
        for place in ["overview", "buckets"]:
            go(page, place)
            look(page, f"german-{place}")


def test_a_user_who_cannot_create_buckets_gets_no_commands(chromium, store):
    keys = store.cluster.add_user("carl")
    iam = client_of(store, "iam", store.keys)
    iam.put_user_policy(UserName="carl", PolicyName="none", PolicyDocument=document("Deny", ["s3:CreateBucket"]))
    with window(chromium, store.url) as page:
        log_in(page, keys)
        expect(page.get_by_text("There are no buckets yet.")).to_be_visible()
        expect(page.locator(".quick-start")).to_have_count(0)
