"""Runs compose services as docker/Dockerfile would, in Linux namespaces instead of on a container engine.

The environment, user, entry point, default command, health check and data directories come from the Dockerfile. The
programs and libraries under /usr are this machine's, below an overlay that takes the Dockerfile's changes.
"""

import contextlib
import ctypes
import json
import pathlib
import shlex
import shutil
import subprocess

import pytest

from conftest import BINARY
from harness.pages import TOP, running
from harness.tools import eventually, run

# The container's address, as seen from the client's namespace.
ADDRESS = "192.0.2.1"
CLONE_NEWNET = 0x40000000

# Runs in new mount and network namespaces, and then keeps them alive. Its arguments are the root and the binary.
PREPARE_ROOT = """
cd "$1"
mkdir -m 1777 tmp
for name in usr bin sbin lib lib64 dev proc sys; do
    if [ -L /$name ]; then
        cp -P /$name .
    elif [ -d /$name ]; then
        mkdir $name
        mount --rbind /$name $name
    fi
done
mount -t tmpfs tmpfs dev/shm
mkdir ../layer
mount -t tmpfs tmpfs ../layer
mkdir ../layer/upper ../layer/work
mount -t overlay -o lowerdir=/usr/bin,upperdir=../layer/upper,workdir=../layer/work overlay usr/bin
mount -t tmpfs -o mode=755 tmpfs usr/local
mkdir usr/local/bin
touch usr/local/bin/cairn
mount --bind "$2" usr/local/bin/cairn
ip link set lo up
echo ready
exec sleep infinity
"""


def split(words):
    return shlex.split(words) if isinstance(words, str) else words


class Image:
    """The `runtime` stage of the Dockerfile, which both targets are based on."""

    def __init__(self):
        text = (TOP / "docker/Dockerfile").read_text().replace("\\\n", " ")
        stage = text.split(" AS runtime\n")[1].split("\nFROM ")[0]
        lines = [line.split(" ", 1) for line in stage.splitlines() if line and not line.startswith("#")]
        last = dict(lines)
        self.user = last["USER"]
        self.entrypoint, self.command = json.loads(last["ENTRYPOINT"]), json.loads(last["CMD"])
        self.healthcheck = json.loads(last["HEALTHCHECK"].split(" CMD ")[1])
        self.runs = [rest for name, rest in lines if name == "RUN"]
        pairs = [pair for name, rest in lines if name == "ENV" for pair in shlex.split(rest)]
        self.environment = {"PATH": "/usr/local/bin:/usr/bin:/bin"} | dict(pair.split("=", 1) for pair in pairs)


class Container:
    """A root directory and a network namespace, joined by a veth pair to a second namespace for clients."""

    def __init__(self, directory, stack):
        if run("unshare", "--net", "--mount", "ip", "link", "add", "type", "veth", ok=None).returncode:
            pytest.skip("network namespaces need root and veth")
        self.image, self.stack = Image(), stack
        self.root, self.log = directory / "root", directory / "log"
        (self.root / "etc").mkdir(parents=True)
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
        self.pid = self.hold("--mount", "sh", "-ec", PREPARE_ROOT, "sh", self.root, shutil.which(BINARY))
        self.client_pid = self.hold("sh", "-c", "echo ready; exec sleep infinity")
        run("nsenter", "-t", self.pid, "-n", *f"ip link add eth0 type veth peer eth0 netns {self.client_pid}".split())
        for pid, address in ((self.pid, ADDRESS), (self.client_pid, "192.0.2.2")):
            run("nsenter", "-t", pid, "-n", "sh", "-ec", f"ip address add {address}/24 dev eth0; ip link set eth0 up")
        for command in self.image.runs:
            if not command.startswith("apt-get "):
                run(*self.command({"user": "0:0"}, ["sh", "-ec", command]))

    def hold(self, *command):
        child = self.stack.enter_context(running("unshare", "--net", *command, stdout=subprocess.PIPE))
        with child.stdout:
            assert child.stdout.readline() == b"ready\n"
        return child.pid

    def command(self, service, words):
        """The command line that runs `words` in the container, with the user and the environment of `service`."""
        variables = self.image.environment | service.get("environment", {})
        enter = ["nsenter", "-t", self.pid, "--net", "--mount"]
        chroot = ["chroot", f"--userspec={service.get('user', self.image.user)}", "--groups=", self.root]
        return [*enter, *chroot, "env", "-i", *(f"{name}={value}" for name, value in variables.items()), *words]

    def start(self, service):
        command = service.get("command", [] if "entrypoint" in service else self.image.command)
        words = split(service.get("entrypoint", self.image.entrypoint)) + split(command)
        with self.log.open("ab") as log:
            return self.stack.enter_context(running(*self.command(service, words), stdout=log, stderr=log))

    def is_healthy(self, service):
        kind, *words = service.get("healthcheck", {}).get("test", ["CMD", *self.image.healthcheck])
        words = {"CMD": [], "CMD-SHELL": ["sh", "-c"]}[kind] + words
        return run(*self.command(service, words), ok=None).returncode == 0

    def up(self, service):
        """Starts `service`, and returns its process once its health check passes."""
        child = self.start(service)
        eventually(lambda: child.poll() is not None or self.is_healthy(service))
        assert child.poll() is None, self.log.read_text()
        return child

    def bind_mount(self, path):
        """An empty directory as Docker creates it for a bind mount: root owns it, and others cannot write."""
        directory = self.root / path.lstrip("/")
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o755)
        return directory

    def volume(self, path):
        """A new volume at a path that the image lacks. Returns its path as seen from outside."""
        directory = self.bind_mount(path)
        run("nsenter", "-t", self.pid, "--mount", "mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
        return pathlib.Path(f"/proc/{self.pid}/root{directory}")

    def execute(self, words, ok=True, **service):
        """Like `docker exec`."""
        return run(*self.command(service, split(words)), ok=ok)

    def listening_ports(self):
        tables = [pathlib.Path(f"/proc/{self.pid}/net/{name}") for name in ("tcp", "tcp6")]
        rows = [line.split() for table in tables if table.exists() for line in table.read_text().splitlines()]
        return {int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A"}

    @contextlib.contextmanager
    def outside(self):
        """Moves the calling thread into the client's network namespace."""

        def enter(namespace):
            assert ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) == 0, ctypes.get_errno()

        with open("/proc/thread-self/ns/net") as own, open(f"/proc/{self.client_pid}/ns/net") as client:
            enter(client)
            try:
                yield
            finally:
                enter(own)
