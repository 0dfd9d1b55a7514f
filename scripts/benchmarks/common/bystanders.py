"""Ordinary clients that work beside a crowd: one that times small requests, and aws, an rclone mount and curl."""

import contextlib
import filecmp
import http.client
import itertools
import json
import multiprocessing
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .launcher import CLIENT_ENVIRONMENT, FAILURES, MIB, BenchError, Launcher
from .signing import KEY, SECRET, sign
from .slow_clients import BUCKET

REQUEST_BYTES, PAUSE_SECONDS, TIMEOUT_SECONDS = 100_000, 0.02, 60
# Large enough for a multipart upload.
FILE_BYTES = 20 * MIB
CLIENTS = {"aws": "`aws s3 cp`", "rclone": "rclone mount", "curl": "curl"}
# A retry would hide a failed request.
ENVIRONMENT = CLIENT_ENVIRONMENT | {"AWS_MAX_ATTEMPTS": "1", "RCLONE_LOW_LEVEL_RETRIES": "1"}


class Sample(NamedTuple):
    name: str
    # On the monotonic clock, which all processes share.
    began: float
    ended: float
    failure: str


def timed_requests(listen: str) -> Iterator[Sample]:
    """Keeps uploading new objects and reading them back."""
    connection = http.client.HTTPConnection(listen, timeout=TIMEOUT_SECONDS)
    for number in itertools.count():
        target, content = f"/{BUCKET}/bystander/{number}", os.urandom(REQUEST_BYTES)
        for method, body, expected in [("PUT", content, b""), ("GET", None, content)]:
            headers, failure, began = sign(listen, method, target), "", time.monotonic()
            try:
                connection.request(method, target, body, headers)
                response = connection.getresponse()
                if (response.read(), response.status) != (expected, 200):
                    failure = "wrong bytes" if response.status == 200 else f"status {response.status}"
            except FAILURES as error:
                failure = repr(error)
            yield Sample(method, began, time.monotonic(), failure)
            if failure:
                connection.close()
                break
        time.sleep(PAUSE_SECONDS)


@contextlib.contextmanager
def bystander(server: Launcher) -> Iterator[list[Sample]]:
    """Times requests in a process of its own, and fills the list at the end. No other thread may run at the start."""
    context = multiprocessing.get_context("fork")
    stop, file, parent = context.Event(), server.directory / "bystander.json", os.getpid()
    samples: list[Sample] = []

    def record() -> None:
        for sample in timed_requests(server.listen):
            samples.append(sample)
            if stop.is_set() or os.getppid() != parent:
                break
        file.write_text(json.dumps(samples))

    process = context.Process(target=record)
    process.start()
    try:
        yield samples
        stop.set()
        process.join()
        samples.extend(Sample(*fields) for fields in json.loads(file.read_text()))
    finally:
        process.kill()
        process.join()


def run(*command: str | Path) -> None:
    try:
        done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"did not finish in {TIMEOUT_SECONDS} s") from error
    if done.returncode != 0:
        raise BenchError(f"exit status {done.returncode}: {done.stderr.strip()[-300:]}")


@contextlib.contextmanager
def mounted(endpoint: str, directory: Path) -> Iterator[None]:
    """Mounts without a file cache, so that closing a file waits for its upload."""
    directory.mkdir(exist_ok=True)
    command = ["rclone", "mount", "--quiet", f"--timeout={TIMEOUT_SECONDS}s", f"--s3-endpoint={endpoint}"]
    with subprocess.Popen([*command, f":s3:{BUCKET}/mount", directory], env=ENVIRONMENT) as rclone:
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not os.path.ismount(directory):
                if rclone.poll() is not None or time.monotonic() > deadline:
                    raise BenchError("cannot mount the bucket; this needs FUSE and root")
                time.sleep(0.05)
            yield
        finally:
            rclone.kill()
            rclone.wait()
            subprocess.run(["fusermount3", "-uzq", directory], check=False)


def round_trip(server: Launcher, client: str) -> Sample:
    """Uploads a file with one of `CLIENTS`, downloads it, and compares the two."""
    endpoint, failure, began = f"http://{server.listen}", "", time.monotonic()
    original, copy, mount = (server.directory / f"{client}.{suffix}" for suffix in ("up", "down", "mount"))
    try:
        original.write_bytes(os.urandom(FILE_BYTES))
        if client == "aws":
            aws = f"aws --endpoint-url {endpoint} s3 cp --only-show-errors".split()
            run(*aws, original, f"s3://{BUCKET}/aws")
            run(*aws, f"s3://{BUCKET}/aws", copy)
        elif client == "curl":
            curl = f"curl -q -sSf --aws-sigv4 aws:amz:us-east-1:s3 -u {KEY}:{SECRET} {endpoint}/{BUCKET}/curl".split()
            for option, file in [("-T", original), ("-o", copy)]:
                run(*curl, "-H", "x-amz-content-sha256:UNSIGNED-PAYLOAD", option, file)
        else:
            # A second mount cannot serve the file from the page cache.
            for source, destination in [(original, mount / "file"), (mount / "file", copy)]:
                with mounted(endpoint, mount):
                    run("cp", source, destination)
        if not filecmp.cmp(original, copy, shallow=False):
            failure = "wrong bytes"
    except FAILURES as error:
        failure = str(error)
    return Sample(client, began, time.monotonic(), failure)
