"""scripts/bench and scripts/bench-report: what they report and when they fail; not how fast anything is."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
from conftest import BINARY

ROOT = Path(__file__).parents[2]
sys.path.append(str(ROOT / "scripts"))
from bench_report import results  # noqa: E402


def command(out, *arguments):
    return [ROOT / "scripts/bench", BINARY, *arguments, "--duration", "300ms", "--out", out]


def finish(arguments):
    return subprocess.run(arguments, capture_output=True, text=True, timeout=240, check=False)


@pytest.mark.full
def test_the_gateways_cpu_time_is_reported_against_the_floor(tmp_path):
    if not (Path(BINARY).parent / "examples/floor").exists():
        pytest.skip("the floor is not built; `make floor` builds it")
    cases = [f"--case={workload} --size 1MiB --objects 2 --connections 2 --warm-up 50ms" for workload in ("put", "get")]
    done = finish(command(tmp_path, "cluster", "floor", "--rounds=1", "--once-per-round", *cases))
    assert done.returncode == 0, done.stderr
    rows = [row.split() for row in done.stdout.partition("as a multiple of the floor's\n")[2].splitlines()]
    assert [(row[0], row[-1]) for row in rows] == [("put", "cluster"), ("get", "cluster")]
    own, floor = (results.read_runs(tmp_path / name) for name in ("0-cluster.jsonl", "1-floor.jsonl"))
    for row, run, least in zip(rows, own, floor, strict=True):
        assert float(row[-2]) == pytest.approx(run["cpu_seconds_per_gib"] / least["cpu_seconds_per_gib"], abs=0.01)


@pytest.mark.parametrize(("flags", "rounds"), [pytest.param([], 2, marks=pytest.mark.full), (["--fail-fast"], 1)])
def test_a_failed_request_fails_the_run(tmp_path, flags, rounds):
    done = finish(command(tmp_path, "server", "--rounds=2", "--case=put --bucket missing", *flags))
    assert done.returncode == 1 and "requests have failed" in done.stderr
    assert sum(line.startswith("round ") for line in done.stderr.splitlines()) == rounds


@pytest.mark.full
def test_every_client_is_timed_and_no_data_is_left(tmp_path):
    sizes = ["--rounds=1", "--mib=9", "--files=5"]
    done = finish([ROOT / "scripts/bench-clients", BINARY, "server", *sizes, "--out", tmp_path])
    assert done.returncode == 0, done.stderr
    times = results.ClientTimes(**json.loads((tmp_path / results.TIMES).read_text()))
    assert done.stdout.splitlines()[-1].split() == [
        *(f"{times.median('server', job):.2f}" for job in results.JOBS),
        "server",
    ]
    assert [path.name for path in tmp_path.iterdir()] == [results.TIMES]


@pytest.mark.full
def test_the_sustained_run_accounts_for_cached_uploads(tmp_path):
    done = finish(command(tmp_path, "sustained", "--rounds=1", "--case=get --size 1MiB --objects 32"))
    assert done.returncode == 0, done.stderr
    [run] = results.read_runs(tmp_path / "0-sustained.jsonl")
    assert 16 < run["accounted_mib"] < run["resident_mib"]


def storage_nodes_of(parent):
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_child = f"\nPPid:\t{parent}\n" in (process / "status").read_text()
            if is_child and b"\0storage\0" in (process / "cmdline").read_bytes():
                yield int(process.name)


@pytest.mark.full
def test_a_dead_node_fails_the_run_although_the_others_keep_serving(tmp_path):
    arguments = command(tmp_path, "cluster", "--rounds=3", "--together", "--case=get --objects 1 --connections 1")
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as bench:
        assert bench.stderr.readline().startswith("round 1")
        nodes = list(storage_nodes_of(bench.pid))
        os.kill(nodes[-1], signal.SIGKILL)
        assert "a server has died with status -9" in bench.stderr.read()
    assert bench.returncode == 1
    assert not any(Path(f"/proc/{pid}").exists() for pid in nodes)


def line(workload, size, rate, cpu):
    server = {"cpu_us_per_operation": 500, "cpu_seconds_per_gib": cpu, "resident_mib": 300}
    rates = {
        "operations_per_second": rate,
        "mib_per_second": rate,
        "p50_ms": 1,
        "p99_ms": 9,
        "disk_mib": 70,
        "accounted_mib": 200,
    }
    return (
        json.dumps(
            {"workload": workload, "size": size, "seconds": 60, "operations": 9, "errors": 0, "server": server} | rates
        )
        + "\n"
    )


@pytest.fixture
def saved(tmp_path):
    """Three rounds in which the gateway's median is 200, and only MinIO on three nodes is faster."""
    for directory in (results.SHORT, results.LONG, results.LARGE, "docs/pictures", "docs/reference"):
        (tmp_path / directory).mkdir(parents=True)
    for position, server in enumerate(results.SERVERS):
        rate, cpu = {"cluster": (200, 3), "minio3": (400, 1), "floor": (900, 2)}.get(server, (100, 1))
        lines = [line(*case, rate * factor, cpu) for factor in (3, 1, 0.5) for case in results.CASES]
        (tmp_path / results.SHORT / f"{position}-{server}.jsonl").write_text("".join(lines))
    (tmp_path / results.LONG / "0-sustained.jsonl").write_text(line("mixed", 1, 50, 1) * 10)
    for position, server in enumerate(results.LARGE_SERVERS):
        rate, cpu = {"cluster": (60, 5), "floor": (800, 4)}.get(server, (80, 1))
        lines = [line(*case, rate, cpu) for case in results.LARGE_CASES] * 3
        (tmp_path / results.LARGE / f"{position}-{server}.jsonl").write_text("".join(lines))
    seconds = {
        server: [dict.fromkeys([results.DD, *results.JOBS], median * factor) for factor in (3, 1, 0.5)]
        for median, server in enumerate([results.DD, *results.CLIENT_SERVERS], 1)
    }
    (tmp_path / results.TIMES).write_text(json.dumps({"mib": 512, "files": 9, "seconds": seconds}))
    about = dict.fromkeys(["date", "cairn", "peers", "machine", "duration"], "x") | {"rounds": "3"}
    about["working_set_mib"] = "4096"
    (tmp_path / results.DESCRIPTION).write_text(json.dumps(about))
    shutil.copy(ROOT / "docs/reference/performance.md", tmp_path / "docs/reference")
    return tmp_path


def render(saved):
    return finish([ROOT / "scripts/bench-report", "--out", saved, "--docs", saved / "docs"])


def test_the_report_replaces_all_figures_and_shows_lost_rows(saved):
    assert render(saved).returncode == 0
    page = (saved / "docs/reference/performance.md").read_text()
    assert page.count("| GET 64 MiB, MiB/s | 200 (3.0) | 100 (1.0) | 100 (1.0) | 400 (1.0) |") == 1
    assert page.count("| **0.50** |") == len(results.CASES) and page.count("| GET 64 MiB, MiB/s |") == 3
    assert "| GET 1 MiB, MiB/s | 60 (5.0) | 80 (1.0) | 80 (1.0) | 80 (1.0) | 80 (1.0) | **0.75** |" in page
    assert "| GET 1 MiB | 800 | 4.00 | 5.00 (1.25) |" in page
    assert "| `curl -T`, 512 MiB up | 2.0 | 3.0 | 4.0 | 5.0 |" in page and "the large file in 1.0 s" in page
    assert "| GET 64 MiB | 900 | 2.00 | 3.00 (1.50) |" in page
    assert "| 10 | 50 | 50 | 1.0 | 9.0 | 300 | 200 | 70 |" in page
    bars = ElementTree.parse(saved / "docs/pictures/performance.svg").findall("{*}rect")[1:]
    assert [int(bar.get("width")) for bar in bars] == [48, 96, 24, 24] * len(results.CASES)


@pytest.mark.parametrize(
    ("spoil", "cause"),
    [
        (lambda text: text.replace('"errors": 0', '"errors": 1', 1), "has failed requests"),
        (lambda text: text.partition("\n")[2], "lacks a round of PUT 4 KiB"),
    ],
)
def test_failed_or_incomplete_results_change_no_document(saved, spoil, cause):
    file = saved / results.SHORT / "0-server.jsonl"
    file.write_text(spoil(file.read_text()))
    done = render(saved)
    assert done.returncode == 1 and cause in done.stderr
    assert (saved / "docs/reference/performance.md").read_text() == (ROOT / "docs/reference/performance.md").read_text()
    assert not list((saved / "docs/pictures").iterdir())
