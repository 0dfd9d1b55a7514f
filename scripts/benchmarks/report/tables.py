"""Formats results as the Markdown tables of docs/reference/performance.md."""

from itertools import accumulate

from benchmarks.common import counts
from benchmarks.common.launcher import MIB
from benchmarks.common.rounds import COUNTS, LARGE, MIN_DELAY_FOR_ROUND_TRIPS_MS, Cell, Record, request_name

from .markdown import FAILED, number, table
from .plan import (
    CELLS,
    CODED,
    COPIES,
    DELAYS,
    GATEWAY,
    ONE_PROCESS,
    SUSTAINED,
    TLS,
    WINDOWS_PER_ROW,
    delayed,
    sustained_case,
    without_cache,
)
from .results import CPU, DD, JOBS, RATE, Results, median, round_counts, select, unit

CPU_PER_GIB = "cpu_seconds_per_gib"


def outcome(value: float | None) -> str:
    return FAILED if value is None else number(value)


def rate_and_cpu(results: Results, server: str, cell: Cell) -> str:
    """Formats the rate, and the CPU time in seconds per GiB or milliseconds per request."""
    figure, divisor = (CPU_PER_GIB, 1) if cell.size >= MIB else (CPU, 1000)
    cpu = median(results.runs(server, cell), figure)
    return FAILED if cpu is None else f"{number(results.rate(server, cell))} ({number(cpu / divisor)})"


def lead(results: Results, servers: list[str], cell: Cell) -> str:
    """Formats the first server's rate relative to the fastest other's, with its range over the rounds."""
    rates = {server: rate for server in servers if (rate := results.rate(server, cell))}
    if len(rates) < len(servers):
        return ""
    own, best = servers[0], max(servers[1:], key=rates.__getitem__)
    pairs = zip(results.runs(own, cell), results.runs(best, cell), strict=True)
    ratios = [first[RATE] / second[RATE] for first, second in pairs]
    text = f"{rates[own] / rates[best]:.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    return f"**{text}**" if rates[own] < rates[best] else text


def row(results: Results, servers: list[str], cell: Cell, prefix: str = "") -> list[str]:
    rates = [rate_and_cpu(results, server, cell) for server in servers]
    return [f"{prefix}{cell.name()}, {unit(cell)}", *rates, lead(results, servers, cell)]


def comparison(results: Results, servers: dict[str, str]) -> str:
    rows = [row(results, list(servers), cell) for cell in CELLS]
    if without_cache(servers) != servers:
        rows.append(row(results, list(without_cache(servers)), CELLS[-1], "Uncached "))
    return table(["Workload", *servers.values(), "Ratio"], rows)


def delays(results: Results) -> str:
    rows = []
    for delay, cells in DELAYS.items():
        for cell in cells:
            rows.append(row(results, delayed(delay), cell, f"{delay} ms, "))
            if delay >= MIN_DELAY_FOR_ROUND_TRIPS_MS and cell.size < MIB:
                rows[-1] += [outcome(median(results.runs(server, cell), "round_trips")) for server in delayed(delay)]
    return table(["Workload", *CODED.values(), "Ratio", "Cairn's round trips, at most", "MinIO's"], rows)


def per_request(records: list[Record], servers: dict[str, str]) -> str:
    runs = {server: select(records, server, COUNTS) for server in servers}
    rows = [
        [f"{request_name(workload, size)}: {title}", *(number(run[figure]) for figure in counts.FIGURES)]
        for size in counts.REQUESTS
        for workload in ("put", "get")
        for server, title in servers.items()
        for run in runs[server]
        if (run["workload"], run["size"]) == (workload, size)
    ]
    rows += [[title, FAILED] for server, title in servers.items() if not runs[server]]
    return table(["Request", *counts.FIGURES.values()], rows)


def floor(results: Results) -> str:
    put, get = LARGE
    rows = []
    for cell, server, note in [
        (put, "uncached", ""),
        (get, "uncached", ""),
        (get, "cluster", ", from the chunk cache"),
    ]:
        cost, least = (median(results.runs(each, cell), CPU_PER_GIB) for each in (server, "floor"))
        rates = [rate_and_cpu(results, each, cell) for each in (server, "floor")]
        rows.append([f"{cell.name()}{note}, MiB/s", *rates, f"{cost / least:.2f}" if cost and least else ""])
    return table(["Workload", "Cairn gateway, 3 copies", "Floor", "CPU, relative to the floor"], rows)


def clients(results: Results) -> str:
    times = results.clients
    rows = [
        [title.format(mib=times.mib, files=times.files), *(outcome(times.median(kind, job)) for kind in ONE_PROCESS)]
        for job, title in JOBS.items()
    ]
    rows.append(["`dd`, three copies of the large file", *[outcome(times.median(DD, DD))] * len(ONE_PROCESS)])
    return "Seconds, against one process.\n\n" + table(["Job", *ONE_PROCESS.values()], rows)


def sustained(results: Results) -> str:
    columns = {"Requests/s": RATE, "p99, ms": "p99_ms", "Memory, MiB": "resident_mib", "Disk, MiB": "disk_mib"}
    rows = []
    for server, title in SUSTAINED.items():
        runs = select(results.records, server, sustained_case(server))
        minutes = [0, *accumulate(run["seconds"] / 60 for run in runs)]
        for first in range(0, len(runs), WINDOWS_PER_ROW):
            windows = runs[first : first + WINDOWS_PER_ROW]
            period = f"{title}, {minutes[first]:.2g} to {minutes[first + len(windows)]:.2g}"
            rows.append([period, *(number(median(windows, figure)) for figure in columns.values())])
        rows += [] if runs else [[title, FAILED]]
    return table(["Minutes", *columns], rows)


def figures(results: Results) -> str:
    about = results.description
    rounds = round_counts([run for run in results.records if run["label"] not in SUSTAINED])
    introduction = (
        f"Measured on {about['date']} with Cairn {about['cairn']}, {about['peers']}, on {about['machine']}.\n"
        f"Figures are medians of {rounds} rounds of {about['duration']}. "
        f"Large GETs read a working set of {int(about['working_set_mib']):,} MiB.\n"
    )
    sections = {
        "Three nodes, erasure coding": comparison(results, CODED),
        "Three nodes, TLS everywhere": comparison(results, TLS),
        "Three nodes, three copies": comparison(results, COPIES),
        "A separate gateway": comparison(results, GATEWAY),
        "Latency between nodes": delays(results),
        "One process": comparison(results, ONE_PROCESS),
        "Counts per request": per_request(results.records, CODED | COPIES),
        "The gateway against the floor": floor(results),
        "Common clients": clients(results),
        "Sustained load": sustained(results),
    }
    return "\n".join([introduction, *(f"### {title}\n\n{text}" for title, text in sections.items())])
