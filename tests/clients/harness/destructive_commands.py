"""Fixtures and helpers for the tests of commands that delete, and of the undo that they print."""

import json
import shlex
import subprocess

import pytest
from botocore.client import BaseClient

from conftest import Cluster, Keys, Service
from harness.history import Bucket, Cairn


@pytest.fixture
def service(cluster: Cluster, user: Keys) -> Service:
    return Service(cluster.server.url, cluster.server.port, user, cluster)


@pytest.fixture
def cairn(service: Service, tmp_path_factory: pytest.TempPathFactory) -> Cairn:
    cairn, home = Cairn(service.url, service.keys), str(tmp_path_factory.mktemp("home"))
    cairn.env |= {"XDG_STATE_HOME": home, "XDG_CONFIG_HOME": home}
    return cairn


@pytest.fixture
def b(s3: BaseClient) -> Bucket:
    return Bucket.create(s3)


def fill(bucket: Bucket, *keys: str) -> Bucket:
    return bucket.fill({key: key.encode() for key in keys})


def deny(bucket: Bucket, action: str | list[str], path: str = "") -> None:
    statement = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}{path}"}
    bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps({"Statement": [statement]}))


def printed_undo(done: subprocess.CompletedProcess[str]) -> list[str]:
    lines = [line for line in done.stderr.splitlines() if line.startswith("To ")]
    assert len(lines) == 1, f"no undo is printed: {done.stderr}"
    return shlex.split(lines[0].split(": cairn ")[1])
