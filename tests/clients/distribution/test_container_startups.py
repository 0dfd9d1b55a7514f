"""Start-ups that were written for MinIO's image, and the privileges that Cairn's image runs with."""

# ruff: noqa: F811

import json
import os
import pathlib
import re

import pytest
import yaml
from botocore.exceptions import ClientError

from harness.compose import ROOT, client, container, stores_an_object  # noqa: F401
from harness.pages import TOP, section
from harness.tools import run

pytestmark = pytest.mark.needs("curl", "ip", "nsenter", "unshare")

STARTUPS = yaml.safe_load((TOP / "tests/clients/distribution/minio-startups.yaml").read_text())
KEYS = {"MINIO_ROOT_USER": ROOT.access_key, "MINIO_ROOT_PASSWORD": ROOT.secret_key}
DEPRECATED = {"MINIO_ACCESS_KEY": ROOT.access_key, "MINIO_SECRET_KEY": ROOT.secret_key}
APPLICATION = {"MINIO_ACCESS_KEY": "application", "MINIO_SECRET_KEY": "application-secret"}


def buckets(container, port=9000):
    with container.outside():
        return [bucket["Name"] for bucket in client(port=port).list_buckets()["Buckets"]]


def stop(server):
    server.terminate()
    assert server.wait(60) == 0


def status(server, field):
    return set(re.search(f"{field}:(.*)", pathlib.Path(f"/proc/{server.pid}/status").read_text())[1].split())


def owners(directory):
    return {path.lstat().st_uid for path in [directory, *directory.rglob("*")]}


def check_startup(container, startup):
    port = startup.get("port", 9000)
    keys = {"root": KEYS, "deprecated": DEPRECATED, "none": {}}[startup.get("keys", "root")]
    service = startup | {"environment": startup.get("environment", {}) | keys}
    if "check" in startup:
        checks = {"live": f"curl -f http://localhost:{port}/minio/health/live", "mc": "mc ready local"}
        service["healthcheck"] = {"test": ["CMD-SHELL", checks[startup["check"]]]}
    if "mount" in startup:
        container.bind_mount(startup["mount"])
    server = container.up(service)
    try:
        assert buckets(container, port) == startup.get("buckets", [])
        with container.outside():
            client(port=port).create_bucket(Bucket="photos")
            assert stores_an_object(client(port=port), "photos")
    finally:
        server.kill()
        server.wait()


@pytest.mark.full
@pytest.mark.parametrize("name", STARTUPS)
def test_a_public_startup_needs_only_its_recorded_change(container, name):
    startup = STARTUPS[name]
    if "change" in startup:
        with pytest.raises((AssertionError, ClientError), match=startup["symptom"]):
            check_startup(container, startup)
    check_startup(container, startup | startup.get("change", {}))


def test_the_manual_names_the_only_change_that_startups_need():
    assert all(startup["change"] == {"keys": "root"} for startup in STARTUPS.values() if "change" in startup)
    text = " ".join(section("guide/install.md", "Replace MinIO in a compose file").split())
    assert "Set root's keys" in text


def test_a_shell_startup_gets_its_buckets_and_keys_and_drops_privileges(container):
    data = container.bind_mount("/data")
    script = "mkdir -p /data/chunks /data/logs && exec minio server /data --address :8000"
    service = {"entrypoint": ["sh", "-c", script], "environment": DEPRECATED}
    server = container.up(service)
    assert buckets(container, 8000) == ["chunks", "logs"]
    assert status(server, "Uid") == status(server, "Gid") == {"10001"} and status(server, "CapPrm") == {"0" * 16}
    assert "minio-defaults is on" in container.log.read_text() and "ignoring" not in container.log.read_text()
    run(*container.command({}, ["mc", "ready", "local"]))
    assert "CAIRN_BUCKETS" in run(*container.command({}, ["mc", "mb", "local/other"]), ok=False).stderr
    with container.outside():
        client(port=8000).delete_bucket(Bucket="logs")
    stop(server)
    assert owners(data) == {10001} and not container.is_healthy({})

    container.up(service | {"environment": APPLICATION | {"CAIRN_BUCKETS": "later"}})
    assert buckets(container, 8000) == ["chunks", "later"]
    assert "ignoring MINIO_ACCESS_KEY" in container.log.read_text()


@pytest.mark.full
def test_bucket_directories_survive_a_failed_first_start(container):
    (container.root / "data/logs").mkdir()
    assert container.start({"command": "server /data --apply /missing.toml"}).wait(60) != 0
    container.up({"environment": KEYS})
    assert buckets(container) == ["logs"]


@pytest.mark.parametrize("file", ["photos/cat.jpg", pytest.param(".minio.sys/format.json", marks=pytest.mark.full)])
def test_a_directory_with_other_data_is_refused_unchanged(container, file):
    data = container.bind_mount("/data")
    (data / "empty").mkdir()
    (data / file).parent.mkdir()
    (data / file).touch()
    before = set(data.rglob("*"))
    assert container.start({}).wait(60) == 1
    assert set(data.rglob("*")) == before and owners(data) == {0}


@pytest.mark.full
@pytest.mark.parametrize("user", [0, 1000])
def test_an_explicit_user_is_kept_and_its_data_keeps_its_owner(container, user):
    data = container.bind_mount("/data")
    os.chown(data, user, user)
    for service in [{"user": f"{user}:{user}"}, {}]:
        server = container.up(service)
        assert status(server, "Uid") == {str(user)}
        stop(server)
        assert owners(data) == {user}


@pytest.mark.full
def test_a_container_without_capabilities_starts_on_a_new_volume_and_restarts(container):
    cairn = "setpriv --bounding-set=-all cairn"
    service = {"entrypoint": f"{cairn} server /data", "healthcheck": {"test": ["CMD-SHELL", f"{cairn} health"]}}
    for _ in range(2):
        server = container.up(service)
        assert status(server, "CapPrm") == {"0" * 16}
        stop(server)
    assert "running as user 0 without capabilities" in container.log.read_text()


@pytest.mark.full
@pytest.mark.parametrize("obstacle", ["existing data", "private directory", "other capabilities"])
def test_a_container_that_must_switch_users_but_cannot_is_told_to_set_its_user(container, obstacle):
    if obstacle == "existing data":
        stop(container.up({}))
    elif obstacle == "private directory":
        os.chown(container.bind_mount("/data"), 10001, 10001)
    dropped = "setuid" if obstacle == "other capabilities" else "all"
    assert container.start({"entrypoint": f"setpriv --bounding-set=-{dropped} cairn server /data"}).wait(60) == 1
    assert "--user 10001:10001" in container.log.read_text()


@pytest.mark.full
def test_invalid_deprecated_keys_are_ignored_with_a_warning(container):
    container.up({"environment": APPLICATION | {"MINIO_SECRET_KEY": "short"}})
    assert "MINIO_SECRET_KEY must have 8" in container.log.read_text()
    assert "application" not in (container.root / "data/root-credentials").read_text()


@pytest.mark.full
def test_new_parents_of_a_data_directory_belong_to_the_images_user(container):
    stop(container.up({"command": "server /data/cairn/disk"}))
    assert owners(container.root / "data/cairn") == {10001}


@pytest.mark.full
def test_a_volumes_inherited_group_does_not_replace_the_images(container):
    os.chown(container.root / "data", 0, 2000)
    (container.root / "data").chmod(0o2777)
    stop(container.up({}))
    assert status(container.up({}), "Gid") == {"10001"}


@pytest.mark.full
def test_an_empty_metadata_directory_is_prepared_too(container):
    ssd = container.bind_mount("/ssd")
    stop(container.up({"command": "server /data --metadata-dir /ssd"}))
    assert any(ssd.iterdir()) and owners(ssd) == {10001}


@pytest.mark.full
def test_other_root_keys_win_over_the_deprecated_variables(container):
    container.up({"environment": KEYS | APPLICATION})
    assert buckets(container) == []
    assert "ignoring MINIO_ACCESS_KEY" in container.log.read_text()
    assert "minio-defaults is on" not in container.log.read_text()


@pytest.mark.full
@pytest.mark.parametrize("flags", [["--quiet"], ["--anonymous", "--quiet"], ["--json"]])
def test_minios_output_flags_omit_the_banner_and_its_keys(container, flags):
    container.up({"command": ["server", *flags, "/data"]})
    log = container.log.read_text()
    assert "the server is ready" in log and "root-credentials" in log
    assert (container.root / "data/root-credentials").read_text().split("=")[-1].strip() not in log
    if "--json" in flags:
        assert all(json.loads(line)["message"] for line in log.splitlines())


@pytest.mark.parametrize(
    ("command", "used"),
    [("server", ["disk1", "disk2"]), pytest.param("server /data", ["data"], marks=pytest.mark.full)],
)
def test_minio_volumes_applies_to_a_command_without_directories(container, command, used):
    container.up({"command": command, "environment": {"MINIO_VOLUMES": "/disk{1...2}"}})
    assert sorted(file.parent.name for file in container.root.glob("d*/cairn.json")) == used
    assert ("MINIO_VOLUMES" in container.log.read_text()) == (used == ["data"])


@pytest.mark.full
def test_the_health_check_follows_a_configuration_file_with_tls_and_needs_no_tmp(container):
    (container.root / "tmp").chmod(0o555)
    (container.root / "etc/cairn.toml").write_text("listen = ':8443'\ntls_self_signed = true\n")
    server = container.up({"command": "server /data --config /etc/cairn.toml"})
    stop(server)
    assert ":8443" in run(*container.command({}, ["cairn", "health", "--wait", "200ms"]), ok=False).stderr
