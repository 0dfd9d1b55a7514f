"""Policies as people publish them for AWS and MinIO, the ways to call STS, and the cost of large policies."""

import pathlib
import re
import resource
import ssl
import urllib.error
import urllib.request

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest
import requests
from minio.error import MinioAdminException

from conftest import REGION, Keys, Process, Service, free_port
from harness.account import Account, policy, statement
from harness.expect import error
from s3.access.test_iam import client_of, unique


@pytest.fixture(scope="module")
def account(tmp_path_factory):
    account = Account(tmp_path_factory.mktemp("forms"))
    yield account
    account.server.kill()


@pytest.fixture
def shared(account):
    name = unique("bucket")
    account.s3().create_bucket(Bucket=name)
    account.s3().put_object(Bucket=name, Key="a", Body=b"x")
    return name


@pytest.mark.parametrize("key", ["aws:SourceVpce", "aws:PrincipalOrgID", "s3:DataAccessPointArn", "s3:TlsVersion"])
def test_a_documented_key_without_a_value_is_absent(account, shared, key):
    _, keys = account.user(statement("Allow", "s3:GetObject", Condition={"Null": {key: "true"}}))
    account.s3(keys).get_object(Bucket=shared, Key="a")
    deny = statement(
        "Deny", "s3:GetObject", f"arn:aws:s3:::{shared}/*", Principal="*", Condition={"StringNotEquals": {key: "x"}}
    )
    account.s3().put_bucket_policy(Bucket=shared, Policy=policy(deny))
    with error("AccessDenied", 403):
        account.s3(keys).get_object(Bucket=shared, Key="a")


def test_statements_for_other_services_are_kept_and_misspelled_keys_are_refused(account, shared):
    others = [
        statement("Deny", "ec2:RunInstances", Condition={"StringNotEquals": {"ec2:InstanceType": "t3.micro"}}),
        statement("Allow", "kms:Decrypt", Condition={"StringLike": {"kms:ViaService": "s3.*.amazonaws.com"}}),
        statement("Allow", "iam:PassRole", Condition={"StringEquals": {"iam:PassedToService": "s3.amazonaws.com"}}),
    ]
    name, keys = account.user(statement("Allow", "s3:GetObject"), *others)
    account.s3(keys).get_object(Bucket=shared, Key="a")
    assert account.iam().get_user_policy(UserName=name, PolicyName="test")["PolicyDocument"]["Statement"][1:] == others
    for action, key in [("s3:*", "s4:prefix"), ("ec2:*", "aws:SourceVpcee"), ("kms:*", "kms:ViaService")]:
        text = policy(others[0], statement("Deny", action, Condition={"StringEquals": {key: "x"}}))
        with error("MalformedPolicyDocument", 400) as caught:
            account.iam().put_user_policy(UserName=name, PolicyName="bad", PolicyDocument=text)
        assert "Statement[1].Condition.StringEquals" in str(caught.value)


def test_only_temporary_credentials_report_that_there_was_no_mfa(account, shared):
    deny = statement("Deny", "s3:*", Condition={"Bool": {"aws:MultiFactorAuthPresent": "false"}})
    _, keys = account.user(statement("Allow", "s3:GetObject"), deny)
    account.s3(keys).get_object(Bucket=shared, Key="a")
    made = account.sts(keys).get_session_token()["Credentials"]
    request = botocore.awsrequest.AWSRequest("GET", f"{account.url}/{shared}/a")
    credentials = botocore.credentials.Credentials(made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
    botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
    assert "<Code>AccessDenied<" in requests.get(request.url, headers=dict(request.headers), timeout=60).text


def test_the_requested_region_is_the_clusters(account, shared):
    def user_in(region):
        condition = {"StringEquals": {"aws:RequestedRegion": region}}
        return account.s3(account.user(statement("Allow", "s3:GetObject", Condition=condition))[1])

    user_in(REGION).get_object(Bucket=shared, Key="a")
    with error("AccessDenied", 403):
        user_in("ap-south-1").get_object(Bucket=shared, Key="a")


def test_a_minio_policy_with_a_repeated_element_is_refused(account, tmp_path):
    deny = '[{"Effect": "Deny", "Action": "s3:*", "Resource": "*"}]'
    allow = '[{"Sid": "read-all", "Effect": "Allow", "Action": "s3:*", "Resource": "*"}]'
    (tmp_path / "policy").write_text(f'{{"Version": "2012-10-17", "Statement": {deny}, "Statement": {allow}}}')
    with pytest.raises(MinioAdminException, match="Statement"):
        account.minio().policy_add(unique("policy"), str(tmp_path / "policy"))


def test_the_location_constraint_comes_from_the_body(account):
    _, keys = account.user(
        statement("Deny", "s3:CreateBucket", Condition={"StringNotEquals": {"s3:LocationConstraint": "eu-west-1"}})
    )
    s3 = account.s3(keys)
    s3.create_bucket(Bucket=unique("bucket"), CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    for more in [{}, {"CreateBucketConfiguration": {"LocationConstraint": "eu-west-2"}}]:
        with error("AccessDenied", 403):
            s3.create_bucket(Bucket=unique("bucket"), **more)


def test_the_tls_version_is_that_of_the_connection(tmp_path):
    root, port, ca = (
        Keys("ROOTROOTROOTROOTROOT", "a secret for the root user"),
        free_port(),
        tmp_path / "disk/tls-certificate.pem",
    )
    variables = {
        "CAIRN_ROOT_ACCESS_KEY": root.access_key,
        "CAIRN_ROOT_SECRET_KEY": root.secret_key,
        "CAIRN_RESERVE": "64MiB",
    }
    addresses = ["--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
    server = Process(
        ["server", tmp_path / "disk", *addresses, "--tls-self-signed"], variables, port, tmp_path / "log", ca
    )
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("AWS_CA_BUNDLE", str(ca))
            s3 = Service(server.url, port, root, None).client()
        s3.create_bucket(Bucket="modern")
        condition = {"NumericGreaterThan": {"s3:TlsVersion": 1.2}}
        s3.put_bucket_policy(
            Bucket="modern",
            Policy=policy(
                statement("Allow", "s3:ListBucket", "arn:aws:s3:::modern", Principal="*", Condition=condition)
            ),
        )
        context = ssl.create_default_context(cafile=ca)
        assert urllib.request.urlopen(f"{server.url}/modern", context=context).status == 200
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(f"{server.url}/modern", context=context)
        forged = urllib.request.Request(f"{server.url}/modern", headers={"x-cairn-tls-version": "1.3"})
        with pytest.raises(urllib.error.HTTPError, match="403"):
            urllib.request.urlopen(forged, context=context)
    finally:
        server.kill()


def test_minio_forms_are_accepted_through_its_api_and_stored_in_standard_form(account, shared, tmp_path):
    text = policy(
        statement("Allow", "s3:GetObject", Sid="read-all", Principal={"AWS": ["*"]}),
        statement("Allow", "s3:PutObject", f"arn:aws:s3:::{shared}/${{ldap:username}}/*", Sid="read_all"),
        {"Effect": "Deny", "Action": ["sts:GetSessionToken"]},
    )
    (tmp_path / "policy").write_text(text)
    name = unique("policy")
    account.minio().policy_add(name, str(tmp_path / "policy"))
    _, keys = account.user(attached=name)
    account.s3(keys).get_object(Bucket=shared, Key="a")
    with error("AccessDenied", 403):
        account.sts(keys).get_session_token()
    with error("MalformedPolicyDocument", 400):
        account.iam().create_policy(PolicyName=unique("policy"), PolicyDocument=text)
    account.iam().create_policy(PolicyName=unique("policy"), PolicyDocument=account.minio().policy_info(name))


IDENTITY = "Action=GetCallerIdentity&Version=2011-06-15"


@pytest.mark.parametrize(
    "method, query, form, sent, expected",
    [
        ("GET", IDENTITY, "", None, "<Arn>"),
        ("POST", IDENTITY, "", None, "<Arn>"),
        ("POST", IDENTITY, IDENTITY, None, "<Arn>"),
        ("POST", "Action=GetSessionToken", "Version=2011-06-15&DurationSeconds=900", None, "<SessionToken>"),
        ("POST", IDENTITY, "Action=GetSessionToken", None, "more than once"),
        ("GET", IDENTITY, "", "Action=GetSessionToken&Version=2011-06-15", "SignatureDoesNotMatch"),
    ],
)
def test_sts_takes_parameters_from_the_query_and_the_form(account, method, query, form, sent, expected):
    headers = {"content-type": "application/x-www-form-urlencoded"} if form else {}
    request = botocore.awsrequest.AWSRequest(method, f"{account.url}/?{query}", data=form, headers=headers)
    credentials = botocore.credentials.Credentials(account.root.access_key, account.root.secret_key)
    botocore.auth.SigV4Auth(credentials, "sts", REGION).add_auth(request)
    response = requests.request(
        method, f"{account.url}/?{sent or query}", data=form, headers=dict(request.headers), timeout=60
    )
    assert expected in response.text


def test_delete_objects_evaluates_each_version_and_action_separately(account, shared):
    root = account.s3()
    root.put_bucket_versioning(Bucket=shared, VersioningConfiguration={"Status": "Enabled"})
    versions = [root.put_object(Bucket=shared, Key="v", Body=b"x")["VersionId"] for _ in range(3)]
    condition = {"StringLike": {"aws:UserAgent": "*B?to*"}, "StringEquals": {"s3:VersionId": versions[1]}}
    _, keys = account.user(statement("Allow", "s3:Delete*", Condition=condition))
    objects = [*({"Key": "v", "VersionId": version} for version in versions), {"Key": "a"}]
    result = account.s3(keys).delete_objects(Bucket=shared, Delete={"Objects": objects})
    assert [entry["VersionId"] for entry in result["Deleted"]] == [versions[1]]
    assert [entry["Code"] for entry in result["Errors"]] == ["AccessDenied"] * 3


def status_bytes(process, field):
    return int(re.search(rf"{field}:\s*(\d+)", pathlib.Path(f"/proc/{process.child.pid}/status").read_text())[1]) << 10


@pytest.mark.full
@pytest.mark.isolated
def test_900_large_policies_fit_under_a_memory_cap(tmp_path):
    root, rpc = Keys("ROOTROOTROOTROOTROOT", "a secret for the root user"), f"127.0.0.1:{free_port()}"
    variables = {"CAIRN_ROOT_ACCESS_KEY": root.access_key, "CAIRN_ROOT_SECRET_KEY": root.secret_key}
    variables |= {"CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4, "CAIRN_RESERVE": "64MiB"}
    # RLIMIT_DATA counts writable mappings, so the allocator must map memory only when it uses it.
    lazy = {"MIMALLOC_ARENA_RESERVE": "0", "MIMALLOC_EAGER_COMMIT": "0", "MIMALLOC_ARENA_EAGER_COMMIT": "0"}
    port, other = free_port(), free_port()
    server = Process(
        ["server", tmp_path / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", rpc], variables, port, tmp_path / "log"
    )
    gateway = None
    try:
        gateway = Process(
            ["gateway", "--listen", f"127.0.0.1:{other}", "--join", rpc],
            variables | lazy,
            other,
            tmp_path / "gateway.log",
        )
        s3 = Service(gateway.url, other, root, None).client()
        s3.list_buckets()
        cap = status_bytes(gateway, "VmData") + (384 << 20)
        resource.prlimit(gateway.child.pid, resource.RLIMIT_DATA, (cap, cap))
        admin = Account.__new__(Account)
        admin.url, admin.root = server.url, root
        for number in range(900):
            resources = [f"arn:aws:s3:::b{number}/${{aws:username}}/{line}/{'x' * 900}*" for line in range(18)]
            admin.admin(f"PUT policies/p{number}", policy(statement("Allow", "s3:GetObject", resources)))
        # The gateway can accept a new key only after it has loaded all policies.
        name, keys = admin.user(attached="p899")
        assert name in client_of(Service(gateway.url, other, keys, None), "sts", keys).get_caller_identity()["Arn"]
        assert status_bytes(gateway, "VmHWM") < 300 << 20
    finally:
        for process in filter(None, [gateway, server]):
            process.kill()
