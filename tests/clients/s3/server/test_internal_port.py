"""Nodes whose internal port is chosen by the kernel, and so changes at every start."""

import json
import os
import re
import socket
import subprocess
import time

import pytest

from conftest import BINARY, Keys, Process, Service
from harness.ports import free_port

ROOT = Keys("ROOTROOTROOTROOTROOT", "root-secret-of-the-port-tests")
# All clusters share the secret, so that they can reach and mistake one another.
ENVIRONMENT = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
    "CAIRN_RESERVE": "64MiB",
}
# Warnings about the test's directories and about how full their file system is, which have nothing to do with ports.
EXPECTED_WARNINGS = re.compile("only one data directory|two disks share one file system|space pressure|file limit")
BODY = os.urandom(100_000)


@pytest.fixture
def start(tmp_path):
    started = []

    def start(name, rpc_port, *flags, disks=1):
        port = free_port()
        directories = [tmp_path / f"{name}{number}" for number in range(disks)]
        arguments = ["server", *directories, "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{rpc_port}", *flags]
        started.append(Process(arguments, ENVIRONMENT, port, tmp_path / f"start{len(started)}.log"))
        return started[-1]

    yield start
    for server in started:
        server.kill()


def client(server):
    return Service(server.url, server.port, ROOT, None).client()


def nodes(server):
    arguments = [BINARY, "node", "list", "--json", "--endpoint", server.url]
    return json.loads(subprocess.check_output(arguments, env=os.environ | ENVIRONMENT))


def ports(server):
    return {int(node["address"].rpartition(":")[2]) for node in nodes(server)}


def warnings(server):
    lines = server.log.read_text().splitlines()
    return [line for line in lines if re.search(" (WARN|ERROR) ", line) and not EXPECTED_WARNINGS.search(line)]


def wait_until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.parametrize("disks", [1, 3])
@pytest.mark.sample(2)
def test_a_server_restarts_cleanly_on_another_port_while_another_cluster_has_its_old_one(start, disks):
    fixed = free_port()
    other = None
    for number, rpc_port in enumerate([0, fixed, 0, 0]):
        server = start("own", rpc_port, disks=disks)
        (advertised,) = ports(server)
        assert rpc_port in (0, advertised)
        socket.create_connection(("127.0.0.1", advertised)).close()
        s3 = client(server)
        if number == 0:
            s3.create_bucket(Bucket="kept")
        s3.put_object(Bucket="kept", Key=str(number), Body=BODY)
        for key in range(number + 1):
            assert s3.get_object(Bucket="kept", Key=str(key))["Body"].read() == BODY
        assert warnings(server) == []
        assert server.stop() == 0
        if rpc_port == fixed:
            other = start("other", fixed)
    assert client(other).list_buckets()["Buckets"] == []
    assert warnings(other) == []


def test_port_0_in_the_advertised_address_stands_for_the_bound_port(start):
    rpc_port = free_port()
    server = start("own", rpc_port, "--advertise", "localhost:0")
    assert [node["address"] for node in nodes(server)] == [f"localhost:{rpc_port}"]


@pytest.mark.full
def test_the_cluster_accepts_a_member_that_restarts_on_another_port(start):
    seed_port = free_port()
    seed = start("seed", seed_port, disks=3)
    client(seed).create_bucket(Bucket="kept")
    for number in range(3):
        member = start("member", 0, "--join", f"127.0.0.1:{seed_port}")
        wait_until(lambda: [node["up"] for node in nodes(seed)] == [True, True])
        client(member).put_object(Bucket="kept", Key=str(number), Body=BODY)
        assert client(seed).get_object(Bucket="kept", Key=str(number))["Body"].read() == BODY
        (advertised,) = ports(seed) - {seed_port}
        socket.create_connection(("127.0.0.1", advertised)).close()
        member.kill()
        assert "two running processes" not in member.log.read_text() + seed.log.read_text()
