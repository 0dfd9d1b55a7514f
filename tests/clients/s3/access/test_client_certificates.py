"""A client certificate stands for the user of its common name, in requests of S3 that have no signature."""

import http.client
import json
import socket
import ssl
import time

import pytest
from cryptography.hazmat.primitives import hashes

from conftest import REGION
from harness.pki import Authority, SecureServer, read
from harness.tools import before_expiry, eventually, run

PROXY = "127.0.0.9"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("authority"))
    authority.revoked = authority.issue("anna")
    authority.revoke(authority.revoked)
    return authority


@pytest.fixture(scope="module")
def anna(authority):
    return authority.issue("anna")


@pytest.fixture(scope="module")
def server(tmp_path_factory, authority, anna):
    directory = tmp_path_factory.mktemp("certificates")
    arguments = ["--tls-client-ca", authority.file, "--audit-file", directory / "audit", "--trusted-proxy", PROXY]
    with SecureServer(directory, *arguments, "--http2", "on", "--website-domain", "web.example") as server:
        server.users = {name: json.loads(server.command("user", "add", name, "--json")) for name in ["anna", "bert"]}
        assert ask(server, anna, "/annas", "-X", "PUT") == "200"
        assert ask(server, anna, "/annas/key", "-X", "PUT", "-d", "hers ") == "200"
        yield server


def ask(server, certificate, path="/annas/key", *arguments):
    """The body and the status, which is 000 where there was no answer."""
    shown = ["--cert", certificate] if certificate else []
    curl = ["curl", "-sS", "--cacert", server.ca, "-w", "%{http_code}"]
    return run(*curl, *shown, *arguments, server.url + path, ok=None).stdout


def is_denied(said):
    return "AccessDenied" in said and said.endswith("403")


@pytest.mark.parametrize("way", [["--http2"], ["--http1.1"], ["--tls-max", "1.2"]])
def test_it_has_the_rights_of_its_user(server, authority, anna, way):
    assert ask(server, anna, "/annas/key", *way) == "hers 200"
    assert is_denied(ask(server, authority.issue("bert"), "/annas/key", *way))
    assert is_denied(ask(server, None, "/annas/key", *way))


def test_a_policy_names_its_user(server, authority, anna):
    principal = {"AWS": "arn:aws:iam::000000000000:user/bert"}
    allow = {"Effect": "Allow", "Principal": principal, "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::annas"}
    ask(server, anna, "/annas?policy", "-X", "PUT", "-d", json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    assert "<Key>key</Key>" in ask(server, authority.issue("bert"), "/annas")


def test_what_does_not_verify_gets_no_connection(server, authority, tmp_path):
    foreign, expired = Authority(tmp_path).issue("anna"), authority.issue("anna", seconds=-10)
    for certificate in [foreign, expired, authority.revoked, authority.issue("anna", for_server=True)]:
        assert ask(server, certificate) == "000"


@pytest.mark.parametrize("names", [["root"], ["nobody"], ["Anna"], ["anna", "bert"], ["anna\0x"]])
def test_it_must_name_one_user_who_is_not_root(server, authority, names):
    assert "names no user" in ask(server, authority.issue(*names), "/")


def test_a_signature_decides_where_there_is_one(server, anna):
    bert, signed = server.users["bert"], ["/annas/key", "--aws-sigv4", f"aws:amz:{REGION}:s3", "--user"]
    assert is_denied(ask(server, anna, *signed, f"{bert['access_key']}:{bert['secret_key']}"))
    assert "SignatureDoesNotMatch" in ask(server, anna, *signed, f"{bert['access_key']}:wrong")


def test_it_is_nothing_from_a_browser_or_a_proxy_nor_outside_s3(server, anna):
    for header in ["Origin: https://evil.example", "Sec-Fetch-Site: cross-site", "User-Agent: Mozilla/5.0"]:
        assert is_denied(ask(server, anna, "/annas/key", "-H", header)), header
    assert is_denied(ask(server, anna, "/annas/key", "--interface", PROXY))
    website = "<WebsiteConfiguration><IndexDocument><Suffix>key</Suffix></IndexDocument></WebsiteConfiguration>"
    assert ask(server, anna, "/annas?website", "-X", "PUT", "-d", website) == "200"
    assert is_denied(ask(server, anna, "/key", "-H", "Host: annas.web.example"))
    assert is_denied(ask(server, anna, "/_cairn/grants/annas"))
    assert "Secret key" in ask(server, anna, "/_cairn/console")
    assert "MissingAuthenticationToken" in ask(server, anna, "/", "-d", "Action=GetSessionToken&Version=2011-06-15")


def test_open_connections_and_resumed_sessions_outlast_neither_user_nor_certificate(server, authority):
    def context_of(certificate):
        context = ssl.create_default_context(cafile=server.ca)
        context.load_cert_chain(certificate)
        return context

    def connect(context, session=None):
        stream = socket.create_connection(("127.0.0.1", server.port), timeout=30)
        return context.wrap_socket(stream, server_hostname="localhost", session=session)

    def buckets(stream):
        stream.sendall(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n")
        answer = http.client.HTTPResponse(stream)
        answer.begin()
        return answer.read().decode()

    def use(ends):
        context = context_of(authority.issue("anna", seconds=ends - time.time()))
        stream = connect(context)
        assert "annas" in buckets(stream)
        return context, stream

    context, brief = before_expiry(use)
    with brief, connect(context_of(authority.issue("carl"))) as carls:
        server.command("user", "add", "carl")
        assert "ListAllMyBucketsResult" in buckets(carls)
        server.command("user", "disable", "carl")
        eventually(lambda: "names no user" in buckets(carls), seconds=5)
        eventually(lambda: "has expired" in buckets(brief), seconds=120)
        with connect(context, brief.session) as resumed:
            assert resumed.session_reused and "has expired" in buckets(resumed)


def test_the_audit_log_names_user_and_certificate(server, authority):
    certificate = authority.issue("anna")
    ask(server, certificate)
    fingerprint, log = read(certificate).fingerprint(hashes.SHA256()).hex(), server.log.with_name("audit")
    [line] = eventually(lambda: [json.loads(line) for line in log.read_text().splitlines() if fingerprint in line])
    assert (line["certificate"], line["user"], line["allowed"]) == (fingerprint, "anna", True)
    assert "access_key" not in line
