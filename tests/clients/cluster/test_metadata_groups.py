"""Growing metadata groups: the inline limit, the groups of new buckets, and pinned voters."""

# ruff: noqa: F811

import json
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import BINARY
from harness.server_process import VARIABLES, servers
from harness.tools import eventually, run
from harness.volumes import MIB, volume  # noqa: F401

KIB = 1 << 10


def start(members, *flags):
    for member in members:
        member.arguments += flags
        member.start()
    members[0].wait_until_healthy()
    return members[0], members[0].service.client()


def use_default_settings(server):
    server.wrapper = ["env", "-u", "CAIRN_RESERVE", "-u", "CAIRN_METADATA_GROUPS"]


def refusal(server, *arguments):
    return run(BINARY, *arguments, "--endpoint", server.url, env=os.environ | VARIABLES, ok=False).stderr


def body(number, length):
    return random.Random(number).randbytes(length)


def put_objects(s3, numbers, length):
    with ThreadPoolExecutor(8) as pool:
        list(
            pool.map(lambda number: s3.put_object(Bucket="bucket", Key=str(number), Body=body(number, length)), numbers)
        )


def assert_readable(s3, numbers, length):
    for number in numbers:
        assert s3.get_object(Bucket="bucket", Key=str(number))["Body"].read() == body(number, length)


def bucket_group(server):
    [group] = [group for group in server.status()["groups"][1:] if group["buckets"]]
    return group


def voter_disks(group):
    return {voter["disk"] for voter in group["voters"]}


def test_a_group_at_its_limit_stores_chunks_and_moves_to_its_pinned_disks(tmp_path):
    with servers(tmp_path, 4) as members:
        server, s3 = start(members)
        s3.create_bucket(Bucket="bucket")
        put_objects(s3, range(10), 10 * KIB)
        assert "inline-limit       64.0 KiB" in server.command("config", "set", "inline-limit", "64KiB")
        eventually(lambda: bucket_group(server)["at_inline_limit"])
        assert 100 * KIB < bucket_group(server)["inline_bytes"] < 102 * KIB
        s3.put_object(Bucket="bucket", Key="tiny", Body=body(0, KIB))
        s3.put_object(Bucket="bucket", Key="small", Body=body(0, KIB + 1))
        s3.copy_object(Bucket="bucket", Key="copy", CopySource="bucket/0")
        is_inline = {
            key: json.loads(server.command("explain", f"s3://bucket/{key}", "--json"))["inline"]
            for key in ("0", "tiny", "small", "copy")
        }
        assert is_inline == {"0": True, "tiny": True, "small": False, "copy": False}
        assert s3.get_object(Bucket="bucket", Key="copy")["Body"].read() == body(0, 10 * KIB)

        disks = {disk["id"] for disk in server.status()["disks"]}
        pinned = sorted(disks - {min(voter_disks(bucket_group(server)))})
        assert "its 3 voters need a disk each" in refusal(server, "metadata-group", "pin", "1", *pinned[:2])
        assert "has no disk" in refusal(server, "metadata-group", "pin", "1", "0" * 32, *pinned)
        assert "choose 0 to 1" in refusal(server, "metadata-group", "pin", "2", *pinned)
        server.command("metadata-group", "pin", "1", *pinned)
        eventually(lambda: voter_disks(bucket_group(server)) == set(pinned))
        assert f"Group 1 is pinned to disks {', '.join(pinned)}" in server.command("status", ok=None)
        assert_readable(s3, range(10), 10 * KIB)
        server.command("metadata-group", "unpin", "1")
        assert bucket_group(server)["pinned_disks"] == []


@pytest.mark.full
def test_three_nodes_form_sixteen_groups_and_give_each_new_bucket_its_own(tmp_path):
    with servers(tmp_path, 1, 1, 1) as members:
        for member in members:
            use_default_settings(member)
        server, s3 = start(members)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: s3.create_bucket(Bucket=f"together-{number}"), range(8)))
        for number in range(8):
            members[number % 3].service.client().create_bucket(Bucket=f"alone-{number}")
        assert [group["buckets"] for group in server.status()["groups"][1:]] == [1] * 16

        server.command("bench", "put", "--bucket", "alone-0", "--size", "1KiB", "--duration", "5s")
        busy = max(server.status()["groups"][1:], key=lambda group: group["writes_per_second"])
        assert busy["writes_per_second"] > 10
        for number in range(15):
            s3.create_bucket(Bucket=f"later-{number}")
        assert server.status()["groups"][busy["group"]]["buckets"] == 1


@pytest.mark.full
def test_small_objects_spread_over_six_nodes_and_take_under_a_kibibyte_of_each_voter(tmp_path):
    count = 3000
    with servers(tmp_path, *[1] * 6) as members:
        server, s3 = start(members)
        s3.create_bucket(Bucket="bucket")
        server.command("config", "set", "inline-limit", "1MiB")
        put_objects(s3, range(200), 10 * KIB)
        eventually(lambda: bucket_group(server)["at_inline_limit"])

        def voter_bytes():
            """The Raft log and the results of recent commands count too."""
            server.wait_until_healthy()
            voters = voter_disks(bucket_group(server))
            paths = [disk["path"] for disk in server.status()["disks"] if disk["id"] in voters]
            for member in members:
                member.stop()
            # A start moves the write-ahead log, which is preallocated, into tables.
            start(members)
            return [int(run("du", "-sb", f"{path}/meta").stdout.split()[0]) for path in paths]

        before = voter_bytes()
        put_objects(s3, range(200, 200 + count), 10 * KIB)
        growth = [(after - earlier) // count for earlier, after in zip(before, voter_bytes(), strict=True)]
        print(f"bytes for each object on the voters: {growth}")
        assert max(growth) < KIB
        chunks = [disk["chunks"] for disk in server.status()["disks"]]
        assert sum(chunks) >= 3 * count and min(chunks) > count * 0.4, chunks
        assert_readable(s3, range(0, 200 + count, 20), 10 * KIB)


@pytest.mark.full
def test_six_disks_of_400_mib_take_400_mib_of_small_objects_with_default_settings(tmp_path, volume):
    # With its header, such a chunk fills four pages. Inline, each object would take space on five of the six disks.
    length = 16_000
    count = 400 * MIB // length + 1
    disks = [volume(400) for _ in range(6)]
    with servers(tmp_path, 0) as members:
        use_default_settings(members[0])
        server, s3 = start(members, *[disk / "data" for disk in disks], "--redundancy=4+2", "--failures=2")
        s3.create_bucket(Bucket="bucket")
        put_objects(s3, range(count), length)
        used = [shutil.disk_usage(disk).used // MIB for disk in disks]
        print(f"MiB used: {used}; the group: {bucket_group(server)}")
        assert bucket_group(server)["objects"] == count and min(used) > 200
        assert_readable(s3, range(0, count, 50), length)


@pytest.mark.full
def test_status_warns_before_a_group_outgrows_its_disks_and_the_remedy_works(tmp_path, volume):
    disks = [volume(size_mib) for size_mib in (300, 300, 300, 2000, 2000, 2000)]
    with servers(tmp_path, 0) as members:
        server, s3 = start(members, *[disk / "data" for disk in disks])
        by_size = sorted(server.status()["disks"], key=lambda disk: disk["capacity"])
        small, large = ([disk["id"] for disk in half] for half in (by_size[:3], by_size[3:]))
        server.command("config", "set", "inline-limit", "1TiB")
        server.command("metadata-group", "pin", "1", *small)
        s3.create_bucket(Bucket="bucket")
        eventually(lambda: voter_disks(bucket_group(server)) == set(small))
        count = 0
        while not (warning := server.problem("group-outgrows-disk")):
            put_objects(s3, range(count, count + 250), 16 * KIB)
            count += 250
        assert "`cairn metadata-group pin 1 DISK...`" in warning and not server.problem("disk-full")
        server.command("metadata-group", "pin", "1", *large)
        eventually(lambda: voter_disks(bucket_group(server)) == set(large), 120)
        assert not server.problem("group-outgrows-disk")
        assert_readable(s3, range(0, count, 50), 16 * KIB)

        server.command("disk", "drain", large[0])
        assert f"disk {large[0]} is not in service" in eventually(lambda: server.problem("group-off-pin"))
