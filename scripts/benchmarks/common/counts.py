"""Counts the fsyncs, device reads and bytes that a request costs. The kernel counts them, alike for every store.

Requests run one at a time, because batching would make the counts depend on the machine's speed.
"""

import contextlib
import http.client
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .launcher import KIB, MIB, BenchError, Launcher
from .signing import sign

# The number of requests, by object size.
REQUESTS = {4 * KIB: 100, 8 * MIB: 8}
FIGURES = {"fsyncs": "Fsyncs", "device_reads": "Device reads", "sent_kib": "KiB sent", "written_kib": "KiB written"}
# By the file system's magic number. Unlike the system calls' tracepoints, these also see writes with O_DSYNC.
FSYNC_EVENTS = {"ef53": "ext4:ext4_sync_file_enter", "58465342": "xfs:xfs_file_fsync"}
# Fires in the submitting thread, once for each request that remains after merging and splitting.
DEVICE_REQUEST = "block:block_getrq"
# perf fails to attach if a thread exits at that moment.
ATTACH_ATTEMPTS = 3
# More than an idle server writes in a quarter of a second.
IDLE_KIB = 64

# None stands for a count that could not be measured.
Counts = dict[str, float | None]


def events_for(directory: Path) -> dict[str, str]:
    """Returns the tracepoint of each figure. Other file systems may have none, or read in threads of their own."""
    magic = subprocess.check_output(["stat", "--file-system", "--format=%t", directory], text=True).strip()
    return {"fsyncs": FSYNC_EVENTS[magic], "device_reads": DEVICE_REQUEST} if magic in FSYNC_EVENTS else {}


@contextlib.contextmanager
def tracepoints(pids: list[int], names: list[str]) -> Iterator[dict[str, int]]:
    """Yields a dictionary that, after the block, has the events that perf was able to count."""
    events: dict[str, int] = {}
    command = ["perf", "stat", "-x,"]
    for name in names:
        command += ["-e", name, *(["--filter", 'rwbs ~ "R*"'] if name == DEVICE_REQUEST else [])]
    # perf counts for as long as this shell runs.
    command += ["-p", ",".join(map(str, pids)), "--", "sh", "-c", "echo counting; cat"]
    pipe, environment = subprocess.PIPE, os.environ | {"LC_ALL": "C"}
    for _ in range(ATTACH_ATTEMPTS if names else 0):
        with subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as perf:
            if perf.stdout and perf.stdout.readline() == "counting\n":
                yield events
                rows = [line.split(",") for line in perf.communicate()[1].splitlines()]
                events.update({row[2]: int(row[0]) for row in rows if len(row) > 2 and row[0].isdigit()})
                return
    yield events


def totals(server: Launcher) -> dict[str, float]:
    found = {"sent_kib": server.network.sent_bytes() / KIB} if server.network else {}
    with contextlib.suppress(FileNotFoundError, PermissionError):
        texts = [Path(f"/proc/{child.pid}/io").read_text() for child in server.children]
        found["written_kib"] = sum(int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in texts) / KIB
    return found


@contextlib.contextmanager
def counting(server: Launcher, requests: int) -> Iterator[Counts]:
    """Yields a dictionary that, after the block, has the counts per request."""
    counts: Counts = dict.fromkeys(FIGURES)
    sources = events_for(server.directory) if shutil.which("perf") else {}
    with tracepoints([child.pid for child in server.children], list(sources.values())) as events:
        before = totals(server)
        yield counts
        counts.update({name: (total - before[name]) / requests for name, total in totals(server).items()})
    counts.update({name: events[source] / requests for name, source in sources.items() if source in events})


def settle(server: Launcher) -> None:
    """Waits until the background writes from earlier requests have subsided, or for five seconds."""
    for _ in range(20):
        before = totals(server).get("written_kib", 0)
        time.sleep(0.25)
        if totals(server).get("written_kib", 0) - before < IDLE_KIB:
            return


def transfer(connection: http.client.HTTPConnection, method: str, path: str, body: bytes) -> None:
    headers = sign(f"{connection.host}:{connection.port}", method, path)
    connection.request(method, path, body if method == "PUT" else None, headers)
    response = connection.getresponse()
    received = response.read()
    if response.status != http.HTTPStatus.OK:
        raise BenchError(f"{method} {path}: {response.status} {received[:500]!r}")
    if method == "GET" and received != body:
        raise BenchError(f"GET {path} returned wrong bytes")


def count(server: Launcher) -> Iterator[dict[str, Any]]:
    """Uploads objects of each size, and reads each once with a cold page cache."""
    server.send("PUT", "/counts")
    for size, requests in REQUESTS.items():
        # The first upload creates files and connections.
        server.send("PUT", f"/counts/{size}", os.urandom(size))
        bodies = {f"/counts/{size}-{number}": os.urandom(size) for number in range(requests)}
        for method in ("PUT", "GET"):
            settle(server)
            if method == "GET":
                server.drop_page_cache()
            with server.connect() as connection, counting(server, requests) as counts:
                for path, body in bodies.items():
                    transfer(connection, method, path, body)
            yield {"workload": method.lower(), "size": size, **counts}
