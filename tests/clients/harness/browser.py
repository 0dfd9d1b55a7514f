"""Fixtures and helpers for tests of the console in Debian's Chromium. A test module imports `chromium` and `page` by name.

CAIRN_WRITE_DOCS=1 writes the pictures of the docs. CAIRN_SCREENSHOTS=DIR keeps both views of every page that is checked.
"""

import contextlib
import io
import os
import pathlib
import shutil

import pytest
from axe_playwright_python.base import AXE_SCRIPT
from PIL import Image
from playwright.sync_api import expect, sync_playwright
from harness.tools import run, scaled

PICTURES = pathlib.Path(__file__).parents[3] / "docs/pictures/console"
PICTURED = {"buckets", "explain", "objects", "share", "timeline-activity"}
DESK = {"width": 1100, "height": 720}
PHONE = {"width": 360, "height": 740}
AXE = """async () => (await axe.run({resultTypes: ["violations"], preload: false, iframes: false})).violations
    .flatMap(rule => rule.nodes.map(node => `${rule.id}: ${node.html} ${node.failureSummary}`))"""

expect.set_options(timeout=60_000)


def full_chromium():
    # Ubuntu's `chromium-browser` can be a stub that only advises to install the snap.
    for path in filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])):
        if run(path, "--version", ok=None).returncode == 0:
            return path
    pytest.skip("no working Chromium or Chrome is installed")


@pytest.fixture(scope="module")
def chromium():
    # The headless shell has the same engine, but does not build a browser window for each test.
    executable = shutil.which("chromium-headless-shell") or full_chromium()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=executable)
        yield browser
        browser.close()


@contextlib.contextmanager
def window(chromium, url, **options):
    """A page with cookies of its own, in which no script may fail and the Content-Security-Policy may hold nothing back."""
    defaults = {"base_url": url, "viewport": DESK, "locale": "en-GB", "reduced_motion": "reduce"}
    with chromium.new_context(**defaults | options) as context:
        context.set_default_timeout(60_000)
        page = context.new_page()
        page.wrong = []

        def hear(said):
            # Chromium reports each status of 400 and more, which tests provoke.
            if said.type == "error" and not said.text.startswith("Failed to load resource"):
                page.wrong.append(said.text)

        def answer(dialog):
            if dialog.type != "beforeunload":
                page.wrong.append(f"dialog: {dialog.message}")
            dialog.accept()

        page.on("pageerror", lambda error: page.wrong.append(str(error)))
        page.on("console", hear)
        page.on("dialog", answer)
        yield page
    assert not page.wrong, page.wrong


@pytest.fixture
def page(chromium, cluster):
    with window(chromium, cluster.server.url) as page:
        yield page


def log_in(page, keys):
    page.goto("/_cairn/console")
    page.locator("[name=access_key]").fill(keys.access_key)
    page.locator("[name=secret_key]").fill(keys.secret_key)
    page.locator("[name=secret_key]").press("Enter")
    expect(page.get_by_role("heading", name="Buckets")).to_be_visible()
    page.wait_for_load_state()


def look(page, name):
    """Checks a page on a dark phone and on a light desk: axe finds nothing, it fits the width, and nothing went wrong.

    Only `make test-full` repeats axe on the desk.
    The desk view of a name in `PICTURED` becomes the picture NAME.png of the docs.
    """
    page.wait_for_load_state()
    page.evaluate(f"() => {{ {AXE_SCRIPT}\n }}")
    before = page.viewport_size
    for view, size, scheme in [("phone", PHONE, "dark"), ("desk", DESK, "light")]:
        page.set_viewport_size(size)
        page.emulate_media(color_scheme=scheme)
        if kept := os.environ.get("CAIRN_SCREENSHOTS"):
            page.screenshot(path=f"{kept}/{name}-{view}.png", full_page=True, caret="initial")
        if view == "desk" and name in PICTURED and os.environ.get("CAIRN_WRITE_DOCS") == "1":
            PICTURES.mkdir(exist_ok=True)
            picture = Image.open(io.BytesIO(page.screenshot(full_page=True, caret="initial"))).convert("RGB")
            picture.quantize(128, Image.Quantize.MAXCOVERAGE, kmeans=1).save(PICTURES / f"{name}.png", optimize=True)
        if view in scaled(["phone"], ["phone", "desk"]):
            violations = page.evaluate(AXE)
            assert not violations, f"{name}, {view}: " + "\n".join(violations)
        width = page.evaluate("document.documentElement.scrollWidth")
        assert width <= size["width"], f"{name} is {width} pixels wide on a {view}"
    page.set_viewport_size(before)
    assert not page.wrong, page.wrong
