"""Imports many small objects and a large one, from MinIO's directory and over S3, and prints the time and memory.

CAIRN_IMPORT_OBJECTS and CAIRN_IMPORT_MIB set the size; docs/reference/performance.md has the figures.
"""

import io
import json
import os
import random
import shutil
import subprocess
import tarfile
import time

import pytest

from conftest import BINARY
from harness.minio_contents import MIB, ROOT, writer
from harness.minio_drives import ROOT_VARIABLES, empty_target
from harness.minio_server import running_minio

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]

OBJECTS = int(os.environ.get("CAIRN_IMPORT_OBJECTS", "2000"))
LARGE_MIB = int(os.environ.get("CAIRN_IMPORT_MIB", "320"))
PART_MIB = 64


def fill(minio):
    chance = random.Random(1)
    s3 = writer(minio)
    s3.create_bucket(Bucket="bucket")
    for first in range(0, OBJECTS, 1000):
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for number in range(first, min(first + 1000, OBJECTS)):
                entry = tarfile.TarInfo(f"small/{number:08}")
                entry.size, entry.mtime = 1024, 1_700_000_000
                tar.addfile(entry, io.BytesIO(chance.randbytes(1024)))
        s3.put_object(Bucket="bucket", Key="tar", Body=archive.getvalue(), Metadata={"snowball-auto-extract": "true"})
    at = {"Bucket": "bucket", "Key": "large"}
    at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**at, PartNumber=number, Body=os.urandom(PART_MIB * MIB))["ETag"]}
        for number in range(1, LARGE_MIB // PART_MIB + 1)
    ]
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def measure_import(directory, source):
    """Returns the totals, and prints the seconds and the command's peak memory."""
    directory.mkdir()
    keys = {"CAIRN_SOURCE_ACCESS_KEY": ROOT.access_key, "CAIRN_SOURCE_SECRET_KEY": ROOT.secret_key}
    with empty_target(directory) as target, (directory / "output").open("w+") as output:
        os.sync()
        started = time.monotonic()
        command = [BINARY, "import", "minio", source, "--endpoint", target.url, "--json"]
        child = subprocess.Popen(command, env=os.environ | ROOT_VARIABLES | keys, stdout=output)
        peak_kib = 0
        while child.poll() is None:
            with open(f"/proc/{child.pid}/status") as status:
                peak_kib = max([peak_kib, *(int(line.split()[1]) for line in status if line.startswith("VmHWM"))])
            time.sleep(0.05)
        print(f"{directory.name}: {time.monotonic() - started:.1f} s, {peak_kib >> 10} MiB")
        output.seek(0)
        totals = json.load(output)
    shutil.rmtree(directory)
    return totals["failed"], totals["versions_copied"], totals["bytes_copied"]


def test_both_sources_copy_the_same(tmp_path):
    expected = (0, OBJECTS + 1, OBJECTS * 1024 + LARGE_MIB // PART_MIB * PART_MIB * MIB)
    with running_minio(tmp_path, ROOT) as minio:
        fill(minio)
        assert measure_import(tmp_path / "over S3", minio.url) == expected
    assert measure_import(tmp_path / "from the directory", tmp_path / "minio") == expected
    shutil.rmtree(tmp_path / "minio")
