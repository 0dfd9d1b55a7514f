"""Slow clients all make progress, and hold nothing that others wait for. The benchmark's crowd measures the times."""

import contextlib
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from benchmarks.common.launcher import CLIENT_ENVIRONMENT, KIB, MIB
from benchmarks.common.signing import sign
from benchmarks.common.slow_clients import BUCKET, Crowd, socket_backlogs
from benchmarks.report.crowd import GATEWAY, Outcome, check_memory, check_stored_form, started

from conftest import BINARY
from harness.tools import eventually

# Shorter than the server's timeouts, which would free a blocked request too.
BLOCKED_SECONDS = 20


@pytest.fixture
def server(tmp_path):
    with started("single", BINARY, "4GiB", tmp_path) as server:
        yield server


def requests_in_flight(server):
    return float(re.search(r"\ncairn_s3_requests_in_flight (.+)", server.read_metrics())[1])


def assert_a_bystander_is_served(server):
    target, content = f"/{BUCKET}/bystander", os.urandom(100_000)
    with server.connect() as connection:
        connection.sock.settimeout(BLOCKED_SECONDS)
        for method, body, expected in [("PUT", content, b""), ("GET", None, content)]:
            connection.request(method, target, body, sign(server.listen, method, target))
            response = connection.getresponse()
            assert (response.status, response.read()) == (200, expected)


def trickle(crowd, position=0):
    """Moves each transfer toward a position, or else by one byte: the server treats a silent client differently."""
    for transfer in crowd.transfers:
        transfer.advance(max(position, transfer.position + 1))


def assert_a_bystander_is_served_beside(crowd):
    with ThreadPoolExecutor(1) as thread:
        served = thread.submit(assert_a_bystander_is_served, crowd.server)
        eventually(lambda: trickle(crowd) or served.done())
        served.result()


def advance(crowd, position):
    """Takes every transfer to this position. None goes much further, so none can wait for the end of another."""

    def lagging():
        trickle(crowd, position)
        backlogs = socket_backlogs()
        running = [each for each in crowd.transfers if not each.ended]
        return sum(position == crowd.size or each.delivered(backlogs) < position for each in running)

    # One good sample is proof. A later one can fall short, because an unacknowledged byte is queued at both ends.
    has_arrived = False
    with contextlib.suppress(AssertionError):
        has_arrived = eventually(lambda: not lagging(), BLOCKED_SECONDS)
    assert not crowd.failures()
    assert has_arrived, f"{lagging()} transfers are blocked before byte {position}"


def test_a_small_put_completes_beside_unfinished_large_uploads(server):
    with contextlib.closing(Crowd(server, uploads=40, downloads=0, size=64 * MIB)) as crowd:

        def have_started():
            trickle(crowd, 64 * KIB)
            return all(upload.position >= 64 * KIB for upload in crowd.uploads) and requests_in_flight(server) >= 40

        eventually(have_started)
        assert_a_bystander_is_served_beside(crowd)
        advance(crowd, 512 * KIB)
        assert_a_bystander_is_served_beside(crowd)
        assert requests_in_flight(server) >= 40


def test_128_slow_uploads_progress_together_and_all_succeed(tmp_path):
    # Together they exceed the memory for uploads.
    with (
        started("single", BINARY, "256MiB", tmp_path) as server,
        contextlib.closing(Crowd(server, uploads=128, downloads=0, size=MIB)) as crowd,
    ):
        for quarter in range(1, 5):
            advance(crowd, crowd.size * quarter // 4)
        crowd.verify_uploads()
        assert not crowd.failures()


def test_a_throttled_rclone_with_64_transfers_does_not_block_a_bystander(server, tmp_path):
    (tmp_path / "files").mkdir()
    # Each file is one full chunk. Larger ones would take rclone long to hash.
    for number in range(128):
        with open(tmp_path / "files" / str(number), "wb") as file:
            file.truncate(8 * MIB)
    command = ["rclone", "copy", "--transfers=64", "--bwlimit=5M", f"--s3-endpoint=http://{server.listen}"]
    command += ["--buffer-size=0", tmp_path / "files", f":s3:{BUCKET}/files"]
    with subprocess.Popen(command, env=CLIENT_ENVIRONMENT) as rclone:

        def sent_bytes():
            return int(re.search(r"wchar: (\d+)", Path(f"/proc/{rclone.pid}/io").read_text())[1])

        try:
            eventually(lambda: requests_in_flight(server) >= 64 and sent_bytes() > 8 * MIB)
            assert_a_bystander_is_served(server)
            assert requests_in_flight(server) > 32
        finally:
            rclone.kill()


@pytest.mark.full
def test_a_crowd_larger_than_the_budget_passes_through_a_gateway_at_4_plus_2_with_encryption(tmp_path):
    with (
        started(GATEWAY, BINARY, "256MiB", tmp_path) as server,
        contextlib.closing(Crowd(server, uploads=64, downloads=64, size=5 * MIB)) as crowd,
    ):
        crowd.store_downloads()
        for step in range(1, 11):
            advance(crowd, crowd.size * step // 10)
            assert_a_bystander_is_served_beside(crowd)
        crowd.verify_uploads()
        assert not crowd.failures()
        outcome = Outcome()
        check_memory(server, outcome)
        check_stored_form(crowd, outcome)
        assert (outcome.failures, outcome.figures["budget"]) == ([], 256)
