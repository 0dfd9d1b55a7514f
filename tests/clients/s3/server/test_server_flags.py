"""Server settings that no other scenario uses, each with its effect."""

# ruff: noqa: F811

import contextlib
import os
import re
import socket
import time
from urllib.parse import parse_qs, urlparse

import oidc_provider_mock
import pytest
import requests

from conftest import BINARY, Process, free_port
from harness.expect import error
from harness.pages import answers
from harness.server_flags import gateway, internal_certificate_flags, metric  # noqa: F401
from harness.server_process import Server
from harness.tools import eventually, run
from integrations.test_ldap import BASE, directory  # noqa: F401
from s3.encryption.test_secrets import store  # noqa: F401


def test_domain_puts_buckets_in_the_host(gateway, s3, bucket):
    url, host = gateway("--domain", "s3.example.org").url, f"{bucket}.s3.example.org"
    missing = requests.get(f"{url}/key", headers={"Host": f"no-{host}"}, timeout=10).text
    assert f"<BucketName>no-{bucket}<" in missing
    assert "AccessDenied" in requests.get(f"{url}/key", headers={"Host": host}, timeout=10).text


def test_open_uploads_are_limited_per_bucket(gateway, bucket):
    s3 = gateway("--open-uploads", "1").client()
    upload = s3.create_multipart_upload(Bucket=bucket, Key="a")["UploadId"]
    with error("InvalidRequest", 400):
        s3.create_multipart_upload(Bucket=bucket, Key="b")
    s3.abort_multipart_upload(Bucket=bucket, Key="a", UploadId=upload)


def test_recent_chunks_serve_reads(gateway, bucket):
    port, body = free_port(), os.urandom(100_000)
    s3 = gateway("--recent-chunks", "16MiB", "--metrics", f"127.0.0.1:{port}").client()
    s3.put_object(Bucket=bucket, Key="a", Body=body)
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == body
    assert metric(port, "cairn_recent_chunk_reads_total") == 1


@pytest.mark.parametrize("joins", [False, True])
def test_a_server_has_a_chunk_cache_only_if_it_joins_others(tmp_path, joins):
    server = Server(tmp_path, 1)
    server.arguments += ["--memory=2GiB", *[f"--join=127.0.0.1:{free_port()}"] * joins]
    server.start()
    try:
        eventually(lambda: answers(f"{server.url}/_cairn/health/live"))
        page = requests.get(f"http://127.0.0.1:{server.ports['metrics']}/metrics", timeout=10).text
    finally:
        server.child.kill()
        server.child.wait()
    [limit] = re.findall(r'cairn_memory_limit_bytes\{part="chunk_cache"\} (\S+)', page)
    assert (float(limit) > 0) == joins


def test_connections_are_limited_per_address(gateway):
    service = gateway("--connections-per-address", "2")

    def is_refused():
        return "SlowDown" in requests.get(service.url, timeout=10).text

    def is_third_refused():
        with contextlib.ExitStack() as held:
            for _ in range(2):
                held.enter_context(socket.create_connection(("127.0.0.1", service.port)))
            return is_refused()

    # A connection that was just closed, such as that of the readiness check, may still count and displace a held one.
    eventually(is_third_refused)
    eventually(lambda: not is_refused())


def test_min_rate_ends_a_trickling_upload(gateway, bucket):
    def trickle(service):
        url = urlparse(service.client().generate_presigned_url("put_object", {"Bucket": bucket, "Key": "a"}))
        with socket.create_connection(("127.0.0.1", service.port), timeout=60) as connection:
            head = f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: 30\r\n\r\n"
            connection.sendall(head.encode())
            with contextlib.suppress(ConnectionError):
                for _ in range(30):
                    connection.sendall(b"x")
                    time.sleep(0.1)
            return connection.recv(4096)

    assert b" 400 " in trickle(gateway("--body-timeout", "2s", "--min-rate", "1KiB"))
    assert b" 200 " in trickle(gateway("--body-timeout", "2s", "--min-rate", "0"))


def test_the_audit_file_is_rotated_at_its_size(gateway, bucket, tmp_path):
    file = tmp_path / "audit" / "log"
    file.parent.mkdir()
    s3 = gateway("--audit-file", file, "--audit-max-size", "64KiB").client()
    for number in range(80):
        s3.put_object(Bucket=bucket, Key=f"{number}{'k' * 900}")
    eventually(lambda: len(list(file.parent.iterdir())) > 1)


@pytest.mark.parametrize("switch", ["on", "off"])
def test_the_read_cache_gets_leases_only_where_they_are_on(store, switch):
    store.start("--leases", switch)
    port = free_port()
    flags = ["--join", f"127.0.0.1:{store.rpc}", "--read-cache", "8MiB", "--metrics", f"127.0.0.1:{port}"]
    s3 = store.run("gateway", Process, *flags).client()
    s3.create_bucket(Bucket="hot")
    s3.put_object(Bucket="hot", Key="a", Body=b"x")
    url = s3.generate_presigned_url("get_object", {"Bucket": "hot", "Key": "a"})

    def hits():
        with requests.Session() as session:
            assert all(session.get(url, timeout=30).content == b"x" for _ in range(100))
        return metric(port, "cairn_read_cache_hits_total")

    assert eventually(hits) if switch == "on" else hits() == 0


def test_the_internal_network_uses_the_operators_certificates(store, tmp_path):
    flags = internal_certificate_flags(tmp_path)
    store.start(*flags).client().create_bucket(Bucket="inside")
    join = ["--join", f"127.0.0.1:{store.rpc}"]
    assert store.run("gateway", Process, *join, *flags).client().list_buckets()["Buckets"][0]["Name"] == "inside"
    alone = [BINARY, "gateway", *join, "--listen", f"127.0.0.1:{free_port()}"]
    assert "certificate" in run(*alone, env=os.environ | store.environment, ok=False).stderr


def test_oidc_takes_the_configured_scopes_and_claim(gateway):
    users = [oidc_provider_mock.User(sub="anna", claims={"roles": "readwrite"})]
    with oidc_provider_mock.run_server_in_thread(user_claims=users) as provider:
        oidc = ["--oidc-issuer", f"http://localhost:{provider.server_port}", "--oidc-client-id", "console"]

        def log_in(*flags):
            url, browser = gateway(*oidc, *flags, CAIRN_OIDC_CLIENT_SECRET="hush").url, requests.Session()
            refresh = browser.post(f"{url}/_cairn/console/oidc", headers={"origin": url}).headers["refresh"]
            authorize = refresh.removeprefix("0; url=")
            back = requests.post(authorize, data={"sub": "anna"}, allow_redirects=False).headers["location"]
            return parse_qs(urlparse(authorize).query)["scope"], browser.get(back, allow_redirects=False).status_code

        assert log_in() == (["openid profile email"], 403)
        scope, status = log_in("--oidc-scope", "profile", "--oidc-claim", "roles")
        assert scope == ["openid profile"] and status < 400


def test_ldap_takes_the_configured_filters_and_group_base(gateway, directory):
    ldap = ["--ldap-url", directory, "--ldap-bind-dn", f"cn=reader,{BASE}", "--ldap-user-base", BASE]

    def accepted(*flags):
        url, names = gateway(*ldap, *flags, CAIRN_LDAP_BIND_PASSWORD="looks people up").url, []
        for name in ["anna", "bert"]:
            form = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", "LDAPUsername": name}
            names += [name] * requests.post(url, data=form | {"LDAPPassword": f"{name}s password"}, timeout=30).ok
        return names

    # Only anna is in the group `readonly`, which names a policy.
    assert accepted() == ["anna"]
    assert accepted("--ldap-group-base", f"cn=cooks,{BASE}") == []
    everybody = ["--ldap-group-filter", "(|(member=%d)(cn=readonly))"]
    assert accepted(*everybody) == ["anna", "bert"]
    assert accepted(*everybody, "--ldap-user-filter", "(&(uid=%s)(cn=Bert))") == ["bert"]


# Runs in namespaces of its own, so that no announcement leaves the test and no process outlives it.
LAN = """
ip link set lo up
ip link add name lan0 type veth peer name lan1
ip address add 192.0.2.1/24 dev lan0
ip link set lan0 up
ip link set lan1 up
"$@" &
"$1" gateway --join mdns --listen 127.0.0.1:9100 &
until "$1" health http://127.0.0.1:9100/_cairn/health/ready; do kill -0 $!; sleep 0.2; done
"""


@pytest.mark.needs("ip", "unshare")
def test_a_gateway_finds_a_node_that_announces_itself(store):
    isolated = ["unshare", "--net", "--pid", "--fork", "--kill-child"]
    if run(*isolated, "ip", "link", "add", "name", "lan0", "type", "veth", ok=None).returncode:
        pytest.skip("network namespaces need root and veth")
    server = [BINARY, "server", store.disks[0], "--rpc", "192.0.2.1:9001", "--mdns"]
    done = run(*isolated, "sh", "-ec", LAN, "sh", *server, env=os.environ | store.environment, timeout=90)
    assert "gateway serves S3" in done.stdout
