"""Certificates by ACME, from Pebble, the test server of Let's Encrypt, which checks the challenges for real."""

import json
import os
import re
import socket
import ssl
import stat
import subprocess
import time

import pytest
import requests

from conftest import BINARY, free_port
from harness.pki import Authority
from harness.tools import eventually

NAME, OTHER = "s3.example.test", "other.example.test"


class Site:
    """Pebble, a DNS in which every name is this machine, and a gateway."""

    def __init__(self, directory, cluster):
        self.directory, self.cluster, self.children = directory, cluster, {}
        self.authority = Authority(directory)
        self.port, self.http, self.acme, self.management, self.dns = (free_port() for _ in range(5))
        self.start(
            "dns", "pebble-challtestsrv", "-dns01", f"127.0.0.1:{self.dns}", "-management", "127.0.0.1:0",
            "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=",
        )

    def start(self, name, *command, **environment):
        self.stop(name)
        with (self.directory / f"{name}.log").open("w") as log:
            self.children[name] = subprocess.Popen(command, env=os.environ | environment, stdout=log, stderr=log)

    def stop(self, name):
        if child := self.children.pop(name, None):
            child.terminate()
            child.wait(60)

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    def pebble(self, lifetime=90 * 86_400):
        """A new one, which has a new root and knows no account."""
        own, file = str(self.authority.issue("pebble", for_server=True)), self.directory / "pebble.json"
        settings = {
            "listenAddress": f"127.0.0.1:{self.acme}", "managementListenAddress": f"127.0.0.1:{self.management}",
            "certificate": own, "privateKey": own, "httpPort": self.http, "tlsPort": self.port,
            "certificateValidityPeriod": lifetime,
        }
        file.write_text(json.dumps({"pebble": settings}))
        self.start(
            "pebble", "pebble", "-config", file, "-dnsserver", f"127.0.0.1:{self.dns}",
            PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0", PEBBLE_AUTHZREUSE="100",
        )
        self.trust = ssl.create_default_context(cadata=eventually(self.root))

    def root(self):
        try:
            return requests.get(f"https://127.0.0.1:{self.management}/roots/0", verify=str(self.authority.file)).text
        except OSError:
            return None

    def gateway(self, *arguments, names=NAME):
        self.start(
            "gateway", BINARY, "gateway", "--join", f"127.0.0.1:{self.cluster.rpc}", "--listen", f"127.0.0.1:{self.port}",
            "--acme-domain", names, "--acme-state", self.directory / "state", "--acme-email", "admin@example.test",
            "--acme-server", f"https://127.0.0.1:{self.acme}/dir", "--acme-ca", self.authority.file,
            *arguments, **self.cluster.environment,
        )

    def connect(self, name=NAME):
        return self.trust.wrap_socket(socket.create_connection(("127.0.0.1", self.port), 30), server_hostname=name)

    def serial(self, name=NAME):
        """Of the certificate that is served, if it verifies."""
        try:
            with self.connect(name) as stream:
                return stream.getpeercert()["serialNumber"]
        except OSError:
            return None

    def kept(self, name):
        return eventually(lambda: list(self.directory.glob(f"state/*/{name}")))[0]


@pytest.fixture
def site(tmp_path, cluster):
    site = Site(tmp_path, cluster)
    yield site
    for name in list(site.children):
        site.stop(name)
        print(site.log(name)[-3000:])


def test_tls_alpn_01_and_restarts_that_order_only_for_a_new_name(site):
    site.pebble()
    site.gateway()
    serial = eventually(site.serial)
    for name in ["account.json", "certificate.pem"]:
        assert stat.S_IMODE(site.kept(name).stat().st_mode) == 0o600
    account = site.kept("account.json").read_text()
    site.gateway()
    assert eventually(site.serial) == serial
    site.gateway(names=f"{NAME},{OTHER}")
    assert eventually(lambda: site.serial(OTHER)) == site.serial()
    assert site.log("pebble").count("Added order") == 2 and site.kept("account.json").read_text() == account

    site.pebble()
    site.gateway(names="third.example.test")
    eventually(lambda: site.serial("third.example.test"))
    assert site.kept("account.json").read_text() != account, "the server had forgotten it"


@pytest.mark.full
@pytest.mark.slow
def test_http_01_and_a_renewal_before_the_expiry_that_ends_no_connection(site):
    site.pebble(lifetime=18)
    site.gateway("--acme-http", f"127.0.0.1:{site.http}")
    first = eventually(site.serial)
    assert "/.well-known/acme-challenge/" in site.log("pebble")
    for path in ["", "_cairn/health/live", ".well-known/acme-challenge/other"]:
        assert requests.get(f"http://127.0.0.1:{site.http}/{path}", timeout=30).status_code == 404
    with site.connect() as stream:
        [second] = eventually(lambda: {site.serial()} - {first})
        assert second is not None, "the first one had expired"
        stream.sendall(b"GET /_cairn/health/live HTTP/1.1\r\nhost: localhost\r\n\r\n")
        assert stream.recv(100).startswith(b"HTTP/1.1 200")
    assert site.log("pebble").count("Added order") == 2


@pytest.mark.full
def test_failures_are_logged_with_their_cause_and_tried_again_ever_later(site):
    def failures():
        return [line for line in site.log("gateway").splitlines() if "an ACME order failed" in line]

    site.pebble()
    # Not where Pebble looks.
    site.gateway("--acme-http", f"127.0.0.1:{free_port()}")
    eventually(lambda: len(failures()) >= 2)
    assert [line.split("retry_seconds=")[1] for line in failures()] == ["5", "20"]
    assert "connection refused" in failures()[1] and site.serial() is None


@pytest.mark.full
def test_a_restart_waits_out_the_pause_and_goes_on_with_a_longer_one(site):
    def pauses():
        return re.findall(r"an ACME order failed.*retry_seconds=(\d+)\n", site.log("gateway"))

    # Without Pebble every order fails.
    site.gateway()
    file = site.kept("backoff.json")
    site.stop("gateway")
    began = int(time.time())
    file.write_text(json.dumps(json.loads(file.read_text()) | {"began": began, "pause_seconds": 6}))
    site.gateway()
    assert eventually(pauses)[0] == "24"
    assert json.loads(file.read_text())["began"] >= began + 6

    site.gateway(names=OTHER)
    assert eventually(pauses)[0] == "5", "other names have not failed yet"
    site.stop("gateway")
    file.write_text("damaged")
    site.pebble()
    site.gateway()
    eventually(site.serial)
    eventually(lambda: not file.exists(), 120)
