"""A node without --join that loses its volume forms a new cluster. Nothing may use it in place of the real one."""

import json
import os
import pathlib
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Iterator

import pytest
import requests
import yaml
from botocore.client import BaseClient
from botocore.exceptions import BotoCoreError, ClientError

from conftest import BINARY, Keys, Service
from harness.ports import free_port
from harness.tools import eventually

ROOT = Keys("ROOTROOTROOTROOTROOT", "the-secret-key-of-root")
BODY = os.urandom(100_000)
NODES = ("storage1", "storage2", "storage3")
FIRST, SECOND, THIRD = NODES
COMPOSE = pathlib.Path(__file__).parents[3] / "docker/compose.yaml"


class Site:
    """Named processes that share a secret. Each keeps its ports and its directory across restarts."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.children: dict[str, subprocess.Popen[bytes]] = {}
        self.rpc: dict[str, str] = defaultdict(lambda: f"127.0.0.1:{free_port()}")
        self.listen: dict[str, str] = defaultdict(lambda: f"127.0.0.1:{free_port()}")
        key = directory / "backup-key"
        key.write_text(os.urandom(32).hex())
        key.chmod(0o600)
        self.environment = os.environ | {
            "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
            "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
            "CAIRN_CLUSTER_SECRET": os.urandom(32).hex(),
            "CAIRN_BACKUP_KEY_FILE": str(key),
            "CAIRN_RESERVE": "64MiB",
            "CAIRN_METADATA_GROUPS": "1",
        }

    def start(self, name: str, arguments: list[str]) -> None:
        with (self.directory / f"{name}.log").open("wb") as log:
            self.children[name] = subprocess.Popen(
                [BINARY, *arguments], cwd=self.directory, env=self.environment, stdout=log, stderr=log
            )

    def join(self, seeds: tuple[str, ...]) -> list[str]:
        return ["--join", ",".join(self.rpc[seed] for seed in seeds)] if seeds else []

    def server(self, name: str, *seeds: str) -> None:
        self.start(name, ["server", name, "--rpc", self.rpc[name], "--listen", self.listen[name], *self.join(seeds)])

    def gateway(self, name: str, *seeds: str) -> None:
        self.start(name, ["gateway", "--listen", self.listen[name], *self.join(seeds)])
        self.wait(name, "live")

    def start_others(self) -> None:
        self.server(SECOND, FIRST, THIRD)
        self.server(THIRD, FIRST, SECOND)

    def kill(self, *names: str) -> None:
        for name in names:
            self.children[name].kill()
            self.children.pop(name).wait()

    def lose_first_volume(self) -> None:
        self.kill(FIRST)
        shutil.rmtree(self.directory / FIRST)

    def log(self, name: str) -> str:
        text = (self.directory / f"{name}.log").read_text()
        assert self.children[name].poll() is None, text
        return text

    def passes(self, name: str, check: str) -> bool:
        self.log(name)
        try:
            return requests.get(f"http://{self.listen[name]}/_cairn/health/{check}", timeout=30).ok
        except requests.ConnectionError:
            return False

    def wait(self, name: str, check: str = "ready") -> None:
        eventually(lambda: self.passes(name, check))

    def wait_for_log(self, name: str, text: str) -> None:
        eventually(lambda: text in self.log(name))

    def wait_for_three_voters(self, name: str) -> None:
        def is_spread() -> bool:
            groups = json.loads(self.run(name, "status", "--json").stdout)["groups"]
            return all(len(group["voters"]) == len(NODES) and not group["changing"] for group in groups)

        self.wait(name)
        eventually(is_spread)

    def run(self, name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        environment = self.environment | {"CAIRN_ENDPOINT": f"http://{self.listen[name]}"}
        return subprocess.run(
            [BINARY, *arguments], cwd=self.directory, env=environment, capture_output=True, text=True, check=False
        )

    def cluster_of(self, name: str) -> str:
        identity = self.directory / name / "cairn.json"
        eventually(identity.exists)
        return json.loads(identity.read_text())["cluster"]

    def s3(self, name: str) -> BaseClient:
        return Service(f"http://{self.listen[name]}", 0, ROOT, None).client()

    def store(self, name: str, bucket: str) -> None:
        self.wait(name)
        self.s3(name).create_bucket(Bucket=bucket)
        self.s3(name).put_object(Bucket=bucket, Key="key", Body=BODY)

    def serves(self, name: str, bucket: str) -> bool:
        try:
            return self.s3(name).get_object(Bucket=bucket, Key="key")["Body"].read() == BODY
        except (BotoCoreError, ClientError):
            return False

    def assert_first_ignores_heartbeats(self) -> None:
        rejection = "rejected a heartbeat"
        enough = self.log(FIRST).count(rejection) + 5
        eventually(lambda: self.log(FIRST).count(rejection) >= enough)
        assert self.passes(FIRST, "ready")
        self.store(FIRST, "later")


@pytest.fixture
def empty_site(tmp_path: pathlib.Path) -> Iterator[Site]:
    site = Site(tmp_path)
    yield site
    site.kill(*site.children)


@pytest.fixture
def site(empty_site: Site) -> Site:
    """Three servers with an object in the bucket `real`. The first has no --join."""
    empty_site.server(FIRST)
    empty_site.wait(FIRST)
    empty_site.server(SECOND, FIRST)
    empty_site.server(THIRD, FIRST)
    empty_site.wait_for_three_voters(FIRST)
    empty_site.store(FIRST, "real")
    return empty_site


@pytest.mark.slow
def test_starting_gateways_and_nodes_pass_over_a_cluster_formed_by_mistake(site: Site) -> None:
    site.lose_first_volume()
    site.server(FIRST)
    site.wait_for_log(FIRST, "this node is in the wrong cluster")
    site.wait(SECOND)
    site.gateway("gateway", *NODES)
    assert site.serves("gateway", "real")

    site.server("new", FIRST)
    site.wait_for_log("new", "is a separate cluster of its own")
    site.kill("new")
    site.server("new", *NODES)
    assert site.cluster_of("new") == site.cluster_of(SECOND)


@pytest.mark.slow
def test_when_the_real_cluster_returns_gateways_move_to_it_and_the_mistake_is_read_only(site: Site) -> None:
    site.kill(SECOND, THIRD)
    site.lose_first_volume()
    site.server(FIRST)
    site.gateway("gateway", *NODES)
    site.store("gateway", "stray")

    site.start_others()
    site.wait(SECOND)
    eventually(lambda: site.serves("gateway", "real"))
    site.store("gateway", "later")
    assert site.serves(SECOND, "later")

    site.kill(FIRST)
    site.server(FIRST)
    site.wait_for_log(FIRST, "this node is in the wrong cluster")
    site.gateway("rescue", FIRST)
    for name in (FIRST, "rescue"):
        refusal = "ServiceUnavailable.*refuses writes.*start it with `--join"
        with pytest.raises(ClientError, match=refusal):
            site.s3(name).put_object(Bucket="stray", Key="new", Body=BODY)
        with pytest.raises(ClientError, match=refusal):
            site.s3(name).create_bucket(Bucket="new")
        assert site.serves(name, "stray")
    backup = site.run("rescue", "backup", "repository")
    assert backup.returncode == 0, backup.stderr


@pytest.mark.slow
def test_the_old_cluster_does_not_stop_a_restored_one(site: Site) -> None:
    site.run(FIRST, "backup", "repository").check_returncode()
    site.lose_first_volume()
    site.run(FIRST, "restore", "repository", FIRST).check_returncode()
    site.server(FIRST, *NODES)
    site.wait(FIRST)
    site.assert_first_ignores_heartbeats()
    site.gateway("gateway", *NODES)
    assert site.serves("gateway", "later")


@pytest.mark.full
def test_a_cluster_without_a_majority_still_exposes_a_mistake_that_holds_objects(site: Site) -> None:
    site.kill(SECOND, THIRD)
    site.lose_first_volume()
    site.server(FIRST)
    site.store(FIRST, "new")
    site.server(SECOND)
    site.wait_for_log(FIRST, "this node is in the wrong cluster")
    site.gateway("gateway", FIRST, SECOND)
    site.server(THIRD)
    eventually(lambda: site.serves("gateway", "real"))


@pytest.mark.full
def test_a_stray_cluster_does_not_stop_a_server_from_an_earlier_release(site: Site) -> None:
    site.kill(SECOND, THIRD)
    site.lose_first_volume()
    site.server(FIRST)
    site.store(FIRST, "new")
    site.kill(FIRST)
    record = site.directory / FIRST / "cairn.json.formation"
    record.unlink()
    site.start_others()
    site.wait(SECOND)
    site.server(FIRST)
    eventually(record.exists)
    site.assert_first_ignores_heartbeats()
    site.gateway("own", FIRST)
    assert site.serves("own", "later")
    site.gateway("gateway", *NODES)
    assert site.serves("gateway", "real")


@pytest.mark.full
def test_an_empty_node_refuses_writes_until_the_last_old_node_stops(site: Site) -> None:
    site.kill(THIRD)
    site.lose_first_volume()
    site.server(FIRST)
    site.wait_for_log(FIRST, "this node is in the wrong cluster")
    with pytest.raises(ClientError, match="refuses writes"):
        site.s3(FIRST).create_bucket(Bucket="new")
    site.kill(SECOND)
    site.store(FIRST, "new")


def start_compose_node(site: Site, name: str) -> None:
    command = " ".join(yaml.safe_load(COMPOSE.read_text())["services"][name]["command"])
    command = command.replace("/data", name).replace("0.0.0.0", name)
    for node in NODES:
        command = command.replace(f"{node}:9001", site.rpc[node])
    site.start(name, command.split())


@pytest.mark.slow
def test_the_first_compose_node_rejoins_after_it_loses_its_volume(empty_site: Site) -> None:
    for name in NODES:
        start_compose_node(empty_site, name)
    empty_site.gateway("gateway", *NODES)
    empty_site.wait_for_three_voters("gateway")
    empty_site.lose_first_volume()
    start_compose_node(empty_site, FIRST)
    assert empty_site.cluster_of(FIRST) == empty_site.cluster_of(SECOND)


@pytest.mark.full
def test_the_compose_nodes_start_on_volumes_that_were_formed_without_an_election(site: Site) -> None:
    site.kill(*NODES)
    for name in NODES:
        start_compose_node(site, name)
    site.gateway("gateway", *NODES)
    eventually(lambda: site.serves("gateway", "real"))
