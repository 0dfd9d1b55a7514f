"""`cairn key create` with the real clients, and what the identity commands report about changes without effect."""

import json
import os
import re
import time

import pytest
from minio import MinioAdmin
from minio.credentials import StaticProvider
from minio.error import MinioAdminException

from conftest import BINARY, Keys, Service
from harness.clean_shell import copy_with_default_rclone, paste
from harness.expect import error
from harness.pki import SecureServer
from harness.tools import before_expiry, eventually, run
from s3.access.test_iam import client_of, unique


def settings(output):
    found = dict(re.findall(r"^# (\w+)\n((?:.+\n)+)", output, re.MULTILINE))
    assert list(found) == ["aws", "rclone", "curl"]
    return found


def printed_keys(output):
    return Keys(*re.findall(r"^(?:Access|Secret) key  (\S+)", output, re.MULTILINE))


@pytest.fixture
def root(cluster):
    return Service(cluster.server.url, cluster.server.port, cluster.root, cluster)


@pytest.fixture
def cairn(cluster):
    environment = os.environ | cluster.environment
    return lambda *words, ok=True: run(BINARY, *words, "--endpoint", cluster.server.url, env=environment, ok=ok)


@pytest.fixture
def name(root):
    """The name of a new bucket, which no user or group has."""
    name = unique("app")
    root.client().create_bucket(Bucket=name)
    return name


def test_the_printed_settings_and_a_default_rclone_work(root, cairn, name, tmp_path):
    output = cairn("key", "create", "--app", name, "--bucket", name).stdout
    copy_with_default_rclone(root.url, printed_keys(output), name, tmp_path)
    for commands in settings(output).values():
        assert "copied.txt" in paste(commands, tmp_path)


@pytest.mark.full
def test_the_settings_carry_the_region_and_the_certificate(tmp_path):
    directory = tmp_path / "it's $here"
    directory.mkdir()
    (tmp_path / "large").write_bytes(bytes(9 << 20))
    with SecureServer(directory, "--region", "eu-north-1", "--bucket", "photos") as server:
        found = settings(server.command("key", "create", "--app", "app", "--bucket", "s3://photos"))
        paste(found["aws"].replace(" s3 ls ", " s3 cp ~/large "), tmp_path)
        paste(found["rclone"].replace(" lsf ", " copyto ~/large ").rstrip() + "/from-rclone", tmp_path)
        for commands in found.values():
            listing = paste(commands, tmp_path)
            assert "large" in listing and "from-rclone" in listing


def test_an_application_is_confined_even_in_a_bucket_that_it_recreates(root, cairn, name):
    keys = printed_keys(cairn("key", "create", "--app", name, "--bucket", name).stdout)
    s3 = root.client(keys)
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == [name]
    root.client().delete_bucket(Bucket=name)
    for refused in [{"Bucket": f"{name}-2"}, {"ACL": "public-read"}]:
        with error("AccessDenied", 403):
            s3.create_bucket(**{"Bucket": name} | refused)
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="a", Tagging="kind=draft")
    for call in [s3.delete_bucket_policy, s3.delete_public_access_block, s3.delete_bucket]:
        with error("AccessDenied", 403):
            call(Bucket=name)
    with error("AccessDenied", 403):
        s3.delete_object(Bucket=name, Key="a", VersionId="null")
    s3.delete_object(Bucket=name, Key="a")
    credentials = StaticProvider(keys.access_key, keys.secret_key)
    with pytest.raises(MinioAdminException, match="AccessDenied"):
        MinioAdmin(endpoint=f"127.0.0.1:{root.port}", credentials=credentials, secure=False).add_service_account()

    cairn("policy", "attach", "readwrite", "--user", name)
    s3.get_bucket_versioning(Bucket=name)
    cairn("policy", "detach", "readwrite", "--user", name)
    client_of(root, "iam", root.keys).delete_user_policy(UserName=name, PolicyName="application")
    with error("AccessDenied", 403):
        s3.list_objects_v2(Bucket=name)


def test_a_key_for_a_folder_works_there_and_nowhere_else(root, cairn, name, tmp_path):
    root.client().put_object(Bucket=name, Key="in box2/secret")
    output = cairn("key", "create", "--app", name, "--bucket", name, "--prefix", "in box").stdout
    copy_with_default_rclone(root.url, printed_keys(output), f"{name}/'in box'", tmp_path)
    for commands in settings(output).values():
        assert "copied.txt" in paste(commands, tmp_path)
    s3, at = root.client(printed_keys(output)), {"Bucket": name, "Key": "in box/copied.txt"}
    s3.put_object_annotation(**at, AnnotationName="note", AnnotationPayload=b"text")
    assert s3.list_object_annotations(**at)["Annotations"]
    for call in [s3.get_object, s3.put_object, s3.delete_object]:
        with error("AccessDenied", 403):
            call(Bucket=name, Key="in box2/secret")
    with error("AccessDenied", 403):
        s3.list_multipart_uploads(Bucket=name)
    for call in [s3.list_objects_v2, s3.list_object_versions]:
        call(Bucket=name, Prefix="in box/")
        for prefix in [{}, {"Prefix": "in box"}]:
            with error("AccessDenied", 403):
                call(Bucket=name, **prefix)
    assert "cannot contain" in cairn("key", "create", "--app", "a", "--bucket", name, "--prefix", "a*", ok=False).stderr


def test_an_access_key_is_explained_with_its_own_policy(cairn, name, tmp_path):
    cairn("key", "create", "--app", name, "--bucket", name)
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}
    (tmp_path / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    key = json.loads(cairn("key", "add", name, "--policy", tmp_path / "policy", "--json").stdout)["access_key"]

    def explain(who, action):
        return cairn("explain", "access", who, action, f"{name}/a")

    of_user = explain(name, "s3:PutObject")
    assert of_user.stdout.startswith("allowed") and f"the key {key} has its own policy" in of_user.stderr
    assert explain(key, "s3:PutObject").stdout.startswith("denied: the policy of the access key")
    assert explain(key, "s3:GetObject").stdout.startswith("allowed")
    cairn("key", "disable", key)
    assert explain(key, "s3:GetObject").stdout == "denied: the access key is disabled\n"


def test_a_mistake_creates_nothing_and_a_second_run_widens_nothing(root, cairn, name):
    for flags, problem in [
        (["--bucket", f"{name}-typo"], "does not exist"),
        (["--bucket", "app*"], "bucket name"),
        (["--expires", "2001-01-01T00:00:00Z"], "in the past"),
    ]:
        assert problem in cairn("key", "create", "--app", name, "--bucket", name, *flags, ok=False).stderr
        assert "NoSuchUser" in cairn("user", "info", name, ok=False).stderr
    until = "2099-01-01T00:00:00Z"
    done = cairn("key", "create", "--app", name, "--bucket", name, "--read-only", "--expires", until, "--json")
    created = json.loads(done.stdout)
    assert (created["user"], created["endpoint"], created["expires"][:4]) == (name, root.url, "2099")
    assert f"cairn key add {name}" in cairn("key", "create", "--app", name, "--bucket", name, ok=False).stderr
    s3 = root.client(Keys(created["access_key"], created["secret_key"]))
    s3.list_objects_v2(Bucket=name)
    with error("AccessDenied", 403):
        s3.put_object(Bucket=name, Key="a")


def test_detaching_nothing_says_so_and_names_the_group_that_gives_the_policy(cairn):
    name = unique("staff")
    cairn("user", "add", name)
    assert cairn("group", "add", name).stdout == "Created.\n"
    assert "not in the group" in cairn("group", "detach", name, name).stdout
    assert "not attached" in cairn("policy", "detach", "readonly", "--group", name).stdout
    cairn("group", "attach", name, name)
    cairn("policy", "attach", "readonly", "--group", name)
    done = cairn("policy", "detach", "readonly", "--user", name, "--json")
    assert json.loads(done.stdout) == {"done": True, "changed": False} and f"through the group {name}" in done.stderr
    assert "already exists" in cairn("group", "add", name).stdout


def test_the_key_commands_name_a_disabled_user_and_the_first_key(cluster, cairn):
    name = unique("user")
    first = cluster.add_user(name)
    assert first.access_key in cairn("key", "list", name).stderr
    cairn("user", "disable", name)
    added = cairn("key", "add", name)
    key = printed_keys(added.stdout).access_key
    for done in [added, cairn("key", "enable", key), cairn("key", "info", key)]:
        assert f"the user {name} is disabled" in done.stderr


def test_keys_and_policies_for_root_come_with_a_warning(cairn):
    added, attached = cairn("key", "add", "root"), cairn("policy", "attach", "readonly", "--user", "root")
    cairn("key", "remove", printed_keys(added.stdout).access_key, "--yes")
    cairn("policy", "detach", "readonly", "--user", "root")
    assert "never copied to a standby" in added.stderr and "no effect on root" in attached.stderr


@pytest.mark.full
def test_an_expired_key_is_not_shown_as_enabled(cairn):
    def add(ends):
        return cairn("key", "add", name, "--expires", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ends)))

    name = unique("user")
    cairn("user", "add", name)
    key = printed_keys(before_expiry(add).stdout).access_key
    eventually(lambda: "has expired" in cairn("key", "enable", key).stderr)
    assert " expired " in cairn("key", "list", name).stdout
