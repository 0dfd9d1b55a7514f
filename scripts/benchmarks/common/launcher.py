"""Starts, watches and stops the processes of one server, and sends it signed requests."""

import collections
import contextlib
import hashlib
import http.client
import json
import math
import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from .network import ADDRESSES, Network, entered
from .signing import KEY, SECRET, UNSIGNED, sign

KIB, MIB = 1 << 10, 1 << 20
START_SECONDS = 120
# The user's own settings could tune a program, or send its requests to another host.
BARE_ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("CAIRN_", "MINIO_", "AWS_", "RCLONE_")) and not name.lower().endswith("_proxy")
} | {"CAIRN_ROOT_ACCESS_KEY": KEY, "CAIRN_ROOT_SECRET_KEY": SECRET}
ENVIRONMENT = BARE_ENVIRONMENT | {
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_EC2_METADATA_DISABLED": "true",
    "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
    "CAIRN_RESERVE": "1GiB",
    "MINIO_ROOT_USER": KEY,
    "MINIO_ROOT_PASSWORD": SECRET,
    # Lets MinIO have its drives on one disk.
    "MINIO_CI_CD": "1",
    "MINIO_UPDATE": "off",
}
# For aws and rclone.
CLIENT_ENVIRONMENT = ENVIRONMENT | {
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "RCLONE_CONFIG": os.devnull,
    "RCLONE_S3_ACCESS_KEY_ID": KEY,
    "RCLONE_S3_SECRET_ACCESS_KEY": SECRET,
    "RCLONE_S3_PROVIDER": "Other",
}
ASSIGNED_PORTS: set[int] = set()


class BenchError(Exception):
    """A server did not start or has died, or a request failed."""


# The errors that end one measurement, and need not end the run.
FAILURES = (BenchError, OSError, http.client.HTTPException, subprocess.SubprocessError)


def run_script(main: Callable[[], None]) -> None:
    """Runs a script so that signals exit through its cleanup code, and a `BenchError` prints no traceback."""
    for number in [signal.SIGTERM, signal.SIGHUP]:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda received, _: sys.exit(128 + received))
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))


def free_port() -> int:
    """Avoids the ports of earlier calls, which their servers may not have bound yet."""
    for _ in range(100):
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port: int = probe.getsockname()[1]
        if port not in ASSIGNED_PORTS:
            break
    ASSIGNED_PORTS.add(port)
    return port


def address() -> str:
    return f"127.0.0.1:{free_port()}"


class Launcher:
    """The processes of one server, which share a directory and a log. Without a network, they use loopback."""

    def __init__(self, program: str, directory: str | Path, network: Network | None = None) -> None:
        self.program, self.directory, self.network = program, Path(directory), network
        self.children: list[subprocess.Popen[bytes]] = []
        self.environment, self.log = dict(ENVIRONMENT), self.directory / "log"
        self.listen = address()
        self.certificate: Path | None = None
        # Files that the processes create outside the directory.
        self.leftovers: list[Path] = []
        # If this is a list, each process serves metrics, and its address is appended.
        self.metrics: list[str] | None = None

    @property
    def flags(self) -> list[str]:
        """The options that point a `cairn` command at this server."""
        if self.certificate:
            return ["--endpoint", f"https://{self.listen}", "--ca", str(self.certificate)]
        return ["--endpoint", f"http://{self.listen}"]

    def has_separate_hosts(self) -> bool:
        return self.network is not None and len(self.network.hosts) > 1

    def on_host(self, host: int = 0) -> contextlib.AbstractContextManager[None]:
        if not self.network:
            return contextlib.nullcontext()
        return entered(self.network.hosts[host if self.has_separate_hosts() else 0])

    def ip_of(self, host: int) -> str:
        return ADDRESSES[host] if self.has_separate_hosts() else "127.0.0.1"

    def start(self, arguments: str, host: int = 0) -> subprocess.Popen[bytes]:
        if self.metrics is not None:
            self.metrics.append(f"{self.ip_of(host)}:{free_port()}")
            arguments += f" --metrics {self.metrics[-1]}"
        with open(self.log, "ab") as log, self.on_host(host):
            command = [self.program, *arguments.split()]
            child = subprocess.Popen(command, cwd=self.directory, env=self.environment, stdout=log, stderr=log)
            self.children.append(child)
        return child

    def stop(self) -> None:
        for child in self.children:
            child.kill()
        while self.children:
            self.children.pop().wait()
        while self.leftovers:
            self.leftovers.pop().unlink(missing_ok=True)

    def shut_down(self) -> None:
        """Lets the processes exit cleanly, and kills those that take too long."""
        for child in self.children:
            child.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(60)
        Launcher.stop(self)

    def error(self, message: str) -> BenchError:
        log = self.log.read_text(errors="replace")[-2000:] if self.log.exists() else ""
        return BenchError(f"{message}\n{log}")

    def check_running(self) -> None:
        """Fails if a process has ended. A cluster may keep serving without it, and its figures would mislead."""
        for child in self.children:
            if child.poll() is not None:
                raise self.error(f"a server has died with status {child.returncode}: {child.args!r}")

    def wait_until(self, attempt: Callable[[], bytes | None], interval: float = 0.05) -> bytes:
        """Repeats an attempt until it raises no error, and returns its output."""
        deadline = time.monotonic() + START_SECONDS
        while True:
            try:
                return attempt() or b""
            except FAILURES as error:
                self.check_running()
                if time.monotonic() > deadline:
                    raise self.error(f"{self.program} did not become ready: {error}") from error
            time.sleep(interval)

    def until_done(self, *command: str) -> str:
        """Repeats a command until it succeeds, and returns its output."""

        def attempt() -> bytes:
            with self.on_host():
                done = subprocess.run(
                    command, cwd=self.directory, env=self.environment, capture_output=True, timeout=START_SECONDS
                )
            if done.returncode != 0:
                raise BenchError((done.stderr or done.stdout).decode(errors="replace")[:2000])
            return done.stdout

        return self.wait_until(attempt, 0.3).decode()

    def wait_until_healthy(self) -> None:
        """Waits until three new nodes have placed their voters and spread their leaders.

        The health alone is not enough: the first node reports "healthy" before the others have joined.
        """

        def attempt() -> None:
            status = json.loads(self.until_done(self.program, "status", "--json", *self.flags))
            groups = status["groups"]
            if status["health"] != "healthy" or not all(
                len(group["voters"]) == 3 and group["leader"] for group in groups
            ):
                raise BenchError(f"the cluster is {status['health']}, or lacks voters")
            nodes = {disk["id"]: disk["node"] for disk in status["disks"]}
            leaders = collections.Counter(nodes.get(group["leader"]["disk"]) for group in groups)
            if max(leaders.values()) > math.ceil(len(groups) / 3) and time.monotonic() < spread_deadline:
                raise BenchError("the leaders are still moving")

        # An uneven spread is no reason to fail.
        spread_deadline = time.monotonic() + 35
        self.wait_until(attempt, 0.5)

    def connect(self, listen: str = "") -> contextlib.AbstractContextManager[http.client.HTTPConnection]:
        connection = http.client.HTTPConnection(listen or self.listen, timeout=120)
        # A reconnection would come from outside the server's network.
        connection.auto_open = 0
        with self.on_host():
            connection.connect()
        return contextlib.closing(connection)

    def request(self, method: str, target: str, body: bytes = b"") -> tuple[int, bytes]:
        """Sends a signed request on a new connection."""
        digest = UNSIGNED if len(body) > MIB else hashlib.sha256(body).hexdigest()
        with self.connect() as connection:
            connection.request(method, target, body, sign(self.listen, method, target, digest))
            response = connection.getresponse()
            return response.status, response.read()

    def send(self, method: str, target: str, body: bytes = b"") -> bytes:
        status, response = self.request(method, target, body)
        if status >= 300:
            raise BenchError(f"{method} {target}: {status} {response[:500]!r}")
        return response

    def read_metrics(self) -> str:
        text = ""
        for listen in self.metrics or []:
            with self.connect(listen) as connection:
                connection.request("GET", "/metrics")
                text += connection.getresponse().read().decode()
        return text

    def accounted_mib(self) -> float | None:
        """The memory that the caches, pools and queues of all processes report, if they serve metrics."""
        lines = [line for line in self.read_metrics().splitlines() if line.startswith("cairn_memory_used_bytes{")]
        return sum(float(line.split()[1]) for line in lines) / MIB if lines else None

    def files(self) -> list[Path]:
        return [Path(parent, name) for parent, _, names in os.walk(self.directory) for name in names]

    def disk_mib(self) -> float:
        """The space that the server's files occupy."""
        blocks = 0
        for path in self.files():
            # A server deletes files while it runs.
            with contextlib.suppress(FileNotFoundError):
                blocks += path.lstat().st_blocks
        return blocks / 2048

    def drop_page_cache(self) -> None:
        os.sync()
        for path in filter(Path.is_file, self.files()):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
