"""Runs a real MinIO server on loopback. CAIRN_TEST_MINIO names a binary to run instead of the newest release."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from conftest import Keys, Service, free_port
from harness.pages import answers, program, running
from harness.tools import eventually

# The releases that scripts/install-docs-dependencies installs, and their directories.
RELEASES = {"newest": "bin", "oldest": "oldest-minio/bin"}


@contextlib.contextmanager
def running_minio(
    directory: Path, keys: Keys, *arguments: Path | str, release: str = "newest", **variables: str
) -> Iterator[Service]:
    """Runs `minio server` with these volumes and flags, or else on one drive in `directory`.

    The service's `cluster` is MinIO's process. MinIO is killed at the end.
    """
    port = free_port()
    variables |= {"MINIO_ROOT_USER": keys.access_key, "MINIO_ROOT_PASSWORD": keys.secret_key, "HOME": str(directory)}
    variables |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    # MINIO_CI_CD allows drives on the root file system.
    variables |= {"MINIO_CI_CD": "1"}
    binary = (release == "newest" and os.environ.get("CAIRN_TEST_MINIO")) or program("minio", RELEASES[release])
    arguments = arguments or (directory / "minio",)
    with running(binary, "server", *arguments, "--address", f"127.0.0.1:{port}", env=variables) as child:
        eventually(lambda: answers(f"http://127.0.0.1:{port}/minio/health/cluster"), 120)
        yield Service(f"http://127.0.0.1:{port}", port, keys, child)
