"""A process that cannot finish its start responds on its S3 port, and says what it is waiting for."""

import os
import socket
import time

import pytest
import requests

from conftest import BINARY
from harness.ports import free_port
from harness.server_process import VARIABLES, servers
from harness.tools import eventually, run, wait_for_log


def wait_for_port(server):
    def is_open():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", server.ports["listen"])) == 0

    eventually(is_open)


def assert_waits_for(server, reason, verify=True):
    def request(method, path, **options):
        return requests.request(method, f"{server.url}/{path}", timeout=12, verify=verify, **options)

    wait_for_port(server)
    assert request("GET", "_cairn/health/live").status_code == 200
    eventually(lambda: reason in request("GET", "_cairn/health/ready").text, 10)
    assert request("GET", "_cairn/health/ready").status_code == 503
    refusal = request("PUT", "bucket/key", data=bytes(4 << 20))
    assert (refusal.status_code, refusal.headers["Retry-After"]) == (503, "1")
    assert "<Code>ServiceUnavailable</Code>" in refusal.text and reason in refusal.text
    assert "127.0.0.1" not in refusal.text and str(server.log.parent) not in refusal.text
    assert reason in request("GET", "_cairn/admin/v1/status").json()["message"]


def test_the_first_node_of_a_cluster_waits_for_the_others_and_then_serves(tmp_path):
    with servers(tmp_path, 1, 1) as [first, second]:
        first.start()
        assert_waits_for(first, "--bootstrap-expect")
        began = time.monotonic()
        printed = run(BINARY, "status", "--endpoint", first.url, env=os.environ | VARIABLES, ok=False).stderr
        assert "waiting for other nodes" in printed and time.monotonic() - began < 5
        assert "waiting for other nodes" in run(BINARY, "health", f"{first.url}/_cairn/health/ready", ok=False).stderr
        second.start()
        first.wait_until_ready()


@pytest.mark.parametrize("role", ["server", "gateway"])
def test_a_process_whose_cluster_does_not_respond_says_so_and_can_be_stopped(tmp_path, role):
    with servers(tmp_path, 1 if role == "server" else 0) as [server]:
        server.role = role
        server.arguments = [word for word in server.arguments if role == "server" or not word.startswith("--rpc")]
        server.arguments.append(f"--join=127.0.0.1:{free_port()}")
        server.start()
        assert_waits_for(server, "--join")
        server.stop()


@pytest.mark.full
@pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning")
def test_a_new_node_responds_over_tls_before_it_has_its_own_certificate(tmp_path):
    with servers(tmp_path, 1, 1) as [first, _]:
        first.arguments.append("--tls-self-signed")
        first.url = first.url.replace("http:", "https:")
        first.start()
        assert_waits_for(first, "--bootstrap-expect", verify=False)


def test_a_restart_without_a_majority_says_so_with_the_certificate_that_clients_trust(tmp_path):
    with servers(tmp_path, 3) as [server]:
        server.arguments.append("--tls-self-signed")
        server.url = server.url.replace("http:", "https:")
        server.start()
        wait_for_log(server.log, "Console")
        server.kill()
        for disk in server.disks[1:]:
            disk.rename(disk.with_suffix(".away"))
        server.start()
        assert_waits_for(server, "majority", verify=str(server.disks[0] / "tls-certificate.pem"))


def test_a_request_during_an_ordinary_start_is_served(tmp_path):
    with servers(tmp_path, 1) as [server]:
        server.start()
        wait_for_port(server)
        assert "<Code>AccessDenied</Code>" in requests.get(server.url, timeout=30).text
