"""Builds and runs Rust tests, each in its own process.

The quick suite uses this instead of cargo-nextest, which would take longer to compile than those tests take to run.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 600


@dataclass(frozen=True)
class Test:
    # The package, and the target unless that is the library, as nextest names them.
    suite: str
    name: str
    executable: str
    directory: Path

    def __str__(self) -> str:
        return f"{self.suite}::{self.name}"


@dataclass
class Outcome:
    test: Test
    seconds: float
    passed: bool
    output: str
    # The reason of its `#[ignore]`, if it has one.
    skips: list[str]


def build(cargo_test: list[str], workspace: Path) -> list[Test]:
    """Compiles the tests of a `cargo test` command and lists them. Exits if they do not compile."""
    command = [*cargo_test, "--no-run", "--quiet", "--message-format=json-render-diagnostics"]
    compiled = subprocess.run(command, cwd=workspace, stdout=subprocess.PIPE, text=True, check=False)
    if compiled.returncode:
        sys.exit("The Rust tests do not compile.")
    tests = []
    for artifact in map(json.loads, compiled.stdout.splitlines()):
        if artifact.get("executable") and artifact["profile"]["test"]:
            manifest, target = Path(artifact["manifest_path"]), artifact["target"]
            package = re.findall(r'^\[package\]\nname = "(.*)"', manifest.read_text(), re.MULTILINE)[0]
            suffixes = {"lib": "", "bin": f"::bin/{target['name']}", "test": f"::{target['name']}"}
            listing = subprocess.check_output([artifact["executable"], "--list"], text=True)
            for name in re.findall(r"^(.*): test$", listing, re.MULTILINE):
                tests.append(Test(package + suffixes[target["kind"][0]], name, artifact["executable"], manifest.parent))
    return sorted(tests, key=str)


def run(test: Test) -> Outcome:
    command = [test.executable, "--exact", test.name, "--nocapture", "--color=never"]
    # With one thread, the harness would print the test's name in front of its first line of output.
    environment = os.environ | {"RUST_TEST_THREADS": "2"}
    started = time.monotonic()
    # A server that outlives its test would keep a pipe open.
    with tempfile.TemporaryFile("w+", errors="replace") as file:
        with subprocess.Popen(
            command, cwd=test.directory, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file
        ) as child:
            try:
                child.wait(TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                child.kill()
                file.write(f"Killed after {TIMEOUT_SECONDS} s.\n")
        file.seek(0)
        output = file.read()
    skips = re.findall(r"^test .* \.\.\. (ignored.*)$", output, re.MULTILINE)
    has_run = "test result: ok. 1 passed" in output or bool(skips)
    return Outcome(test, time.monotonic() - started, child.returncode == 0 and has_run, output, skips)


def run_all(tests: list[Test], jobs: int) -> Iterator[Outcome]:
    with ThreadPoolExecutor(jobs) as pool:
        yield from pool.map(run, tests)
