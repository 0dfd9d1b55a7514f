"""Administrative commands and flags that no other scenario uses."""

# ruff: noqa: F811

import concurrent.futures
import json
import os
import subprocess
import threading
import time

import pytest
from dateutil.parser import isoparse

from conftest import BINARY, Keys, Process, Service, free_port
from harness.admin_api import admin
from harness.expect import error
from harness.own_client import Proxy
from harness.tools import eventually, run
from s3.encryption.test_secrets import Store, store  # noqa: F401


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    shared = Store(tmp_path_factory.mktemp("commands"))
    shared.service = shared.start("--out-after", "42m")
    yield shared
    shared.stop()


@pytest.fixture
def cairn(shared):
    def cairn(*words, ok=True):
        done = run(BINARY, *words, "--endpoint", shared.service.url, env=os.environ | shared.environment, ok=ok)
        return json.loads(done.stdout) if "--json" in words else done.stdout + done.stderr

    return cairn


def test_a_user_is_detached_from_groups_and_policies(cairn):
    cairn("user", "add", "anna")
    cairn("group", "add", "cooks")
    assert "cooks" in cairn("group", "list")
    for flag, name in [("--group", "cooks"), ("--policy", "readonly")]:
        cairn("user", "attach", "anna", flag, name)
        assert name in cairn("user", "info", "anna")
        cairn("user", "detach", "anna", flag, name)
        assert name not in cairn("user", "info", "anna")


def test_a_key_is_disabled_and_enabled(shared, cairn):
    cairn("user", "add", "bert")
    key = cairn("key", "add", "bert", "--json")
    s3 = shared.service.client(Keys(key["access_key"], key["secret_key"]))
    cairn("key", "disable", key["access_key"])
    with error("InvalidAccessKeyId", 403):
        s3.list_buckets()
    cairn("key", "enable", key["access_key"])
    assert s3.list_buckets()["Buckets"] == []

    assert "none of its keys work" not in cairn("user", "info", "bert")
    cairn("user", "disable", "bert")
    assert "none of its keys work" in cairn("user", "info", "bert")
    assert "none of its keys work" in cairn("key", "list", "bert")


def test_the_cluster_keeps_its_settings(cairn):
    assert cairn("config", "show", "--json")["out_after_ms"] == 42 * 60_000
    cairn("config", "set", "out-after", "2h")
    assert cairn("config", "show", "--json")["out_after_ms"] == 2 * 3_600_000
    assert "out-after" in cairn("config", "set", "no-such", "2h", ok=False)


def test_the_settings_of_a_server_are_shown_as_json():
    shown = json.loads(run(BINARY, "config", "show", "server", "--json", "--rack", "seventh").stdout)
    assert shown["rack"] == {"value": "seventh", "source": "flag"}


def test_each_group_shows_and_resets_its_clock(cairn):
    for clocks in [cairn("clock", "reset", "--json"), cairn("clock", "show", "--json")]:
        times = [isoparse(group["time"]).timestamp() for group in clocks["groups"]]
        assert len(times) == 5 and all(abs(each - time.time()) < 600 for each in times)
    assert len(cairn("clock", "show").splitlines()) == 6


def test_gc_status_has_every_disk(cairn):
    shown = cairn("gc", "status")
    disks = cairn("disk", "list", "--json")
    assert len(disks) == 3 and all(disk["id"] in shown for disk in disks)


def test_concurrent_changes_of_the_cluster_map_all_succeed(store):
    service = store.start()
    disk = store.cairn(service, "disk", "list")[0]["id"]
    routes = [f"POST config/out-after?ms={700_000 + number}" for number in range(24)]
    routes += [f"POST disks/{disk}/drain?force", f"POST disks/{disk}/undrain"] * 4
    with concurrent.futures.ThreadPoolExecutor(len(routes)) as pool:
        responses = pool.map(lambda route: admin(service.url, service.keys, route), routes)
    assert [response.text for response in responses if not response.ok] == []


def test_nodes_and_disks_are_undrained_and_a_drained_disk_is_removed(store):
    service, second = store.start(), store.directory / "disk4"
    service.client().create_bucket(Bucket="kept")
    service.client().put_object(Bucket="kept", Key="a", Body=b"x" * 100_000)
    rpc = f"127.0.0.1:{free_port()}"
    store.run("server", Process, second, "--rpc", rpc, "--join", f"127.0.0.1:{store.rpc}")

    def states():
        return [disk["state"] for disk in store.cairn(service, "disk", "list") if disk["node"] == node]

    def remove():
        command = [BINARY, "disk", "remove", disk, "--endpoint", service.url]
        return run(*command, env=os.environ | store.environment, ok=None).returncode == 0

    node = eventually(lambda: [each for each in store.cairn(service, "node", "list") if each["address"] == rpc])[0][
        "id"
    ]
    eventually(lambda: states() == ["active"])
    [disk] = [each["id"] for each in store.cairn(service, "disk", "list") if each["node"] == node]
    assert not remove(), "it is not drained"
    store.cairn(service, "node", "drain", node)
    eventually(lambda: states() == ["draining"])
    store.cairn(service, "node", "undrain", node)
    eventually(lambda: states() == ["active"])
    store.cairn(service, "disk", "drain", disk)
    eventually(lambda: states() == ["draining"])
    store.cairn(service, "disk", "undrain", disk)
    eventually(lambda: states() == ["active"])
    store.cairn(service, "disk", "drain", disk)
    eventually(remove)
    eventually(lambda: states() == [])
    assert service.client().get_object(Bucket="kept", Key="a")["ContentLength"] == 100_000


def test_import_of_minio_names_what_another_store_lacks(cluster, shared):
    """The takeover of a real MinIO is in `test_migration.py`."""
    env = os.environ | shared.environment
    env |= {"CAIRN_SOURCE_ACCESS_KEY": cluster.root.access_key, "CAIRN_SOURCE_SECRET_KEY": cluster.root.secret_key}
    Service(cluster.server.url, cluster.server.port, cluster.root, cluster).client().create_bucket(Bucket="not-minio")
    command = [BINARY, "import", "minio", cluster.server.url, "not-minio", "--endpoint", shared.service.url]
    done = run(*command, env=env, ok=False)
    assert "the export needs MinIO" in done.stdout + done.stderr


def test_import_writes_into_another_users_bucket_only_when_told(cluster, user, shared, cairn):
    source, name = Service(cluster.server.url, cluster.server.port, user, cluster).client(), f"owned-{os.getpid()}"
    made = cairn("user", "add", "owner", "--json")
    owner = shared.service.client(Keys(made["access_key"], made["secret_key"]))
    for s3 in [source, owner]:
        s3.create_bucket(Bucket=name)
    source.put_object(Bucket=name, Key="a", Body=b"restored")
    env = os.environ | shared.environment
    env |= {"CAIRN_SOURCE_ACCESS_KEY": user.access_key, "CAIRN_SOURCE_SECRET_KEY": user.secret_key}
    command = [BINARY, "import", cluster.server.url, name, "--endpoint", shared.service.url]
    refused = run(*command, env=env, ok=False)
    assert "another user" in refused.stdout + refused.stderr
    assert owner.list_objects_v2(Bucket=name)["KeyCount"] == 0
    run(*command, "--any-owner", env=env)
    assert owner.get_object(Bucket=name, Key="a")["Body"].read() == b"restored"


def test_import_limits_its_workers_and_can_leave_settings_alone(cluster, user, shared):
    source = Service(cluster.server.url, cluster.server.port, user, cluster).client()
    target, name = shared.service.client(), f"imported-{os.getpid()}"
    for s3 in [source, target]:
        s3.create_bucket(Bucket=name)
    source.put_bucket_tagging(Bucket=name, Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    for number in range(4):
        source.put_object(Bucket=name, Key=f"object-{number}", Body=b"x")
    env = os.environ | shared.environment
    env |= {"CAIRN_SOURCE_ACCESS_KEY": user.access_key, "CAIRN_SOURCE_SECRET_KEY": user.secret_key}
    # Slow responses, so that several workers would interleave their requests.
    with Proxy(cluster.server.port) as proxy:
        proxy.meddle(before=lambda request: time.sleep(0.02))
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        flags = ["--endpoint", shared.service.url, "--workers", "1", "--without-settings"]
        run(BINARY, "import", "s3", proxy.url, name, *flags, env=env)
        proxy.shutdown()
    requested = [seen.path.split("?")[0] for seen in proxy.seen if "/object-" in seen.path]
    assert requested == sorted(requested) and target.list_objects_v2(Bucket=name)["KeyCount"] == 4
    with error("NoSuchTagSet", 404):
        target.get_bucket_tagging(Bucket=name)


@pytest.mark.parametrize("words", [["user", "add", "unseen"], ["export"], ["disk", "list"], ["gc", "status"]])
def test_output_that_nobody_reads_ends_a_command_quietly_but_not_with_success(shared, words):
    reader, writer = os.pipe()
    os.close(reader)
    command = [BINARY, *words, "--endpoint", shared.service.url]
    done = subprocess.run(command, env=os.environ | shared.environment, stdout=writer, stderr=subprocess.PIPE)
    os.close(writer)
    assert (done.returncode, done.stderr) == (141, b"")


@pytest.mark.parametrize("kind", ["user", "group", "policy"])
def test_an_empty_name_is_refused_as_such(cairn, kind):
    assert "a name or id is empty" in cairn(kind, "info", "", ok=False)
