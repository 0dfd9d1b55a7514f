"""Records the metrics of real processes before and during a fault, and replays them to the rules with promtool.

A rule needs minutes or days, so a replay holds one scrape from before the fault for that long, and then one from during
the fault. Only the series of rules about rates grow meanwhile, as fast as they did between two scrapes.
"""

import contextlib
import dataclasses
import json
import math
import re
import time

import requests
import yaml

from harness.pages import TOP, program
from harness.tools import run

ALERTS = TOP / "docker/alerts.yml"
RULES = {rule["alert"]: rule for rule in yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]}
MINUTES = {"m": 1, "h": 60, "d": 24 * 60}
# Longer than the interval of the health report, so that a second scrape shows a new report.
REPORT_SECONDS = 12
TIMEOUT_SECONDS = 120
GROWING = re.compile(r"\w+_(total|bucket|lag_seconds)\{")


def minutes(duration):
    return int(duration[:-1]) * MINUTES[duration[-1]]


class Alert:
    """Expects `count` alerts of this name with these labels, and no others of this name.

    `is_rate` says that the rule needs its series to keep growing. `delay` is how many minutes the fault must last
    before the rule's `for` begins.
    """

    def __init__(self, name, count=1, is_rate=False, delay=0, **labels):
        self.name, self.count, self.is_rate, self.labels = name, count, is_rate, labels
        self.rule = RULES[name]
        self.minutes = minutes(self.rule.get("for", "0m")) + delay + 2


@dataclasses.dataclass
class Scrape:
    time: float
    # By series, with the labels that Prometheus adds.
    values: dict

    def select(self, name, **labels):
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        return {
            series: value
            for series, value in self.values.items()
            if series.startswith(name + "{") and all(label in series for label in wanted)
        }

    def total(self, name, **labels):
        return sum(self.select(name, **labels).values())


def instance(server):
    return f"127.0.0.1:{server.ports['metrics']}"


def scrape(*servers):
    values = {}
    for server in servers:
        target = f'job="cairn",instance="{instance(server)}"'
        try:
            response = requests.get(f"http://{instance(server)}/metrics", timeout=30)
            response.raise_for_status()
        except OSError:
            values[f"up{{{target}}}"] = 0
            continue
        values[f"up{{{target}}}"] = 1
        for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", response.text, re.M):
            series = f"{name}{{{','.join(filter(None, [target, labels]))}}}"
            assert series not in values, "Prometheus rejects a duplicate"
            values[series] = float(value)
    return Scrape(time.time(), values)


def samples(alert, series, phases, origin):
    """One sample a minute. Each phase is a pair of scrapes, and lasts as long as the alert needs."""
    values, grown = [], 0
    for earlier, later in phases:
        value = later.values.get(series)
        if value is None:
            values += ["stale"] * alert.minutes
        elif alert.is_rate and GROWING.match(series):
            per_minute = max(0, value - earlier.values.get(series, 0)) * 60 / (later.time - earlier.time)
            values += [value + grown + per_minute * minute for minute in range(alert.minutes)]
            grown += per_minute * alert.minutes
        else:
            # promtool's clock starts at zero.
            value -= origin if "_timestamp_seconds{" in series else 0
            values += ["NaN" if math.isnan(value) else value] * alert.minutes
    return " ".join(f"{value:.3f}" if isinstance(value, float) else str(value) for value in values)


class Monitor:
    def __init__(self, directory, *servers):
        self.directory, self.servers, self.promtool = directory, list(servers), program("promtool")

    def scrape(self):
        return scrape(*self.servers)

    def wait_for(self, condition):
        """The first scrape that satisfies `condition`."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition(found := self.scrape()):
            assert time.monotonic() < deadline, [server.status().get("problems") for server in self.servers]
            time.sleep(0.5)
        return found

    def wait_until_healthy(self):
        """Until then, an alert may be silent only because its metrics do not exist yet."""

        def is_healthy(found):
            states = list(found.select("cairn_health", state="healthy").values())
            return states == [1] * len(self.servers) and found.total("cairn_tolerance_shortfall") == 0

        return self.wait_for(is_healthy)

    def replay(self, alert, *phases):
        """promtool's complaint, unless the alert is silent in the first phase, and fires at the end of any second."""
        names = set(re.findall(r"\b(?:cairn_\w+|up)\b", alert.rule["expr"]))
        recorded = {series for _, later in phases for series in later.values if series.split("{")[0] in names}
        origin = phases[0][1].time
        inputs = [{"series": series, "values": samples(alert, series, phases, origin)} for series in sorted(recorded)]
        firing = f'alertname="{alert.name}",alertstate="firing"'
        checks = [{"expr": f"count_over_time(ALERTS{{{firing}}}[1w])", "eval_time": f"{alert.minutes - 1}m"}]
        if len(phases) == 2:
            labels = "".join(f',{label}="{value}"' for label, value in alert.labels.items())
            expected = {"eval_time": f"{2 * alert.minutes - 1}m", "exp_samples": [{"value": alert.count}]}
            checks += [{"expr": f"count(ALERTS{{{firing}{each}}})", **expected} for each in {"", labels}]
        rules, test = self.directory / "rules.yml", self.directory / "replay.yml"
        rules.write_text(json.dumps({"groups": [{"name": "cairn", "rules": [alert.rule]}]}))
        case = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
        test.write_text(json.dumps({"rule_files": [str(rules)], "tests": [case]}))
        done = run(self.promtool, "test", "rules", test, ok=None)
        ends = {each["series"]: (each["values"].split()[0], each["values"].split()[-1]) for each in inputs}
        return done.returncode and f"{alert.name}: {done.stdout}{done.stderr}first and last samples: {ends}"

    def observe(self, alerts, traffic, *earlier_phases):
        """Scrapes until all replays pass, and returns that phase. `traffic` runs between two scrapes."""
        deadline, first = time.monotonic() + TIMEOUT_SECONDS, self.scrape()
        while True:
            traffic()
            time.sleep(1)
            phase = (first, self.scrape())
            complaints = filter(None, (self.replay(alert, *earlier_phases, phase) for alert in alerts))
            if not (complaint := next(complaints, None)):
                return phase
            assert time.monotonic() < deadline, complaint

    def assert_silent(self, *alerts):
        self.observe(alerts, lambda: None)

    @contextlib.contextmanager
    def firing(self, *alerts, traffic=lambda: None):
        """Asserts that `alerts` are silent before the block, and fire from the fault that it causes."""
        before = self.observe(alerts, traffic)
        yield
        first, _ = self.observe(alerts, traffic, before)
        # A state that passes by itself must not be held for a rule's whole `for`.
        if lasting := [alert for alert in alerts if "for" in alert.rule]:
            time.sleep(REPORT_SECONDS)
            traffic()
            later = self.scrape()
            for alert in lasting:
                assert not (complaint := self.replay(alert, before, (first, later))), complaint
