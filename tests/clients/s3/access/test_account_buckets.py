"""The cluster is one account: who sees which buckets, who may create them, and what creating one gives."""

import os

import pytest

from conftest import BINARY, Keys
from harness.account import SECRET, Account, Console, arn, policy, statement
from harness.expect import error
from harness.tools import run
from s3.access.test_iam import unique
from s3.access.test_sessions import client, trust


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("account"))
    yield account
    account.server.kill()


@pytest.fixture(scope="module")
def buckets(account):
    """Six buckets, of which root and a user own every other one."""
    names = [f"seen-{number}" for number in range(6)]
    owners = [account.s3(), account.s3(account.user()[1])]
    for number, name in enumerate(names):
        owners[number % 2].create_bucket(Bucket=name)
    return names


def listed(s3, prefix="seen-"):
    return [bucket["Name"] for bucket in s3.list_buckets(Prefix=prefix)["Buckets"]]


def minio_user(account, *statements, attached=None):
    name = unique("minio")
    account.minio().user_add(name, SECRET)
    if statements:
        account.set_policy(name, *statements)
    if attached:
        account.admin(f"PUT users/{name}/policies/{attached}")
    return name, Keys(name, SECRET)


def role_session(account, *statements):
    (user, keys), role = account.user(), unique("role")
    account.iam().create_role(RoleName=role, AssumeRolePolicyDocument=trust({"AWS": arn("user", user)}))
    account.iam().put_role_policy(RoleName=role, PolicyName="p", PolicyDocument=policy(*statements))
    return client(
        account, "s3", account.sts(keys).assume_role(RoleArn=arn("role", role), RoleSessionName="test")["Credentials"]
    )


def test_root_and_those_who_may_list_all_buckets_see_all(account, buckets):
    assert listed(account.s3()) == buckets
    assert listed(account.s3(account.user(attached="readwrite")[1])) == buckets
    assert listed(role_session(account, statement("Allow", "s3:ListAllMyBuckets"))) == buckets
    assert listed(account.s3(account.user()[1])) == []


def test_others_see_their_own_buckets_and_those_they_may_list(account, buckets):
    home = {"StringLike": {"s3:prefix": "home/*"}}
    statements = [
        statement("Allow", "s3:ListBucket", [f"arn:aws:s3:::seen-{number}" for number in (0, 1, 2)]),
        statement("Allow", "s3:ListBucket", "arn:aws:s3:::seen-4", Condition=home),
        statement("Allow", "s3:GetObject"),
        statement("Deny", "s3:*", "arn:aws:s3:::seen-2"),
    ]
    s3 = account.s3(account.user(*statements)[1])
    s3.create_bucket(Bucket="seen-3-own")
    pages = list(s3.get_paginator("list_buckets").paginate(MaxBuckets=2))
    assert [[bucket["Name"] for bucket in page["Buckets"]] for page in pages] == [
        ["seen-0", "seen-1"],
        ["seen-3-own", "seen-4"],
    ]
    s3.delete_bucket(Bucket="seen-3-own")
    # The buckets of root are not a role's own.
    for s3 in (account.s3(minio_user(account, *statements)[1]), role_session(account, *statements)):
        assert listed(s3) == ["seen-0", "seen-1", "seen-4"]


def test_a_deny_and_a_narrowed_key_refuse_the_whole_list(account):
    name, keys = account.user(attached="readwrite")
    with error("AccessDenied", 403):
        account.s3(account.key(name, policy=policy(statement("Allow", "s3:ListBucket")))).list_buckets()
    account.set_policy(name, statement("Deny", "s3:ListAllMyBuckets"))
    with error("AccessDenied", 403):
        account.s3(keys).list_buckets()


def test_the_console_and_the_list_of_grants_cover_the_buckets_of_others(account, buckets):
    name, keys = account.user(attached="readwrite")
    page = Console(account, keys).get("buckets").text
    assert all(f">{bucket}<" in page for bucket in buckets) and "There are no buckets yet" not in page
    account.signed(
        account.root, "PUT", "grants/seen-1", f'{{"user": "{name}", "key": "k", "right": "read"}}'
    ).raise_for_status()
    assert [grant["bucket"] for grant in account.signed(keys, "GET", "grants").json()["grants"]] == ["seen-1"]


def test_creating_an_existing_bucket_is_harmless_for_those_whose_policy_allows_it(account, buckets):
    s3 = account.s3(account.user(statement("Allow", "s3:*", "arn:aws:s3:::seen-1"))[1])
    before = account.s3().get_bucket_acl(Bucket="seen-1")["Owner"]
    for settings in ({}, {"ObjectLockEnabledForBucket": True, "ObjectOwnership": "ObjectWriter", "ACL": "public-read"}):
        with error("BucketAlreadyOwnedByYou", 409):
            s3.create_bucket(Bucket="seen-1", **settings)
    acl = account.s3().get_bucket_acl(Bucket="seen-1")
    assert acl["Owner"] == before and len(acl["Grants"]) == 1
    assert "Status" not in account.s3().get_bucket_versioning(Bucket="seen-1")
    for other, name in [(s3, "seen-3"), (account.s3(account.user(attached="readonly")[1]), "seen-1")]:
        with error("BucketAlreadyExists", 409):
            other.create_bucket(Bucket=name)


def test_a_user_of_minios_api_needs_a_policy_to_create_a_bucket(account):
    name, keys = minio_user(account, attached="readonly")
    renamed = f"{name}-renamed"
    account.admin(f"PATCH users/{name}", {"name": renamed})
    for s3 in (account.s3(keys), account.s3(account.key(renamed))):
        with error("AccessDenied", 403):
            s3.create_bucket(Bucket=unique("bucket"))
    assert account.admin(f"GET users/{renamed}")["access_key"] == name


def test_import_does_not_take_the_right_to_create_a_bucket_for_owning_it(account, tmp_path):
    source, bucket = Account(tmp_path), unique("taken")
    try:
        owner, importer = account.s3(account.user()[1]), account.user(attached="readwrite")[1]
        for s3 in (source.s3(), owner):
            s3.create_bucket(Bucket=bucket)
        source.s3().put_object(Bucket=bucket, Key="k", Body=b"private")
        env = dict(os.environ)
        for role, keys in [("SOURCE", source.root), ("ROOT", importer)]:
            env |= {f"CAIRN_{role}_ACCESS_KEY": keys.access_key, f"CAIRN_{role}_SECRET_KEY": keys.secret_key}
        command = [BINARY, "import", source.url, bucket, "--endpoint", account.url]
        assert "--any-owner" in run(*command, env=env, ok=False).stdout
        assert owner.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
        run(*command, "--any-owner", env=env)
        assert owner.get_object(Bucket=bucket, Key="k")["Body"].read() == b"private"
    finally:
        source.server.kill()


def test_the_owners_acl_entry_gives_a_user_of_minios_api_no_rights(account):
    actions = ["s3:CreateBucket", "s3:PutBucketOwnershipControls", "s3:PutObject"]
    name, keys = minio_user(account, statement("Allow", actions))
    s3, bucket = account.s3(keys), unique("acl")
    s3.create_bucket(Bucket=bucket, ObjectOwnership="ObjectWriter")
    s3.put_object(Bucket=bucket, Key="k", Body=b"stones")
    for call, more in [
        (s3.get_object, {"Key": "k"}),
        (s3.put_object_acl, {"Key": "k", "ACL": "public-read"}),
        (s3.put_object, {"Key": "new", "ACL": "public-read"}),
        (s3.put_bucket_acl, {"ACL": "public-read"}),
        (s3.list_objects_v2, {}),
        (s3.delete_object, {"Key": "k"}),
    ]:
        with error("AccessDenied", 403):
            call(Bucket=bucket, **more)
    account.s3().put_object_acl(Bucket=bucket, Key="k", ACL="authenticated-read")
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"stones"
    account.set_policy(name, statement("Allow", "s3:*"))
    s3.put_object(Bucket=bucket, Key="new", Body=b"more")
    assert s3.get_object(Bucket=bucket, Key="new")["Body"].read() == b"more"


def test_creating_a_bucket_gives_a_user_of_minios_api_no_rights_in_it(account):
    name, keys = minio_user(account, statement("Allow", ["s3:CreateBucket", "s3:PutObject"]))
    s3, bucket = account.s3(keys), unique("own")
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"stones")
    assert listed(s3, "own") == [bucket]
    public = policy(statement("Allow", "s3:GetObject", f"arn:aws:s3:::{bucket}/*", Principal="*"))
    for call, more in [
        (s3.get_object, {"Key": "k"}),
        (s3.put_bucket_policy, {"Policy": public}),
        (s3.delete_object, {"Key": "k"}),
    ]:
        with error("AccessDenied", 403):
            call(Bucket=bucket, **more)
    account.set_policy(name, statement("Allow", "s3:GetObject"))
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"stones"
    with error("AccessDenied", 403):
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k"}]})
