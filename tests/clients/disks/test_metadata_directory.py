"""Metadata on a separate device: `--metadata-dir`, `cairn move-metadata`, and the loss of that device."""

# ruff: noqa: F811

import contextlib
import json
import os
import shutil
import subprocess

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY
from harness.metadata_nodes import ENVIRONMENT, cairn, mount, new_node, reports  # noqa: F401


def is_healthy(status):
    return status["health"] == "healthy"


def test_moved_metadata_is_found_without_a_flag_and_never_created_empty(new_node, tmp_path):
    node = new_node(1)
    disk, move = node.disks[0], ["move-metadata", *node.disks, "--to", node.ssd]
    assert "does not exist" in cairn(*node.command, "--metadata-dir", tmp_path / "typo", status=1)
    assert not disk.exists()
    node.start()
    objects = node.fill(2)
    assert "in use" in cairn(*move, status=1)
    node.process.kill()
    assert "cairn move-metadata" in cairn(*node.command, "--metadata-dir", node.ssd, status=1)
    assert "omit --lost" in cairn(*move, "--lost", "--yes", status=1)
    cairn(*move)
    assert "nothing to copy" in cairn(*move)
    assert "2 chunks" in cairn("rebuild-index", disk)
    # The old location looks like a leftover of the move, but holds the link to the new one.
    shutil.rmtree(disk / "meta")
    node.start()
    node.check(objects)
    node.process.kill()
    assert os.listdir(disk / "meta") == ["format"]
    assert node.log.read_text().count("rewrote a missing or damaged link") == 1
    assert not (disk / "chunks/index").exists()

    node.ssd.rename(tmp_path / "unmounted")
    node.ssd.mkdir()
    for command in ([*node.command, "--metadata-dir", node.ssd], ["rebuild-index", disk], ["recover", disk], move):
        assert "is missing or not mounted" in cairn(*command, status=1)
    assert "no other" in cairn(*move, "--lost", "--yes", status=1)
    assert not os.listdir(node.ssd)


@pytest.mark.full
def test_a_node_that_loses_its_metadata_heals_without_copying_chunks(new_node):
    first, second, victim = nodes = [new_node(1), new_node(1), new_node(2)]
    for node in nodes:
        node.start("--metadata-dir", node.ssd, *([] if node is first else ["--join", first.rpc]))
    first.wait_for(lambda status: is_healthy(status) and status["tolerance"]["nodes"] == 1)
    objects = first.fill(20)
    first.wait_for(lambda status: is_healthy(status) and sum(disk["chunks"] for disk in status["disks"]) == 60)
    before = [node.records(objects) for node in nodes]
    assert sum(before[2].values()) == 20

    shutil.rmtree(victim.ssd.rename(victim.ssd.with_name("dead")), ignore_errors=True)
    victim.ssd.mkdir()
    first.wait_for(reports("--lost"))
    first.check(objects)
    victim.process.kill()
    replace = ["move-metadata", *victim.disks, "--to", victim.ssd, "--lost"]
    assert "--yes" in cairn(*replace, status=1)
    assert not os.listdir(victim.ssd)
    cairn(*replace, "--yes")
    victim.start("--metadata-dir", victim.ssd)
    status = victim.wait_for(lambda status: is_healthy(status) and status["tolerance"]["nodes"] == 1)
    assert sum(disk["chunks"] for disk in status["disks"]) == 60
    assert "Clean." in cairn("fsck", "--verify", "--endpoint", first.process.url)
    assert [node.records(objects) for node in nodes] == before
    second.process.kill()
    victim.wait_for(lambda status: status["health"] == "degraded")
    victim.check(objects)


@pytest.mark.full
def test_a_volume_with_most_voters_is_reported_may_return_and_is_recovered_from(new_node, tmp_path):
    node, other = new_node(3), tmp_path / "other"
    other.mkdir()
    node.start("--metadata-dir", f"{node.ssd},{other}")
    objects = node.fill(3)
    tolerance = node.wait_for(is_healthy)["tolerance"]
    assert tolerance["disks"] == 0
    assert "keep their metadata on one device" in json.dumps(tolerance)
    other.rename(tmp_path / "away")
    node.wait_for(reports("is missing or not mounted"))
    (tmp_path / "away").rename(other)
    node.wait_for(is_healthy)

    node.process.kill()
    shutil.rmtree(node.ssd)
    cairn("move-metadata", node.disks[0], node.disks[2], "--to", other, "--lost", "--yes")
    assert "All nodes and disks stay" in cairn("recover", *node.disks, "--yes")
    node.start()
    node.wait_for(is_healthy)
    node.check(objects)


@pytest.mark.full
def test_voters_leave_a_shared_device(mount, new_node):
    node = new_node(4)
    node.start()
    node.process.kill()
    for disks in (node.disks[:2], node.disks[2:3], node.disks[3:]):
        cairn("move-metadata", *disks, "--to", mount("512M"))
    node.start()
    status = node.wait_for(lambda status: is_healthy(status) and status["tolerance"]["disks"] == 1)
    alone = {json.loads((disk / "cairn.json").read_text())["disk"] for disk in node.disks[2:]}
    assert all(alone < {voter["disk"] for voter in group["voters"]} for group in status["groups"])


@pytest.mark.full
def test_a_full_metadata_volume_refuses_uploads_and_serves_reads_and_deletes(mount, new_node):
    node, volume = new_node(1), mount("128M")
    node.start("--metadata-dir", volume)
    objects = node.fill(1)
    (volume / "filler").write_bytes(bytes(shutil.disk_usage(volume).free - (4 << 20)))
    node.wait_for(reports("is full, so the disk takes no new data"))
    for size in (70_000, 100):
        with pytest.raises(ClientError, match="StorageFull"):
            node.s3.put_object(Bucket="bucket", Key="more", Body=bytes(size))
    node.check(objects)
    node.s3.delete_object(Bucket="bucket", Key="100-0")
    (volume / "filler").unlink()
    node.wait_for(is_healthy)
    node.s3.put_object(Bucket="bucket", Key="more", Body=bytes(70_000))


@pytest.mark.full
def test_a_full_disk_with_a_metadata_directory_starts_and_serves_reads_and_deletes(mount, new_node):
    node, volume = new_node(0), mount("128M")
    node.start(volume / "disk", "--metadata-dir", node.ssd)
    objects = node.fill(1)
    node.process.kill()
    (volume / "filler").write_bytes(bytes(shutil.disk_usage(volume).free))
    assert shutil.disk_usage(volume).free == 0
    node.start(volume / "disk")
    node.check(objects)
    node.s3.delete_object(Bucket="bucket", Key="70000-0")
    (volume / "filler").unlink()
    node.wait_for(is_healthy)
    node.s3.put_object(Bucket="bucket", Key="more", Body=bytes(70_000))


@pytest.mark.full
def test_a_metadata_volume_that_is_read_only_at_the_start_is_blamed_instead_of_the_disk(mount, new_node):
    node, volume = new_node(1), mount("256m")
    node.start("--metadata-dir", volume)
    node.process.kill()
    subprocess.run(["mount", "-o", "remount,ro", volume], check=True)
    refusal = cairn(*node.command, status=1)
    assert f"the metadata directory {volume}" in refusal and "move-metadata --lost" in refusal


@pytest.mark.parametrize("fault", ["fails", pytest.param("hangs", marks=pytest.mark.full)])
def test_a_metadata_volume_that_stops_working_is_blamed_instead_of_the_disk(new_node, tmp_path, fault):
    node, image = new_node(1), tmp_path / "image"
    with image.open("wb") as file:
        file.truncate(128 << 20)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    if subprocess.run(["mount", "-o", "loop", image, node.ssd], check=False).returncode:
        pytest.skip("an image cannot be mounted here")
    try:
        node.start("--metadata-dir", node.ssd)
        node.fill(1)
        node.wait_for(is_healthy)
        command = ["mount", "-o", "remount,abort"] if fault == "fails" else ["fsfreeze", "--freeze"]
        subprocess.run([*command, node.ssd], check=True)
        # A write notices the failure before the periodic probe does.
        with contextlib.suppress(subprocess.TimeoutExpired):
            write = [BINARY, "mb", "s3://other", "--endpoint", node.process.url]
            subprocess.run(write, env=os.environ | ENVIRONMENT, capture_output=True, timeout=0.5, check=False)
        problems = node.wait_for(reports("disk-down"))["problems"]
        [action] = [problem["action"] for problem in problems if problem["kind"] == "disk-down"]
        assert "cairn move-metadata" in action and "disk remove" not in action, problems
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", node.ssd], capture_output=True, check=False)
        subprocess.run(["umount", "--lazy", node.ssd], check=True)
