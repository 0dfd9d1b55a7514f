"""Helpers for the tests of snapshots, rewind and forks: the commands, buckets, and a cluster that collects quickly."""

import concurrent.futures
import datetime
import json
import os
import pty
import re
import shlex
import subprocess
import uuid

import pytest
from dateutil.parser import isoparse

from conftest import BINARY, Cluster, Service
from harness.tools import eventually

KIB, MIB = 1 << 10, 1 << 20
# Longer than a body that is stored in the metadata, so that it has a chunk.
CHUNKED = 20 * KIB


class Cairn:
    """Runs the binary with one user's keys, and without a terminal unless `typed` is given."""

    def __init__(self, url, keys, timeout=300):
        self.timeout = timeout
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "CAIRN_"))}
        self.env |= {
            "AWS_ACCESS_KEY_ID": keys.access_key,
            "AWS_SECRET_ACCESS_KEY": keys.secret_key,
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": url,
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def run(self, *words, status=0, typed=None):
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{typed}\n".encode())
            stdin = subprocess.DEVNULL if typed is None else terminal
            line = [BINARY, *map(str, words)]
            done = subprocess.run(line, env=self.env, stdin=stdin, capture_output=True, text=True, timeout=self.timeout)
        finally:
            os.close(keyboard)
            os.close(terminal)
        assert status in (None, done.returncode), (words, done.returncode, done.stdout[-2000:], done.stderr[-2000:])
        return done

    def __call__(self, *words, **options):
        return self.run(*words, **options).stdout

    def fails(self, *words, status=1, **options):
        return self.run(*words, status=status, **options).stderr

    def lines(self, *words, **options):
        return [json.loads(line) for line in self(*words, "--json", **options).splitlines()]

    def json(self, *words, **options):
        """The last line, which is the only one or the summary."""
        return self.lines(*words, **options)[-1]

    def snapshots(self, bucket):
        return {snapshot["name"]: snapshot for snapshot in self.json("snapshot", "list", bucket)["snapshots"]}

    def usage(self, bucket):
        usage = self.json("history", "show", bucket)["usage"]
        return usage["objects"], usage["bytes"]

    def next_second(self, bucket):
        """Waits for the server's next second. Earlier changes are before the returned time, and later ones are not."""

        def second():
            return isoparse(self.json("history", "show", bucket)["now"]).replace(microsecond=0)

        first = second()
        return eventually(lambda: (now := second()) > first and now)


class Bucket:
    """A bucket or a view, as boto3 sees it; as text, its name."""

    def __init__(self, s3, name):
        self.s3, self.name = s3, name

    @classmethod
    def create(cls, s3, versioned=False, **options):
        bucket = cls(s3, new_name())
        s3.create_bucket(Bucket=bucket.name, **options)
        if versioned:
            s3.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Enabled"})
        return bucket

    def __str__(self):
        return self.name

    def at(self, point):
        point = point.strftime("%Y%m%dT%H%M%SZ") if isinstance(point, datetime.datetime) else point
        return Bucket(self.s3, f"{self.name}_at_{point}")

    def __getitem__(self, key):
        return self.s3.get_object(Bucket=self.name, Key=key)["Body"].read()

    def __setitem__(self, key, body):
        self.put(key, body)

    def __delitem__(self, key):
        self.s3.delete_object(Bucket=self.name, Key=key)

    def put(self, key, body, **options):
        return self.s3.put_object(Bucket=self.name, Key=key, Body=body, **options)

    def head(self, key):
        return self.s3.head_object(Bucket=self.name, Key=key, ChecksumMode="ENABLED")

    def fill(self, objects):
        with concurrent.futures.ThreadPoolExecutor(8) as threads:
            list(threads.map(self.put, objects, objects.values()))
        return objects

    def upload(self, key, parts):
        at = {"Bucket": self.name, "Key": key}
        at["UploadId"] = self.s3.create_multipart_upload(**at)["UploadId"]
        sent = [
            {"PartNumber": number, "ETag": self.s3.upload_part(**at, PartNumber=number, Body=part)["ETag"]}
            for number, part in enumerate(parts, 1)
        ]
        self.s3.complete_multipart_upload(**at, MultipartUpload={"Parts": sent})

    def append(self, key, body):
        self.put(key, body, WriteOffsetBytes=self.head(key)["ContentLength"])

    def encrypt(self):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        self.s3.put_bucket_encryption(Bucket=self.name, ServerSideEncryptionConfiguration={"Rules": [rule]})

    def keys(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.name)
        return [found["Key"] for page in pages for found in page.get("Contents", [])]

    def contents(self):
        keys = self.keys()
        return {key: self[key] for key in keys}

    def versions(self):
        listed = self.s3.list_object_versions(Bucket=self.name)
        return listed.get("Versions", []) + listed.get("DeleteMarkers", [])


class Site:
    """A server that frees deleted data within seconds. Requests go through its gateway, and so over the network."""

    def __init__(self, directory, disks=1, timeout=300, **variables):
        self.cluster = Cluster(directory, disks, CAIRN_GC_GRACE="2s", CAIRN_CHUNK_SIZE="1MiB", **variables)
        gateway, self.timeout = self.cluster.gateway, timeout
        self.service = Service(gateway.url, gateway.port, self.cluster.add_user("owner"), self.cluster)
        self.s3 = self.service.client()
        self.cairn = Cairn(gateway.url, self.service.keys, timeout)
        self.root = Cairn(gateway.url, self.cluster.root, timeout)

    def collect_until(self, look):
        """Runs garbage collection, which also takes and deletes scheduled snapshots, until `look` is true."""
        return eventually(lambda: self.root.run("gc", "run", status=None) and look(), self.timeout // 5)

    def collect(self):
        """Frees all garbage, and returns fsck's clean report."""

        def is_collected():
            groups = self.root.json("gc", "status")["groups"]
            if any(group["garbage_manifests"] for group in groups):
                return None
            found = self.root.json("fsck", status=None)
            return found["clean"] and found["garbage_chunks"] == 0 and found

        return self.collect_until(is_collected)

    def kill(self):
        self.cluster.gateway.kill()
        self.cluster.server.kill()


def new_name():
    return f"test-{uuid.uuid4().hex[:16]}"


def write_tree(root, objects):
    for key, body in objects.items():
        (root / key).parent.mkdir(parents=True, exist_ok=True)
        (root / key).write_bytes(body)


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("history"))
    yield site
    site.kill()


@pytest.fixture
def service(site):
    return site.service


@pytest.fixture
def cairn(site):
    return site.cairn


@pytest.fixture
def b(site):
    return Bucket.create(site.s3)


def suggested(text: str, label: str) -> list[str]:
    """The arguments of the command that the output suggests after this label."""
    return shlex.split(re.search(f"^{label}: cairn (.*)$", text, re.MULTILINE)[1])
