"""The commands of docs/history.md, pasted into a shell as they are."""

# ruff: noqa: F811

from history import site  # noqa: F401
from pages import DOCS, follow


def test_the_page_works(site, tmp_path):
    variables = {name: value for name, value in site.root.env.items() if name.startswith("AWS_")}
    follow((DOCS / "history.md").read_text(), tmp_path, variables)
