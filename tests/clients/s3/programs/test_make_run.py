"""`make run` starts the quick build, which identifies itself and cannot be packaged."""

import os
import pathlib
import shutil
import subprocess

import pytest

from conftest import BINARY
from harness.pages import TOP, running
from harness.tools import eventually, is_quick_build, run

NOTICE = "This is a quick build, for trials and tests. `make install` builds the faster release."


def test_the_banner_and_the_version_mark_a_quick_build_and_no_other(tmp_path):
    binary = shutil.which(BINARY)
    disks = f"DISKS={tmp_path}/disk --listen localhost:0"
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("CAIRN_", "MAKE"))}
    log = tmp_path / "log"
    command = ["make", "-C", TOP, "--assume-old=quick", "run", f"CAIRN_QUICK={binary}", disks]
    with log.open("w") as output, running(*command, env=variables, stdout=output, stderr=subprocess.STDOUT):
        eventually(lambda: "curl.txt" in log.read_text())
    assert (NOTICE in log.read_text()) == is_quick_build(BINARY)
    assert (NOTICE in run(BINARY, "version").stdout) == is_quick_build(BINARY)


@pytest.mark.parametrize("script", ["make-deb", "package/make-dist", "package/make-wheel"])
def test_a_packaging_script_refuses_a_quick_build(script, tmp_path):
    binary = pathlib.Path(shutil.which(BINARY))
    if not is_quick_build(binary):
        binary = tmp_path / "cairn"
        binary.write_text(f"#!/bin/sh\necho '{NOTICE}'\n")
        binary.chmod(0o755)
    refusal = run(TOP / "scripts" / script, binary, tmp_path / "dist", ok=False).stderr
    assert "is a quick build" in refusal and "make build" in refusal
    assert not (tmp_path / "dist").exists()
