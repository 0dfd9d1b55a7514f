"""Imports from MinIO's drives, and damage to them."""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from conftest import BINARY, Service
from harness.minio_contents import ROOT
from harness.pages import TOP
from harness.server_process import Server, servers
from harness.tools import run

ROOT_VARIABLES = {"CAIRN_ROOT_ACCESS_KEY": ROOT.access_key, "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key}


def unpack_fixture(directory: Path, name: str = "minio-drives") -> Any:
    """Creates `drive1` to `drive4` of a 2+2 set, and returns what MinIO served.

    `minio-drives` also has `stale`, an earlier `drive1`.
    """
    run("tar", "-xzf", TOP / f"tests/fixtures/{name}.tar.gz", "--no-same-owner", "-C", directory)
    return json.loads((directory / "contents.json").read_text())


@contextlib.contextmanager
def server_with_minios_root(directory: Path, *volumes: Path) -> Iterator[Server]:
    """A server that is not started yet, on these volumes or else on a disk of its own."""
    with servers(directory, 0 if volumes else 1) as [server]:
        server.arguments += volumes
        server.wrapper = ["env", *(f"{name}={value}" for name, value in ROOT_VARIABLES.items())]
        server.service = Service(server.url, server.ports["listen"], ROOT, None)
        yield server


@contextlib.contextmanager
def empty_target(directory: Path) -> Iterator[Server]:
    with server_with_minios_root(directory) as server:
        server.start()
        server.wait_until_ready()
        yield server


def run_import(
    target: Server, *arguments: Any, ok: bool = True, command: str = "minio", program: Any = BINARY, **variables: str
) -> Any:
    environment = os.environ | ROOT_VARIABLES | variables
    done = run(program, "import", command, *arguments, "--endpoint", target.url, "--json", env=environment, ok=ok)
    assert "-secret" not in done.stdout + done.stderr
    return json.loads(done.stdout or "{}") | {"stderr": done.stderr}


def flip_byte(file: Path, fraction: float) -> None:
    data = bytearray(file.read_bytes())
    data[int(fraction * (len(data) - 1))] ^= 0x10
    file.write_bytes(data)


def flip_a_byte_in_every_object_file(drive: Path) -> None:
    files = sorted([*drive.rglob("part.*"), *drive.rglob("xl.meta")])
    for number, file in enumerate(file for file in files if file.is_file() and file.stat().st_size):
        flip_byte(file, number % 7 / 6)


def swap_files(one: Path, other: Path) -> None:
    content = one.read_bytes()
    assert len(content) == other.stat().st_size and content != other.read_bytes()
    one.write_bytes(other.read_bytes())
    other.write_bytes(content)


def destroy_version(directory: Path, key: str, size: int) -> None:
    """Damages three of the four shards of the version that has this even size, in one block."""
    parts = [file for file in directory.glob(f"drive[1-3]/{key}/*/part.1") if file.stat().st_size == 32 + size // 2]
    assert parts
    for file in parts:
        flip_byte(file, 1)
