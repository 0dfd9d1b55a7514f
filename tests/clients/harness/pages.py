"""Runs what a page of docs/ shows, with the programs of `scripts/install-docs-dependencies`.

Blocks that are fenced as `sh` or `python` are run in order, from one shell. The lines of those fenced as `text` must
be among what is printed, in order. Indented blocks are not run.
"""

import contextlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

import pytest
import requests
from conftest import BINARY

TOP = pathlib.Path(__file__).resolve().parents[3]
DOCS = TOP / "docs"
TOOLS = pathlib.Path(f"{sys.prefix}-docs")
PATH = f"{pathlib.Path(shutil.which(BINARY) or BINARY).absolute().parent}:{TOOLS}/bin:{os.environ['PATH']}"


def program(name, directory="bin"):
    """The path of an installed program. Skips the test where there is none."""
    path = TOOLS / directory / name
    if not path.exists():
        pytest.skip(f"{name} is not installed: see scripts/install-docs-dependencies")
    return path


def blocks(text):
    """The fenced blocks, as (language, text)."""
    return re.findall(r"^```(\w+)\n(.*?)^```$", text, re.M | re.S)


def section(page, heading):
    """The text below a heading of the second level."""
    return (DOCS / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def answers(url):
    try:
        return requests.get(url, timeout=5).ok
    except OSError:
        return False


@contextlib.contextmanager
def running(*command, **options):
    """A process, which is killed at the end with all that it started."""
    child = subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, start_new_session=True, **options)
    try:
        yield child
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()


def follow(text, directory, variables, python=sys.executable, wrapper=(), cleanup=":", varying=None):
    """Does what `text` shows in `directory`, which is also its home, with no other variables than these.

    `varying` is a pattern for the parts of the output that differ from run to run.
    """
    script, shown = [], []
    for language, block in blocks(text):
        if language == "text":
            shown += block.splitlines()
        else:
            script.append({"sh": block, "python": shlex.join([str(python), "-c", block])}[language])
    assert script, "there is nothing to run"
    environment = {
        "PATH": PATH,
        "HOME": str(directory),
        "LANG": "C.UTF-8",
        "AWS_EC2_METADATA_DISABLED": "true",
    } | variables
    shell, options = [*wrapper, "bash", "-euxc"], {"cwd": directory, "env": environment}
    # A file, as a daemon would keep a pipe open.
    with tempfile.TemporaryFile("w+") as out:
        try:
            with running(*shell, "\n".join(script), stdout=out, **options) as child:
                assert child.wait(300) == 0
        finally:
            subprocess.run([*shell, cleanup], capture_output=True, **options)
            out.seek(0)
            print(printed := out.read())
    if varying:
        printed, *shown = (re.sub(varying, "*", part) for part in (printed, *shown))
    lines = (line.strip() for line in printed.splitlines())
    for line in shown:
        assert line in lines, f"the page shows {line!r}, which was not printed"
