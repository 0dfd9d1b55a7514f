"""X.509 version 1 certificates, which `openssl x509 -req` creates before OpenSSL 3.2."""

import os
import signal

import pytest

from conftest import BINARY, free_port
from harness.server_process import VARIABLES, servers
from harness.tools import eventually, run, wait_for_log

pytestmark = pytest.mark.needs("openssl", "curl")


def create_certificate(directory, name, *options):
    """Returns the files of a self-signed certificate for localhost, and of its key."""
    certificate, key, request = (directory / f"{name}.{suffix}" for suffix in ("pem", "key", "csr"))
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key]
    run("openssl", "req", *new_key, "-subj", "/CN=localhost", "-out", request)
    run("openssl", "x509", "-req", "-in", request, "-signkey", key, "-out", certificate, *options)
    return certificate, key


@pytest.fixture
def version_1(tmp_path):
    certificate, key = create_certificate(tmp_path, "old")
    if "Version: 1 " not in run("openssl", "x509", "-in", certificate, "-noout", "-text").stdout:
        run("openssl", "req", "-x509v1", "-key", key, "-subj", "/CN=localhost", "-out", certificate)
    return certificate, key


def test_it_is_served_and_the_advice_leads_to_a_certificate_that_cairns_commands_accept(tmp_path, version_1):
    certificate, key = version_1
    with servers(tmp_path, 1) as [server]:
        server.arguments += ["--tls-certificate", certificate, "--tls-key", key]
        server.url = f"https://localhost:{server.ports['listen']}"
        server.start()
        ready = ["curl", "-fsS", "--cacert", certificate, f"{server.url}/_cairn/health/ready"]
        eventually(lambda: server.child.poll() is not None or run(*ready, ok=None).returncode == 0)
        assert server.child.poll() is None, server.log.read_text()
        run(*ready, "--tls-max", "1.2")
        assert "-extfile names.cnf" in wait_for_log(server.log, "has X.509 version 1")

        def cairn(command, ok):
            options = ["--endpoint", server.url, "--ca", certificate]
            return run(BINARY, *command.split(), *options, env=os.environ | VARIABLES, ok=ok)

        for command in ["user list", "ls"]:
            assert "has X.509 version 1, so issue it again" in cairn(command, ok=False).stderr

        (tmp_path / "names.cnf").write_text("subjectAltName=DNS:localhost\n")
        create_certificate(tmp_path, "old", "-extfile", tmp_path / "names.cnf")
        server.child.send_signal(signal.SIGHUP)
        wait_for_log(server.log, "reloaded the TLS certificates")
        for command in ["user list", "ls"]:
            cairn(command, ok=True)


def refusal(tmp_path, *flags):
    addresses = ["--listen", f"127.0.0.1:{free_port()}", "--rpc", f"127.0.0.1:{free_port()}"]
    return run(BINARY, "server", tmp_path / "disk", *addresses, *flags, env=os.environ | VARIABLES, ok=False).stderr


def test_another_key_is_refused(tmp_path, version_1):
    _, other_key = create_certificate(tmp_path, "other")
    assert "is not the key of the certificate" in refusal(
        tmp_path, "--tls-certificate", version_1[0], "--tls-key", other_key
    )


def test_between_nodes_it_is_refused_with_advice(tmp_path, version_1):
    certificate, key = version_1
    message = refusal(tmp_path, "--rpc-ca", certificate, "--rpc-certificate", certificate, "--rpc-key", key)
    assert "X.509 version 1" in message and "HOST is cairn.internal" in message
