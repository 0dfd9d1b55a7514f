"""Requests and resource limits for the tests of a server on a constrained or changed host."""

import contextlib
import os
import re
import resource
import time
from collections.abc import Callable, Iterator

import requests
from botocore.client import BaseClient

from harness.server_process import Server

LOG_EVERY_REQUEST = "info,openraft=error,cairn_gateway_server::middleware=debug"


def connect(server: Server) -> BaseClient:
    server.wait_until_ready()
    s3 = server.service.client(read_timeout=20)
    s3.create_bucket(Bucket="photos")
    return s3


def round_trip(s3: BaseClient) -> None:
    content = os.urandom(100_000)
    s3.put_object(Bucket="photos", Key="key", Body=content)
    assert s3.get_object(Bucket="photos", Key="key")["Body"].read() == content


def counter(server: Server, name: str) -> int:
    text = requests.get(f"http://127.0.0.1:{server.ports['metrics']}/metrics", timeout=20).text
    return sum(map(int, re.findall(rf"^{name} (\d+)$", text, re.MULTILINE)))


def repeat_for(seconds: float, action: Callable[[], object]) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        action()


@contextlib.contextmanager
def soft_limit(pid: int, kind: int, value: int) -> Iterator[None]:
    before = resource.prlimit(pid, kind)
    resource.prlimit(pid, kind, (value, before[1]))
    try:
        yield
    finally:
        resource.prlimit(pid, kind, before)
