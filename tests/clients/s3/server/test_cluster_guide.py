"""Follows docs/guide/cluster.md and the routine steps of the runbooks, with loopback ports in place of machines."""

import contextlib
import json
import os
import re
import shutil

import pytest

from conftest import BINARY, Keys, Service, free_port
from harness.pages import PATH, answers, blocks, follow, running, section
from harness.tools import eventually, run

GUIDE, RUNBOOKS = "guide/cluster.md", "guide/runbooks.md"
# The cluster ID, and a remark that the guide's separate drives do not get, unlike the directories used here.
STATUS_DIFFERENCES = "[0-9a-f]{32}|(?<=any 1 node)(; disks that share a file system fail together)?"


class Machine:
    """A directory with its own copy of the guide's settings, in which `command` starts a node."""

    def __init__(self, home, command):
        home.mkdir()
        self.home, self.command = home, command.replace("/srv/", f"{home}/")
        self.listen, self.rpc = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.process = contextlib.ExitStack()

    def configure(self, settings):
        settings = settings.replace("0.0.0.0:9000", self.listen).replace("0.0.0.0:9001", self.rpc)
        (self.home / "environment").write_text(settings)

    def start(self):
        # With `exec`, `stop` waits for the server itself.
        command = self.command.replace("cairn server", "exec cairn server")
        variables = {"PATH": PATH, "CAIRN_RESERVE": "64MiB"}
        self.process.enter_context(running("bash", "-ec", command, cwd=self.home, env=variables))

    def stop(self):
        self.process.close()


@pytest.fixture
def machines(tmp_path):
    write_settings, start = (block for _, block in blocks(section(GUIDE, "Three nodes"))[:2])
    machines = [Machine(tmp_path / f"machine{number}", start) for number in range(5)]
    follow(f"```sh\n{write_settings}```", tmp_path, {})
    settings = (tmp_path / "environment").read_text()
    settings = re.sub("CAIRN_JOIN=.*", "CAIRN_JOIN=" + ",".join(machine.rpc for machine in machines[:3]), settings)
    for machine in machines:
        machine.configure(settings)
    yield machines
    for machine in machines:
        machine.stop()


@pytest.mark.full
@pytest.mark.needs("openssl")
def test_an_object_outlives_the_replacement_of_disks_and_nodes(machines):
    first, second, third, fourth, fifth = machines
    variables = dict(re.findall(r"(CAIRN_ROOT_\w+)=(.*)", (first.home / "environment").read_text()))
    variables["CAIRN_ENDPOINT"] = f"http://{first.listen}"

    def cairn(*arguments):
        return run(BINARY, *arguments, env=variables | {"PATH": PATH, "HOME": str(first.home)}).stdout

    def status():
        return json.loads(cairn("status", "--json"))

    def wait_until_healthy(disks):
        eventually(lambda: (now := status())["health"] == "healthy" and len(now["disks"]) == disks, 180)

    def node_of(machine):
        return next(str(node["id"]) for node in status()["nodes"] if node["address"] == machine.rpc)

    def follow_section(page, heading, **ids):
        follow(section(page, heading).replace("sleep 10", "sleep 1"), first.home, variables | ids)

    for machine in (first, second, third):
        machine.start()
    eventually(lambda: answers(f"http://{first.listen}/_cairn/health/ready"))
    wait_until_healthy(6)
    follow(section(GUIDE, "Three nodes").split("**3.")[1], first.home, variables, varying=STATUS_DIFFERENCES)
    (first.home / "data").write_text(data := os.urandom(1 << 20).hex())
    cairn("mb", "s3://photos")
    cairn("cp", first.home / "data", "s3://photos/")
    follow_section(GUIDE, "Take a node down for a while")

    old = next(disk["id"] for disk in status()["disks"] if disk["path"] == str(second.home / "disk2"))
    second.stop()
    shutil.rmtree(second.home / "disk2")
    (second.home / "disk2").mkdir()
    second.start()
    eventually(lambda: old not in [disk["id"] for disk in status()["disks"]], 180)
    wait_until_healthy(6)

    fourth.start()
    wait_until_healthy(8)
    follow_section(GUIDE, "Drain a node or a disk", NODE=node_of(second))
    second.stop()
    wait_until_healthy(6)

    third.stop()
    fifth.start()
    eventually(lambda: sorted(disk["up"] for disk in status()["disks"]) == [False] * 2 + [True] * 6)
    follow_section(RUNBOOKS, "Replace a disk", DISK=next(disk["id"] for disk in status()["disks"] if not disk["up"]))
    follow_section(RUNBOOKS, "Lose a node", NODE=node_of(third))
    wait_until_healthy(6)

    follow_section(GUIDE, "Change the redundancy")
    eventually(lambda: [status()["tolerance"][domain] for domain in ("nodes", "disks")] == [1, 2], 180)
    wait_until_healthy(6)
    follow_section(RUNBOOKS, "Chunks are corrupt or lost")
    assert cairn("cat", "s3://photos/data") == data


@pytest.mark.full
@pytest.mark.needs("openssl")
def test_one_server_grows_to_three_and_keeps_its_keys_and_encrypted_objects(machines):
    first, second, third = machines[:3]
    settings = (first.home / "environment").read_text()
    first.configure("CAIRN_LISTEN=0.0.0.0:9000\nCAIRN_RPC=0.0.0.0:9001\n")
    first.start()
    eventually(lambda: answers(f"http://{first.listen}/_cairn/health/ready"))
    variables = dict(re.findall(r"(CAIRN_ROOT_\w+)=(.*)", (first.home / "disk1/root-credentials").read_text()))

    def client(machine):
        return Service(f"http://{machine.listen}", 0, Keys(*variables.values()), None).client()

    def status():
        return json.loads(run(BINARY, "status", "--json", "--endpoint", f"http://{third.listen}", env=variables).stdout)

    client(first).create_bucket(Bucket="photos")
    client(first).put_object(
        Bucket="photos", Key="key", Body=(data := os.urandom(1 << 20)), ServerSideEncryption="AES256"
    )
    first.stop()
    first.configure(settings)
    follow(section(GUIDE, "Grow from one server").replace("/srv/", f"{first.home}/"), first.home, {})
    settings = (first.home / "environment").read_text()
    for machine in (second, third, first):
        own = settings.replace(f"LISTEN={first.listen}", "LISTEN=0.0.0.0:9000")
        machine.configure(own.replace(f"RPC={first.rpc}", "RPC=0.0.0.0:9001"))
        machine.start()
    eventually(lambda: answers(f"http://{third.listen}/_cairn/health/ready"))
    eventually(lambda: (now := status())["health"] == "healthy" and now["tolerance"]["nodes"] == 1, 180)
    first.stop()
    eventually(lambda: answers(f"http://{third.listen}/_cairn/health/ready"))
    assert client(third).get_object(Bucket="photos", Key="key")["Body"].read() == data
