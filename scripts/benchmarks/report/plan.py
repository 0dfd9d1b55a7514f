"""Lists the report's servers and cells. Stores are compared only at equal redundancy."""

from typing import NamedTuple

from benchmarks.common.launcher import KIB
from benchmarks.common.rounds import COUNTS, DELAYED_PUT, LARGE, MEDIUM, SMALL, Cell, Stage

CELLS = SMALL + LARGE
# Titles by kind of server. Cairn comes first.
CODED = {"nodes_coded": "Cairn, 4+2", "minio3_coded": "MinIO, 4+2"}
TLS = {"nodes_coded_tls": "Cairn, 4+2", "minio3_coded_tls": "MinIO, 4+2"}
COPIES = {"nodes": "Cairn, 3 copies", "garage3": "Garage", "seaweedfs3": "SeaweedFS"}
GATEWAY = {"cluster_coded": "Cairn gateway, 4+2", "minio3_coded": "MinIO, 4+2"}
# The same kind of server without its chunk cache, which also runs the large GET.
UNCACHED = {kind: f"uncached_{kind}" for kind in ("nodes", "nodes_coded", "nodes_coded_tls")}
UNCACHED["cluster_coded"] = "uncached_coded"
ONE_PROCESS = {"coded": "Cairn, 2+2", "minio": "MinIO, 2+2"}
DELAYED_CELLS = [DELAYED_PUT, DELAYED_PUT._replace(workload="get"), MEDIUM[0]]
# Too large to be stored in the metadata, so it waits for its chunk and then for the commit.
CHUNK_PUT = DELAYED_PUT._replace(size=64 * KIB)
# Cells by round-trip time in milliseconds.
DELAYS = {2: DELAYED_CELLS, 30: [DELAYED_PUT._replace(connections=1), *DELAYED_CELLS, CHUNK_PUT]}
SUSTAINED = {"sustained": "Cairn", "minio3_coded": "MinIO"}
# MinIO's disk use is level after five minutes, so its run is shorter.
SUSTAINED_WINDOWS = {"sustained": 30, "minio3_coded": 10}
WINDOWS_PER_ROW = 5


class Part(NamedTuple):
    stages: list[Stage]
    # Its share of the report's time.
    limit_seconds: int
    # Start the servers once for all rounds.
    together: bool = False


def delayed(delay_ms: int) -> list[str]:
    return [f"{kind}@{delay_ms}ms" for kind in CODED]


def without_cache(servers: dict[str, str]) -> dict[str, str]:
    return {UNCACHED.get(kind, kind): title for kind, title in servers.items()}


def sustained_case(server: str) -> str:
    """Returns one load whose windows follow each other without a pause."""
    return f"churn --size 256KiB --objects 500 --connections {','.join(['8'] * SUSTAINED_WINDOWS[server])}"


def parts(working_set_mib: int) -> dict[str, Part]:
    def turns(cells: list[Cell], *servers: str) -> Stage:
        return [(cell._replace(working_set_mib=working_set_mib), list(servers)) for cell in cells]

    def all_cells(servers: dict[str, str]) -> Stage:
        return turns([*SMALL, put], *servers) + turns([get], *(servers | without_cache(servers)))

    put, get = LARGE
    return {
        "coded": Part([[(COUNTS, list(CODED)), *all_cells(CODED | GATEWAY)]], 520),
        "tls": Part([all_cells(TLS)], 330),
        "copies": Part([[(COUNTS, list(COPIES)), *all_cells(COPIES)]], 590),
        "floor": Part([turns([put], "uncached", "floor") + turns([get], "cluster", "uncached", "floor")], 210),
        "one-process": Part([turns(CELLS, *ONE_PROCESS)], 210),
        **{f"{delay}ms": Part([turns(cells, *delayed(delay))], 250, together=True) for delay, cells in DELAYS.items()},
    }
