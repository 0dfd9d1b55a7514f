"""Private networks for the servers under test. They have no route out, and leave the machine's own network alone.

The namespaces have no names, so the kernel removes them when their last process ends.
"""

import contextlib
import ctypes
import fcntl
import functools
import os
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

# From a range that is never routed (RFC 5737). The clients run on the first host.
ADDRESSES = [f"192.0.2.{number}" for number in range(1, 5)]
CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
CURRENT_NAMESPACE = "/proc/thread-self/ns/net"
IP = shutil.which("ip") or shutil.which("ip", path="/usr/sbin:/sbin")
REQUIREMENTS = "iproute2, and root or unprivileged user namespaces"


def call_libc(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def ip(*commands: str) -> None:
    subprocess.run([str(IP), "-batch", "-"], input="\n".join(commands), text=True, check=True)


@functools.cache
def isolate() -> bool:
    """Moves this process off the machine's network, if it may. Call it before starting any thread."""
    uid, gid = os.geteuid(), os.getegid()
    if not IP or not shutil.which("unshare"):
        return False
    # Some systems create a namespace but forbid configuring it, and there is no way back. So a child tries first.
    trial = ["unshare", "--net", *(["--map-root-user"] if uid else []), IP, "link", "set", "lo", "up"]
    if subprocess.run(trial, capture_output=True, check=False).returncode != 0:
        return False
    call_libc("unshare", CLONE_NEWNET | (CLONE_NEWUSER if uid else 0))
    if uid:
        for name, text in [("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")]:
            Path("/proc/self", name).write_text(text)
    ip("link set lo up")
    return True


@contextlib.contextmanager
def entered(namespace: int | None) -> Iterator[None]:
    """Moves this thread into a namespace, or into a new one. Sockets and processes created meanwhile stay there."""
    with open(CURRENT_NAMESPACE) as previous:
        if namespace is None:
            call_libc("unshare", CLONE_NEWNET)
        else:
            call_libc("setns", namespace, CLONE_NEWNET)
        try:
            yield
        finally:
            call_libc("setns", previous.fileno(), CLONE_NEWNET)


class Network(NamedTuple):
    # The namespace of each host. Without a delay, all processes share one.
    hosts: list[int]

    def sent_bytes(self) -> int:
        """Returns the size of all packets so far, including the clients'."""
        total = 0
        for host in self.hosts:
            with entered(host):
                interfaces = Path("/proc/thread-self/net/dev").read_text().splitlines()[2:]
            total += sum(int(line.partition(":")[2].split()[8]) for line in interfaces)
        return total


@contextlib.contextmanager
def private_network(round_trip_ms: int) -> Iterator[Network]:
    """Creates one host, or with a round-trip time, one for each of `ADDRESSES`."""
    with contextlib.ExitStack() as stack:
        hosts, devices = [], []
        for address in ADDRESSES if round_trip_ms else ADDRESSES[:1]:
            with entered(None):
                hosts.append(stack.enter_context(open(CURRENT_NAMESPACE)).fileno())
                ip("link set lo up")
                if not round_trip_ms:
                    ip(f"address add {address}/32 dev lo")
                    continue
                devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
                stack.callback(os.close, devices[-1])
                fcntl.ioctl(devices[-1], TUNSETIFF, struct.pack("16sH22x", b"lan", IFF_TUN | IFF_NO_PI))
                # Large packets keep the router cheap, and a long queue keeps it from losing any.
                ip(f"address add {address}/24 dev lan", "link set lan mtu 65000 txqueuelen 10000 up")
        if devices:
            command = [sys.executable, Path(__file__).with_name("router.py"), round_trip_ms / 2000, *devices]
            stack.enter_context(subprocess.Popen([*map(str, command)], stdin=subprocess.PIPE, pass_fds=devices))
        yield Network(hosts)
