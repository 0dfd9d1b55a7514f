"""The commands of docs/reference/history.md, pasted into a shell as they are."""

# ruff: noqa: F811

import pytest
from history import site  # noqa: F401
from pages import DOCS, follow


@pytest.mark.full
def test_the_page_works(site, tmp_path):
    variables = {name: value for name, value in site.root.env.items() if name.startswith("AWS_")}
    follow((DOCS / "reference/history.md").read_text(), tmp_path, variables)
