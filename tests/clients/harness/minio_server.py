"""Runs a real MinIO server on loopback. CAIRN_TEST_MINIO names the binary of another release."""

import contextlib
import os

from conftest import Service, free_port
from harness.pages import answers, program, running
from harness.tools import eventually


@contextlib.contextmanager
def running_minio(directory, keys, *volumes, **variables):
    """The service's `cluster` is MinIO's process. MinIO is killed at the end."""
    port = free_port()
    variables |= {"MINIO_ROOT_USER": keys.access_key, "MINIO_ROOT_PASSWORD": keys.secret_key, "HOME": str(directory)}
    variables |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    # MINIO_CI_CD allows drives on the root file system.
    variables |= {"MINIO_CI_CD": "1"}
    binary = os.environ.get("CAIRN_TEST_MINIO") or program("minio")
    volumes = volumes or [directory / "minio"]
    with running(binary, "server", *volumes, "--address", f"127.0.0.1:{port}", env=variables) as child:
        eventually(lambda: answers(f"http://127.0.0.1:{port}/minio/health/cluster"), 120)
        yield Service(f"http://127.0.0.1:{port}", port, keys, child)
