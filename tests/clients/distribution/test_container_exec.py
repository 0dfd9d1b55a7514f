"""Commands that `docker exec` runs beside the image's server."""

# ruff: noqa: F811

import json
import os
import re
import secrets
import shutil

import pytest

from conftest import Keys
from harness.compose import client, container, pytestmark  # noqa: F401
from harness.pages import section

ASKS_FOR_KEYS = "CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY are not set"


def saved_keys(container):
    return Keys(*re.findall(r"^CAIRN_\w+=(.*)$", (container.root / "data/root-credentials").read_text(), re.M))


def backup_key(container, owner):
    file = container.root / "backup.key"
    file.write_text(secrets.token_hex(32))
    file.chmod(0o600)
    os.chown(file, owner, owner)


@pytest.mark.parametrize("flags", ["", "--address :8443 --tls-self-signed"])
def test_status_finds_the_containers_server_and_its_keys(container, flags):
    container.up({"command": f"server /data {flags}"})
    assert "health" in json.loads(container.execute("cairn status --json", ok=None).stdout)
    secret = saved_keys(container).secret_key
    assert not any(secret in file.read_text() for file in container.root.glob("tmp/.cairn-*"))


def test_the_saved_keys_are_used_for_nothing_else(container):
    server = container.up({})
    container.execute("cairn user list")
    other = "http://127.0.0.1:8000"
    refused = container.execute(f"cairn user list --endpoint {other}", ok=False).stderr
    assert "used only for http://127.0.0.1:9000" in refused and ASKS_FOR_KEYS in refused
    for variables in [
        {"CAIRN_ENDPOINT": other},
        {"AWS_ENDPOINT_URL": other},
        {"AWS_ACCESS_KEY_ID": "half-of-a-pair"},
        {"CAIRN_IMAGE": "0"},
    ]:
        assert ASKS_FOR_KEYS in container.execute("cairn user list", ok=False, environment=variables).stderr
    assert "docker exec --user 10001" in container.execute("cairn user list", ok=False, user="1234:1234").stderr

    server.kill()
    server.wait()
    assert ASKS_FOR_KEYS in container.execute("cairn user list", ok=False).stderr


def test_the_guides_backup_and_restore_work_with_new_volumes(container):
    text = section("guide/undo-and-backup.md", "In a container").replace("\\\n", "")
    [backup] = re.findall(r"docker exec cairn (cairn backup .*)", text)
    [restore] = re.findall(r"docker run .* (cairn restore .*)", text)
    container.volume("/backup")
    backup_key(container, int(re.search(r"chown (\d+) backup.key", text)[1]))
    server = container.up({})
    keys = saved_keys(container)
    with container.outside():
        client(keys).create_bucket(Bucket="photos")
        client(keys).put_object(Bucket="photos", Key="key", Body=(body := os.urandom(300_000)))
    container.execute(backup)

    server.kill()
    server.wait()
    shutil.rmtree(container.root / "data")
    container.bind_mount("/data")
    container.execute(restore)
    container.up({})
    with container.outside():
        assert client(keys).get_object(Bucket="photos", Key="key")["Body"].read() == body
    container.execute("cairn user list")


def test_a_permission_error_names_the_path_the_user_and_the_remedy(container):
    def is_explained(command, path):
        error = container.execute(command, ok=False).stderr
        return all(part in error for part in [path, "Permission denied", "runs as user 10001", "chown"]) or error

    container.up({})
    backup_key(container, 0)
    assert is_explained("cairn backup /tmp/backup --key-file /backup.key", "/backup.key") is True
    tls = "--listen :0 --tls-certificate /backup.key --tls-key /backup.key"
    assert is_explained(f"cairn server /data2 {tls}", "/backup.key") is True

    backup_key(container, 10001)
    used, unmounted = container.volume("/used"), container.bind_mount("/unmounted")
    (used / "other-data").touch()
    for path in ["/used/cairn", "/unmounted", "/absent"]:
        assert is_explained(f"cairn backup {path} --key-file /backup.key", path) is True
    assert used.stat().st_uid == unmounted.stat().st_uid == 0
