"""Each alert of docker/alerts.yml is silent before the fault that it names, and fires from it. See `alert_replay`."""

# ruff: noqa: F811

import contextlib
import http.server
import json
import os
import pathlib
import signal
import subprocess
import threading

import pytest
from botocore.exceptions import ClientError
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from harness import pki
from harness.alert_replay import Alert, Monitor, instance
from harness.host_limits import LOG_EVERY_REQUEST, connect, round_trip
from harness.pages import answers
from harness.server_process import ROOT, inject, servers
from harness.sites import replicate, rule, versioned_bucket
from harness.tools import eventually, run
from harness.volumes import leave_free, volume  # noqa: F401
from s3.server.test_monitoring import prometheus_of_the_guide

pytestmark = pytest.mark.full

DAY_SECONDS = 86_400


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def webhook():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as server:
        server.status, server.url = 200, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 1) as [server]:
        yield server


def disk_id(directory):
    return json.loads((directory / "cairn.json").read_text())["disk"]


def back_up(server, repository, ok=True):
    (key := server.log.with_name("backup-key")).touch(0o600)
    key.write_text("ab" * 32)
    server.command("backup", repository, "--key-file", key, ok=ok)


def overwrite(files, content):
    """Destroys the beginning of `content` wherever the files have it."""
    offsets = {path: offset for path in files if (offset := path.read_bytes().find(content[:64])) >= 0}
    assert offsets
    for path, offset in offsets.items():
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), bytes(64), offset)


def drain_a_voter(monitor, groups):
    """Drains and removes a node that has a voter of the root group, and checks that its replicas' series end."""
    status = monitor.servers[0].status()
    voters = {voter["disk"] for voter in status["groups"][0]["voters"]}
    drained = next(node for node in reversed(monitor.servers) if disk_id(node.disks[0]) in voters)
    node_id = json.loads((drained.disks[0] / "cairn.json").read_text())["node"]
    of_replicas = [
        "cairn_raft_leads",
        "cairn_raft_term",
        "cairn_objects",
        "cairn_backup_last_completed_timestamp_seconds",
    ]
    back_up(drained, monitor.directory / "backups")
    monitor.wait_for(lambda found: all(found.select(name) for name in of_replicas))
    drained.command("node", "drain", node_id)

    def counts_each_voter_once(found):
        leads = found.select("cairn_raft_leads")
        return (
            (len(leads), sum(leads.values())) == (3 * groups, groups)
            and len(found.select("cairn_objects")) == groups - 1
            and not any(found.select(name, instance=instance(drained)) for name in of_replicas)
        )

    monitor.wait_for(counts_each_voter_once)
    monitor.servers.remove(drained)
    remaining = monitor.servers[0]
    eventually(lambda: remaining.command("node", "remove", node_id, ok=None), 120)
    drained.kill()


def test_nodes_die_after_voters_have_moved(tmp_path):
    groups = 5
    with servers(tmp_path, 1, 1, 1, 1) as nodes:
        for node in nodes:
            node.start(CAIRN_METADATA_GROUPS=str(groups - 1), CAIRN_GC_GRACE="60s")
        monitor = Monitor(tmp_path, *nodes)
        with prometheus_of_the_guide(tmp_path, *map(instance, nodes)) as query:
            monitor.wait_until_healthy()
            eventually(lambda: [one["value"][1] for one in query("sum(up)")] == ["4"])
        drain_a_voter(monitor, groups)
        first, second, third = monitor.servers
        s3 = connect(first)
        monitor.wait_until_healthy()

        def requests_and_probes():
            with contextlib.suppress(ClientError):
                s3.list_objects_v2(Bucket="photos")
            # Successful health checks must not hide that every client fails.
            for _ in range(50):
                assert answers(f"{first.url}/_cairn/health/live")

        with monitor.firing(
            Alert("CairnProcessDown", instance=instance(third)),
            Alert("CairnDegraded"),
            Alert("CairnToleranceLow"),
            Alert("CairnRepairStuck", delay=15),
        ):
            third.kill()
            eventually(lambda: first.problem("node-down"))
            round_trip(s3)
        with monitor.firing(
            Alert("CairnGroupUnavailable", count=groups),
            Alert("CairnUnavailable"),
            Alert("CairnServerErrors", is_rate=True, delay=5, instance=instance(first)),
            traffic=requests_and_probes,
        ):
            second.kill()


def test_disks_rot_slow_down_and_disappear(tmp_path):
    library, switch = tmp_path / "slow_fsync.so", tmp_path / "slow"
    run("cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("slow_fsync.c"))
    with servers(tmp_path, 3) as [server]:
        disks = server.disks
        slow = {"SLOW_FSYNC_DIRECTORY": str(disks[1] / "chunks/segments"), "SLOW_FSYNC_SWITCH": str(switch)}
        server.start(LD_PRELOAD=str(library), **slow)
        monitor, s3 = Monitor(tmp_path, server), connect(server)
        s3.put_object(Bucket="photos", Key="rotten", Body=(rotten := os.urandom(100_000)))
        s3.put_object(Bucket="photos", Key="lost", Body=(lost := os.urandom(100_000)))
        monitor.wait_until_healthy()
        ids = [disk_id(disk) for disk in disks]

        with monitor.firing(Alert("CairnCorruptCopies", disk=ids[0])):
            overwrite(disks[0].glob("chunks/segments/*"), rotten)
            server.command("scrub", "start")
        with monitor.firing(Alert("CairnSlowDisk", is_rate=True, delay=5, disk=ids[1]), traffic=lambda: round_trip(s3)):
            switch.touch()
        switch.unlink()
        with monitor.firing(Alert("CairnDataLost")):
            overwrite(server.log.parent.glob("disk*/chunks/segments/*"), lost)
            with pytest.raises(ClientError):
                s3.get_object(Bucket="photos", Key="lost")
        s3.delete_object(Bucket="photos", Key="lost")
        with monitor.firing(Alert("CairnDiskDown", disk=ids[2])):
            disks[2].rename(tmp_path / "unplugged")
        (tmp_path / "unplugged").rename(disks[2])
        monitor.wait_for(lambda found: (found.total("cairn_disk_up"), found.total("cairn_chunk_disk_failed")) == (3, 0))
        disks[2].rename(tmp_path / "unplugged")
        eventually(lambda: server.problem("disk-down"))
        server.command("disk", "remove", ids[2], "--force", "--accept-data-loss")
        monitor.wait_for(lambda found: not any(ids[2] in series for series in found.values))
        monitor.assert_silent(Alert("CairnDiskDown"))


def test_volumes_fill(tmp_path, volume):
    data, metadata = volume(1024), volume(512)
    with servers(tmp_path, 0) as [server]:
        server.arguments += [data / "disk", "--metadata-dir", metadata]
        server.start()
        monitor, s3 = Monitor(tmp_path, server), connect(server)
        monitor.wait_until_healthy()
        disk = disk_id(data / "disk")
        with monitor.firing(Alert("CairnDiskFilling", disk=disk), Alert("CairnMetadataDirectoryFilling", disk=disk)):
            leave_free(data, 150)
            leave_free(metadata, 90)
        # Each is below the reserve, but more than 3% of its volume.
        for full in (data, metadata):
            with monitor.firing(Alert("CairnDiskFull", disk=disk)):
                (full / "filler").rename(full / "first-filler")
                leave_free(full, 40)
                eventually(lambda: "full, so" in json.dumps(server.status()) or server.problem("disk-full"))
                with pytest.raises(ClientError, match="StorageFull"):
                    round_trip(s3)
            (full / "filler").unlink()


def test_the_only_copy_of_the_metadata_is_damaged(server, tmp_path):
    server.start()
    monitor, s3 = Monitor(tmp_path, server), connect(server)
    # These are stored in the metadata, and are enough for a clean stop to flush them to a blob file.
    bodies = [os.urandom(12_000) for _ in range(450)]
    for number, body in enumerate(bodies):
        s3.put_object(Bucket="photos", Key=str(number), Body=body)
    server.stop()
    server.start()
    monitor.wait_until_healthy()
    with monitor.firing(Alert("CairnMetadataDamaged")):
        overwrite(server.disks[0].glob("meta/db/*.blob"), bodies[7][100:])
        server.command("fsck", "--verify", ok=False)


def test_a_log_an_audit_sink_a_task_and_a_backup_fail(server, webhook, tmp_path):
    server.arguments += ["--audit-webhook", webhook.url]
    server.start(
        output=subprocess.PIPE, RUST_LOG=LOG_EVERY_REQUEST, CAIRN_TASK_FAULTS=str(server.log.with_name("faults"))
    )
    reader = subprocess.Popen(["cat"], stdin=server.child.stdout, stdout=subprocess.DEVNULL)
    server.child.stdout.close()
    monitor, s3 = Monitor(tmp_path, server), connect(server)
    back_up(server, tmp_path / "backups")
    monitor.wait_for(lambda found: found.total("cairn_backup_last_success_timestamp_seconds") > 0)

    with monitor.firing(Alert("CairnBackupMissing")):
        (tmp_path / "not-a-directory").touch()
        back_up(server, tmp_path / "not-a-directory", ok=False)
    with monitor.firing(Alert("CairnAuditLinesDropped", sink="webhook"), traffic=lambda: round_trip(s3)):
        webhook.status = 413
    with monitor.firing(Alert("CairnLogLinesDropped"), traffic=lambda: round_trip(s3)):
        reader.kill()
        reader.wait()
    with monitor.firing(Alert("CairnTaskFailed", task="scrub")):
        inject(server, "panic", "scrub")
    with monitor.firing(Alert("CairnTaskFailed", task="heartbeats")):
        inject(server, "stall", "heartbeats")


def test_certificates_near_their_expiry(server, tmp_path):
    authority, pem = pki.Authority(tmp_path), tmp_path / "certificate.pem"

    def install(days):
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.SubjectAlternativeName([x509.DNSName("cairn.internal")])
        private = key.private_bytes(pki.Encoding.PEM, pki.PrivateFormat.PKCS8, pki.NoEncryption())
        (new := tmp_path / "new.pem").write_bytes(
            authority.sign(pki.subject("node"), key, days * DAY_SECONDS, name) + private
        )
        new.replace(pem)

    install(days=8)
    server.arguments += ["--tls-certificate", pem, "--tls-key", pem]
    server.arguments += ["--rpc-ca", authority.file, "--rpc-certificate", pem, "--rpc-key", pem]
    server.start()
    monitor = Monitor(tmp_path, server)
    monitor.wait_until_healthy()
    with monitor.firing(Alert("CairnCertificateExpires"), Alert("CairnInternalCertificateExpires")):
        install(days=6)
        server.child.send_signal(signal.SIGHUP)


def test_a_replication_target_dies_and_changes_are_skipped(tmp_path):
    with servers(tmp_path, 1) as [near], servers(near.log.parent, 1) as [far]:
        near.arguments += ["--replication-target", f"far={far.url}", "--replication-allow", "far=*"]
        near.start(CAIRN_REPLICATION_KEYS=f"far={ROOT.access_key}:{ROOT.secret_key}")
        far.start()
        monitor, s3 = Monitor(tmp_path, near), connect(near)
        bucket = versioned_bucket(s3, connect(far))
        replicate(s3, bucket, rule("far", bucket))
        s3.put_object(Bucket=bucket, Key="sent", Body=b"text")
        monitor.wait_for(lambda found: found.total("cairn_replication_sent_total") > 0)
        monitor.wait_until_healthy()

        with monitor.firing(Alert("CairnReplicationIncomplete", target="far")):
            s3.put_object(Bucket=bucket, Key="skipped", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
        with monitor.firing(
            Alert("CairnReplicationFailing", target="far"),
            Alert("CairnReplicationLagging", is_rate=True, delay=25, target="far"),
        ):
            far.kill()
            s3.put_object(Bucket=bucket, Key="queued", Body=b"text")


def test_a_webhook_refuses_an_event_and_then_fails(server, webhook, tmp_path):
    server.arguments += ["--event-webhook", f"hook={webhook.url}"]
    server.start()
    monitor, s3 = Monitor(tmp_path, server), connect(server)
    queue = {"QueueArn": "arn:cairn:sqs::hook:webhook", "Events": ["s3:ObjectCreated:*"]}
    s3.put_bucket_notification_configuration(
        Bucket="photos", NotificationConfiguration={"QueueConfigurations": [queue]}
    )
    monitor.wait_until_healthy()
    # The target's very first event is refused, which the alert sees only if the counter exists before it.
    with monitor.firing(Alert("CairnEventsDropped", target="hook:webhook")):
        webhook.status = 413
        round_trip(s3)
    with monitor.firing(Alert("CairnEventsFailing", is_rate=True, target="hook:webhook")):
        webhook.status = 500
        round_trip(s3)
