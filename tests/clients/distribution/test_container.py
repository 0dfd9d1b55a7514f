"""Compose services with the image's environment and user, used from a second network namespace."""

# ruff: noqa: F811

import socket
from types import SimpleNamespace

import pytest
import requests
import yaml

from harness.account import Console
from harness.compose import MINIO, ROOT, VARIABLES, client, container, pytestmark, services_of, stores_an_object  # noqa: F401
from harness.container import ADDRESS
from harness.pages import TOP, blocks, section
from harness.state_example import check_example, example
from harness.tools import eventually


def test_a_minio_service_runs_with_only_the_image_changed(container):
    server = container.up(MINIO)
    with container.outside():
        # No wait here: a service with `condition: service_healthy` starts as soon as the health check passes.
        client().create_bucket(Bucket="photos")
        assert stores_an_object(client(), "photos")

        page = requests.get(f"http://{ADDRESS}:9001/", headers={"accept": "text/html"}, timeout=30)
        assert 'name="secret_key"' in page.text
        assert "photos" in Console(SimpleNamespace(url=f"http://{ADDRESS}:9001"), ROOT).get("buckets").text

        [internal] = container.listening_ports() - {9000, 9001}
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((ADDRESS, internal), timeout=30)
        for port in (9000, 9001):
            assert not requests.get(f"http://{ADDRESS}:{port}/v1/health", timeout=30, allow_redirects=False).ok
    check = ["CMD", "curl", "-f", f"http://localhost:{internal}/v1/health"]
    eventually(lambda: container.is_healthy({"healthcheck": {"test": check}}))
    assert (container.root / "data/cairn.json").stat().st_uid == 10001

    server.terminate()
    assert server.wait(60) == 0
    assert not container.is_healthy(MINIO)
    container.up(MINIO)
    with container.outside():
        assert client().head_object(Bucket="photos", Key="key")["ContentLength"] == 300_000


def test_the_images_user_can_use_a_range_of_directories(container):
    container.up({"command": "server /data{1...4}", "environment": MINIO["environment"]})
    with container.outside():
        client().create_bucket(Bucket="photos")
        assert stores_an_object(client(), "photos")
    used = sorted(file.parent.name for file in container.root.glob("data*/cairn.json"))
    assert used == ["data1", "data2", "data3", "data4"]


@pytest.mark.parametrize("variable", ["CAIRN_DEFAULT_LISTEN", "CAIRN_LISTEN", "MINIO_ADDRESS"])
@pytest.mark.sample(3)
def test_a_variable_overrides_the_address_of_the_default_command(container, variable):
    container.up({"environment": MINIO["environment"] | {variable: ":8000"}})
    with container.outside():
        assert client(port=8000).list_buckets()["Buckets"] == []
        for port in (9000, 9001):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection((ADDRESS, port), timeout=30)


def test_without_the_images_variable_s3_listens_on_loopback_only(container):
    del container.image.environment["CAIRN_DEFAULT_LISTEN"]
    container.up(MINIO)
    with container.outside(), pytest.raises(ConnectionRefusedError):
        socket.create_connection((ADDRESS, 9000), timeout=30)


def test_the_documented_replacement_of_an_init_container_creates_its_buckets(container):
    [(_, after)] = blocks(section("guide/install.md", "Replace MinIO in a compose file"))
    container.up(yaml.safe_load(after)["services"]["s3"])
    with container.outside():
        assert [bucket["Name"] for bucket in client().list_buckets()["Buckets"]] == ["backups", "uploads"]


def mount_state(container, service, text):
    [target] = [volume.split(":")[1] for volume in service["volumes"] if volume.startswith("./state.toml:")]
    file = container.root / target.lstrip("/")
    file.parent.mkdir(exist_ok=True)
    file.write_text(text)


def test_the_documented_service_applies_a_state_file(container):
    compose = (TOP / "docs/examples/declared-state.yaml").read_text()
    service = services_of(compose)["s3"]
    mount_state(container, service, example("docker/state.toml"))
    container.up(service)
    with container.outside():
        check_example(f"http://{ADDRESS}:9000", VARIABLES["APP_SECRET_KEY"])


@pytest.mark.full
def test_the_gateways_of_the_compose_cluster_apply_its_state_file(container):
    services = services_of((TOP / "docker/compose.yaml").read_text())
    storage, gateway = services["storage1"], services["gateway1"]
    # Only one of the nodes runs here.
    storage["command"][storage["command"].index("--bootstrap-expect") + 1] = "1"
    # The two services share a network namespace here, and so cannot both listen on the metrics port.
    del storage["environment"]["CAIRN_METRICS"]
    (container.root / "etc/hosts").write_text("127.0.0.1 localhost storage1 storage2 storage3\n")
    container.up(storage)
    assert container.is_healthy({})
    # They also share /tmp, where the first server records the URL of the image's health check.
    (container.root / "tmp/.cairn-health").unlink()

    mount_state(container, gateway, (TOP / "docker/state.toml").read_text())
    unchanged = container.up(gateway)
    with container.outside():
        assert client().list_buckets()["Buckets"] == []
    unchanged.terminate()
    assert unchanged.wait(60) == 0

    mount_state(container, gateway, example("docker/state.toml"))
    container.up(gateway)
    with container.outside():
        check_example(f"http://{ADDRESS}:9000", VARIABLES["APP_SECRET_KEY"])
