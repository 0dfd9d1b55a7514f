"""The files of a release, and the workflow that builds them."""

import gzip
import os
import re
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml

from conftest import BINARY
from harness.pages import TOP
from harness.tools import run

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dist")
    environment = {name: value for name, value in os.environ.items() if name not in ("DEBEMAIL", "DEBFULLNAME")}
    run(
        TOP / "scripts/package/make-dist",
        shutil.which(BINARY),
        directory,
        env=environment | {"DPKG_DEB_COMPRESSOR_LEVEL": "0"},
    )
    return directory


@pytest.mark.needs("dpkg-deb", "lintian")
def test_lintian_finds_no_error_or_warning_in_the_package(dist):
    [package] = dist.glob("*.deb")
    run("lintian", "--fail-on", "error,warning", package, timeout=550)


@pytest.mark.needs("dpkg-deb")
def test_the_package_has_man_pages_completions_and_a_changelog(dist, tmp_path):
    [package] = dist.glob("*.deb")
    run("dpkg-deb", "--raw-extract", package, tmp_path / "root")
    root, share = tmp_path / "root", tmp_path / "root/usr/share"

    def text(path):
        return gzip.decompress((share / path).read_bytes()).decode()

    assert "listen" in text("man/man1/cairn-server.1.gz") and "server" in text("man/man1/cairn.1.gz")
    for shell, path in [
        ("bash", "bash-completion/completions/cairn"),
        ("zsh", "zsh/vendor-completions/_cairn"),
        ("fish", "fish/vendor_completions.d/cairn.fish"),
    ]:
        assert (share / path).read_text() == run(BINARY, "completions", shell).stdout
    version, maintainer = (run("dpkg-deb", "-f", package, name).stdout.strip() for name in ("Version", "Maintainer"))
    assert maintainer.startswith("The Cairn project <")
    changelog = text("doc/cairn/changelog.gz")
    assert changelog.startswith(f"cairn ({version}) ") and f" -- {maintainer}  " in changelog
    assert text("doc/cairn/NEWS.gz") == (TOP / "CHANGELOG.md").read_text()
    configuration = sorted(f"/{file.relative_to(root)}" for file in root.glob("etc/cairn/*"))
    assert (root / "DEBIAN/conffiles").read_text().split() == configuration and "/etc/cairn/state.toml" in configuration
    subprocess.run(["md5sum", "--check", "--quiet", "DEBIAN/md5sums"], cwd=root, check=True)


@pytest.mark.needs("dpkg-deb")
def test_the_package_has_the_pages_that_the_binary_cites(dist: Path, tmp_path: Path) -> None:
    run("dpkg-deb", "--extract", *dist.glob("*.deb"), tmp_path)
    pages = set(re.findall(rb"docs/(?:guide|reference)/[a-z0-9-]+\.md", (tmp_path / "usr/bin/cairn").read_bytes()))
    assert pages
    for page in pages:
        assert (tmp_path / "usr/share/doc/cairn" / page.decode()).is_file()


@pytest.mark.needs("dpkg-deb")
def test_every_artifact_has_the_same_notices(dist: Path, tmp_path: Path) -> None:
    run("dpkg-deb", "--extract", *dist.glob("*.deb"), tmp_path)
    notices = (tmp_path / "usr/share/doc/cairn/THIRD-PARTY-NOTICES").read_text()
    assert "The LevelDB Authors" in notices
    assert run("tar", "-xOf", *dist.glob("*.tar.gz"), "--wildcards", "*/THIRD-PARTY-NOTICES").stdout == notices
    with zipfile.ZipFile(*dist.glob("*.whl")) as wheel:
        [name] = [name for name in wheel.namelist() if name.endswith(".dist-info/THIRD-PARTY-NOTICES")]
        assert wheel.read(name).decode() == notices


@pytest.mark.needs("dpkg-deb", "cc")
@pytest.mark.parametrize(("libraries", "packages"), [([], []), (["-l:libstdc++.so.6"], ["libstdc++6"])])
def test_the_package_depends_on_the_libraries_of_its_binary(
    tmp_path: Path, libraries: list[str], packages: list[str]
) -> None:
    source, binary = tmp_path / "wrapper.c", tmp_path / "wrapper"
    source.write_text(f'#include <unistd.h>\nint main(int n, char **argv) {{ return execvp("{BINARY}", argv); }}')
    run("cc", source, "-o", binary, "-static-libgcc", "-Wl,--no-as-needed", *libraries)
    run(TOP / "scripts/make-deb", binary, tmp_path)
    depends = run("dpkg-deb", "--field", *tmp_path.glob("*.deb"), "Depends").stdout.split(",")
    assert [entry.split()[0] for entry in depends] == ["adduser", "ca-certificates", "libc6", *packages]


def test_the_archive_has_the_binary_where_the_workflow_expects_it(dist):
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=dist, check=True)
    [archive] = dist.glob("cairn-*.tar.gz")
    with tarfile.open(archive) as opened:
        names = {name.partition("/")[2] for name in opened.getnames()}
    assert {"cairn", "LICENSE", "THIRD-PARTY-NOTICES", "cairn.service", "cairn.toml", "state.toml"} <= names


def test_the_wheel_is_among_the_files_that_the_workflow_attaches(dist):
    [wheel] = dist.glob("cairn*.whl")
    assert wheel.name in (dist / "SHA256SUMS").read_text()


def test_the_workflows_use_actions_that_run_on_node_24() -> None:
    # The first major version whose action.yml has `using: node24`.
    minimum = {
        "actions/checkout": 5,
        "actions/download-artifact": 7,
        "actions/setup-go": 6,
        "actions/upload-artifact": 6,
        "mamba-org/setup-micromamba": 3,
    }
    for workflow in (TOP / ".github/workflows").glob("*.yml"):
        for job in yaml.safe_load(workflow.read_text())["jobs"].values():
            for action, major in (step["uses"].split("@v") for step in job["steps"] if "uses" in step):
                assert int(major) >= minimum[action], f"{workflow.name}: {action}"


@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_workflows():
    workflows = sorted((TOP / ".github/workflows").glob("*.yml"))
    assert workflows
    run("actionlint", *workflows)
