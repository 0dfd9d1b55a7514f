"""`cairn gc run --now` frees deleted data within its grace time, keeps all data in use, and names what blocks it."""

import concurrent.futures
import contextlib
import os
import signal
import tarfile
import types

import pytest

from harness import data_fixture
from harness.admin_api import PUBLIC_KEY, Api
from harness.history import CHUNKED, MIB, Bucket, Cairn, new_name
from harness.pages import TOP
from harness.server_flags import metric
from harness.server_process import ROOT, gateway, servers
from harness.sites import replicate, rule, status
from harness.slow_transfers import begin_upload, slow_download, slow_upload
from harness.tools import eventually, run

NOW = ("gc", "run", "--now")


def start(server):
    server.start(
        CAIRN_CHUNK_SIZE="1MiB",
        CAIRN_REPLICATION_TARGET=f"standby={server.url}",
        CAIRN_REPLICATION_KEYS=f"standby={ROOT.access_key}:{ROOT.secret_key}",
        CAIRN_REPLICATION_ALLOW="standby=*",
    )
    server.wait_until_ready()


@pytest.fixture
def server(tmp_path):
    with servers(tmp_path, 1) as [server]:
        start(server)
        yield server


def allocated_bytes(server):
    return sum(path.stat().st_blocks * 512 for path in server.disks[0].glob("chunks/segments/*"))


def stored_chunks(cairn):
    return sum(disk["chunks"] for disk in cairn.json("gc", "status")["disks"])


def bucket_with_garbage(s3, length):
    bucket = Bucket.create(s3)
    bucket["garbage"] = os.urandom(length)
    del bucket["garbage"]
    return bucket


@contextlib.contextmanager
def data_without_a_current_object(s3, cairn):
    """Gives each feature the only reference to some chunk, and reads them all after the block."""
    window, snapshot, origin, retained = (Bucket.create(s3) for _ in range(4))
    queued, fork, replica = Bucket.create(s3, versioned=True), Bucket(s3, new_name()), Bucket(s3, new_name())
    replicate(s3, queued.name, rule("standby", replica.name, markers=False))
    for bucket in (window, retained):
        cairn("history", "window", bucket, "1d")
    buckets = (window, snapshot, origin, retained, queued)
    before = {bucket: bucket.fill({"key": os.urandom(CHUNKED)}) for bucket in buckets}
    cairn("snapshot", "create", snapshot, "before")
    cairn("fork", origin, fork)
    moment = cairn.next_second(window)
    cairn("rb", "--force", f"s3://{retained}")
    for bucket in (window, snapshot, origin, queued):
        del bucket["key"]
    upload, part = {"Bucket": origin.name, "Key": "open"}, os.urandom(CHUNKED)
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=part)["ETag"]

    yield

    s3.create_bucket(Bucket=replica.name, ObjectLockEnabledForBucket=True)
    assert window.at(moment).contents() == before[window]
    assert snapshot.at("before").contents() == before[snapshot]
    assert fork.contents() == before[origin]
    cairn("bucket", "undelete", retained)
    assert retained.contents() == before[retained]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert origin["open"] == part
    eventually(lambda: status(s3, replica.name, "key") == "REPLICA", 120)
    assert replica.contents() == before[queued]


@contextlib.contextmanager
def upload_through_a_paused_gateway(server, cairn, bucket):
    """Stores 2 MiB of an upload. The block must sweep them, so that the upload fails when its gateway resumes."""
    with gateway(server.log.parent, f"127.0.0.1:{server.ports['rpc']}") as paused:
        paused.start(CAIRN_CHUNK_SIZE="1MiB", CAIRN_BODY_TIMEOUT="10min")
        paused.wait_until_ready()
        content, chunks = os.urandom(5 * MIB // 2), stored_chunks(cairn)
        with begin_upload(paused.service.client(), bucket.name, "paused", len(content)) as connection:
            connection.send(content[:-1])
            eventually(lambda: stored_chunks(cairn) == chunks + 2)
            paused.child.send_signal(signal.SIGSTOP)
            yield
            connection.send(content[-1:])
            paused.child.send_signal(signal.SIGCONT)
            response = connection.getresponse()
            assert response.status in (500, 503), response.read()
    assert "paused" not in bucket.keys()  # noqa: SIM118


def reads_without_a_raft_write(server, bucket, key):
    before = metric(server.ports["metrics"], "cairn_raft_proposals_total")
    assert before > 0 and all(bucket[key] for _ in range(10))
    return metric(server.ports["metrics"], "cairn_raft_proposals_total") == before


@pytest.mark.full
@pytest.mark.slow
def test_a_run_frees_the_garbage_and_nothing_that_is_in_use(server):
    s3, cairn = server.service.client(), Cairn(server.url, ROOT)
    bucket = bucket_with_garbage(s3, 16 * MIB)
    downloaded, uploaded = os.urandom(32 * MIB), os.urandom(4 * MIB)
    bucket.fill({"downloaded": downloaded, "short": os.urandom(CHUNKED)})
    with data_without_a_current_object(s3, cairn):
        with (
            upload_through_a_paused_gateway(server, cairn, bucket),
            slow_upload(s3, bucket.name, "uploaded", uploaded),
            slow_download(s3, bucket.name, "downloaded", downloaded),
            concurrent.futures.ThreadPoolExecutor(1) as thread,
        ):
            del bucket["downloaded"]
            allocated = allocated_bytes(server)
            running = thread.submit(cairn.json, *NOW, "--yes", typed="no")
            eventually(lambda: running.done() or metric(server.ports["metrics"], "cairn_gc_rounds_total") >= 2)
            eventually(lambda: reads_without_a_raft_write(server, bucket, "short"))
            assert not running.done(), running.result()
            report = running.result()
            assert (report["complete"], report["problems"]) == (True, [])
            sizes = report["deleted"]["bytes"], report["remaining"]["bytes"], report["freed_bytes"]
            assert [size // MIB for size in sizes] == [16 + 32, 32, 16 + 2]
            eventually(lambda: allocated_bytes(server) <= allocated + len(uploaded) - 18 * MIB)
        # A restart empties the caches, and ends the backoff of replication.
        server.kill()
        start(server)
    assert bucket["uploaded"] == uploaded
    cairn("fsck", "--verify")


def test_a_run_needs_confirmation_and_no_running_backup(server):
    cairn, api = Cairn(server.url, ROOT), Api(types.SimpleNamespace(server=server, root=ROOT))
    bucket_with_garbage(server.service.client(), MIB)
    session = api("begin_backup", body={"public_key": PUBLIC_KEY})
    assert "a running backup holds the deleted data" in cairn.fails(*NOW)
    api("end_backup", session["id"])
    refusal = cairn.fails(*NOW, typed="no")
    assert "frees 1.0 MiB of deleted objects" in refusal and "nothing was changed" in refusal
    assert [group["collecting"] for group in api("early_gc")["groups"]] == [False]


def test_a_run_needs_root(service):
    assert "only root can" in Cairn(service.url, service.keys).fails(*NOW)


def test_the_grace_time_applies_until_the_upgrade_is_finished(tmp_path):
    with tarfile.open(TOP / "tests/fixtures/level-5.tar.gz") as tar:
        tar.extractall(tmp_path)
    store = data_fixture.Store(tmp_path, 5)
    try:
        cairn = Cairn(store.process.url, data_fixture.ROOT)
        bucket_with_garbage(store.s3(), CHUNKED)
        assert "run `cairn upgrade finish`" in cairn.fails(*NOW)
        assert any(group["garbage_manifests"] for group in cairn.json("gc", "run", status=None)["groups"])
        cairn("upgrade", "finish")
        assert "Continue?" in cairn.fails(*NOW, typed="no")
    finally:
        store.process.kill()


@pytest.mark.full
def test_a_backup_that_begins_during_a_run_keeps_its_chunks(server):
    cairn, api = Cairn(server.url, ROOT), Api(types.SimpleNamespace(server=server, root=ROOT))
    bucket, content = Bucket.create(server.service.client()), os.urandom(CHUNKED)
    bucket["key"] = content
    placement = api("explain", bucket=bucket.name, key="key")
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        running = thread.submit(cairn.json, *NOW, status=1)
        eventually(lambda: api("early_gc")["groups"][0]["collecting"])
        api("begin_backup", body={"public_key": PUBLIC_KEY})
        del bucket["key"]
        api("early_gc_groups")
        report = running.result()
    assert not report["complete"] and "a running backup" in report["problems"][0]

    # The cluster protects the backup even if a client continues.
    cairn("gc", "run")
    api("early_gc_disks")
    eventually(lambda: api("early_gc")["disks"][0]["sweep"] == "done")
    assert api("backup_chunk", placement["group"], placement["chunks"][0]["hash"], len=CHUNKED) == content


@pytest.mark.full
def test_on_three_nodes_a_hold_ends_with_its_download_and_a_run_needs_every_voter(tmp_path):
    with servers(tmp_path, 1, 1, 1) as nodes:
        for node in nodes:
            node.start(CAIRN_CHUNK_SIZE="1MiB")
        for node in nodes:
            node.wait_until_healthy()
        s3, cairn = nodes[1].service.client(), Cairn(nodes[0].url, ROOT)
        bucket, content = Bucket.create(s3), os.urandom(32 * MIB)
        bucket["key"] = content
        with slow_download(s3, bucket.name, "key", content):
            del bucket["key"]
            assert "kept 32.0 MiB of objects that were being downloaded" in cairn(*NOW, typed="yes")
        allocated = sum(map(allocated_bytes, nodes))
        assert cairn.json(*NOW)["freed_bytes"] == 3 * len(content)
        eventually(lambda: sum(map(allocated_bytes, nodes)) <= allocated - 3 * len(content))

        nodes[2].stop()
        eventually(lambda: "a metadata voter is down" in cairn.fails(*NOW))


@pytest.mark.full
def test_an_older_server_is_named(tmp_path):
    with servers(tmp_path, 1) as [server]:
        server.start([run(TOP / "scripts/build-old-release", "af31652", timeout=3600).stdout.strip()])
        server.wait_until_ready()
        assert "this gateway is too old" in Cairn(server.url, ROOT).fails(*NOW)
