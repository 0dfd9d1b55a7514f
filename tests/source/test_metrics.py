"""src/startup/metrics.txt lists the metrics that the source names."""

import pathlib
import re

TOP = pathlib.Path(__file__).resolve().parents[2]


def test_the_catalog_lists_each_metric_in_the_source_once():
    names = set()
    for path in (path for top in ("src", "gateway", "storage") for path in (TOP / top).rglob("*.rs")):
        # The names in logging.rs are those of crates.
        if path != TOP / "src/logging.rs" and not path.name.endswith("_test.rs"):
            names.update(re.findall(r'"(cairn_\w+)"', path.read_text()))
    listed = re.findall(
        r"^(?:counter|gauge|histogram|summary) (\w+)", (TOP / "src/startup/metrics.txt").read_text(), re.M
    )
    assert sorted(listed) == sorted(names)
