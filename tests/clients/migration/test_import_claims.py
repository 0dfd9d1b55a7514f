"""An import over S3 exits with 0 only if the target has all that the source showed, and its report claims no more."""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import json

import pytest

from harness import tools
from harness.imports import create, refusal
from migration.test_import import run, stores  # noqa: F401
from migration.test_import_quirks import element, proxy
from s3.objects.test_annotations import Object


@pytest.fixture
def report(stores, tmp_path):
    """Imports with a report, and returns its lines."""
    key, path = tmp_path / "key.pem", tmp_path / "report"
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)

    def import_with_report(*arguments, ok=True):
        run(stores, *arguments, "--report", path, "--signing-key", key, ok=ok)
        return [json.loads(line) for line in path.read_text().splitlines()]

    return import_with_report


def test_annotations_are_copied_counted_and_compared(stores, report):
    def refuse_annotations(request, forward):
        return refusal(403, "AccessDenied") if "?annotation=" in request.path else forward()

    old, new = (store.service.client() for store in stores)
    create(old, "versioned")
    for number in range(2):
        version = old.put_object(Bucket="versioned", Key="a", Body=b"same")["VersionId"]
        Object(old, "versioned", VersionId=version).put("größe", b"text %d" % number)
    assert [run(stores, "versioned")["annotations_copied"] for _ in range(2)] == [2, 0]
    copies = new.list_object_versions(Bucket="versioned")["Versions"]
    texts = [Object(new, "versioned", VersionId=copy["VersionId"]).all() for copy in copies]
    assert texts == [{"größe": b"text 1"}, {"größe": b"text 0"}]

    Object(old, "versioned").put("größe", b"changed")
    assert report("versioned", ok=False)[1]["difference"] == "the annotation größe differs"
    assert report("versioned", "--overwrite")[-1]["complete"]
    assert Object(new, "versioned").all() == {"größe": b"changed"}
    with proxy(stores[0], refuse_annotations):
        summary = report("versioned")[-1]
    assert not summary["complete"] and "annotations" in summary["not_seen"][0]


def test_a_report_is_not_complete_if_the_keys_may_not_list_every_bucket(stores, report):
    def list_one(request, forward):
        listing = element("ListAllMyBucketsResult", element("Buckets", element("Bucket", Name="listed")))
        return (200, {}, listing.encode()) if request.path == "/" else forward()

    for bucket in ("listed", "unlisted"):
        stores[0].service.client().create_bucket(Bucket=bucket)
    with proxy(stores[0], list_one):
        [summary] = report()
    assert (summary["complete"], summary["complete_as_seen"]) == (False, True)
    assert "buckets that the source does not list" in summary["not_seen"][0]
    assert report("listed", "unlisted")[-1]["complete"]


def test_a_version_that_the_target_lacks_fails_until_it_is_given_up(stores, report):
    old, new = (store.service.client() for store in stores)
    for bucket in ("gap", "flat"):
        old.create_bucket(Bucket=bucket)
        old.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        for body in (b"first", b"second"):
            old.put_object(Bucket=bucket, Key="a", Body=body)
    run(stores, "gap")
    oldest = new.list_object_versions(Bucket="gap")["Versions"][-1]
    new.delete_object(Bucket="gap", Key="a", VersionId=oldest["VersionId"])
    assert "the target lacks it" in run(stores, "gap", ok=False)["problems"][0]
    given_up, _, summary = report("gap", "--give-up", "gap/a")
    assert summary["complete"] and given_up["given_up"] == "a version is not in the target"

    new.create_bucket(Bucket="flat")
    assert "enable its versioning" in run(stores, "flat", "--without-settings", ok=False)["problems"][0]
