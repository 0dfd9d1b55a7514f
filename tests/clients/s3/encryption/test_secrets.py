"""Users' secrets are nowhere in the clear on a disk, and the master key under which they are sealed can be changed."""

import json
import os
import secrets
import time

import pytest
import requests

from conftest import BINARY, Keys, Process, Service, free_port
from harness.expect import error
from s3.access.test_iam import client_of
from harness.tools import run, wait_for_log

OLD, NEW = "the old master key of the cluster", "the new master key of the cluster"


class Alive(Process):
    """One of which no more is asked than that it lives."""

    def wait_until_ready(self, seconds=60):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            try:
                requests.get(f"{self.url}/_cairn/health/live", timeout=2).raise_for_status()
                return
            except OSError:
                time.sleep(0.05)
        raise RuntimeError(self.log.read_text()[-4000:])


class Store:
    """A server of three disks, which can be started again with other master keys."""

    def __init__(self, directory):
        self.directory = directory
        self.root = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": self.root.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.root.secret_key,
            "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
            "CAIRN_RESERVE": "64MiB",
        }
        self.disks = [directory / f"disk{number}" for number in (1, 2, 3)]
        self.processes = []

    def start(self, *flags, master_keys=()):
        self.stop()
        self.rpc = free_port()
        return self.run("server", Process, *self.disks, "--rpc", f"127.0.0.1:{self.rpc}", *flags, keys=master_keys)

    def run(self, role, kind, *arguments, keys=()):
        port = free_port()
        environment = self.environment | ({"CAIRN_MASTER_KEY": "\n".join(keys)} if keys else {})
        arguments = [role, *arguments, "--listen", f"127.0.0.1:{port}"]
        process = kind(arguments, environment, port, self.directory / f"{role}.log")
        self.processes.append(process)
        return Service(process.url, port, self.root, None)

    def stop(self):
        while self.processes:
            assert self.processes.pop().stop() == 0

    def cairn(self, service, *arguments):
        environment = os.environ | self.environment
        return json.loads(run(BINARY, *arguments, "--endpoint", service.url, "--json", env=environment).stdout)

    def bytes(self):
        return b"\n".join(path.read_bytes() for path in self.directory.rglob("disk*/**/*") if path.is_file())


@pytest.fixture
def store(tmp_path):
    store = Store(tmp_path)
    yield store
    for process in store.processes:
        process.kill()


def make_keys(store, service, name):
    """A user's first key, a further one, and one that IAM made."""
    iam = client_of(service, "iam", store.root)
    user, further = store.cairn(service, "user", "add", name), store.cairn(service, "key", "add", name)
    iam.create_user(UserName=f"{name}-of-iam")
    iam.attach_user_policy(UserName=f"{name}-of-iam", PolicyArn="arn:aws:iam::aws:policy/readwrite")
    made = iam.create_access_key(UserName=f"{name}-of-iam")["AccessKey"]
    keys = [Keys(key["access_key"], key["secret_key"]) for key in (user, further)]
    return [*keys, Keys(made["AccessKeyId"], made["SecretAccessKey"])]


def test_no_secret_is_on_a_disk_and_the_master_key_is_changed_while_all_keys_go_on(store):
    service = store.start()
    keys = [store.root, *make_keys(store, service, "anna")]

    def check(service):
        for key in keys:
            service.client(key).list_buckets()

    def check_disks():
        written = store.bytes()
        assert any(key.access_key.encode() in written for key in keys), "the search would find them"
        for key in keys:
            assert key.secret_key.encode() not in written

    check(service)
    check_disks()

    # The key of the cluster opens what it sealed, whatever was given since.
    service = store.start(master_keys=[OLD])
    check(service)
    keys += make_keys(store, service, "ben")
    # Besides the keys that open, a user of IAM's has a first one that nobody knows.
    assert store.cairn(service, "key", "rotate") == {"sealed": 5, "locked": 0, "locked_keys": []}
    assert store.cairn(service, "key", "rotate")["sealed"] == 0
    check(service)

    service = store.start(master_keys=[NEW, OLD])
    check(service)
    assert store.cairn(service, "key", "rotate")["sealed"] == len(keys) + 2
    service = store.start(master_keys=[NEW])
    check(service)
    check_disks()

    # One without it says so, and turns nobody away for good.
    gateway = store.run("gateway", Alive, "--join", f"127.0.0.1:{store.rpc}")
    for key in keys:
        with error("ServiceUnavailable", 503):
            gateway.client(key).list_buckets()
    with error("InvalidAccessKeyId", 403):
        gateway.client(Keys("NOBODYNOBODYNOBODYNO", "x" * 40)).list_buckets()
    assert requests.get(f"{gateway.url}/_cairn/health/ready", timeout=10).status_code == 503
    warning = "a master key that this server lacks"
    assert wait_for_log(store.directory / "gateway.log", warning).count(warning) == 1
    gateway = store.run("gateway", Process, "--join", f"127.0.0.1:{store.rpc}", keys=[NEW])
    check(gateway)
    store.stop()
    check_disks()


def test_the_master_key_comes_from_a_file_or_a_command(store, tmp_path):
    file = tmp_path / "master-keys"
    file.write_text(f"{NEW}\n{OLD}\n")
    file.chmod(0o644)
    refused = run(BINARY, "server", *store.disks, "--master-key-file", file, "--listen", "127.0.0.1:0", ok=False)
    assert "chmod 600" in refused.stderr and NEW not in refused.stderr
    file.chmod(0o600)
    service = store.start("--master-key-file", file)
    keys = make_keys(store, service, "anna")
    service = store.start("--master-key-command", f"head -n 1 {file}")
    for key in [store.root, *keys]:
        service.client(key).list_buckets()
    store.stop()
    for log in tmp_path.glob("*.log"):
        assert NEW not in log.read_text()
