"""`cairn mirror` with `--remove`, `--interactive` and `--watch`."""

# Imported fixtures are also parameters, and `Bucket.keys` is not a dict's.
# ruff: noqa: F811, SIM118

import contextlib
import os
import pathlib
import shutil
import signal
import time

import pytest

from harness.own_client import DENIED, b, cairn, proxy, service  # noqa: F401
from harness.tools import eventually, run
from s3.commands.test_client_encryption import keygen, names_key

FAST = ("--watch", "--interval", "50ms", "--remove-after", "200ms")


def write(*names):
    for name in names:
        path = pathlib.Path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)


class Watcher:
    def __init__(self, cairn, proxy, arguments):
        self.proxy, self.log = proxy, cairn.home / "log"
        with self.log.open("w") as log:
            self.child = cairn.start("mirror", *arguments, stdout=log, stderr=log, env={"AWS_MAX_ATTEMPTS": "1"})

    def wait_for(self, text):
        eventually(lambda: text in self.log.read_text(), 30)

    def wait_for_passes(self):
        """Waits for enough passes to outlast the delay of `FAST`. Each pass lists the bucket once."""
        before = self.listings()
        eventually(lambda: self.listings() >= before + 10, 30)

    def listings(self):
        return sum("list-type" in request.path for request in self.proxy.seen)


@pytest.fixture
def watch(cairn, proxy):
    @contextlib.contextmanager
    def watch(*arguments):
        watcher = Watcher(cairn, proxy, arguments)
        try:
            yield watcher
            watcher.child.send_signal(signal.SIGINT)
            assert watcher.child.wait(30) == 130
        finally:
            watcher.child.kill()
            print(watcher.log.read_text())

    return watch


def test_mirror_deletes_with_or_without_remove_and_its_help_says_so(cairn, b):
    write("d/a")
    for flags in [(), ("--remove",)]:
        b.fill("extra")
        cairn("mirror", "d", b, *flags)
        assert b.keys() == ["a"]
    first_line = cairn("mirror", "--help").decode().splitlines()[0]
    assert "delete" in first_line and "without --remove" in first_line
    cairn.fails("sync", "d", b, "--remove", status=2)


def test_interactive_deletes_only_after_a_yes(cairn, b):
    write("d/a")
    b.fill("x", "y")
    for reply, status in [(b"n\n", 0), (b"\n", 0), (b"yesterday\n", 0), (b"", 1)]:
        _, prompt = cairn.run("mirror", "d", b, "--interactive", input=reply, status=status)
        assert f"{b}/x\n" in prompt and "Remove 2 objects" in prompt and "nothing was removed" in prompt
        assert b.keys() == ["a", "x", "y"]
    assert cairn.run("mirror", "d", b, "--interactive", "--dry-run")[1] == ""
    cairn("mirror", "d", b, "--interactive", input=b"y\n")
    assert b.keys() == ["a"]
    assert cairn.run("mirror", "d", b, "--interactive") == (b"", "")


@contextlib.contextmanager
def confirming(cairn, *arguments, status=0):
    """Runs the block while `mirror --interactive` waits at its prompt, then agrees."""
    log = cairn.home / "log"
    with log.open("w") as stderr:
        child = cairn.start("mirror", *arguments, "--interactive", stderr=stderr)
    try:
        eventually(lambda: "[y/N]" in log.read_text(), 30)
        yield log
        child.communicate(b"y\n", timeout=30)
        assert child.returncode == status, log.read_text()
    finally:
        child.kill()


def test_interactive_deletes_only_what_it_offered(cairn, b):
    write("d/a")
    os.symlink("elsewhere", "d/link")
    b.fill("link/hidden", "restored", "x")
    with confirming(cairn, "d", b) as log:
        assert "Remove 2 objects" in log.read_text()
        os.remove("d/link")
        write("d/restored")
    assert b.keys() == ["a", "link/hidden", "restored"]


def test_interactive_keeps_what_returns_to_a_remote_source(cairn, b):
    b.fill("from/a", "to/restored", "to/x")
    with confirming(cairn, f"{b}/from", f"{b}/to") as log:
        b.fill("from/restored")
    assert b.keys() == ["from/a", "from/restored", "to/a", "to/restored"]
    assert f"not removing {b}/to/restored" in log.read_text()


def test_interactive_keeps_what_it_cannot_check_in_the_source(cairn, b, proxy):
    b.fill("a")
    write("d/x")
    with confirming(cairn, b, "./d", status=1) as log:
        proxy.meddle(before=lambda request: (400, b""))
    assert os.path.exists("d/x") and "cannot be checked" in log.read_text()


@pytest.mark.parametrize("later_ns", [1_000_000, 5_000_000_000])
def test_watch_undoes_an_edit_made_right_after_a_download(watch, b, proxy, later_ns):
    b["a"] = b"right"
    file, edits = pathlib.Path("d/a").absolute(), []

    def edit_before_the_next_listing(request):
        if "list-type" in request.path and file.exists() and not edits:
            edits.append(file.stat().st_mtime_ns + later_ns)
            file.write_bytes(b"wrong")
            os.utime(file, ns=(edits[0],) * 2)

    proxy.meddle(before=edit_before_the_next_listing)
    with watch(b, "./d", *FAST) as watcher:
        eventually(lambda: edits, 30)
        watcher.wait_for_passes()
        assert file.read_bytes() == b"right"
        watcher.wait_for_passes()
        assert watcher.log.read_text().count("download: ") == 2


def test_watch_deletes_again_once_an_unreadable_name_is_gone(watch, cairn, b):
    names = names_key()
    cairn("put", f"{b}/a", "--encrypt-to", keygen("key"), *names)
    b.fill("plain")
    write("d/extra")
    with watch(b, "./d", "-i", "key", *names, *FAST) as watcher:
        watcher.wait_for("were skipped: they were stored with another --names-key or with none")
        watcher.wait_for("skipped objects that were stored with another --names-key or with none")
        assert os.path.exists("d/extra")
        b.s3.delete_object(Bucket=b.name, Key="plain")
        eventually(lambda: os.listdir("d") == ["a"], 30)


def test_watch_fails_at_the_start_for_a_mistake(cairn, b):
    write("d/a")
    assert "does not exist" in cairn.fails("mirror", "typo", b, "--watch", status=3)
    assert "NoSuchBucket" in cairn.fails("mirror", "d", "s3://no-such-bucket", "--watch", status=3)
    assert "--interval" in cairn.fails("mirror", "d", b, "--watch", "--interval", "0s")
    for flags in [("--watch", "--interactive"), ("--watch", "--dry-run"), ("--remove-after", "1s")]:
        cairn.fails("mirror", "d", b, *flags, status=2)


def test_watch_follows_a_directory_and_uploads_each_change_once(watch, b):
    write("d/a", "d/future", "d/sub/b")
    os.utime("d/future", (time.time() + 3600,) * 2)
    os.symlink("a", "d/link")
    with watch("d", b, *FAST) as watcher:
        eventually(lambda: b.keys() == ["a", "future", "sub/b"], 30)
        # Neither the size nor a later time shows this change.
        write("new")
        os.utime("new", (1000, 1000))
        os.replace("new", "d/a")
        eventually(lambda: b["a"] == b"new", 30)
        os.remove("d/sub/b")
        eventually(lambda: b.keys() == ["a", "future"], 30)
        watcher.wait_for_passes()
        log = watcher.log.read_text()
        assert (log.count("upload: "), log.count("skipping")) == (4, 1)
        b["a"] = b"overwritten in the target"
        eventually(lambda: b["a"] == b"new", 30)


def test_watch_follows_a_bucket_and_survives_errors(watch, b, proxy):
    b.fill("a", "b")
    proxy.meddle(before=lambda request: (503, b"<Error><Code>SlowDown</Code></Error>"))
    with watch(b, "./d", *FAST) as watcher:
        watcher.wait_for("still watching")
        proxy.meddle()
        watcher.wait_for("works again")
        assert sorted(os.listdir("d")) == ["a", "b"]
        proxy.meddle(before=lambda request: DENIED)
        watcher.wait_for_passes()
        assert sorted(os.listdir("d")) == ["a", "b"] and watcher.log.read_text().count("AccessDenied") == 1
        b.fill("c")
        b.s3.delete_object(Bucket=b.name, Key="a")
        proxy.meddle()
        eventually(lambda: sorted(os.listdir("d")) == ["b", "c"], 30)


def test_watch_deletes_nothing_while_the_source_is_missing_or_empty(watch, b):
    write("d/a", "d/b")
    with watch("d", b, *FAST) as watcher:
        eventually(lambda: b.keys() == ["a", "b"], 30)
        os.rename("d", "away")
        watcher.wait_for("does not exist")
        os.mkdir("d")
        watcher.wait_for("is empty")
        watcher.wait_for_passes()
        write("away/c")
        os.rename("away", "d")
        eventually(lambda: b.keys() == ["a", "b", "c"], 30)
        assert "remove: " not in watcher.log.read_text()


def test_watch_waits_before_it_deletes(watch, b):
    write("d/a", "d/sub/b")
    with watch("d", b, "--watch", "--interval", "50ms", "--remove-after", "1h") as watcher:
        eventually(lambda: b.keys() == ["a", "sub/b"], 30)
        shutil.rmtree("d/sub")
        watcher.wait_for_passes()
        assert b.keys() == ["a", "sub/b"]


@pytest.mark.parametrize("point", ["d", "d/a disk"])
def test_watch_deletes_nothing_from_an_unmounted_file_system(watch, b, point):
    write("d/.gitkeep", "d/a disk/.gitkeep", "volume/a")
    mount = ("mount", "--bind", "volume", point)
    if run(*mount, ok=None).returncode != 0:
        pytest.skip("mounting a file system needs root")
    key = f"{point}/a".removeprefix("d/")
    try:
        with watch("d", b, *FAST) as watcher:
            eventually(lambda: key in b.keys(), 30)
            run("umount", "--lazy", point)
            watcher.wait_for("no longer mounted")
            # Five times the delay before a deletion.
            time.sleep(1)
            assert key in b.keys()
            os.rename("volume/a", "volume/b")
            run(*mount)
            eventually(lambda: key not in b.keys() and key[:-1] + "b" in b.keys(), 30)
    finally:
        run("umount", "--lazy", point, ok=None)
