"""The figures of `mc admin info`, and the messages of the `mc admin` commands that Cairn does not implement."""

import os
import shutil
import time

import pytest

from conftest import Cluster, Process, Service
from harness.ports import free_port
from harness.tools import eventually
from migration.test_mc import Mc

pytestmark = [pytest.mark.full, pytest.mark.skipif(shutil.which("mc") is None, reason="mc is not installed")]


def test_the_figures_are_true(tmp_path):
    began = time.monotonic()
    cluster, node = Cluster(tmp_path, disks=4), None
    ready = time.monotonic()
    try:
        service = Service(cluster.server.url, cluster.server.port, cluster.root, cluster)
        s3, mc = service.client(), Mc(service, cluster.root, tmp_path / "mc")
        for bucket in ("plain", "versioned"):
            s3.create_bucket(Bucket=bucket)
        s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        for bucket, key in [("plain", "a"), ("plain", "a"), ("versioned", "a"), ("versioned", "a"), ("versioned", "b")]:
            s3.put_object(Bucket=bucket, Key=key, Body=bytes(1024))
        # More delete markers than one query returns.
        for keys in (["b"] + [f"b{number}" for number in range(600)], [f"c{number}" for number in range(600)]):
            s3.delete_objects(Bucket="versioned", Delete={"Objects": [{"Key": key} for key in keys]})
        time.sleep(max(0, ready + 2 - time.monotonic()))

        text = mc("admin", "info", "c").stdout
        assert "4.0 KiB Used, 2 Buckets, 2 Objects, 4 Versions, 1201 Delete Markers" in text.replace("1,201", "1201")
        assert "Uptime: now" not in text and "4 drives online, 0 drives offline" in text
        [server] = mc.json("admin", "info", "c")[0]["info"]["servers"]
        assert 1 <= server["uptime"] <= time.monotonic() - began + 1
        file_system = os.statvfs(tmp_path)
        capacity = file_system.f_blocks * file_system.f_frsize
        assert sum(drive["totalspace"] for drive in server["drives"]) == pytest.approx(capacity, abs=4)
        assert sorted(os.path.basename(drive["path"]) for drive in server["drives"]) == [
            "disk1",
            "disk2",
            "disk3",
            "disk4",
        ]
        total, unit = text.split("(total: ")[1].split(")")[0].split()
        assert float(total) * 1024 ** "BKMGTP".index(unit[0]) == pytest.approx(capacity, rel=0.06)

        port = free_port()
        addresses = [
            "--listen",
            f"127.0.0.1:{port}",
            "--rpc",
            f"127.0.0.1:{free_port()}",
            "--join",
            f"127.0.0.1:{cluster.rpc}",
        ]
        node = Process(["server", tmp_path / "disk5", *addresses], cluster.environment, port, tmp_path / "node.log")
        eventually(lambda: "5 drives online" in mc("admin", "info", "c").stdout)
        node.kill()
        eventually(lambda: "1 node offline, 4 drives online, 1 drive offline" in mc("admin", "info", "c").stdout)
    finally:
        if node:
            node.kill()
        cluster.stop()


def test_unsupported_commands_say_so_and_exit(cluster, service, tmp_path):
    mc = Mc(service, cluster.root, tmp_path / "mc")
    for command, expected in [
        ("admin trace c --call storage", "Cairn traces only requests"),
        ("admin scanner trace c", "Cairn traces only requests"),
        ("admin logs c", "standard error"),
        ("admin heal c", "cairn fsck"),
        ("admin config get c api", "cairn config"),
        ("support top locks c", "Cairn does not implement"),
        ("admin service restart c --json", "service manager"),
        ("admin kms key status c", "Cairn does not implement"),
        ("admin prometheus metrics c", "501 Not Implemented"),
        ("admin prometheus metrics c --api-version v3", "501 Not Implemented"),
    ]:
        done = mc(*command.split(), ok=False, timeout=30)
        assert expected in done.stdout + done.stderr, command
