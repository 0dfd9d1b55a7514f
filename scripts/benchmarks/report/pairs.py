"""Compares two binaries by the ratios of measurements that ran next to each other."""

import json
import math
import statistics
from pathlib import Path
from typing import NamedTuple

from benchmarks.common import counts, rounds
from benchmarks.common.rounds import COUNTS, Cell, Record, request_name

from .markdown import FAILED, UNKNOWN, number, table
from .results import CPU, RATE, median, round_counts, select

# Names within the directory of results.
DESCRIPTION, RECORDS = "comparison.json", "comparison.jsonl"
SIDES = ["before", "after"]
MIN_PAIRS = 3
# Student's t for a two-sided 95% interval, by degrees of freedom. Between entries, the larger value applies.
STUDENT_T = {2: 4.303, 3: 3.182, 4: 2.776, 5: 2.571, 6: 2.447, 7: 2.365, 9: 2.262, 14: 2.145, 29: 2.045}


class Ratio(NamedTuple):
    """The geometric mean of paired ratios, and the factor by which its 95% confidence interval extends each way."""

    mean: float
    margin: float | None

    def __str__(self) -> str:
        interval = f" ({self.mean / self.margin:.2f} to {self.mean * self.margin:.2f})" if self.margin else ""
        return f"{self.mean:.2f}{interval}"

    def verdict(self, higher: str, lower: str) -> str:
        if not self.margin:
            return "too few rounds"
        # As printed, so that a verdict never contradicts its interval.
        low, high = round(self.mean / self.margin, 2), round(self.mean * self.margin, 2)
        return higher if low > 1 else lower if high < 1 else "within noise"


def ratio(before: list[Record], after: list[Record], figure: str) -> Ratio | None:
    earlier = {run["round"]: run[figure] for run in before}
    later = {run["round"]: run[figure] for run in after}
    logs = [math.log(value / earlier[key]) for key, value in later.items() if value and earlier.get(key)]
    if not logs:
        return None
    margin = None
    if len(logs) >= MIN_PAIRS:
        t = min(value for freedom, value in STUDENT_T.items() if freedom < len(logs))
        margin = math.exp(t * statistics.stdev(logs) / math.sqrt(len(logs)))
    return Ratio(math.exp(statistics.mean(logs)), margin)


class Pair(NamedTuple):
    """One measurement of both binaries. The lists are empty if either failed."""

    name: str
    before: list[Record]
    after: list[Record]

    def change(self, figure: str) -> str:
        return " → ".join(number(median(runs, figure)) for runs in (self.before, self.after))


def name_of(run: Record) -> str:
    if run["case"] == COUNTS:
        return request_name(run["workload"], run["size"])
    return Cell(run["workload"], run["size"], run["connections"]).name()


def pairs_in(records: list[Record], *, counted: bool = False) -> list[Pair]:
    """A record's label is its server's name, a space and its side."""
    pairs = []
    for server, case in dict.fromkeys((each["label"].rpartition(" ")[0], each["case"]) for each in records):
        if (case == COUNTS) != counted:
            continue
        sides = [select(records, f"{server} {side}", case) for side in SIDES]
        if not all(sides):
            pairs.append(Pair(f"`{server}`, {case}", [], []))
            continue
        for name in dict.fromkeys(map(name_of, sides[0])):
            pairs.append(
                Pair(f"`{server}`, {name}", *([run for run in runs if name_of(run) == name] for runs in sides))
            )
    return pairs


def timed_row(pair: Pair) -> list[str]:
    if not pair.before:
        return [pair.name, FAILED]
    row = [pair.name, pair.change(RATE)]
    for figure, words in [(RATE, ("faster", "SLOWER")), (CPU, ("MORE CPU", "less CPU"))]:
        found = ratio(pair.before, pair.after, figure)
        row += [str(found), found.verdict(*words)] if found else [UNKNOWN, ""]
    return [*row, pair.change("round_trips") if "round_trips" in pair.before[0] else ""]


def comparison(records: list[Record]) -> str:
    heading = ["Workload", "Requests/s", "Rate", "Verdict", "CPU per request", "Verdict", "Round trips"]
    text = "Medians before → after, and the ratios of after to before with their 95% confidence intervals.\n"
    text += "One verdict in twenty differs from the noise by chance.\n\n"
    text += table(heading, [timed_row(pair) for pair in pairs_in(records)])
    if pairs := pairs_in(records, counted=True):
        rows = [[pair.name, *(map(pair.change, counts.FIGURES) if pair.before else [FAILED])] for pair in pairs]
        text += "\n" + table(["Per request", *counts.FIGURES.values()], rows)
    return text


def noise(directory: Path) -> str:
    """Describes a saved comparison of a binary with itself. Raises OSError or ValueError for anything else."""
    about, records = json.loads((directory / DESCRIPTION).read_text()), rounds.read(directory / RECORDS)
    if not about["identical"]:
        raise ValueError("the binaries differ, so their comparison does not show the noise")
    rows, margins = [], []
    for pair in pairs_in(records):
        rate, cpu = (ratio(pair.before, pair.after, figure) for figure in (RATE, CPU))
        rows.append([pair.name, str(rate or FAILED), str(cpu or FAILED)])
        if rate and rate.margin and cpu and cpu.margin:
            margins.append((rate.margin - 1, cpu.margin - 1))
    if not margins:
        raise ValueError(f"no workload has {MIN_PAIRS} successful rounds")
    rate_margin, cpu_margin = map(statistics.median, zip(*margins, strict=True))
    return (
        f"Cairn {about['cairn']} against itself on {about['date']}, in {round_counts(records)} rounds of "
        f"{about['duration']}, on {about['machine']}.\nIn the median row, a change must exceed {rate_margin:.0%} of "
        f"the rate or {cpu_margin:.0%} of the CPU time to stand out from the noise.\n\n"
        + table(["Workload", "Rate", "CPU per request"], rows)
    )
