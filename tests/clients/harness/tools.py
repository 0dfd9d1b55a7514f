"""Running client programs, and comparing bytes by hash."""

import hashlib
import os
import pathlib
import random
import shutil
import subprocess
import tempfile
import time

import pytest

from conftest import BINARY


def run(*command, env=None, ok=True, timeout=300):
    """Runs a program to its end and gives what it printed; fails with its words where `ok` is not met."""
    done = subprocess.run(list(map(str, command)), env=env, capture_output=True, text=True, timeout=timeout)
    if ok is not None and (done.returncode == 0) != ok:
        raise AssertionError(f"{command} ended with {done.returncode}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}")
    return done


def is_quick_build(binary):
    """Whether the binary is where `make run` builds it."""
    return str(binary).endswith("/quick/release/cairn")


def require_fuse():
    if not (os.access("/dev/fuse", os.W_OK) and shutil.which("fusermount3")):
        pytest.skip("FUSE is not available")
    if os.geteuid() != 0 and not os.path.exists("/etc/mtab"):
        pytest.skip("without /etc/mtab, only root can unmount FUSE; link it to /proc/self/mounts")


def scaled(default, full):
    """How much a test repeats: `full` under `make test-full`, and otherwise `default`."""
    return full if os.environ.get("CAIRN_FULL_TESTS") else default


def eventually(look, seconds=60):
    """The first true result of `look`."""
    deadline = time.monotonic() + seconds
    while not (found := look()):
        assert time.monotonic() < deadline, f"not within {seconds} s"
        time.sleep(0.1)
    return found


def wait_for_log(log, text):
    """The contents of a server's log, once they include `text`. A line may be written after its request's response."""
    eventually(lambda: text in log.read_text())
    return log.read_text()


def before_expiry(attempt):
    """The result of `attempt(ends)`, which makes something that expires at that Unix time and uses it while it is valid.

    An attempt that fails in its last second or later proves nothing, so it is repeated with more time.
    """
    for seconds in (4, 15):
        ends = int(time.time()) + seconds
        try:
            return attempt(ends)
        except (Exception, pytest.fail.Exception):
            if time.time() < ends - 1:
                raise
    return attempt(int(time.time()) + 60)


def put_keys(service, bucket, keys):
    """Stores many objects with `cairn cp`, which is ten times as fast as boto3. Each holds its key."""
    with tempfile.TemporaryDirectory() as directory:
        for key in keys:
            path = pathlib.Path(directory, key)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(key)
        run(BINARY, "cp", "-r", "--quiet", f"{directory}/", f"s3://{bucket}/", env=service.environment())


def make_file(path: pathlib.Path, size: int, seed: int = 0) -> str:
    """Writes a file of pseudo-random bytes and gives its SHA-256. It is some seconds old: S3 tells times by the second, and
    a client that compares them would take a file of this very second for newer than its upload.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    generator = random.Random(f"{seed}/{size}")
    digest = hashlib.sha256()
    with path.open("wb") as out:
        left = size
        while left:
            block = generator.randbytes(min(left, 1 << 20))
            digest.update(block)
            out.write(block)
            left -= len(block)
    past = time.time() - 10
    os.utime(path, (past, past))
    return digest.hexdigest()


def sha256(path) -> str:
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()


def tree(root: pathlib.Path) -> dict:
    """Every file below a directory: relative path -> SHA-256."""
    return {
        str(path.relative_to(root)): sha256(path)
        for path in sorted(root.rglob("*"))
        if path.is_file()
    }


# CI moves a multipart upload of some parts; CAIRN_LARGE=1 asks for the full 5 GiB.
LARGE = (5 << 30) if os.environ.get("CAIRN_LARGE") else (72 << 20) + 12345
