"""`cairn import` from a real MinIO, while it is written to, and from a real Garage, by the commands of docs/guide/migration.md."""

import concurrent.futures
import datetime
import http.server
import json
import os
import random
import secrets
import threading

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Keys
from harness.garage_server import running_garage
from harness.minio_server import running_minio
from harness.pages import answers, follow, program, section
from harness.imports import plan_then_import
from s3.encryption.test_secrets import store
from harness.tools import eventually, run

pytestmark = pytest.mark.full

# Of the form that Garage demands.
OLD = Keys(f"GK{secrets.token_hex(12)}", secrets.token_hex(32))
KEYS = ["a b+c%25", "ä/日本", "dir/file", "dir.txt", "dir-2/file", "q?&=#<>"]


@pytest.fixture
def webhook():
    class Takes(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            server.posted.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response_only(200)
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Takes) as server:
        server.url, server.posted = f"http://127.0.0.1:{server.server_port}", []
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def mc(minio, tmp_path):
    alias = minio.url.replace("://", f"://{OLD.access_key}:{OLD.secret_key}@")
    environment = os.environ | {"MC_HOST_old": alias, "HOME": str(tmp_path)}

    def mc(words, ok=True):
        return run(program("mc"), *words.split(), env=environment, ok=ok).returncode == 0

    # MinIO loads its identities and its targets of events in the background.
    eventually(lambda: mc("admin policy info old readonly", ok=None))
    return mc


@pytest.fixture
def minio(tmp_path, webhook):
    variables = {"MINIO_NOTIFY_WEBHOOK_ENABLE_HOOK": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_HOOK": webhook.url}
    with running_minio(tmp_path, OLD, **variables) as service:
        yield service


@pytest.fixture
def garage(tmp_path):
    with running_garage(tmp_path, OLD) as service:
        yield service


@pytest.fixture
def new(store):
    store.disks = store.disks[:1]
    return store.start()


def variables(old, new):
    return {
        "OLD": old.url,
        "CAIRN_SOURCE_ACCESS_KEY": old.keys.access_key,
        "CAIRN_SOURCE_SECRET_KEY": old.keys.secret_key,
        "CAIRN_ENDPOINT": new.url,
        "CAIRN_ROOT_ACCESS_KEY": new.keys.access_key,
        "CAIRN_ROOT_SECRET_KEY": new.keys.secret_key,
    }


def take_over(old, new, *flags, kind="minio", ok=True):
    done = run(BINARY, "import", kind, old.url, *flags, "--json", env=os.environ | variables(old, new), ok=ok)
    assert "-secret" not in done.stdout + done.stderr
    return json.loads(done.stdout)


def switch(old, new, directory, kind="minio"):
    steps = section("guide/migration.md", "Switch") + section("guide/migration.md", "Get a signed report")
    follow(steps.replace("import minio", f"import {kind}"), directory, variables(old, new))


def fill(s3, bucket, **more):
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), ContentType="text/x", Metadata={"m": "1 2"}, **more)
    at = {"Bucket": bucket, "Key": "parts"}
    at["UploadId"] = s3.create_multipart_upload(**at, ContentType="text/y")["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**at, PartNumber=number, Body=os.urandom(size))["ETag"]}
        for number, size in enumerate([(5 << 20) + 7, 12], 1)
    ]
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def read(s3, **at):
    got = s3.get_object(**at)
    fields = ("ETag", "ContentType", "Metadata", "TagCount", "ObjectLockMode", "ObjectLockRetainUntilDate")
    return at["Key"], hash(got["Body"].read()), *map(got.get, fields)


def objects(s3, bucket):
    keys = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket).search("Contents[].Key")
    return [read(s3, Bucket=bucket, Key=key) for key in sorted(keys)]


def history(s3, bucket):
    listed = s3.get_paginator("list_object_versions").paginate(Bucket=bucket).build_full_result()
    versions = [read(s3, Bucket=bucket, Key=one["Key"], VersionId=one["VersionId"]) for one in listed["Versions"]]
    return versions, [(marker["Key"], marker["IsLatest"]) for marker in listed.get("DeleteMarkers", [])]


def test_minio_is_taken_over_while_it_is_written_to(minio, mc, new, tmp_path):
    there, here = minio.client(), new.client()
    there.create_bucket(Bucket="plain")
    there.create_bucket(Bucket="kept", ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=1)
    fill(there, "plain", Tagging="k=v")
    fill(there, "kept", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    there.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::plain/dir/*"}
    there.put_bucket_policy(Bucket="plain", Policy=json.dumps({"Version": "2012-10-17", "Id": "a", "Statement": [public]}))
    (tmp_path / "file").write_text("1")
    mc(f"cp --attr city=Köln {tmp_path}/file old/plain/")
    stop, chance = threading.Event(), random.Random(1)

    def change():
        at = {"Bucket": chance.choice(["plain", "kept"]), "Key": f"busy/{chance.randrange(10)}"}
        there.put_object(**at, Body=chance.randbytes(chance.choice([100, 50_000])))
        if chance.random() < 0.2:
            there.delete_object(**at)

    def write():
        # Bounded, so that a slow machine does not get ever more to copy.
        for _ in range(1000):
            if not stop.wait(0.01):
                change()

    for _ in range(40):
        change()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            # A key that changes all the time may fail these runs.
            runs = [take_over(minio, new, ok=None) for _ in range(3)]
        finally:
            stop.set()
        writer.result()
    assert sum(told["versions_copied"] for told in runs) > 2 * len(KEYS), runs
    for _ in range(20):
        change()
    there.delete_object_tagging(Bucket="plain", Key="dir.txt")
    there.copy_object(Bucket="plain", Key="dir/file", CopySource="plain/dir/file", MetadataDirective="REPLACE", ContentType="text/z")
    there.put_object_tagging(Bucket="kept", Key="parts", Tagging={"TagSet": [{"Key": "late", "Value": "1"}]})

    switch(minio, new, tmp_path)
    # The report has taken the two spellings of its metadata for the same.
    for s3 in (there, here):
        s3.delete_object(Bucket="plain", Key="file")
    assert objects(here, "plain") == objects(there, "plain")
    assert history(here, "kept") == history(there, "kept")
    assert here.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"] == [rule]
    eventually(lambda: answers(f"{new.url}/plain/dir/file"))
    assert not answers(f"{new.url}/plain/dir.txt")


def allowed(call, **at):
    try:
        call(Bucket="shared", **at)
    except ClientError as refusal:
        assert refusal.response["ResponseMetadata"]["HTTPStatusCode"] == 403
        return False
    return True


def rights(service, name, secret=None):
    """Which of the objects `a` and `b` a key reads, with or without naming the version."""
    get = service.client(Keys(name, secret or f"{name}-secret")).get_object
    return "".join(key for key in "ab" if allowed(get, Key=key) or allowed(get, Key=key, VersionId="null"))


def statement(effect, key, **more):
    return {"Effect": effect, "Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::shared/{key}"} | more


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Id": "a", "Statement": statements})


@pytest.fixture
def policy(minio, mc, tmp_path):
    there = minio.client()
    there.create_bucket(Bucket="shared")
    for key in "ab":
        there.put_object(Bucket="shared", Key=key, Body=key)

    def create(name, effect, key, **more):
        (tmp_path / name).write_text(document(statement(effect, key, **more)))
        mc(f"admin policy create old {name} {tmp_path / name}")
        return tmp_path / name

    return create


def test_the_keys_of_minio_open_here_what_they_opened_there(minio, mc, policy, new):
    only_a = policy("only-a", "Allow", "a")
    policy("not-a", "Deny", "a")
    policy("readonly", "Allow", "b")
    for user, attached in {"ann": "readwrite", "bob": "readwrite", "cyd": "readonly", "dan": "readwrite", "off": "readwrite"}.items():
        mc(f"admin user add old {user} {user}-secret")
        mc(f"admin policy attach old {attached} --user {user}")
    for group, member, attached in [("barred", "bob", "not-a"), ("idle", "dan", "only-a")]:
        mc(f"admin group add old {group} {member}")
        mc(f"admin policy attach old {attached} --group {group}")
    ends = f"{datetime.date.today() + datetime.timedelta(days=30)}T12:00:00Z"
    narrow = f"ann --policy {only_a} --expiry {ends}"
    for key, of in {"narrow": narrow, "bobs": "bob", "dans": "dan", "roots": OLD.access_key, "dead": "ann"}.items():
        mc(f"admin user svcacct add old {of} --access-key {key} --secret-key {key}-secret")
    for words in ("user disable old off", "user svcacct disable old dead", "group disable old idle"):
        mc(f"admin {words}")

    assert take_over(minio, new)["problems"] == ["user dan: imported as disabled, because its group idle is disabled"]
    expected = {"ann": "ab", "bob": "b", "cyd": "b", "narrow": "a", "bobs": "b", "roots": "ab"}
    expected |= dict.fromkeys(["dan", "dans", "off", "dead"], "")
    for service in (minio, new):
        assert {name: rights(service, name) for name in expected} == expected
        with pytest.raises(ClientError, match="AccessDenied"):
            service.client(Keys("cyd", "cyd-secret")).create_bucket(Bucket="of-cyd")
    assert take_over(minio, new)["identities_copied"] == 0

    for words in ("user add old cyd other-secret", "group rm old barred bob", "user svcacct disable old narrow", "user svcacct rm old roots"):
        mc(f"admin {words}")
    assert "user cyd: it already exists in the target and differs; see --overwrite" in take_over(minio, new, ok=False)["problems"]
    assert rights(new, "cyd") == "b"
    assert take_over(minio, new, "--overwrite")["problems"][1:] == ["service account roots: it is in the target, but not in the source"]
    assert [rights(new, "cyd"), rights(new, "cyd", "other-secret"), rights(new, "bobs"), rights(new, "narrow")] == ["", "b", "ab", ""]


def test_a_dry_run_imports_no_identity(minio, mc, policy, new):
    policy("limited", "Allow", "*")
    mc("admin user add old ann ann-secret")
    mc("admin policy attach old limited --user ann")
    mc("admin group add old staff ann")
    mc("admin user svcacct add old ann --access-key backup --secret-key backup-secret")
    planned = plan_then_import(minio, new, kind="minio")
    assert {"import group staff", "import policy limited", "import service account backup", "import user ann"} <= set(planned)
    mc("admin user svcacct edit old backup --secret-key another-secret")
    assert plan_then_import(minio, new, "--overwrite", kind="minio") == ["import service account backup"]


def test_minio_forms_are_imported_and_lost_rights_are_reported(minio, mc, new, tmp_path):
    statements = [
        {"Sid": "all-objects", "Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::*-logs/*"]},
        {"Effect": "Allow", "Action": ["sts:AssumeRoleWithWebIdentity"]},
    ]
    (tmp_path / "objects").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    mc(f"admin policy create old objects {tmp_path / 'objects'}")
    for _ in range(2):
        notices = [line for line in take_over(minio, new)["not_copied"] if line.startswith("policy ")]
        assert len(notices) == 1 and notices[0].endswith("s3:ListBucketVersions (add that action in MinIO, and import with --overwrite)"), notices


def test_nobody_comes_without_a_policy_that_denies(minio, mc, policy, new):
    # Cairn cannot evaluate this key.
    policy("not-a", "Deny", "a", Condition={"StringEquals": {"aws:groups": "barred"}})
    mc("admin user add old bob bob-secret")
    mc("admin policy attach old readwrite --user bob")
    mc("admin group add old barred bob")
    mc("admin policy attach old not-a --group barred")
    mc("admin user svcacct add old bob --access-key bobs --secret-key bobs-secret")
    problems = take_over(minio, new, ok=False)["problems"]
    assert [line.split(":")[0] for line in problems] == ["policy not-a", "group barred", "user bob", "service account bobs"]
    assert rights(new, "bob") == rights(new, "bobs") == ""


def test_what_minio_denies_is_denied_here(minio, mc, policy, new, tmp_path):
    policy("ann", "Deny", "a", Action=["s3:*Object", "s3:GetObjectTagging"])
    policy("bob", "Deny", "*", Action="s3:*")
    policy("cyd", "Deny", "a", Condition={"StringEquals": {"aws:userid": "cyd"}})
    policy("dan", "Deny", "${aws:userid}")
    policy("eve", "Deny", "a/*", Action="s3:*")
    users = ["ann", "bob", "cyd", "dan", "eve"]
    for user in users:
        mc(f"admin user add old {user} {user}-secret")
        mc(f"admin policy attach old readwrite {user} --user {user}")
    no_reads = tmp_path / "no-reads"
    no_reads.write_text(document(statement("Allow", "*", Action="s3:*"), statement("Deny", "*")))
    mc(f"admin user svcacct add old eve --policy {no_reads} --access-key eves --secret-key eves-secret")
    take_over(minio, new)
    assert take_over(minio, new)["identities_copied"] == 0
    for service in (minio, new):
        assert [rights(service, name) for name in [*users, "eves"]] == ["b", "", "b", "ab", "ab", ""]
        ann, bob, _, dan, eve = (service.client(Keys(name, f"{name}-secret")) for name in users)
        assert not allowed(ann.delete_object, Key="a", VersionId="null")
        assert not allowed(ann.get_object_tagging, Key="a", VersionId="null")
        assert not allowed(bob.list_objects_v2) and not allowed(bob.delete_bucket_lifecycle)
        assert not allowed(dan.put_object, Key="dan")
        assert allowed(eve.list_objects_v2)


def test_a_bucket_policy_denies_versions_too(minio, policy, new):
    public = statement("Allow", "*", Principal="*", Action="s3:*")
    minio.client().put_bucket_policy(Bucket="shared", Policy=document(public, statement("Deny", "a", Principal="*", Action="s3:GetObject")))
    take_over(minio, new)
    for service in (minio, new):
        eventually(lambda: answers(f"{service.url}/shared/b?versionId=null"))
        assert not answers(f"{service.url}/shared/a?versionId=null")


def test_a_user_of_an_earlier_run_is_disabled_when_its_policy_is_refused(minio, mc, policy, new):
    mc("admin user add old bob bob-secret")
    mc("admin policy attach old readwrite --user bob")
    mc("admin user svcacct add old bob --access-key bobs --secret-key bobs-secret")
    take_over(minio, new)
    policy("both", "Deny", "a", Condition={"StringLike": {"aws:userid": "b*", "aws:username": "*b"}})
    mc("admin policy attach old both --user bob")
    assert "policy both: a condition has both aws:userid and aws:username" in take_over(minio, new, ok=False)["problems"]
    assert rights(new, "bob") == rights(new, "bobs") == "ab"
    take_over(minio, new, "--overwrite", ok=False)
    eventually(lambda: rights(new, "bob") == rights(new, "bobs") == "")


def test_the_switch_fails_while_what_was_revoked_is_in_force_here(minio, mc, policy, new, tmp_path):
    mc("admin user add old bob bob-secret")
    mc("admin user svcacct add old bob --access-key bobs --secret-key bobs-secret")
    mc("anonymous set download old/shared")
    take_over(minio, new)
    mc("admin user rm old bob")
    mc("anonymous set none old/shared")
    key, report = tmp_path / "key.pem", tmp_path / "report"
    run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    told = take_over(minio, new, "--delete", "--overwrite", "--report", report, "--signing-key", key, ok=False)
    assert [line.split(": it is")[0] for line in told["problems"]] == ["user bob", "service account bobs", "shared: policy"]
    assert told["failed"] == 3 and not json.loads(report.read_text().splitlines()[-1])["complete"]
    mc(f"alias set --api s3v4 -- new {new.url} {new.keys.access_key} {new.keys.secret_key}")
    mc("admin user svcacct disable new bobs")
    mc("admin user disable new bob")
    new.client().delete_bucket_policy(Bucket="shared")
    switch(minio, new, tmp_path)


def test_notifications_fail_the_import_until_their_target_is_here(minio, mc, webhook, new, store):
    mc("mb old/watched")
    eventually(lambda: mc("event add old/watched arn:minio:sqs::HOOK:webhook --suffix .jpg", ok=None))
    mc("event add old/watched arn:minio:sqs::HOOK:webhook --suffix .png --event delete")
    told = take_over(minio, new, kind="s3", ok=False)
    assert told["failed"] == 1 and told["problems"][0].startswith("watched: notification:")
    new = store.start("--event-webhook", f"HOOK={webhook.url}")
    take_over(minio, new, kind="s3")
    new.client().put_object(Bucket="watched", Key="new.jpg")
    eventually(lambda: b"watched/new.jpg" in b"".join(webhook.posted))


def test_garage_is_taken_over(garage, new, tmp_path, monkeypatch):
    monkeypatch.setattr("conftest.REGION", "garage")
    there = garage.client(request_checksum_calculation="when_required")
    there.create_bucket(Bucket="plain")
    fill(there, "plain")
    assert take_over(garage, new, "--source-region=garage", kind="s3")["problems"] == []
    there.delete_object(Bucket="plain", Key="dir.txt")
    switch(garage, new, tmp_path, "s3 --source-region=garage")
    assert objects(new.client(), "plain") == objects(there, "plain")


def test_the_client_and_the_benchmark_work_against_minio(minio, tmp_path):
    commands = """
        mkdir up && head -c 17M /dev/urandom > up/large && echo 1 > 'up/a b+ä'
        cairn mb s3://other --with-versioning
        cairn sync up s3://other/one
        cairn mv -r s3://other/one/ s3://other/two
        cairn rm s3://other/two/large
        cairn undo s3://other/two/large
        cairn diff up s3://other/two
        cairn mirror s3://other/two down
        diff -r up down
        curl -fsS "$(cairn share s3://other/two/large)" | cmp - up/large
        cairn rb --force s3://other
        cairn bench put get list --duration 1s --objects 10 --connections 2
    """
    follow(f"```sh{commands}\n```", tmp_path, variables(minio, minio))
