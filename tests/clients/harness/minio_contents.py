"""Fills a real MinIO from a seed, and reads back all that an import must keep.

As a script, it writes the fixture of the default tests, which then need no MinIO:

    python -m harness.minio_contents ../fixtures/minio-drives.tar.gz
"""

import base64
import datetime
import hashlib
import json
import os
import random
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from botocore.client import BaseClient
from botocore.exceptions import ClientError

from conftest import Keys, Service
from harness.minio_server import running_minio
from harness.pages import answers, program
from harness.tools import eventually, run

MIB = 1 << 20
ROOT = Keys("minio-root", "minio-root-secret")
BUCKETS = ["doomed", "locked", "plain", "suspended", "versioned"]
KEYS = ["a b+c%25", "ä/日本", "dir.txt", "dir/file", "dir-2/deep/er/file", "q?&=#<>", "x" * 200, "data"]
# MinIO serves the first only by its name, and stores the second in a directory of its own.
SPECIAL_KEYS = ["data/part-1", "folder/"]
# Around the limits of inline data and of a block.
SIZES = [0, 1, 1000, 128 * 1024 - 1, 256 * 1024 + 1, MIB, 2 * MIB + 3]
USERS = ["reader", "member", "disabled", "leaver", "narrow-account", "root-account"]
LOCKED_UNTIL = datetime.datetime(2099, 1, 1, tzinfo=datetime.timezone.utc)
FIELDS = ["ETag", "ContentType", "CacheControl", "ContentDisposition", "Metadata", "LastModified"]
LOCK_FIELDS = ["ObjectLockMode", "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus"]
SETTINGS = {
    "get_bucket_versioning": "Status",
    "get_object_lock_configuration": "ObjectLockConfiguration",
    "get_bucket_lifecycle_configuration": "Rules",
    "get_bucket_tagging": "TagSet",
}


def content(chance: random.Random, size: int) -> bytes:
    """Repeats with a prime period, so that the fixture compresses and yet a wrong offset shows."""
    return (chance.randbytes(251) * (size // 251 + 1))[:size]


def mc(minio: Service, home: Path, words: str, ok: bool | None = True) -> bool:
    alias = minio.url.replace("://", f"://{ROOT.access_key}:{ROOT.secret_key}@")
    environment = os.environ | {"MC_HOST_old": alias, "HOME": str(home)}
    return bool(run(program("mc"), *words.split(), env=environment, ok=ok).returncode == 0)


def add_content_md5(request: Any, **_: Any) -> None:
    if isinstance(request.body, bytes) and "Content-MD5" not in request.headers:
        request.headers["Content-MD5"] = base64.b64encode(hashlib.md5(request.body).digest()).decode()


def writer(minio: Service) -> BaseClient:
    """A client that sends only the checksums that a call names, and the MD5 that MinIO requires for settings."""
    s3 = minio.client(request_checksum_calculation="when_required")
    s3.meta.events.register("before-sign.s3", add_content_md5)
    return s3


def put(s3: BaseClient, chance: random.Random, bucket: str, key: str, size: int | None = None, **more: Any) -> Any:
    optional = {
        "Metadata": {"number": str(chance.randrange(1000)), "two-words": "a b"},
        "Tagging": f"tag={chance.randrange(1000)}&spaced=a%20b",
        "CacheControl": "no-store",
        "ContentDisposition": "attachment",
        "ChecksumAlgorithm": chance.choice(["CRC32", "SHA1", "SHA256"]),
    }
    more |= {name: value for name, value in optional.items() if chance.random() < 0.5}
    body = content(chance, chance.choice(SIZES) if size is None else size)
    return s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType="text/x-test", **more).get("VersionId")


def put_parts(s3: BaseClient, chance: random.Random, bucket: str, key: str, **checksum: str) -> None:
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = s3.create_multipart_upload(**at, **checksum, ContentType="text/x-parts")["UploadId"]
    parts = []
    for number, size in [(2, 5 * MIB + chance.randrange(1000)), (7, chance.randrange(1, 1000))]:
        response = s3.upload_part(**at, **checksum, PartNumber=number, Body=content(chance, size))
        parts.append(
            {"PartNumber": number} | {name: response[name] for name in ("ETag", "ChecksumCRC32") if name in response}
        )
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def policy(*rules: tuple[str, str], **more: Any) -> str:
    statements = [
        {"Effect": effect, "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::plain/{keys}"]} | more
        for effect, keys in rules
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def fill(minio: Service, home: Path, seed: int) -> None:
    chance = random.Random(seed)
    s3 = writer(minio)
    for bucket in BUCKETS:
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
    for index, key in enumerate(KEYS):
        put(s3, chance, "plain", key, SIZES[index % len(SIZES)])
    put(s3, chance, "plain", "data/part-1")
    put(s3, chance, "plain", "folder/", 0)
    put(s3, chance, "doomed", "key", 1)
    put_parts(s3, chance, "plain", "parts", ChecksumAlgorithm="CRC32")
    put(s3, chance, "suspended", "key", 10)
    for bucket in ("versioned", "suspended"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for _ in range(12):
        key = chance.choice(KEYS[:3])
        put(s3, chance, "versioned", key)
        if chance.random() < 0.3:
            s3.delete_object(Bucket="versioned", Key=key)
    for size in (300_000, 300_002, 300_004):
        put(s3, chance, "versioned", "history", size)
    put_parts(s3, chance, "versioned", "parts")
    put(s3, chance, "suspended", "key", 11)
    s3.put_bucket_versioning(Bucket="suspended", VersioningConfiguration={"Status": "Suspended"})
    put(s3, chance, "locked", "free", 5)
    put(s3, chance, "locked", "held", 5, ObjectLockLegalHoldStatus="ON")
    for mode in ("GOVERNANCE", "COMPLIANCE"):
        put(s3, chance, "locked", "kept", 5, ObjectLockMode=mode, ObjectLockRetainUntilDate=LOCKED_UNTIL)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})
    s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    s3.put_bucket_policy(Bucket="plain", Policy=policy(("Allow", "dir/*"), Principal="*"))
    add_identities(minio, home)


def add_identities(minio: Service, home: Path) -> None:
    (home / "no-text.json").write_text(policy(("Deny", "dir.txt")))
    (home / "only-data.json").write_text(policy(("Allow", "data")))
    # MinIO loads its identities in the background.
    eventually(lambda: mc(minio, home, "admin policy info old readonly", ok=None))
    for words in [
        f"policy create old no-text {home}/no-text.json",
        *(f"user add old {name} {name}-secret" for name in USERS[:4]),
        *(f"policy attach old readonly --user {name}" for name in USERS[:4]),
        "user disable old disabled",
        "group add old restricted member",
        "policy attach old no-text --group restricted",
        "user svcacct add old reader --access-key narrow-account --secret-key narrow-account-secret "
        f"--policy {home}/only-data.json",
        f"user svcacct add old {ROOT.access_key} --access-key root-account --secret-key root-account-secret",
    ]:
        mc(minio, home, f"admin {words}")


def change(minio: Service, home: Path, seed: int) -> None:
    """Makes one change of every kind that a stale drive could undo."""
    chance = random.Random(seed + 1)
    s3 = writer(minio)
    s3.delete_object(Bucket="plain", Key=KEYS[0])
    s3.delete_object(Bucket="plain", Key=KEYS[5])
    put(s3, chance, "plain", KEYS[1], 999)
    put(s3, chance, "plain", KEYS[4], MIB + 1)
    s3.put_object_tagging(Bucket="plain", Key="data", Tagging={"TagSet": [{"Key": "changed", "Value": "1"}]})
    listed = s3.list_object_versions(Bucket="versioned", Prefix=KEYS[1])
    for entry in listed.get("DeleteMarkers", [])[:1] + listed.get("Versions", [])[:1]:
        s3.delete_object(Bucket="versioned", Key=entry["Key"], VersionId=entry["VersionId"])
    s3.delete_object(Bucket="versioned", Key=KEYS[2])
    s3.delete_object(Bucket="doomed", Key="key")
    s3.delete_bucket(Bucket="doomed")
    s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "b"}]})
    eventually(lambda: mc(minio, home, "admin user remove old leaver", ok=None))


def or_missing(call: Any, **arguments: Any) -> Any:
    try:
        return call(**arguments)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (403, 404):
            raise
        return None


def read_version(s3: BaseClient, **at: str) -> Any:
    if not (response := or_missing(s3.get_object, **at, ChecksumMode="ENABLED")):
        return None
    checksums = ["ChecksumCRC32", "ChecksumSHA1", "ChecksumSHA256"]
    version = {name: response[name] for name in FIELDS + LOCK_FIELDS + checksums if response.get(name)}
    version["Metadata"] = {name.lower(): value for name, value in response["Metadata"].items()}
    version["sha256"] = hashlib.sha256(response["Body"].read()).hexdigest()
    if response.get("TagCount"):
        version["tags"] = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**at)["TagSet"]}
    return version


def read_bucket(s3: BaseClient, bucket: str) -> dict[str, Any]:
    listed = s3.get_paginator("list_object_versions").paginate(Bucket=bucket).build_full_result()
    versions: dict[str, list[Any]] = {}
    for entry in listed.get("Versions", []):
        version = read_version(s3, Bucket=bucket, Key=entry["Key"], VersionId=entry["VersionId"])
        versions.setdefault(entry["Key"], []).append(version)
    for key in SPECIAL_KEYS if bucket == "plain" else []:
        versions[key] = [read_version(s3, Bucket=bucket, Key=key)]
    markers = [(marker["Key"], marker["IsLatest"]) for marker in listed.get("DeleteMarkers", [])]
    settings = {
        field: (or_missing(getattr(s3, call), Bucket=bucket) or {}).get(field) for call, field in SETTINGS.items()
    }
    return {"versions": versions, "markers": markers, "settings": settings}


def read_everything(service: Service) -> Any:
    """Returns every version and setting, and what each key and the public may read, in the form of JSON."""
    s3 = service.client()
    found: dict[str, Any] = {bucket["Name"]: read_bucket(s3, bucket["Name"]) for bucket in s3.list_buckets()["Buckets"]}
    keys = ["data", "dir.txt"]
    for name in USERS:
        get = service.client(Keys(name, f"{name}-secret")).head_object
        found[f"user {name}"] = [key for key in keys if or_missing(get, Bucket="plain", Key=key)]
    found["public access"] = [key for key in [*keys, "dir/file"] if answers(f"{service.url}/plain/{key}")]
    return json.loads(json.dumps(found, default=lambda time: time.timestamp()))


def hash_tree(*directories: Path) -> str:
    """Hashes the names, times and bytes of everything but Cairn's hidden directories."""
    digest = hashlib.sha256()
    for path in sorted(path for top in directories for path in top.rglob("*") if ".cairn.sys" not in path.parts):
        digest.update(f"{path} {path.stat().st_mtime_ns}".encode() + (path.read_bytes() if path.is_file() else b""))
    return digest.hexdigest()


def create_with_stale_drive(directory: Path, volumes: list[str], seed: int) -> Any:
    """Fills these volumes, and keeps an earlier state of `drive1` as `stale`. Returns what MinIO then serves."""
    paths = [directory / volume for volume in volumes]
    with running_minio(directory, ROOT, *paths) as minio:
        fill(minio, directory, seed)
    shutil.copytree(directory / "drive1", directory / "stale")
    with running_minio(directory, ROOT, *paths) as minio:
        change(minio, directory, seed)
        return read_everything(minio)


def write_fixture(archive: Path) -> None:
    with tempfile.TemporaryDirectory() as name, tarfile.open(archive, "w:gz") as tar:
        directory = Path(name)
        (directory / "contents.json").write_text(json.dumps(create_with_stale_drive(directory, ["drive{1...4}"], 1)))
        for path in [directory / "contents.json", directory / "stale", *sorted(directory.glob("drive?"))]:
            tar.add(path, path.name, filter=lambda entry: None if "/tmp/.trash/" in entry.name else entry)


if __name__ == "__main__":
    write_fixture(Path(sys.argv[1]))
