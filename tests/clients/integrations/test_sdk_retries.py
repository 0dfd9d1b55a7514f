"""With their default retries, boto3 and the aws CLI get through a rate limit, an election, a restart and a full disk.

botocore 1.44 changed those defaults: it makes three attempts instead of five, and waits far less between them unless
the response has `x-amz-retry-after`.
"""

import contextlib
import json
import pathlib
import re
import signal
import subprocess
import sys

import pytest
import requests

from conftest import Process, Service, free_port
from harness.pages import program
from harness.server_process import servers
from harness.tools import eventually, run, scaled
from harness.volumes import start, volume  # noqa: F401

WRITER = pathlib.Path(__file__).with_name("sdk_writer.py")
ENDLESS = 10**9
MIB = 1 << 20


@pytest.fixture(params=["current", pytest.param("before-1.44", marks=pytest.mark.full)])
def python(request):
    """An interpreter that has boto3 of one generation."""
    return sys.executable if request.param == "current" else program("python", "old-boto3/bin")


@contextlib.contextmanager
def writing(python, service, bucket, threads, count=ENDLESS, size=20_000):
    """Uploads `count` objects, or until the block ends. Fails if one upload does. The block gets the final report."""
    command, report = [python, WRITER, bucket, *map(str, [threads, count, size])], {}
    with subprocess.Popen(command, env=service.environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        try:
            yield report
            if count == ENDLESS:
                writer.stdin.close()
            report |= json.loads(writer.stdout.read())
        finally:
            writer.kill()
    print(report)
    assert list(report["outcomes"]) == ["stored"]


@pytest.fixture(scope="module")
def limited(cluster, user, tmp_path_factory):
    """A gateway that allows 20 requests per second."""
    port = free_port()
    arguments = ["gateway", "--join", f"127.0.0.1:{cluster.rpc}", "--listen", f"127.0.0.1:{port}"]
    log = tmp_path_factory.mktemp("limited") / "log"
    gateway = Process([*arguments, "--requests-per-key", "20"], cluster.environment, port, log)
    yield Service(gateway.url, port, user, cluster)
    gateway.kill()


def test_boto3_loses_no_upload_to_a_rate_limit(python, limited, bucket):
    # The older generation ignores the delay that it is given, so it gets the default number of threads.
    threads = 30 if python == sys.executable else 10
    with writing(python, limited, bucket, threads=threads, count=scaled(100, 300), size=100) as report:
        pass
    assert report["retries"] > 0


@pytest.mark.full
@pytest.mark.parametrize("new_retries", ["true", "false"])
def test_the_aws_cli_loses_no_upload_to_a_rate_limit(limited, s3, bucket, tmp_path, new_retries):
    for number in range(300):
        (tmp_path / str(number)).write_text("content")
    environment = limited.environment() | {"AWS_NEW_RETRIES_2026": new_retries}
    run("aws", "s3", "cp", "--recursive", "--only-show-errors", tmp_path, f"s3://{bucket}", env=environment)
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 300


def wait_for_an_upload(server):
    """Returns once the writer has replaced its first key."""

    def etags():
        listing = server.service.client().list_objects_v2(Bucket="bucket", MaxKeys=1)
        return [entry["ETag"] for entry in listing.get("Contents", [])]

    before = etags()
    eventually(lambda: etags() != before)


@pytest.mark.full
@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM], ids=lambda ending: ending.name)
def test_boto3_gets_through_the_loss_and_restart_of_each_other_node(python, tmp_path, ending):
    with servers(tmp_path, 1, 1, 1) as nodes:
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_until_healthy()
        nodes[0].service.client().create_bucket(Bucket="bucket")
        # Losing every node in turn loses each group's leader at least once.
        for lost, used in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            with writing(python, used.service, "bucket", threads=4):
                wait_for_an_upload(used)
                lost.child.send_signal(ending)
                eventually(lambda used=used: used.status().get("health") == "degraded")
                wait_for_an_upload(used)
                lost.kill()
                lost.start()
                lost.wait_until_healthy()
                wait_for_an_upload(used)


@pytest.mark.full
def test_boto3_waits_for_the_space_of_overwritten_objects(python, tmp_path, volume):  # noqa: F811
    with servers(tmp_path, 0) as [server]:
        start(server, volume(256))
        # Twice the size of the volume.
        with writing(python, server.service, "bucket", threads=2, count=32, size=16 * MIB):
            pass
        metrics = requests.get(f"http://127.0.0.1:{server.ports['metrics']}/metrics", timeout=30).text
    assert re.search(r"^cairn_space_waits_total [1-9]", metrics, re.MULTILINE)
