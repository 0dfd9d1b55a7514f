"""A start on a host that has changed keeps what earlier starts created, or names what is missing."""

import glob
import json
import os
import re
import shutil
import ssl
import time

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Keys
from harness.host_limits import connect, repeat_for, round_trip
from harness.namespace import namespace
from harness.pages import answers
from harness.server_process import VARIABLES, servers
from harness.tools import eventually, run, wait_for_log

needs_namespaces = pytest.mark.needs("ip", "nsenter", "unshare")


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 3) as [server]:
        yield server


def is_ready(server):
    return answers(f"{server.url}/_cairn/health/ready")


def restart_with_new_secrets(server):
    """Stores an encrypted object, and restarts with another cluster secret and root key. Returns a client."""
    old = {"CAIRN_CLUSTER_SECRET": "the secret of the first start", "CAIRN_ROOT_ACCESS_KEY": "FIRSTROOTFIRSTROOT"}
    server.start(**old)
    server.wait_until_ready()
    s3 = server.service.client(Keys(old["CAIRN_ROOT_ACCESS_KEY"], server.service.keys.secret_key))
    s3.create_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="sealed", Body=b"text", ServerSideEncryption="AES256")
    server.stop()
    server.start(CAIRN_MASTER_KEY="the master key of the second start")
    server.wait_until_ready()
    return server.service.client()


def test_status_names_the_master_key_that_an_encrypted_bucket_needs(server):
    s3 = restart_with_new_secrets(server)
    assert server.status()["health"] == "degraded"
    problem = eventually(lambda: server.problem("master-key-missing"))
    assert re.search(r"id [0-9a-f]{8},.*encrypted buckets: 1; access keys: 0.*CAIRN_CLUSTER_SECRET", problem)
    server.stop()
    server.start(
        CAIRN_MASTER_KEY="the master key of the second start", CAIRN_CLUSTER_SECRET="the secret of the first start"
    )
    server.wait_until_healthy()
    assert s3.get_object(Bucket="photos", Key="sealed")["Body"].read() == b"text"


def test_a_new_secret_ends_the_problem_of_an_access_key_whose_master_key_is_lost(server):
    server.start(CAIRN_MASTER_KEY="the master key that gets lost", CAIRN_ROOT_ACCESS_KEY="FIRSTROOTFIRSTROOT")
    server.wait_until_ready()
    first_root = os.environ | VARIABLES | {"CAIRN_ROOT_ACCESS_KEY": "FIRSTROOTFIRSTROOT"}
    user = json.loads(run(BINARY, "user", "add", "anna", "--json", "--endpoint", server.url, env=first_root).stdout)
    server.stop()
    server.start()
    assert "access keys: 1" in eventually(lambda: server.problem("master-key-missing"))
    server.command("key", "set", user["access_key"], "--new-secret", "--yes")
    server.wait_until_healthy()


@pytest.mark.full
def test_lasting_server_errors_that_no_client_causes_show_in_status_but_not_in_readiness(server):
    server.arguments += ["--allow-faults"]
    s3 = restart_with_new_secrets(server)

    def fail(operation, **arguments):
        with pytest.raises(ClientError):
            operation(Bucket="photos", **arguments)
        time.sleep(0.1)

    server.command("fault", "add", "--operation", "PutObject", "--error", "InternalError")
    repeat_for(22, lambda: fail(s3.put_object, Key="key") or fail(s3.get_object_torrent, Key="key"))
    assert server.problem("requests-failing") is None
    problem = eventually(lambda: fail(s3.get_object, Key="sealed") or server.problem("requests-failing"))
    assert re.search("reads at this gateway failed.*GetObject got ServiceUnavailable: .*master key", problem)
    assert is_ready(server)
    server.command("key", "rotate", "--replace-lost")
    server.wait_until_healthy()


@pytest.mark.full
def test_a_server_that_boots_in_1970_is_neither_ready_nor_healthy_until_its_clock_is_set(server, tmp_path):
    library = "faketime/libfaketimeMT.so.1"
    if not (libraries := glob.glob(f"/usr/lib/*/{library}") + glob.glob(f"/usr/lib*/{library}")):
        pytest.skip("libfaketime is not installed")
    server.start()
    s3 = connect(server)
    server.stop()
    (clock := tmp_path / "clock").write_text(f"-{int(time.time()) - 100}\n")
    server.wrapper = ["env", f"LD_PRELOAD={libraries[0]}", f"FAKETIME_TIMESTAMP_FILE={clock}"]
    server.wrapper += ["FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_CACHE_DURATION=1"]
    server.start()
    eventually(lambda: server.problem("clock-unset"))
    assert server.status()["health"] == "unavailable" and not is_ready(server)
    (tmp_path / "correct").write_text("+0\n")
    (tmp_path / "correct").replace(clock)
    server.wait_until_healthy()
    round_trip(s3)


def test_the_self_signed_certificate_outlives_the_first_disk(server):
    def certificate():
        server.start()
        wait_for_log(server.log, "tls-certificate.pem")
        served = ssl.get_server_certificate(("127.0.0.1", server.ports["listen"]))
        server.kill()
        server.log.unlink()
        return served

    server.arguments += ["--tls-self-signed"]
    first = certificate()
    shutil.rmtree(server.disks[0])
    assert certificate() == first


@needs_namespaces
def test_a_mount_point_that_a_disk_has_left_does_not_become_a_disk(server, tmp_path):
    def restart(script):
        server.kill()
        run(*server.wrapper, "sh", "-ec", script)
        server.start()

    first, second, third = server.disks
    with namespace() as server.wrapper:
        restart("; ".join(f"mkdir {disk}; mount -t tmpfs tmpfs {disk}" for disk in server.disks))
        eventually(lambda: server.status().get("health") == "healthy")
        for script in (f"umount {second}; mount --move {third} {second}", ":"):
            restart(script)
            assert re.search(f"{third} on .*Mount its volume", eventually(lambda: server.problem("disk-down")))
            assert not os.listdir(third)

        server.arguments.insert(0, moved := tmp_path / "moved")
        restart(f"mkdir {moved}; mount --move {first} {moved}")
        assert server.child.wait(60) == 1
        assert f"its disk is now at {moved}" in server.log.read_text() and not os.listdir(first)


def test_a_disk_that_has_lost_both_links_is_linked_again(tmp_path):
    (ssd := tmp_path / "ssd").mkdir()
    with servers(tmp_path, 1) as [server]:
        server.start(CAIRN_METADATA_DIR=str(ssd))
        s3, disk = connect(server), server.disks[0]
        s3.put_object(Bucket="photos", Key="key", Body=(body := os.urandom(100_000)))
        server.stop()
        shutil.rmtree(disk / "meta")
        (disk / "meta.link").unlink()
        server.start()
        assert server.child.wait(30) == 1
        assert "`cairn move-metadata` links it again" in server.log.read_text() and not (disk / "meta").exists()
        run(BINARY, "move-metadata", disk, "--to", ssd, "--yes")
        server.start()
        server.wait_until_ready()
        assert s3.get_object(Bucket="photos", Key="key")["Body"].read() == body


@needs_namespaces
def test_nodes_wait_for_their_network_and_advertise_an_ipv6_address(tmp_path):
    with namespace() as enter, servers(tmp_path, 1, 1, 1) as nodes:
        addresses = sorted(f"[fd00::1]:{node.ports['rpc']}" for node in nodes)
        for node in nodes:
            node.wrapper = enter
            node.arguments = [word for word in node.arguments if not str(word).startswith(("--rpc", "--join"))]
            node.start(CAIRN_RPC=f"[::]:{node.ports['rpc']}", CAIRN_JOIN=",".join(addresses))
        wait_for_log(nodes[0].log, "waiting for an address")
        run(*enter, "ip", "address", "add", "fd00::1/64", "dev", "lan0", "nodad")
        eventually(
            lambda: sorted(node["address"] for node in nodes[0].status().get("nodes", []) if node["up"]) == addresses
        )


def test_a_cluster_with_fewer_nodes_than_expected_is_not_healthy(server):
    server.start()
    server.wait_until_ready()
    server.stop()
    server.start(CAIRN_JOIN=f"127.0.0.1:{server.ports['rpc']}", CAIRN_BOOTSTRAP_EXPECT="3")
    assert "1 of the 3 nodes" in eventually(lambda: server.problem("nodes-missing"))
    assert server.status()["health"] == "degraded"


@pytest.mark.full
def test_recover_does_not_give_up_a_disk_whose_failure_is_unknown(tmp_path):
    with servers(tmp_path, 1, 1, 1) as nodes:
        for node in nodes:
            node.start()
        nodes[0].wait_until_healthy()
        eventually(lambda: nodes[0].status()["tolerance"]["nodes"] == 1)
        (nodes[1].disks[0] / "cairn.json").write_text("not JSON")
        eventually(lambda: nodes[0].problem("disk-down"))
        nodes[2].kill()
        nodes[0].stop()
        refusal = run(BINARY, "recover", nodes[0].disks[0], "--yes", env=os.environ | VARIABLES, ok=False).stderr
        assert "is down, but not known to be lost" in refusal
