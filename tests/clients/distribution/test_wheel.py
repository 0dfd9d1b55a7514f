"""The Python package, and the wheel that contains it and the binary."""

import importlib
import json
import pathlib
import runpy
import shutil
import subprocess
import sys
import tempfile

import boto3
import pytest

from conftest import BINARY
from harness.pages import TOP, blocks, section
from harness.tools import run


@pytest.fixture
def cairn_s3(monkeypatch, tmp_path):
    """The package from the source tree. It must leave no temporary files."""
    monkeypatch.syspath_prepend(TOP / "python")
    monkeypatch.setattr("cairn_s3._server.BINARY", pathlib.Path(shutil.which(BINARY)))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    yield importlib.import_module("cairn_s3")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "flags", [[], pytest.param(["--tls-self-signed", "--region=eu-west-1"], marks=pytest.mark.full)]
)
def test_a_server_ignores_the_callers_settings_and_stops_after_an_exception(cairn_s3, monkeypatch, flags):
    monkeypatch.setenv("CAIRN_CONFIG", "/missing.toml")
    with pytest.raises(InterruptedError), cairn_s3.serve(*flags, buckets=["one", "two"]) as server:
        server.run("mb", "s3://three")
        server.run("fault", "clear")
        buckets = boto3.client("s3", **server.boto3_options).list_buckets()["Buckets"]
        assert [bucket["Name"] for bucket in buckets] == ["one", "three", "two"]
        assert server.secret_key not in repr(server)
        with pytest.raises(cairn_s3.CairnError, match="NoSuchCode"):
            server.run("fault", "add", "--error", "NoSuchCode")
        pid = json.loads(server.log.with_name("ready.json").read_text())["pid"]
        raise InterruptedError
    assert not pathlib.Path(f"/proc/{pid}").exists()


def test_a_failed_start_reports_its_cause(cairn_s3):
    with pytest.raises(cairn_s3.CairnError, match="unexpected argument '--wrong'"), cairn_s3.serve("--wrong"):
        pass
    with pytest.raises(cairn_s3.CairnError, match="not ready within 0 s"), cairn_s3.serve(timeout=0):
        pass
    with pytest.raises(TypeError, match="list of names"), cairn_s3.serve(buckets="photos"):
        pass


def test_the_platform_tag_covers_every_library():
    platform_tag = runpy.run_path(str(TOP / "scripts/package/make-wheel"))["platform_tag"]
    for versions, tag in [
        (["GLIBC_2.9", "GLIBC_2.34"], "manylinux_2_34_x86_64"),
        (["GLIBC_2.34", "GLIBCXX_3.4.30"], "manylinux_2_35_x86_64"),
        (["GLIBC_2.99"], "linux_x86_64"),
        (["GLIBC_PRIVATE"], "linux_x86_64"),
    ]:
        assert platform_tag("".join(f"Name: {version}  Flags: none\n" for version in versions), "x86_64") == tag
    with pytest.raises(SystemExit, match="librocksdb"):
        platform_tag("Shared library: [librocksdb.so.9]", "x86_64")


@pytest.mark.full
def test_the_documented_examples_pass_in_a_new_virtual_environment(tmp_path):
    wheel = run(TOP / "scripts/package/make-wheel", shutil.which(BINARY), tmp_path).stdout.strip()
    programs, temporary = tmp_path / "venv/bin", tmp_path / "tmp"
    temporary.mkdir()
    run(sys.executable, "-m", "venv", "--without-pip", programs.parent)
    pins = [f"boto3=={boto3.__version__}", f"pytest=={pytest.__version__}"]
    run(sys.executable, "-m", "pip", "--python", programs / "python", "install", "--no-compile", wheel, *pins)

    [(_, tests)] = blocks(section("guide/install.md", "Python tests"))
    [(_, script)] = blocks(section("reference/test-server.md", "Python"))
    (tmp_path / "test_upload.py").write_text(tests)
    shutil.copy(TOP / "tests/clients/retries_example.py", tmp_path / "test_retries.py")

    def isolated(*command, **variables):
        """Neither Rust nor another Cairn is on this PATH."""
        variables |= {"PATH": str(programs), "HOME": tmp_path, "TMPDIR": temporary, "AWS_EC2_METADATA_DISABLED": "true"}
        result = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=300)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    assert isolated("cairn", "--version") == run(BINARY, "--version").stdout
    assert "5 passed" in isolated("pytest", "--basetemp=pytest", AWS_PROFILE="missing", AWS_SESSION_TOKEN="stale")
    isolated("python", "-c", script)

    description = isolated(
        "python", "-c", "import importlib.metadata as m; print(m.metadata('cairn-s3')['Description'])"
    )
    [(_, tests), (_, script)] = blocks(description)
    (tmp_path / "test_description.py").write_text(tests)
    assert "1 passed" in isolated("pytest", "--basetemp=pytest", "test_description.py")
    isolated("python", "-c", script)
    assert list(temporary.iterdir()) == []
