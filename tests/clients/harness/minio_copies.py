"""Fills a real MinIO with objects that were copied onto themselves, which rewrites `xl.meta` and moves no shard.

As a script, it writes the fixture of the default tests, which then need no MinIO:

    python -m harness.minio_copies ../fixtures/minio-copies.tar.gz
"""

import json
import random
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from botocore.client import BaseClient

from conftest import Service
from harness.minio_contents import LOCKED_UNTIL, MIB, ROOT, content, read_bucket, writer
from harness.minio_server import running_minio

# The order of an object's shards follows from its name. For these names, a copy changes `EcIndex`.
TOUCHED_KEYS = ["touched-0", "touched-2", "touched-4"]


def upload_parts(s3: BaseClient, bucket: str, key: str, parts: list[bytes], **options: Any) -> Any:
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = s3.create_multipart_upload(**at, **options)["UploadId"]
    checksum = {name: value for name, value in options.items() if name == "ChecksumAlgorithm"}
    listed = []
    for number, part in enumerate(parts, 1):
        response = s3.upload_part(**at, **checksum, PartNumber=number, Body=part)
        listed.append(
            {"PartNumber": number} | {name: response[name] for name in ("ETag", "ChecksumCRC32") if name in response}
        )
    return s3.complete_multipart_upload(**at, MultipartUpload={"Parts": listed})


def touch(s3: BaseClient, bucket: str, key: str) -> None:
    """Does what `rclone sync` does after a `touch`."""
    s3.copy_object(
        Bucket=bucket, Key=key, CopySource=f"{bucket}/{key}", MetadataDirective="REPLACE", Metadata={"mtime": "1"}
    )


def fill(minio: Service, with_failures_of_0_5: bool) -> None:
    """Without `with_failures_of_0_5`, release 0.5.0 imports everything, and reports no failure."""
    chance, s3 = random.Random(1), writer(minio)
    s3.create_bucket(Bucket="files")
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    for key in TOUCHED_KEYS:
        upload_parts(s3, "files", key, [content(chance, 300_000)])
        touch(s3, "files", key)
    upload_parts(s3, "files", "two-parts", [content(chance, 5 * MIB), content(chance, 5 * MIB)])
    touch(s3, "files", "two-parts")

    at = {"Bucket": "locked", "Key": "report"}
    s3.put_object(**at, Body=b"first")
    version = upload_parts(s3, *at.values(), [content(chance, 300_000)])["VersionId"]
    # A restored version shares the shards of its original.
    s3.copy_object(**at, CopySource=at | {"VersionId": version})
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "state", "Value": "final"}]})
    s3.put_object_retention(**at, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": LOCKED_UNTIL})
    s3.put_object_legal_hold(**at, LegalHold={"Status": "ON"})
    s3.put_object(**at, Body=b"last")
    if not with_failures_of_0_5:
        return

    upload_parts(s3, "files", "with-crc", [content(chance, 300_000)], ChecksumAlgorithm="CRC32")
    touch(s3, "files", "with-crc")
    # Versioning lowers the limit for inline data, so the copy has the inline flag and a part file.
    s3.create_bucket(Bucket="grown")
    s3.put_object(Bucket="grown", Key="inline", Body=content(chance, 50_000))
    s3.put_bucket_versioning(Bucket="grown", VersioningConfiguration={"Status": "Enabled"})
    s3.copy_object(Bucket="grown", Key="copy", CopySource="grown/inline")


def read_buckets(service: Service) -> Any:
    """Returns every version and setting, in the form of JSON."""
    s3 = service.client()
    found = {bucket["Name"]: read_bucket(s3, bucket["Name"]) for bucket in s3.list_buckets()["Buckets"]}
    return json.loads(json.dumps(found, default=lambda time: time.timestamp()))


def create_drives(directory: Path, with_failures_of_0_5: bool = True) -> Any:
    """Fills `drive1` to `drive4`, and returns what MinIO served."""
    with running_minio(directory, ROOT, directory / "drive{1...4}") as minio:
        fill(minio, with_failures_of_0_5)
        return read_buckets(minio)


def write_fixture(archive: Path) -> None:
    with tempfile.TemporaryDirectory() as name, tarfile.open(archive, "w:gz") as tar:
        directory = Path(name)
        (directory / "contents.json").write_text(json.dumps(create_drives(directory)))
        for path in [directory / "contents.json", *sorted(directory.glob("drive?"))]:
            tar.add(path, path.name, filter=lambda entry: None if "/tmp/.trash/" in entry.name else entry)


if __name__ == "__main__":
    write_fixture(Path(sys.argv[1]))
