"""Servers that replicate to each other, for the tests of replication."""

import json
import os
import secrets
import uuid

import boto3
import botocore.config
import botocore.exceptions

from conftest import BINARY, REGION, Keys, Process, free_port
from harness.tools import eventually, run


class Site:
    """A server of one disk, which keeps its address when it is started again."""

    def __init__(self, directory):
        self.directory = directory
        directory.mkdir(exist_ok=True)
        self.port, self.rpc = free_port(), free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.keys = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": self.keys.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.keys.secret_key,
            "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
            "CAIRN_RESERVE": "64MiB",
        }
        self.flags = []
        self.processes = []
        self.s3 = self.client(self.port)

    def client(self, port, keys=None, ca=None, region=REGION, **options):
        keys = keys or self.keys
        return boto3.client(
            "s3",
            region,
            endpoint_url=f"{'https' if ca else 'http'}://127.0.0.1:{port}",
            verify=ca and str(ca),
            aws_access_key_id=keys.access_key,
            aws_secret_access_key=keys.secret_key,
            config=botocore.config.Config(s3={"addressing_style": "path"}, **options),
        )

    def add_target(self, name, url, keys, allow="*"):
        """Takes effect at the next start."""
        path = self.directory / "replication-keys"
        if not path.exists():
            path.touch(0o600)
            self.flags += ["--replication-key-file", path]
        with path.open("a") as file:
            file.write(f"{name}={keys.access_key}:{keys.secret_key}\n")
        self.flags += ["--replication-target", f"{name}={url}", "--replication-allow", f"{name}={allow}"]

    def start(self, *flags, ca=None):
        arguments = [
            "server",
            self.directory / "disk",
            "--rpc",
            f"127.0.0.1:{self.rpc}",
            "--metadata-groups",
            "1",
            *flags,
        ]
        self.run(arguments, self.port, ca)
        return self

    def start_gateway(self):
        """Returns a client of a new gateway."""
        port = free_port()
        self.run(["gateway", "--join", f"127.0.0.1:{self.rpc}"], port)
        return self.client(port)

    def run(self, arguments, port, ca=None):
        arguments = [*arguments, "--listen", f"127.0.0.1:{port}", *self.flags]
        self.processes.append(Process(arguments, self.environment, port, self.directory / "log", ca))

    def kill(self):
        while self.processes:
            self.processes.pop().kill()

    def stop(self):
        while self.processes:
            assert self.processes.pop().stop() == 0

    def cairn(self, *arguments):
        return run(BINARY, *arguments, "--endpoint", self.url, env=os.environ | self.environment).stdout

    def backlog(self, bucket):
        (found,) = [one for one in json.loads(self.cairn("status", "--json"))["replication"] if one["bucket"] == bucket]
        return found

    def wait_until_sent(self, bucket, seconds=60):
        eventually(lambda: not (found := self.backlog(bucket))["entries"] and not found["scanning"], seconds)


def versioned_bucket(*clients, lock=False, name=None):
    """Creates a versioned bucket of one new name with each client."""
    name = name or f"sent-{uuid.uuid4().hex[:16]}"
    for s3 in clients:
        s3.create_bucket(Bucket=name, **({"ObjectLockEnabledForBucket": True} if lock else {}))
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    return name


def rule(target, bucket, markers=True, existing=False, **fields):
    def switch(is_on):
        return {"Status": "Enabled" if is_on else "Disabled"}

    return {
        "Status": "Enabled",
        "Priority": 1,
        "Filter": {},
        "DeleteMarkerReplication": switch(markers),
        "ExistingObjectReplication": switch(existing),
        "Destination": {"Bucket": f"arn:cairn:replication::{target}:{bucket}"},
    } | fields


def replicate(s3, bucket, *rules):
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": list(rules)})


def status(s3, bucket, key, **version):
    """The replication status of an object; "missing" if it is not there."""
    try:
        return s3.head_object(Bucket=bucket, Key=key, **version).get("ReplicationStatus")
    except botocore.exceptions.ClientError as refusal:
        if refusal.response["Error"]["Code"] != "404":
            raise
        return "missing"


def history(s3, bucket):
    """The ETags of each key's versions, newest first, with None for a delete marker. Needs Cairn's ordered ids."""
    keys = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for version in page.get("Versions", []) + page.get("DeleteMarkers", []):
            keys.setdefault(version["Key"], []).append((version["VersionId"], version.get("ETag")))
    return {key: [etag for _, etag in sorted(versions, reverse=True)] for key, versions in keys.items()}


def put_in_parts(s3, bucket, key, parts, **options):
    upload = {
        "Bucket": bucket,
        "Key": key,
        "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key, **options)["UploadId"],
    }
    etags = [s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"] for number, part in enumerate(parts, 1)]
    listed = [{"PartNumber": number, "ETag": etag} for number, etag in enumerate(etags, 1)]
    return s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
