"""Declared state: `--bucket`, `--apply`, `cairn apply` and `cairn export`."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import time
import uuid

import botocore.exceptions
import pytest
import requests

from conftest import BINARY, Cluster, Keys, Process, Service, free_port
from harness.pki import Authority, SecureServer
from harness.tools import run

SECRET = "the-secret-of-app"
ROOT = Keys("ROOTROOTROOTROOTROOT", "the-secret-of-root")
ENVIRONMENT = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_RESERVE": "64MiB",
    "APP_SECRET": SECRET,
}
PAGE = (pathlib.Path(__file__).parents[4] / "docs/reference/declared-state.md").read_text()
EXAMPLE = re.search(r"```toml\n(.*?)```", PAGE, re.DOTALL)[1]
EXAMPLE_CHANGES = int(re.search(r"Dry run: (\d+) changes", PAGE)[1])


class Site:
    """A cluster, and a directory for the files that are applied to it."""

    def __init__(self, directory):
        self.directory = directory
        self.cluster = Cluster(directory, disks=1, CAIRN_ALLOW_FAULTS="true", APP_SECRET=SECRET)
        self.url = self.cluster.gateway.url
        self.s3 = self.client(self.cluster.root)

    def client(self, keys):
        return Service(self.url, self.cluster.gateway.port, keys, self.cluster).client()

    def cairn(self, *words, ok=True, **variables):
        env = os.environ | self.cluster.environment | variables
        return run(BINARY, *words, "--endpoint", self.url, env=env, ok=ok)

    def file(self, text):
        file = self.directory / f"{uuid.uuid4().hex}.toml"
        file.write_text(text)
        return file

    def apply(self, text, *flags, **variables):
        """Returns the changes, as `setting: change`."""
        output = json.loads(self.cairn("apply", self.file(text), "--json", *flags, **variables).stdout)
        return [f"{change['setting']}: {change['change']}" for change in output["changes"]]

    def refuses(self, text, **variables):
        """Returns the error, after checking that a valid bucket in the same file was not created."""
        error = self.cairn("apply", self.file(text + "\n[buckets.a-canary]\n"), ok=False, **variables).stderr
        assert "a-canary" not in bucket_names(self.s3)
        return error


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("declared"))
    yield site
    site.cluster.stop()


def bucket_names(s3):
    return [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def error_code(call, **arguments):
    try:
        call(**arguments)
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return None


def server_arguments(directory, port, *flags):
    return ["server", directory / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}", *flags]


@contextlib.contextmanager
def server(directory, *flags, environment=ENVIRONMENT):
    port = free_port()
    process = Process(server_arguments(directory, port, *flags), environment, port, directory / f"{port}.log")
    try:
        yield process
    finally:
        process.stop()


def client(process, keys):
    return Service(process.url, process.port, keys, None).client()


def test_one_start_creates_everything_and_a_second_changes_nothing(tmp_path):
    (tmp_path / "state.toml").write_bytes(EXAMPLE.replace("\n", "\r\n").encode("utf-16"))
    flags = ["--apply", tmp_path / "state.toml", "--bucket", "photos,extra"]
    with server(tmp_path, *flags, "--audit-file", tmp_path / "first.audit") as first:
        root, app = client(first, ROOT), client(first, Keys("app-key", SECRET))
        app.put_object(Bucket="photos", Key="cat", Body=b"meow")
        assert app.get_object(Bucket="photos", Key="cat")["Body"].read() == b"meow"
        assert error_code(app.put_object, Bucket="backups", Key="cat") == "AccessDenied"
        assert error_code(app.create_bucket, Bucket="its-own") == "AccessDenied"
        assert requests.get(f"{first.url}/photos/cat").content == b"meow"
        assert requests.get(f"{first.url}/photos").status_code == 403
        assert bucket_names(root) == ["backups", "extra", "photos"]
        assert root.get_bucket_versioning(Bucket="photos")["Status"] == "Enabled"
        lock = root.get_object_lock_configuration(Bucket="backups")["ObjectLockConfiguration"]
        assert lock["Rule"]["DefaultRetention"] == {"Mode": "GOVERNANCE", "Days": 14}
        [rule] = root.get_bucket_lifecycle_configuration(Bucket="photos")["Rules"]
        assert (rule["ID"], rule["NoncurrentVersionExpiration"]) == ("old-versions", {"NoncurrentDays": 30})
        assert root.get_bucket_cors(Bucket="photos")["CORSRules"][0]["AllowedMethods"] == ["GET", "PUT"]
    with server(tmp_path, *flags, "--audit-file", tmp_path / "second.audit") as second:
        pass

    def writes(name):
        lines = (tmp_path / name).read_text().splitlines()
        assert lines
        return [line for line in lines if json.loads(line)["method"] != "GET" and "/verify" not in line]

    assert first.log.read_text().count("applied a declared change") == EXAMPLE_CHANGES + 1
    assert len(writes("first.audit")) > EXAMPLE_CHANGES
    assert writes("second.audit") == []
    assert SECRET not in first.log.read_text() + second.log.read_text() + (tmp_path / "first.audit").read_text()


def test_buckets_are_created_with_generated_root_keys(tmp_path):
    with server(tmp_path, environment={"CAIRN_RESERVE": "64MiB", "CAIRN_BUCKETS": "one, two"}) as process:
        statuses = [requests.get(f"{process.url}/{name}").status_code for name in ("one", "two", "three")]
    assert statuses == [403, 403, 404]


@pytest.mark.full
def test_startup_works_under_tls_domains_rate_limits_and_a_policy_that_requires_tls(tmp_path):
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": ["arn:aws:s3:::safe", "arn:aws:s3:::safe/*"],
        "Condition": {"Bool": {"aws:SecureTransport": "false"}},
    }
    (tmp_path / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    (tmp_path / "state.toml").write_text("[buckets.safe]\nversioning = true\npolicy_file = 'policy.json'")
    flags = ["--apply", tmp_path / "state.toml", "--domain", "localhost", "--region", "eu-north-1"]
    flags += ["--requests-per-key", "4", "--trusted-proxy", "127.0.0.1", "--tls-client-ca", Authority(tmp_path).file]
    with SecureServer(tmp_path, *flags) as secure:
        assert secure.log.read_text().count("applied a declared change") == 3
        # The command learns the region, and waits out the rate limit.
        (tmp_path / "more.toml").write_text("[buckets.more]\nversioning = true")
        assert "Applied 2 changes." in secure.command("apply", tmp_path / "more.toml")


@pytest.mark.parametrize(
    ("flag", "value", "message"),
    [("--bucket", "good,Bad_Name", '"Bad_Name"'), ("--apply", "bad.toml", "buckets.photos.quota: expected a size")],
)
def test_a_bad_value_stops_startup_before_the_directory_is_created(tmp_path, flag, value, message):
    (tmp_path / "bad.toml").write_text("[buckets.photos]\nquota = 'lots'")
    value = tmp_path / value if flag == "--apply" else value
    arguments = server_arguments(tmp_path, free_port(), flag, value)
    error = run(BINARY, *arguments, env=os.environ | ENVIRONMENT, ok=False, timeout=30).stderr
    assert flag in error and message in error
    assert not (tmp_path / "disk").exists()


def guarded_bucket(name, condition, settings="versioning = true"):
    """Declares a bucket whose policy denies every request that meets the condition."""
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{name}"}
    policy = json.dumps({"Statement": [deny | {"Condition": condition}]})
    return f"[buckets.{name}]\npolicy = '{policy}'\n{settings}\n"


def outside(*networks):
    return {"NotIpAddress": {"aws:SourceIp": networks}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[users.u]\npolicies = ['typo']", "users.u.policies: there is no policy"),
        ("[users.u]\n[keys.KEY]\nuser = 'u'", "keys.KEY: the key does not exist yet"),
        ("[users.root]", "users.root: the root user"),
        (f"[users.u]\n[keys.{ROOT.access_key}]\nuser = 'u'\nsecret_env = 'APP_SECRET'", "belongs to the user"),
        (guarded_bucket("inner", outside("10.0.0.0/8")), "buckets.inner.policy: statement 1 denies s3:GetBucketVers"),
    ],
    ids=["policy", "secret", "root", "root-key", "lockout"],
)
def test_a_file_that_a_new_cluster_would_reject_creates_nothing(tmp_path, text, message):
    (tmp_path / "state.toml").write_text(text)
    arguments = server_arguments(tmp_path, free_port(), "--apply", tmp_path / "state.toml")
    assert message in run(BINARY, *arguments, env=os.environ | ENVIRONMENT, ok=False, timeout=30).stderr
    assert not (tmp_path / "disk").exists()


def test_a_restart_replaces_a_lockout_policy_and_warns_of_a_disabled_key(tmp_path):
    file, key = tmp_path / "state.toml", "[keys.app-key]\nuser = 'app'\n"
    file.write_text(guarded_bucket("inner", outside("10.0.0.0/8"), "") + f"[users.app]\n{key}secret_env = 'APP_SECRET'")
    with server(tmp_path, "--apply", file) as first:
        run(BINARY, "key", "disable", "app-key", "--endpoint", first.url, env=os.environ | ENVIRONMENT)
    # Only an existing cluster accepts this key, which has no secret and an undeclared user.
    file.write_text(guarded_bucket("inner", outside("10.0.0.0/8", "127.0.0.1/32")) + key)
    with server(tmp_path, "--apply", file) as second:
        assert client(second, ROOT).get_bucket_versioning(Bucket="inner")["Status"] == "Enabled"
    log = second.log.read_text()
    assert "keys.app-key: the key is disabled" in log and "the cluster matches" not in log


def gateway_arguments(site, port, *flags):
    return ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{site.cluster.rpc}", *flags]


def test_a_gateway_without_root_keys_names_the_variables(site):
    env = os.environ | {"CAIRN_CLUSTER_SECRET": site.cluster.environment["CAIRN_CLUSTER_SECRET"]}
    done = run(BINARY, *gateway_arguments(site, free_port(), "--bucket", "nobodys"), env=env, ok=False, timeout=60)
    assert "set CAIRN_ROOT_ACCESS_KEY and CAIRN_ROOT_SECRET_KEY" in done.stderr


@pytest.mark.full
def test_gateways_and_commands_that_apply_at_once_all_succeed(site):
    file = site.file(EXAMPLE)
    assert len(site.apply(EXAMPLE, "--dry-run")) == EXAMPLE_CHANGES
    assert "photos" not in bucket_names(site.s3)

    def start(port):
        log = site.directory / f"{port}.log"
        return Process(gateway_arguments(site, port, "--apply", file), site.cluster.environment, port, log).stop()

    with concurrent.futures.ThreadPoolExecutor(7) as pool:
        gateways = [pool.submit(start, free_port()) for _ in range(3)]
        commands = [pool.submit(site.cairn, "apply", file) for _ in range(4)]
    assert [gateway.result() for gateway in gateways] + [command.result().returncode for command in commands] == [0] * 7
    assert site.cairn("apply", file).stdout.startswith("No changes")


def test_declared_settings_are_updated_and_others_are_kept(site):
    site.apply("""
        [buckets.kept]
        versioning = true
        quota = "1GiB"
        quota_objects = 5
        lifecycle = [{ prefix = "tmp/", expire_days = 1 }]
        cors = [{ origins = ["*"], methods = ["GET"] }]
        [groups.old]
        [users.changing]
        policies = ["readwrite"]
        groups = ["old"]
    """)
    site.s3.put_object(Bucket="kept", Key="data", Body=b"data")
    assert site.apply("[buckets.kept]\n[users.changing]") == []
    update = """
        [buckets.kept]
        versioning = false
        quota = "2GiB"
        lifecycle = [{ id = "logs", tags = { b = "1", a = "2" }, expire_days = 9 }]
        cors = []
        [users.changing]
        policies = ["readonly"]
        groups = []
        disabled = true
    """
    assert site.apply(update) == [
        "users.changing.disabled: disable",
        "users.changing.policies: attach readonly",
        "users.changing.policies: detach readwrite",
        "users.changing.groups: leave old",
        "buckets.kept.versioning: suspend",
        'buckets.kept.quota: change "1GiB" to "2GiB"',
        'buckets.kept.cors: remove rule "*"',
        'buckets.kept.lifecycle: add rule "logs", remove rule "rule-1" (objects will expire, including existing ones)',
    ]
    assert site.apply("[buckets.kept]\nquota_objects = 5") == []
    assert len(site.apply("[buckets.kept]\nquota = 'none'\nquota_objects = 'none'\nlock = true")) == 4
    assert site.s3.get_object(Bucket="kept", Key="data")["Body"].read() == b"data"


def test_a_secret_comes_from_a_world_readable_file_and_can_be_rotated(site):
    secret = site.directory / "secret"
    secret.write_text("first-secret\n")
    secret.chmod(0o644)
    text = """
        [users.rotating]
        policies = ["readwrite"]
        [keys."rotating.key"]
        user = "rotating"
        secret_file = "secret"
    """
    site.apply(text)
    old, new = (site.client(Keys("rotating.key", secret)) for secret in ("first-secret", "second-secret"))
    assert error_code(old.list_buckets) is None
    secret.write_text("second-secret")
    assert site.apply(text) == ['keys."rotating.key": replace the secret']
    assert (error_code(old.list_buckets), error_code(new.list_buckets)) == ("SignatureDoesNotMatch", None)


def test_a_user_without_a_first_key_is_shown_without_a_placeholder(site):
    site.apply("[users.keyless]")
    [row] = [line.split() for line in site.cairn("user", "list").stdout.splitlines() if "keyless" in line]
    assert row[1:] == ["-", "keyless"]
    assert "first access key" not in site.cairn("user", "info", "keyless").stdout


def test_public_read_keeps_the_other_statements(site):
    site.s3.create_bucket(Bucket="shared")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::shared/*"}
    site.s3.put_bucket_policy(Bucket="shared", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    site.s3.put_object(Bucket="shared", Key="page", Body=b"page")
    for value, status, count in ("true", 200, 2), ("false", 403, 1):
        assert len(site.apply(f"[buckets.shared]\npublic_read = {value}")) == 1
        statements = json.loads(site.s3.get_bucket_policy(Bucket="shared")["Policy"])["Statement"]
        assert (statements[0], len(statements)) == (deny, count)
        assert requests.get(f"{site.url}/shared/page").status_code == status


def test_public_read_edits_a_statement_with_several_actions_as_the_console_does(site):
    site.s3.create_bucket(Bucket="several")
    site.s3.put_object(Bucket="several", Key="page", Body=b"page")
    resources = ["arn:aws:s3:::several", "arn:aws:s3:::several/*"]
    both = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": resources}
    site.s3.put_bucket_policy(Bucket="several", Policy=json.dumps({"Statement": [both]}))
    assert site.apply("[buckets.several]\npublic_read = true") == []
    done = site.cairn("apply", site.file("[buckets.several]\npublic_read = false"))
    assert "still allows other actions to everyone" in done.stderr
    statements = json.loads(site.s3.get_bucket_policy(Bucket="several")["Policy"])["Statement"]
    assert statements == [both | {"Action": ["s3:ListBucket"]}]
    assert requests.get(f"{site.url}/several/page").status_code == 403


def test_blocked_public_reads_and_an_empty_file_are_not_reported_as_a_match(site):
    public = "[buckets.restricted]\npublic_read = true"
    site.apply(public)
    site.s3.put_public_access_block(Bucket="restricted", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    for text, warning in (public, "denies anonymous reads"), ("", "declares no buckets"):
        done = site.cairn("apply", site.file(text))
        assert warning in done.stderr and "matches" not in done.stdout


def test_an_export_warns_of_omitted_permissions_and_hidden_buckets(site):
    keys = site.cluster.add_user("exporter")
    allow = {"Effect": "Allow", "Action": "admin:*", "Resource": "*"}
    file = site.file(json.dumps({"Statement": [allow]}))
    site.cairn("policy", "set", "exporter", file)
    site.cairn("policy", "attach", "exporter", "--user", "exporter")
    done = site.cairn("export", "--json", CAIRN_ROOT_ACCESS_KEY=keys.access_key, CAIRN_ROOT_SECRET_KEY=keys.secret_key)
    assert "buckets" not in json.loads(done.stdout) and "may not list" in done.stderr
    assert "users.exporter: not exported: the right to create" in done.stderr


def test_a_policy_that_locks_root_out_can_be_replaced(site):
    def declare(action):
        resources = ["arn:aws:s3:::closed", "arn:aws:s3:::closed/*"]
        policy = {"Statement": [{"Effect": "Deny", "Principal": "*", "Action": action, "Resource": resources}]}
        return f"[buckets.closed]\npolicy = '{json.dumps(policy)}'\n"

    site.apply(declare("s3:*"))
    assert "check the bucket's policy" in site.refuses("[buckets.closed]\nversioning = true")
    assert site.apply(declare("s3:DeleteObject")) == ["buckets.closed.policy: set the bucket policy"]
    assert error_code(site.s3.list_objects_v2, Bucket="closed") is None
    site.s3.delete_bucket(Bucket="closed")


def test_a_policy_that_hides_settings_is_named_exported_and_replaced_first(site):
    needs_tls = guarded_bucket("hidden", {"Bool": {"aws:SecureTransport": "false"}})
    error = site.cairn("apply", site.file(needs_tls), ok=False).stderr
    assert "changes were made" in error and "buckets.hidden.policy: under this policy" in error
    assert "buckets.hidden.policy: under this policy" in site.refuses(needs_tls)

    exported = site.cairn("export")
    assert "# Not exported: the settings that the caller may not read (versioning, object-lock," in exported.stdout
    assert "warning: buckets.hidden:" in exported.stderr
    assert site.apply(exported.stdout) == []

    assert site.apply(guarded_bucket("hidden", outside("127.0.0.0/8"), "versioning = false")) == [
        "buckets.hidden.policy: set the bucket policy (first, because the bucket's other settings cannot be read)",
        "buckets.hidden.versioning: suspend",
    ]


@pytest.mark.parametrize("problem", ["key is disabled", "key has expired", "key's user is disabled"])
@pytest.mark.sample(3)
def test_a_revoked_key_is_reported_and_stays_revoked(site, problem):
    name = uuid.uuid4().hex
    file = site.file(f"[users.{name}]\n[keys.{name}]\nuser = '{name}'\nsecret_env = 'APP_SECRET'")
    site.cairn("apply", file)
    site.cairn("key", "set", name, "--expires", "2999-01-01T00:00:00Z")
    assert site.cairn("apply", file).stderr == ""
    if problem == "key has expired":
        expiry = int(time.time()) + 3
        site.cairn("key", "set", name, "--expires", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expiry)))
        time.sleep(max(0, expiry + 0.1 - time.time()))
    else:
        site.cairn("user" if "user" in problem else "key", "disable", name)
    warning = f"keys.{name}: the {problem}"
    for flags in [], ["--dry-run"]:
        done = site.cairn("apply", file, *flags)
        assert warning in done.stderr and "matches" not in done.stdout
    rotated = json.loads(site.cairn("apply", file, "--json", APP_SECRET="another-secret").stdout)
    assert len(rotated["changes"]) == 1 and rotated["warnings"][0].startswith(warning)


def test_transient_failures_are_retried_and_others_are_reported(site):
    def fail(operation, *fault):
        site.cairn("fault", "add", *fault, "--operation", operation, "--bucket", "flaky")

    fail("CreateBucket", "--drop-response", "--count", "1")
    fail("PutBucketVersioning", "--error", "ServiceUnavailable", "--count", "2")
    site.apply("[buckets.flaky]\nversioning = true")
    assert site.s3.get_bucket_versioning(Bucket="flaky")["Status"] == "Enabled"
    fail("PutBucketVersioning", "--error", "AccessDenied", "--count", "1")
    error = site.cairn("apply", site.file("[buckets.flaky]\nversioning = false"), ok=False).stderr
    assert "buckets.flaky.versioning: failed to suspend" in error


BAD_POLICY = '{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::x/*"}}'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[bucket.abc]", "bucket: unknown setting"),
        ("[buckets.abc]\nversioned = true", "buckets.abc.versioned: unknown setting"),
        ("[buckets.www.example]", "a name with a dot needs quotes"),
        ("[buckets.Abc]", "buckets.Abc: a bucket name"),
        ("[buckets.abc]\nversioning = 'yes'", "buckets.abc.versioning: expected true or false"),
        ("[buckets.abc]\nquota = -1", "buckets.abc.quota: expected"),
        ("[buckets.abc]\nquota = '99999999999PiB'", "buckets.abc.quota: expected"),
        ("[buckets.abc]\nquota = '18446744073709551616'", "buckets.abc.quota: expected"),
        ("[buckets.abc]\nlock = true\nversioning = false", "buckets.abc.versioning:"),
        ("[buckets.abc]\nretention = { mode = 'governance', years = 999 }", "buckets.abc.retention:"),
        ("[[buckets.abc.lifecycle]]\nprefix = 'a'", "buckets.abc.lifecycle[0]: At least one action"),
        ("[[buckets.abc.cors]]\norigins = ['*']\nmethods = ['PATCH']", "buckets.abc.cors[0]:"),
        (f"[buckets.abc]\npolicy = '{BAD_POLICY}'", "buckets.abc.policy: Statement"),
        ("[policies.p]\ndocument = '{'", "policies.p.document:"),
        ("[policies.p]\nfile = 'absent.json'", "policies.p.file: cannot read"),
        ("[users.u]\npolicies = ['absent']", "users.u.policies: there is no policy"),
        ("[users.u]\ngroups = ['absent']", "users.u.groups: there is no group"),
        ("[users.root]", "users.root: the root user"),
        ("[keys.KEY]\nuser = 'absent'\nsecret_env = 'APP_SECRET'", "keys.KEY.user: there is no user"),
        ("[keys.KEY]\nuser = ''\nsecret_env = 'APP_SECRET'", "keys.KEY.user: the name must"),
        ("[users.u]\n[keys.KEY]\nuser = 'u'", "keys.KEY: the key does not exist yet"),
        ("[users.u]\n[keys.ROOTROOTROOTROOTROOT]\nuser = 'u'\nsecret_env = 'APP_SECRET'", "belongs to the user"),
        ("[keys.KEY]\nuser = 'u'\nsecret_env = 'UNSET_SECRET'", "keys.KEY.secret_env: the environment variable"),
        ("[keys.KEY]\nuser = 'u'\nsecret_env = 'CAIRN_RESERVE'", "keys.KEY.secret_env: the secret must have 8"),
        (f"[keys.KEY]\nuser = 'u'\nsecret_env = '{SECRET}'", "keys.KEY.secret_env:"),
        (f"[keys.KEY]\nuser = 'u'\nsecret = '{SECRET}'", "keys.KEY.secret: unknown setting"),
        (f"[keys]\nKEY = '{SECRET}'", "keys.KEY: expected a table"),
        (f"[keys.KEY]\nsecret = {SECRET}", "line 2 is not valid TOML"),
    ],
)
def test_a_bad_value_is_named_and_changes_nothing(site, text, message):
    error = site.refuses(text)
    assert message in error and SECRET not in error


def test_a_secret_that_looks_like_a_variable_name_is_not_quoted(site):
    error = site.refuses("[keys.KEY]\nuser = 'u'\nsecret_env = 'ABCDEF1234567890SECRET'")
    assert "keys.KEY.secret_env:" in error and "ABCDEF" not in error


def test_a_conflict_with_the_current_state_changes_nothing(site):
    site.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    site.s3.put_public_access_block(Bucket="locked", PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    for setting, value in ("lock", "false"), ("versioning", "false"), ("public_read", "true"):
        assert f"buckets.locked.{setting}: the bucket" in site.refuses(f"[buckets.locked]\n{setting} = {value}")
    site.s3.create_bucket(Bucket="partly")
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::partly/web/*"}
    site.s3.put_bucket_policy(Bucket="partly", Policy=json.dumps({"Statement": [allow]}))
    assert "another statement" in site.refuses("[buckets.partly]\npublic_read = false")


def test_only_root_applies_users_and_keys(site):
    site.apply("[users.admin]\npolicies = ['consoleAdmin']\n[keys.admin]\nuser = 'admin'\nsecret_env = 'APP_SECRET'")
    admin = {"CAIRN_ROOT_ACCESS_KEY": "admin", "CAIRN_ROOT_SECRET_KEY": SECRET}
    assert "only the root user" in site.refuses("[users.other]", **admin)
    assert site.apply("[buckets.by-admin]", **admin) == ["buckets.by-admin: create"]
    for path in "users/other", "keys/other":
        url = f"{site.url}/_cairn/admin/v1/{path}"
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"admin:{SECRET}"]
        header = "x-amz-content-sha256: UNSIGNED-PAYLOAD"
        assert json.loads(run("curl", "-sX", "PUT", *signing, "-H", header, url).stdout)["code"] == "AccessDenied"


def test_an_export_changes_nothing_here_and_recreates_the_state_elsewhere(tmp_path):
    def cairn(process, *words):
        return run(BINARY, *words, "--endpoint", process.url, env=os.environ | ENVIRONMENT).stdout

    (tmp_path / "state.toml").write_text(EXAMPLE)
    file = tmp_path / "export.toml"
    with server(tmp_path, "--apply", tmp_path / "state.toml") as source:
        application = json.loads(cairn(source, "key", "create", "--app", "gallery", "--bucket", "photos", "--json"))
        exported = cairn(source, "export")
        assert json.loads(cairn(source, "export", "--json"))["buckets"]["photos"]["quota"] == "100GiB"
        manual = json.loads(cairn(source, "user", "add", "manual", "--json"))
        cairn(source, "key", "add", "manual", "--expires", "2999-01-01T00:00:00Z")
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Date": "2999-01-01T00:00:00Z"}}
        configuration = {"Rules": [rule]}
        client(source, ROOT).put_bucket_lifecycle_configuration(Bucket="backups", LifecycleConfiguration=configuration)
        file.write_text(cairn(source, "export"))
        assert cairn(source, "apply", file).startswith("No changes")
    for omitted in "the lifecycle rules", "the key", "the right to create":
        assert f"# Not exported: {omitted}" in file.read_text()
    assert not any(secret in file.read_text() for secret in (SECRET, ROOT.secret_key, manual["secret_key"]))

    file.write_text(re.sub(r'user = "\w+"', r'\g<0>\nsecret_env = "APP_SECRET"', exported))
    (tmp_path / "copy").mkdir()
    with server(tmp_path / "copy", "--apply", file) as copy:
        assert cairn(copy, "export") == exported
        assert cairn(copy, "apply", tmp_path / "state.toml").startswith("No changes")
        client(copy, Keys(application["access_key"], SECRET)).put_object(Bucket="photos", Key="a")
        assert "policy_only = true" in exported
        file.write_text("[users.gallery]\ninline_policies = {}")
        assert "remove application" in cairn(copy, "apply", file, "--yes")
        assert "inline_policies" not in cairn(copy, "export")
