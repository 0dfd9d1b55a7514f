"""The guide's pages stay short, and every page that the code or another page names exists."""

import pathlib
import re

TOP = pathlib.Path(__file__).resolve().parents[2]
DOCS = TOP / "docs"
PAGES = [*TOP.glob("*.md"), *DOCS.rglob("*.md")]
MAX_WORDS_PER_GUIDE_PAGE = 2_800


def anchors(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def exists(page, anchor):
    return page.exists() and (not anchor or anchor in anchors(page))


def links():
    for page in PAGES:
        for path, anchor in re.findall(r"\]\(([^):#]*)#?([^):]*)\)", page.read_text()):
            yield page, (page.parent / path).resolve() if path else page, anchor


def test_each_page_of_the_guide_fits_the_word_limit():
    words = {page.name: len(page.read_text().split()) for page in DOCS.glob("guide/*.md")}
    assert words
    assert {name: count for name, count in words.items() if count > MAX_WORDS_PER_GUIDE_PAGE} == {}


def test_the_readme_fits_on_two_screens():
    assert len((TOP / "README.md").read_text().splitlines()) <= 130


def test_every_link_leads_to_its_file_and_heading():
    assert [f"{page}: {target}#{anchor}" for page, target, anchor in set(links()) if not exists(target, anchor)] == []


def test_every_picture_is_used():
    assert set(DOCS.glob("pictures/**/*.*")) - {target for _, target, _ in links()} == set()


def test_messages_and_comments_name_existing_pages():
    directories = [".github", "docker", "gateway", "scripts", "src", "storage"]
    files = [TOP / "Makefile", *(path for name in directories for path in (TOP / name).rglob("*") if path.is_file())]
    mentions = [
        (file, page, anchor)
        for file in files
        if file.suffix != ".pyc"
        for page, anchor in re.findall(r"\b(docs/[\w/-]+\.md)#?([\w-]*)", file.read_text(errors="replace"))
    ]
    assert mentions
    assert [f"{file}: {page}#{anchor}" for file, page, anchor in mentions if not exists(TOP / page, anchor)] == []
