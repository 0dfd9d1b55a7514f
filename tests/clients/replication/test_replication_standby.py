"""Copying settings and identities to a second site: `cairn export`, `cairn replication standby`, and drift."""

import contextlib
import http.server
import json
import subprocess
import threading

import pytest
import requests

from conftest import BINARY
from harness.expect import error
from harness.history import Cairn
from harness.site_pair import LINK, running_pair
from harness.sites import replicate, rule, versioned_bucket
from harness.tools import eventually

FLAGS = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]
TAGS = {"TagSet": [{"Key": "team", "Value": "a"}]}
NO_LISTING = {"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "s3:ListBucket", "Resource": "*"}}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    yield from running_pair(tmp_path_factory.mktemp("pair"))


@pytest.fixture
def new_pair(tmp_path):
    yield from running_pair(tmp_path)


def block_public_policy(s3, bucket, flags):
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=dict.fromkeys(flags, True))


def setting(site, name, bucket):
    return getattr(site.s3, name)(Bucket=bucket) | {"ResponseMetadata": None}


@pytest.mark.parametrize("flags", [FLAGS[3:], FLAGS], ids=["restricted", "all"])
def test_an_export_keeps_a_blocked_bucket_blocked_and_names_what_it_leaves_out(pair, tmp_path, flags):
    primary, standby = pair
    bucket = versioned_bucket(primary.s3)
    block_public_policy(primary.s3, bucket, flags)
    primary.s3.put_bucket_tagging(Bucket=bucket, Tagging=TAGS)
    primary.s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    exported, file = primary.command("export"), tmp_path / "state.toml"
    (table,) = [table for table in exported.stdout.split("\n\n") if table.startswith(f"[buckets.{bucket}]")]
    file.write_text(table)
    steps = [change["setting"].split(".")[-1] for change in standby.report("apply", file)["changes"]]

    standby.s3.put_object(Bucket=bucket, Key="secret", Body=b"secret")
    assert requests.get(f"{standby.url}/{bucket}/secret", timeout=30).status_code == 403
    assert steps.index("public_access_block") < steps.index("policy")
    for name in ["get_public_access_block", "get_bucket_policy"]:
        assert setting(standby, name, bucket) == setting(primary, name, bucket)
    for site in pair:
        again = [BINARY, "apply", "-", "--endpoint", site.url]
        assert "No changes" in subprocess.check_output(again, input=table, env=site.environment, text=True)
    for text in (table, exported.stderr):
        assert "the settings that a file cannot declare (tags, website)" in text


def test_a_standby_gets_the_settings_and_identities_and_a_second_run_changes_nothing(pair):
    primary, standby = pair
    owner, guest, iam = primary.add_user("owner"), primary.new_keys("user", "add", "guest"), primary.iam()
    limited = primary.add_user("limited")
    iam.create_group(GroupName="blind", Path="/teams/")
    policy = iam.create_policy(PolicyName="no-listing", PolicyDocument=json.dumps(NO_LISTING))["Policy"]["Arn"]
    iam.attach_group_policy(GroupName="blind", PolicyArn=policy)
    iam.add_user_to_group(GroupName="blind", UserName="limited")
    iam.put_user_policy(UserName="guest", PolicyName="own", PolicyDocument=json.dumps(NO_LISTING))
    iam.tag_user(UserName="guest", Tags=TAGS["TagSet"])
    disabled, of_root = primary.new_keys("key", "add", "owner"), primary.new_keys("key", "add", "root")
    primary.command("key", "disable", disabled.access_key)

    s3 = primary.signed(owner)
    bucket = versioned_bucket(s3, lock=True)
    root_ids = [site.s3.list_buckets()["Owner"]["ID"] for site in pair]
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    s3.put_bucket_acl(Bucket=bucket, GrantRead=f"id={root_ids[0]}")
    block_public_policy(s3, bucket, FLAGS)
    s3.put_bucket_tagging(Bucket=bucket, Tagging=TAGS)
    cors = {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=cors)
    encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=encryption)
    expiry = {"Status": "Enabled", "Filter": {}, "Expiration": {"Date": "2099-01-01T00:00:00Z"}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [expiry]})
    logs = {"LoggingEnabled": {"TargetBucket": versioned_bucket(s3), "TargetPrefix": ""}}
    s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus=logs)
    primary.command("quota", bucket, "--objects", "99")
    primary.command("grant", "guest", "read", f"s3://{bucket}/shared*")
    s3.put_object(Bucket=bucket, Key="shared", Body=b"before the standby")

    command = ["replication", "standby", "standby", bucket]
    planned = primary.report(*command, "--dry-run")
    assert not standby.accepts(owner)
    done = primary.report(*command)
    assert done["changes"] == planned["changes"] and owner.secret_key not in json.dumps(done)
    assert {f"buckets.{bucket}.logging", f"keys.{of_root.access_key} (of root)"} <= set(done["left_out"])
    assert primary.report(*command)["changes"] == []
    primary.wait_until_sent(bucket)
    primary.command("replication", "verify", bucket)

    names = ["policy", "tagging", "cors", "encryption", "lifecycle_configuration", "ownership_controls", "versioning"]
    for name in ["get_public_access_block", "get_object_lock_configuration", *(f"get_bucket_{one}" for one in names)]:
        assert setting(standby, name, bucket) == setting(primary, name, bucket)
    acl = standby.s3.get_bucket_acl(Bucket=bucket)
    assert (acl["Owner"]["ID"], [one["Grantee"]["ID"] for one in acl["Grants"]]) == (owner.user_id, root_ids[1:])
    assert standby.report("quota", bucket)["objects"] == 99
    assert standby.iam().list_user_tags(UserName="guest")["Tags"] == TAGS["TagSet"]
    assert "has ACLs enabled" in done["warnings"][0]
    with error("AccessDenied", 403):
        standby.signed(guest).get_object(Bucket=bucket, Key="shared")
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    enforced = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=enforced)
    assert primary.report(*command, "--overwrite")["warnings"] == []
    for keys in (owner, guest, limited):
        copy = standby.signed(keys).get_object(Bucket=bucket, Key="shared")
        assert copy["Body"].read() == b"before the standby"
    with error("AccessDenied", 403):
        standby.signed(limited).list_objects_v2(Bucket=bucket)
    assert not standby.accepts(disabled) and not standby.accepts(of_root)
    assert requests.get(f"{standby.url}/{bucket}/shared", timeout=30).status_code == 403

    link = standby.signed(LINK)
    with error("AccessDenied", 403):
        link.delete_object(Bucket=bucket, Key="shared", VersionId=copy["VersionId"])
    with error("AccessDenied", 403):
        link.delete_public_access_block(Bucket=bucket)
    as_link = {"CAIRN_TARGET_ACCESS_KEY": LINK.access_key, "CAIRN_TARGET_SECRET_KEY": LINK.secret_key}
    assert "needs its root keys" in primary.command(*command, ok=False, **as_link).stderr

    audit = primary.directory / "audit"
    (line,) = eventually(lambda: [one for one in audit.read_text().split("\n") if f"secrets/{owner.access_key}" in one])
    assert json.loads(line).items() >= {"user": "root", "target_access_key": owner.access_key}.items()
    for file in (audit, primary.directory / "log", standby.directory / "log"):
        assert owner.secret_key not in file.read_text()


@pytest.mark.full
def test_a_standby_with_other_defaults_is_reported(pair):
    primary, _ = pair
    s3 = primary.signed(primary.keys)
    s3.create_bucket(Bucket="from-minio")
    primary.command("config", "set", "minio-defaults", "on")
    primary.command("config", "set", "own-buckets", "off")
    try:
        flags = ["from-minio", "--enable-versioning", "--dry-run"]
        done = primary.command("replication", "standby", "standby", *flags)
        assert "cairn config set minio-defaults on" in done.stdout + done.stderr
        assert "cairn config set own-buckets off" in done.stdout + done.stderr
    finally:
        primary.command("config", "set", "minio-defaults", "off")
        primary.command("config", "set", "own-buckets", "on")
        s3.delete_bucket(Bucket="from-minio")


def test_verify_reports_drift_and_only_overwrite_removes_it(pair):
    primary, standby = pair
    bucket, leaked, gone = versioned_bucket(primary.s3), primary.add_user("app"), primary.add_user("gone")
    revoked, replaced = primary.new_keys("key", "add", "app"), primary.add_user("again")
    renamed = primary.add_user("before")
    command, verify = ["replication", "standby", "standby", bucket], ["replication", "verify", bucket]
    primary.command(*command)
    assert primary.report(*verify)["drift"] == []

    primary.command("key", "remove", revoked.access_key)
    for name in ("gone", "again"):
        primary.command("user", "remove", name)
    fresh = [primary.new_keys("key", "set", leaked.access_key, "--new-secret"), primary.add_user("again")]
    primary.iam().update_user(UserName="before", NewUserName="after")
    block_public_policy(primary.s3, bucket, FLAGS)
    standby.s3.put_bucket_tagging(Bucket=bucket, Tagging=TAGS)
    local = standby.add_user("monitor")

    items = {f"keys.{revoked.access_key}", f"buckets.{bucket}"}
    items |= {f"users.{name}" for name in ["app", "gone", "again", "before", "monitor"]}
    assert {line.split()[0] for line in primary.report(*verify, ok=False)["drift"]} == items
    assert "Not compared: identities" in primary.command(*verify, CAIRN_TARGET_ACCESS_KEY="").stdout
    assert "identities" in primary.report(*verify, CAIRN_TARGET_ACCESS_KEY="")["not_compared"][0]
    before, refusal = standby.command("export").stdout, primary.command(*command, ok=False).stderr
    terminal, keys = Cairn(primary.url, primary.keys), standby.keys
    terminal.env |= {"CAIRN_TARGET_ACCESS_KEY": keys.access_key, "CAIRN_TARGET_SECRET_KEY": keys.secret_key}
    question = terminal.fails(*command, "--overwrite", typed="no")
    assert all(item in question for item in [*items, "canceled; nothing was changed"])
    assert all(item in refusal for item in items) and standby.command("export").stdout == before

    own = ["--except", f"users.monitor,buckets.{bucket}.tags"]
    terminal(*command, "--overwrite", "--yes", *own, typed="no")
    primary.command(*verify, *own)
    assert not any(standby.accepts(keys) for keys in (leaked, gone, revoked, replaced))
    assert all(standby.accepts(keys) for keys in (*fresh, renamed, local))
    assert standby.s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == TAGS["TagSet"]
    assert setting(standby, "get_public_access_block", bucket) == setting(primary, "get_public_access_block", bucket)
    standby.command("user", "remove", "monitor")


def test_one_buckets_problem_blocks_neither_revocations_nor_other_buckets(pair):
    primary, standby = pair
    command = ["replication", "standby", "standby", "--overwrite", versioned_bucket(primary.s3)]
    user = primary.add_user("dismissed")
    primary.command(*command)
    primary.command("user", "disable", "dismissed")
    primary.s3.create_bucket(Bucket="scratch")
    new, filled = versioned_bucket(primary.s3), versioned_bucket(primary.s3, standby.s3)
    standby.s3.put_object(Bucket=filled, Key="theirs")
    foreign = versioned_bucket(primary.s3, standby.signed(user))
    skipped = ["scratch", filled, foreign, "deleted"]

    planned = primary.report(*command, new, *skipped, "--dry-run", ok=False)
    assert standby.accepts(user)
    done = primary.command(*command, new, *skipped, "--json", ok=False)
    assert not standby.accepts(user)
    assert json.loads(done.stdout) == planned | {"dry_run": False} and len(planned["problems"]) == len(skipped)
    assert all(name in done.stderr for name in skipped)
    assert "Status" not in primary.s3.get_bucket_versioning(Bucket="scratch")
    assert primary.backlog(new) and standby.signed(LINK).list_objects_v2(Bucket=new)
    for name in (filled, foreign):
        with error("AccessDenied", 403):
            standby.signed(LINK).put_object(Bucket=name, Key="replica")
        with error("ReplicationConfigurationNotFoundError", 404):
            primary.s3.get_bucket_replication(Bucket=name)


def test_verify_names_roots_keys_and_what_only_the_standby_has(pair):
    primary, standby = pair
    bucket, deleted = versioned_bucket(primary.s3), versioned_bucket(primary.s3)
    command, verify = ["replication", "standby", "standby", "--overwrite", bucket], ["replication", "verify", bucket]
    here, there = (site.new_keys("key", "add", "root") for site in pair)
    primary.command(*command, deleted)
    primary.s3.delete_bucket(Bucket=deleted)
    standby.iam().create_group(GroupName="leftover")

    shown, left_out = primary.command(*verify).stdout, primary.report(*command)["left_out"]
    assert "no drift" not in shown and primary.keys.access_key not in shown
    (line,) = [line for line in shown.splitlines() if here.access_key in line]
    assert "does not work at standby" in line and "its own user" in line and not standby.accepts(here)
    for item in (f"buckets.{deleted}", "groups.leftover", f"keys.{there.access_key} (of root)"):
        assert f"{item} exists only at standby" in shown and f"{item} (only at standby)" in left_out
    warnings = " ".join(primary.report(*verify, "--except", f"buckets.{deleted}")["warnings"])
    assert here.access_key in warnings and deleted not in warnings
    assert here.access_key in standby.command("replication", "failover", "primary", bucket, "--dry-run").stderr


def test_an_alias_stands_for_the_target_only_if_it_has_its_url(pair, tmp_path):
    primary, standby = pair
    bucket, variables = versioned_bucket(primary.s3), {"XDG_CONFIG_HOME": str(tmp_path), "CAIRN_TARGET_ACCESS_KEY": ""}

    def set_alias(name, site, keys):
        primary.command("alias", "set", name, site.url, keys.access_key, keys.secret_key, **variables)

    def replication(*words, ok=True):
        return standby.command("replication", *words, ok=ok, **variables)

    for name, site in [("primary", primary), ("standby", primary), ("remote", standby)]:
        set_alias(name, site, site.keys)
    command, verify = ["standby", "standby", bucket, "--alias", "primary"], ["verify", f"primary/{bucket}"]
    assert f"no keys for standby at {standby.url}" in replication(*command, ok=False).stderr
    assert "but the target standby is" in replication(*command, "--target-alias", "primary", ok=False).stderr
    replication(*command, "--overwrite", "--target-alias", "remote")
    standby.s3.head_bucket(Bucket=bucket)
    assert "Not compared: identities" in replication(*verify).stdout
    named = standby.command("replication", "verify", f"primary/{bucket}", "--target-alias", "remote", **variables)
    assert "Identities and bucket settings at standby" in named.stdout
    set_alias("standby", standby, standby.keys)
    assert "Identities and bucket settings at standby" in replication(*verify).stdout

    set_alias("primary", primary, primary.new_keys("user", "add", "auditor"))
    statement = {"Effect": "Allow", "Action": ["admin:ServerInfo", "admin:ReplicationDiff"], "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": statement})
    primary.iam().put_user_policy(UserName="auditor", PolicyName="verify", PolicyDocument=policy)
    assert "only root can read" in replication(*verify).stdout


@contextlib.contextmanager
def refusing(site, word):
    """The URL of a proxy for `site`, which refuses the changes whose path contains `word`."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, content = 400, b"<Error><Code>InvalidRequest</Code><Message>Refused.</Message></Error>"
            if self.command == "GET" or word not in self.path:
                url, headers = site.url + self.path, dict(self.headers)
                response = requests.request(self.command, url, data=body, headers=headers, timeout=30)
                status, content = response.status_code, response.content
            self.send_response(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_PUT = do_POST = do_DELETE = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.mark.full
def test_a_failed_change_or_an_outdated_exception_does_not_block_revocations(new_pair):
    primary, standby = new_pair
    command = ["replication", "standby", "standby", "--overwrite"]
    users = {name: primary.add_user(name) for name in ("anna", "ben", "carl")}
    versioned_bucket(primary.s3, name="photos")
    primary.command(*command)

    for name in ("first", "second"):
        versioned_bucket(primary.s3, name=name)
    primary.command("user", "disable", "carl")
    assert "matches nothing" in primary.command(*command, "--except", "buckets.firs", ok=False).stderr
    assert not standby.accepts(users["carl"]) and len(standby.s3.list_buckets()["Buckets"]) == 1

    with refusing(standby, "first") as url:
        assert "buckets.first: failed to create" in primary.command(*command, "--target-endpoint", url, ok=False).stderr
    assert {queue["bucket"] for queue in primary.report("replication", "status")["buckets"]} == {"photos", "second"}

    for name in ("anna", "ben"):
        primary.command("user", "disable", name)
    with refusing(standby, "anna") as url:
        assert "users.anna: failed to disable" in primary.command(*command, "--target-endpoint", url, ok=False).stderr
    assert not standby.accepts(users["ben"])
    primary.command(*command)
    primary.command("replication", "verify")


@pytest.mark.full
def test_a_user_who_cannot_be_copied_does_not_block_revocations(new_pair):
    primary, standby = new_pair
    command = ["replication", "standby", "standby", "--overwrite"]
    disabled, rotated, renamed, owner = map(primary.add_user, ["disabled", "rotated", "renamed", "owner"])
    removed, kept = (primary.new_keys("key", "add", "renamed") for _ in range(2))
    versioned_bucket(primary.s3)
    primary.command(*command)
    bucket = versioned_bucket(standby.signed(owner))
    primary.command("user", "remove", "owner")
    namesake = [primary.add_user("owner"), primary.new_keys("key", "add", "owner")]
    primary.command("user", "disable", "disabled")
    primary.command("key", "remove", removed.access_key)
    fresh = primary.new_keys("key", "set", rotated.access_key, "--new-secret")
    primary.iam().update_user(UserName="renamed", NewUserName="other")

    assert "need --overwrite" in primary.command(*command[:-1], ok=False).stderr and standby.accepts(disabled)
    assert "a different user of this name owns" in primary.command(*command, ok=False).stderr
    assert not any(standby.accepts(keys) for keys in (disabled, rotated, removed, owner, *namesake))
    assert all(standby.accepts(keys) for keys in (fresh, renamed, kept, LINK))
    standby.s3.delete_bucket(Bucket=bucket)
    primary.command(*command)
    assert "no drift" in primary.command("replication", "verify").stdout


@pytest.mark.full
def test_a_standby_is_refused_before_its_first_change(new_pair, tmp_path):
    primary, standby = new_pair
    user = primary.add_user("waiting")
    primary.s3.create_bucket(Bucket="plain")
    block_public_policy(primary.s3, "plain", FLAGS)
    taken, partial = versioned_bucket(primary.s3, standby.s3), versioned_bucket(primary.s3)
    standby.s3.put_object(Bucket=taken, Key="theirs")
    replicate(primary.s3, partial, rule("standby", partial, Filter={"Prefix": "public/"}))
    secure = standby.url.replace("http", "https")
    for words, reason in [
        (["typo"], "there is no target typo"),
        (["standby", "typo"], "there is no bucket typo"),
        (["standby", "plain"], "pass --enable-versioning"),
        (["standby", taken, "--overwrite"], "already has objects there"),
        (["standby", partial], "only a part of it"),
        (["standby", "plain", "--except", "buckets.plain.public_access_block"], "could become public"),
        (["standby", "plain", "--enable-versioning", "--except", "users.waitin"], "matches nothing"),
        (["standby", "--target-endpoint", secure, "--target-ca", tmp_path / "absent.pem"], "absent.pem"),
    ]:
        assert reason in primary.command("replication", "standby", *words, ok=False).stderr
    itself = {"CAIRN_TARGET_ENDPOINT": primary.url, "CAIRN_TARGET_SECRET_KEY": primary.keys.secret_key}
    assert "this cluster itself" in primary.command("replication", "standby", "standby", ok=False, **itself).stderr
    assert not standby.accepts(user)

    primary.command("replication", "standby", "standby", "s3://plain", taken, "--enable-versioning", "--adopt")
    assert "no target typo" in primary.command("replication", "status", "--target", "typo", ok=False).stderr
    assert standby.accepts(user)
    assert "is the primary" in standby.command("replication", "standby", "primary", "plain", ok=False).stderr
    assert "is the primary" in primary.command("replication", "failover", "standby", "plain", ok=False).stderr
    assert "has not taken over" in standby.command("replication", "failback", "primary", "plain", ok=False).stderr
