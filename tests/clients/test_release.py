"""The files of a release, and the workflow that builds them."""

import gzip
import os
import shutil
import subprocess
import tarfile

import pytest
from conftest import BINARY
from pages import TOP
from tools import run

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dist")
    environment = {name: value for name, value in os.environ.items() if name not in ("DEBEMAIL", "DEBFULLNAME")}
    run(
        TOP / "scripts/make-dist", shutil.which(BINARY), directory, env=environment | {"DPKG_DEB_COMPRESSOR_LEVEL": "0"}
    )
    return directory


@pytest.mark.needs("dpkg-deb", "lintian")
def test_lintian_finds_no_error_in_the_package(dist):
    [package] = dist.glob("*.deb")
    run("lintian", "--fail-on", "error", package, timeout=550)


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


def test_the_archive_has_the_binary_where_the_workflow_expects_it(dist):
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=dist, check=True)
    [archive] = dist.glob("cairn-*.tar.gz")
    with tarfile.open(archive) as opened:
        names = {name.partition("/")[2] for name in opened.getnames()}
    assert {"cairn", "cairn.service", "cairn.toml", "state.toml"} <= names


def test_the_wheel_is_among_the_files_that_the_workflow_attaches(dist):
    [wheel] = dist.glob("cairn*.whl")
    assert wheel.name in (dist / "SHA256SUMS").read_text()


@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_workflows():
    workflows = sorted((TOP / ".github/workflows").glob("*.yml"))
    assert workflows
    run("actionlint", *workflows)
