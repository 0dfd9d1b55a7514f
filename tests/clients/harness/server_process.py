"""Servers that a test restarts, or starts with another binary, output or resource limit."""

import contextlib
import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

from conftest import BINARY, Keys, Service
from harness.pages import answers
from harness.ports import free_port
from harness.tools import eventually, run

ROOT = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
VARIABLES = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
    "CAIRN_RESERVE": "64MiB",
    "CAIRN_METADATA_GROUPS": "1",
}


class Server:
    def __init__(self, directory, disks):
        directory.mkdir(exist_ok=True)
        self.log, self.child = directory / "log", None
        self.role = "server"
        # The words before the binary in each command line, such as those that enter a namespace.
        self.wrapper = []
        self.ports = {name: free_port() for name in ("listen", "rpc", "metrics")}
        self.disks = [directory / f"disk{number}" for number in range(disks)]
        self.arguments = self.disks + [f"--{name}=127.0.0.1:{port}" for name, port in self.ports.items()]
        self.url = f"http://127.0.0.1:{self.ports['listen']}"
        self.service = Service(self.url, self.ports["listen"], ROOT, None)

    def start(self, program=(BINARY,), output=None, **variables):
        command, environment = [*self.wrapper, *program, self.role, *self.arguments], os.environ | VARIABLES | variables
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(command, env=environment, stdout=output or log, stderr=subprocess.STDOUT)

    def wait_until_ready(self):
        eventually(lambda: self.child.poll() is not None or answers(f"{self.url}/_cairn/health/ready"))
        assert self.child.poll() is None, self.log.read_text()

    def wait_until_healthy(self):
        self.wait_until_ready()
        eventually(lambda: self.status().get("health") == "healthy", 120)

    def command(self, *arguments, ok=True):
        return run(*self.wrapper, BINARY, *arguments, "--endpoint", self.url, env=os.environ | VARIABLES, ok=ok).stdout

    def status(self):
        return json.loads(self.command("status", "--json", ok=None) or "{}")

    def problem(self, kind):
        """The cause and the action of the first problem of this kind, or None."""
        problems = self.status().get("problems", [])
        return next((f"{each['cause']} {each['action']}" for each in problems if each["kind"] == kind), None)

    def stop(self):
        self.child.terminate()
        assert self.child.wait(60) == 0

    def kill(self):
        if self.child:
            self.child.kill()
            self.child.wait()


@contextlib.contextmanager
def servers(directory, *disks):
    """The servers of one cluster, not yet started, with these numbers of disks."""
    members = [Server(directory / f"node{number}", count) for number, count in enumerate(disks)]
    if len(members) > 1:
        seeds = ",".join(f"127.0.0.1:{member.ports['rpc']}" for member in members)
        for member in members:
            member.arguments += [f"--join={seeds}", f"--bootstrap-expect={len(members)}"]
    try:
        yield members
    finally:
        for member in members:
            member.kill()


def inject(server: Server, fault: str, *names: str) -> None:
    with server.log.with_name("faults").open("a") as file:
        file.write("".join(f"{fault} {name}\n" for name in names))


@contextlib.contextmanager
def gateway(directory: Path, seed: str) -> Iterator[Server]:
    process = Server(directory / "gateway", 0)
    process.role = "gateway"
    process.arguments = [word for word in process.arguments if not word.startswith("--rpc")] + ["--join", seed]
    try:
        yield process
    finally:
        process.kill()
