"""Measures servers under a crowd of slow clients, and checks that every client is served within the memory budget."""

import collections
import contextlib
import json
import math
import os
import re
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from benchmarks.common.bystanders import CLIENTS, FILE_BYTES, Sample, bystander, round_trip
from benchmarks.common.launcher import FAILURES, KIB, MIB, BenchError, Launcher
from benchmarks.common.servers import PEERS, Server, Setup, prepared
from benchmarks.common.slow_clients import BUCKET, Crowd, socket_backlogs

from .markdown import FAILED, number, table

GATEWAY = "cluster_coded"
# Titles by kind of server.
SERVERS = {
    "server": "Cairn, 3 copies",
    "coded": "Cairn, 2+2",
    GATEWAY: "Cairn gateway, 4+2, encrypted",
    "minio": "MinIO, 2+2",
}
DEFAULT_BUDGET = "default"
# The shares of a transfer's duration after which all transfers have started, and the common clients start.
RAMP, CLIENTS_START = 0.1, 0.5
# Each transfer must reach this share of its rate in each interval.
INTERVALS, MIN_RATE_SHARE = 5, 0.5
GRACE_SECONDS, MAX_IDLE_SECONDS = 60, 10
# Short chunks, such as the last of an object, are stored as copies.
MIN_CODED_SHARE, EXPLAINED_UPLOADS = 0.75, 10
ROWS = {
    "failed": "Failed transfers",
    "stalled": "Stalled transfers",
    "slowest": "Slowest transfer in any interval, KiB/s",
    **{
        f"{method} {phase} p{percent}": f"Bystander's {method}, p{percent} {phase}, ms"
        for method in ("PUT", "GET")
        for percent in (50, 99)
        for phase in ("when idle", "in the crowd")
    },
    "samples": "Bystander's requests in the crowd",
    "longest": "Bystander's longest request of the run, ms",
    **{client: f"{title}, {FILE_BYTES // MIB} MiB up and down, s" for client, title in CLIENTS.items()},
    "budget": "Memory budget, MiB",
    "peak": "Peak resident size, MiB",
    "node peak": "Peak resident size of a storage node, MiB",
    "coded": "Uploaded bytes stored at 4+2, %",
    "backlog": "Most of one download in socket buffers, KiB",
    "generator": "Load generator, % of a core",
}


class Load(NamedTuple):
    uploads: int = 500
    downloads: int = 500
    kib_per_second: int = 50
    seconds: int = 60
    memory: str = "1GiB"
    servers: tuple[str, ...] = ("server", GATEWAY, "minio")

    def object_bytes(self) -> int:
        return self.kib_per_second * KIB * self.seconds


@dataclass
class Outcome:
    # By the keys of `ROWS`.
    figures: dict[str, float] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)


@contextlib.contextmanager
def started(kind: str, cairn: str, memory: str, parent: Path) -> Iterator[Server]:
    """Starts a server with the crowd's bucket. Each of Cairn's processes has the whole budget."""
    with prepared(Setup.parse(kind, cairn), parent, isolated=False) as server:
        server.metrics = None if kind in PEERS else []
        if memory != DEFAULT_BUDGET:
            server.environment["CAIRN_MEMORY"] = memory
        if kind == GATEWAY:
            server.environment["CAIRN_ENCRYPT"] = "on"
        server.launch_as(kind, cairn).send("PUT", f"/{BUCKET}")
        # The servers without encryption prove that the search works.
        if kind not in PEERS and stores_plaintext(server) == (kind == GATEWAY):
            raise BenchError(f"an upload's plaintext is {'on' if kind == GATEWAY else 'missing from'} the disks")
        yield server


def stores_plaintext(server: Launcher) -> bool:
    marker = os.urandom(32)
    server.send("PUT", f"/{BUCKET}/marker", marker + os.urandom(MIB))
    return any(marker in path.read_bytes() for path in server.files() if "segments" in path.parts)


def check_stored_form(crowd: Crowd, outcome: Outcome) -> None:
    """Checks that all uploads were encrypted, and that a sample of them is stored at 4+2."""
    server, uploads = crowd.server, [each for each in crowd.uploads if not each.failure]
    if not all(b"x-amz-server-side-encryption: AES256" in each.response_head for each in uploads):
        outcome.failures.append("not all uploads were encrypted")
    coded = total = 0
    for upload in uploads[:: len(uploads) // EXPLAINED_UPLOADS or 1]:
        explained = server.until_done(server.program, "explain", f"s3:/{upload.target}", "--json", *server.flags)
        for chunk in json.loads(explained)["chunks"]:
            total += chunk["length"]
            if {piece["form"] for piece in chunk["copies"] if piece["state"] == "whole"} == {"4+2"}:
                coded += chunk["length"]
    if total:
        outcome.figures["coded"] = 100 * coded / total
    if coded < MIN_CODED_SHARE * total:
        outcome.failures.append(f"only {coded / total:.0%} of the uploaded bytes are stored at 4+2")


def check_memory(server: Launcher, outcome: Outcome) -> None:
    server.check_running()
    statuses = [Path(f"/proc/{child.pid}/status").read_text() for child in server.children]
    peaks = [int(status.partition("VmHWM:")[2].split()[0]) * KIB / MIB for status in statuses]
    # The process that serves S3 starts last.
    *nodes, outcome.figures["peak"] = peaks
    if nodes:
        outcome.figures["node peak"] = max(nodes)
    if server.metrics:
        budgets = [float(each) / MIB for each in re.findall(r"\ncairn_memory_budget_bytes (.+)", server.read_metrics())]
        outcome.figures["budget"] = budgets[-1]
        outcome.failures += [
            f"a process peaked at {peak:.0f} MiB, over its budget of {budget:.0f} MiB"
            for peak, budget in zip(peaks, budgets, strict=True)
            if peak > budget
        ]


class Progress:
    """Tracks the lowest rate of each transfer over the intervals between samples."""

    def __init__(self, crowd: Crowd) -> None:
        self.crowd, self.download_backlog = crowd, 0
        self.rates = [math.inf] * len(crowd.transfers)
        self.sampled_at = 0.0
        self.delivered: list[int] = []

    def sample(self, elapsed: float) -> None:
        backlogs = socket_backlogs()
        delivered = [each.delivered(backlogs) for each in self.crowd.transfers]
        for at, before in enumerate(self.delivered):
            self.rates[at] = min(self.rates[at], max(delivered[at] - before, 0) / (elapsed - self.sampled_at))
        self.sampled_at, self.delivered = elapsed, delivered
        self.download_backlog = max([self.download_backlog, *(backlogs[each.address] for each in self.crowd.downloads)])

    def check(self, bytes_per_second: int, outcome: Outcome) -> None:
        # The rate is still infinite if all transfers failed before the end of the first interval.
        rates = [rate if math.isfinite(rate) else 0 for rate in self.rates]
        stalled = sum(rate < MIN_RATE_SHARE * bytes_per_second for rate in rates)
        outcome.figures |= {"stalled": stalled, "slowest": min(rates) / KIB, "backlog": self.download_backlog / KIB}
        if stalled:
            outcome.failures.append(f"{stalled} transfers fell below {MIN_RATE_SHARE:.0%} of their rate")
        if self.download_backlog > self.crowd.size / 2:
            outcome.failures.append("socket buffers held over half of a download; raise --crowd-seconds")


def drive(crowd: Crowd, load: Load, outcome: Outcome) -> list[Sample]:
    """Runs the crowd to its end, and returns the round trips of the common clients."""
    rate, progress, elapsed, cpu = load.kib_per_second * KIB, Progress(crowd), 0.0, time.thread_time()
    checkpoints = [load.seconds * (RAMP + (1 - RAMP) * at / INTERVALS) for at in range(INTERVALS + 1)]
    trips: list[Future[Sample]] = []
    with ThreadPoolExecutor(len(CLIENTS)) as threads, contextlib.closing(crowd):
        for elapsed in crowd.paced(rate, RAMP * load.seconds):
            if checkpoints and elapsed >= checkpoints[0]:
                checkpoints = [each for each in checkpoints if each > elapsed]
                progress.sample(elapsed)
            if not trips and elapsed >= CLIENTS_START * load.seconds:
                trips = [threads.submit(round_trip, crowd.server, client) for client in CLIENTS]
            if elapsed > (1 + RAMP) * load.seconds + GRACE_SECONDS:
                break
    outcome.figures["generator"] = 100 * (time.thread_time() - cpu) / elapsed
    progress.check(rate, outcome)
    return [trip.result() for trip in trips]


def check_bystanders(requests: list[Sample], trips: list[Sample], began: float, seconds: int, outcome: Outcome) -> None:
    """`began` is the start of the crowd, whose first transfer ends `seconds` later."""
    failures = collections.Counter(f"{each.name}: {each.failure}" for each in requests + trips if each.failure)
    outcome.failures += [f"{count} × a bystander's {failure}" for failure, count in failures.items()]
    outcome.failures += [f"{each.name} outlasted the crowd" for each in trips if each.ended > began + seconds]
    outcome.figures |= {each.name: each.ended - each.began for each in trips if not each.failure}
    idle = [each for each in requests if each.ended < began]
    # The common clients take whole cores, so requests that start beside them do not count.
    crowded = [
        each
        for each in requests
        if each.ended > began + RAMP * seconds
        and each.began < began + seconds
        and not any(trip.began <= each.began <= trip.ended for trip in trips)
    ]
    outcome.figures |= {"samples": len(crowded), "longest": 1000 * max(each.ended - each.began for each in requests)}
    for phase, samples in [("when idle", idle), ("in the crowd", crowded)]:
        for method in {each.name for each in samples}:
            times = sorted(1000 * (each.ended - each.began) for each in samples if each.name == method)
            for percent in (50, 99):
                outcome.figures[f"{method} {phase} p{percent}"] = times[math.ceil(len(times) * percent / 100) - 1]


def measure(kind: str, cairn: str, load: Load, parent: Path) -> Outcome:
    print(f"crowd: {kind}", file=sys.stderr)
    outcome = Outcome()
    try:
        with started(kind, cairn, load.memory, parent) as server:
            crowd = Crowd(server, load.uploads, load.downloads, load.object_bytes())
            crowd.store_downloads()
            server.drop_page_cache()
            with bystander(server) as requests:
                time.sleep(min(load.seconds / 4, MAX_IDLE_SECONDS))
                began = time.monotonic()
                trips = drive(crowd, load, outcome)
            check_bystanders(requests, trips, began, load.seconds, outcome)
            crowd.verify_uploads()
            outcome.figures["failed"] = crowd.failures().total()
            outcome.failures += [f"{count} × {failure}" for failure, count in crowd.failures().items()]
            check_memory(server, outcome)
            if kind == GATEWAY:
                check_stored_form(crowd, outcome)
    except FAILURES as error:
        outcome.failures.append(str(error))
    if load.uploads * load.object_bytes() < outcome.figures.get("budget", 0) * MIB:
        print("crowd: all uploads together fit the memory budget, so this run does not test it", file=sys.stderr)
    return outcome


class Report(NamedTuple):
    description: dict[str, str]
    load: Load
    # By kind of server.
    outcomes: dict[str, Outcome]

    def write(self, file: Path) -> None:
        file.write_text(json.dumps(self._asdict() | {"load": self.load._asdict()}, default=vars))

    @classmethod
    def read(cls, file: Path) -> "Report":
        saved = json.loads(file.read_text())
        outcomes = {kind: Outcome(**fields) for kind, fields in saved["outcomes"].items()}
        return cls(saved["description"], Load(**saved["load"]), outcomes)

    def failures(self) -> list[str]:
        return [f"crowd, {kind}: {failure}" for kind, outcome in self.outcomes.items() for failure in outcome.failures]

    def markdown(self) -> str:
        about, load, outcomes = self.description, self.load, self.outcomes.values()
        rows = [["Checks", *(FAILED if each.failures else "passed" for each in outcomes)]]
        for key, title in ROWS.items():
            if any(cells := [cell(each.figures.get(key)) for each in outcomes]):
                rows.append([title, *cells])
        versions = ", ".join(filter(None, [about["cairn"], about["peers"]]))
        return (
            f"{load.uploads:,} uploads and {load.downloads:,} downloads, each at {load.kib_per_second:,} KiB/s for "
            f"{load.seconds} s. The uploads total {load.uploads * load.object_bytes() // MIB:,} MiB.\n"
            f"One run on {about['date']} with Cairn {versions}, on {about['machine']}.\n\n"
        ) + table(["Figure", *(SERVERS[kind] for kind in self.outcomes)], rows)


def cell(value: float | None) -> str:
    return "" if value is None else f"{value:,}" if isinstance(value, int) else number(value)
