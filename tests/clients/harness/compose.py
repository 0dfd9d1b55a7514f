"""Fixtures and clients for the tests that run compose services in `harness.container`."""

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from botocore.client import BaseClient

from conftest import Keys, Service
from harness.container import ADDRESS, Container
from harness.pages import TOP

pytestmark = pytest.mark.needs("curl", "ip", "nsenter", "unshare")
MINIO = yaml.safe_load((TOP / "tests/clients/distribution/minio-compose.yaml").read_text())["services"]["minio"]
ROOT = Keys(MINIO["environment"]["MINIO_ROOT_USER"], MINIO["environment"]["MINIO_ROOT_PASSWORD"])
# The contents of a `.env` file.
VARIABLES = {
    "CAIRN_CLUSTER_SECRET": "the-secret-of-the-cluster-in-these-tests",
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "APP_SECRET_KEY": "the-secret-key-of-app",
}


@pytest.fixture
def container(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Container]:
    monkeypatch.setenv("no_proxy", ADDRESS)
    with contextlib.ExitStack() as stack:
        yield Container(tmp_path, stack)


def client(keys: Keys = ROOT, port: int = 9000) -> BaseClient:
    return Service(f"http://{ADDRESS}:{port}", port, keys, None).client()


def stores_an_object(s3: BaseClient, bucket: str) -> bool:
    body = os.urandom(300_000)
    s3.put_object(Bucket=bucket, Key="key", Body=body)
    return s3.get_object(Bucket=bucket, Key="key")["Body"].read() == body


def services_of(compose: str) -> dict[str, Any]:
    """The services of a compose file, with `VARIABLES` substituted."""
    text = re.sub(r"\$\{(\w+):[?-](.*?)\}", lambda match: VARIABLES.get(match[1], match[2]), compose)
    return yaml.safe_load(text)["services"]
