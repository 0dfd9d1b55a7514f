"""An import from MinIO's directories stores only bytes that their evidence confirms, and names all that it leaves."""

import concurrent.futures
import json
import os
import random
import shutil
import threading

import pytest

from harness.minio_contents import ROOT, content, mc, writer
from harness.minio_copies import read_buckets, touch, upload_parts
from harness.minio_drives import empty_target, run_import, server_with_minios_root, swap_files, unpack_fixture
from harness.minio_server import running_minio
from harness.readme_examples import CLIENTS, run_example
from harness.tools import eventually, run, wait_for_log

NO_EVIDENCE = {"etag": 0, "checksum": 0, "parity": 0, "none": 0}


@pytest.fixture
def contents(tmp_path):
    return unpack_fixture(tmp_path, "minio-copies")


@pytest.fixture
def drives(tmp_path, contents):
    return sorted(tmp_path.glob("drive?"))


@pytest.fixture
def target(tmp_path):
    with empty_target(tmp_path) as server:
        yield server


def keys_in(target, bucket):
    return [entry["Key"] for entry in target.service.client().list_objects_v2(Bucket=bucket).get("Contents", [])]


def named(result):
    return sorted(problem.split(": ")[0] for problem in result["problems"])


def signing(directory):
    key = directory / "report.key"
    run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    return ["--report", directory / "report", "--signing-key", key]


def read_summary(directory):
    return json.loads((directory / "report").read_text().splitlines()[-1])


def swap_shards(drives, key):
    """Swaps two neighbours twice, which moves a data shard in any order of the four."""
    for one, other in [drives[:2], drives[2:]]:
        swap_files(next(one.glob(f"{key}/*/part.1")), next(other.glob(f"{key}/*/part.1")))


def test_copied_objects_keep_their_bytes_and_verify_tells_when_the_files_can_go(tmp_path, contents, drives, target):
    versions = sum(len(history) for bucket in contents.values() for history in bucket["versions"].values())
    assert run_import(target, *drives, *signing(tmp_path))["evidence"] == NO_EVIDENCE | {"etag": versions}
    assert read_buckets(target.service) == contents
    summary = read_summary(tmp_path)
    assert summary["complete"] and summary["compared"]["evidence"] == NO_EVIDENCE | {"etag": versions}
    verified = run_import(target, *drives, command="verify")
    assert (verified["can_delete"], verified["versions_matching"]) == (True, versions)

    s3 = target.service.client()
    s3.delete_object(Bucket="files", Key="touched-0")
    s3.put_object(Bucket="files", Key="touched-2", Body=os.urandom(300_000))
    touch(s3, "files", "touched-4")
    (drives[0] / "files/notes.txt").touch()
    (drives[1] / "thesis.pdf").touch()
    refused = run_import(target, *drives, command="verify", ok=False)
    names = ["files/notes.txt", "files/touched-0", "files/touched-2", "thesis.pdf"]
    assert (named(refused), refused["can_delete"]) == (names, False)
    assert ["same size" in problem for problem in sorted(refused["problems"])] == [False, False, True, False]
    check = ["--dry-run", "--repair", "--give-up=files/touched-2"]
    assert "Cairn lacks" in run_import(target, *drives, *check, ok=False)["stderr"]
    # The bytes of the client have the original's size, and an ETag that cannot be compared with a multipart one.
    assert run_import(target, *drives, "--give-up=files/touched-0", ok=False)["newer_in_target"] == 1
    assert "touched-0" not in keys_in(target, "files")
    flags = [f"--give-up={name}" for name in names]
    assert run_import(target, *drives, *flags[1:], command="verify", ok=False)["failed"] == 1
    assert run_import(target, *drives, *flags, command="verify")["given_up"] == 4


def test_swapped_shards_and_swapped_parts_fail_the_import(drives, target):
    swap_shards(drives, "files/touched-0")
    for drive in drives:
        swap_files(*drive.glob("files/two-parts/*/part.?"))
    result = run_import(target, *drives, "files", ok=False)
    assert named(result) == ["files/touched-0", "files/two-parts"]
    assert all("does not match its ETag" in problem for problem in result["problems"])
    assert keys_in(target, "files") == ["touched-2", "touched-4", "with-crc"]
    assert "Uploads" not in target.service.client().list_multipart_uploads(Bucket="files")
    assert run_import(target, *drives, "files", "--give-up=files/t*")["given_up"] == 2


@pytest.mark.full
def test_the_text_of_each_command_states_its_result(drives, target):
    assert "Unverified" not in target.command("import", "minio", *drives, "--no-compat")
    assert "Repaired         0 versions" in target.command("import", "repair", *drives)
    assert "MinIO's files can be deleted" in target.command("import", "verify", *drives, "--workers", "1")
    target.service.client().delete_object(Bucket="files", Key="touched-0")
    refusal = target.command("import", "verify", *drives, ok=False)
    assert "Only in MinIO    1 version" in refusal and "can be deleted" not in refusal


@pytest.mark.full
def test_two_swapped_shards_of_one_part_among_several_fail_the_import(drives, target):
    swap_shards(drives, "files/two-parts")
    assert named(run_import(target, *drives, "files", ok=False)) == ["files/two-parts"]
    assert "two-parts" not in keys_in(target, "files")


@pytest.mark.full
def test_a_kept_volume_serves_copied_objects_and_the_readmes_clients(tmp_path, contents, drives):
    with server_with_minios_root(tmp_path, *drives) as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        assert read_buckets(server.service) == contents
        with open(shutil.which("rclone"), "rb") as file:
            real_file = file.read(12 << 20)
        for client in CLIENTS:
            run_example(client, server.service, "after-the-move", real_file, tmp_path)
        assert not any("0.5.0" in warning for warning in server.status()["warnings"])
        run_import(server, *drives, command="verify")


@pytest.mark.full
def test_random_etags_need_the_operators_word_and_count_as_unverified(tmp_path, target):
    chance, volumes = random.Random(1), tmp_path / "drive{1...4}"
    with running_minio(tmp_path, ROOT, volumes, "--no-compat") as minio:
        # The client of `writer` would send an MD5, which MinIO then keeps.
        s3 = minio.client(request_checksum_calculation="when_required")
        s3.create_bucket(Bucket="random")
        writer(minio).put_bucket_versioning(Bucket="random", VersioningConfiguration={"Status": "Enabled"})
        for key, size in [("history", 10), ("history", 10), ("large", 300_000)]:
            s3.put_object(Bucket="random", Key=key, Body=content(chance, size))
        s3.put_object(Bucket="random", Key="summed", Body=content(chance, 300_000), ChecksumAlgorithm="CRC32")
        upload_parts(s3, "random", "parts", [content(chance, 5 << 20), b"end"])
        eventually(lambda: mc(minio, tmp_path, "admin user add old app app-secret", ok=None))
        served = read_buckets(minio)["random"]["versions"]

    def hashes(versions):
        return {key: [version["sha256"] for version in history] for key, history in versions.items()}

    refused = run_import(target, volumes, ok=False)
    assert refused["failed"] == 5 and all("--no-compat" in problem for problem in refused["problems"])
    assert run_import(target, volumes, "--no-compat")["evidence"] == NO_EVIDENCE | {"none": 5}
    assert hashes(read_buckets(target.service)["random"]["versions"]) == hashes(served)
    assert run_import(target, volumes, "--no-compat")["versions_copied"] == 0
    assert run_import(target, volumes, "--no-compat", command="verify")["evidence"] == NO_EVIDENCE | {"none": 5}
    target.command("fsck", "--verify")

    (tmp_path / "kept").mkdir()
    with server_with_minios_root(tmp_path / "kept", volumes) as server:
        server.arguments.append("--no-compat")
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        wait_for_log(server.log, "5 versions, which no ETag")
        assert hashes(read_buckets(server.service)["random"]["versions"]) == hashes(served)

    drives = sorted(tmp_path.glob("drive?"))
    swap_files(*(next(drive.glob("random/large/*/part.1")) for drive in drives[:2]))
    swap_shards(drives, "random/summed")
    (tmp_path / "second").mkdir()
    with empty_target(tmp_path / "second") as second:
        large, summed = sorted(run_import(second, volumes, "--no-compat", ok=False)["problems"])
    assert "contradict its parity" in large and "does not match its checksum" in summed


@pytest.mark.full
def test_drives_that_have_finished_healing_outvote_a_stale_one(tmp_path, target):
    volumes, at = tmp_path / "drive{1...4}", {"Bucket": "healed", "Key": "key"}
    with running_minio(tmp_path, ROOT, volumes) as minio:
        s3 = writer(minio)
        s3.create_bucket(Bucket="healed")
        s3.put_bucket_versioning(Bucket="healed", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(**at, Body=b"intact")
        deleted = s3.put_object(**at, Body=b"deleted")["VersionId"]
        stale = (tmp_path / "drive1/healed/key/xl.meta").read_bytes()
        s3.delete_object(**at, VersionId=deleted)
    for drive in [tmp_path / "drive3", tmp_path / "drive4"]:
        shutil.rmtree(drive)
        drive.mkdir()
        record = drive / ".minio.sys/buckets/.healing.bin"
        with running_minio(tmp_path, ROOT, volumes):
            eventually(lambda record=record: record.exists() and b"Finished\xc3" in record.read_bytes(), 180)
    (tmp_path / "drive1/healed/key/xl.meta").write_bytes(stale)
    run_import(target, volumes)
    assert target.service.client().get_object(**at)["Body"].read() == b"intact"


@pytest.mark.full
def test_a_decommissioned_pool_does_not_stand_in_for_another(tmp_path, target):
    first, second, third = pools = [tmp_path / f"{name}{{1...4}}" for name in ("first", "second", "third")]

    def is_decommissioned():
        return b"cmp\xc3" in b"".join(file.read_bytes() for file in tmp_path.glob("third?/.minio.sys/pool.bin/xl.meta"))

    with running_minio(tmp_path, ROOT, *pools) as minio:
        s3 = writer(minio)
        s3.create_bucket(Bucket="pooled")
        for number in range(40):
            s3.put_object(Bucket="pooled", Key=str(number), Body=b"x")
        eventually(lambda: mc(minio, tmp_path, f"admin decommission start old {first}", ok=None))
        eventually(is_decommissioned, 180)
    assert "MinIO had 3 pools" in run_import(target, first, second, ok=False)["stderr"]
    assert run_import(target, second, third)["keys"] == run_import(target, *pools)["keys"] == 40
    for drive in list(tmp_path.glob("first?")):
        shutil.copytree(drive, drive.with_name(f"moved-{drive.name}"))
    assert "MinIO had 3 pools" in run_import(target, tmp_path / "moved-first{1...4}", second, ok=False)["stderr"]
    with running_minio(tmp_path, ROOT, second, third):
        pass
    assert "MinIO had 2 pools" in run_import(target, first, second, ok=False)["stderr"]
    assert run_import(target, second, third)["keys"] == run_import(target, *pools)["keys"] == 40


@pytest.mark.full
def test_an_object_on_too_few_drives_to_be_read_is_named(tmp_path, target):
    volumes = tmp_path / "drive{1...8}"
    with running_minio(tmp_path, ROOT, volumes, MINIO_STORAGE_CLASS_STANDARD="EC:2") as minio:
        s3 = writer(minio)
        s3.create_bucket(Bucket="wide")
        for drives in (8, 5, 3):
            s3.put_object(Bucket="wide", Key=f"on-{drives}", Body=b"x")
    for drives in (5, 3):
        for number in range(drives + 1, 9):
            shutil.rmtree(tmp_path / f"drive{number}/wide/on-{drives}")
    result = run_import(target, volumes, ok=False)
    assert (named(result), keys_in(target, "wide")) == (["wide/on-5"], ["on-8"])
    assert any("fewer than half of the drives" in line and "on-3" in line for line in result["not_copied"])
    assert named(run_import(target, volumes, command="verify", ok=False)) == ["wide/on-5"]


@pytest.mark.full
@pytest.mark.parametrize("release", ["oldest", "newest"])
def test_writes_of_a_running_minio_fail_the_import(tmp_path, target, release):
    def write_until_stopped():
        for number in range(10**6, 0, -1):
            s3.put_object(Bucket="busy", Key=str(number), Body=b"x")
            if stopped.is_set():
                return

    volumes, stopped = tmp_path / "drive{1...4}", threading.Event()
    with (
        running_minio(tmp_path, ROOT, volumes, release=release) as minio,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        s3 = writer(minio)
        s3.create_bucket(Bucket="busy")
        writing = pool.submit(write_until_stopped)
        try:
            eventually(lambda: len(list(tmp_path.glob("drive1/busy/*"))) > 50)
            for command, flags in [("minio", []), ("verify", ["--give-up=busy"])]:
                problems = run_import(target, volumes, *flags, command=command, ok=False)["problems"]
                assert any("MinIO has written to its directories meanwhile" in problem for problem in problems)
        finally:
            stopped.set()
        writing.result()
    run_import(target, volumes)
    run_import(target, volumes, command="verify")


@pytest.mark.full
def test_a_report_over_s3_does_not_claim_the_keys_that_minio_hides(tmp_path, target):
    keys = {"CAIRN_SOURCE_ACCESS_KEY": ROOT.access_key, "CAIRN_SOURCE_SECRET_KEY": ROOT.secret_key}
    with running_minio(tmp_path, ROOT, tmp_path / "drive") as minio:
        s3 = writer(minio)
        s3.create_bucket(Bucket="hiding")
        for key in ("data", "data/part-1"):
            s3.put_object(Bucket="hiding", Key=key, Body=b"x")
        eventually(lambda: mc(minio, tmp_path, "admin policy info old readonly", ok=None))
        run_import(target, minio.url, "hiding", "--delete", "--overwrite", "--yes", *signing(tmp_path), **keys)
    summary = read_summary(tmp_path)
    assert (summary["complete"], summary["complete_as_seen"]) == (False, True)
    assert ["MinIO hides" in line for line in summary["not_seen"]] == [True]
    assert named(run_import(target, tmp_path / "drive", command="verify", ok=False)) == ["hiding/data/part-1"]
    run_import(target, tmp_path / "drive", *signing(tmp_path))
    assert read_summary(tmp_path)["complete"]
