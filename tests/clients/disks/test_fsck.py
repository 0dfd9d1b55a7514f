"""The exit status and JSON report of `cairn fsck`, on which scripts depend."""

# ruff: noqa: F811

import json
import threading

import pytest

from conftest import BINARY
from harness.own_client import Proxy
from harness.restore_site import sites  # noqa: F401
from harness.tools import run

UNAVAILABLE = (503, json.dumps({"code": "ServiceUnavailable", "message": "The disk is down"}).encode())


@pytest.fixture
def fsck(sites):
    """Runs fsck through a proxy that returns `response` for the check of the disk's pieces."""
    site = sites(1).start("--metadata-groups", "1")
    with Proxy(site.port) as proxy:

        def run_with(response):
            proxy.meddle(before=lambda request: "/fsck/disks/" in request.path and response)
            return run(BINARY, "fsck", "--json", "--endpoint", proxy.url, env=site.environment(), ok=None)

        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        yield run_with
        proxy.shutdown()


def test_a_disk_that_fails_during_the_run_gives_status_2(fsck):
    assert fsck(None).returncode == 0
    done = fsck(UNAVAILABLE)
    assert done.returncode == 2 and "The disk is down" in done.stderr, done.stderr
    assert [finding["problem"] for finding in json.loads(done.stdout)["findings"]] == ["unchecked"]


def test_the_json_report_lists_every_finding(fsck):
    findings = [{"problem": "corrupt", "chunk": f"{number:06}", "disks": []} for number in range(100_001)]
    done = fsck((200, json.dumps({"findings": findings}).encode()))
    assert done.returncode == 1, done.stderr
    is_complete = json.loads(done.stdout)["findings"] == findings
    assert is_complete
