"""An undo spares concurrent writes, and a printed undo works after an interruption and on the right cluster."""

# ruff: noqa: F811

import signal
import subprocess

import pytest

from conftest import BINARY
from harness.destructive_commands import b, cairn, fill, printed_undo, service  # noqa: F401
from harness.history import Bucket, suggested
from harness.own_client import proxy  # noqa: F401

pytestmark = pytest.mark.full


def write_before_restores(proxy, bucket, objects):
    def write(request):
        if request.path.endswith("/restore"):
            bucket.fill(objects)

    proxy.meddle(write)


@pytest.mark.parametrize(("words", "status"), [("undo -r s3://{}/d", 0), ("undo s3://{}/d/a", 1)])
def test_undo_keeps_an_object_that_is_written_after_its_check(cairn, b, proxy, words, status):
    fill(b, "d/a")
    cairn("snapshot", "create", b, "one")
    del b["d/a"]
    write_before_restores(proxy, b, {"d/a": b"newer"})
    done = cairn.run(*words.format(b).split(), status=None)
    assert b["d/a"] == b"newer"
    assert (done.returncode, done.stdout) == (status, "") and "d/a" in done.stderr


def test_an_undeleted_bucket_keeps_the_objects_that_clients_write_at_once(cairn, b, proxy):
    cairn("history", "window", b, "1h")
    old, new = fill(b, "a", "b"), {"b": b"newer", "c": b"newer"}
    cairn("rb", "--force", f"s3://{b}")
    write_before_restores(proxy, b, new)
    cairn("bucket", "undelete", b)
    assert b.contents() == old | new and list(cairn.snapshots(b)) == ["before-delete"]
    assert "still has every object" in cairn("snapshot", "restore", b, "before-delete", "--missing-only")


def interrupt_rb(cairn, bucket, proxy):
    """Interrupts `rb --force` as it is about to remove the key z."""

    def interrupt(request):
        if request.method != "DELETE" or not request.path.startswith(f"/{bucket}/z"):
            return None
        process.send_signal(signal.SIGINT)
        process.wait(60)
        return 503, b""

    proxy.meddle(interrupt)
    # With --content-md5, each key has its own request.
    line = [BINARY, "rb", "--force", f"s3://{bucket}", "--content-md5"]
    with subprocess.Popen(line, env=cairn.env, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        _, stderr = process.communicate(timeout=60)
    assert bucket.keys() == ["z"]
    return subprocess.CompletedProcess(line, process.returncode, stderr=stderr)


@pytest.mark.parametrize("versioned", [False, True])
def test_an_interrupted_rb_prints_the_way_back_to_before_its_first_attempt(cairn, s3, proxy, versioned):
    b = Bucket.create(s3, versioned)
    cairn("history", "window", b, "1h")
    before = fill(b, "a", "z")
    interrupt_rb(cairn, b, proxy)
    cairn(*printed_undo(interrupt_rb(cairn, b, proxy)))
    assert b.contents() == before


def test_the_undo_of_a_repeated_rb_covers_both_attempts(cairn, b, proxy):
    cairn("history", "window", b, "1h")
    before = fill(b, "a", "z")
    interrupt_rb(cairn, b, proxy)
    before |= fill(b, "b", "c", "d")
    undo = printed_undo(cairn.run("rb", "--force", f"s3://{b}"))
    for command in " ".join(undo).split(" && cairn "):
        cairn(*command.split())
    assert b.contents() == before


def test_the_undo_of_rb_tells_two_buckets_of_one_name_apart(cairn, s3, b):
    cairn("history", "window", b, "1h")
    cairn("rb", f"s3://{b}")
    s3.create_bucket(Bucket=b.name)
    cairn("history", "window", b, "1h")
    before = fill(b, "a")
    cairn(*printed_undo(cairn.run("rb", "--force", f"s3://{b}")))
    assert b.contents() == before


def test_the_undo_of_a_restore_goes_to_the_same_endpoint(cairn, service, b, proxy):
    cairn("snapshot", "create", b, "one")
    before = fill(b, "a")
    done = cairn("snapshot", "restore", b, "one", "--endpoint", service.url)
    proxy.meddle()
    cairn(*suggested(done, "To undo"))
    assert not proxy.seen and b.contents() == before
