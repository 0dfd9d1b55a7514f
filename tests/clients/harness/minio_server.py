"""Runs a real MinIO server on loopback."""

import contextlib

from conftest import Service, free_port
from harness.pages import answers, program, running
from harness.tools import eventually


@contextlib.contextmanager
def running_minio(directory, keys, **variables):
    port = free_port()
    variables |= {"MINIO_ROOT_USER": keys.access_key, "MINIO_ROOT_PASSWORD": keys.secret_key, "HOME": str(directory)}
    variables |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with running(program("minio"), "server", directory / "minio", "--address", f"127.0.0.1:{port}", env=variables):
        eventually(lambda: answers(f"http://127.0.0.1:{port}/minio/health/cluster"), 120)
        yield Service(f"http://127.0.0.1:{port}", port, keys, None)
