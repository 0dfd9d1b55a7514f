"""What the data fixtures in `tests/fixtures` hold, and how `tests/clients/data_fixture.py` writes one.

A fixture is never edited, so `fill` may only gain content that `test_fixtures.py` checks for the later levels.
"""

import datetime
import hashlib
import json
import os
import pathlib
import subprocess
import tarfile
import tempfile

from conftest import BINARY, Keys, Process, Service
from harness.ports import free_port
from harness.slow_transfers import slow_download
from harness.tools import eventually

LEVELS = [1, 2, 3, 4, 5, 6, 7]
# Long enough to be erasure-coded, and no multiple of a page.
CODED_LEN = 140_001
ROOT = Keys("ROOTROOTROOTROOTROOT", "a-secret-of-the-tests-that-is-long-enough")
BACKUP_KEY = "the backup key of the data fixtures, long enough\n"
KMS_KEYS = "archive: a named key of the data fixtures\n"
SSE_C = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": b"k" * 32}
RETAIN_UNTIL = datetime.datetime(2120, 1, 1, tzinfo=datetime.timezone.utc)
# A part of the least size that S3 allows. It repeats, so the archive stays small.
FIRST_PART = b"p" * (5 << 20)
# The sizes of the objects that the bucket `limited` shares with its snapshot.
SHARED = {"appended": 20_000, "inline": 100, "tagged": 21_000}
READ_PLAIN = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::plain/*"}],
}


def body(name, length=70_000):
    return hashlib.shake_128(name.encode()).digest(length)


class Store:
    """A server in `directory`: with one disk up to level 2, then with three, erasure-coded."""

    def __init__(self, directory, level=LEVELS[-1], restored_from=None, restore_flags=()):
        self.directory = directory
        self.disks = ["disk", "disk-2", "disk-3"] if level >= 3 else ["disk"]
        for name, text in [("kms-keys", KMS_KEYS), ("backup-key", BACKUP_KEY)]:
            (directory / name).write_text(text)
            (directory / name).chmod(0o600)
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
            "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
            "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
            "CAIRN_MASTER_KEY": "the master key of the data fixtures",
            "CAIRN_KMS_KEY_FILE": str(directory / "kms-keys"),
            "CAIRN_BACKUP_KEY_FILE": str(directory / "backup-key"),
            "CAIRN_REPLICATION_ALLOW": "standby=sent,standby=stuck",
            "CAIRN_REPLICATION_KEYS": f"standby={ROOT.access_key}:{ROOT.secret_key}",
            "AWS_ACCESS_KEY_ID": ROOT.access_key,
            "AWS_SECRET_ACCESS_KEY": ROOT.secret_key,
            "CAIRN_RESERVE": "16MiB",
            "CAIRN_CHUNK_SIZE": "64KiB",
        }
        if level >= 3:
            self.environment |= {"CAIRN_CHUNK_SIZE": "192KiB", "CAIRN_REDUNDANCY": "2+1"}
        if restored_from:
            command = [BINARY, "restore", restored_from, *(directory / disk for disk in self.disks), *restore_flags]
            subprocess.run(command, env=os.environ | self.environment, check=True)
        self.start()

    def start(self):
        port = free_port()
        arguments = [
            "server",
            *(self.directory / disk for disk in self.disks),
            "--listen",
            f"127.0.0.1:{port}",
            "--rpc",
            f"127.0.0.1:{free_port()}",
            # The server replicates to itself, so that one fixture has the records of both sides.
            "--replication-target",
            f"standby=http://127.0.0.1:{port}",
        ]
        self.process = Process(arguments, self.environment, port, self.directory / "server.log")

    def s3(self, keys=ROOT):
        return Service(self.process.url, self.process.port, keys, None).client()

    def cairn(self, *arguments, ok=True):
        command = [BINARY, *map(str, arguments), "--endpoint", self.process.url]
        done = subprocess.run(command, env=os.environ | self.environment, capture_output=True, text=True, check=False)
        assert (done.returncode == 0) == ok, done.stdout + done.stderr
        return done.stdout if ok else done.stderr

    def backlogs(self):
        return {
            queue["bucket"]: queue["entries"] for queue in json.loads(self.cairn("status", "--json"))["replication"]
        }


def fill(store):
    """Writes the content. Returns what the server chose: keys and ids."""
    s3 = store.s3()
    s3.create_bucket(Bucket="plain")
    s3.put_object(
        Bucket="plain", Key="small/ü +", Body=body("small", 1000), ContentType="text/plain", Metadata={"a": "b"}
    )
    s3.put_object(Bucket="plain", Key="tagged", Body=body("tagged"), Tagging="class=internal&team=a%20b")
    s3.put_object(Bucket="plain", Key="sse-s3", Body=body("sse-s3"), ServerSideEncryption="AES256")
    s3.put_object(
        Bucket="plain", Key="sse-kms", Body=body("sse-kms"), ServerSideEncryption="aws:kms", SSEKMSKeyId="archive"
    )
    s3.put_object(Bucket="plain", Key="sse-c", Body=body("sse-c"), **SSE_C)
    s3.put_object(Bucket="plain", Key="coded", Body=body("coded", CODED_LEN))
    s3.put_object(Bucket="plain", Key="coded-sse", Body=body("coded-sse", CODED_LEN), ServerSideEncryption="AES256")
    s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "cost", "Value": "42"}]})
    upload = s3.create_multipart_upload(Bucket="plain", Key="open")["UploadId"]
    s3.upload_part(Bucket="plain", Key="open", UploadId=upload, PartNumber=1, Body=FIRST_PART)

    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    versions = [s3.put_object(Bucket="locked", Key="history", Body=body(f"v{n}", 20_000))["VersionId"] for n in (1, 2)]
    marker = s3.delete_object(Bucket="locked", Key="history")["VersionId"]
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": RETAIN_UNTIL}
    s3.put_object(Bucket="locked", Key="retained", Body=body("retained", 100), **lock)
    s3.put_object(Bucket="locked", Key="held", Body=body("held", 100), ObjectLockLegalHoldStatus="ON")

    users = {name: json.loads(store.cairn("user", "add", name, "--json")) for name in ("reader", "owner", "disabled")}
    policy = store.directory / "policy.json"
    policy.write_text(json.dumps(READ_PLAIN))
    store.cairn("policy", "set", "read-plain", policy)
    store.cairn("user", "attach", "reader", "--policy", "read-plain")
    store.cairn("user", "disable", "disabled")
    owner = store.s3(Keys(users["owner"]["access_key"], users["owner"]["secret_key"]))
    owner.create_bucket(Bucket="owned")
    owner.put_object(Bucket="owned", Key="own", Body=body("own", 100))
    return {"upload": upload, "versions": versions, "marker": marker, "users": users}


def fill_history(store):
    """From level 4: a snapshot, a window, a schedule, a fork and an unfinished fork."""
    s3 = store.s3()
    s3.create_bucket(Bucket="past")
    s3.put_object(Bucket="past", Key="inline", Body=body("inline then", 100))
    s3.put_object_annotation(Bucket="past", Key="inline", AnnotationName="note", AnnotationPayload=b"then")
    s3.put_object(Bucket="past", Key="deleted", Body=body("deleted"), ServerSideEncryption="AES256")
    s3.put_object(Bucket="past", Key="purged", Body=body("purged", 100))
    store.cairn("history", "window", "past", "3650d")
    store.cairn("snapshot", "create", "past", "then")
    store.cairn("snapshot", "schedule", "past", "yearly", "--every", "365d", "--keep", "2")
    s3.put_object(Bucket="past", Key="inline", Body=body("inline now", 100))
    s3.put_object(Bucket="past", Key="added", Body=body("added", 100))
    for key in ("deleted", "purged"):
        s3.delete_object(Bucket="past", Key=key)
    store.cairn("history", "purge", "s3://past/purged")
    store.cairn("fork", "past@then", "forked")

    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::past/inline"}
    s3.put_bucket_policy(Bucket="past", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    store.cairn("fork", "past", "unfinished", ok=False)
    s3.delete_bucket_policy(Bucket="past")


def fill_replication(store):
    """From level 4: versions that were sent, their replicas, and a queue whose destination does not exist."""
    s3 = store.s3()
    for bucket in ("sent", "received", "stuck"):
        s3.create_bucket(Bucket=bucket)
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for bucket, destination in [("sent", "received"), ("stuck", "absent")]:
        rule = {
            "Status": "Enabled",
            "Priority": 1,
            "Filter": {},
            "DeleteMarkerReplication": {"Status": "Enabled"},
            "Destination": {"Bucket": f"arn:cairn:replication::standby:{destination}"},
        }
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": [rule]})
        s3.put_object(Bucket=bucket, Key="object", Body=body(bucket, 100))
        s3.delete_object(Bucket=bucket, Key="marker")
    eventually(lambda: store.backlogs() == {"sent": 0, "stuck": 2})


def fill_audit(store):
    """From level 5: changed tags, a verification, and a skipped version."""
    s3 = store.s3()
    s3.put_object_tagging(Bucket="sent", Key="object", Tagging={"TagSet": [{"Key": "changed", "Value": "later"}]})
    eventually(lambda: store.backlogs()["sent"] == 0)
    store.cairn("replication", "verify", "sent")
    s3.put_object(Bucket="stuck", Key="sse-c", Body=body("sse-c", 100), **SSE_C)


def fill_deleted_bucket(store):
    """From level 5: a deleted bucket that its window keeps, with an encryption key of its own."""
    s3 = store.s3()
    s3.create_bucket(Bucket="removed")
    s3.put_bucket_tagging(Bucket="removed", Tagging={"TagSet": [{"Key": "cost", "Value": "7"}]})
    s3.put_object(Bucket="removed", Key="inline", Body=body("removed", 100))
    s3.put_object(Bucket="removed", Key="sealed", Body=body("removed", 20_000), ServerSideEncryption="AES256")
    store.cairn("history", "window", "removed", "3650d")
    store.cairn("rb", "--force", "s3://removed")


def fill_quota(store):
    """From level 5: a quota over bodies that a snapshot shares, and enough newer keys for its listing to skip some."""
    s3 = store.s3()
    s3.create_bucket(Bucket="limited")
    store.cairn("quota", "limited", "--bytes", "50KB")
    for key, length in SHARED.items():
        s3.put_object(Bucket="limited", Key=key, Body=body(key, length))
    store.cairn("snapshot", "create", "limited", "then")
    for key in ("inline", "tagged"):
        s3.put_object_tagging(Bucket="limited", Key=key, Tagging={"TagSet": [{"Key": "changed", "Value": "later"}]})
    s3.put_object(Bucket="limited", Key="appended", Body=b"end", WriteOffsetBytes=SHARED["appended"])
    for number in range(100):
        s3.put_object(Bucket="limited", Key=f"new/{number:02}", Body=b"")


def fill_rounds(store):
    """From level 6: rounds above 0 for all later commits, and a deleted object that a download has held."""
    s3, content = store.s3(), bytes(32 << 20)
    s3.create_bucket(Bucket="collected")
    s3.put_object(Bucket="collected", Key="held", Body=content)
    s3.put_object(Bucket="collected", Key="freed", Body=body("freed", 20_000))
    with slow_download(s3, "collected", "held", content):
        for key in ("held", "freed"):
            s3.delete_object(Bucket="collected", Key=key)
        report = json.loads(store.cairn("gc", "run", "--now", "--yes", "--json"))
    # The identical chunks of `held` count once, so its garbage is less than its length.
    held_bytes = report["deleted"]["bytes"] - 20_000
    assert report["freed_bytes"] > 0 and report["remaining"]["bytes"] == held_bytes > 0, report


def fill_shared_copies(store):
    """From level 6: a copy and a copied part, which share the chunks of a deleted multipart object."""
    s3 = store.s3()
    s3.create_bucket(Bucket="copies")

    def begin(key):
        at = {"Bucket": "copies", "Key": key}
        return at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}

    def complete(upload):
        parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in s3.list_parts(**upload)["Parts"]]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    source, target = begin("source"), begin("part")
    for number, part in enumerate([FIRST_PART, body("last part", 20_000)], 1):
        s3.upload_part(**source, PartNumber=number, Body=part)
    complete(source)
    s3.copy_object(Bucket="copies", Key="whole", CopySource="copies/source")
    first = f"bytes=0-{len(FIRST_PART) - 1}"
    s3.upload_part_copy(**target, PartNumber=1, CopySource="copies/source", CopySourceRange=first)
    complete(target)
    s3.delete_object(Bucket="copies", Key="source")


def fill_conditional_upload(store):
    """From level 7: an open upload that was created with `If-None-Match: *`, and an object that has taken its key."""
    s3, at = store.s3(), {"Bucket": "conditional", "Key": "taken"}
    s3.create_bucket(Bucket="conditional")
    s3.meta.events.register(
        "before-sign.s3.CreateMultipartUpload", lambda request, **_: request.headers.add_header("If-None-Match", "*")
    )
    s3.upload_part(**at, UploadId=s3.create_multipart_upload(**at)["UploadId"], PartNumber=1, Body=b"late")
    s3.put_object(**at, Body=b"first")


def fill_group_layout(store):
    """From level 7: an inline limit, and a pinned group."""
    store.cairn("config", "set", "inline-limit", "100GiB")
    disks = json.loads(store.cairn("status", "--json"))["disks"]
    store.cairn("metadata-group", "pin", "1", *(disk["id"] for disk in disks))


def text(name):
    """Compressible, and long enough for several frames and content-defined chunks."""
    return b"".join(f"line {number} of {name}\n".encode() for number in range(30_000))


def fill_storage_rules(store):
    """From level 4: a default rule, a bucket's rules, and compressed chunks, one with an incompressible frame."""
    s3 = store.s3()
    s3.create_bucket(Bucket="packed")
    store.cairn("config", "set", "average-chunk", "64KiB")
    store.cairn("bucket", "set", "packed", "--compression", "zstd")
    store.cairn("bucket", "set", "packed", "--suffix", ".sql", "--dedup", "content")
    s3.put_object(Bucket="packed", Key="dump.sql", Body=text("dump"))
    s3.put_object(Bucket="packed", Key="mixed", Body=body("mixed", 131_072) + text("mixed"))


def begin_restore(directory):
    """From level 6: a second cluster, which awaits the chunks of the backup. Returns its disks."""
    (directory / "restoring").mkdir()
    store = Store(directory / "restoring", restored_from=directory / "backup", restore_flags=["--metadata-only"])
    assert store.process.stop() == 0
    return [f"restoring/{disk}" for disk in store.disks]


def write(archive):
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        store = Store(directory)
        try:
            fill_rounds(store)
            (directory / "ids.json").write_text(json.dumps(fill(store)))
            fill_history(store)
            fill_replication(store)
            fill_audit(store)
            fill_deleted_bucket(store)
            fill_quota(store)
            fill_shared_copies(store)
            fill_conditional_upload(store)
            fill_group_layout(store)
            fill_storage_rules(store)
            store.cairn("backup", directory / "backup")
        finally:
            assert store.process.stop() == 0
        restoring = begin_restore(directory)

        def without_logs_and_ballast(entry):
            name = os.path.basename(entry.name)
            return None if name.startswith(("LOG", "OPTIONS-", "ballast")) else entry

        with tarfile.open(archive, "x:gz") as tar:
            for member in (*store.disks, *restoring, "backup", "ids.json"):
                tar.add(directory / member, member, filter=without_logs_and_ballast)
