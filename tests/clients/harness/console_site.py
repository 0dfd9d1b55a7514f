"""Fixtures by which a test of buckets or objects at the console runs once as a user and once as the administrator."""

import concurrent.futures
import itertools
import shutil
import urllib.parse

import pytest

from harness.browser import full_chromium, log_in, look, window
from conftest import Cluster, Service


@pytest.fixture(scope="module", params=["user", "administrator"])
def site(request, chromium, tmp_path_factory):
    """A cluster with a login that its tests share, as logins are rate-limited."""
    directory = tmp_path_factory.mktemp("console")
    cluster = Cluster(directory, disks=1, CAIRN_STORAGE_CLASS="STANDARD_IA", CAIRN_EVENT_WEBHOOK="hook=http://127.0.0.1:9/")
    try:
        is_root = request.param == "administrator"
        site = Service(cluster.server.url, cluster.server.port, cluster.root if is_root else cluster.add_user("anna"), cluster)
        site.is_root, site.years = is_root, itertools.count(2001)
        with window(chromium, site.url) as page:
            log_in(page, site.keys)
            site.login = page.context.storage_state()
        yield site
    finally:
        cluster.stop()
        shutil.rmtree(directory / "disk1")


@pytest.fixture
def page(request, chromium, site):
    """`page.look` checks the administrator's pages, which have all that a user's have."""
    if request.node.get_closest_marker("full_browser"):
        chromium = chromium.browser_type.launch(executable_path=full_chromium())
        request.addfinalizer(chromium.close)
    with window(chromium, site.url, storage_state=site.login) as page:
        page.look = lambda *arguments: site.is_root and look(page, *arguments)
        yield page


@pytest.fixture
def s3(site):
    return site.client()


@pytest.fixture
def name(site, s3):
    """Of a new bucket."""
    name = f"photos-{next(site.years)}"
    s3.create_bucket(Bucket=name)
    return name


def go(page, place, **query):
    return page.goto(f"/_cairn/console/{place}?{urllib.parse.urlencode(query)}")


def press(page, button):
    """Submits a form, and waits for the next page."""
    control = page.get_by_role("button", name=button, exact=True)
    control.wait_for()
    with page.expect_navigation():
        control.click()


def fill(within, values):
    """By label: a text is typed, a boolean checks a box, and a list is selected."""
    for label, value in values.items():
        control = within.get_by_label(label).filter(visible=True).first
        {str: control.fill, bool: control.set_checked, list: control.select_option}[type(value)](value)


def add(within, what, values):
    """Fills in a new row of a list, and returns it."""
    summary = within.get_by_text(f"Add: {what}", exact=True)
    summary.click()
    fill(row := summary.locator(".."), values)
    return row


def put_many(s3, name, keys, **more):
    """Each holds its key."""
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=name, Key=key, Body=key.encode(), **more), keys))
