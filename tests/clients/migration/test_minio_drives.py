"""`cairn import minio` and `--import-minio` on the drives that a real MinIO wrote into a fixture."""

import shutil

import pytest
import requests
from botocore.exceptions import ClientError

from harness.minio_contents import ROOT, hash_tree, read_everything
from harness.minio_drives import (
    destroy_version,
    empty_target,
    flip_a_byte_in_every_object_file,
    flip_byte,
    run_import,
    server_with_minios_root,
    unpack_fixture,
)
from harness.pages import follow, section
from harness.server_process import inject
from harness.tools import eventually, run, wait_for_log
from harness.volumes import volume  # noqa: F401


@pytest.fixture
def contents(tmp_path):
    return unpack_fixture(tmp_path)


@pytest.fixture
def drives(tmp_path, contents):
    return sorted(tmp_path.glob("drive?"))


@pytest.fixture
def target(tmp_path):
    with empty_target(tmp_path) as server:
        yield server


def sizes(s3, key):
    listed = s3.list_object_versions(Bucket="versioned", Prefix=key)
    return [version["Size"] for version in listed["Versions"]], len(listed.get("DeleteMarkers", []))


def minio_bytes(server):
    return next((kind["bytes"] for kind in server.status()["space_holders"] if kind["kind"] == "minio-files"), None)


def test_a_stale_drive_and_a_damaged_one_change_nothing(tmp_path, contents, drives, target):
    flip_a_byte_in_every_object_file(drives[1])
    arguments = [tmp_path / "stale", tmp_path / "drive{2...4}"]
    before = hash_tree(tmp_path / "stale", *drives)
    plan = run_import(target, *arguments, "--dry-run")
    first = run_import(target, *arguments)
    assert (plan["versions_copied"], plan["bytes_copied"]) == (first["versions_copied"], first["bytes_copied"])
    assert "missing or damaged shards were reconstructed from parity" in first["problems"]
    assert read_everything(target.service) == contents
    again = run_import(target, *arguments)
    assert (again["versions_copied"], again["identities_copied"], again["there_already"]) == (0, 0, first["keys"])
    assert hash_tree(tmp_path / "stale", *drives) == before


def test_lost_versions_are_named_in_every_run_and_no_older_one_becomes_current(tmp_path, drives, target):
    destroy_version(tmp_path, "versioned/history", 300_000)
    destroy_version(tmp_path, "versioned/history", 300_004)
    for drive in drives[:3]:
        flip_byte(next(drive.glob("plain/parts/*/part.2")), 0.5)
        flip_byte(drive / "plain/dir.txt/xl.meta", 0.1)
    (drives[0] / "plain/notes.txt").touch()
    s3 = target.service.client()
    for _ in range(2):
        result = run_import(target, *drives, "plain", "versioned", ok=False)
        named = sorted(problem.split(": ")[0] for problem in result["problems"] if "from a backup" in problem)
        assert named == ["plain/dir.txt", "plain/parts", "versioned/history", "versioned/history"], result
        assert result["failed"] == 4
        assert sizes(s3, "history") == ([300_002], 1)
    assert any("notes.txt" in line for line in result["not_copied"])
    for bucket, key in [("versioned", "history"), ("plain", "parts")]:
        with pytest.raises(ClientError, match="404"):
            s3.head_object(Bucket=bucket, Key=key)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="plain")

    # Flipping the same bytes again repairs them.
    destroy_version(tmp_path, "versioned/history", 300_000)
    assert "the target lacks it, but has later" in str(run_import(target, *drives, "versioned", ok=False)["problems"])
    destroy_version(tmp_path, "versioned/history", 300_004)
    run_import(target, *drives, "versioned", "--overwrite", "--yes")
    assert sizes(s3, "history")[0][:3] == [300_004, 300_002, 300_000]
    assert run_import(target, *drives, "versioned")["versions_copied"] == 0


def test_a_server_takes_over_once_its_failures_are_accepted_and_never_imports_again(tmp_path, contents, drives):
    destroy_version(tmp_path, "versioned/history", 300_002)
    del contents["versioned"]["versions"]["history"][1]
    before = hash_tree(*drives)
    with server_with_minios_root(tmp_path, *drives) as server:
        # Failures that no start has logged cannot be accepted.
        server.start(CAIRN_IMPORT_MINIO="accept-failures")
        assert "versioned/history" in wait_for_log(server.log, "not serving")
        paths = ["_cairn/health/live", "_cairn/health/ready", "plain/dir/file"]
        assert [requests.get(f"{server.url}/{path}", timeout=30).status_code for path in paths] == [200, 503, 503]
        server.kill()
        server.arguments.append("--import-minio=accept-failures")
        server.start()
        server.wait_until_ready()
        assert read_everything(server.service) == contents
        assert eventually(lambda: minio_bytes(server)) > 20 << 20
        assert any("ended with 1 failure" in warning for warning in server.status()["warnings"])
        s3 = server.service.client()
        s3.put_object(Bucket="plain", Key="data", Body=b"newer")
        s3.delete_object(Bucket="plain", Key="dir.txt")
        server.stop()
        assert hash_tree(*drives) == before

        for drive in drives:
            shutil.rmtree(drive / "plain/parts")
            (drive / ".minio.sys/tmp/written").touch()
        inject(server, "panic", "minio-files")
        server.start(CAIRN_TASK_FAULTS=str(server.log.with_name("faults")))
        server.wait_until_ready()
        wait_for_log(server.log, 'task="minio-files" panics=1')
        wait_for_log(server.log, "MinIO's files have changed")
        assert any("MinIO's files have changed" in warning for warning in server.status()["warnings"])
        listed = {entry["Key"]: entry["Size"] for entry in s3.list_objects_v2(Bucket="plain")["Contents"]}
        assert listed["data"] == 5 and "parts" in listed and "dir.txt" not in listed


@pytest.mark.full
def test_a_retry_accepts_no_new_failure_and_restores_the_exact_history(tmp_path, contents, drives):
    def start_until_blocked():
        server.log.write_text("")
        server.start(CAIRN_IMPORT_MINIO="accept-failures")
        wait_for_log(server.log, "not serving")
        server.kill()

    with server_with_minios_root(tmp_path, *drives) as server:
        for size in (300_000, 300_004):
            destroy_version(tmp_path, "versioned/history", size)
        start_until_blocked()
        destroy_version(tmp_path, "versioned/history", 300_000)
        start_until_blocked()
        destroy_version(tmp_path, "versioned/history", 300_004)
        server.start()
        server.wait_until_ready()
        assert read_everything(server.service) == contents


@pytest.mark.full
def test_an_unfinished_import_does_not_continue_from_other_data(tmp_path, drives):
    destroy_version(tmp_path, "versioned/history", 300_000)
    with server_with_minios_root(tmp_path, *drives) as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        wait_for_log(server.log, "not serving")
        server.kill()
        for drive in drives:
            shutil.rmtree(drive / ".minio.sys/config/iam/users/reader")
        server.start(CAIRN_IMPORT_MINIO="accept-failures")
        assert server.child.wait(60) == 1 and "delete .cairn.sys in every directory" in server.log.read_text()
        server.role = "storage"
        server.arguments = drives
        server.start()
        assert server.child.wait(60) == 1 and "the import from MinIO is unfinished" in server.log.read_text()


@pytest.mark.full
def test_the_guide_verifies_the_copy_and_deletes_only_minios_files(tmp_path, contents, drives):
    with server_with_minios_root(tmp_path, *drives) as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        variables = {"CAIRN_ROOT_ACCESS_KEY": ROOT.access_key, "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key}
        steps = section("guide/migration.md", "Verify, and delete MinIO's files")
        follow(steps.replace("/data", f"{tmp_path}/drive"), tmp_path, variables | {"CAIRN_ENDPOINT": server.url})
        assert [path.name for drive in drives for path in drive.iterdir()] == [".cairn.sys"] * 4
        eventually(lambda: minio_bytes(server) == 0)
        assert not any("MinIO" in warning for warning in server.status()["warnings"])
        server.stop()
        server.start()
        server.wait_until_ready()
        assert read_everything(server.service) == contents


@pytest.mark.full
def test_a_server_without_space_refuses_before_it_writes(tmp_path, drives, volume):  # noqa: F811
    disk = volume(100)
    for drive in drives:
        shutil.move(drive, disk)
    with server_with_minios_root(tmp_path, disk / "drive{1...4}") as server:
        server.start(CAIRN_IMPORT_MINIO="on", CAIRN_RESERVE="16MiB")
        assert server.child.wait(60) == 1
        assert "is missing. Free or add space" in server.log.read_text()
    assert not list(disk.glob("*/.cairn*"))


@pytest.mark.full
def test_a_read_only_mount_is_imported(tmp_path, contents, drives, target, volume):  # noqa: F811
    disk = volume(100)
    for drive in drives:
        shutil.move(drive, disk)
    run("mount", "-o", "remount,ro", disk)
    run_import(target, disk / "drive{1...4}")
    assert read_everything(target.service) == contents


@pytest.mark.full
def test_wrong_directories_are_refused_before_anything_is_imported(tmp_path, drives, target):
    (tmp_path / "fs/.minio.sys").mkdir(parents=True)
    (tmp_path / "fs/.minio.sys/format.json").write_text('{"version":"1","format":"fs","fs":{"version":"2"}}')
    for arguments, cause in [
        (drives[:1], "has 1 of its 4 drives, and needs 2"),
        ([*drives, tmp_path / "stale"], "is the same drive as"),
        ([tmp_path / "fs"], "FS mode"),
        ([tmp_path / "absent"], "No such file or directory"),
        ([*drives, "nothing"], "has no bucket nothing"),
    ]:
        assert cause in run_import(target, *arguments, ok=False)["stderr"]
    assert target.service.client().list_buckets()["Buckets"] == []


@pytest.mark.full
def test_links_are_named_and_not_followed_and_every_failure_is_listed(tmp_path, drives, target):
    for drive in drives:
        outside = shutil.move(drive / "plain/dir", tmp_path / f"outside-{drive.name}")
        (drive / "plain/dir").symlink_to(outside)
        for number in range(150):
            (drive / f"plain/bad-{number}").mkdir()
            (drive / f"plain/bad-{number}/xl.json").touch()
    result = run_import(target, *drives, "plain", ok=False)
    output = "\n".join(result["problems"]) + result["stderr"]
    assert all(f"plain/bad-{number}: " in output for number in range(150))
    assert "plain/dir/: " in output and "symbolic link" in output
    assert "Contents" not in target.service.client().list_objects_v2(Bucket="plain", Prefix="dir/")


@pytest.mark.full
def test_an_unreadable_deny_keeps_out_all_identities(drives, target):
    for drive in drives:
        flip_byte(drive / ".minio.sys/config/iam/policies/no-text/policy.json/xl.meta", 1)
    result = run_import(target, *drives, "plain", ok=False)
    assert result["identities_copied"] == 0
    assert any("policies/no-text/policy.json" in problem for problem in result["problems"])


@pytest.mark.full
def test_an_account_of_an_unknown_parent_does_not_become_roots(drives, target):
    result = run_import(target, *drives, "plain", ok=False, CAIRN_SOURCE_ACCESS_KEY="another-root")
    assert result["failed"] == 1
    assert any(f"CAIRN_SOURCE_ACCESS_KEY={ROOT.access_key}" in problem for problem in result["problems"])
