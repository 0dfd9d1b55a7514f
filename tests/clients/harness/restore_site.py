"""Servers, sample data and an inventory of buckets, for the tests of `cairn restore`."""

import datetime
import hashlib
import json
import os
import random
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import botocore.config
import botocore.exceptions
import pytest

from conftest import BINARY, REGION, Keys, Process, Service
from harness.ports import free_port
from harness.tools import run

KIB = 1 << 10
MIB = 1 << 20
UNTIL = datetime.datetime(2099, 1, 1, tzinfo=datetime.timezone.utc)
RULE = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "expiring/"}, "Expiration": {"Days": 1}}
# An empty variable counts as unset, so a site has only the secrets that its test gives it.
NO_SECRETS = dict.fromkeys(
    ["CAIRN_ROOT_ACCESS_KEY", "CAIRN_ROOT_SECRET_KEY", "CAIRN_CLUSTER_SECRET", "CAIRN_MASTER_KEY"], ""
)


class Site:
    """One `cairn server`. Without variables it is a default installation, whose secrets are only on its disks."""

    def __init__(self, directory, disks=1, **variables):
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.disks = [directory / f"disk{number}" for number in range(disks)]
        self.variables = NO_SECRETS | {"CAIRN_RESERVE": "64MiB"} | variables
        self.port, self.rpc = free_port(), f"127.0.0.1:{free_port()}"
        self.process = None

    def start(self, *flags):
        port = self.port
        line = ["server", *self.disks, "--listen", f"127.0.0.1:{port}", "--rpc", self.rpc, "--chunk-size", "1MiB"]
        self.process = Process([*line, *flags], self.variables, port, self.directory / "server.log")
        saved = self.disks[0] / "root-credentials"
        lines = saved.read_text().splitlines() if saved.exists() else []
        found = self.variables | dict(line.split("=") for line in lines if not line.startswith("#"))
        self.root = Keys(found["CAIRN_ROOT_ACCESS_KEY"], found["CAIRN_ROOT_SECRET_KEY"])
        self.s3 = self.client(self.root)
        return self

    def kill(self):
        if self.process:
            self.process.kill()

    def client(self, keys):
        return Service(self.process.url, self.process.port, keys, None).client()

    def iam(self):
        keys = {"aws_access_key_id": self.root.access_key, "aws_secret_access_key": self.root.secret_key}
        config = botocore.config.Config(retries={"max_attempts": 1, "mode": "standard"})
        return boto3.client("iam", endpoint_url=self.process.url, region_name=REGION, config=config, **keys)

    def environment(self):
        keys = {"CAIRN_ROOT_ACCESS_KEY": self.root.access_key, "CAIRN_ROOT_SECRET_KEY": self.root.secret_key}
        return os.environ | keys | {"CAIRN_ENDPOINT": self.process.url, "TMPDIR": str(self.directory)}

    def cairn(self, *words, ok=True):
        """Runs a command as root against the running server."""
        return output(run(BINARY, *words, env=self.environment(), ok=ok))

    def offline(self, *words, ok=True):
        """Runs a command with the environment that the server has."""
        return output(run(BINARY, *words, env=os.environ | self.variables, ok=ok, timeout=120))

    def spawn(self, environment, *words):
        return subprocess.Popen([BINARY, *map(str, words)], env=environment, stdout=subprocess.DEVNULL)

    def add_user(self, name):
        user = self.cairn("user", "add", name, "--json")
        return Keys(user["access_key"], user["secret_key"], user["user_id"])

    def back_up(self):
        """Adds a backup to the site's repository."""
        repository = Repository(self.directory)
        self.cairn("backup", *repository.words)
        return repository


class Repository:
    def __init__(self, directory):
        self.path, key = directory / "repository", directory / "backup.key"
        key.touch(0o600)
        key.write_text("the key of these tests' backups, which is long enough\n")
        self.words = [self.path, "--key-file", key]

    def files(self, kind):
        """The files of one kind, the largest last."""
        return sorted((path for path in (self.path / kind).rglob("*") if path.is_file()), key=os.path.getsize)


def output(done):
    """The JSON that a successful command printed, or else all of its text."""
    return json.loads(done.stdout) if "--json" in done.args and done.returncode == 0 else done.stdout + done.stderr


def flip(path, at=None):
    """Flips a bit of a file. A second call repairs it."""
    with path.open("r+b") as file:
        at = path.stat().st_size // 2 if at is None else at
        file.seek(at)
        [byte] = file.read(1)
        file.seek(at)
        file.write(bytes([byte ^ 1]))


def status_of(call, **arguments):
    try:
        return call(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
    except botocore.exceptions.ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def content(size, seed=0):
    return random.Random(f"{size}/{seed}").randbytes(size)


def set_versioning(s3, bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put_in_parts(s3, bucket, key, sizes, **more):
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = s3.create_multipart_upload(**at, ChecksumAlgorithm="CRC32", **more)["UploadId"]
    parts = []
    for number, size in enumerate(sizes, 1):
        part = s3.upload_part(**at, PartNumber=number, Body=content(size, number), ChecksumAlgorithm="CRC32")
        parts.append({"PartNumber": number, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]})
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def policy(bucket):
    statement = {"Principal": "*", "Action": "s3:GetObject"}
    return {
        "Version": "2012-10-17",
        "Statement": [
            statement | {"Effect": "Allow", "Resource": f"arn:aws:s3:::{bucket}/public/*"},
            statement | {"Effect": "Deny", "Resource": [f"arn:aws:s3:::{bucket}/public/secret*"]},
        ],
    }


def fill(s3):
    """Creates the buckets `plain`, `versioned` and `locked`, with every kind of object."""
    s3.create_bucket(Bucket="plain")
    for size in (0, 100, 40 * KIB, 2 * MIB + 1):
        s3.put_object(Bucket="plain", Key=f"clear/{size}", Body=content(size), Metadata={"a": "b"}, Tagging="c=d")
        s3.put_object(Bucket="plain", Key=f"sse/{size}", Body=content(size), ServerSideEncryption="AES256")
    s3.put_object(Bucket="plain", Key="kms", Body=content(40 * KIB), ServerSideEncryption="aws:kms")
    for offset, size in ((0, 10), (10, 30 * KIB)):
        s3.put_object(Bucket="plain", Key="appended", Body=content(size), WriteOffsetBytes=offset)
    s3.put_object(Bucket="plain", Key="public/ä ö", Body=b"anyone", ContentType="text/plain")
    s3.put_bucket_policy(Bucket="plain", Policy=json.dumps(policy("plain")))
    s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [RULE]})

    # Null versions and null delete markers, before, between and after the others.
    s3.create_bucket(Bucket="versioned")
    s3.put_object(Bucket="versioned", Key="null-first", Body=b"null")
    for turn, status in enumerate(["Enabled", "Suspended", "Enabled"]):
        set_versioning(s3, "versioned", status)
        for key in ["null-between", "null-marker"] + ["null-first"] * (status == "Enabled"):
            s3.put_object(Bucket="versioned", Key=key, Body=content(20 * KIB, f"{key}{turn}"))
        s3.delete_object(Bucket="versioned", Key="null-marker")
    set_versioning(s3, "versioned", "Suspended")
    s3.put_object(Bucket="versioned", Key="null-only", Body=b"null")

    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    put_in_parts(s3, "locked", "parts", [5 * MIB, 7], ServerSideEncryption="AES256", Metadata={"e": "f"})
    s3.put_object(Bucket="locked", Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
    retention = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL}
    s3.put_object(Bucket="locked", Key="retained", Body=b"retained", **retention)
    for key in ("parts", "retained"):
        for name, text in (("short", b"text"), ("long", b"t" * 30 * KIB)):
            s3.put_object_annotation(Bucket="locked", Key=key, AnnotationName=name, AnnotationPayload=text)
    s3.delete_object(Bucket="locked", Key="retained")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}
    s3.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )


def describe_version(s3, at):
    got = s3.get_object(**at, ChecksumMode="ENABLED")
    got["Body"] = hashlib.sha256(got["Body"].read()).hexdigest()
    got["Parts"] = s3.get_object_attributes(**at, ObjectAttributes=["ObjectParts"]).get("ObjectParts")
    got["Tags"] = s3.get_object_tagging(**at)["TagSet"]
    names = [annotation["AnnotationName"] for annotation in s3.list_object_annotations(**at).get("Annotations", [])]
    read = s3.get_object_annotation
    got["Annotations"] = {name: read(**at, AnnotationName=name)["AnnotationPayload"].read() for name in names}
    return {name: value for name, value in got.items() if name not in ("ResponseMetadata", "VersionId")}


def listed_versions(s3, bucket):
    """All versions and delete markers, each with `IsMarker`."""
    pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
    kinds = [("Versions", False), ("DeleteMarkers", True)]
    return [entry | {"IsMarker": mark} for kind, mark in kinds for page in pages for entry in page.get(kind, [])]


def inventory(s3, bucket, ids=True):
    """Everything that S3 shows of a bucket's versions, and its versioning and Object Lock settings."""
    versions = listed_versions(s3, bucket)
    for entry in versions:
        if not entry["IsMarker"]:
            at = {"Bucket": bucket, "Key": entry["Key"], "VersionId": entry["VersionId"]}
            entry["Object"] = describe_version(s3, at)
        if not ids:
            entry["VersionId"] = entry["VersionId"] == "null"
            del entry["Owner"]
    lock = s3.get_object_lock_configuration
    return {
        "versions": versions,
        "versioning": s3.get_bucket_versioning(Bucket=bucket).get("Status"),
        "lock": status_of(lock, Bucket=bucket) == 200 and lock(Bucket=bucket)["ObjectLockConfiguration"],
    }


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Callable[..., Site]]:
    made = []

    def make(*arguments: Any, **variables: str) -> Site:
        made.append(Site(tmp_path / f"site{len(made)}", *arguments, **variables))
        return made[-1]

    yield make
    for site in made:
        site.kill()
