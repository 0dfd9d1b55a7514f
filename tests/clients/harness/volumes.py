"""Small tmpfs volumes, and servers that run on them with the default reserve."""

import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient

from conftest import BINARY
from harness.server_process import Server
from harness.tools import run

MIB = 1 << 20


@pytest.fixture
def volume(tmp_path: Path) -> Iterator[Callable[[int], Path]]:
    mounted = []

    def create(size_mib: int) -> Path:
        path = tmp_path / f"volume{len(mounted)}"
        path.mkdir()
        if run("mount", "-t", "tmpfs", "-o", f"size={size_mib}M", "tmpfs", path, ok=None).returncode:
            pytest.skip("a tmpfs cannot be mounted here")
        mounted.append(path)
        return path

    yield create
    for path in mounted:
        run("umount", "--lazy", path)


def launch(server: Server, disk: Path, *flags: str, program: Sequence[str] = (BINARY,)) -> None:
    server.wrapper = ["env", "-u", "CAIRN_RESERVE", "-u", "CAIRN_METADATA_GROUPS"]
    server.arguments += [disk / "data", *flags]
    server.start(program)


def start(server: Server, disk: Path, *flags: str, **options: Any) -> BaseClient:
    """Starts the server on this volume, creates a bucket, and returns a client."""
    launch(server, disk, *flags, **options)
    server.wait_until_ready()
    s3 = server.service.client()
    s3.create_bucket(Bucket="bucket")
    return s3


def leave_free(disk: Path, free_mib: int) -> None:
    """Fills the volume. Below its reserve, the server regains up to a quarter of that from a preallocated log."""
    with (disk / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - free_mib * MIB)
