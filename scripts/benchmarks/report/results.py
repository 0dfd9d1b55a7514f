"""Describes a run, and reads its saved results."""

import datetime
import json
import os
import re
import statistics
import subprocess
from pathlib import Path
from typing import NamedTuple

from benchmarks.common import rounds
from benchmarks.common.launcher import MIB
from benchmarks.common.rounds import Cell, Record

from . import plan

# Names within the directory of results. Every other part has the file PART.jsonl.
DESCRIPTION, TIMES = "run.json", "clients.json"
RATE, CPU = "operations_per_second", "cpu_us_per_operation"
JOBS = {
    "aws up": "`aws s3 cp`, {mib:,} MiB up",
    "aws down": "`aws s3 cp`, {mib:,} MiB down",
    "curl up": "`curl -T`, {mib:,} MiB up",
    "signed up": "`curl -T`, {mib:,} MiB up, signed payload",
    "curl down": "`curl`, {mib:,} MiB down",
    "rclone up": "`rclone copy`, {files:,} small files up",
}
# Stands for both a server and its job in the results of scripts/bench-clients.
DD = "dd"


class ClientTimes(NamedTuple):
    mib: int
    files: int
    # By server, round and job. A round that failed has no jobs.
    seconds: dict[str, list[dict[str, float]]]

    def median(self, server: str, job: str) -> float | None:
        runs = self.seconds[server]
        return statistics.median(run[job] for run in runs) if all(runs) else None


class Results(NamedTuple):
    description: dict[str, str]
    records: list[Record]
    clients: ClientTimes

    def runs(self, server: str, cell: Cell) -> list[Record]:
        return select(self.records, server, cell.name())

    def rate(self, server: str, cell: Cell) -> float | None:
        return median(self.runs(server, cell), "mib_per_second" if cell.size >= MIB else RATE)

    def failures(self) -> list[str]:
        clients = [f"{server}: a client failed" for server, runs in self.clients.seconds.items() if not all(runs)]
        return rounds.failures(self.records) + clients


def unit(cell: Cell) -> str:
    return "MiB/s" if cell.size >= MIB else "requests/s"


def select(records: list[Record], label: str, case: str) -> list[Record]:
    """Returns a case's runs, with the server's figures at the top level. Returns none if any round failed."""
    runs = [run | run.get("server", {}) for run in records if (run["label"], run["case"]) == (label, case)]
    return [] if any("failure" in run for run in runs) else runs


def median(runs: list[Record], figure: str) -> float | None:
    values = [run[figure] for run in runs]
    return statistics.median(values) if values and None not in values else None


def round_counts(records: list[Record]) -> str:
    """Returns "5", or "4 or 5" if some servers ran out of time."""
    last = {run["label"]: run["round"] + 1 for run in records}
    return " or ".join(map(str, sorted(set(last.values()))))


def describe(cairn: str, duration: str) -> dict[str, str]:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "date": datetime.date.today().isoformat(),
        "cairn": subprocess.check_output([cairn, "version"], text=True).split()[1],
        "machine": f"{os.cpu_count()} cores ({model[1] if model else os.uname().machine})",
        "duration": duration,
    }


def read(directory: Path) -> Results:
    """Raises OSError or ValueError unless every cell has a result or a failure in each round of its part."""
    description = json.loads((directory / DESCRIPTION).read_text())
    records = rounds.read(directory / "sustained.jsonl")
    for name, part in plan.parts(int(description["working_set_mib"])).items():
        saved = rounds.read(directory / f"{name}.jsonl")
        expected = {0, *(run["round"] for run in saved)}
        turns = [(case, label) for stage in part.stages for case, labels in stage for label in labels]
        for case, label in ((case.name(), label) for case, label in turns if isinstance(case, Cell)):
            if {run["round"] for run in saved if (run["case"], run["label"]) == (case, label)} != expected:
                raise ValueError(f"{label} lacks a round of {case}; measure it again with --only {name}")
        records += saved
    return Results(description, records, ClientTimes(**json.loads((directory / TIMES).read_text())))
