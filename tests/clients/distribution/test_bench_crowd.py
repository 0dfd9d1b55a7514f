"""The crowd of scripts/bench-report detects a faulty server, and writes only the standard load into the manual."""

# ruff: noqa: F811

import contextlib
import os
import socket

import pytest
from benchmarks.common.bystanders import Sample
from benchmarks.common.launcher import Launcher
from benchmarks.common.slow_clients import Crowd
from benchmarks.report.crowd import Load, Outcome, Progress, Report, check_bystanders

from conftest import BINARY
from harness.bench_results import ABOUT, PAGE, ROOT, render, saved  # noqa: F401
from harness.tools import eventually


@contextlib.contextmanager
def one_transfer(directory, method, size):
    """Yields a crowd of one, and the server's end of its connection."""
    server = Launcher("", directory)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server.listen = f"127.0.0.1:{listener.getsockname()[1]}"
        with contextlib.closing(Crowd(server, int(method == "PUT"), int(method == "GET"), size)) as crowd:
            eventually(lambda: crowd.transfers[0].advance(0) or not crowd.transfers[0].unsent_head)
            with listener.accept()[0] as connection:
                assert connection.recv(4096).endswith(b"\r\n\r\n")
                yield crowd, connection


def test_an_upload_into_socket_buffers_counts_as_stalled(tmp_path):
    with one_transfer(tmp_path, "PUT", 100_000) as (crowd, _):
        progress, outcome = Progress(crowd), Outcome()
        progress.sample(0)
        crowd.uploads[0].advance(10_000)
        progress.sample(1)
        progress.check(10_000, outcome)
        assert crowd.uploads[0].position == 10_000
        assert outcome.failures == ["1 transfers fell below 50% of their rate"]


@pytest.mark.parametrize(
    ("method", "response", "failure"),
    [
        ("PUT", b"503 Slow Down\r\n\r\n", "HTTP/1.1 503 Slow Down"),
        ("GET", b"200 OK\r\nContent-Length: 16\r\n\r\n" + bytes(16), "wrong bytes"),
        ("GET", b"200 OK\r\nContent-Length: 17\r\n\r\n", "wrong length"),
        ("GET", b"200 OK\r\nContent-Length: 16\r\n\r\n", "the server closed the connection"),
    ],
    ids=["status", "bytes", "length", "truncated"],
)
def test_a_faulty_response_fails_its_transfer(tmp_path, method, response, failure):
    with one_transfer(tmp_path, method, 16) as (crowd, connection):
        connection.sendall(b"HTTP/1.1 " + response)
        connection.shutdown(socket.SHUT_WR)
        list(crowd.paced(1_000_000, 0))
        assert crowd.failures() == {f"{method}: {failure}": 1}


def test_the_percentiles_omit_requests_beside_the_common_clients():
    requests, outcome = [Sample("PUT", *times, "") for times in [(90, 91), (110, 112), (131, 139)]], Outcome()
    check_bystanders(requests, [Sample("aws", 130, 161, "")], 100, 60, outcome)
    keys = ["PUT when idle p99", "PUT in the crowd p99", "longest"]
    assert [outcome.figures[key] for key in keys] == [1000, 2000, 8000]
    assert outcome.failures == ["aws outlasted the crowd"]


def test_a_failed_crowd_is_shown_and_fails_the_report(saved):
    outcomes = {"server": Outcome({"failed": 3}, ["3 × GET: wrong bytes"]), "minio": Outcome({"failed": 0})}
    Report(ABOUT, Load(), outcomes).write(saved / "crowd.json")
    done = render(saved)
    assert done.returncode == 1 and "crowd, server: 3 × GET: wrong bytes" in done.stderr
    assert "| Checks | failed | passed |\n| Failed transfers | 3 | 0 |" in (saved / PAGE).read_text()


@pytest.mark.full
@pytest.mark.needs("rclone", "curl", "fusermount3")
def test_a_custom_crowd_is_printed_and_changes_no_document(saved):
    if os.geteuid() != 0 or not os.access("/dev/fuse", os.W_OK):
        pytest.skip("FUSE is not available")
    done = render(saved, BINARY, "--only=crowd", "--crowd-servers=server", "--crowd-uploads=4", "--crowd-downloads=4")
    assert done.returncode == 0, done.stderr
    assert "| Checks | passed |" in done.stdout and "| Memory budget, MiB | 1,024 |" in done.stdout
    assert (saved / PAGE).read_text() == (ROOT / PAGE).read_text()
