"""Users, keys, groups and policies whose names MinIO allows and IAM does not."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from conftest import Keys, Service
from harness.minio_contents import ROOT, mc, or_missing, policy
from harness.minio_drives import empty_target, run_import, server_with_minios_root
from harness.minio_server import running_minio
from harness.pages import answers, program
from harness.server_process import Server
from harness.tools import eventually, run

SECRET = "the-users-secret"
USERS = ["jane doe", "jane+doe", "Jane Doe", "jürgen", "a*b:c#<d>&'%20\"", "x" * 100]
# Each group has a policy of the same name, and the user at the same position. The first two have the same encoding.
GROUPS = ["Backup Team", "Backup+Team", "backup team", "Büro", "a/b*", "ü" * 60]
ACCOUNT = "nightly key"
OBJECTS = [*(f"home/{user}/file" for user in USERS), *(f"team{number}" for number in range(len(GROUPS)))]


def admin(service: Service, home: Path, *words: Any) -> str:
    alias = service.url.replace("://", f"://{ROOT.access_key}:{ROOT.secret_key}@")
    return str(run(program("mc"), "admin", *words, env=os.environ | {"MC_HOST_old": alias, "HOME": str(home)}).stdout)


def fill(minio: Service, home: Path) -> None:
    s3 = minio.client()
    s3.create_bucket(Bucket="plain")
    for key in OBJECTS:
        s3.put_object(Bucket="plain", Key=key, Body=b"")
    eventually(lambda: mc(minio, home, "admin policy info old readonly", ok=None))
    file = home / "policy.json"
    for number, (user, group) in enumerate(zip(USERS, GROUPS, strict=True)):
        file.write_text(policy(("Allow", "home/${aws:username}/*"), ("Allow", f"team{number}")))
        admin(minio, home, "policy", "create", "old", group, file)
        admin(minio, home, "user", "add", "old", user, SECRET)
        admin(minio, home, "group", "add", "old", group, user)
        admin(minio, home, "policy", "attach", "old", group, "--group", group)
    file.write_text(policy(("Deny", "team0")))
    admin(minio, home, "policy", "create", "old", "Not the team's", file)
    admin(minio, home, "policy", "attach", "old", "Not the team's", "--user", USERS[0])
    for key, name, description in [(ACCOUNT, "Nightly backup", "To tape"), ("wordy", "Note: ü", "a\n" + "ü" * 127)]:
        flags = ["--access-key", key, "--secret-key", SECRET, "--name", name, "--description", description]
        admin(minio, home, "user", "svcacct", "add", "old", USERS[3], *flags)


def readable_objects(service: Service) -> dict[str, list[str]]:
    """Returns what each access key can read, with a signed header and with a presigned URL alike."""
    readable = {}
    for access_key in [*USERS, ACCOUNT, "wordy"]:
        s3 = service.client(Keys(access_key, SECRET))
        readable[access_key] = [key for key in OBJECTS if or_missing(s3.get_object, Bucket="plain", Key=key)]
        for key in readable[access_key]:
            assert answers(s3.generate_presigned_url("get_object", {"Bucket": "plain", "Key": key}))
    return readable


def import_twice(target: Server, source: Any) -> list[str]:
    keys = {"CAIRN_SOURCE_ACCESS_KEY": ROOT.access_key, "CAIRN_SOURCE_SECRET_KEY": ROOT.secret_key}
    first = run_import(target, source, **keys)
    assert run_import(target, source, **keys)["identities_copied"] == 0
    return list(first["problems"])


@pytest.mark.full
@pytest.mark.parametrize("release", ["newest", "oldest"])
def test_every_key_keeps_exactly_its_rights(tmp_path, release):
    for name in ("from-url", "from-directory", "in-place"):
        (tmp_path / name).mkdir()
    with running_minio(tmp_path, ROOT, release=release) as minio:
        fill(minio, tmp_path)
        expected = readable_objects(minio)
        assert expected["jane doe"] == ["home/jane doe/file"] and expected[ACCOUNT] == ["home/jürgen/file", "team3"]
        with empty_target(tmp_path / "from-url") as target:
            assert 'policy "Büro": is named B=C3=BCro in Cairn' in import_twice(target, minio.url)
            assert readable_objects(target.service) == expected
    with empty_target(tmp_path / "from-directory") as target:
        assert 'group "backup team": is named backup+team in Cairn' in import_twice(target, tmp_path / "minio")
        assert readable_objects(target.service) == expected
    with server_with_minios_root(tmp_path / "in-place", tmp_path / "minio") as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        assert readable_objects(server.service) == expected
        account = json.loads(admin(server.service, tmp_path, "user", "svcacct", "info", "old", ACCOUNT, "--json"))
        assert (account["name"], account["description"]) == ("Nightly backup", "To tape")
        for user in USERS:
            assert user in server.command("user", "info", user)
