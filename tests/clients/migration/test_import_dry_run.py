"""`cairn import --dry-run` sends only reads, and predicts the totals of the import."""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import os

import pytest

from conftest import Keys
from harness.imports import import_from, plan_then_import
from migration.test_import import stores  # noqa: F401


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
