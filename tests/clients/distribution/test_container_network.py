"""The image's address families, and the compose cluster's proxy when the gateways change their addresses."""

# ruff: noqa: F811

import contextlib
import json
import shutil
import socket
import struct
import threading

import pytest
import requests

from conftest import Service
from harness.compose import MINIO, ROOT, client, container, pytestmark, services_of, stores_an_object  # noqa: F401
from harness.container import ADDRESS
from harness.pages import TOP
from harness.tools import eventually, run

CLIENT_ADDRESS = "192.0.2.2"


@pytest.mark.parametrize("command", ["server /data", "minio server /data --address :9000"])
def test_a_port_alone_serves_both_families(container, command, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    for pid, address in [(container.pid, "2001:db8::1"), (container.client_pid, "2001:db8::2")]:
        if run("nsenter", "-t", pid, "-n", *f"ip address add {address}/64 dev eth0 nodad".split(), ok=None).returncode:
            pytest.skip("the kernel has no IPv6")
    container.up({"command": command, "environment": MINIO["environment"]})
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"}
    statement["Condition"] = {"IpAddress": {"aws:SourceIp": f"{CLIENT_ADDRESS}/32"}}
    with container.outside():
        client().create_bucket(Bucket="photos")
        assert stores_an_object(Service("http://[2001:db8::1]:9000", 9000, ROOT, None).client(), "photos")
        client().put_bucket_policy(Bucket="photos", Policy=json.dumps({"Statement": [statement]}))
        for host, status in [(ADDRESS, 200), ("[2001:db8::1]", 403)]:
            assert requests.get(f"http://{host}:9000/photos/key", timeout=30).status_code == status


@pytest.mark.parametrize("setting", ["conf/all/disable_ipv6", "bindv6only"])
def test_ipv4_and_the_health_check_work_whatever_the_ipv6_settings(container, setting):
    file = f"/proc/sys/net/ipv6/{setting}"
    run("nsenter", "-t", container.pid, "-n", "sh", "-c", f"[ ! -e {file} ] || echo 1 >{file}")
    container.up({"environment": MINIO["environment"]})
    assert "http://127.0.0.1:9000" in container.log.read_text()
    with container.outside():
        assert client().list_buckets()["Buckets"] == []


@contextlib.contextmanager
def name_server(addresses):
    """Resolves the single-label names in `addresses` to their current IPv4 addresses, with Docker's TTL."""

    def serve():
        while not stopped.is_set():
            with contextlib.suppress(TimeoutError):
                query, peer = listener.recvfrom(512)
                end = query.index(0, 12)
                is_ipv4 = query[end + 1 : end + 3] == b"\0\1"
                found = addresses.get(query[13:end].decode(), []) if is_ipv4 else []
                records = [struct.pack("!3HIH", 0xC00C, 1, 1, 600, 4) + socket.inet_aton(one) for one in found]
                header = query[:2] + struct.pack("!5H", 0x8180, 1, len(records), 0, 0)
                listener.sendto(b"".join([header, query[12 : end + 5], *records]), peer)

    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.bind((CLIENT_ADDRESS, 53))
        listener.settimeout(0.1)
        stopped, thread = threading.Event(), threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()


@pytest.mark.needs("nginx")
def test_the_proxy_follows_gateways_to_new_addresses(container):
    services = services_of((TOP / "docker/compose.yaml").read_text().replace("$$", "$"))
    [alias] = services["gateway2"]["networks"]["default"]["aliases"]
    proxy = services["s3"] | {"entrypoint": [], "user": "0:0", "environment": {"PATH": "/opt:/usr/bin:/bin"}}
    for directory in ["opt", "etc/nginx", "run", "var/lib/nginx", "var/log/nginx"]:
        (container.root / directory).mkdir(parents=True)
    shutil.copy(shutil.which("nginx"), container.root / "opt")
    for name in ["passwd", "group"]:
        shutil.copy(f"/etc/{name}", container.root / "etc")
    (container.root / "etc/resolv.conf").write_text(f"nameserver {CLIENT_ADDRESS}\n")
    # The gateways share the proxy's network namespace here, so it cannot listen on all addresses.
    listen = f"listen 127.0.0.1:9000; listen {ADDRESS}:9000;"
    settings = (TOP / "docker/nginx.conf").read_text().replace("listen 9000;", listen)
    (container.root / "etc/nginx/nginx.conf").write_text(settings)

    def start_gateway(address):
        # The other address is that of a gateway that has just died.
        addresses[alias] = [address, "127.0.0.99"]
        return container.up({"command": f"server /data --listen {address}:9000", "environment": MINIO["environment"]})

    addresses, key = {}, "a//b %2F+é"
    with container.outside(), name_server(addresses):
        gateway = start_gateway("127.0.0.2")
        container.up(proxy)
        client().create_bucket(Bucket="photos")
        client().put_object(Bucket="photos", Key=key, Body=b"content")
        gateway.kill()
        gateway.wait()
        assert not container.is_healthy(proxy)

        start_gateway("127.0.0.3")
        eventually(lambda: container.is_healthy(proxy))
        for _ in range(8):
            assert client().get_object(Bucket="photos", Key=key)["Body"].read() == b"content"
