"""Small volumes with default settings: the reserve, pressure, an ineffective `fallocate`, and endless overwrites."""

# ruff: noqa: F811

import hashlib
import json
import os
import shutil
import sys

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY
from harness import ignore_fallocate
from harness.server_process import servers
from harness.slow_transfers import begin_upload
from harness.tools import eventually, run
from harness.volumes import MIB, launch, leave_free, start, volume  # noqa: F401
from s3.programs.test_rclone import environment, mount  # noqa: F401

WITHOUT_FALLOCATE = (sys.executable, ignore_fallocate.__file__, BINARY)
# How many times the volume's size is written over one key. Each time takes about a minute.
OVERWRITE_MULTIPLE = int(os.environ.get("CAIRN_OVERWRITE_MULTIPLE", "20"))
OVERWRITE_TIMEOUT_SECONDS = 300 * OVERWRITE_MULTIPLE
OVERWRITE_VOLUME_MIB = 512
SAVE_MIB = 32


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 0) as [member]:
        yield member


def assert_writable(s3):
    for body in (os.urandom(100), os.urandom(MIB)):
        s3.put_object(Bucket="bucket", Key="key", Body=body)
        assert s3.get_object(Bucket="bucket", Key="key")["Body"].read() == body


def assert_full(server):
    eventually(lambda: server.problem("disk-full"))
    with pytest.raises(ClientError, match="StorageFull"):
        server.service.client().create_bucket(Bucket="refused")


@pytest.mark.parametrize("size_mib", [256, pytest.param(1024, marks=pytest.mark.full)])
def test_an_empty_volume_is_healthy_and_writable(server, volume, size_mib):
    assert_writable(start(server, volume(size_mib)))
    server.wait_until_healthy()


@pytest.mark.full
def test_an_explicit_reserve_is_not_scaled(server, volume):
    launch(server, volume(1024), "--reserve=1GiB")
    server.wait_until_ready()
    assert_full(server)


@pytest.mark.full
def test_a_node_with_a_large_disk_accepts_writes_for_peers_with_small_ones(tmp_path, volume):
    with servers(tmp_path, 0, 0, 0) as members:
        for member, size_mib in zip(members, (16384, 256, 512), strict=True):
            launch(member, volume(size_mib))
        members[0].wait_until_healthy()
        members[0].service.client().create_bucket(Bucket="bucket")
        for member in members:
            member.wait_until_ready()
            assert_writable(member.service.client())


@pytest.mark.full
@pytest.mark.parametrize(("disk_mib", "metadata_mib", "free_mib"), [(16384, 256, 40), (256, 1024, 70)])
def test_a_metadata_volume_has_a_reserve_for_its_own_size(server, volume, disk_mib, metadata_mib, free_mib):
    metadata = volume(metadata_mib)
    s3 = start(server, volume(disk_mib), "--metadata-dir", metadata)
    assert_writable(s3)
    leave_free(metadata, free_mib)
    assert_full(server)
    s3.delete_object(Bucket="bucket", Key="key")


@pytest.mark.full
def test_the_reserve_grows_with_its_volume(server, volume):
    disk = volume(256)
    start(server, disk)
    run("mount", "-o", "remount,size=1G", disk)
    leave_free(disk, 70)
    assert_full(server)


def test_pressure_starts_before_the_reserve_refuses_writes(server, volume):
    disk = volume(1024)
    s3 = start(server, disk, "--reserve=700MiB")
    leave_free(disk, 725)
    eventually(lambda: json.loads(server.command("gc", "status", "--json"))["grace_ms"] == 3_600_000, 30)
    assert_writable(s3)


def test_an_ineffective_fallocate_is_reported_and_the_ballast_is_written(server, volume):
    disk = volume(256)
    start(server, disk, "--reserve=32MiB", program=WITHOUT_FALLOCATE)
    eventually(lambda: (disk / "data/ballast").stat().st_blocks * 512 >= 16 * MIB, 30)
    assert "cannot punch holes" in server.command("status", ok=None)


@pytest.mark.full
def test_space_returns_on_a_small_volume_without_holes(server, volume):
    disk = volume(256)
    s3 = start(server, disk, "--reserve=16MiB", "--gc-grace=2s", program=WITHOUT_FALLOCATE)
    bodies = [os.urandom(4 * MIB) for _ in range(10)]
    for number, body in enumerate(bodies):
        s3.put_object(Bucket="bucket", Key=str(number), Body=body)
    before = shutil.disk_usage(disk).free
    for number in range(1, 9):
        s3.delete_object(Bucket="bucket", Key=str(number))
    eventually(lambda: shutil.disk_usage(disk).free >= before + 28 * MIB)
    for number in (0, 9):
        assert s3.get_object(Bucket="bucket", Key=str(number))["Body"].read() == bodies[number]


@pytest.mark.full
def test_an_upload_waits_for_the_space_of_one_that_was_just_dropped(server, volume):
    disk = volume(256)
    s3 = start(server, disk)
    with begin_upload(s3, "bucket", "dropped", 100 * MIB) as connection:
        connection.send(os.urandom(90 * MIB))
        eventually(lambda: sum(file.stat().st_blocks for file in disk.glob("data/chunks/segments/*")) * 512 > 80 * MIB)
    s3.put_object(Bucket="bucket", Key="key", Body=os.urandom(80 * MIB))


@pytest.fixture
def service(server, volume):
    """Replaces the shared server for the fixtures `s3`, `bucket` and `mount`."""
    start(server, volume(OVERWRITE_VOLUME_MIB))
    return server.service


def overwrite(s3, bucket, save):
    """Calls `save` with fresh random bytes until the multiple is reached, and reads each version from the server."""
    for number in range(OVERWRITE_MULTIPLE * OVERWRITE_VOLUME_MIB // SAVE_MIB):
        body = os.urandom(SAVE_MIB * MIB)
        save(body)
        is_stored = s3.get_object(Bucket=bucket, Key="file")["Body"].read() == body
        assert is_stored, f"save {number}"


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.timeout(OVERWRITE_TIMEOUT_SECONDS)
def test_overwrites_with_the_aws_cli_never_fail(service, s3, bucket, tmp_path):
    def save(body):
        (tmp_path / "file").write_bytes(body)
        run("aws", "s3", "cp", "--no-progress", tmp_path / "file", f"s3://{bucket}/file", env=service.environment())

    overwrite(s3, bucket, save)


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.timeout(OVERWRITE_TIMEOUT_SECONDS)
def test_overwrites_through_a_mount_never_fail(s3, bucket, mount, tmp_path):
    def is_uploaded(etag):
        # The mount uploads in the background and repeats a failed upload, which only its log reveals.
        assert not [line for line in log if " ERROR " in line]
        return [entry["ETag"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])] == [etag]

    def save(body):
        (mount / "file").write_bytes(body)
        etag = f'"{hashlib.md5(body).hexdigest()}"'
        eventually(lambda: is_uploaded(etag), 180)

    with (tmp_path / "mount.log").open() as log:
        overwrite(s3, bucket, save)
