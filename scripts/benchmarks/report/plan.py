"""Lists the report's servers and cells. Stores are compared only at equal redundancy."""

from typing import NamedTuple

from benchmarks.common.launcher import KIB
from benchmarks.common.rounds import COUNTS, DELAYED_PUT, LARGE, MEDIUM, SMALL, Cell, Stage

CELLS = SMALL + LARGE
# Titles by kind of server. Cairn comes first.
CODED = {"uncached_coded": "Cairn, 4+2", "minio3_coded": "MinIO, 4+2"}
COPIES = {"uncached": "Cairn, 3 copies", "garage3": "Garage", "seaweedfs3": "SeaweedFS"}
ONE_PROCESS = {"coded": "Cairn, 2+2", "minio": "MinIO, 2+2"}
DELAYED_CELLS = [DELAYED_PUT, DELAYED_PUT._replace(workload="get"), MEDIUM[0]]
# Too large to be stored in the metadata, so it waits for its chunk and then for the commit.
CHUNK_PUT = DELAYED_PUT._replace(size=64 * KIB)
# Cells by round-trip time in milliseconds.
DELAYS = {2: DELAYED_CELLS, 30: [DELAYED_PUT._replace(connections=1), *DELAYED_CELLS, CHUNK_PUT]}
SUSTAINED = "mixed --size 256KiB --objects 500 --connections 8"
SUSTAINED_WINDOWS = 4


class Part(NamedTuple):
    stages: list[Stage]
    # Its share of the report's time.
    limit_seconds: int
    # Start the servers once for all rounds.
    together: bool = False


def delayed(delay_ms: int) -> list[str]:
    return [f"{kind}@{delay_ms}ms" for kind in CODED]


def parts(working_set_mib: int) -> dict[str, Part]:
    def turns(cells: list[Cell], *servers: str) -> Stage:
        return [(cell._replace(working_set_mib=working_set_mib), list(servers)) for cell in cells]

    put, get = LARGE
    copies = turns(SMALL, *COPIES) + turns([put], "floor", *COPIES) + turns([get], "cluster", "floor", *COPIES)
    return {
        "coded": Part([[(COUNTS, list(CODED)), *turns(CELLS, *CODED)]], 310),
        "copies": Part([[(COUNTS, list(COPIES)), *copies]], 590),
        "one-process": Part([turns(CELLS, *ONE_PROCESS)], 210),
        **{f"{delay}ms": Part([turns(cells, *delayed(delay))], 250, together=True) for delay, cells in DELAYS.items()},
    }
