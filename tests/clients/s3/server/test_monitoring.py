"""Alerts and dashboard: promtool checks the rules, and a real Prometheus finds in a real server all that they ask for."""

import ast
import contextlib
import http.server
import json
import os
import re
import shutil
import threading

import pytest
import requests
import yaml

from conftest import Process, free_port
from harness.expect import error
from harness.pages import DOCS, TOP, answers, blocks, program, running, section
from s3.encryption.test_secrets import store
from harness.server_flags import internal_certificate_flags
from harness.tools import eventually, run

ALERTS = TOP / "docker/alerts.yml"
CASES = TOP / "docker/alerts_test.yml"
RULES = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
PANELS = json.loads((TOP / "docker/grafana/cairn.json").read_text())["panels"]


class Refuses(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(400)
        self.end_headers()


@pytest.fixture
def refusing():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Refuses) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@contextlib.contextmanager
def prometheus_of_the_guide(directory, *targets, interval=None):
    """Runs Prometheus with the guide's configuration and these addresses. Yields a function that evaluates a query."""
    [(_, text)] = blocks(section("guide/monitoring.md", "Prometheus"))
    config, address = yaml.safe_load(text), f"127.0.0.1:{free_port()}"
    [job] = config["scrape_configs"]
    [static] = job["static_configs"]
    static["targets"], job["scrape_interval"] = targets, interval or job["scrape_interval"]
    (file := directory / "prometheus.yml").write_text(json.dumps(config))
    shutil.copy(ALERTS, directory)

    def api(path, **parameters):
        return requests.get(f"http://{address}/api/v1/{path}", parameters, timeout=60).json()["data"]

    flags = ["--config.file", file, "--web.listen-address", address, "--storage.tsdb.path", directory / "tsdb"]
    with running(program("prometheus"), *flags):
        eventually(lambda: answers(f"http://{address}/-/ready"))
        assert len(api("rules")["groups"][0]["rules"]) == len(RULES)
        yield lambda query: api("query", query=query)["result"]


def test_promtool_accepts_the_rules():
    assert f"{len(RULES)} rules found" in run(program("promtool"), "check", "config", TOP / "docker/prometheus.yml").stdout


@pytest.mark.full
def test_the_rules_fire_when_they_should():
    run(program("promtool"), "test", "rules", CASES)


def test_each_alert_is_tested_and_explained():
    cases = [case for test in yaml.safe_load(CASES.read_text())["tests"] for case in test["alert_rule_test"]]
    fired = {case["alertname"] for case in cases if case.get("exp_alerts")}
    explained = set(re.findall(r"`(Cairn\w+)`", (DOCS / "guide/monitoring.md").read_text()))
    assert {rule["alert"] for rule in RULES} == fired == explained


def test_each_alert_has_a_test_with_its_real_fault():
    source = ast.parse((TOP / "tests/clients/cluster/test_alerts.py").read_text())
    calls = [node for node in ast.walk(source) if isinstance(node, ast.Call)]
    expected = [alert for call in calls if ast.unparse(call.func) == "monitor.firing" for alert in call.args]
    assert {alert.args[0].value for alert in expected} == {rule["alert"] for rule in RULES}


def test_all_that_alerts_and_dashboard_name_is_exported(store, refusing, tmp_path, monkeypatch):
    # Many metrics begin with their first event: so there are TLS, lines that are lost, an error, and a disk that is drained.
    metrics, ca = f"127.0.0.1:{free_port()}", store.disks[0] / "tls-certificate.pem"
    flags = ["--rpc", f"127.0.0.1:{free_port()}", "--metrics", metrics, "--tls-self-signed", "--audit-webhook", refusing]
    flags += ["--chunk-size", "64KiB", "--gc-grace", "60s", "--metadata-groups", "1"]
    flags += ["--replication-target", f"far={refusing}", "--replication-allow", "far=watched"]
    flags += ["--event-webhook", f"hook={refusing}", *internal_certificate_flags(tmp_path)]
    (tmp_path / "ssd").mkdir()
    flags += ["--metadata-dir", tmp_path / "ssd"]
    store.environment["CAIRN_REPLICATION_KEYS"] = "far=access:secret"
    service = store.run("server", lambda *given: Process(*given, ca=ca), *store.disks, tmp_path / "disk4", *flags)
    for name in ("AWS_CA_BUNDLE", "CAIRN_CA"):
        monkeypatch.setenv(name, str(ca))
    s3 = service.client()
    s3.create_bucket(Bucket="watched")
    rule = {"QueueArn": "arn:cairn:sqs::hook:webhook", "Events": ["s3:ObjectCreated:*"]}
    s3.put_bucket_notification_configuration(Bucket="watched", NotificationConfiguration={"QueueConfigurations": [rule]})
    s3.put_object(Bucket="watched", Key="key", Body=os.urandom(2 << 20))
    with error("NotImplemented", 501):
        s3.put_object(Bucket="watched", Key="archived", StorageClass="DEEP_ARCHIVE")
    store.cairn(service, "disk", "drain", store.cairn(service, "disk", "list")[-1]["id"])

    # Each query, and the labels that its answer must have.
    wanted = {name: set() for rule in RULES for name in re.findall(r"cairn_\w+", rule["expr"])}
    for name, labels in re.findall(r"(cairn_\w+)\{(.*?)\}", CASES.read_text()):
        wanted[name] |= set(re.findall(r"(\w+)=", labels))
    for target in (target for panel in PANELS for target in panel["targets"]):
        wanted[target["expr"]] = set(re.findall(r"\{\{(\w+)\}\}", target["legendFormat"]))

    def is_answered(expression, labels):
        found = query(expression)
        return found and labels <= found[0]["metric"].keys()

    with prometheus_of_the_guide(tmp_path, metrics, interval="2s") as query:
        for expression, labels in wanted.items():
            print("waiting for", expression, labels)
            eventually(lambda: is_answered(expression, labels), 180)
        assert is_answered('up{job="cairn"} == 1', set())
