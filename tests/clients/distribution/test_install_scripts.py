"""The scripts that install dependencies, on systems that are imitated by the programs on the PATH."""

import os
import pty
import re
import shutil
import subprocess

import pytest

from conftest import BINARY
from harness import browser
from harness.pages import TOP
from harness.tools import run

UTILITIES = "awk cat dirname env grep ls mkdir mv readlink realpath rm sed sort true uname"
COMPILERS = {"clang++": "cat >/dev/null", "c++": ""}
# Asks for a password, as most people's does.
SUDO = '[ "$1" != -n ] && [ -t 0 ] && exec "$@"'
APT = """
case "$*" in
    *--simulate*) echo "Inst libdependency (1.0)" ;;
    *download*) : >package.deb ;;
esac"""


@pytest.fixture
def system(tmp_path):
    """Runs a script with these stand-ins. The result's `calls` has their command lines."""
    path, log = tmp_path / "usr/bin", tmp_path / "calls"
    path.mkdir(parents=True)
    log.touch()

    def run_script(script, programs, stdin=subprocess.DEVNULL):
        programs = {"cargo": "", "make": "", "id": "echo 1000", "ldconfig": "", "dpkg-query": ""} | programs
        for name in set(UTILITIES.split()) - set(programs):
            (path / name).symlink_to(shutil.which(name))
        for name, text in programs.items():
            (path / name).write_text(f'#!/bin/sh\necho "{name} $*" >>{log}\n{text}\n')
            (path / name).chmod(0o700)
        environment = {"PATH": str(path), "VENV": f"{tmp_path}/venv"}
        # The scripts also look in sbin, where this machine may have the real programs.
        scripts = shutil.copytree(TOP / "scripts", tmp_path / "scripts")
        (scripts / script).write_text(re.sub(r":(/usr)?/sbin", "", (scripts / script).read_text()))
        result = subprocess.run(
            scripts / script, cwd=path, env=environment, stdin=stdin, capture_output=True, text=True
        )
        result.calls = log.read_text()
        return result

    return run_script


@pytest.mark.parametrize("file", ["lib64/libclang.so.19.1", "lib/libclang.so"], ids=["fedora", "arch"])
def test_libclang_is_found_beside_clang_and_no_other_linker_is_needed(system, tmp_path, file):
    (tmp_path / "usr" / file).parent.mkdir()
    (tmp_path / "usr" / file).touch()
    result = system("install/install-build-dependencies", COMPILERS)
    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.parametrize(("library", "status"), [("libclang-14.so.13", 0), ("libclang-cpp.so.14", 1)])
def test_libclang_is_found_through_the_dynamic_linker(system, library, status):
    assert (
        system("install/install-build-dependencies", COMPILERS | {"ldconfig": f"echo {library}"}).returncode == status
    )


@pytest.mark.parametrize(
    ("manager", "packages"),
    [("apt-get", "clang g++ libclang-dev"), ("dnf", "clang gcc-c++ clang-devel"), ("pacman", "clang gcc")],
)
@pytest.mark.parametrize("on_terminal", [True, False])
def test_sudo_may_ask_for_its_password_only_on_a_terminal(system, manager, packages, on_terminal):
    controller, terminal = pty.openpty()
    with os.fdopen(controller), os.fdopen(terminal):
        stdin = terminal if on_terminal else subprocess.DEVNULL
        result = system("install/install-build-dependencies", {manager: APT, "sudo": SUDO}, stdin)
    command = rf"{manager} .* {re.escape(packages)}$"
    assert f"Missing packages: {packages}\n" in result.stderr
    assert bool(re.search(f"^sudo .*{command}", result.calls, re.M)) == on_terminal
    assert bool(re.search(f"as root: {command}", result.stderr, re.M)) != on_terminal


def test_macos_is_sent_to_the_image_before_anything_is_installed(system):
    result = system("install/install-build-dependencies", {"uname": "echo Darwin"})
    assert result.returncode == 1 and "docker build" in result.stderr
    assert result.calls == "uname -s\n"


def test_servers_are_unpacked_and_what_is_installed_is_listed(system):
    result = system("install/install-test-dependencies", {"id": "echo 0", "apt-get": APT, "dpkg": ""})
    assert result.returncode == 0, result.stderr
    installed, downloaded = (" ".join(re.findall(f"{verb} .*", result.calls)) for verb in ["install -y", "download"])
    assert "s3cmd" in installed and "Installing: libdependency" in result.stderr
    for server in ["nginx", "slapd"]:
        assert server in downloaded and server not in installed


def test_a_stub_for_the_snap_is_not_taken_for_chromium(tmp_path, monkeypatch):
    stub = tmp_path / "chromium-browser"
    stub.write_text("#!/bin/sh\nexit 1\n")
    stub.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(pytest.skip.Exception, match="no working Chromium"):
        browser.full_chromium()


@pytest.mark.needs("cc", "readelf")
def test_the_binary_needs_no_newer_libraries_than_rhel_9_has():
    if not os.path.isabs(run("cc", "-print-file-name=libstdc++.a").stdout):
        pytest.skip("libstdc++.a is not installed")
    elf = run("readelf", "--dynamic", "--version-info", shutil.which(BINARY)).stdout
    assert "libstdc++" not in elf
    assert max(map(int, re.findall(r"Name: GCC_(\d+)", elf))) <= 7
    # Newer headers than Debian 12's redirect common functions to newer symbols.
    if int(os.confstr("CS_GNU_LIBC_VERSION").split(".")[1]) <= 36:
        assert max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)", elf))) <= 34
