"""What release 0.5.0 imported with wrong bytes is found and repaired, and what clients changed since is left alone."""

import os
import shutil

import pytest

from harness.minio_copies import TOUCHED_KEYS, create_drives, read_buckets, upload_parts
from harness.minio_drives import empty_target, run_import, server_with_minios_root, unpack_fixture
from harness.pages import TOP
from harness.tools import eventually, run, wait_for_log

WRONGLY_IMPORTING_RELEASE = "e72f1aa5"
WRONG_KEYS = {"files": [*TOUCHED_KEYS, "two-parts"], "locked": ["report"]}


@pytest.fixture
def old_binary():
    return run(TOP / "scripts/build-old-release", WRONGLY_IMPORTING_RELEASE, timeout=3600).stdout.strip()


def list_versions(service):
    s3 = service.client()
    listings = [s3.list_object_versions(Bucket=bucket) for bucket in WRONG_KEYS]
    fields = ("Key", "VersionId", "IsLatest", "LastModified", "ETag")
    return [[version[name] for name in fields] for listing in listings for version in listing["Versions"]]


def differing_keys(service, contents):
    found = read_buckets(service)
    return {
        bucket: [key for key, history in expected["versions"].items() if found[bucket]["versions"].get(key) != history]
        for bucket, expected in contents.items()
    }


def change_as_a_client(service):
    """Deletes one wrong object, and overwrites another with as many bytes in as many parts. Returns the new bytes."""
    s3, newer = service.client(request_checksum_calculation="when_required"), os.urandom(300_000)
    s3.delete_object(Bucket="files", Key="touched-0")
    upload_parts(s3, "files", "touched-2", [newer])
    return newer


def assert_only_client_changes_differ(service, contents, newer, listed):
    assert list_versions(service) == listed
    assert differing_keys(service, contents) == {"files": ["touched-0", "touched-2"], "locked": []}
    assert service.client().get_object(Bucket="files", Key="touched-2")["Body"].read() == newer


def import_warnings(server):
    return " ".join(warning for warning in server.status()["warnings"] if "0.5.0" in warning)


def test_a_wrong_copy_under_the_right_etag_is_named_and_repaired(tmp_path):
    def claim_etag(request, **_):
        request.headers["x-cairn-import-etag"] = expected["ETag"]

    [expected] = unpack_fixture(tmp_path, "minio-copies")["files"]["versions"]["touched-0"]
    drives, at = tmp_path / "drive{1...4}", {"Bucket": "files", "Key": "touched-0"}
    with empty_target(tmp_path) as target:
        s3 = target.service.client(request_checksum_calculation="when_required")
        s3.meta.events.register("before-sign.s3.CompleteMultipartUpload", claim_etag)
        s3.create_bucket(Bucket="files")
        upload_parts(s3, *at.values(), [bytes(300_000)], Metadata={"set-by": "a client"})
        assert run_import(target, drives, "--give-up=files", command="verify", ok=False)["versions_wrong"] == 1
        assert [run_import(target, drives, command="repair")["versions_repaired"] for _ in range(2)] == [1, 0]
        [(key, [repaired])] = read_buckets(target.service)["files"]["versions"].items()
    assert (key, repaired["sha256"], repaired["Metadata"]) == ("touched-0", expected["sha256"], {"set-by": "a client"})


@pytest.mark.full
def test_a_kept_volume_names_its_wrong_objects_and_repairs_them_at_level_8(tmp_path, old_binary):
    contents = create_drives(tmp_path, with_failures_of_0_5=False)
    with server_with_minios_root(tmp_path, tmp_path / "drive{1...4}") as server:
        server.start([old_binary], CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        assert differing_keys(server.service, contents) == WRONG_KEYS
        newer, listed = change_as_a_client(server.service), list_versions(server.service)
        server.stop()

        server.start()
        server.wait_until_ready()
        wait_for_log(server.log, "needs attention")
        warning = import_warnings(server)
        assert all(name in warning for name in ["files/touched-4", "files/two-parts", "locked/report"])
        assert "cairn upgrade finish" in warning and "touched-0" not in warning and "touched-2" not in warning
        server.wait_until_healthy()
        server.command("upgrade", "finish")
        wait_for_log(server.log, "has no wrong objects left")
        assert not import_warnings(server)
        assert_only_client_changes_differ(server.service, contents, newer, listed)
        server.command("fsck", "--verify")
        run_import(server, tmp_path / "drive{1...4}", "--give-up=files/touched-*", command="verify")

        server.stop()
        server.log.write_text("")
        server.start()
        server.wait_until_healthy()
        assert not import_warnings(server) and "no wrong objects left" not in server.log.read_text()


@pytest.mark.full
def test_one_command_repairs_a_cluster_and_every_check_finds_it_wrong_before(tmp_path, old_binary):
    contents, drives = create_drives(tmp_path, with_failures_of_0_5=False), tmp_path / "drive{1...4}"
    key = tmp_path / "report.key"
    run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    with server_with_minios_root(tmp_path) as server:
        server.start([old_binary])
        server.wait_until_ready()
        run_import(server, drives, program=old_binary)
        server.stop()
        server.start()
        server.wait_until_healthy()
        wrong = run_import(server, drives, command="verify", ok=False)["versions_wrong"]
        assert wrong >= 5
        for flags in [[], ["--dry-run", "--repair"]]:
            assert run_import(server, drives, *flags, ok=False)["failed"] == wrong
        report = run_import(server, drives, "--quick", "--report", tmp_path / "report", "--signing-key", key, ok=False)
        assert report["compared"]["differences"] == wrong
        assert "cairn upgrade finish" in run_import(server, drives, command="repair", ok=False)["problems"][0]

        newer, listed = change_as_a_client(server.service), list_versions(server.service)
        server.command("upgrade", "finish")
        assert run_import(server, drives, command="repair")["versions_repaired"] == wrong - 2
        assert_only_client_changes_differ(server.service, contents, newer, listed)


@pytest.mark.full
def test_without_minios_files_status_and_fsck_name_the_wrong_objects(tmp_path, old_binary):
    create_drives(tmp_path, with_failures_of_0_5=False)
    with server_with_minios_root(tmp_path, tmp_path / "drive{1...4}") as server:
        server.start([old_binary], CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        server.stop()
        for entry in tmp_path.glob("drive?/*"):
            if entry.name != ".cairn.sys":
                shutil.rmtree(entry)
        server.start()
        server.wait_until_ready()
        eventually(lambda: "contradict their ETags" in import_warnings(server))
        for output in [import_warnings(server), server.command("fsck", "--verify", ok=False)]:
            assert all(f"{bucket}/{key}" in output for bucket, keys in WRONG_KEYS.items() for key in keys)


@pytest.mark.full
def test_an_import_that_0_5_left_unfinished_serves_no_wrong_current_object(tmp_path, old_binary):
    contents = unpack_fixture(tmp_path, "minio-copies")
    with server_with_minios_root(tmp_path, tmp_path / "drive{1...4}") as server:
        server.start([old_binary], CAIRN_IMPORT_MINIO="on")
        wait_for_log(server.log, "not serving")
        server.kill()
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        # The wrong version under a COMPLIANCE lock cannot be deleted, and waits for its repair.
        assert differing_keys(server.service, contents) == {"files": [], "grown": [], "locked": ["report"]}
        eventually(lambda: "locked/report" in import_warnings(server))
        server.wait_until_healthy()
        server.command("upgrade", "finish")
        wait_for_log(server.log, "has no wrong objects left")
        run_import(server, tmp_path / "drive{1...4}", command="verify")
