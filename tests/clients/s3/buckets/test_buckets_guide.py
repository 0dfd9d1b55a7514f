"""The examples of docs/guide/buckets.md."""

import pytest

from harness.history import Site
from harness.pages import DOCS, follow
from s3.buckets.test_events import Hook


@pytest.mark.full
def test_the_guide_sets_up_a_bucket(tmp_path):
    hook = Hook()
    site = Site(tmp_path, CAIRN_EVENT_WEBHOOK=f"thumbnails={hook.url}", CAIRN_WEBSITE_DOMAIN="web.example.org")
    try:
        variables = {name: value for name, value in site.root.env.items() if name.startswith("AWS_")}
        follow((DOCS / "guide/buckets.md").read_text(), tmp_path, variables)
        site.root("cp", tmp_path / "index.html", "s3://photos/new.jpg")
        assert [record["s3"]["object"]["key"] for record in hook.wait_for("photos", 1)] == ["new.jpg"]
    finally:
        site.kill()
        hook.server.shutdown()
