"""Deduplication by content and compression, as the rules of a bucket or of the cluster ask."""

# ruff: noqa: F811

import hashlib
import json
import random
import shutil

import pytest
import tomli

from harness import restore_site
from harness.history import KIB, MIB, Bucket, Site, b, site  # noqa: F401
from harness.tools import eventually, run, scaled
from s3.encryption.test_encryption import customer

BOTH = ("--dedup", "content", "--average-chunk", "256KiB", "--compression", "zstd")


def log(size, seed=0):
    """A JSON log of requests."""
    generator, lines, length = random.Random(seed), [], 0
    while length < size:
        path, status = f"/api/items/{generator.randrange(100)}", generator.choice([200] * 8 + [404, 500])
        entry = {"time": 1_900_000_000 + len(lines) // 50, "level": "info", "service": "storefront", "method": "GET"}
        lines.append(json.dumps(entry | {"path": path, "status": status, "message": "request completed"}) + "\n")
        length += len(lines[-1])
    return "".join(lines).encode()[:size]


def letters(size, seed=0):
    """Bytes that do not repeat, and shrink to about half."""
    return random.Random(seed).randbytes(size // 2).hex().encode()


def chunks(site, bucket, key):
    return site.root.json("explain", f"s3://{bucket}/{key}")["chunks"]


def is_compressed(site, bucket, key):
    return any(chunk["compressed"] for chunk in chunks(site, bucket, key))


def physical(site):
    return site.root.json("status")["space"]["physical_bytes"]


@pytest.fixture
def fresh(tmp_path):
    """A server of its own, whose one disk holds nothing else."""
    site = Site(tmp_path)
    yield site
    site.kill()


def upload(site, bucket, key, body, directory):
    (directory / key).write_bytes(body)
    run("aws", "s3", "cp", "--only-show-errors", directory / key, f"s3://{bucket}/{key}", env=site.cairn.env)
    (directory / key).unlink()


@pytest.mark.parametrize("deleted", ["original", pytest.param("shifted", marks=pytest.mark.full)])
def test_a_file_with_one_more_byte_adds_little_and_outlives_the_other(fresh, tmp_path, deleted):
    size, parts = scaled((40 * MIB, 6), (100 * MIB, 13))
    b, original = Bucket.create(fresh.s3), random.Random(1).randbytes(size)
    files = {"original": original, "shifted": b"x" + original}
    fresh.root("bucket", "set", b, "--dedup", "content")
    upload(fresh, b, "original", files["original"], tmp_path)
    assert physical(fresh) == size
    upload(fresh, b, "shifted", files["shifted"], tmp_path)
    assert b.head("shifted")["ETag"].endswith(f'-{parts}"'), "the aws CLI sends it in parts"
    assert size < physical(fresh) < 1.25 * size

    del b[deleted], files[deleted]
    fresh.collect()
    [(key, body)] = files.items()
    assert physical(fresh) == len(body)
    assert b[key] == body
    assert fresh.root.json("fsck", "--verify")["clean"]


def test_a_log_takes_less_than_a_tenth_and_the_status_says_so(fresh, tmp_path):
    size = scaled(20, 100)
    b, body = Bucket.create(fresh.s3), log(size * MIB)
    fresh.root("bucket", "set", b, "--compression", "zstd")
    fresh.root("quota", b, "--bytes", "1GiB")
    upload(fresh, b, "app.log", body, tmp_path)
    space = fresh.root.json("status")["space"]
    assert space["logical_bytes"] == space["unreduced_bytes"] == len(body)
    assert space["physical_bytes"] == sum(chunk["stored_length"] for chunk in chunks(fresh, b, "app.log"))
    assert space["physical_bytes"] < len(body) / 10
    assert f"Objects: {size}.0 MiB. Chunks on the disks: " in fresh.root("status")
    assert " bytes, compressed to " in fresh.root("explain", f"s3://{b}/app.log")
    assert fresh.root.json("quota", b)["used_bytes"] == b.head("app.log")["ContentLength"] == len(body)
    assert b["app.log"] == body
    generator = random.Random(2)
    for _ in range(40):
        first, length = generator.randrange(len(body)), generator.choice([1, 1000, 3 * MIB])
        found = fresh.s3.get_object(Bucket=b.name, Key="app.log", Range=f"bytes={first}-{first + length - 1}")
        assert found["Body"].read() == body[first : first + length]


def test_the_most_specific_rule_applies_to_new_writes_only(site, b):
    body = letters(100 * KIB)
    b["before"] = body
    site.root("bucket", "set", b, "--compression", "zstd")
    site.root("bucket", "set", f"s3://{b}", "--suffix", ".raw", "--compression", "off")
    site.root("bucket", "set", b, "--prefix", "logs/", "--suffix", ".raw", "--compression", "zstd")
    shown = site.root("bucket", "set", b, "--dedup", "content")
    assert "content  -              zstd         all keys" in shown and "Encrypted objects are neither" in shown
    b.fill(dict.fromkeys(["a", "a.raw", "logs/a.raw"], body))
    site.root("bucket", "unset", b)
    site.root("bucket", "unset", b, "--prefix", "logs/", "--suffix", ".raw")
    b["after"] = body

    assert [key for key in b.keys() if is_compressed(site, b, key)] == ["a", "logs/a.raw"]  # noqa: SIM118
    for key in b.keys():  # noqa: SIM118
        assert (b[key], b.head(key)["ETag"]) == (body, f'"{hashlib.md5(body).hexdigest()}"')
    assert [rule["suffix"] for rule in site.root.json("bucket", "show", b)["rules"]] == [".raw"]


def test_a_plain_copy_shares_its_sources_chunks_under_a_new_rule(site, b):
    b["source"] = letters(100 * KIB)
    site.root("bucket", "set", b, "--compression", "zstd")
    site.s3.copy_object(Bucket=b.name, Key="copy", CopySource=f"{b}/source")
    b["uploaded"] = b["source"]
    assert b["copy"] == b["source"]
    assert [is_compressed(site, b, key) for key in ("source", "copy", "uploaded")] == [False, False, True]


def test_a_multipart_object_is_converted_only_by_a_copy_to_another_rule(site, b):
    b["source"] = letters(100 * KIB)
    b.append("source", letters(100 * KIB))
    site.root("bucket", "set", b, "--prefix", "packed", "--compression", "zstd")
    for key in ["packed", "plain"]:
        site.s3.copy_object(Bucket=b.name, Key=key, CopySource=f"{b}/source")
    assert is_compressed(site, b, "packed")
    assert [chunk["length"] for chunk in chunks(site, b, "plain")] == [100 * KIB] * 2


def test_the_clusters_default_applies_where_a_bucket_has_no_rule(fresh):
    plain, following = Bucket.create(fresh.s3), Bucket.create(fresh.s3)
    fresh.root("bucket", "set", plain, "--dedup", "fixed", "--compression", "off")
    for setting in [("dedup", "content"), ("average-chunk", "64KiB"), ("compression", "zstd")]:
        shown = fresh.root("config", "set", *setting)
    assert "dedup              content\naverage-chunk      64KiB\ncompression        zstd\n" in shown
    plain["key"] = following["key"] = letters(MIB)
    assert [(chunk["length"], chunk["compressed"]) for chunk in chunks(fresh, plain, "key")] == [(MIB, False)]
    assert len(chunks(fresh, following, "key")) > 4 and is_compressed(fresh, following, "key")


def test_bad_rules_are_refused_with_the_cause(site, b):
    assert "off, zstd" in site.root.fails("bucket", "set", b, "--compression", "gzip", status=2)
    assert "64KiB, 128KiB" in site.root.fails("bucket", "set", b, "--average-chunk", "100KiB", status=2)
    assert "--dedup" in site.root.fails("bucket", "set", b, "--prefix", "a", status=2)
    assert "200 bytes" in site.root.fails("bucket", "set", b, "--prefix", "a" * 201, *BOTH)
    assert "use --prefix" in site.root.fails("bucket", "set", f"{b}/logs", *BOTH)
    assert 'no rule for prefix "a"' in site.root.fails("bucket", "unset", b, "--prefix", "a")
    assert "NoSuchBucket" in site.root.fails("bucket", "show", "no-such-bucket")
    assert "fixed, content" in site.root.fails("config", "set", "dedup", "on")
    assert "AccessDenied" in site.cairn.fails("bucket", "set", b, *BOTH)
    assert site.root.json("bucket", "show", b)["rules"] == []


def test_encrypted_objects_are_neither_compressed_nor_shared(site, b):
    site.root("bucket", "set", b, *BOTH)
    b.put("customer", bytes(900 * KIB), **customer(1))
    b.encrypt()
    assert "its rules have no effect" in site.root("bucket", "show", b)
    b["one"] = b["two"] = bytes(900 * KIB)
    found = [chunk for key in ["customer", "one", "two"] for chunk in chunks(site, b, key)]
    assert len(found) == len({chunk["hash"] for chunk in found}) == 3
    assert all(chunk["stored_length"] > chunk["length"] for chunk in found)


def test_copies_appends_snapshots_and_forks_work_across_rules(site, b):
    body, at = letters(6 * MIB), {"Bucket": b.name, "Key": "parts"}
    b["appended"] = body[:MIB]
    site.root("bucket", "set", b, *BOTH)
    b.append("appended", body[MIB:])
    site.s3.copy_object(Bucket=b.name, Key="copy", CopySource=f"{b}/appended")
    site.s3.copy_object(Bucket=b.name, Key="sealed", CopySource=f"{b}/appended", ServerSideEncryption="AES256")
    site.s3.copy_object(Bucket=b.name, Key="rewritten", CopySource=f"{b}/appended", ChecksumAlgorithm="SHA256")
    at["UploadId"] = site.s3.create_multipart_upload(**at)["UploadId"]
    parts = []
    for number, span in enumerate([f"0-{5 * MIB}", f"{5 * MIB + 1}-{len(body) - 1}"], 1):
        part = site.s3.upload_part_copy(
            **at, PartNumber=number, CopySource=f"{b}/copy", CopySourceRange=f"bytes={span}"
        )
        parts.append({"PartNumber": number, "ETag": part["CopyPartResult"]["ETag"]})
    site.s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    keys = b.keys()
    assert [key for key in keys if not is_compressed(site, b, key)] == ["sealed"]
    assert [chunks(site, b, key)[0]["compressed"] for key in ["appended", "rewritten"]] == [False, True]

    site.cairn("snapshot", "create", b, "one")
    site.cairn("rm", "-r", "--force", f"s3://{b}/")
    site.collect()
    site.cairn("fork", f"{b}@one", f"{b}-fork")
    site.cairn("snapshot", "restore", b, "one")
    for bucket in [b, b.at("one"), Bucket(site.s3, f"{b}-fork")]:
        assert [bucket[key] == body for key in keys] == [True] * 5


@pytest.mark.full
def test_coded_chunks_survive_a_lost_disk_and_return_from_a_backup(tmp_path):
    old, new = (restore_site.Site(tmp_path / name, disks) for name, disks in [("old", 4), ("new", 1)])
    body = letters(5 * MIB) + bytes(MIB) + random.Random(3).randbytes(MIB)
    try:
        old.start("--redundancy", "2+2")
        old.cairn("config", "set", "compression", "zstd")
        old.cairn("config", "set", "own-buckets", "off")
        old.s3.create_bucket(Bucket="bucket")
        old.cairn("bucket", "set", "bucket", "--dedup", "content")
        Bucket(old.s3, "bucket")["key"] = body
        found = old.cairn("explain", "s3://bucket/key", "--json")["chunks"]
        assert {("2+2", True), ("2+2", False)} <= {(chunk["form"], chunk["compressed"]) for chunk in found}
        repository = old.back_up()
        old.cairn("backup", "verify", *repository.words)

        old.kill()
        shutil.rmtree(old.disks[0] / "chunks")
        old.start()
        assert Bucket(old.s3, "bucket")["key"] == body
        eventually(lambda: old.spawn(old.environment(), "fsck", "--verify", "--repair").wait() == 0)
        old.cairn("restore", *repository.words, "--bucket", "bucket", "--as", "again")
        assert Bucket(old.s3, "again")["key"] == body
        assert old.cairn("bucket", "show", "again", "--json")["rules"][0]["dedup"] == "content"

        new.offline("restore", *repository.words, *new.disks)
        assert Bucket(new.start().s3, "bucket")["key"] == body
        assert new.cairn("config", "show", "--json")["own_buckets"] is False
        shown = new.cairn("bucket", "show", "bucket", "--json")
        assert (shown["default"]["compression"], shown["rules"][0]["dedup"]) == ("zstd", "content")
    finally:
        old.kill()
        new.kill()


def test_rules_are_declared_and_exported(site, b, tmp_path):
    def apply(storage, **options):
        (tmp_path / "state.toml").write_text(f"[buckets.{b}]\nstorage = {storage}")
        done = site.root.run("apply", tmp_path / "state.toml", **options)
        return done.stdout + done.stderr

    declared = '[{ compression = "zstd" }, { prefix = "dumps/", dedup = "content", average_chunk = "1MiB" }]'
    assert 'add rule "*", add rule "dumps/*"' in apply(declared)
    assert "No changes" in apply(declared)
    exported = tomli.loads(site.root("export"))["buckets"][b.name]
    assert exported["storage"] == tomli.loads(f"list = {declared}")["list"]
    assert "storage[0].dedup: The deduplication must be" in apply('[{ dedup = "on" }]', status=1)
    assert "the same prefix and suffix" in apply('[{ dedup = "fixed" }, { compression = "off" }]', status=1)
    apply("[]")
    assert site.root.json("bucket", "show", b)["rules"] == []
