"""Huge pages, and how an overloaded process reports its state."""

import contextlib
import http.client
import json
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from conftest import BINARY, Process, Service
from harness.ports import free_port
from harness.server_process import ROOT, VARIABLES, servers
from harness.tools import eventually, run

MIB = 1 << 20


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 1) as [server]:
        yield server


def start(server, **variables):
    server.start(**variables)
    server.wait_until_ready()
    server.service.client().create_bucket(Bucket="photos")


@contextlib.contextmanager
def gateway_of(server):
    port = free_port()
    arguments = ["gateway", f"--listen=127.0.0.1:{port}", f"--join=127.0.0.1:{server.ports['rpc']}"]
    process = Process(arguments, VARIABLES, port, server.log.with_name("gateway.log"))
    try:
        yield Service(process.url, port, ROOT, None)
    finally:
        process.kill()


def anonymous_mappings(pid):
    """Yields the size, the resident bytes and the VmFlags of each anonymous mapping; see proc_pid_smaps(5)."""
    pattern = r" rw-p 0+ 00:00 0 .*?\nSize: +(\d+).*?\nRss: +(\d+).*?\nVmFlags:([^\n]*)"
    for size, resident, flags in re.findall(pattern, Path(f"/proc/{pid}/smaps").read_text(), re.DOTALL):
        yield int(size) << 10, int(resident) << 10, set(flags.split())


@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="the kernel has no huge pages")
def test_only_the_transfer_buffers_may_have_huge_pages(server):
    # With small arenas, the allocator also maps memory long after the start.
    start(server, MIMALLOC_ARENA_RESERVE="32MiB", CAIRN_MEMORY="1GiB")
    server.service.client().put_object(Bucket="photos", Key="key", Body=os.urandom(8 * MIB))
    # Before Linux 6.7, thread stacks have neither flag. They have up to 8 MiB.
    large = [(resident, flags) for size, resident, flags in anonymous_mappings(server.child.pid) if size > 12 * MIB]
    # At `always`, the kernel gives huge pages to all mappings without `nh`; at `madvise`, to those with `hg`.
    assert all(flags & {"nh", "hg"} for _, flags in large), large
    assert sum(resident for resident, flags in large if "nh" in flags) >= MIB
    assert sum(resident for resident, flags in large if "hg" in flags) >= MIB
    assert "THP_enabled:\t1" in Path(f"/proc/{server.child.pid}/status").read_text()


def test_slow_down_has_retry_after(server):
    server.start(CAIRN_CONNECTIONS_PER_ADDRESS="2")
    server.wait_until_ready()
    with contextlib.ExitStack() as held:

        def refusal():
            connection = held.enter_context(socket.create_connection(("127.0.0.1", server.service.port)))
            connection.sendall(b"GET / HTTP/1.1\r\n")
            response = requests.get(server.url, timeout=20)
            return "<Code>SlowDown</Code>" in response.text and response.headers

        assert eventually(refusal).get("Retry-After") == "1"


@contextlib.contextmanager
def waiting_requests(service):
    """Sends more XML bodies than fit into memory, each without its last byte."""
    request = AWSRequest("POST", f"{service.url}/photos?delete")
    S3SigV4QueryAuth(Credentials(ROOT.access_key, ROOT.secret_key), "s3", "us-east-1").add_auth(request)
    target, headers = request.url.removeprefix(service.url), {"Content-Length": str(MIB)}
    with contextlib.ExitStack() as held, ThreadPoolExecutor(20) as senders:
        for _ in range(20):
            connection = http.client.HTTPConnection("127.0.0.1", service.port, timeout=20)
            held.callback(connection.close)
            senders.submit(connection.request, "POST", target, b" " * (MIB - 1), headers)
        yield


def shortages(service):
    status = json.loads(run(BINARY, "status", "--json", "--endpoint", service.url, env=os.environ | VARIABLES).stdout)
    return [f"{each['cause']} {each['action']}" for each in status["problems"] if each["kind"] == "memory-short"]


def test_status_names_the_processes_whose_requests_wait_for_memory(server):
    start(server)
    with gateway_of(server) as gateway:
        assert shortages(gateway) == []
        with waiting_requests(server.service), waiting_requests(gateway):
            eventually(lambda: len(shortages(gateway)) == 2, 20)
        of_gateway, of_node = shortages(gateway)
    assert "this gateway" in of_gateway and f"node 127.0.0.1:{server.ports['rpc']}" in of_node
    assert "(queues)" in of_node
    assert shortages(server.service) == [of_node]
    assert "`--memory`" in server.command("status")


@pytest.mark.full
def test_a_shortage_leaves_the_status_by_itself(server):
    start(server)
    with waiting_requests(server.service):
        eventually(lambda: shortages(server.service), 20)
    eventually(lambda: not shortages(server.service), 90)
