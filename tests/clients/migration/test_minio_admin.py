"""MinIO's admin API by MinIO's own library for Python, whose payloads are sealed as `mc` seals them."""

import json
import uuid

import pytest
from minio import MinioAdmin
from minio.credentials import StaticProvider
from minio.error import MinioAdminException

SECRET = "a chosen secret"


def unique(name):
    return f"{name}{uuid.uuid4().hex[:8]}"


@pytest.fixture
def admin(cluster, service):
    def client(access_key=cluster.root.access_key, secret_key=cluster.root.secret_key):
        host = service.url.removeprefix("http://")
        return MinioAdmin(endpoint=host, credentials=StaticProvider(access_key, secret_key), secure=False)

    return client


def refused(code, ask):
    with pytest.raises(MinioAdminException) as raised:
        ask()
    assert code in str(raised.value), raised.value


def test_a_user_comes_is_disabled_and_goes(admin):
    root, name = admin(), unique("user")
    root.user_add(name, SECRET)
    assert name in json.loads(root.user_list())
    assert json.loads(root.user_info(name))["status"] == "enabled"
    refused("AccessDenied", admin(name, SECRET).user_list)
    root.user_disable(name)
    assert json.loads(root.user_info(name))["status"] == "disabled"
    root.user_enable(name)
    refused("SignatureDoesNotMatch", admin(name, "another secret").user_list)
    root.user_remove(name)
    refused("XMinioAdminNoSuchUser", lambda: root.user_info(name))


def test_a_policy_is_made_and_attached_to_a_user_and_by_a_group(admin, tmp_path):
    root, user, group, policy = admin(), unique("user"), unique("group"), unique("policy")
    root.user_add(user, SECRET)
    file = tmp_path / "policy.json"
    file.write_text('{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["admin:ListUsers"]}]}')
    root.policy_add(policy, str(file))
    assert {policy, "readwrite"} <= set(json.loads(root.policy_list()))
    assert "admin:ListUsers" in root.policy_info(policy)

    root.attach_policy([policy], user=user)
    assert user in json.loads(admin(user, SECRET).user_list())
    refused("AccessDenied", lambda: admin(user, SECRET).user_add(unique("user"), SECRET))
    root.detach_policy([policy], user=user)
    refused("AccessDenied", admin(user, SECRET).user_list)

    root.group_add(group, [user])
    root.attach_policy([policy], group=group)
    assert json.loads(root.group_info(group))["members"] == [user]
    assert user in json.loads(admin(user, SECRET).user_list())
    root.group_disable(group)
    refused("AccessDenied", admin(user, SECRET).user_list)
    refused("XMinioIAMPolicyInUse", lambda: root.policy_remove(policy))


def test_a_service_account_is_seen_to_by_its_user(admin):
    root, user = admin(), unique("user")
    root.user_add(user, SECRET)
    own = admin(user, SECRET)
    made = json.loads(own.add_service_account(name="backup"))["credentials"]
    assert made["accessKey"] in own.list_service_account(user)
    assert json.loads(root.get_service_account(made["accessKey"]))["parentUser"] == user
    own.delete_service_account(made["accessKey"])
    assert made["accessKey"] not in own.list_service_account(user)


def test_the_state_of_the_cluster(admin):
    backend = json.loads(admin().info())["backend"]
    assert (backend["onlineDisks"], backend["offlineDisks"]) == (3, 0)
    refused("NotImplemented", admin().top_locks)


def test_a_bucket_has_a_quota_of_bytes(admin, service):
    root, s3, bucket = admin(), service.client(), unique("bucket")
    s3.create_bucket(Bucket=bucket)
    root.bucket_quota_set(bucket, 1_000)
    assert json.loads(root.bucket_quota_get(bucket))["quota"] == 1_000
    with pytest.raises(s3.exceptions.ClientError, match="QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x" * 1_001)
    root.bucket_quota_clear(bucket)
    assert json.loads(root.bucket_quota_get(bucket))["quota"] == 0
    s3.put_object(Bucket=bucket, Key="k", Body=b"x" * 1_001)
    refused("NoSuchBucket", lambda: root.bucket_quota_get("nobodys-bucket"))
