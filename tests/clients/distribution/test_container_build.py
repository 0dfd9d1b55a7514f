"""Builds docker/Dockerfile with buildah, on small base images whose compilers and package manager are stand-ins."""

import os
import pathlib
import re
import shutil

import pytest

from harness.pages import TOP
from harness.tools import run

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("buildah"),
    pytest.mark.skipif(os.geteuid() != 0, reason="building an image needs root"),
]


def write_script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.fixture(scope="module")
def buildah(tmp_path_factory):
    directory = tmp_path_factory.mktemp("buildah")
    storage = ["--root", directory / "root", "--runroot", directory / "run", "--storage-driver", "vfs"]

    def buildah(*arguments, **options):
        return run("buildah", *storage, *arguments, env=os.environ | {"BUILDAH_ISOLATION": "chroot"}, **options)

    base = buildah("from", "scratch").stdout.strip()
    root = pathlib.Path(buildah("mount", base).stdout.strip())
    for program in ["/bin/sh", *map(shutil.which, ["cat", "chmod", "cp", "find", "mkdir", "rm", "truncate"])]:
        for file in [program, *re.findall(r"/\S+", run("ldd", program).stdout)]:
            run("install", "-D", file, f"{root}{file}")
    write_script(root / "usr/bin/apt-get", "")
    write_script(root / "usr/bin/strip", 'cp "$4" "$3"')
    for name in ["debian:bookworm-slim", "rust:1-bookworm"]:
        buildah("commit", base, f"docker.io/library/{name}")
    return buildah


@pytest.fixture(params=["false", "true"], ids=["classic", "buildkit"])
def build(buildah, tmp_path, request):
    """Builds `tmp_path`, and returns a function that runs a shell command in the image."""

    def build(*flags):
        options = ["--pull-never", "--format=docker", f"--skip-unused-stages={request.param}", *flags]
        buildah("build", *options, "--tag=cairn", "--file", TOP / "docker/Dockerfile", tmp_path)
        container = buildah("from", "--pull-never", "cairn").stdout.strip()
        return lambda command, **options: buildah("run", container, "/bin/sh", "-c", command, **options)

    shutil.copy(TOP / ".dockerignore", tmp_path)
    return build


def test_the_default_target_needs_no_prebuilt_binary(build, tmp_path):
    (tmp_path / "LICENSE").write_text("license\n")
    (tmp_path / "Cargo.toml").touch()
    write_script(tmp_path / "src/main.rs", "echo compiled")
    write_script(tmp_path / "scripts/build-rocksdb", "")
    write_script(tmp_path / "scripts/cargo", "mkdir -p target/release; cp src/main.rs target/release/cairn")
    write_script(tmp_path / "scripts/make-notices", 'echo notices >"$1"')
    assert build()("cairn; cat /usr/local/share/doc/cairn/*").stdout == "compiled\nlicense\nnotices\n"


def test_the_prebuilt_target_needs_no_source(build, tmp_path):
    assert "without ./cairn" in build("--target=prebuilt")("cairn", ok=False).stderr
    write_script(tmp_path / "cairn", "echo prebuilt")
    (tmp_path / "THIRD-PARTY-NOTICES").write_text("notices\n")
    assert build("--target=prebuilt")("cairn; cat /usr/local/share/doc/cairn/*").stdout == "prebuilt\nnotices\n"


def test_the_prebuilt_target_refuses_a_quick_build(build, tmp_path):
    write_script(tmp_path / "cairn", "echo This is a quick build")
    with pytest.raises(AssertionError, match=r"\./cairn is a quick build"):
        build("--target=prebuilt")
