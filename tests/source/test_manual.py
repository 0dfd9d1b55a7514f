"""The manual stays short, and every page that the code or another page names exists."""

import pathlib
import re

TOP = pathlib.Path(__file__).resolve().parents[2]
DOCS = TOP / "docs"
PAGES = [*TOP.glob("*.md"), *DOCS.rglob("*.md")]
MAX_WORDS = 45_000
# A generated part runs to its closing comment, or else to the end of the page.
GENERATED = re.compile(r"<!-- (Begin figures|[^>]*[Gg]enerated).*?(<!-- End [^>]*-->|\Z)", re.DOTALL)


def anchors(page):
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def exists(page, anchor):
    return page.exists() and (not anchor or anchor in anchors(page))


def links():
    for page in PAGES:
        for path, anchor in re.findall(r"\]\(([^):#]*)#?([^):]*)\)", page.read_text()):
            yield page, (page.parent / path).resolve() if path else page, anchor


def test_the_written_pages_fit_the_word_budget():
    assert sum(len(GENERATED.sub("", page.read_text()).split()) for page in PAGES) <= MAX_WORDS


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
