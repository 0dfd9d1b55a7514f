"""A compose service that was written for MinIO moves to Cairn's image with its volume."""

# ruff: noqa: F811

import os
import random

import pytest
import requests
import yaml

from conftest import Service
from harness import minio_contents
from harness.compose import container  # noqa: F401
from harness.container import ADDRESS
from harness.minio_contents import ROOT, hash_tree, read_everything
from harness.minio_server import running_minio
from harness.pages import TOP
from harness.tools import eventually

pytestmark = [pytest.mark.full, pytest.mark.needs("curl", "ip", "nsenter", "unshare")]

STARTUPS = yaml.safe_load((TOP / "tests/clients/distribution/minio-startups.yaml").read_text())


@pytest.mark.parametrize(
    ("name", "owner", "variables"),
    [
        ("laravel/sail", 0, ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"]),
        ("milvus-io/milvus", 1000, ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"]),
    ],
)
def test_a_startup_moves_with_its_volume_and_survives_a_kill(container, tmp_path, name, owner, variables):
    volume = container.bind_mount(STARTUPS[name]["mount"])
    with running_minio(tmp_path, ROOT, volume) as minio:
        minio_contents.fill(minio, tmp_path, 3)
        minio.client().put_object(Bucket="locked", Key="large", Body=random.randbytes(200 << 20))
        contents = read_everything(minio)
    for path in [volume, *volume.rglob("*")]:
        os.chown(path, owner, owner)
    volume.chmod(0o700)
    before = hash_tree(volume)
    keys = dict(zip(variables, [ROOT.access_key, ROOT.secret_key], strict=True))
    service = {"command": STARTUPS[name]["command"], "environment": keys}
    assert container.start(service).wait(60) == 1
    assert "CAIRN_IMPORT_MINIO=on" in container.log.read_text()

    service["environment"] |= {"CAIRN_IMPORT_MINIO": "on"}
    url = f"http://{ADDRESS}:9000"
    server = container.start(service)
    eventually(lambda: "importing MinIO's data" in container.log.read_text())
    with container.outside():
        statuses = [requests.get(f"{url}/minio/health/{check}", timeout=5).status_code for check in ("live", "cluster")]
    chunks = volume / ".cairn.sys/chunks"
    eventually(lambda: sum(file.stat().st_blocks for file in chunks.rglob("*")) * 512 > 30 << 20)
    server.kill()
    server.wait()
    assert statuses == [200, 503] and "is complete" not in container.log.read_text()

    container.up(service)
    with container.outside():
        assert read_everything(Service(url, 9000, ROOT, None)) == contents
    assert hash_tree(volume) == before
    assert {path.stat().st_uid for path in volume.rglob("*")} == {owner}
