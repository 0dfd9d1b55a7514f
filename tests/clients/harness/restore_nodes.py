"""A small backup, and helpers to restore its metadata before its chunks."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from conftest import BINARY
from harness.restore_site import KIB, Repository, Site, content
from harness.tools import run

SIZES = {"inline": 100, "deleted": 20 * KIB, "kept": 30 * KIB, "largest": 40 * KIB}


def back_up(directory: Path, sizes: dict[str, int], **variables: str) -> Repository:
    site = Site(directory, **variables).start("--metadata-groups", "2")
    try:
        site.s3.create_bucket(Bucket="bucket")
        for key, size in sizes.items():
            site.s3.put_object(Bucket="bucket", Key=key, Body=content(size, key))
        return site.back_up()
    finally:
        site.kill()
        shutil.rmtree(site.disks[0])


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Repository:
    return back_up(tmp_path_factory.mktemp("small"), SIZES)


def start_without_chunks(site: Site, repository: Repository, *flags: str) -> Site:
    assert "--chunks" in site.offline("restore", *repository.words, *site.disks, "--metadata-only", *flags)
    return site.start()


def status(site: Site) -> dict[str, Any]:
    return json.loads(run(BINARY, "status", "--json", env=site.environment(), ok=None).stdout)


def problems(site: Site) -> set[str]:
    return {problem["kind"] for problem in status(site)["problems"]}


def is_intact(site: Site, key: str, size: int) -> bool:
    return site.s3.get_object(Bucket="bucket", Key=key)["Body"].read() == content(size, key)
