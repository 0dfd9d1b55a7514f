"""Reads and checks the results that scripts/bench has saved."""

import json
import statistics
from pathlib import Path
from typing import Any, NamedTuple

KIB, MIB = 1 << 10, 1 << 20
# Names within the directory of results.
DESCRIPTION, SHORT, LONG, LARGE, TIMES = "run.json", "short", "sustained", "large", "clients.json"
# Kinds of server of scripts/bench, in the order in which they run. Those that are compared run close together in time.
SERVERS = [
    *["server", "coded6", "minio", "garage", "seaweedfs"],
    *["nodes", "cluster_coded", "floor", "cluster", "minio3", "garage3", "seaweedfs3"],
]
# The servers that also read a working set larger than Cairn's caches, and those that scripts/bench-clients measures.
LARGE_SERVERS = ["uncached", "floor", "cluster", "minio3", "garage3", "seaweedfs3"]
CLIENT_SERVERS = {
    "server": "Cairn, one process",
    "cluster": "Cairn, gateway",
    "minio": "MinIO, one process",
    "seaweedfs3": "SeaweedFS, three nodes",
}
JOBS = {
    "aws up": "`aws s3 cp`, {mib:,} MiB up",
    "aws down": "`aws s3 cp`, {mib:,} MiB down",
    "curl up": "`curl -T`, {mib:,} MiB up",
    "curl down": "`curl`, {mib:,} MiB down",
    "rclone up": "`rclone copy`, {files:,} small files up",
}
# Stands for both a server and its job in the results of scripts/bench-clients.
DD = "dd"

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
LARGE_CASES = [Case("get", MIB), Case("get", 64 * MIB)]


class ClientTimes(NamedTuple):
    mib: int
    files: int
    # By server, round and job.
    seconds: dict[str, list[dict[str, float]]]

    def median(self, server: str, job: str) -> float:
        return statistics.median(run[job] for run in self.seconds[server])


class Results(NamedTuple):
    description: dict[str, str]
    short: dict[tuple[str, Case], list[Run]]
    sustained: list[Run]
    large: dict[tuple[str, Case], list[Run]]
    clients: ClientTimes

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


def read_cases(
    directory: Path, servers: list[str], cases: list[Case], rounds: int
) -> dict[tuple[str, Case], list[Run]]:
    found = {}
    for position, server in enumerate(servers):
        runs = read_runs(directory / f"{position}-{server}.jsonl")
        for case in cases:
            found[server, case] = [run for run in runs if (run["workload"], run["size"]) == case]
            if len(found[server, case]) != rounds:
                raise ValueError(f"{server} lacks a round of {case.name()} in {directory}")
    return found


def read(directory: Path) -> Results:
    """Raises OSError or ValueError unless the results are complete and free of failures."""
    description = json.loads((directory / DESCRIPTION).read_text())
    rounds = int(description["rounds"])
    clients = ClientTimes(**json.loads((directory / TIMES).read_text()))
    for server in [DD, *CLIENT_SERVERS]:
        if len(clients.seconds.get(server, [])) != rounds:
            raise ValueError(f"{server} lacks a round in {TIMES}")
    short = read_cases(directory / SHORT, SERVERS, CASES, rounds)
    large = read_cases(directory / LARGE, LARGE_SERVERS, LARGE_CASES, rounds)
    return Results(description, short, read_runs(directory / LONG / "0-sustained.jsonl"), large, clients)
