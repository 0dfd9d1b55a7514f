"""The memory budget: the resident size under load, the minimum, the metrics and the chunk cache."""

# ruff: noqa: F811

import contextlib
import http.client
import os
import pathlib
import re
import subprocess
import sys

import pytest

from conftest import BINARY, free_port
from harness.account import Console
from harness.console_site import put_many
from harness.server_flags import gateway, metric  # noqa: F401
from harness.tools import eventually

SOAK = pathlib.Path(__file__).parents[3] / "scripts" / "soak-memory"
LONG = "--seconds 45 --objects 10000"


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param("server --memory 256 --seconds 2 --objects 500 --burst 32", id="short"),
        pytest.param(f"server {LONG}", id="server", marks=pytest.mark.full),
        pytest.param(f"cluster {LONG}", id="cluster", marks=pytest.mark.full),
    ],
)
def test_a_mixed_load_stays_within_the_budget(arguments):
    done = subprocess.run([sys.executable, SOAK, BINARY, *arguments.split()], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_too_large_a_body_pool_is_refused_by_its_name(cluster):
    command = [BINARY, "gateway", "--join", f"127.0.0.1:{cluster.rpc}", "--listen", "127.0.0.1:0", "--body-pool=3TiB"]
    done = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=30)
    assert done.returncode == 1 and "body_pool is" in done.stderr, done.stderr


def test_too_small_a_budget_is_refused_with_a_minimum_that_works(gateway, cluster, bucket):
    def minimum(*flags):
        command = [BINARY, "gateway", "--join", f"127.0.0.1:{cluster.rpc}", "--listen", "127.0.0.1:0", *flags]
        done = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=30)
        assert done.returncode == 1, done.stderr
        return int(re.findall(r"must be at least (\d+)MiB", done.stderr)[0])

    mib = minimum("--memory", "384")
    assert minimum("--memory", f"{mib - 1}MiB") == mib
    assert minimum("--memory", "1GiB", "--body-pool", "1GiB") > 1024
    s3, body = gateway("--memory", f"{mib}MiB").client(), os.urandom(9 << 20)
    s3.put_object(Bucket=bucket, Key="a", Body=body)
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == body


@pytest.mark.full
def test_a_zip_that_exceeds_a_small_budget_is_refused_with_the_reason(gateway, bucket):
    service = gateway("--memory", "144MiB")
    put_many(service.client(), bucket, [f"{n // 100}/{n:01000}" for n in range(1300)])
    console = Console(service, service.keys)
    response = console.get(f"zip?bucket={bucket}")
    assert response.status_code == 400
    assert "too many objects for one archive" in response.text
    assert console.get(f"zip?bucket={bucket}&folder=0/").content.startswith(b"PK")


def test_one_address_cannot_take_all_connections_of_a_small_budget(gateway):
    port = gateway("--memory", "144MiB").port
    with contextlib.ExitStack() as connections:

        def is_served(address):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30, source_address=(address, 0))
            connections.callback(connection.close)
            with contextlib.suppress(ConnectionError):
                connection.request("GET", "/")
                response = connection.getresponse()
                response.read()
                if response.status != 403:
                    return False
                # Begin another request, because an idle connection would be closed for the next one.
                connection.send(b"GET /")
                return True

        assert not all(is_served("127.0.0.1") for _ in range(700))
        assert is_served("127.0.0.2")


def test_a_gateway_caches_chunks_by_default_and_reports_their_memory(gateway, bucket):
    port, body = free_port(), os.urandom(1_000_000)
    s3 = gateway("--metrics", f"127.0.0.1:{port}").client()
    s3.put_object(Bucket=bucket, Key="a", Body=body)
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == body
    assert metric(port, "cairn_recent_chunk_reads_total") == 1
    eventually(lambda: len(body) <= metric(port, 'cairn_memory_used_bytes{part="chunk_cache"}') < 1.01 * len(body))
    assert 0 < metric(port, "cairn_memory_limit_bytes") < metric(port, "cairn_memory_budget_bytes")
    assert metric(port, "cairn_memory_unaccounted_bytes") > 0


@pytest.mark.parametrize(
    "flags", [(), pytest.param(("--body-pool", "48MiB"), marks=pytest.mark.full)], ids=["borrowed", "explicit"]
)
def test_uploads_take_the_memory_of_the_cache_before_their_chunks_end_early(gateway, bucket, flags):
    port, body = free_port(), os.urandom(8 << 20)
    service = gateway("--memory", "384MiB", "--recent-chunks", "120MiB", "--metrics", f"127.0.0.1:{port}", *flags)
    s3 = service.client()

    def used(part):
        return metric(port, f'cairn_memory_used_bytes{{part="{part}"}}')

    for _ in range(10):
        s3.put_object(Bucket=bucket, Key="hot", Body=os.urandom(8 << 20))
        # A large chunk is cached by the second read of each range.
        for start in [*range(0, 8 << 20, 1 << 20)] * 2:
            s3.get_object(Bucket=bucket, Key="hot", Range=f"bytes={start}-{start + (1 << 20) - 1}")["Body"].read()
    eventually(lambda: used("chunk_cache") > 70 << 20)
    target = "/" + s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "slow"}).split("/", 3)[3]
    uploads = [http.client.HTTPConnection("127.0.0.1", service.port, timeout=30) for _ in range(12)]
    for upload in uploads:
        upload.request("PUT", target, body[:-1], {"Content-Length": len(body)})
    if flags:
        eventually(lambda: metric(port, "cairn_stalled_chunks_total") > 0)
        assert used("uploads") <= 24 << 20
    else:
        eventually(lambda: used("uploads") == 12 * len(body) and used("chunk_cache") <= 60 << 20)
        assert not metric(port, "cairn_stalled_chunks_total")
    for upload in uploads:
        upload.send(body[-1:])
        assert upload.getresponse().status == 200
        upload.close()
    assert s3.get_object(Bucket=bucket, Key="slow")["Body"].read() == body
