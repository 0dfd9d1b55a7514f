"""Runs measurements in alternating rounds, and saves each result or failure as it occurs."""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from . import counts
from .launcher import FAILURES, KIB, MIB, BenchError
from .network import REQUIREMENTS, isolate
from .servers import Server, Setup, prepared

# The case that counts instead of timing. It runs only in the first round.
COUNTS = "counts"
# A line of `cairn bench --json`, counts, or a "failure"; each with its "label", "case" and "round".
Record = dict[str, Any]


def request_name(workload: str, size: int) -> str:
    unit, name = next(each for each in [(MIB, "MiB"), (KIB, "KiB"), (1, "B")] if size % each[0] == 0)
    return f"{workload.upper()} {size // unit} {name}"


class Cell(NamedTuple):
    """A case with exactly one measurement."""

    workload: str
    size: int
    connections: int
    working_set_mib: int = 128

    def name(self) -> str:
        return f"{request_name(self.workload, self.size)} × {self.connections}"

    def __str__(self) -> str:
        """The arguments of `cairn bench`."""
        line = f"{self.workload} --size {self.size}B --connections {self.connections}"
        if self.workload == "get":
            objects = max(self.working_set_mib * MIB // self.size, 1) if self.size >= MIB else 100
            # A full chunk cache admits a range on its fourth read.
            return f"{line} --objects {objects} --warm-up {'3s' if self.size >= MIB else '500ms'}"
        # A warm-up lasts at least one request, which takes seconds for a large upload.
        return line if self.size > MIB else f"{line} --warm-up 500ms"


SMALL, MEDIUM, LARGE = (
    [Cell(workload, size, connections) for workload in ("put", "get")]
    for size, connections in [(4 * KIB, 32), (MIB, 8), (64 * MIB, 4)]
)
DELAYED_PUT = Cell("put", 4 * KIB, 16)
# With a shorter delay or a large object, processing dominates the latency, which then does not reveal round trips.
MIN_DELAY_FOR_ROUND_TRIPS_MS = 30

# A cell, `COUNTS`, or any arguments of `cairn bench`.
Case = Cell | str
# Cases, each with the labels of the servers that take turns on it. The servers of a stage run side by side.
Stage = list[tuple[Case, list[str]]]


def timeout_seconds(case: Case, duration: str) -> float | None:
    """Bounds a cell, so that a server that hangs does not hold up the run."""
    parsed = re.fullmatch(r"(\d+)(ms|s|m)", duration)
    if not isinstance(case, Cell) or not parsed:
        return None
    return int(parsed[1]) * {"ms": 0.001, "s": 1, "m": 60}[parsed[2]] + 60 + case.working_set_mib / 8


def read(file: Path) -> list[Record]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def failures(records: list[Record]) -> list[str]:
    return [
        f"{each['label']}, round {each['round'] + 1}, {each['case']}: {each['failure'].splitlines()[0]}"
        for each in records
        if "failure" in each
    ]


@dataclass
class Runner:
    # The binary that generates the load.
    cairn: str
    setups: dict[str, Setup]
    # The servers' data goes to the same directory.
    file: Path
    duration: str
    fail_fast: bool = False
    # Start the servers once for all rounds.
    together: bool = False
    records: list[Record] = field(default_factory=list)

    def run(self, stages: list[Stage], rounds: int, limit_seconds: float | None = None) -> list[Record]:
        """Adds to the records. Starts no round that would end after the limit, judging by the previous one."""
        if not isolate() and any(setup.needs_network() for setup in self.setups.values()):
            raise BenchError(f"delays and MinIO's nodes need network namespaces, which require {REQUIREMENTS}")
        self.file.parent.mkdir(parents=True, exist_ok=True)
        if not self.records:
            self.file.write_text("")
        labels = dict.fromkeys(label for stage in stages for _, each in stage for label in each)
        begun = time.monotonic()
        with self.started(list(labels) if self.together else []) as kept:
            for number in range(rounds):
                round_begun = time.monotonic()
                for stage in stages[:: -1 if number % 2 else 1]:
                    self.run_stage(stage, number, kept)
                now = time.monotonic()
                if limit_seconds and number + 1 < rounds and now - begun + now - round_begun > limit_seconds:
                    print(
                        f"out of time after {number + 1} of {rounds} rounds; --rounds lifts the limit", file=sys.stderr
                    )
                    break
        return self.records

    @contextlib.contextmanager
    def started(self, labels: list[str]) -> Iterator[dict[str, Future[Server]]]:
        """Starts servers in parallel. The result of one that failed to start raises its error."""
        with contextlib.ExitStack() as stack:
            with ThreadPoolExecutor(max(len(labels), 1)) as threads:

                def start(setup: Setup) -> Server:
                    server = stack.enter_context(prepared(setup, self.file.parent, isolated=isolate()))
                    return server.launch_as(setup.kind, self.cairn)

                servers = {label: threads.submit(start, self.setups[label]) for label in labels}
            yield servers

    def run_stage(self, stage: Stage, number: int, kept: dict[str, Future[Server]]) -> None:
        order = -1 if number % 2 else 1
        turns = [(case, label) for case, labels in stage if case != COUNTS or not number for label in labels[::order]]
        with self.started([] if kept else list(dict.fromkeys(label for _, label in turns))) as servers:
            for case, label in turns:
                print(f"round {number + 1}: {label}: {case}", file=sys.stderr)
                origin = {"label": label, "case": case.name() if isinstance(case, Cell) else case, "round": number}
                try:
                    server = (kept or servers)[label].result()
                    server.check_running()
                    os.sync()
                    for result in counts.count(server) if case == COUNTS else self.load(server, case):
                        server.check_running()
                        delay = self.setups[label].delay_ms
                        if delay >= MIN_DELAY_FOR_ROUND_TRIPS_MS and case != COUNTS and result["size"] < MIB:
                            result["round_trips"] = result["p50_ms"] / delay
                        self.save(origin | result)
                    if len(servers) > 1:
                        counts.settle(server)
                except FAILURES as error:
                    print(f"FAILED: {label}: {case}: {error}", file=sys.stderr)
                    self.save(origin | {"failure": str(error) or repr(error)})
                    if self.fail_fast:
                        raise BenchError(f"requests have failed: {label}: {case}") from error

    def save(self, record: Record) -> None:
        self.records.append(record)
        with self.file.open("a") as out:
            print(json.dumps(record), file=out)

    def load(self, server: Server, case: Case) -> Iterator[Record]:
        pids = ",".join(str(child.pid) for child in server.children)
        command = [self.cairn, "bench", *server.flags, "--json", *str(case).split()]
        command += ["--duration", self.duration, "--pid", pids]
        # Deleting a cell's objects would take time, and leave background work during the next server's turn.
        keeps_objects = isinstance(case, Cell) and (case.size <= MIB or not self.together)
        with tempfile.TemporaryFile("w+") as errors:
            with server.on_host():
                child = subprocess.Popen(command, env=server.environment, stdout=subprocess.PIPE, stderr=errors)
            watchdog = threading.Timer(timeout_seconds(case, self.duration) or threading.TIMEOUT_MAX, child.kill)
            runs = []
            with child:
                try:
                    watchdog.start()
                    for line in child.stdout or []:
                        if keeps_objects:
                            child.kill()
                        server.check_running()
                        sizes = {"disk_mib": server.disk_mib(), "accounted_mib": server.accounted_mib()}
                        runs.append(json.loads(line) | sizes)
                    child.wait()
                finally:
                    watchdog.cancel()
                    child.kill()
            errors.seek(0)
            message = errors.read().strip()
        server.check_running()
        yield from runs
        for run in runs:
            if run["errors"] or not run["operations"]:
                raise BenchError(
                    f"{run['errors']} requests failed, {run['operations']} succeeded: {run['first_error']}"
                )
        if not runs or (child.returncode and not keeps_objects):
            raise BenchError(message or "cairn bench timed out or was killed")
