"""A browser at the root of the endpoint is redirected to the console, and no S3 client is."""

import pytest
import requests
from playwright.sync_api import expect, sync_playwright

from conftest import WEBSITES, Process
from harness.browser import full_chromium
from harness.pki import SecureServer
from harness.ports import free_port

BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8", "User-Agent": "Mozilla/5.0 (X11; Linux x86_64)"}


def visit(url, method="GET", verify=True, **headers):
    return requests.request(method, url, headers=BROWSER | headers, allow_redirects=False, verify=verify, timeout=60)


@pytest.fixture
def start(tmp_path):
    servers = []

    def start(*arguments):
        port = free_port()
        command = ["server", tmp_path / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
        servers.append(Process([*command, *arguments], {"CAIRN_RESERVE": "64MiB"}, port, tmp_path / "server.log"))
        return servers[-1]

    yield start
    for server in servers:
        server.kill()


def test_a_browser_is_redirected_within_the_host(service):
    for response in [visit(service.url), visit(service.url, "HEAD"), visit(service.url, Host="other.example")]:
        assert (response.status_code, response.headers["Location"]) == (303, "/_cairn/console")
        assert response.headers["Cache-Control"] == "no-store"


def test_s3_requests_are_not_redirected(service, s3, bucket):
    java = {"Accept": "text/html, image/gif, image/jpeg, */*; q=0.2", "User-Agent": "Java/17"}
    for response in [
        visit(service.url, Accept="*/*"),
        visit(service.url, **java),
        visit(service.url, "DELETE"),
        visit(f"{service.url}/?max-buckets=1"),
        visit(f"{service.url}/{bucket}"),
        visit(service.url, Host=f"{bucket}.localhost"),
    ]:
        assert response.status_code == 403 and "<Code>AccessDenied</Code>" in response.text
    assert "NoSuchWebsiteConfiguration" in visit(service.url, Host=f"{bucket}.{WEBSITES}").text
    assert bucket in visit(s3.generate_presigned_url("list_buckets")).text
    s3.meta.events.register("before-send.s3", lambda request, **_: request.headers.update(BROWSER))
    assert bucket in [entry["Name"] for entry in s3.list_buckets()["Buckets"]]


def test_there_is_no_redirect_if_the_console_is_off(start):
    assert visit(start("--console", "off").url).status_code == 403


def test_the_redirect_to_another_port_keeps_the_host(start):
    port = free_port()
    server = start("--console-address", f":{port}")
    for host, name in [("s3.example:9000", "s3.example"), ("10.1.2.3", "10.1.2.3"), ("[::1]:9000", "[::1]")]:
        assert visit(server.url, Host=host).headers["Location"] == f"http://{name}:{port}/_cairn/console"
    for host in ["a.example/b", "a@b.example", "a.example\\b", "a.example#", "a%0d%0ab", "a:1:2", "[a.example]", ":80"]:
        response = visit(server.url, Host=host)
        assert response.status_code in (400, 403) and "Location" not in response.headers, host
    forwarded = {"X-Forwarded-Host": "other.example"}
    assert visit(server.url, **forwarded).headers["Location"] == f"http://127.0.0.1:{port}/_cairn/console"


def test_a_console_on_loopback_is_offered_only_there_and_keeps_tls(tmp_path):
    port = free_port()
    with SecureServer(tmp_path, "--console", f"127.0.0.1:{port}") as server:
        for name in ["127.0.0.1", "localhost"]:
            location = visit(server.url, verify=server.ca, Host=name).headers["Location"]
            assert location == f"https://{name}:{port}/_cairn/console"
        for name in ["s3.example", "10.1.2.3"]:
            assert visit(server.url, verify=server.ca, Host=name).status_code == 403


@pytest.mark.full
def test_chromium_reaches_the_login_page_from_every_root(service, start):
    port = free_port()
    console, split = f"http://127.0.0.1:{port}", start("--console-address", f"127.0.0.1:{port}")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=full_chromium())
        page = browser.new_page()
        for url, origin in [(service.url, service.url), (split.url, console), (console, console)]:
            page.goto(url)
            assert page.url == f"{origin}/_cairn/console"
            expect(page.get_by_label("Access key")).to_be_visible()
        browser.close()
