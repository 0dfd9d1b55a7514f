"""A host with its own network and mounts, which reaches nothing outside."""

import contextlib
import subprocess

import pytest

from harness.pages import running
from harness.tools import run

NETWORK = "ip link add name lan0 type veth peer name lan1; for link in lo lan0 lan1; do ip link set $link up; done"


@contextlib.contextmanager
def namespace(setup=":"):
    """Runs the shell commands `setup` in a new namespace, and yields the words that run a program in it."""
    unshare = ["unshare", "--net", "--mount", "sh", "-ec"]
    if run(*unshare, NETWORK, ok=None).returncode:
        pytest.skip("network namespaces need root and veth")
    script = f"{NETWORK}; {setup}; echo ready; exec sleep infinity"
    with running(*unshare, script, stdout=subprocess.PIPE) as holder, holder.stdout:
        assert holder.stdout.readline() == b"ready\n"
        yield ["nsenter", "--target", str(holder.pid), "--net", "--mount"]
