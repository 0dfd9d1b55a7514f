"""scripts/install-docs-dependencies, with stand-ins for the programs that download."""

import shutil

import pytest

from harness.pages import TOP
from harness.tools import run

VENV = 'mkdir -p "$3/bin"; ln -s "$PATH/pip" "$3/bin/pip"'


def install(directory, ok=True, **programs):
    """The names of what counts as installed afterwards."""
    path = directory / "bin"
    path.mkdir()
    for name in "cat cksum dirname grep ln mkdir rm sed sort".split():
        (path / name).symlink_to(shutil.which(name))
    for name, text in ({"python3": VENV, "pip": "", "sleep": ""} | programs).items():
        (path / name).write_text(f"#!/bin/sh\n{text}\n")
        (path / name).chmod(0o700)
    run(TOP / "scripts/install-docs-dependencies", env={"PATH": str(path), "VENV": f"{directory}/venv"}, ok=ok)
    return {stamp.parent.name for stamp in directory.glob("venv-docs/*/packages")}


def test_a_download_that_breaks_twice_is_repeated(tmp_path):
    assert install(tmp_path, pip='! mkdir "$VENV-1" && ! mkdir "$VENV-2"') == {"python", "mountpoint", "old-boto3"}


@pytest.mark.parametrize("broken", [{"pip": "exit 1"}, {"python3": f"{VENV}; exit 1"}])
def test_a_step_that_always_fails_fails_the_script(tmp_path, broken):
    assert install(tmp_path, ok=False, **broken) == set()


@pytest.mark.parametrize("version, will_do", [("1.8.0_402", False), ("11.0.2", False), ("17.0.15", True), ("21", True)])
def test_spark_needs_java_17(tmp_path, version, will_do):
    java = f"echo 'openjdk version \"{version}\" 2025-04-15' >&2"
    assert ("spark" in install(tmp_path, java=java, mvn='mkdir "${6#*=}"')) == will_do


@pytest.mark.parametrize(
    "version, toolchain, will_do", [("1.19.8", "", False), ("1.24.4", "local", False), ("1.24.4", "auto", True), ("1.100.0", "local", True)]
)
def test_go_must_be_recent_or_fetch_its_compiler(tmp_path, version, toolchain, will_do):
    go = f"case $2 in GOVERSION) echo go{version};; GOTOOLCHAIN) echo {toolchain};; esac"
    assert ("go" in install(tmp_path, go=go)) == will_do
