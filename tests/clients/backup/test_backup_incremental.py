"""Backups share the metadata that did not change, also in a repository that an earlier release created."""

import json
import os
import tarfile

import pytest

from conftest import BINARY
from harness.backup_site import BUCKET, Site
from harness.data_fixture import Store
from harness.fixture_checks import FIXTURES, check
from harness.tools import run


def test_an_unchanged_backup_of_small_objects_adds_under_two_percent(tmp_path, request):
    site = Site(tmp_path)
    request.addfinalizer(site.store.processes[0].kill)
    site.put(*(f"key-{number:03}" for number in range(100)), size=16_000)

    def size_after_backup():
        site.run("backup", site.dest)
        return sum(path.stat().st_size for path in site.files())

    first = size_after_backup()
    assert size_after_backup() < 1.02 * first
    site.s3.delete_object(Bucket=BUCKET, Key="key-000")
    assert size_after_backup() < 1.6 * first

    site.run("backup", "prune", site.dest, "--keep-last", 1)
    lost = site.files("blocks")[0]
    lost.unlink()
    assert f"{lost.name} is missing" in site.run("backup", "verify", site.dest).stderr


@pytest.mark.full
def test_the_repository_of_level_4_takes_new_backups_and_restores_old_and_new(tmp_path, tmp_path_factory, request):
    with tarfile.open(FIXTURES / "level-4.tar.gz") as tar:
        tar.extractall(tmp_path)
    repository, ids = tmp_path / "backup", json.loads((tmp_path / "ids.json").read_text())
    store = Store(tmp_path, 4)
    request.addfinalizer(store.process.kill)
    store.cairn("backup", repository)
    assert not (repository / "blocks").exists()
    store.cairn("upgrade", "finish")
    store.cairn("backup", repository)
    assert (repository / "blocks").exists()

    names = sorted(path.name for path in (repository / "backups").iterdir())
    assert len(names) == 3
    for newest in reversed(names):
        restored = Store(tmp_path_factory.mktemp("restored"), 4, restored_from=repository)
        try:
            check(restored, ids, 4)
        finally:
            restored.process.kill()
        run(BINARY, "backup", "prune", repository, "--backup", newest, env=os.environ | store.environment)
