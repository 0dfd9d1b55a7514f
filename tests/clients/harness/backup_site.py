"""A server to back up, a second one to back up to, and a proxy that intercepts their requests."""

import contextlib
import copy
import http.client
import http.server
import json
import os
import secrets
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from conftest import BINARY
from harness.saved import save
from harness.tools import run
from s3.encryption.test_secrets import Store

BUCKET = "confidential-bucket"


class Site:
    """A server with one bucket, a key file, and a directory for its backups."""

    def __init__(self, directory: Path, disks: int = 1, flags: Sequence[str] = ()) -> None:
        self.flags = flags
        self.store = Store(directory)
        self.store.disks = self.store.disks[:disks]
        self.start()
        self.s3.create_bucket(Bucket=BUCKET)
        self.back_up_to(directory)

    def back_up_to(self, directory: Path) -> None:
        self.directory, self.dest = directory, directory / "backups"
        self.key = save(directory / "key", secrets.token_hex(32) + "\n")

    def start(self) -> None:
        self.service = self.store.start(*self.flags)
        self.s3 = self.service.client()
        self.environment = self.store.environment | {"CAIRN_ENDPOINT": self.service.url}

    def put(self, *keys: str, size: int = 40_000, **more: Any) -> list[bytes]:
        bodies = [os.urandom(size) for _ in keys]
        for key, body in zip(keys, bodies, strict=True):
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body, **more)
        return bodies

    def command(self, *arguments: object) -> list[str]:
        return [BINARY, *map(str, arguments), "--key-file", str(self.key)]

    def run(self, *arguments: object, ok: bool | None = True, **variables: str) -> subprocess.CompletedProcess[str]:
        return run(*self.command(*arguments), env=os.environ | self.environment | variables, ok=ok)

    def json(self, *arguments: object, **options: Any) -> Any:
        return json.loads(self.run(*arguments, "--json", **options).stdout)

    def refusal(self, *arguments: object, **variables: str) -> str:
        return self.run(*arguments, ok=False, **variables).stderr

    def names(self) -> list[str]:
        return [backup["name"] for backup in self.json("backup", "list", self.dest)["backups"]]

    def files(self, below: str = "") -> list[Path]:
        return sorted(path for path in (self.dest / below).rglob("*") if path.is_file())


@pytest.fixture
def site(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Site]:
    site = Site(tmp_path, **getattr(request, "param", {}))
    yield site
    for process in site.store.processes:
        process.kill()


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("shared"))
    yield site
    for process in site.store.processes:
        process.kill()


@pytest.fixture
def shared(shared_server: Site, tmp_path: Path) -> Site:
    """A site with a key and a destination of its own, for tests that do not depend on what the server stores."""
    site = copy.copy(shared_server)
    site.back_up_to(tmp_path)
    return site


@pytest.fixture
def remote(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A second cluster with the bucket `vault`."""
    remote = Site(tmp_path_factory.mktemp("remote"))
    remote.s3.create_bucket(Bucket="vault")
    remote.credentials = {
        "CAIRN_BACKUP_ACCESS_KEY": remote.store.root.access_key,
        "CAIRN_BACKUP_SECRET_KEY": remote.store.root.secret_key,
    }
    yield remote
    for process in remote.store.processes:
        process.kill()


@contextlib.contextmanager
def proxy(site: Site, intercept: Callable[[str, str], int | None]) -> Iterator[str]:
    """Forwards requests to the server. `intercept(method, path)` may block, or return a status to respond with."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, content = intercept(self.command, self.path), b""
            if status is None:
                with contextlib.closing(http.client.HTTPConnection("127.0.0.1", site.service.port)) as upstream:
                    upstream.request(self.command, self.path, body, dict(self.headers))
                    response = upstream.getresponse()
                    status, content = response.status, response.read()
            # The client may have been killed.
            with contextlib.suppress(OSError):
                self.send_response(status)
                self.send_header("Content-Length", str(len(content)))
                self.end_headers()
                self.wfile.write(content)

        do_GET = do_POST = do_PUT = do_DELETE = forward

        def log_message(self, *_: object) -> None:
            pass

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def flip(path: Path, at: int = 100) -> None:
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1]), at)
