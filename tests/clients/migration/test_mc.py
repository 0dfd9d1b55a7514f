"""`mc` as somebody uses it who comes from MinIO: `mc admin`, health, and the everyday commands. For machines that have
it: `test_minio_admin` asks the same API by MinIO's library everywhere."""

import json
import shutil
import uuid

import pytest

from conftest import Keys
from harness.tools import make_file, run, sha256, tree

pytestmark = [pytest.mark.full, pytest.mark.skipif(shutil.which("mc") is None, reason="mc is not installed")]

SECRET = "a chosen secret"


def unique(name):
    return f"{name}{uuid.uuid4().hex[:8]}"


class Mc:
    """`mc` for one user, whose alias is `c`."""

    def __init__(self, service, keys, directory):
        host = service.url.replace("http://", f"http://{keys.access_key}:{keys.secret_key}@")
        self.environment = service.environment() | {"MC_HOST_c": host, "MC_CONFIG_DIR": str(directory)}

    def __call__(self, *arguments, **options):
        return run("mc", *arguments, env=self.environment, **options)

    def json(self, *arguments):
        """What it says, line by line."""
        return [json.loads(line) for line in self("--json", *arguments).stdout.splitlines()]

    def refused(self, *arguments):
        return self("--json", *arguments, ok=False).stdout


@pytest.fixture
def mc(cluster, service, tmp_path):
    return lambda keys=cluster.root: Mc(service, keys, tmp_path / "mc")


def add(root, policy=None):
    """A new user, whose name is the access key."""
    keys = Keys(unique("user"), SECRET)
    root("admin", "user", "add", "c", keys.access_key, keys.secret_key)
    if policy:
        root("admin", "policy", "attach", "c", policy, "--user", keys.access_key)
    return keys


def test_users(mc):
    root = mc()
    keys = add(root, "readwrite")
    name, bucket = keys.access_key, unique("bucket")
    mc(keys)("mb", f"c/{bucket}")
    [shown] = root.json("admin", "user", "info", "c", name)
    assert (shown["accessKey"], shown["policyName"], shown["userStatus"]) == (name, "readwrite", "enabled")
    assert name in {user["accessKey"] for user in root.json("admin", "user", "ls", "c")}

    root("admin", "user", "disable", "c", name)
    assert root.json("admin", "user", "info", "c", name)[0]["userStatus"] == "disabled"
    mc(keys)("ls", "c", ok=False)
    root("admin", "user", "enable", "c", name)
    mc(keys)("ls", "c")
    root("admin", "user", "add", "c", name, "another secret")
    mc(keys)("ls", "c", ok=False)
    other = mc(Keys(name, "another secret"))
    assert "buckets" in root.refused("admin", "user", "rm", "c", name)
    other("rb", f"c/{bucket}")
    root("admin", "user", "rm", "c", name)
    other("ls", "c", ok=False)


def test_policies_and_groups(mc, tmp_path):
    root, policy, group = mc(), unique("policy"), unique("group")
    keys, file = add(root), tmp_path / "policy.json"
    name = keys.access_key
    # Without a resource, as the policies of administrators are in MinIO.
    file.write_text('{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["admin:ListGroups"]}]}')
    root("admin", "policy", "create", "c", policy, file)
    assert {policy, "readonly"} <= {shown["policy"] for shown in root.json("admin", "policy", "ls", "c")}
    [shown] = root.json("admin", "policy", "info", "c", policy)
    assert shown["policyInfo"]["Policy"]["Statement"][0]["Action"] == ["admin:ListGroups"]

    root("admin", "group", "add", "c", group, name)
    root("admin", "policy", "attach", "c", policy, "--group", group)
    mc(keys)("admin", "group", "ls", "c")
    assert "Access Denied" in mc(keys).refused("admin", "user", "ls", "c")
    [shown] = root.json("admin", "group", "info", "c", group)
    assert (shown["members"], shown["groupPolicy"], shown["groupStatus"]) == ([name], policy, "enabled")
    root("admin", "group", "disable", "c", group)
    mc(keys)("admin", "group", "ls", "c", ok=False)
    root("admin", "group", "enable", "c", group)
    mc(keys)("admin", "group", "ls", "c")
    [entities] = root.json("admin", "policy", "entities", "c", "--policy", policy)
    assert entities["result"]["policyMappings"] == [{"policy": policy, "users": [], "groups": [group]}]

    assert "in use" in root.refused("admin", "policy", "rm", "c", policy)
    root("admin", "policy", "detach", "c", policy, "--group", group)
    root("admin", "policy", "rm", "c", policy)
    root("admin", "group", "rm", "c", group, name)
    root("admin", "group", "rm", "c", group)
    assert group not in root("admin", "group", "ls", "c").stdout


def test_service_accounts(mc, tmp_path):
    root = mc()
    keys = add(root, "readwrite")
    name, bucket, key = keys.access_key, unique("bucket"), unique("key")
    user = mc(keys)
    user("mb", f"c/{bucket}")
    policy = tmp_path / "policy.json"
    policy.write_text(
        '{"Version": "2012-10-17", "Statement": '
        f'[{{"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::{bucket}"]}}]}}'
    )
    chosen = ("--access-key", key, "--secret-key", SECRET, "--name", "backup", "--description", "every night")
    user("admin", "user", "svcacct", "add", "c", name, *chosen, "--policy", policy, "--expiry", "2999-01-01")
    narrowed = mc(Keys(key, SECRET))
    narrowed("ls", f"c/{bucket}")
    narrowed("rb", f"c/{bucket}", ok=False)
    [shown] = user.json("admin", "user", "svcacct", "info", "c", key)
    assert (shown["parentUser"], shown["name"], shown["description"]) == (name, "backup", "every night")
    assert [key] == [shown["accessKey"] for shown in user.json("admin", "user", "svcacct", "ls", "c", name)]
    user("admin", "user", "svcacct", "edit", "c", key, "--secret-key", "another secret", "--description", "weekly")
    narrowed("ls", f"c/{bucket}", ok=False)
    narrowed = mc(Keys(key, "another secret"))
    narrowed("ls", f"c/{bucket}")
    root("admin", "user", "svcacct", "disable", "c", key)
    narrowed("ls", f"c/{bucket}", ok=False)
    root("admin", "user", "svcacct", "enable", "c", key)
    narrowed("ls", f"c/{bucket}")
    user("admin", "user", "svcacct", "rm", "c", key)
    narrowed("ls", f"c/{bucket}", ok=False)

    [made] = user.json("admin", "accesskey", "create", "c")
    mc(Keys(made["accessKey"], made["secretKey"]))("ls", f"c/{bucket}")
    assert made["accessKey"] in user("admin", "accesskey", "ls", "c").stdout
    assert made["accessKey"] in root("admin", "accesskey", "ls", "c", name).stdout
    assert name in user("admin", "accesskey", "info", "c", made["accessKey"]).stdout
    user("admin", "accesskey", "disable", "c", made["accessKey"])
    user("admin", "accesskey", "enable", "c", made["accessKey"])
    user("admin", "accesskey", "edit", "c", made["accessKey"], "--name", "other")
    user("admin", "accesskey", "rm", "c", made["accessKey"])
    assert "No service accounts" in user("admin", "user", "svcacct", "ls", "c", name).stdout


def test_the_cluster(mc):
    root = mc()
    [said] = root.json("admin", "info", "c")
    backend = said["info"]["backend"]
    assert (backend["onlineDisks"], backend["offlineDisks"], backend["standardSCParity"]) == (3, 0, 2)
    assert "3 drives online" in root("admin", "info", "c").stdout
    assert "ready" in root("ready", "c").stdout
    root("ping", "c", "--count", "1", "--exit")
    assert "not implement" in root.refused("admin", "config", "get", "c", "api")


def test_the_everyday_commands(mc, tmp_path):
    user, bucket = mc(add(mc(), "readwrite")), unique("bucket")
    there, here = f"c/{bucket}", tmp_path / "files"
    digests = {name: make_file(here / name, size) for name, size in [("b/c", 100_000), ("b/d", 20 << 20)]}
    (here / "a").write_text("some text\n")
    digests["a"] = sha256(here / "a")
    user("mb", there)
    assert f"{bucket}/" in user("ls", "c").stdout
    user("cp", here / "a", f"{there}/a")
    user("mirror", here, there)
    assert tree(here) == digests
    assert {shown["key"] for shown in user.json("ls", "--recursive", there)} == set(digests)
    assert user.json("stat", f"{there}/b/c")[0]["size"] == 100_000
    assert user("cat", f"{there}/a").stdout == "some text\n"
    assert "b/d" in user("find", there, "--larger", "1MiB").stdout
    assert user.json("du", there)[0]["size"] == 10 + 100_000 + (20 << 20)
    assert "─ b" in user("tree", there).stdout
    user("cp", f"{there}/b/d", f"{there}/copy")
    user("mv", f"{there}/copy", f"{there}/moved")
    user("cp", f"{there}/moved", tmp_path / "back")
    assert sha256(tmp_path / "back") == digests["b/d"]
    assert user("diff", here, there).stdout.count("moved") == 1

    [shared] = user.json("share", "download", f"{there}/a")
    run("curl", "--fail", "--silent", "--output", tmp_path / "shared", shared["share"])
    assert sha256(tmp_path / "shared") == digests["a"]
    user("anonymous", "set", "download", there)
    assert user.json("anonymous", "get", there)[0]["permission"] == "download"
    run("curl", "--fail", "--silent", "--output", tmp_path / "shared", shared["share"].split("?")[0])
    user("anonymous", "set", "private", there)
    user("rm", f"{there}/a")
    user("rm", "--recursive", "--force", f"{there}/b")
    assert [shown["key"] for shown in user.json("ls", "--recursive", there)] == ["moved"]
    user("rb", "--force", there)
    assert bucket not in user("ls", "c").stdout
