"""`cairn import` names what only the target has and what it replaces, and MinIO's applications work afterwards."""

# An imported fixture is also a parameter.
# ruff: noqa: F811

import contextlib
import http.client
import json
import os

import pytest
from botocore.exceptions import ClientError

from conftest import BINARY, Keys
from harness import tools
from harness.imports import refusal
from harness.pages import follow, section
from migration.test_import import run, stores, tagging  # noqa: F401
from migration.test_import_quirks import proxy
from migration.test_migration import (  # noqa: F401
    allowed,
    document,
    mc,
    minio,
    new,
    policy,
    statement,
    switch,
    take_over,
    variables,
    webhook,
)
from s3.encryption.test_secrets import store  # noqa: F401

LAST_RUN = ["--delete", "--overwrite", "--yes"]


@pytest.fixture
def report(tmp_path):
    """The flags that write a report to `tmp_path / "report"`."""
    key = tmp_path / "key.pem"
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    return ["--report", tmp_path / "report", "--signing-key", key]


def publish(s3, bucket, keys="*"):
    public = statement("Allow", "", Principal="*", Resource=f"arn:aws:s3:::{bucket}/{keys}")
    s3.put_bucket_policy(Bucket=bucket, Policy=document(public))


def test_a_deleted_bucket_is_named_and_fails_the_switch_while_it_is_public(stores, report, tmp_path):
    source, target = (store.service.client() for store in stores)
    for bucket in ("retired", "remaining"):
        source.create_bucket(Bucket=bucket)
    publish(source, "retired")
    run(stores)
    source.delete_bucket(Bucket="retired")
    named = "bucket retired: it is in the target, but the source does not list it"
    for flags in ([], LAST_RUN, report):
        assert f"{named}, and its policy grants access" in str(run(stores, *flags, ok=not flags)["problems"])
    assert not json.loads((tmp_path / "report").read_text().splitlines()[-1])["complete"]
    assert run(stores, "remaining", *LAST_RUN)["problems"] == []
    target.delete_bucket_policy(Bucket="retired")
    assert run(stores, *LAST_RUN)["problems"] == [named]


def test_differences_in_a_bucket_are_named_and_so_are_replaced_settings(stores, report):
    source, target = (store.service.client() for store in stores)
    source.create_bucket(Bucket="narrowed")
    publish(source, "narrowed")
    run(stores, "narrowed")
    publish(source, "narrowed", "public/*")
    target.put_bucket_tagging(Bucket="narrowed", Tagging=tagging(a="1"))
    assert run(stores, "narrowed", *report, ok=False)["failed"] == 1
    target.put_object(Bucket="narrowed", Key="extra")
    result = run(stores, "narrowed")
    assert result["objects_only_in_target"] == 1
    assert result["problems"] == [
        "narrowed: tagging: it is set in the target, but not in the source",
        "narrowed: policy: it differs in the target; see --overwrite",
    ]
    source.put_bucket_tagging(Bucket="narrowed", Tagging=tagging(a="2"))
    for replaced in (["narrowed: policy", "narrowed: tagging"], []):
        assert run(stores, "narrowed", *LAST_RUN)["replaced"] == replaced


def test_keys_that_list_no_buckets_do_not_pass_for_a_finished_migration(stores):
    with proxy(stores[0], lambda *_: (200, {}, b"<ListAllMyBucketsResult/>")):
        for flags in ([], LAST_RUN):
            assert "the source lists no buckets" in str(run(stores, *flags, ok=not flags)["problems"])


def test_a_store_is_not_imported_into_itself(stores):
    service = stores[0].service
    for url in (service.url, f"http://localhost:{service.port}/"):
        done = tools.run(BINARY, "import", url, env=os.environ | variables(service, service), ok=False)
        assert f"the source and the target are both {service.url}" in done.stderr


def test_a_listed_object_that_is_not_found_fails_unless_it_was_deleted(stores):
    source = stores[0].service.client()
    source.create_bucket(Bucket="unfound")
    for key in ("deleted", "unreadable"):
        source.put_object(Bucket="unfound", Key=key, Body=b"1")

    def lose(request, forward):
        if request.path.startswith("/unfound/deleted"):
            source.delete_object(Bucket="unfound", Key="deleted")
        return refusal(404, "NoSuchKey") if request.path.startswith("/unfound/unreadable") else forward()

    with proxy(stores[0], lose):
        [problem] = run(stores, "unfound", ok=False)["problems"]
    assert problem.startswith("unfound/unreadable: the source lists this object")


@pytest.mark.parametrize("command", ["minio --compat server", "--compat server", "server --no-compat"])
def test_minios_compat_flags_are_accepted(command):
    assert "--console-address" in tools.run(BINARY, *command.split(), "--help").stdout


@pytest.mark.full
def test_an_application_with_a_policy_for_all_objects_works_after_the_switch(minio, mc, policy, new, tmp_path):
    file = policy("app", "Allow", "*", Action=["s3:GetObject", "s3:ListBucket"])
    mc("admin user add old app app-secret")
    mc("admin policy attach old app --user app")
    mc(f"admin user svcacct add old app --policy {file} --access-key scoped --secret-key scoped-secret")
    advice = take_over(minio, new)["not_copied"]
    switch(minio, new, tmp_path)
    for service in (minio, new):
        for name in ("app", "scoped"):
            s3 = service.client(Keys(name, f"{name}-secret"))
            assert allowed(s3.list_objects_v2) and allowed(s3.get_object, Key="a")
            assert not allowed(s3.delete_bucket_policy)

    # Earlier releases imported the policy as it was.
    tools.run(BINARY, "policy", "set", "app", file, env=os.environ | variables(minio, new))
    [problem] = take_over(minio, new)["problems"]
    assert problem == "policy app: BUCKET/* does not allow listing in the target; see --overwrite"

    [line] = [line for line in advice if line.startswith("policy app: access")]
    assert any("without s3:ListBucketVersions" in line for line in advice)
    assert "s3:GetObjectVersion (add that action in MinIO" in line
    policy("app", "Allow", "*", Action=["s3:GetObject", "s3:GetObjectVersion", "s3:ListBucket"])
    result = take_over(minio, new, *LAST_RUN)
    assert result["replaced"] == ["policy app"] and line not in result["not_copied"]
    s3 = new.client(Keys("app", "app-secret"))
    assert allowed(s3.list_objects_v2) and allowed(s3.get_object, Key="a", VersionId="null")

    # A wildcard gains no action that MinIO lacks.
    policy("app", "Allow", "*", Action=["s3:*"])
    take_over(minio, new, *LAST_RUN)
    assert allowed(s3.get_bucket_versioning) and not allowed(s3.delete_public_access_block)
    assert not allowed(s3.delete_bucket_ownership_controls)


@pytest.mark.full
def test_groups_policies_attachments_and_buckets_that_minio_lost_are_named(minio, mc, policy, new):
    policy("former", "Allow", "*")
    mc("admin user add old ann ann-secret")
    mc("admin policy attach old former --user ann")
    mc("admin group add old staff ann")
    mc("mb old/site")
    mc("anonymous set download old/site")
    mc("anonymous set public old/shared")
    mc("ilm rule add --expire-days 30 old/shared")
    assert take_over(minio, new)["problems"] == []
    mc("admin policy detach old former --user ann")
    for words in (
        "admin policy rm old former",
        "admin group rm old staff ann",
        "admin group rm old staff",
        "rb old/site",
    ):
        mc(words)
    attachments = "(not in the source: policy former, group staff)"
    conflict, *others = take_over(minio, new, ok=False)["problems"]
    assert attachments in conflict
    assert [line.split(":")[0] for line in others] == ["group staff", "policy former", "bucket site"]
    result = take_over(minio, new, *LAST_RUN, ok=False)
    assert (result["failed"], result["problems"], result["replaced"]) == (1, others, [f"user ann {attachments}"])


def status_of_large_put(service):
    """Announces a PUT of over 5 GiB, and returns the status of the first response."""
    url = service.client().generate_presigned_url("put_object", {"Bucket": "photos", "Key": "large.bin"})
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", service.port, timeout=30)) as connection:
        headers = {"Content-Length": str((5 << 30) + 1), "Expect": "100-continue"}
        connection.request("PUT", url.removeprefix(service.url), headers=headers)
        with connection.sock.makefile("rb") as response:
            return int(response.readline().split()[1])


@pytest.mark.full
def test_the_guides_remedies_for_minios_differences(minio, new, tmp_path):
    source, target = minio.client(), new.client()
    avatar = {"Bucket": "photos", "Key": "/avatars/1.png"}
    source.create_bucket(Bucket="photos")
    source.put_object(**avatar, Body=b"face")
    take_over(minio, new, kind="s3")
    with pytest.raises(ClientError, match="NoSuchKey"):
        target.get_object(**avatar)
    assert target.get_object(Bucket="photos", Key="avatars/1.png")["Body"].read() == b"face"
    upload = target.create_multipart_upload(**avatar)
    assert "AbortDate" not in upload
    assert [status_of_large_put(service) for service in (minio, new)] == [100, 400]

    tools.make_file(tmp_path / "large.bin", 9 << 20)
    follow(section("guide/migration.md", "After leaving MinIO"), tmp_path, new.environment())
    assert target.get_object(**avatar)["Body"].read() == b"face"
    assert "AbortDate" in target.list_parts(**avatar, UploadId=upload["UploadId"])
    assert target.head_object(Bucket="photos", Key="large.bin")["ETag"].endswith('-2"')
