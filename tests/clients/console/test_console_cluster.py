"""The console's pages about the cluster, on three real nodes of which one is killed."""

import contextlib
import json
import os
import re
import subprocess
import time

import pytest
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from harness.browser import chromium, log_in, look, window  # noqa: F401
from conftest import BINARY, Process, Service, free_port
from harness.expect import error
from console.test_console_access import HOME, ROOT, follow, press, search

VARIABLES = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
    "CAIRN_RESERVE": "64MiB",
    "CAIRN_CHUNK_SIZE": "1MiB",
    "CAIRN_METADATA_GROUPS": "2",
}


@pytest.fixture
def nodes(tmp_path):
    """The first one has two disks."""
    nodes = []
    with contextlib.ExitStack() as stack:
        for rack, disks in [("north", 2), ("south", 1), ("west", 1)]:
            port, rpc = free_port(), f"127.0.0.1:{free_port()}"
            arguments = ["server", *(tmp_path / f"{rack}{disk}" for disk in range(disks)), "--rack", rack, "--rpc", rpc]
            arguments += ["--join", nodes[0].rpc] if nodes else ["--audit-file", tmp_path / "audit.log"]
            nodes.append(Process([*arguments, "--listen", f"127.0.0.1:{port}"], VARIABLES, port, tmp_path / f"{rack}.log"))
            nodes[-1].rpc = rpc
            stack.callback(nodes[-1].child.wait)
            stack.callback(nodes[-1].child.kill)
        yield nodes


def wait_for(node, is_wanted):
    """Until `cairn status` says so."""
    deadline = time.monotonic() + 180
    while True:
        command = [BINARY, "status", "--json", "--endpoint", node.url]
        said = subprocess.run(command, env=os.environ | VARIABLES, capture_output=True).stdout
        if said and is_wanted(status := json.loads(said)):
            return status
        assert time.monotonic() < deadline, said
        time.sleep(0.2)


def patiently(call, **arguments):
    """Repeats a request while a group has no leader."""
    deadline = time.monotonic() + 120
    while True:
        try:
            return call(**arguments)
        except ClientError as refusal:
            if refusal.response["ResponseMetadata"]["HTTPStatusCode"] != 503 or time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def reload_until(page, *wanted):
    """Until each locator has its count: on a page that is rendered once, a disk that was slow stays down."""
    deadline = time.monotonic() + 120
    while any(locator.count() != count for locator, count in wanted):
        assert time.monotonic() < deadline, page.inner_text("main")
        time.sleep(0.2)
        page.reload()


def is_spread(status):
    node_of = {disk["id"]: disk["node"] for disk in status["disks"]}
    spread = all(len({node_of.get(voter["disk"]) for voter in group["voters"]}) == 3 for group in status["groups"])
    return spread and status["health"] == "healthy"


@pytest.mark.full
def test_a_cluster_is_watched_drained_and_loses_a_node(chromium, nodes):
    first, second, third = nodes
    status = wait_for(first, is_spread)
    s3 = Service(first.url, first.port, ROOT, None).client()
    patiently(s3.create_bucket, Bucket="films")
    film = os.urandom(6 << 20)
    patiently(s3.put_object, Bucket="films", Key="ridge.bin", Body=film)
    with window(chromium, first.url) as page:
        log_in(page, ROOT)
        follow(page, "Cluster")
        expect(page.locator("#glance")).to_contain_text("Nodes up: 3 of 3. Disks: 4 of 4.")
        expect(page.locator(".rack h3")).to_have_text(["Rack north", "Rack south", "Rack west"])
        expect(page.locator("#groups tbody tr")).to_have_text([re.compile(r"127\.0\.0\.1:.*3 / 3")] * 3)

        # The plots go on without a reload.
        with error("NoSuchKey", 404):
            s3.get_object(Bucket="films", Key="none")
        for plot in ["Throughput", "Requests", "Latency", "Errors"]:
            expect(page.get_by_role("img", name=re.compile(f"{plot}, peak [0.]*[1-9]"))).to_be_visible()

        follow(page, f"Drain… Node {second.rpc}")
        expect(page.get_by_text("one more failure can stop the cluster")).to_be_visible()
        look(page, "drain")
        page.goto(page.url.replace("action=drain", "action=remove"))
        expect(page.get_by_text("The cluster cannot make this change right now.")).to_be_visible()
        expect(page.locator("main button")).to_have_count(0)

        north = next(node["id"] for node in status["nodes"] if node["rack"] == "north")
        disk = next(disk["id"] for disk in status["disks"] if disk["node"] == north)
        follow(page, "Cluster")
        for verb, disks, state in [("Drain", "4 → 3", "draining"), ("Undrain", "3 → 4", "active")]:
            follow(page, f"{verb}… Disk {disk[:8]}")
            reload_until(page, (page.get_by_text(disks), 1))
            press(page, verb)
            wait_for(first, lambda now: any(one["id"] == disk and one["state"] == state for one in now["disks"]))
        search(page, f"who=root&operation=Admin&key=admin/v1/disks/{disk}", 2)
        wait_for(first, is_spread)

        follow(page, "Cluster")
        page.locator(".machine summary").first.press("Enter")
        third.child.kill()
        expect(page.locator("#glance")).to_contain_text(re.compile("One more failure can stop.*2 of 3"))
        # What was folded and focused has stayed so.
        expect(page.locator(".machine details:not([open]) summary")).to_be_focused()
        page.keyboard.press("Enter")
        patiently(s3.put_object, Bucket="films", Key="valley.bin", Body=os.urandom(3 << 20))
        assert patiently(s3.get_object, Bucket="films", Key="ridge.bin")["Body"].read() == film
        expect(page.locator("#glance")).to_contain_text(re.compile(r"(Repair|Rebalance): \d+ chunk"))
        expect(page.locator("#advice")).to_contain_text(third.rpc)
        lost = next(node["id"] for node in status["nodes"] if node["address"] == third.rpc)
        path = next(disk["path"] for disk in status["disks"] if disk["node"] == lost)
        expect(page.locator("#advice")).to_contain_text(f"cairn node remove {lost} --force")
        expect(page.locator("#nodes")).to_contain_text(f"{path}: its node is down")
        page.get_by_label("Auto-refresh").uncheck()
        look(page, "cluster")

        page.goto(f"{HOME}/object?bucket=films&key=ridge.bin")
        follow(page, "Storage locations")
        reload_until(
            page,
            (page.get_by_role("img", name="MiB: not responding"), 6),
            (page.get_by_role("img", name="MiB: intact"), 12),
            # Each survivor is needed for a majority.
            (page.get_by_text("The object would be unreadable."), 2),
        )
        look(page, "explain")

        follow(page, "Cluster")
        follow(page, f"Remove… Node {third.rpc}")
        look(page, "remove")
        press(page, "Remove", force="yes")
        expect(page.get_by_role("alert")).to_contain_text("Nothing was changed.")
        press(page, "Remove", force=third.rpc)
        expect(page.locator("#glance")).to_contain_text("Nodes up: 2 of 2.")
        expect(page.locator("#advice")).to_contain_text("Warning: fewer than three nodes take data")

        first.child.kill()
        expect(page.get_by_text("This page is out of date")).to_be_visible()
