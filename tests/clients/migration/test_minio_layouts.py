"""Imports a real MinIO's directories in each layout, whole and damaged. CAIRN_IMPORT_SEED varies the data."""

import concurrent.futures
import hashlib
import io
import json
import os
import random
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness import minio_contents
from harness.minio_contents import MIB, ROOT, create_with_stale_drive, hash_tree, read_everything
from harness.minio_drives import empty_target, flip_a_byte_in_every_object_file, run_import, server_with_minios_root
from harness.minio_server import running_minio
from harness.tools import eventually, wait_for_log

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

SEED = int(os.environ.get("CAIRN_IMPORT_SEED", "2"))
LAYOUTS = {"one drive": ["drive1"], "2+2": ["drive{1...4}"], "two pools": ["drive{1...4}", "pool{1...6}"]}


def check_import(directory, name, arguments, contents):
    drives = [*directory.glob("drive?"), *directory.glob("pool?"), *directory.glob("stale")]
    before = hash_tree(*drives)
    (directory / name).mkdir()
    with empty_target(directory / name) as target:
        run_import(target, *(directory / argument for argument in arguments))
        assert read_everything(target.service) == contents, name
    assert hash_tree(*drives) == before


@pytest.mark.parametrize("layout", LAYOUTS)
def test_everything_reads_as_it_did_from_minio(tmp_path, layout):
    volumes = LAYOUTS[layout]
    contents = create_with_stale_drive(tmp_path, volumes, SEED)
    assert contents["user member"] == contents["user narrow-account"] == ["data"] and contents["user leaver"] == []
    assert contents["plain"]["versions"]["data/part-1"] != [None] and "doomed" not in contents
    check_import(tmp_path, "whole", volumes, contents)
    if layout == "one drive":
        return
    others = volumes[1:]
    assert all(len(list(tmp_path.glob(f"{pool[:4]}*1/plain/*"))) > 1 for pool in volumes), "a pool is empty"
    check_import(tmp_path, "with-stale", ["stale", "drive{2...4}", *others], contents)
    check_import(tmp_path, "stale-and-missing", ["stale", "drive{3...4}", *others], contents)
    check_import(tmp_path, "half-missing", ["drive1", "drive4", *(["pool{2...5}"] if others else [])], contents)
    for drive in [tmp_path / "drive2", tmp_path / "drive3", *tmp_path.glob("pool[14]")]:
        flip_a_byte_in_every_object_file(drive)
    check_import(tmp_path, "flipped", volumes, contents)
    if others:
        with empty_target(tmp_path) as target:
            assert "MinIO had 2 pools" in run_import(target, tmp_path / volumes[0], ok=False)["stderr"]


def test_several_erasure_sets_are_merged(tmp_path):
    with running_minio(tmp_path, ROOT, tmp_path / "drive{1...8}", MINIO_ERASURE_SET_DRIVE_COUNT="4") as minio:
        minio_contents.fill(minio, tmp_path, SEED)
        contents = read_everything(minio)
    check_import(tmp_path, "whole", ["drive{2...7}"], contents)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_minio_was_killed_during_uploads(tmp_path, layout):
    """MinIO itself is undecided about a write that reached half of the drives, so the clients' record decides."""

    def upload_until_killed(number):
        chance = random.Random(SEED + number)
        s3 = minio_contents.writer(minio)
        while True:
            at = {"Bucket": chance.choice(["plain", "versioned"]), "Key": f"busy/{number}/{chance.randrange(2)}"}
            body = chance.randbytes(chance.choice([*minio_contents.SIZES, 9 * MIB]))
            write = (*at.values(), hashlib.sha256(body).hexdigest())
            try:
                s3.upload_fileobj(io.BytesIO(body), **at)
            except (BotoCoreError, ClientError):
                return write
            acknowledged.append(write)

    acknowledged = []
    volumes = [tmp_path / volume for volume in LAYOUTS[layout]]
    with concurrent.futures.ThreadPoolExecutor(6) as pool, running_minio(tmp_path, ROOT, *volumes) as minio:
        minio_contents.fill(minio, tmp_path, SEED)
        contents = read_everything(minio)
        uploads = [pool.submit(upload_until_killed, number) for number in range(6)]
        eventually(lambda: len(acknowledged) > 60)
    interrupted = [upload.result() for upload in uploads]
    with empty_target(tmp_path) as target:
        run_import(target, *volumes)
        imported = read_everything(target.service)
    for bucket, key in {write[:2] for write in acknowledged + interrupted}:
        histories = [
            [write[2] for write in reversed(writes) if write[:2] == (bucket, key)][: 1 if bucket == "plain" else None]
            for writes in (acknowledged, acknowledged + interrupted)
        ]
        assert [version["sha256"] for version in imported[bucket]["versions"].pop(key, [])] in histories, key
    assert imported == contents


def test_compressed_objects_are_read_and_encrypted_ones_and_identities_are_named(tmp_path):
    variables = {"MINIO_KMS_SECRET_KEY": "key:" + "A" * 43 + "=", "MINIO_COMPRESSION_ENABLE": "on"}
    variables |= {"MINIO_COMPRESSION_MIME_TYPES": "text/*"}
    with running_minio(tmp_path, ROOT, tmp_path / "drive{1...4}", **variables) as minio:
        minio_contents.fill(minio, tmp_path, SEED)
        s3 = minio_contents.writer(minio)
        s3.put_object(Bucket="plain", Key="noise", Body=random.randbytes(3 * MIB), ContentType="text/plain")
        contents = read_everything(minio)
        for bucket in ("plain", "versioned"):
            s3.put_object(Bucket=bucket, Key="secret", Body=b"secret", ServerSideEncryption="AES256")
    assert b"klauspost/compress/s2" in (tmp_path / "drive1/plain/parts/xl.meta").read_bytes()
    with empty_target(tmp_path) as target:
        for flags in (["--dry-run"], []):
            problems = run_import(target, tmp_path / "drive{2...4}", *flags, ok=False)["problems"]
            named = {problem.split(": ")[0] for problem in problems if "it is encrypted; start MinIO" in problem}
            assert {"plain/secret", "versioned/secret", ".minio.sys/config/iam/users/reader/identity.json"} < named
        imported = read_everything(target.service)
        assert all(imported[bucket] == contents[bucket] for bucket in minio_contents.BUCKETS)
        # The remedy: MinIO supplies the rest.
        with running_minio(tmp_path, ROOT, tmp_path / "drive{1...4}", **variables) as minio:
            eventually(lambda: minio_contents.mc(minio, tmp_path, "admin user info old reader", ok=None))
            keys = {"CAIRN_SOURCE_ACCESS_KEY": ROOT.access_key, "CAIRN_SOURCE_SECRET_KEY": ROOT.secret_key}
            assert run_import(target, minio.url, **keys)["versions_copied"] == 2
        problems = run_import(target, tmp_path / "drive{1...4}", command="verify", ok=False)["problems"]
        assert ["only MinIO can read the original" in problem for problem in problems] == [True, True]
        given_up = ["--give-up=plain/secret", "--give-up=versioned/secret"]
        run_import(target, tmp_path / "drive{1...4}", *given_up, command="verify")


def test_minio_starts_again_beside_cairn_and_only_its_writes_are_noticed(tmp_path):
    def restart_cairn():
        """Returns whether the status warns, once the files have been checked again."""
        state = tmp_path / "drive1/.cairn.sys/.cairn-minio-import.json"
        before = state.read_bytes()
        server.start()
        server.wait_until_ready()
        eventually(lambda: state.read_bytes() != before)
        time.sleep(0.5)
        warnings = server.status()["warnings"]
        assert read_everything(server.service) == contents
        server.stop()
        return any("MinIO's files have changed" in warning for warning in warnings)

    drives = tmp_path / "drive{1...4}"
    contents = create_with_stale_drive(tmp_path, [drives.name], SEED)
    with server_with_minios_root(tmp_path, drives) as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        server.wait_until_ready()
        eventually(lambda: "minio-files" in str(server.status()))
        server.stop()
        with running_minio(tmp_path, ROOT, drives) as minio:
            eventually(lambda: minio_contents.mc(minio, tmp_path, "admin user info old reader", ok=None))
            assert read_everything(minio) == contents
        assert not restart_cairn()
        with running_minio(tmp_path, ROOT, drives) as minio:
            minio.client().put_object(Bucket="plain", Key="later", Body=b"later")
        assert restart_cairn()
        wait_for_log(server.log, "MinIO's files have changed")


def test_a_policy_that_denies_everything_does_not_stop_a_takeover_or_its_retry(tmp_path):
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": ["arn:aws:s3:::shut", "arn:aws:s3:::shut/*"],
    }
    with running_minio(tmp_path, ROOT, tmp_path / "drive") as minio:
        s3 = minio_contents.writer(minio)
        s3.create_bucket(Bucket="shut")
        s3.put_object(Bucket="shut", Key="key", Body=b"kept")
        s3.put_bucket_policy(Bucket="shut", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    (tmp_path / "drive/shut/lost").mkdir()
    (tmp_path / "drive/shut/lost/xl.meta").touch()
    with server_with_minios_root(tmp_path, tmp_path / "drive") as server:
        server.start(CAIRN_IMPORT_MINIO="on")
        assert "failures=1" in wait_for_log(server.log, "not serving")
        server.kill()
        server.start(CAIRN_IMPORT_MINIO="accept-failures")
        server.wait_until_ready()
        s3 = server.service.client()
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.get_object(Bucket="shut", Key="key")
        s3.delete_bucket_policy(Bucket="shut")
        assert s3.get_object(Bucket="shut", Key="key")["Body"].read() == b"kept"
