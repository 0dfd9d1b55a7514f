"""Follows docs/guide/migration.md from a real MinIO, and kills each store during the copy.

CAIRN_IMPORT_OBJECTS sets the number of objects, from 1,000 up.
"""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import contextlib
import os
import subprocess

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Process
from harness.imports import create
from harness.minio_server import running_minio
from harness.pages import follow, running, section
from harness.tools import eventually, make_file, run
from migration.test_migration import OLD, new, variables  # noqa: F401
from s3.encryption.test_secrets import store  # noqa: F401

pytestmark = [pytest.mark.full, pytest.mark.needs("rclone", "openssl"), pytest.mark.timeout(1800)]

OBJECTS = int(os.environ.get("CAIRN_IMPORT_OBJECTS", 20_000))
COUNTS = {"plain": OBJECTS - OBJECTS // 10, "versioned": OBJECTS // 10}


def key(number):
    return f"{number // 100:04}/file ä+{number:06}"


def write_files(directory, numbers, generation):
    for number in numbers:
        size = (6 << 20) + number if number % 1000 == 0 else 40_000 if number % 100 == 1 else number % 2000
        make_file(directory / key(number), size, seed=generation * OBJECTS + number)


def rclone(service, *arguments):
    remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": service.url, "UPLOAD_CUTOFF": "5M"}
    remote |= {"ACCESS_KEY_ID": service.keys.access_key, "SECRET_ACCESS_KEY": service.keys.secret_key}
    environment = {f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()}
    environment |= {"PATH": os.environ["PATH"], "RCLONE_CONFIG": "/dev/null"}
    return run("rclone", *arguments, env=environment, timeout=900)


def upload(service, files):
    for bucket in COUNTS:
        rclone(service, "sync", "--checksum", "--s3-no-head", "--transfers=16", files / bucket, f"store:{bucket}")


def history(service):
    """Lists every version and delete marker with the fields that a copy keeps."""
    paginator = service.client().get_paginator("list_object_versions")
    return [
        (bucket, int(entry["LastModified"].timestamp()), *map(entry.get, ("Key", "IsLatest", "Size", "ETag")))
        for bucket in COUNTS
        for listed in [paginator.paginate(Bucket=bucket).build_full_result()]
        for entry in listed["Versions"] + listed.get("DeleteMarkers", [])
    ]


def has_copy(s3, bucket, number):
    with contextlib.suppress(ClientError):
        return s3.head_object(Bucket=bucket, Key=key(number))


def importing(old, new):
    options = {"env": os.environ | variables(old, new), "stdout": subprocess.PIPE, "text": True}
    return running(BINARY, "import", "minio", old.url, **options)


def test_a_migration_survives_a_kill_of_each_store_and_leaves_nothing_to_sync(new, store, tmp_path):
    files, target = tmp_path / "files", new.client()

    def step(heading):
        follow(section("guide/migration.md", heading), tmp_path, variables(old, new))

    with contextlib.ExitStack() as imports:
        # Leaving this block sends SIGKILL to MinIO.
        with running_minio(tmp_path, OLD) as old:
            for bucket, count in COUNTS.items():
                create(old.client(), bucket)
                write_files(files / bucket, range(count), 0)
            upload(old, files)
            write_files(files / "versioned", range(0, COUNTS["versioned"], 4), 1)
            upload(old, files)
            step("Prepare")
            first = imports.enter_context(importing(old, new))
            eventually(lambda: has_copy(target, "plain", OBJECTS // 10), 300)
        output, _ = first.communicate(timeout=240)
        assert first.returncode == 1 and f"{old.url} is unreachable" in output, output

    with running_minio(tmp_path, OLD) as old:
        assert not has_copy(target, "plain", OBJECTS // 2)
        with importing(old, new) as second:
            eventually(lambda: has_copy(target, "plain", OBJECTS // 2), 300)
            server = store.processes.pop()
            server.kill()
            assert second.poll() is None
            store.processes.append(Process(server.child.args[1:], store.environment, server.port, server.log))
            # The run succeeds only if the restart is faster than its retries.
            second.communicate(timeout=600)
        step("Copy")

        for bucket, count in COUNTS.items():
            write_files(files / bucket, [0, *range(7, count, 100), count], 2)
            (files / bucket / key(2)).unlink()
        upload(old, files)
        step("Switch")
        expected = history(old)
        assert history(new) == expected
        step("Get a signed report")

    assert sum(bool(is_latest and etag) for *_, is_latest, _, etag in expected) == OBJECTS
    assert {is_latest for *_, is_latest, _, etag in expected if etag and "-" in etag} == {True, False}
    for bucket in COUNTS:
        log = rclone(new, "sync", "-v", "--stats=0", files / bucket, f"store:{bucket}").stderr
        assert "There was nothing to transfer" in log and "file ä" not in log, log
        assert (
            run("aws", "s3", "sync", "--delete", files / bucket, f"s3://{bucket}", env=new.environment()).stdout == ""
        )
        rclone(new, "check", "--download", files / bucket, f"store:{bucket}")
