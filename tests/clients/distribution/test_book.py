"""The book builds, has every page, and its links lead somewhere."""

import html.parser
import os
import urllib.parse

import pytest

from harness.pages import DOCS, PATH, TOP, program
from harness.tools import run


class Page(html.parser.HTMLParser):
    def __init__(self, path):
        super().__init__()
        self.ids, self.links = {""}, set()
        self.feed(path.read_text())

    def handle_starttag(self, tag, attributes):
        self.ids |= {value for name, value in attributes if name == "id"}
        self.links |= {value for name, value in attributes if (tag, name) in (("a", "href"), ("img", "src"))}


def broken_links(book):
    """Links to other hosts are not followed."""
    pages = {path: Page(path) for path in book.rglob("*.html")}
    for path, page in pages.items():
        for link in sorted(page.links):
            url = urllib.parse.urlsplit(urllib.parse.unquote(link))
            target = (path.parent / url.path).resolve() if url.path else path
            if not (url.scheme or (url.fragment in pages[target].ids if target in pages else target.is_file())):
                yield f"{path.relative_to(book)}: {link}"


@pytest.fixture(scope="module")
def book(tmp_path_factory):
    program("mdbook")
    book = tmp_path_factory.mktemp("book")
    assert "WARN" not in run(TOP / "scripts/make-book", book, env=os.environ | {"PATH": PATH}).stderr
    return book


@pytest.mark.full
def test_every_page_is_in_the_summary(book):
    pages = [path.relative_to(TOP) for path in DOCS.rglob("*.md") if path.name != "SUMMARY.md"]
    assert [str(page) for page in pages if not (book / page).with_suffix(".html").exists()] == []


@pytest.mark.full
def test_every_link_leads_to_its_page_and_heading(book):
    assert list(broken_links(book)) == []


def test_broken_links_are_found(tmp_path):
    (tmp_path / "a.html").write_text('<a id="x" href="#x"></a><a href="a.html#y"></a><img src="b.svg">')
    assert list(broken_links(tmp_path)) == ["a.html: a.html#y", "a.html: b.svg"]
