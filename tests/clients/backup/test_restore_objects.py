"""`cairn backup ls`, the restore of keys and folders, and restores from a repository that lacks data."""

import json
import os
import shutil
import subprocess

import pytest

from conftest import BINARY
from harness.history import Cairn
from harness.restore_site import (
    KIB,
    MIB,
    Repository,
    Site,
    content,
    flip,
    listed_versions,
    put_in_parts,
    set_versioning,
    status_of,
)

SSE = {"ServerSideEncryption": "AES256"}
# Objects of these sizes each have the only chunk of about that size.
LOST, LOST_OLD, LOST_NEW, LOST_PAST, LOST_PART, LOST_NOTE = (size * KIB for size in range(50, 110, 10))
HOSTILE = ["../escaped", "/absolute", "a//b", "both", "link/through", "n" * 300, "slash/"]
FILES = {
    "user1/empty": (b"", {}),
    "user1/ä ö": (b"inline", {"Metadata": {"a": "b"}, "Tagging": "c=d%20e", "ContentType": "text/plain"}),
    "user1/lost": (content(LOST), {}),
    "user1/sse/empty": (b"", SSE),
    "user1/sse/inline": (b"secret", SSE | {"Metadata": {"a": "b"}}),
    "user1/sse/kms": (content(20 * KIB), {"ServerSideEncryption": "aws:kms"}),
    "user1/text": (b"compressible " * 100_000, {}),
    "user10/new": (b"sibling", {}),
}
BODIES = {key: body for key, (body, _) in FILES.items()} | {
    "user1/sse/parts": content(5 * MIB, 1) + content(7, 2),
    "user1/appended": content(10) + content(30 * KIB),
}
USER1 = {key: body for key, body in BODIES.items() if key.startswith("user1/")}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("objects")).start("--metadata-groups", "2")
    try:
        site.alice = site.add_user("alice")
        fill(site, site.client(site.alice))
        site.repository = site.back_up()
        yield site
    finally:
        site.kill()


def fill(site, s3):
    for bucket in ("homes", "hostile", "versions"):
        s3.create_bucket(Bucket=bucket)
    site.cairn("bucket", "set", "homes", "--compression", "zstd")
    for key, (body, more) in FILES.items():
        s3.put_object(Bucket="homes", Key=key, Body=body, **more)
    put_in_parts(s3, "homes", "user1/sse/parts", [5 * MIB, 7], **SSE)
    for offset, size in ((0, 10), (10, 30 * KIB)):
        s3.put_object(Bucket="homes", Key="user1/appended", Body=content(size), WriteOffsetBytes=offset)
    s3.put_object(Bucket="homes", Key="past", Body=content(LOST_PAST))
    Cairn(site.process.url, site.alice)("snapshot", "create", "homes", "before")
    s3.delete_object(Bucket="homes", Key="past")
    upload = s3.create_multipart_upload(Bucket="homes", Key="open")["UploadId"]
    s3.upload_part(Bucket="homes", Key="open", UploadId=upload, PartNumber=1, Body=content(LOST_PART))

    for key in [*HOSTILE, "both/inner", "\x1b[2J"]:
        s3.put_object(Bucket="hostile", Key=key, Body=key)
    s3.put_object(Bucket="hostile", Key="folder/")

    set_versioning(s3, "versions", "Enabled")
    for key, body in [("a", content(LOST_OLD)), ("a", b"new"), ("b", b"old"), ("b", content(LOST_NEW))]:
        s3.put_object(Bucket="versions", Key=key, Body=body)
    s3.put_object_annotation(Bucket="versions", Key="a", AnnotationName="note", AnnotationPayload=b"n" * LOST_NOTE)
    site.cairn("quota", "versions", "--bytes", "1GiB")


@pytest.fixture
def repository(site, tmp_path):
    """A copy of the site's repository that a test may damage."""
    repository = Repository(tmp_path)
    shutil.copytree(site.repository.path, repository.path)
    return repository


def chunk_of(repository, size):
    [chunk] = [path for path in repository.files("chunks") if 0 <= path.stat().st_size - size < KIB]
    return chunk


def files_in(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def stdout_of(site, *words):
    """Runs a command without the keys of any cluster."""
    done = subprocess.run([BINARY, *map(str, words)], env=os.environ | site.variables, capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def ls(site, repository, *words):
    return [
        json.loads(line) for line in stdout_of(site, "backup", "ls", *repository.words, *words, "--json").splitlines()
    ]


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def test_a_folder_is_listed_and_restored_as_files_in_every_stored_form(site, tmp_path):
    listed = ls(site, site.repository, "s3://homes/user1", "--recursive")
    assert {entry["key"]: entry["size"] for entry in listed} == {key: len(body) for key, body in USER1.items()}
    site.offline("restore", *site.repository.words, "--bucket", "homes", "--prefix", "user1", "--to", tmp_path)
    assert files_in(tmp_path) == USER1
    modified = site.s3.head_object(Bucket="homes", Key="user1/text")["LastModified"]
    assert int((tmp_path / "user1/text").stat().st_mtime) == modified.timestamp()


@pytest.mark.full
def test_ls_shows_buckets_folders_and_versions_and_cleans_up_after_a_closed_pipe(site, tmp_path):
    words = site.repository.words
    assert [entry["bucket"] for entry in ls(site, site.repository)] == ["homes", "hostile", "versions"]
    assert ls(site, site.repository, "homes") == [{"prefix": "user1/"}, {"prefix": "user10/"}]
    assert "no object or folder" in site.offline("backup", "ls", *words, "homes/user", ok=False)
    assert "no backup" in site.offline("backup", "ls", *words, "--backup", "20200101T000000Z", ok=False)
    assert "\\u001b[2J" in site.offline("backup", "ls", *words, "hostile")
    ids = [entry["version_id"] for entry in ls(site, site.repository, "versions/b", "--versions")]
    assert ids == [entry["VersionId"] for entry in listed_versions(site.s3, "versions") if entry["Key"] == "b"]
    selection = ["--bucket", "versions", "--key", "b", "--version-id", ids[1]]
    assert stdout_of(site, "restore", *words, *selection, "--to", "-") == b"old"

    reading, writing = os.pipe()
    os.close(reading)
    line = [BINARY, "backup", "ls", *words, "homes"]
    subprocess.run(line, stdout=writing, env=os.environ | {"TMPDIR": str(tmp_path)}, timeout=60, check=True)
    os.close(writing)
    assert not os.listdir(tmp_path) and not site.repository.files("locks")


def test_no_key_is_written_outside_the_directory(site, tmp_path):
    out, outside = tmp_path / "out", tmp_path / "outside"
    out.mkdir()
    outside.mkdir()
    (out / "link").symlink_to(outside)
    words = ["restore", *site.repository.words, "--bucket", "hostile", "--to", out]
    refusal = site.offline(*words, ok=False)
    assert all(f'key "{key}"' in refusal for key in HOSTILE) and not files_in(tmp_path)
    assert site.offline(*words, "--allow-missing", "--json")["not_restored"] == len(HOSTILE)
    assert files_in(tmp_path) == {"out/both/inner": b"both/inner", "out/\x1b[2J": b"\x1b[2J"}
    assert (out / "folder").is_dir()


@pytest.mark.full
def test_a_file_is_replaced_only_on_request_and_only_by_a_whole_object(site, repository, tmp_path):
    out = tmp_path / "out"
    (out / "user1").mkdir(parents=True)
    mine = {"user1/lost": b"mine", "user1/text": b"mine"}
    for key, body in mine.items():
        (out / key).write_bytes(body)
    words = ["restore", *repository.words, "--bucket", "homes", "--to", out]
    assert "already exist" in site.offline(*words, ok=False)
    plan = site.offline(*words, "--overwrite", "--dry-run", "--json")
    assert (plan["restored"], plan["replaced"], plan["bytes"]) == (len(BODIES), 2, sum(map(len, BODIES.values())))
    assert "replacing 2" in Cairn(site.process.url, site.root).fails(*words, "--overwrite", typed="no")
    assert files_in(out) == mine
    site.offline(*words, "--skip-existing")
    assert files_in(out) == BODIES | mine
    flip(chunk_of(repository, LOST))
    assert 'key "user1/lost"' in site.offline(*words, "--overwrite", "--yes", ok=False)
    assert files_in(out) == BODIES | {"user1/lost": b"mine"}


@pytest.mark.full
@pytest.mark.parametrize("medium", ["directory", "s3"])
def test_a_missing_chunk_is_found_before_the_first_file_is_written(site, repository, tmp_path, monkeypatch, medium):
    chunk_of(repository, LOST).unlink()
    source, out = repository.words, tmp_path / "out"
    if medium == "s3":
        site.s3.create_bucket(Bucket="vault")
        for key, body in files_in(repository.path).items():
            site.s3.put_object(Bucket="vault", Key=key, Body=body)
        monkeypatch.setenv("CAIRN_BACKUP_ACCESS_KEY", site.root.access_key)
        monkeypatch.setenv("CAIRN_BACKUP_SECRET_KEY", site.root.secret_key)
        source = ["s3://vault", "--s3-endpoint", site.process.url, *source[1:]]
    (out / "user1").mkdir(parents=True)
    (out / "user1/lost").write_bytes(b"mine")
    words = ["restore", *source, "--bucket", "homes", "--to", out, "--overwrite"]
    for flag in ("--dry-run", "--yes"):
        refusal = site.offline(*words, flag, ok=False)
        assert 'key "user1/lost"' in refusal and "--allow-missing" in refusal
    assert "none of the selected" in site.offline(*words, "--allow-missing", "--key", "user1/lost", ok=False)
    assert files_in(out) == {"user1/lost": b"mine"}
    assert "without 1 object that" in site.offline(*words, "--allow-missing")
    assert files_in(out) == BODIES | {"user1/lost": b"mine"}
    rest = site.cairn("restore", *source, "--bucket", "homes", "--as", f"from-{medium}", "--allow-missing")
    assert "partial: it lacks 1 " in rest


@pytest.mark.full
def test_a_bucket_that_was_deleted_before_the_backup_returns_as_the_refusal_says(tmp_path):
    old, new = Site(tmp_path / "old"), Site(tmp_path / "new")
    try:
        old.start("--metadata-groups", "1").s3.create_bucket(Bucket="gone")
        old.cairn("history", "window", "gone", "7d")
        old.s3.put_object(Bucket="gone", Key="a", Body=content(LOST), **SSE)
        old.cairn("rb", "--force", "s3://gone")
        words = ["restore", *old.back_up().words]
        assert "`cairn bucket undelete gone`" in old.cairn(*words, "--bucket", "gone", ok=False)
        new.offline(*words, *new.disks)
        new.start().cairn("bucket", "undelete", "gone")
        assert read(new.s3, "gone", "a") == content(LOST)
    finally:
        old.kill()
        new.kill()


def test_one_key_returns_to_its_bucket_and_replaces_nothing_by_surprise(site):
    site.s3.put_object(Bucket="homes", Key="user10/new", Body=b"changed")
    words = ["restore", *site.repository.words, "--bucket", "homes", "--key", "user10/new"]
    assert "already exist" in site.cairn(*words, ok=False)
    assert read(site.s3, "homes", "user10/new") == b"changed"
    assert site.cairn(*words, "--overwrite", "--yes", "--json")["restored"] == 1
    assert read(site.client(site.alice), "homes", "user10/new") == b"sibling"


@pytest.mark.full
def test_a_folder_returns_with_its_metadata_tags_and_encryption(site, repository):
    def describe(bucket, key):
        got = site.s3.get_object(Bucket=bucket, Key=key)
        fields = ["ContentType", "Metadata", "ServerSideEncryption"] + ["ETag"] * (
            not key.endswith(("kms", "appended"))
        )
        return (
            got["Body"].read(),
            [got.get(name) for name in fields],
            site.s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"],
        )

    words = ["--bucket", "homes", "--prefix", "user1", "--as", "second"]
    assert "cairn mb" in site.cairn("restore", *repository.words, *words, ok=False)
    site.s3.create_bucket(Bucket="second")
    flip(repository.files("chunks")[-1])
    assert 'key "user1/sse/parts"' in site.cairn("restore", *repository.words, *words, ok=False)
    assert "Uploads" not in site.s3.list_multipart_uploads(Bucket="second")
    assert site.cairn("restore", *site.repository.words, *words, "--skip-existing", "--json")["restored"] == 1
    assert {entry["Key"] for entry in listed_versions(site.s3, "second")} == set(USER1)
    for key in USER1:
        assert describe("second", key) == describe("homes", key), key


@pytest.mark.full
def test_a_new_owner_of_the_name_gets_the_objects_only_on_request(site):
    keys = [entry["Key"] for entry in listed_versions(site.s3, "hostile")]
    for key in keys:
        site.s3.delete_object(Bucket="hostile", Key=key)
    site.s3.delete_bucket(Bucket="hostile")
    site.client(site.add_user("bob")).create_bucket(Bucket="hostile")
    words = ["restore", *site.repository.words, "--bucket", "hostile", "--prefix"]
    assert "both an object and a folder" in site.cairn(*words, "both", ok=False)
    assert "another owner" in site.cairn(*words, "/", ok=False)
    site.cairn(*words, "/", "--as", "hostile")
    assert [entry["Key"] for entry in listed_versions(site.s3, "hostile")] == keys


@pytest.mark.full
def test_a_flag_for_objects_is_never_ignored_by_another_kind_of_restore(site, tmp_path):
    for kind in ([tmp_path / "disk"], ["--damaged"], ["--bucket", "homes", "--as", "never"]):
        for flag in (["--dry-run"], ["--overwrite"], ["--version-id", "null"], ["--prefix", ""], ["--key", ""]):
            assert "--help" in site.cairn("restore", *site.repository.words, *kind, *flag, ok=False)
    assert "cannot be used" in site.cairn("restore", *site.repository.words, tmp_path, "--key", "a", ok=False)


@pytest.mark.full
def test_files_need_the_operators_keys_and_no_cluster(tmp_path):
    master, kms, out = tmp_path / "master", tmp_path / "kms", tmp_path / "out"
    for path, text in ((master, "the master key of the old cluster"), (kms, "one:the first key of all")):
        path.touch(0o600)
        path.write_text(text)
    keys = ["--master-key-file", master, "--kms-key-file", kms]
    site = Site(tmp_path / "site").start(*keys)
    try:
        site.s3.create_bucket(Bucket="sealed")
        customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
        for key, more in {"s3": SSE, "kms": {"ServerSideEncryption": "aws:kms"}, "customer": customer}.items():
            site.s3.put_object(Bucket="sealed", Key=key, Body=key, **more)
        words = ["restore", *site.back_up().words, "--bucket", "sealed", "--to", out]
    finally:
        site.kill()
    refusal = site.offline(*words, ok=False)
    assert "--master-key-file" in refusal and "SSE-KMS key one" in refusal and not out.exists()
    assert "SSE-C" in site.offline(*words, *keys, "--allow-missing")
    assert files_in(out) == {"s3": b"s3", "kms": b"kms"}


def test_a_missing_file_names_its_object_and_all_the_rest_is_restored(site, repository, tmp_path):
    new = Site(tmp_path / "new")
    chunk_of(repository, LOST).unlink()
    flip(chunk_of(repository, LOST_NEW))
    words = ["restore", *repository.words, *new.disks]
    refusal = new.offline(*words, ok=False)
    assert "s3://homes/user1/lost" in refusal
    assert "--allow-missing" in refusal and not new.disks[0].exists()
    printed = new.offline(*words, "--allow-missing")
    assert "s3://homes/user1/lost" in printed and "s3://versions/b" in printed and "partial: 2 " in printed
    try:
        s3 = new.start().client(site.alice)
        assert all(read(s3, "homes", key) == body for key, body in BODIES.items() if key != "user1/lost")
    finally:
        new.kill()


@pytest.mark.full
def test_ls_names_every_kind_of_data_that_lacks_a_file(site, repository):
    assert ls(site, repository, "--damaged") == []
    for size in (LOST, LOST_OLD, LOST_PAST, LOST_PART, LOST_NOTE):
        chunk_of(repository, size).unlink()
    flip(repository.files("chunks")[-1])
    assert sorted((entry["key"], entry["kind"]) for entry in ls(site, repository, "--damaged", "--read-data")) == [
        ("a", "annotation"),
        ("a", "version"),
        ("open", "part"),
        ("past", "history"),
        ("user1/lost", "object"),
        ("user1/sse/parts", "object"),
    ]


@pytest.mark.full
def test_a_bucket_is_finished_without_its_lost_versions(site, repository):
    for size in (LOST_OLD, LOST_NEW, LOST_NOTE):
        chunk_of(repository, size).unlink()
    words = ["restore", *repository.words, "--bucket", "versions", "--as", "rest"]
    assert "--allow-missing" in site.cairn(*words, ok=False)
    assert site.cairn(*words, "--allow-missing", "--json")["not_restored"] == 3
    assert read(site.s3, "rest", "a") == b"new"
    assert status_of(site.s3.get_object, Bucket="rest", Key="b") == 404, "an old version must not become current"
    assert [entry["IsMarker"] for entry in listed_versions(site.s3, "rest")] == [False, False, True, True]
    assert site.cairn("quota", "rest", "--json")["bytes"] == 1 << 30


@pytest.mark.full
def test_lost_metadata_costs_only_the_buckets_of_its_group(site, repository, tmp_path):
    new, buckets = Site(tmp_path / "new"), {"homes", "hostile", "versions"}
    for group in (1, 2):
        for path in repository.files("metadata"):
            if path.name.startswith(f"{group}-"):
                path.unlink()
        if lost := {entry["bucket"] for entry in ls(site, repository, "--damaged")} - {None}:
            break
    words = ["restore", *repository.words, *new.disks]
    assert f"s3://{min(lost)}/ (the whole bucket)" in new.offline(*words, ok=False)
    assert "is missing; choose another backup" in new.offline("backup", "ls", *repository.words, min(lost), ok=False)
    new.offline(*words, "--allow-missing")
    try:
        s3 = new.start().client(site.alice)
        assert {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]} == buckets - lost
        for bucket in lost:
            new.cairn("restore", *site.repository.words, "--bucket", bucket)
        assert {key: read(s3, "homes", key) for key in BODIES} == BODIES and read(s3, "versions", "a") == b"new"
    finally:
        new.kill()


@pytest.mark.full
def test_a_resumed_restore_reports_the_versions_that_an_earlier_run_left_out(site, repository):
    chunk_of(repository, LOST_OLD).unlink()
    # The annotation follows the lost version of the same key. Reading a directory ends the run.
    note = chunk_of(repository, LOST_NOTE)
    note.unlink()
    note.mkdir()
    words = ["--bucket", "versions", "--as", "resumed"]
    site.cairn("restore", *repository.words, *words, "--allow-missing", ok=False)
    assert 'key "a": an earlier run left out' in site.cairn("restore", *site.repository.words, *words, ok=False)
    assert site.cairn("restore", *site.repository.words, *words, "--allow-missing", "--json")["not_restored"] == 1
    assert len(listed_versions(site.s3, "resumed")) == 4 and read(site.s3, "resumed", "a") == b"new"


@pytest.mark.full
def test_a_partial_backup_is_restored_and_then_healed_from_another_repository(tmp_path):
    old, new, partial = Site(tmp_path / "old"), Site(tmp_path / "new"), Repository(tmp_path)
    bodies = {key: content(LOST, key) for key in ("lost", "intact")}
    try:
        old.start("--metadata-groups", "1").s3.create_bucket(Bucket="bucket")
        for key, body in bodies.items():
            old.s3.put_object(Bucket="bucket", Key=key, Body=body)
        complete = old.back_up()
        for path in (old.disks[0] / "chunks" / "segments").iterdir():
            if (at := path.read_bytes().find(bodies["lost"][:32])) >= 0:
                flip(path, at)
        assert "is partial" in old.cairn("backup", *partial.words, ok=False)
        words = ["restore", *partial.words, *new.disks]
        assert "s3://bucket/lost" in new.offline(*words, ok=False)
        assert new.offline(*words, "--allow-missing", "--json")["not_restored"] == 1
        assert new.start().cairn("restore", *complete.words, "--damaged", "--json")["restored"] == 1
        assert {key: read(new.s3, "bucket", key) for key in bodies} == bodies
    finally:
        old.kill()
        new.kill()


@pytest.mark.full
def test_an_archive_with_snowball_metadata_is_restored(tmp_path):
    site, archive, metadata = Site(tmp_path), {"Bucket": "snow", "Key": "a.tar"}, {"snowball-auto-extract": "true"}
    try:
        site.start("--metadata-groups", "1").s3.create_bucket(Bucket="snow")
        site.s3.put_object(**archive, Body=b"files")
        site.s3.copy_object(**archive, CopySource=archive, MetadataDirective="REPLACE", Metadata=metadata)
        repository = site.back_up()
        site.s3.delete_object(**archive)
        site.cairn("restore", *repository.words, "--bucket", "snow", "--key", "a.tar")
        assert site.s3.head_object(**archive)["Metadata"] == metadata
    finally:
        site.kill()
