"""Reads and checks the results that scripts/bench has saved."""

import json
import statistics
from pathlib import Path
from typing import Any, NamedTuple

KIB, MIB = 1 << 10, 1 << 20
# Names within the directory of results.
DESCRIPTION, SHORT, LONG = "run.json", "short", "sustained"
# Kinds of server of scripts/bench, in the order in which they run. Those that are compared run close together in time.
SERVERS = [
    *["server", "coded6", "minio", "garage", "seaweedfs"],
    *["nodes", "cluster_coded", "hot", "floor", "cluster", "minio3", "garage3", "seaweedfs3"],
]

# One line of `cairn bench --json`, with the figures of its server at the top level.
Run = dict[str, Any]


class Case(NamedTuple):
    workload: str
    size: int

    def name(self) -> str:
        size = f"{self.size // MIB} MiB" if self.size >= MIB else f"{self.size // KIB} KiB"
        return f"{self.workload.upper()} {size}"

    def unit(self) -> str:
        return "MiB/s" if self.size >= MIB else "requests/s"


CASES = [Case(workload, size) for size in (4 * KIB, 64 * KIB, MIB, 64 * MIB) for workload in ("put", "get")]


class Results(NamedTuple):
    description: dict[str, str]
    short: dict[tuple[str, Case], list[Run]]
    sustained: list[Run]

    def median(self, server: str, case: Case, figure: str) -> float:
        return float(statistics.median(run[figure] for run in self.short[server, case]))

    def rates(self, server: str, case: Case) -> list[float]:
        """Returns the rate of each round, in the case's unit."""
        figure = "mib_per_second" if case.size >= MIB else "operations_per_second"
        return [run[figure] for run in self.short[server, case]]

    def rate(self, server: str, case: Case) -> float:
        return statistics.median(self.rates(server, case))


def read_runs(file: Path) -> list[Run]:
    runs = [run | run["server"] for run in map(json.loads, file.read_text().splitlines())]
    if not runs or any(run["errors"] or not run["operations"] for run in runs):
        raise ValueError(f"{file} has failed requests, or none")
    return runs


def read(directory: Path) -> Results:
    """Raises OSError or ValueError unless the results are complete and free of failures."""
    description = json.loads((directory / DESCRIPTION).read_text())
    short = {}
    for position, server in enumerate(SERVERS):
        runs = read_runs(directory / SHORT / f"{position}-{server}.jsonl")
        for case in CASES:
            short[server, case] = [run for run in runs if (run["workload"], run["size"]) == case]
            if len(short[server, case]) != int(description["rounds"]):
                raise ValueError(f"{server} lacks a round of {case.name()}")
    return Results(description, short, read_runs(directory / LONG / "0-sustained.jsonl"))
