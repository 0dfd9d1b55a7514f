"""A server keeps working when its log is full or blocked, and when file descriptors are scarce."""

import contextlib
import fcntl
import os
import re
import resource
import socket
import subprocess

import pytest

from conftest import BINARY
from harness.host_limits import LOG_EVERY_REQUEST, connect, counter, repeat_for, round_trip, soft_limit
from harness.server_process import servers
from harness.tools import eventually, scaled


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 3) as [server]:
        yield server


def test_a_server_starts_serves_and_stops_with_a_full_log(server):
    with open("/dev/full", "wb") as full:
        server.start(output=full, RUST_LOG=LOG_EVERY_REQUEST)
    round_trip(connect(server))
    assert counter(server, "cairn_log_lines_dropped_total") > 0
    server.stop()


def test_a_log_that_works_again_reports_its_gap(server, tmp_path):
    # Writes to a named pipe fail while it has no reader.
    os.mkfifo(pipe := tmp_path / "pipe")
    first_reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    with pipe.open("wb") as writer:
        server.start(output=writer, RUST_LOG=LOG_EVERY_REQUEST)
    s3 = connect(server)
    os.close(first_reader)
    round_trip(s3)
    eventually(lambda: counter(server, "cairn_log_lines_dropped_total") >= 2)
    with pipe.open() as reader:
        round_trip(s3)
        dropped = counter(server, "cairn_log_lines_dropped_total")
        server.stop()
        assert re.findall(r"dropped log lines.* lines=(\d+)", reader.read()) == [str(dropped)]


def test_a_log_that_nobody_reads_blocks_neither_requests_nor_shutdown(server):
    server.start(output=subprocess.PIPE, RUST_LOG=LOG_EVERY_REQUEST)
    with server.child.stdout as pipe:
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, 8192)
        s3 = connect(server)
        for _ in range(100):
            s3.head_bucket(Bucket="photos")
        round_trip(s3)
        server.stop()
        assert b"shutting down" not in pipe.read(), "the pipe never filled"


@pytest.mark.parametrize("port", ["listen", "rpc", "metrics"])
def test_a_thousand_connections_leave_the_disks_their_descriptors(port, server):
    server.start(["prlimit", "--nofile=1024", BINARY])
    s3 = connect(server)
    with soft_limit(0, resource.RLIMIT_NOFILE, 2048), contextlib.ExitStack() as crowd:
        for number in range(1000):
            connection = crowd.enter_context(socket.socket())
            connection.setblocking(False)
            connection.connect_ex(("127.0.0.1", server.ports[port]))
            if number % 50 == 0:
                # Let the server empty its backlog.
                round_trip(s3)
        # Long enough for each disk's health check.
        repeat_for(scaled(1.5, 5), lambda: round_trip(s3))
        assert len(os.listdir(f"/proc/{server.child.pid}/fd")) < 700
    server.wait_until_healthy()
    log = server.log.read_text()
    assert "Too many open files" not in log and "the open file limit lowers --connections" in log


def test_disks_stay_open_while_no_descriptor_is_free(server):
    server.start()
    s3 = connect(server)
    with soft_limit(server.child.pid, resource.RLIMIT_NOFILE, 0):
        # The first chunk needs a new segment file, while an inline object needs no descriptor.
        with pytest.raises(s3.exceptions.ClientError, match="SlowDown"):
            round_trip(s3)
        repeat_for(scaled(2, 8), lambda: s3.put_object(Bucket="photos", Key="inline", Body=b"text"))
    round_trip(s3)
    assert counter(server, "cairn_disk_failures_total") == 0


@pytest.mark.full
def test_disks_whose_databases_found_no_descriptor_reopen_with_every_acknowledged_write(server):
    server.start(CAIRN_MEMORY="256MiB")
    s3 = connect(server)
    acknowledged = {}

    def fill_memtables():
        for number in range(10_000):
            content = os.urandom(16_000)
            s3.put_object(Bucket="photos", Key=str(number), Body=content)
            acknowledged[str(number)] = content

    with soft_limit(server.child.pid, resource.RLIMIT_NOFILE, 0):
        with pytest.raises(s3.exceptions.ClientError, match="ServiceUnavailable"):
            fill_memtables()
        eventually(lambda: "a disk is lost" in server.log.read_text())
    server.wait_until_healthy()
    round_trip(s3)
    for key, content in acknowledged.items():
        assert s3.get_object(Bucket="photos", Key=key)["Body"].read() == content
    server.command("fsck", "--verify")
    assert not list(server.log.parent.glob("*/meta.lost"))
