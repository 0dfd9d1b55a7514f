"""Runs `cairn import`, checks its dry run, and reads its report."""

import contextlib
import json
import os
import threading
import types
from collections.abc import Iterator
from typing import Any

from botocore.client import BaseClient

from conftest import BINARY, Service
from harness.own_client import Proxy
from harness.tools import run
from migration.test_import_quirks import element


def refusal(status: int, code: str) -> tuple[int, dict[str, str], bytes]:
    return status, {}, element("Error", Code=code, Message="refused").encode()


def of_bucket(told: dict[str, Any], bucket: str) -> list[str]:
    return [line.removeprefix(f"{bucket}: ") for line in told["not_copied"] if line.startswith(f"{bucket}: ")]


@contextlib.contextmanager
def read_only(service: Service) -> Iterator[types.SimpleNamespace]:
    """Yields the service behind a proxy, and checks that it got nothing but reads."""
    with Proxy(service.port) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield types.SimpleNamespace(url=proxy.url, keys=service.keys)
        finally:
            proxy.shutdown()
    assert proxy.seen and {request.method for request in proxy.seen} <= {"GET", "HEAD"}


def import_from(
    old: Service | types.SimpleNamespace,
    new: Service | types.SimpleNamespace,
    *arguments: str,
    kind: str = "s3",
    ok: bool | None = True,
) -> str:
    variables = {"CAIRN_SOURCE_ACCESS_KEY": old.keys.access_key, "CAIRN_SOURCE_SECRET_KEY": old.keys.secret_key}
    variables |= {"CAIRN_ROOT_ACCESS_KEY": new.keys.access_key, "CAIRN_ROOT_SECRET_KEY": new.keys.secret_key}
    return run(
        BINARY, "import", kind, old.url, *arguments, "--endpoint", new.url, env=os.environ | variables, ok=ok
    ).stdout


def plan_then_import(old: Service, new: Service, *arguments: str, **options: Any) -> Any:
    """Returns the planned changes, after checking the dry run's totals against those of the import."""
    with read_only(old) as source, read_only(new) as target:
        plan = json.loads(import_from(source, target, *arguments, "--dry-run", "--json", **options))
    done = json.loads(import_from(old, new, *arguments, "--json", **options))
    assert (plan["dry_run"], done["dry_run"]) == (True, False)
    totals = [name for name, value in done.items() if type(value) is int]
    assert {name: plan[name] for name in totals} == {name: done[name] for name in totals}
    return plan["planned"]


def create(s3: BaseClient, bucket: str) -> None:
    s3.create_bucket(Bucket=bucket)
    if bucket == "versioned":
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
