"""Nodes with a separate directory for their metadata, and small file systems to put it on."""

import json
import os
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from conftest import BINARY, Keys, Process, Service
from harness.ports import free_port

ROOT = Keys("ROOTROOTROOTROOTROOT", "root-secret-of-the-metadata-tests")
ENVIRONMENT = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
    "CAIRN_RESERVE": "16MiB",
    "CAIRN_METADATA_GROUPS": "1",
}


def cairn(*arguments: object, status: int = 0) -> str:
    command = [BINARY, *map(str, arguments)]
    result = subprocess.run(command, env=os.environ | ENVIRONMENT, input="", capture_output=True, text=True, timeout=90)
    assert result.returncode == status, result.stdout + result.stderr
    return result.stderr if status else result.stdout


class Node:
    def __init__(self, directory: Path, disks: int) -> None:
        self.disks = [directory / f"disk{number}" for number in range(disks)]
        self.ssd, self.log, self.process = directory / "ssd", directory / "server.log", None
        self.ssd.mkdir(parents=True)
        self.port, self.rpc = free_port(), f"127.0.0.1:{free_port()}"
        self.command = ["server", *self.disks, "--listen", f"127.0.0.1:{self.port}", "--rpc", self.rpc]
        self.s3 = Service(f"http://127.0.0.1:{self.port}", self.port, ROOT, None).client()

    def start(self, *flags: str | Path) -> None:
        self.process = Process([*self.command, *flags], ENVIRONMENT, self.port, self.log)

    def wait_for(self, condition: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
        deadline = time.monotonic() + 90
        while not condition(status := json.loads(cairn("status", "--json", "--endpoint", self.process.url))):
            assert time.monotonic() < deadline, json.dumps(status)
            time.sleep(0.2)
        return status

    def fill(self, count: int) -> dict[str, bytes]:
        """Stores `count` objects of one chunk, and as many that fit in the metadata."""
        self.s3.create_bucket(Bucket="bucket")
        objects = {f"{size}-{n}": secrets.token_bytes(size) for n in range(count) for size in (100, 70_000)}
        for key, body in objects.items():
            self.s3.put_object(Bucket="bucket", Key=key, Body=body)
        return objects

    def check(self, objects: dict[str, bytes]) -> None:
        for key, body in objects.items():
            assert self.s3.get_object(Bucket="bucket", Key=key)["Body"].read() == body

    def records(self, objects: dict[str, bytes]) -> dict[Path, int]:
        """Counts the objects' bodies in each segment file. A chunk that is copied again goes to a new segment."""
        segments = {path: path.read_bytes() for disk in self.disks for path in disk.glob("chunks/segments/*")}
        counts = {path: sum(data.count(body[:64]) for body in objects.values()) for path, data in segments.items()}
        return {path: count for path, count in counts.items() if count}


@pytest.fixture
def new_node(tmp_path: Path) -> Iterator[Callable[[int], Node]]:
    nodes = []

    def create(disks: int) -> Node:
        nodes.append(Node(tmp_path / f"node{len(nodes)}", disks))
        return nodes[-1]

    yield create
    for node in nodes:
        if node.process:
            node.process.kill()


@pytest.fixture
def mount(tmp_path: Path) -> Iterator[Callable[[str], Path]]:
    mounted = []

    def create(size: str) -> Path:
        path = tmp_path / f"volume{len(mounted)}"
        path.mkdir()
        if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path], check=False).returncode:
            pytest.skip("a tmpfs cannot be mounted here")
        mounted.append(path)
        return path

    yield create
    for path in mounted:
        subprocess.run(["umount", "--lazy", path], check=True)


def reports(text: str) -> Callable[[dict[str, Any]], bool]:
    return lambda status: text in json.dumps(status["problems"])
