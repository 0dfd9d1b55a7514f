"""`cairn import --dry-run` sends only reads, and predicts the totals of the import."""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import contextlib
import json
import os
import threading
import types

import pytest

from conftest import BINARY, Keys
from harness.own_client import Proxy
from harness.tools import run
from migration.test_import import stores  # noqa: F401


@contextlib.contextmanager
def read_only(service):
    """Yields the service behind a proxy, and checks that it got nothing but reads."""
    with Proxy(service.port) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield types.SimpleNamespace(url=proxy.url, keys=service.keys)
        finally:
            proxy.shutdown()
    assert proxy.seen and {request.method for request in proxy.seen} <= {"GET", "HEAD"}


def import_from(old, new, *arguments, kind="s3", ok=True):
    variables = {"CAIRN_SOURCE_ACCESS_KEY": old.keys.access_key, "CAIRN_SOURCE_SECRET_KEY": old.keys.secret_key}
    variables |= {"CAIRN_ROOT_ACCESS_KEY": new.keys.access_key, "CAIRN_ROOT_SECRET_KEY": new.keys.secret_key}
    return run(
        BINARY, "import", kind, old.url, *arguments, "--endpoint", new.url, env=os.environ | variables, ok=ok
    ).stdout


def plan_then_import(old, new, *arguments, **options):
    """Returns the planned changes, after checking the dry run's totals against those of the import."""
    with read_only(old) as source, read_only(new) as target:
        plan = json.loads(import_from(source, target, *arguments, "--dry-run", "--json", **options))
    done = json.loads(import_from(old, new, *arguments, "--json", **options))
    assert (plan["dry_run"], done["dry_run"]) == (True, False)
    totals = [name for name, value in done.items() if type(value) is int]
    assert {name: plan[name] for name in totals} == {name: done[name] for name in totals}
    return plan["planned"]


def test_a_dry_run_predicts_a_first_and_a_repeated_import(stores):
    old, new = (store.service for store in stores)
    s3 = old.client()
    s3.create_bucket(Bucket="dry", ObjectLockEnabledForBucket=True)
    s3.put_bucket_tagging(Bucket="dry", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    for key in ("a", "a", "b", "c"):
        s3.put_object(Bucket="dry", Key=key, Body=os.urandom(100))
    s3.delete_object(Bucket="dry", Key="c")
    text = import_from(old, new, "dry", "--dry-run")
    assert (
        text.startswith("Dry run: nothing was changed")
        and "  create bucket dry\n" in text
        and "5 versions, 400 B" in text
    )

    planned = plan_then_import(old, new, "dry")
    assert {"create bucket dry", "configure dry: versioning", "configure dry: tagging"} <= set(planned)
    assert planned[-3:] == ["copy dry/a", "copy dry/b", "copy dry/c"]
    assert plan_then_import(old, new, "dry", "--overwrite", "--repair") == []

    s3.put_object_tagging(Bucket="dry", Key="a", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    s3.put_bucket_tagging(Bucket="dry", Tagging={"TagSet": [{"Key": "team", "Value": "b"}]})
    new.client().put_object(Bucket="dry", Key="extra", Body=b"1")
    planned = plan_then_import(old, new, "dry", "--delete", "--overwrite")
    assert planned == ["configure dry: tagging", "update dry/a", "delete dry/extra"]


@pytest.mark.full
def test_a_dry_run_fails_where_the_import_would(stores):
    old, new = (store.service for store in stores)
    for bucket in ("taken", "absent"):
        old.client().create_bucket(Bucket=bucket)
        old.client().put_object(Bucket=bucket, Key="a", Body=b"1")
    user = stores[1].cairn(new, "user", "add", "owner")
    new.client(Keys(user["access_key"], user["secret_key"])).create_bucket(Bucket="taken")
    assert plan_then_import(old, new, "taken", ok=False) == []
    assert plan_then_import(old, new, "taken", "--any-owner") == ["copy taken/a"]
    assert plan_then_import(old, new, "absent", "--without-settings", ok=False) == []
