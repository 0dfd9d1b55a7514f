"""Starts and stops a temporary server."""

import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypedDict

BINARY = Path(__file__).absolute().with_name("cairn")

_POLL_SECONDS = 0.01
_STOP_SECONDS = 5
_LOG_TAIL_BYTES = 4096


class CairnError(RuntimeError):
    """The server did not start, or a command failed. The message includes its output."""


class Boto3Options(TypedDict):
    """Keyword arguments of `boto3.client`."""

    endpoint_url: str
    region_name: str
    aws_access_key_id: str
    aws_secret_access_key: str
    verify: str | None


@dataclass(frozen=True)
class Server:
    """A running server, with the keys of its root user."""

    endpoint: str
    region: str
    access_key: str
    secret_key: str = field(repr=False)
    certificate: str | None
    """The path of the certificate to trust, with `--tls-self-signed`."""
    log: Path
    """The server's output. The file is removed with the data."""

    @property
    def boto3_options(self) -> Boto3Options:
        """The arguments that point a boto3 client at this server."""
        return {
            "endpoint_url": self.endpoint,
            "region_name": self.region,
            "aws_access_key_id": self.access_key,
            "aws_secret_access_key": self.secret_key,
            "verify": self.certificate,
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables that point AWS's SDKs and CLI at this server."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ENDPOINT_URL_S3": self.endpoint,
            "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false",
            "AWS_REGION": self.region,
            "AWS_DEFAULT_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.access_key,
            "AWS_SECRET_ACCESS_KEY": self.secret_key,
        } | ({"AWS_CA_BUNDLE": self.certificate} if self.certificate else {})

    def run(self, *arguments: str, timeout: float = 60) -> str:
        """Runs `cairn ARGUMENTS` against this server as root, and returns its standard output.

        Raises `CairnError` if the command fails or takes more than `timeout` seconds.
        """
        variables = _inherited_variables() | self.environment
        variables |= {
            "CAIRN_ENDPOINT": self.endpoint,
            "CAIRN_ROOT_ACCESS_KEY": self.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.secret_key,
            # Hides the caller's aliases and profiles, which may name a real cluster.
            "HOME": str(self.log.parent),
            "XDG_CONFIG_HOME": str(self.log.parent),
        }
        if self.certificate:
            variables["CAIRN_CA"] = self.certificate
        # Later arguments may be secrets.
        name = " ".join(["cairn", *arguments[:1]])
        try:
            result = subprocess.run(
                [BINARY, *arguments], env=variables, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout
            )
        except subprocess.TimeoutExpired:
            raise CairnError(f"`{name}` did not finish within {timeout} s") from None
        if result.returncode != 0:
            raise CairnError(
                f"`{name}` exited with status {result.returncode}:\n{result.stderr.decode(errors='replace')}"
            )
        return result.stdout.decode(errors="replace")


@contextlib.contextmanager
def serve(
    *arguments: str, buckets: Sequence[str] = (), env: Mapping[str, str] | None = None, timeout: float = 60
) -> Iterator[Server]:
    """Runs a server on a free loopback port. On exit, stops it and removes its data.

    `arguments` are flags of `cairn server`, and `env` has additional variables. `buckets` exist when the block begins.
    Raises `CairnError` if the server exits, or is not ready within `timeout` seconds.
    """
    if isinstance(buckets, str):
        raise TypeError(f"buckets must be a list of names, such as [{buckets!r}]")
    with tempfile.TemporaryDirectory(prefix="cairn-") as directory:
        ready_file, log = Path(directory, "ready.json"), Path(directory, "log")
        # The defaults are variables, so that flags can override them. The usual reserve exceeds a small /tmp.
        defaults = {"CAIRN_LISTEN": "127.0.0.1:0", "CAIRN_ALLOW_FAULTS": "true", "CAIRN_RESERVE": "64MiB"}
        variables = {**_inherited_variables(), **defaults, "TMPDIR": directory, **(env or {})}
        command = [str(BINARY), "server", "--ephemeral", f"--ready-file={ready_file}"]
        command += [*(f"--bucket={name}" for name in buckets), *arguments]
        with log.open("wb") as output:
            process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + timeout
            while not ready_file.exists():
                if process.poll() is not None:
                    raise CairnError(f"Cairn exited with status {process.returncode}:\n{_tail(log)}")
                if time.monotonic() >= deadline:
                    raise CairnError(f"Cairn was not ready within {timeout} s:\n{_tail(log)}")
                time.sleep(_POLL_SECONDS)
            ready = json.loads(ready_file.read_bytes())
            yield Server(
                ready["endpoint"], ready["region"], ready["access_key"], ready["secret_key"], ready["certificate"], log
            )
        finally:
            _stop(process)


def _inherited_variables() -> dict[str, str]:
    """Returns the environment without proxies, and without the settings of any other store."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("AWS_", "CAIRN_", "MINIO_")) and not name.upper().endswith("_PROXY")
    }


def _tail(log: Path) -> str:
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _LOG_TAIL_BYTES))
        return file.read(_LOG_TAIL_BYTES).decode(errors="replace")


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        # An unfinished request delays a clean shutdown, and the data is about to be removed anyway.
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_STOP_SECONDS)
    finally:
        process.kill()
        process.wait()
