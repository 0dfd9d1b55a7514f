"""scripts/bench and scripts/bench-report: what they report and when they fail; not how fast anything is."""

# ruff: noqa: F811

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
from benchmarks.common import counts, launcher, rounds
from benchmarks.report import pairs, results

from conftest import BINARY
from harness.bench_results import ABOUT, PAGE, ROOT, finish, record, render, saved, write  # noqa: F401


def read_runs(file):
    return [run | run["server"] for run in rounds.read(file)]


def command(out, *arguments):
    return [ROOT / "scripts/bench", BINARY, *arguments, "--duration", "300ms", "--out", out]


@pytest.mark.full
def test_the_gateways_cpu_time_is_reported_against_the_floor(tmp_path):
    if not (Path(BINARY).parent / "examples/floor").exists():
        pytest.skip("the floor is not built; `make floor` builds it")
    cases = [f"--case={workload} --size 1MiB --objects 2 --connections 2 --warm-up 50ms" for workload in ("put", "get")]
    done = finish(command(tmp_path, "cluster", "floor", "--rounds=1", "--once-per-round", *cases))
    assert done.returncode == 0, done.stderr
    rows = [row.split() for row in done.stdout.partition("as a multiple of the floor's\n")[2].splitlines()]
    assert [(row[0], row[-1]) for row in rows] == [("put", "cluster"), ("get", "cluster")]
    own, floor = (read_runs(tmp_path / name) for name in ("0-cluster.jsonl", "1-floor.jsonl"))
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
    [run] = read_runs(tmp_path / "0-sustained.jsonl")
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


@pytest.mark.full
def test_a_server_that_does_not_start_leaves_the_others_results(tmp_path):
    done = finish(command(tmp_path, "single=/bin/false", "single", "--rounds=1", "--case=put"))
    assert done.returncode == 1 and "0-single, round 1, put: a server has died with status 1" in done.stderr
    assert [run["operations"] > 0 for run in read_runs(tmp_path / "1-single.jsonl")] == [True]


@pytest.mark.full
def test_two_binaries_take_turns_and_a_failed_case_leaves_the_others(tmp_path):
    before = tmp_path / "before"
    before.write_text(f'#!/bin/sh\necho "$1" >>{tmp_path}/starts\nexec {BINARY} "$@"\n')
    before.chmod(0o755)
    flags = ["--case=put --bucket missing", "--case=put", "--rounds=2", "--duration=200ms", "--out", tmp_path]
    done = finish([ROOT / "scripts/bench-compare", before, BINARY, *flags])
    assert done.returncode == 1 and "| `server`, put --bucket missing | failed |" in done.stdout, done.stderr
    assert "| `server`, PUT 4 KiB × 32 |" in done.stdout and "too few rounds" in done.stdout
    sides = [run["label"].split()[1] for run in rounds.read(tmp_path / pairs.RECORDS) if run["case"] == "put"]
    assert sides == ["before", "after", "after", "before"]
    assert (tmp_path / "starts").read_text().split() == ["server", "server"]


@pytest.mark.full
def test_delays_and_counts_agree_with_what_three_copies_must_cost(tmp_path):
    flags = ["--rounds=1", "--together", "--counts", "--case=put --connections 1"]
    done = finish(command(tmp_path, "uncached@30ms", *flags))
    if "need network namespaces" in done.stderr or not os.access("/dev/net/tun", os.W_OK):
        pytest.skip("needs network namespaces and TUN devices")
    assert done.returncode == 0, done.stderr
    _, _, put, get, timed = rounds.read(tmp_path / "runs.jsonl")
    # To the leader, and from there to a follower.
    assert timed["round_trips"] >= 2
    # The client's copy counts too.
    assert put["sent_kib"] == pytest.approx(4 * 8192, rel=0.2)
    assert get["sent_kib"] == pytest.approx(2 * 8192, rel=0.3)


def test_counts_match_a_known_program_or_are_unknown(tmp_path, monkeypatch):
    (tmp_path / "syncs.py").write_text(
        "import os\nopen('start').read()\nfile = os.open('data', os.O_CREAT | os.O_WRONLY)\n"
        "for sync in [os.fsync, os.fdatasync] * 3: sync(file)\nopen('end', 'w').close()\nopen('start').read()"
    )
    for name in ("start", "end"):
        os.mkfifo(tmp_path / name)
    probe = ["perf", "stat", "-e", ",".join(counts.events_for(tmp_path).values()), "true"]
    can_count = shutil.which("perf") and finish(probe).returncode == 0
    program = launcher.Launcher(sys.executable, tmp_path)
    try:
        program.start("syncs.py")
        with counts.counting(program, requests=2) as measured:
            (tmp_path / "start").write_text("")
            (tmp_path / "end").read_text()
        assert measured["fsyncs"] == (3 if can_count else None)
        monkeypatch.setenv("PATH", str(tmp_path))
        with counts.counting(program, requests=1) as measured:
            pass
        assert [measured[name] for name in ("fsyncs", "device_reads", "sent_kib")] == [None] * 3
    finally:
        program.stop()


def paired(ratios):
    """The machine's speed doubles in every round."""
    return [
        record(f"server {side}", rounds.SMALL[0], number, 100 * 2**number * factor)
        for number, ratio in enumerate(ratios)
        for side, factor in [("before", 1), ("after", ratio)]
    ]


@pytest.mark.parametrize(
    ("ratios", "expected"),
    [
        # The logarithms' standard deviation is ln 1.1, so the margin is 1.1 ** (4.303 / sqrt 3) = 1.267.
        ([1 / 1.1, 1, 1.1], "| 1.00 (0.79 to 1.27) | within noise |"),
        ([2 / 1.1, 2, 2.2], "| 2.00 (1.58 to 2.53) | faster |"),
        ([0.9] * 5, "| 0.90 (0.90 to 0.90) | SLOWER |"),
        ([2, 2], "| 2.00 | too few rounds |"),
    ],
)
def test_a_verdict_rests_on_pairs_and_ignores_drift(ratios, expected):
    assert expected in pairs.comparison(paired(ratios))


def bar_widths(saved):
    bars = ElementTree.parse(saved / "docs/pictures/performance.svg").findall("{*}rect")[1:]
    return [int(bar.get("width")) for bar in bars]


def test_the_report_replaces_all_figures_and_shows_lost_rows(saved):
    assert render(saved).returncode == 0
    page = (saved / PAGE).read_text()
    assert page.count("Measured on") == 1 and "medians of 3 rounds" in page
    for row in [
        "| GET 64 MiB × 4, MiB/s | 200 (3.0) | 100 (1.0) | 100 (1.0) | 2.00 (2.00 to 2.00) |",
        "| PUT 4 KiB × 32, requests/s | 100 (0.5) | 400 (0.5) | **0.25 (0.25 to 0.25)** |",
        "| 30 ms, PUT 4 KiB × 16, requests/s | 100 (0.5) | 100 (0.5) | 1.00 (1.00 to 1.00) | 2.5 | 2.5 |",
        "| PUT 4 KiB: Garage | 3.0 | unknown | 20 | 40 |",
        "| GET 64 MiB × 4, MiB/s | 200 (3.0) | 900 (2.0) | 1.50 |",
        "| `curl -T`, 512 MiB up | 2.0 | 3.0 |",
        "| Uncached GET 64 MiB × 4, MiB/s | 50 (4.0) | 100 (1.0) | 100 (1.0) | **0.50 (0.50 to 0.50)** |",
        "| Cairn, 25 to 30 | 77 | 9.0 | 300 | 70 |",
        "| MinIO, 5 to 10 | 57 | 9.0 | 300 | 70 |",
    ]:
        assert row in page
    assert bar_widths(saved) == [19, 76] * 5 + [76, 76] * 5 + [76, 38, 38] * 4 + [38, 76, 76] + [76, 76] * (3 + 4)


def test_a_failed_cell_is_shown_without_a_figure_or_a_ratio(saved):
    failure = {"label": "minio3_coded", "case": "PUT 4 KiB × 32", "round": 1, "failure": "SlowDown"}
    write(saved / "coded.jsonl", [*rounds.read(saved / "coded.jsonl"), failure])
    done = render(saved)
    assert done.returncode == 1 and "minio3_coded, round 2, PUT 4 KiB × 32: SlowDown" in done.stderr
    assert "| PUT 4 KiB × 32, requests/s | 100 (0.5) | failed |  |" in (saved / PAGE).read_text()
    assert bar_widths(saved)[:4] == [76, 0, 19, 76]


def test_an_interrupted_run_changes_no_document(saved):
    write(saved / "30ms.jsonl", rounds.read(saved / "30ms.jsonl")[:-1])
    done = render(saved)
    assert done.returncode == 1 and "lacks a round" in done.stderr and "--only 30ms" in done.stderr
    assert (saved / PAGE).read_text() == (ROOT / PAGE).read_text()
    assert not list((saved / "docs/pictures").iterdir())


@pytest.mark.parametrize("identical", [True, False])
def test_the_noise_comes_only_from_one_binary_against_itself(saved, identical):
    write(saved / pairs.RECORDS, paired([1 / 1.1, 1, 1.1]))
    (saved / pairs.DESCRIPTION).write_text(json.dumps(ABOUT | {"identical": identical}))
    assert (render(saved, "--noise", saved).returncode == 0) == identical
    assert ("must exceed 27% of the rate or 0% of the CPU" in (saved / PAGE).read_text()) == identical
