"""Each supervised task panics, and has the outcome that `supervisor/tasks.rs` declares. SIGHUP reloads."""

import contextlib
import os
import re
import signal
import ssl
import sys
import time

import pytest
import requests
from botocore.exceptions import ClientError
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from harness import pki
from harness.host_limits import connect, repeat_for, round_trip
from harness.namespace import namespace
from harness.pages import TOP, running
from harness.ports import free_port
from harness.server_process import gateway, inject, servers
from harness.tools import eventually, scaled, wait_for_log

TABLE = re.findall(r': (\w+) = "([\w-]+)"', (TOP / "storage/base/src/supervisor/tasks.rs").read_text())
# These restart too, but do not run all the time in a plain server.
AT_STARTUP = ["first-elections", "level", "registration", "rollback-audit"]
ON_DEMAND = ["backup-hold", "membership-change", "read-ahead-sweep", "repair-reports", "transfer-protection"]
WITH_TLS = ["certificates", "internal-certificates", "self-signed-renewal"]
OF_GATEWAY = ["cluster-view", "seed-comparison"]
# test_minio_drives.py makes this one panic.
AFTER_IMPORT = ["minio-files"]


def tasks(outcome):
    names = [name for declared, name in TABLE if declared == outcome]
    assert names
    return names


def start(server):
    server.start(CAIRN_TASK_FAULTS=str(server.log.with_name("faults")))


def wait_for_restarts(server, names):
    """Only a task that was restarted can panic a second time."""
    for name in names:
        wait_for_log(server.log, f'task="{name}" panics=2')


def metrics(server):
    return requests.get(f"http://127.0.0.1:{server.ports['metrics']}/metrics", timeout=20).text


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 1) as [server]:
        yield server


@pytest.fixture
def three_disks(tmp_path):
    with servers(tmp_path, 3) as [server]:
        start(server)
        yield server


def test_the_tasks_of_a_server_restart(server, tmp_path):
    server.arguments += ["--audit-file", tmp_path / "audit", "--event-webhook", f"one=http://127.0.0.1:{free_port()}"]
    start(server)
    s3 = connect(server)
    names = sorted(set(tasks("RestartTask")) - {*AT_STARTUP, *ON_DEMAND, *WITH_TLS, *OF_GATEWAY, *AFTER_IMPORT, "mdns"})
    # These two start other tasks, whose counts begin again with them.
    parents = ["event-groups", "replication-groups"]
    for batch in scaled([[name for name in names if name not in parents], parents], [[name] for name in names]):
        inject(server, "panic", *batch * 2)
        wait_for_restarts(server, batch)
        round_trip(s3)
    server.wait_until_healthy()
    assert sorted(re.findall(r'cairn_task_panics_total\{task="(.*)"\} 2', metrics(server))) == names
    wait_for_log(tmp_path / "audit", "GetObject")

    inject(server, "panic", "scrub", "scrub", "scrub")
    assert "scrub on node" in eventually(lambda: server.problem("task-failing"))
    assert server.status()["health"] == "degraded"


def test_tasks_that_run_briefly_restart(server, tmp_path):
    server.start()
    s3, body = connect(server), os.urandom(20 << 20)
    s3.put_object(Bucket="photos", Key="large", Body=body)
    server.stop()
    inject(server, "panic", *(AT_STARTUP + ON_DEMAND) * 3)
    start(server)
    server.wait_until_ready()
    assert s3.get_object(Bucket="photos", Key="large")["Body"].read() == body
    (key := tmp_path / "key").touch(0o600)
    key.write_text(os.urandom(32).hex())
    server.command("backup", tmp_path / "backup", "--key-file", key)
    s3.put_object(Bucket="photos", Key="damaged", Body=(body := os.urandom(100_000)))
    for path in server.disks[0].glob("chunks/segments/*"):
        if (offset := path.read_bytes().find(body[:64])) >= 0:
            with path.open("r+b") as segment:
                os.pwrite(segment.fileno(), bytes(64), offset)
    with pytest.raises(ClientError):
        s3.get_object(Bucket="photos", Key="damaged")
    wait_for_restarts(server, AT_STARTUP + ON_DEMAND)


def test_the_tasks_that_watch_certificates_restart(server, tmp_path):
    authority, key = pki.Authority(tmp_path), ec.generate_private_key(ec.SECP256R1())
    name = x509.SubjectAlternativeName([x509.DNSName("cairn.internal")])
    pem = key.private_bytes(pki.Encoding.PEM, pki.PrivateFormat.PKCS8, pki.NoEncryption())
    (member := tmp_path / "member").write_bytes(authority.sign(pki.subject("node"), key, 3600, name) + pem)
    server.arguments += [
        "--tls-self-signed",
        "--rpc-ca",
        authority.file,
        "--rpc-certificate",
        member,
        "--rpc-key",
        member,
    ]
    inject(server, "panic", *WITH_TLS * 2)
    start(server)
    wait_for_restarts(server, WITH_TLS)


def test_the_tasks_of_a_gateway_restart(server, tmp_path):
    server.start()
    with gateway(tmp_path, f"127.0.0.1:{server.ports['rpc']}") as process:
        inject(process, "panic", *OF_GATEWAY * 3)
        start(process)
        wait_for_restarts(process, OF_GATEWAY)
        round_trip(connect(process))
        assert "on this gateway" in eventually(lambda: process.problem("task-failing"))


@pytest.mark.needs("ip", "nsenter", "unshare")
def test_discovery_restarts(tmp_path):
    with namespace() as enter, gateway(tmp_path, "mdns") as process:
        process.wrapper = enter
        inject(process, "panic", "mdns", "mdns")
        start(process)
        wait_for_restarts(process, ["mdns"])


@pytest.mark.parametrize("name", tasks("StopDisk"))
def test_a_task_of_a_disk_stops_only_that_disk(three_disks, name):
    s3 = connect(three_disks)
    inject(three_disks, "panic", name)
    assert f"the task {name} panicked" in eventually(lambda: round_trip(s3) or three_disks.problem("disk-down"))
    repeat_for(scaled(0.1, 3), lambda: round_trip(s3))
    assert sorted(disk["up"] for disk in three_disks.status()["disks"]) == [False, True, True]


@pytest.mark.parametrize("name", tasks("StopReplica"))
def test_a_task_of_a_replica_stops_that_replica_and_it_is_replaced(three_disks, name):
    def voters():
        return {str(voter) for group in three_disks.status()["groups"] for voter in group["voters"]}

    s3 = connect(three_disks)
    before = voters()
    inject(three_disks, "panic", name)
    assert "replica stopped unexpectedly" in wait_for_log(three_disks.log, f"the task {name} panicked")
    eventually(lambda: voters() != before)
    three_disks.wait_until_healthy()
    round_trip(s3)
    assert len(voters() - before) == 1


def test_an_only_replica_that_has_stopped_is_not_reported_as_lost(server):
    start(server)
    s3 = connect(server)
    inject(server, "panic", "raft-proposer")
    assert "Restart the nodes of the stopped voters" in eventually(lambda: server.problem("no-majority"))
    server.kill()
    server.start()
    server.wait_until_ready()
    round_trip(s3)


@pytest.mark.parametrize("name", tasks("ExitProcess"))
def test_an_essential_task_ends_the_process(server, name):
    start(server)
    server.wait_until_ready()
    inject(server, "panic", name)
    # The signal gives the log's thread a line to write.
    assert eventually(lambda: server.child.send_signal(signal.SIGHUP) or server.child.poll()) == 70
    assert name == "log" or f'exiting task="{name}"' in server.log.read_text()


@pytest.mark.full
def test_a_stuck_task_shows_in_status_and_metrics_but_a_paused_process_has_none(server):
    start(server)
    server.wait_until_healthy()
    server.child.send_signal(signal.SIGSTOP)
    time.sleep(25)
    server.child.send_signal(signal.SIGCONT)
    inject(server, "stall", "heartbeats")
    assert "heartbeats on node" in eventually(lambda: server.problem("task-stuck"))
    eventually(lambda: 'cairn_task_stuck{task="heartbeats"} 1' in metrics(server))
    assert wait_for_log(server.log, "task is stuck").count("task is stuck") == 1


@pytest.mark.full
def test_a_group_that_serves_reads_but_commits_nothing_is_unavailable(server):
    start(server)
    s3 = connect(server)
    inject(server, "stall", "raft-proposer", "raft-proposer")
    with pytest.raises(ClientError, match="ServiceUnavailable"):
        eventually(lambda: round_trip(s3))
    s3.list_objects_v2(Bucket="photos")
    assert "committed nothing" in eventually(lambda: server.problem("no-commits"))
    assert server.status()["health"] == "unavailable"


@pytest.mark.full
@pytest.mark.needs("ip", "nsenter", "unshare")
def test_a_silent_name_server_does_not_make_peers_look_down(tmp_path):
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    silent = "import socket, time; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('127.0.0.1', 53)); time.sleep(99)"
    with (
        namespace(f"mount --bind {tmp_path}/resolv.conf /etc/resolv.conf") as enter,
        servers(tmp_path, 1, 1, 1) as nodes,
    ):
        for node in nodes:
            node.wrapper = enter
            node.arguments = [str(word).replace("--join=", "--join=later.test:9001,") for word in node.arguments]
            node.start()

        def disks_up():
            return sum(disk["up"] for disk in nodes[0].status().get("disks", []))

        eventually(lambda: disks_up() == 3)
        seen = set()
        with running(*enter, sys.executable, "-c", silent):
            repeat_for(25, lambda: seen.add(disks_up()))
        assert seen == {3}


def test_sighup_reloads_the_certificate_and_reopens_the_log(server, tmp_path):
    authority = pki.Authority(tmp_path)
    pem = authority.issue("first", for_server=True)
    server.arguments += ["--tls-certificate", pem, "--tls-key", pem]
    server.start()

    def served():
        with contextlib.suppress(OSError):
            return ssl.get_server_certificate(("127.0.0.1", server.ports["listen"]))

    assert eventually(served) in pem.read_text()
    authority.issue("second", for_server=True).replace(pem)
    server.log.rename(tmp_path / "rotated")
    server.child.send_signal(signal.SIGHUP)
    # Without the signal, new files are taken only at the second poll, after five seconds or more.
    eventually(lambda: (served() or "none") in pem.read_text(), 4)
    eventually(server.log.exists)
    wait_for_log(server.log, "received SIGHUP")
    server.stop()
