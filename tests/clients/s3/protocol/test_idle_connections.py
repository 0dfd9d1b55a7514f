"""Stalled and idle connections delay neither a shutdown nor other clients, with and without TLS."""

import contextlib
import http.client
import os
import resource
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from conftest import BINARY
from harness.host_limits import counter, soft_limit
from harness.ports import free_port
from harness.server_process import VARIABLES, Server, servers
from harness.tools import eventually, run, wait_for_log

with_and_without_tls = pytest.mark.parametrize("site", ["http", "https"], indirect=True)


class Site:
    """A server with one bucket, and raw connections to it that stay open until the test ends."""

    def __init__(self, server: Server, stack: contextlib.ExitStack, *, tls: bool) -> None:
        self.server, self.stack, self.signer = server, stack, server.service.client()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if tls else None
        if self.tls:
            self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
            server.arguments.append("--tls-self-signed")

    def start(self, *flags: str) -> None:
        ready = self.server.log.with_name("ready")
        self.server.arguments += [*flags, "--bucket=photos", f"--ready-file={ready}"]
        self.server.start()
        eventually(lambda: ready.exists() or self.server.child.poll() is not None)
        assert ready.exists(), self.server.log.read_text()

    def connect(self, port: int | None = None) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", port or self.server.ports["listen"]), timeout=20)
        return self.stack.enter_context(self.tls.wrap_socket(connection) if self.tls else connection)

    def request(self, method: str, headers: str = "", connection: socket.socket | None = None) -> socket.socket:
        url = self.signer.generate_presigned_url(f"{method.lower()}_object", {"Bucket": "photos", "Key": "key"})
        _, _, host, target = url.split("/", 3)
        connection = connection or self.connect()
        connection.sendall(f"{method} /{target} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n".encode())
        return connection

    def begin_upload(self, length: int) -> socket.socket:
        connection = self.request("PUT", f"Content-Length: {length}\r\nExpect: 100-continue\r\n")
        assert connection.recv(100).startswith(b"HTTP/1.1 100 ")
        return connection

    def idle(self) -> socket.socket:
        connection = self.request("DELETE")
        assert response(connection).status == 204
        return connection

    def admits_another(self) -> bool:
        return response(self.request("DELETE")).status == 204


def response(connection: socket.socket) -> http.client.HTTPResponse:
    received = http.client.HTTPResponse(connection)
    received.begin()
    return received


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    with servers(tmp_path, 1) as [server], contextlib.ExitStack() as stack:
        yield Site(server, stack, tls=getattr(request, "param", "http") == "https")


@pytest.mark.parametrize("site", [pytest.param("http", marks=pytest.mark.full), "https"], indirect=True)
def test_shutdown_waits_only_for_clients_that_make_progress(site: Site) -> None:
    console, content = free_port(), os.urandom(12 << 20)
    site.start(f"--console-address=127.0.0.1:{console}")
    site.idle()
    upload = site.begin_upload(len(content))
    upload.sendall(content)
    assert response(upload).status == 200
    for port in (None, console):
        site.connect(port)
        site.connect(port).sendall(b"GET / HTTP/1.1\r\nHost:")
    paused, slow_download = response(site.request("GET")), response(site.request("GET"))
    stalled, slow_upload = site.begin_upload(1000), site.begin_upload(60)

    site.server.child.terminate()
    received = b""
    # These two transfers last longer than a client may stall.
    for _ in range(60):
        received += slow_download.read(10 << 10)
        slow_upload.sendall(b"x")
        time.sleep(0.1)
    assert received + slow_download.read() == content
    assert response(slow_upload).status == 200
    assert site.server.child.wait(60) == 0
    assert "shutdown timed out" not in site.server.log.read_text()
    assert b"<Code>RequestTimeout</Code>" in response(stalled).read()
    with pytest.raises(http.client.IncompleteRead):
        paused.read()


@with_and_without_tls
def test_an_idle_connection_outlasts_the_header_timeout(site: Site) -> None:
    site.start("--header-timeout", "2s", "--idle-timeout", "1h")
    idle, halfway = site.idle(), site.idle()
    halfway.sendall(b"GET")
    assert halfway.recv(1) == b""
    assert response(site.request("DELETE", connection=idle)).status == 204


@with_and_without_tls
def test_the_oldest_idle_connection_yields_its_slot(site: Site) -> None:
    site.start("--connections", "4")
    busy = site.begin_upload(1)
    with socket.create_connection(("127.0.0.1", site.server.ports["listen"]), timeout=20) as silent:
        # Each connection's own timer makes it evictable, so those of nearly the same age have no fixed order.
        time.sleep(0.25)
        older = site.idle()
        time.sleep(0.25)
        newer = site.idle()
        for evicted in (silent, older):
            eventually(site.admits_another, 20)
            assert evicted.recv(1) == b""
    assert response(site.request("DELETE", connection=newer)).status == 204
    busy.sendall(b"x")
    assert response(busy).status == 200


def test_the_status_command_and_the_log_name_the_connection_limit(site: Site) -> None:
    site.start("--connections", "1")
    site.begin_upload(1)
    status = run(BINARY, "status", "--endpoint", site.server.url, env=os.environ | VARIABLES, ok=False)
    assert "Too many connections" in status.stderr
    assert not site.admits_another()
    assert wait_for_log(site.server.log, "raise --connections").count("raise --connections") == 1


def test_idle_connections_yield_their_descriptors(site: Site) -> None:
    site.start()
    idle = [site.idle() for _ in range(20)]
    pid = site.server.child.pid
    used = {int(entry.name) for entry in Path(f"/proc/{pid}/fd").iterdir()}
    with soft_limit(pid, resource.RLIMIT_NOFILE, min(set(range(len(used) + 1)) - used)):
        assert site.admits_another()
    assert idle[0].recv(1) == b""


@pytest.mark.parametrize("memory", ["384MiB", pytest.param("1GiB", marks=pytest.mark.full)])
def test_one_address_may_hold_over_a_thousand_connections(site: Site, memory: str) -> None:
    site.start("--memory", memory)
    with soft_limit(0, resource.RLIMIT_NOFILE, 2048):
        for _ in range(1100):
            site.connect().sendall(b"GET")
        assert site.admits_another()
        assert counter(site.server, "cairn_s3_connections_refused_total") == 0
