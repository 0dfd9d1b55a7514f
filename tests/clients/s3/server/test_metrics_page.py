"""docs/reference/metrics.md is generated from src/startup/metrics.txt, with CAIRN_WRITE_DOCS=1."""

# ruff: noqa: F811

import os
import re

import requests

from conftest import free_port
from harness.pages import DOCS, TOP
from s3.encryption.test_secrets import store  # noqa: F401

CATALOG = (TOP / "src/startup/metrics.txt").read_text()
# The type, name, labels and description.
METRIC = re.compile(r"^(counter|gauge|histogram|summary) (\w+)(?:\{(.*?)\})? (.+)$", re.M)
MARKER = "<!-- Generated"


def test_the_metrics_page_is_current():
    page = DOCS / "reference/metrics.md"
    text = page.read_text().split(MARKER)[0]
    text += f"{MARKER} from src/startup/metrics.txt by test_metrics_page.py, with CAIRN_WRITE_DOCS=1. -->\n"
    for section in CATALOG.split("\n## ")[1:]:
        text += f"\n## {section.splitlines()[0]}\n\n| Metric | Type | Labels | Meaning |\n| --- | --- | --- | --- |\n"
        for kind, name, labels, description in METRIC.findall(section):
            text += f"| `{name}` | {kind} | {labels.replace(',', ', ')} | {description} |\n"
    if os.environ.get("CAIRN_WRITE_DOCS"):
        page.write_text(text)
    assert page.read_text() == text, "run this test with CAIRN_WRITE_DOCS=1"


def test_a_server_exports_the_types_labels_and_descriptions_of_the_catalog(store):
    address = f"127.0.0.1:{free_port()}"
    s3 = store.start("--metrics", address).client()
    s3.create_bucket(Bucket="measured")
    s3.put_object(Bucket="measured", Key="key", Body=os.urandom(1 << 20))
    text = requests.get(f"http://{address}/metrics", timeout=60).text

    types = dict(re.findall(r"^# TYPE (\w+) (\w+)$", text, re.M))
    exported = [metric for metric in METRIC.findall(CATALOG) if metric[1] in types]
    assert set(types.values()) == {"counter", "gauge", "histogram", "summary"}
    assert types == {name: kind for kind, name, _, _ in exported}
    for _, name, labels, _ in exported:
        sample = re.search(rf"^{name}(_count)?\b.*", text, re.M)[0]
        assert set(re.findall(r'(\w+)="', sample)) - {"quantile"} == set(re.findall(r"\w+", labels)), name
    descriptions = dict(re.findall(r"^# HELP (\w+) (.+)$", text, re.M))
    assert descriptions == {name: description for _, name, _, description in exported}
