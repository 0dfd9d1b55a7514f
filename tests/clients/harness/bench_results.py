"""Invented benchmark results, for the tests of scripts/bench-report."""

import json
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest
from benchmarks.common import rounds
from benchmarks.report import plan, results

ROOT = Path(__file__).parents[3]


def finish(arguments: Sequence[str | Path]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(arguments, capture_output=True, text=True, timeout=240, check=False)


def record(label: str, cell: rounds.Cell, number: int, rate: float, cpu: float = 1) -> rounds.Record:
    server = {"cpu_us_per_operation": 500, "cpu_seconds_per_gib": cpu, "resident_mib": 300}
    origin = {"label": label, "case": cell.name(), "round": number, "seconds": 60, "server": server}
    rates = {"operations_per_second": rate, "mib_per_second": rate, "p50_ms": 1, "p99_ms": 9, "round_trips": 2.5}
    return cell._asdict() | origin | rates | {"disk_mib": 70, "accounted_mib": 200}


def write(file: Path, records: list[rounds.Record]) -> None:
    file.write_text("".join(json.dumps(each) + "\n" for each in records))


ABOUT = dict.fromkeys(["date", "cairn", "peers", "machine", "duration"], "x") | {"working_set_mib": "128"}
PAGE = "docs/reference/performance.md"
RATE_AND_CPU = {
    "nodes": (200, 3),
    "uncached": (200, 3),
    "uncached_nodes": (50, 4),
    "minio3_coded": (400, 1),
    "floor": (900, 2),
}


@pytest.fixture
def saved(tmp_path: Path) -> Path:
    """Three rounds in which Cairn leads with three copies, and trails MinIO at 4+2."""
    for directory in ("docs/pictures", "docs/reference"):
        (tmp_path / directory).mkdir(parents=True)
    for name, part in plan.parts(128).items():
        records = []
        for case, label in ((case, label) for stage in part.stages for case, labels in stage for label in labels):
            rate, cpu = RATE_AND_CPU.get(label, (100, 1))
            if case == rounds.COUNTS:
                figures = {"case": case, "fsyncs": 3, "device_reads": None, "sent_kib": 20, "written_kib": 40}
                records.append(record(label, rounds.SMALL[0], 0, 0) | figures)
            else:
                records += [record(label, case, at, rate * factor, cpu) for at, factor in enumerate([3, 1, 0.5])]
        write(tmp_path / f"{name}.jsonl", records)
    windows = [
        record(server, rounds.SMALL[0], 0, 50 + window) | {"case": plan.sustained_case(server)}
        for server, count in plan.SUSTAINED_WINDOWS.items()
        for window in range(count)
    ]
    write(tmp_path / "sustained.jsonl", windows)
    seconds = {
        server: [dict.fromkeys([results.DD, *results.JOBS], median * factor) for factor in (3, 1, 0.5)]
        for median, server in enumerate([results.DD, *plan.ONE_PROCESS], 1)
    }
    (tmp_path / results.TIMES).write_text(json.dumps({"mib": 512, "files": 9, "seconds": seconds}))
    (tmp_path / results.DESCRIPTION).write_text(json.dumps(ABOUT))
    shutil.copy(ROOT / PAGE, tmp_path / PAGE)
    return tmp_path


def render(saved: Path, *flags: str | Path) -> subprocess.CompletedProcess[str]:
    return finish([ROOT / "scripts/bench-report", "--out", saved, "--docs", saved / "docs", *flags])
