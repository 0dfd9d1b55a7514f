"""Real responses of the admin, history and grants APIs match `docs/reference/openapi.json`, and keep released fields.

`CAIRN_BINARY=OLD python test_openapi.py` prints the fields that an earlier release returns, as the fixture has them.
"""

import json
import pathlib
import tempfile

import jsonschema
import pytest

from conftest import Cluster, Service
from harness.admin_api import DOCUMENT, OPERATIONS, PUBLIC_KEY, REFUSED, ROOT, Api, fields
from harness.mock_store import running_mock
from harness.sites import replicate, rule, versioned_bucket
from harness.tools import eventually

POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}


def call_settings(api):
    for operation in ["config", "clock", "reset_clock", "upgrade", "finish_upgrade", "replication"]:
        api(operation)
    api("set_config", "out-after", ms=700_000)
    api("set_config", "redundancy", value="2+1", **{"dry-run": ""})
    for kind, name in [("quota", "things"), ("user_quota", "root")]:
        api(f"set_{kind}", name, bytes=1 << 30, objects=99)
        api(kind, name)
        api(f"remove_{kind}", name)
    api("set_storage_rules", "things", body={"rules": [{"prefix": "logs/", "compression": "zstd"}]})
    api("storage_rules", "things")
    rule = api("add_fault", body={"operations": ["GetBucketCors"], "error": "InternalError", "count": 1})
    api("faults")
    api("remove_fault", rule["id"])
    api("clear_faults")


def call_identities(api):
    api("add_user", body={"name": "anna"})
    api("add_application", "gallery")
    api("declare_user", "old")
    api("rename_user", "old", body={"name": "ben"})
    key = api("add_key", "anna", body={"description": "a", "expires": "2099-01-01T00:00:00Z"})["access_key"]
    api("change_key", key, body={"policy": json.dumps(POLICY)})
    api("switch_key", key, "disable")
    api("new_secret", key)
    api("declare_key", "DECLAREDKEY", body={"user": "ben", "secret_key": "a declared secret"})
    api("verify_key", "DECLAREDKEY", body={"salt": "0" * 32, "sha256": "0" * 64})
    api("add_group", "old")
    api("rename_group", "old", body={"name": "team"})
    api("add_member", "team", "anna")
    api("put_policy", "reader", body=POLICY)
    for holder in [("users", "anna"), ("groups", "team")]:
        api("attach", *holder, "reader")
        api("put_inline", *holder, "own", body=POLICY)
    api("grant", "things", body={"user": "anna", "key": "large", "right": "read", "until": "2099-01-01T00:00:00Z"})
    for operation in ["users", "groups", "policies", "rotate_keys", "all_grants"]:
        api(operation)
    for operation, name in [("user", "anna"), ("key", key), ("group", "team"), ("policy", "reader")]:
        api(operation, name)
    api("grants", "things")
    site = api("site", salt="salt")
    api("copy_bucket", "things-copy", body=api("site_bucket", "things")["copy"])
    api("copy_group", "team", body=site["groups"]["team"])
    api("copy_user", "anna", body={"user": site["users"]["anna"]})
    api("copy_key", key, body={"key": site["keys"][key], "secret_key": api("site_secret", key)["secret_key"]})
    api("access", user="anna", action="s3:GetObject", resource="things/large")
    api("revoke", "things", user="anna", key="large")
    for holder in [("users", "anna"), ("groups", "team")]:
        api("detach", *holder, "reader")
        api("remove_inline", *holder, "own")
    api("switch_user", "anna", "disable")
    api("switch_group", "team", "disable")
    api("remove_member", "team", "anna")
    for kind, name in [("group", "team"), ("policy", "reader"), ("key", key), ("user", "anna")]:
        api(f"remove_{kind}", name)


def call_history(api, s3):
    api("set_window", "things", body={"window_ms": 3_600_000})
    api("put_schedule", "things", "daily", body={"every_ms": 86_400_000, "keep": 2})
    api("add_snapshot", "things", body={"name": "before"})
    s3.put_object(Bucket="things", Key="small", Body=b"changed")
    api("overview", "things")
    api("diff", "things", to="now", **{"from": "before"})
    api("activity", "things", bins=10)
    api("deleted_keys", "things", delimiter="/")
    api("previous", "things", key="small")
    api("restore", "things", body={"to": "before"})
    eventually(lambda: api("fork", "things", body={"name": "copy", "at": "before"})["done"])
    api("abort_fork", "things")
    api("purge", "things", body={"key": "small"})
    api("remove_schedule", "things", "daily")
    api("remove_snapshot", "things", "before")
    if "deleted_buckets" in api("status"):
        s3.create_bucket(Bucket="gone")
        api("set_window", "gone", body={"window_ms": 3_600_000})
        for operation in ["undelete_bucket", "purge_deleted_bucket"]:
            s3.delete_bucket(Bucket="gone")
            api(operation, "gone", body={"id": api("deleted_buckets", bucket="gone")["buckets"][0]["id"]})


def call_chunks_and_backup(api, disk):
    api("explain", bucket="things", key="small")
    placement = api("explain", bucket="things", key="large")
    group, chunk = placement["group"], placement["chunks"][0]["hash"]
    api("fsck_group", group, verify="")
    api("fsck_disk", disk)
    api("fsck_metadata", disk)
    api("fsck_etags", body={})
    api("fsck_objects", body=[f"{group}-{chunk}"])
    for operation in ["gc_groups", "gc_disks", "gc", "start_scrub", "scrub"]:
        api(operation)
    session = api("begin_backup", body={"public_key": PUBLIC_KEY})
    api("renew_backup", session["id"])
    api("backup_frame", session["id"], session["groups"][0]["group"], 0, source=session["groups"][0]["source"])
    api("restore_chunk", group, chunk, body=api("backup_chunk", group, chunk, len=placement["size"]))
    api("end_backup", session["id"], completed="nightly")
    api("backups")
    api("restore_key", body=b"")
    for operation in ["begin_restore", "restore_step", "abandon_restore"]:
        api(operation, "things", body=b"")


def call_replication(api, s3, target):
    bucket = versioned_bucket(s3)
    target.add_bucket("copy").objects["extra"] = b"extra"
    replicate(s3, bucket, rule("far", "copy"))
    for operation in ["verify_replication", "resync_replication"]:
        assert api(operation, bucket, body={"target": "far", "destination": "copy", "cursor": None})["differences"]
    api("approve_replication", bucket, body={"target": "far", "destination": "copy"})
    api("replication")


def call_everything(directory):
    with running_mock() as target:
        return call_with_target(directory, target)


def call_with_target(directory, target):
    far = {"TARGET": target.url, "ALLOW": "*", "KEYS": "access:secret"}
    far = {f"CAIRN_REPLICATION_{name}": f"far={value}" for name, value in far.items()}
    cluster = Cluster(directory, disks=4, CAIRN_ALLOW_FAULTS="true", CAIRN_METADATA_GROUPS="1", **far)
    try:
        api, s3 = Api(cluster), Service(cluster.server.url, cluster.server.port, cluster.root, cluster).client()
        s3.create_bucket(Bucket="things")
        s3.put_object(Bucket="things", Key="small", Body=b"small")
        s3.put_object(Bucket="things", Key="large", Body=bytes(20_000))
        status = api("status")
        voters = json.dumps(status["groups"])
        disk = min((disk["id"] for disk in status["disks"]), key=voters.count)
        call_settings(api)
        api("trace")
        call_identities(api)
        call_chunks_and_backup(api, disk)
        call_history(api, s3)
        call_replication(api, s3, target)
        api("check_restore", 1)
        api("end_restore")
        for operation in ["early_gc_size", "early_gc_groups", "early_gc_disks", "early_gc"]:
            api(operation)
        api("pin_group", 1, disks=",".join(voter["disk"] for voter in status["groups"][1]["voters"]))
        api("unpin_group", 1)
        api("drain", "disks", disk)
        api("undrain", "disks", disk)
        api("remove", "disks", disk, force="", **{"accept-data-loss": ""})
        return api.responses
    finally:
        cluster.stop()


def all_fields(responses):
    return {field for operation, _, status, body in responses for field in fields(body, f"{operation} {status}")}


def closed(schema):
    """Returns a schema that also rejects the fields that it does not list."""
    if isinstance(schema, list):
        return list(map(closed, schema))
    if not isinstance(schema, dict):
        return schema
    default = {"additionalProperties": False} if schema.get("type") == "object" else {}
    return default | {key: closed(value) for key, value in schema.items()}


def validate(value, content):
    schema = content["application/json"]["schema"] | {"components": DOCUMENT["components"]}
    jsonschema.Draft202012Validator(closed(schema)).validate(value)


@pytest.fixture(scope="module")
def responses(tmp_path_factory):
    return call_everything(tmp_path_factory.mktemp("openapi"))


def test_every_operation_responds_as_the_document_says(responses):
    assert {operation for operation, *_ in responses} == set(OPERATIONS)
    for name, sent, status, body in responses:
        operation = OPERATIONS[name][2]
        if "application/json" in operation.get("requestBody", {}).get("content", {}):
            validate(sent, operation["requestBody"]["content"])
        error = DOCUMENT["components"]["responses"]["Error"]
        content = (error if name in REFUSED else operation["responses"][str(status)]).get("content", {})
        assert (body is not None) == ("application/json" in content), name
        if body is not None:
            validate(body, content)


@pytest.mark.parametrize("change", [{"surprise": 1}, {"running": "yes"}])
def test_an_unlisted_or_mistyped_field_does_not_validate(change):
    content = OPERATIONS["backups"][2]["responses"]["200"]["content"]
    validate({"running": False, "last_completed": None}, content)
    with pytest.raises(jsonschema.ValidationError):
        validate({"running": False, "last_completed": None} | change, content)


def test_responses_keep_the_fields_of_the_level_4_release(responses):
    released = (ROOT / "tests/fixtures/level-4-fields.txt").read_text().splitlines()
    assert set(released) - all_fields(responses) == set()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(*sorted(all_fields(call_everything(pathlib.Path(temporary)))), sep="\n")
