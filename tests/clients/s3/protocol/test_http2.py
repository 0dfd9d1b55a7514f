"""HTTP/2 with curl, rclone and a browser. Hostile clients are in gateway/server/src/server/http2/http2_test.rs."""

import os
import subprocess

import pytest
from playwright.sync_api import expect, sync_playwright

from harness.browser import full_chromium
from conftest import REGION
from harness.pki import SecureServer
from harness.tools import eventually, make_file, run, sha256, tree


def curl(server):
    return [
        "curl", "-sS", "--http2", "--max-time", "120", "--cacert", server.ca, "-w", "%{http_version} %{http_code}",
        "--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", f"{server.root.access_key}:{server.root.secret_key}",
        "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
    ]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    # So small a pool that uploads of one connection wait for each other.
    with SecureServer(tmp_path_factory.mktemp("http2"), "--http2", "on", "--body-pool", "32MiB") as server:
        assert run(*curl(server), "-X", "PUT", f"{server.url}/bucket").stdout == "2 200"
        yield server


@pytest.mark.parametrize("size", [0, 5, 20 << 20])
def test_curl_puts_and_gets_with_the_headers_of_http_1(server, tmp_path, size):
    digest, url = make_file(tmp_path / "up", size), f"{server.url}/bucket/{size}"
    assert run(*curl(server), "-T", tmp_path / "up", url).stdout == "2 200"
    assert run(*curl(server), "-o", tmp_path / "down", url).stdout == "2 200"
    assert sha256(tmp_path / "down") == digest

    def names(*arguments):
        lines = run(*curl(server), "-D", "-", "-o", os.devnull, *arguments, url).stdout.splitlines()
        return sorted(line.split(":")[0] for line in lines if ":" in line)

    for arguments in [["-I"], ["-r", "1-2"], ["-H", "If-None-Match: *"], ["-X", "DELETE"], []]:
        assert names(*arguments) == sorted(map(str.lower, names("--http1.1", *arguments))), arguments


def test_a_low_limit_per_address_admits_ten_uploads_on_one_connection(tmp_path):
    make_file(tmp_path / "up", 2 << 20)
    (tmp_path / "server").mkdir()
    with SecureServer(tmp_path / "server", "--http2", "on", "--connections-per-address", "64") as server:
        run(*curl(server), "-X", "PUT", f"{server.url}/bucket")
        uploads = [argument for n in range(10) for argument in ("-T", tmp_path / "up", f"{server.url}/bucket/{n}")]
        assert run(*curl(server), "--parallel", *uploads).stdout == "2 200" * 10


def test_curl_is_told_to_continue_and_reads_its_refusals(server, tmp_path):
    make_file(tmp_path / "up", 8 << 20)
    upload = [*curl(server), "--expect100-timeout", "100", "-T", tmp_path / "up"]
    said = run(*upload, "-i", "-H", "Expect: 100-continue", f"{server.url}/bucket/key").stdout
    assert said.startswith("HTTP/2 100") and said.endswith("2 200"), said
    for expectation in [["-H", "Expect: 100-continue"], []] * 5:
        said = run(*upload, "-i", "--max-time", "8", *expectation, f"{server.url}/missing/key").stdout
        assert said.startswith("HTTP/2 404") and "<Code>NoSuchBucket</Code>" in said, said


def test_a_body_without_a_length_is_good_for_a_document_and_for_an_object(server):
    def put(path, body):
        command = [*curl(server), "-T", "-", f"{server.url}/{path}"]
        return subprocess.run(command, input=body, capture_output=True, text=True, check=True).stdout

    assert put("bucket/unknown", "body") == "2 200"
    assert run(*curl(server), f"{server.url}/bucket/unknown").stdout == "body2 200"
    put("bucket?tagging=", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>")
    assert "<Key>a</Key>" in run(*curl(server), f"{server.url}/bucket?tagging=").stdout


@pytest.mark.full
def test_rclone_moves_many_files_at_once(server, tmp_path):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
        "RCLONE_CONFIG": str(tmp_path / "rclone.conf"),
        "RCLONE_S3_PROVIDER": "Other",
        "RCLONE_S3_ENDPOINT": server.url,
        "RCLONE_S3_ACCESS_KEY_ID": server.root.access_key,
        "RCLONE_S3_SECRET_ACCESS_KEY": server.root.secret_key,
    }
    for number in range(8):
        make_file(tmp_path / "up" / str(number), number * 1_500_000)
    rclone = ["rclone", "--ca-cert", server.ca, "--transfers", "8", "--retries", "1", "--low-level-retries", "1"]
    # Without its 100 Continue it would wait for longer than the test.
    rclone += ["--expect-continue-timeout", "1h", "--s3-upload-cutoff", "8M", "--dump", "headers"]
    said = run(*rclone, "copy", tmp_path / "up", ":s3:bucket/tree", env=environment).stderr
    assert "HTTP/2.0 200" in said and "HTTP/1.1 200" not in said and "expect: 100-continue" in said.lower()
    run(*rclone, "copy", ":s3:bucket/tree", tmp_path / "down", env=environment)
    assert tree(tmp_path / "down") == tree(tmp_path / "up")


@pytest.mark.full
def test_a_browser_with_other_cookies_logs_in_at_the_console(server):
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=full_chromium())
        page = browser.new_page(ignore_https_errors=True)
        page.context.add_cookies([{"name": name, "value": "1", "url": server.url} for name in "az"])
        page.goto(f"{server.url}/_cairn/console")
        page.get_by_label("Access key").fill(server.root.access_key)
        page.get_by_label("Secret key").fill(server.root.secret_key)
        page.get_by_role("button", name="Log in").click()
        expect(page.get_by_role("heading", name="Buckets")).to_be_visible(timeout=20_000)
        assert page.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "h2"
        browser.close()


def test_aes_128_is_chosen_unless_a_client_puts_chacha_first(server):
    fast, chacha = "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"
    for offered, chosen in [(f"TLS_AES_256_GCM_SHA384:{chacha}:{fast}", fast), (f"{chacha}:{fast}", chacha)]:
        assert f"TLSv1.3 / {chosen}" in run(*curl(server), "-v", "--tls13-ciphers", offered, server.url).stderr


def test_a_download_is_finished_when_the_server_ends(tmp_path):
    digest = make_file(tmp_path / "up", 24 << 20)
    with SecureServer(tmp_path, "--http2", "on") as server:
        url = f"{server.url}/bucket/key"
        run(*curl(server), "-X", "PUT", f"{server.url}/bucket")
        run(*curl(server), "-T", tmp_path / "up", url)
        download = subprocess.Popen([*curl(server), "--limit-rate", "8M", "-o", tmp_path / "down", url])
        eventually((tmp_path / "down").exists)
        assert server.stop() == 0
    assert download.wait(60) == 0 and sha256(tmp_path / "down") == digest


def test_it_is_offered_only_where_it_is_turned_on(tmp_path):
    with SecureServer(tmp_path) as server:
        assert run(*curl(server), "-o", os.devnull, server.url).stdout == "1.1 200"
