"""Formats results as the Markdown tables of docs/reference/performance.md."""

import statistics
from itertools import accumulate

from .results import CASES, CLIENT_SERVERS, DD, JOBS, LARGE_CASES, MIB, Case, Results

ONE_PROCESS = {"minio": "MinIO", "garage": "Garage", "seaweedfs": "SeaweedFS"}
THREE_NODES = {f"{kind}3": name for kind, name in ONE_PROCESS.items()}
CAIRN_ON_THREE_NODES = {
    "cluster": "Cairn, gateway",
    "cluster_coded": "Gateway, 4+2",
    "nodes": "No gateway",
}
GATEWAYS = {"cluster": "Three copies", "cluster_coded": "4+2"}
FLOOR_UNITS = "CPU seconds per GiB, and in parentheses the multiple of the floor."


def number(value: float) -> str:
    """Formats a number with two significant digits, or as a whole number if it has more."""
    return f"{value:,.0f}" if value >= 9.95 else f"{value:.1f}" if value >= 0.995 else f"{value:.2g}"


def table(heading: list[str], rows: list[list[str]]) -> str:
    alignment = ["---", *["---:"] * (len(heading) - 1)]
    return "".join(f"| {' | '.join(row)} |\n" for row in [heading, alignment, *rows])


def cell(results: Results, server: str, case: Case) -> str:
    """Formats the rate, and the CPU time in seconds per GiB or milliseconds per request."""
    if case.size >= MIB:
        cpu = results.median(server, case, "cpu_seconds_per_gib")
    else:
        cpu = results.median(server, case, "cpu_us_per_operation") / 1000
    return f"{number(results.rate(server, case))} ({number(cpu)})"


def comparison(results: Results, own: dict[str, str], peers: dict[str, str], cases: list[Case] = CASES) -> str:
    """Tabulates the servers. The last column compares the first of `own` with the fastest of `peers`."""
    rows = []
    for case in cases:
        ratio = results.rate(next(iter(own)), case) / max(results.rate(peer, case) for peer in peers)
        cells = [cell(results, server, case) for server in own | peers]
        rows.append([f"{case.name()}, {case.unit()}", *cells, f"**{ratio:.2f}**" if ratio < 1 else f"{ratio:.2f}"])
    return table(["Workload", *own.values(), *peers.values(), "Ratio"], rows)


def floor(results: Results, gateways: dict[str, str], cases: list[Case]) -> str:
    rows = []
    for case in (case for case in cases if case.size >= MIB):
        least = results.median("floor", case, "cpu_seconds_per_gib")
        costs = [results.median(server, case, "cpu_seconds_per_gib") for server in gateways]
        cells = [f"{cost:.2f} ({cost / least:.2f})" for cost in costs]
        rows.append([case.name(), number(results.rate("floor", case)), f"{least:.2f}", *cells])
    return table(["Workload", "Floor, MiB/s", "Floor", *gateways.values()], rows)


def large_working_set(results: Results) -> str:
    large = results._replace(short=results.large)
    own = {"cluster": CAIRN_ON_THREE_NODES["cluster"], "uncached": "No chunk cache"}
    return (
        f"Three nodes, and {int(results.description['working_set_mib']):,} MiB of objects.\n\n"
        f"{comparison(large, own, THREE_NODES, LARGE_CASES)}\n{FLOOR_UNITS}\n\n{floor(large, own, LARGE_CASES)}"
    )


def clients(results: Results) -> str:
    times = results.clients
    rows = [
        [title.format(mib=times.mib, files=times.files), *(number(times.median(kind, job)) for kind in CLIENT_SERVERS)]
        for job, title in JOBS.items()
    ]
    return (
        f"Seconds. Three `dd` commands wrote three copies of the large file in {number(times.median(DD, DD))} s.\n\n"
        + table(["Job", *CLIENT_SERVERS.values()], rows)
    )


def sustained(results: Results) -> str:
    columns = {
        "Requests/s": "operations_per_second",
        "MiB/s": "mib_per_second",
        "p50, ms": "p50_ms",
        "p99, ms": "p99_ms",
        "Memory, MiB": "resident_mib",
        "In caches and pools": "accounted_mib",
        "Disk, MiB": "disk_mib",
    }
    ends = accumulate(run["seconds"] for run in results.sustained)
    rows = [
        [number(end / 60), *(number(run[figure]) for figure in columns.values())]
        for end, run in zip(ends, results.sustained, strict=True)
    ]
    return table(["Minute", *columns], rows)


def spread(results: Results) -> float:
    """Returns the median, over all cells, of the fastest round's rate divided by the slowest's."""
    rates = [results.rates(*key) for key in results.short]
    return statistics.median(max(rounds) / min(rounds) for rounds in rates)


def figures(results: Results) -> str:
    about = results.description
    introduction = (
        f"Measured on {about['date']} with Cairn {about['cairn']}, {about['peers']}, on {about['machine']}.\n"
        f"Figures are medians of {about['rounds']} rounds of {about['duration']}. "
        f"In a typical cell the fastest round was {spread(results):.1f} times the slowest.\n"
    )
    sections = {
        "Three nodes": comparison(results, CAIRN_ON_THREE_NODES, THREE_NODES),
        "One process": comparison(results, {"server": "Cairn", "coded6": "Cairn, 4+2"}, ONE_PROCESS),
        "The gateway against the floor": f"{FLOOR_UNITS}\n\n{floor(results, GATEWAYS, CASES)}",
        "A working set larger than the caches": large_working_set(results),
        "Common clients": clients(results),
        "Sustained load": sustained(results),
    }
    return "\n".join([introduction, *(f"### {title}\n\n{text}" for title, text in sections.items())])
