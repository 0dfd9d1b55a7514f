"""Erasure coding and the settings `redundancy`, `failures` and `placement`, on six directories at 4+2."""

# ruff: noqa: F811

import json
import os
import pty
import secrets
import subprocess
import uuid

import pytest
from playwright.sync_api import expect

from conftest import BINARY
from harness.browser import chromium, log_in, window  # noqa: F401
from harness.tools import eventually, run
from s3.encryption.test_secrets import Store

MIB = 1 << 20
# The shortest chunk that 4+2 codes.
SHORTEST = 256 << 10
MASTER_KEY = "the master key of the coded cluster"


class Server(Store):
    """A server with a chunk size of 1 MiB, whose deleted data is collected within seconds."""

    def __init__(self, directory, disks, *flags):
        super().__init__(directory)
        self.disks = [directory / f"disk{number}" for number in range(disks)]
        self.flags = ["--chunk-size", "1MiB", "--gc-grace", "2s", "--metadata-groups", "1", *flags]
        self.restart()

    def restart(self):
        self.service = self.start(*self.flags, master_keys=[MASTER_KEY])
        self.wait_until_healthy()

    def command(self, *words, ok=True):
        """Runs a command without a terminal, and returns its JSON or its whole output."""
        line = [BINARY, *words, "--endpoint", self.service.url]
        environment = os.environ | self.environment
        done = subprocess.run(
            line, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120
        )
        assert ok is None or (done.returncode == 0) == ok, done
        return json.loads(done.stdout) if "--json" in words else done.stdout + done.stderr

    def status(self):
        return self.command("status", "--json")

    def wait_until_healthy(self):
        eventually(lambda: (status := self.status())["health"] == "healthy" and status["queued_repairs"] == 0)

    def chunks(self, bucket, key):
        return self.command("explain", f"s3://{bucket}/{key}", "--json")["chunks"]

    def wait_for_forms(self, bucket, key, forms):
        """Waits until each chunk has all pieces of its form on their assigned disks, and no others."""

        def is_complete(chunk, form):
            pieces = [(piece["form"], piece["state"], piece["home"]) for piece in chunk["copies"]]
            return pieces == [(form, "whole", True)] * (3 if form == "copies" else sum(map(int, form.split("+"))))

        eventually(
            lambda: all(map(is_complete, chunks := self.chunks(bucket, key), forms)) and len(chunks) == len(forms)
        )

    def pieces(self):
        """The number of copies and shards on all disks."""
        return self.command("fsck", "--json", ok=None)["copies"]

    def wait_for_no_garbage(self):
        def is_collected():
            self.command("gc", "run", ok=None)
            status = self.command("gc", "status", "--json")
            found = self.command("fsck", "--json", ok=None)
            manifests = sum(group["garbage_manifests"] for group in status["groups"])
            return found["clean"] and manifests == found["garbage_chunks"] == found["misplaced"] == 0

        eventually(is_collected)

    def segments(self):
        return [path for disk in self.disks for path in disk.glob("chunks/**/segments/*") if path.is_file()]

    def find(self, needle):
        """Each segment file that contains these bytes, with their offset."""
        return [(path, at) for path in self.segments() if (at := path.read_bytes().find(needle)) >= 0]

    def flip(self, needle):
        [(path, at)] = self.find(needle)
        with path.open("r+b") as segment:
            segment.seek(at)
            segment.write(bytes([needle[0] ^ 0xFF]))


def serve(directory, disks, *flags):
    server = Server(directory, disks, *flags)
    yield server
    for process in server.processes:
        process.kill()


@pytest.fixture(scope="module")
def coded(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("erasure"), 6, "--redundancy", "4+2", "--failures", "2")


@pytest.fixture
def copies(tmp_path):
    """A server of its own with the default settings, for tests that change them."""
    yield from serve(tmp_path, 5)


@pytest.fixture
def s3(coded):
    return coded.service.client()


@pytest.fixture
def bucket(s3):
    name = f"test-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=name)
    return name


def put(s3, bucket, key, size, **more):
    body = secrets.token_bytes(size)
    s3.put_object(Bucket=bucket, Key=key, Body=body, **more)
    return body


def read(s3, bucket, key, **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


@pytest.mark.parametrize("encryption", [{}, {"ServerSideEncryption": "AES256"}], ids=["plain", "encrypted"])
@pytest.mark.parametrize(
    ("size", "forms"),
    [
        (100_001, ["copies"]),
        (SHORTEST, ["4+2"]),
        (SHORTEST + 4097, ["4+2"]),
        (MIB + 77, ["4+2", "copies"]),
        (2 * MIB + 700_003, ["4+2"] * 3),
    ],
)
def test_objects_and_ranges_of_odd_lengths_read_back(coded, s3, bucket, size, forms, encryption):
    body = put(s3, bucket, "k", size, **encryption)
    assert read(s3, bucket, "k") == body
    edges = [edge for edge in (1, 65_536, 69_632, SHORTEST, 3 * SHORTEST, MIB, size - 1) if edge < size]
    for first, last in [*((edge - 1, edge) for edge in edges), (3, size - 2), (size - 1, size - 1)]:
        assert read(s3, bucket, "k", Range=f"bytes={first}-{last}") == body[first : last + 1], (first, last)
    coded.wait_for_forms(bucket, "k", forms)


def test_a_chunk_just_below_the_threshold_stays_copies(coded, s3, bucket):
    put(s3, bucket, "k", SHORTEST - 1)
    coded.wait_for_forms(bucket, "k", ["copies"])


@pytest.mark.full
def test_duplicates_and_copies_share_their_shards_until_the_last_is_deleted(coded, s3, bucket):
    coded.wait_for_no_garbage()
    before = coded.pieces()
    body = put(s3, bucket, "first", 2 * MIB)
    s3.put_object(Bucket=bucket, Key="duplicate", Body=body)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "first"})
    eventually(lambda: coded.pieces() == before + 12)
    for key in ("first", "duplicate"):
        s3.delete_object(Bucket=bucket, Key=key)
    coded.wait_for_no_garbage()
    assert read(s3, bucket, "copy") == body and coded.pieces() == before + 12
    assert len(coded.find(body[:64])) == 1

    s3.delete_object(Bucket=bucket, Key="copy")
    eventually(lambda: coded.pieces() == before)
    eventually(lambda: not coded.find(body[MIB // 2 :][:64]))


def test_an_object_grows_by_long_and_short_appends(coded, s3, bucket):
    whole = b""
    for size in (300_001, 20_000, MIB):
        whole += put(s3, bucket, "k", size, WriteOffsetBytes=len(whole))
    assert read(s3, bucket, "k") == whole
    assert read(s3, bucket, "k", Range="bytes=299999-330000") == whole[299_999:330_001]
    coded.wait_for_forms(bucket, "k", ["4+2", "copies", "4+2"])


def test_a_multipart_upload_takes_uploaded_and_copied_parts(coded, s3, bucket):
    first, source = secrets.token_bytes(5 * MIB + 1), put(s3, bucket, "source", MIB + 500_000)
    upload = {"Bucket": bucket, "Key": "k"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    copied = {"CopySource": {"Bucket": bucket, "Key": "source"}, "CopySourceRange": "bytes=7-1400000"}
    tags = [
        s3.upload_part(**upload, PartNumber=1, Body=first)["ETag"],
        s3.upload_part_copy(**upload, PartNumber=2, **copied)["CopyPartResult"]["ETag"],
    ]
    parts = [{"PartNumber": number, "ETag": tag} for number, tag in enumerate(tags, 1)]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert read(s3, bucket, "k") == first + source[7:1_400_001]
    assert [chunk["form"] for chunk in coded.chunks(bucket, "k")[:5]] == ["4+2"] * 5


def test_explain_shows_each_shard_on_its_own_disk(coded, s3, bucket):
    put(s3, bucket, "k", MIB)
    coded.wait_for_forms(bucket, "k", ["4+2"])
    [chunk] = coded.chunks(bucket, "k")
    assert [piece["shard"] for piece in chunk["copies"]] == list(range(6)) and chunk["spare"] == 2
    assert {piece["disk"] for piece in chunk["copies"]} == {disk["id"] for disk in coded.status()["disks"]}
    shown = coded.command("explain", f"s3://{bucket}/k")
    assert "erasure coded 4+2" in shown and f"shard 5 of 4+2 on disk {chunk['copies'][5]['disk']}" in shown


def test_a_scrub_finds_and_repairs_a_flipped_byte_in_a_shard(coded, s3, bucket):
    body = put(s3, bucket, "k", MIB)
    coded.wait_for_forms(bucket, "k", ["4+2"])
    coded.wait_until_healthy()
    needle = body[600_000:600_064]
    coded.flip(needle)
    coded.command("scrub", "start")
    eventually(lambda: coded.find(needle))
    eventually(lambda: coded.command("fsck", "--verify", "--json", ok=None)["clean"])
    assert read(s3, bucket, "k") == body


def test_fsck_repairs_two_corrupt_shards_and_names_the_object_that_has_three(coded, s3, bucket):
    bodies = {key: put(s3, bucket, key, MIB) for key in ("two", "three")}
    for key in bodies:
        coded.wait_for_forms(bucket, key, ["4+2"])
    coded.wait_until_healthy()
    for key, count in [("two", 2), ("three", 3)]:
        for shard in range(count):
            coded.flip(bodies[key][shard * MIB // 4 + 1000 :][:64])
    found = coded.command("fsck", "--verify", "--repair", "--json", ok=False)
    findings = sorted((each["problem"], each["form"], len(each["disks"])) for each in found["findings"])
    assert findings == [("corrupt", "4+2", 2), ("lost", "4+2", 3)]
    assert found["damaged"] == [f"s3://{bucket}/three"]
    assert read(s3, bucket, "two") == bodies["two"]
    eventually(lambda: coded.status()["lost_chunks"] == 1)
    s3.delete_object(Bucket=bucket, Key="three")
    eventually(lambda: coded.command("fsck", "--verify", "--json", ok=None)["clean"])
    coded.wait_until_healthy()


def test_a_rebuilt_index_has_the_shards(coded, s3, bucket):
    body = put(s3, bucket, "k", 2 * MIB + 300_001)
    coded.wait_for_forms(bucket, "k", ["4+2"] * 3)
    coded.stop()
    # More disks than there are parity shards, so that repair cannot hide a loss.
    for disk in coded.disks[:3]:
        run(BINARY, "rebuild-index", disk)
    coded.restart()
    assert read(coded.service.client(), bucket, "k") == body
    coded.wait_for_forms(bucket, "k", ["4+2"] * 3)


def test_the_status_states_the_scheme_and_the_tolerance(coded):
    coded.wait_until_healthy()
    status, config = coded.status(), coded.command("config", "show", "--json")
    for shown in (status, config):
        assert (shown["redundancy"], shown["failures"], shown["placement"]) == ("4+2", 2, "ranges")
    assert (status["conversion"], status["rows_filling"], status["rows_leaving"]) == (None, 0, 0)
    assert (status["tolerance"]["disks"], status["tolerance"]["nodes"]) == (2, 0)
    shown = coded.command("status")
    assert "erasure coding 4+2" in shown and "survives the loss of any 2 disks" in shown
    assert "redundancy         4+2" in coded.command("config", "show")


@pytest.mark.full
def test_the_console_states_the_scheme_and_the_tolerance(coded, s3, bucket, chromium):
    put(s3, bucket, "k", MIB)
    coded.wait_for_forms(bucket, "k", ["4+2"])
    coded.wait_until_healthy()
    with window(chromium, coded.service.url) as page:
        log_in(page, coded.root)
        page.goto("/_cairn/console/cluster")
        expect(page.locator("#glance")).to_contain_text("survives the loss of any 2 disks")
        expect(page.locator("dl.totals")).to_contain_text("4+2")
        page.goto(f"/_cairn/console/explain?bucket={bucket}&key=k")
        expect(page.get_by_role("heading", name="survives the loss of 2 more shards")).to_be_visible()


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["redundancy", "8+3"], "4+2"),
        (["redundancy", "5+1"], "parity"),
        (["redundancy", "EC:2"], "DATA+PARITY"),
        (["failures", "3"], "1 or 2"),
        (["placement", "rendezvous"], "no way back"),
        (["out-after", "1h", "--dry-run"], "--dry-run"),
    ],
)
def test_a_refused_setting_changes_nothing(coded, words, reason):
    before = coded.command("config", "show", "--json")
    assert reason in coded.command("config", "set", *words, ok=False)
    assert coded.command("config", "show", "--json") == before


@pytest.mark.full
def test_a_drain_that_leaves_too_few_disks_is_refused_unless_forced(coded):
    disk = coded.status()["disks"][0]["id"]
    assert "cairn config set redundancy" in coded.command("disk", "drain", disk, ok=False)
    assert "needs 6 disks, but only 5" in coded.command("disk", "drain", disk, "--force")
    coded.command("disk", "remove", disk, ok=False)
    coded.command("disk", "undrain", disk)
    coded.wait_until_healthy()


def test_a_dry_run_and_a_declined_question_change_nothing(coded, s3, bucket):
    put(s3, bucket, "k", MIB)
    shown = coded.command("config", "set", "redundancy", "copies", "--dry-run")
    assert "will move" in shown and "free space" in shown and "nothing was changed" in shown
    change = coded.command("config", "set", "redundancy", "copies", "--dry-run", "--json")["change"]
    assert not change["applied"] and change["moved_bytes"] == 3 * change["object_bytes"] >= 3 * MIB

    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb", buffering=0) as keyboard, open(terminal, "rb") as terminal:
        keyboard.write(b"no\n")
        line = [BINARY, "config", "set", "redundancy", "copies", "--endpoint", coded.service.url]
        environment = os.environ | coded.environment
        done = subprocess.run(line, env=environment, stdin=terminal, capture_output=True, text=True, timeout=60)
    assert done.returncode != 0 and "will move" in done.stdout and "Type yes" in done.stderr
    assert coded.command("config", "show", "--json")["redundancy"] == "4+2"


@pytest.mark.slow
def test_stored_data_is_converted_drained_and_converted_back(copies):
    s3 = copies.service.client()
    s3.create_bucket(Bucket="kept")
    body = put(s3, "kept", "k", 8 * MIB + 1000)

    def check(form, pieces):
        copies.wait_until_healthy()
        assert copies.pieces() == 8 * pieces + 3 and copies.status()["conversion"] is None
        copies.wait_for_forms("kept", "k", [form] * 8 + ["copies"])
        assert read(s3, "kept", "k") == body

    assert "will move" in copies.command("config", "set", "redundancy", "3+1", "--yes")
    check("3+1", 4)
    assert "parity" in copies.command("config", "set", "failures", "2", ok=False)

    disk = copies.status()["disks"][0]["id"]
    assert copies.command("disk", "drain", disk).startswith("Draining in the background.")
    eventually(lambda: "Done" in copies.command("disk", "remove", disk, ok=None))
    check("3+1", 4)

    # Without a terminal there is no question.
    copies.command("config", "set", "redundancy", "copies")
    check("copies", 3)
    assert copies.command("config", "set", "failures", "2", "--json")["failures"] == 2
    copies.wait_until_healthy()
    assert [len(group["voters"]) for group in copies.status()["groups"]] == [4, 4]
