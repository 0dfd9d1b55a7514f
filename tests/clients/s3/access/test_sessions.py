"""Temporary credentials by STS: of users, of roles, and of those for whom an identity provider vouches."""

import contextlib
import json
import os
import time
from urllib.parse import parse_qs, urlparse

import boto3
import botocore.config
import oidc_provider_mock
import pytest
import requests

from conftest import REGION, Cluster, Keys
from harness.expect import error
from s3.access.test_iam import ACCOUNT, client_of, document, unique
from harness.tools import run

GET_OBJECT = document("Allow", "s3:GetObject")


def client(service, name, credentials):
    """A client by what an action of STS answered."""
    return boto3.client(
        name,
        endpoint_url=service.url,
        aws_access_key_id=credentials["AccessKeyId"],
        aws_secret_access_key=credentials["SecretAccessKey"],
        aws_session_token=credentials["SessionToken"],
        region_name=REGION,
        config=botocore.config.Config(retries={"max_attempts": 1, "mode": "standard"}),
    )


def trust(principal, action="sts:AssumeRole", **condition):
    statement = {"Effect": "Allow", "Principal": principal, "Action": action}
    if condition:
        statement["Condition"] = condition
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@pytest.fixture
def iam(cluster, service):
    return client_of(service, "iam", cluster.root)


@pytest.fixture
def sts(service):
    """Of the user who owns the buckets of the tests."""
    return client_of(service, "sts", service.keys)


@pytest.fixture
def role(iam):
    """A role that the user of the tests may have, with all of S3."""
    name = unique("role")
    iam.create_role(
        RoleName=name, AssumeRolePolicyDocument=trust({"AWS": f"arn:aws:iam::{ACCOUNT}:user/tester"})
    )
    iam.attach_role_policy(RoleName=name, PolicyArn="arn:aws:iam::aws:policy/readwrite")
    yield name
    with contextlib.suppress(iam.exceptions.NoSuchEntityException):
        iam.detach_role_policy(RoleName=name, PolicyArn="arn:aws:iam::aws:policy/readwrite")
        iam.delete_role(RoleName=name)


def test_a_session_does_what_its_user_may_wherever_it_asks(cluster, service, sts, bucket):
    made = sts.get_session_token(DurationSeconds=900)["Credentials"]
    assert 800 < made["Expiration"].timestamp() - time.time() <= 900
    for process in (cluster.server, cluster.gateway):
        there = type(service)(process.url, process.port, service.keys, cluster)
        s3 = client(there, "s3", made)
        s3.put_object(Bucket=bucket, Key="a", Body=b"a" * 100_000)
        assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == b"a" * 100_000
        assert client(there, "sts", made).get_caller_identity()["Arn"].endswith(":user/tester")
    url = client(service, "s3", made).generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"})
    assert "oken=" in url and requests.get(url, timeout=10).status_code == 200
    version4 = boto3.client(
        "s3",
        endpoint_url=service.url,
        aws_access_key_id=made["AccessKeyId"],
        aws_secret_access_key=made["SecretAccessKey"],
        aws_session_token=made["SessionToken"],
        region_name=REGION,
        config=botocore.config.Config(signature_version="s3v4"),
    )
    url = version4.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"})
    assert "X-Amz-Security-Token=" in url and requests.get(url, timeout=10).status_code == 200


def test_minios_way_to_ask_for_a_session_with_less_rights(service, sts, s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    answer = sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="anything", Policy=GET_OBJECT)
    narrowed = client(service, "s3", answer["Credentials"])
    assert narrowed.get_object(Bucket=bucket, Key="a")["Body"].read() == b"a"
    with error("AccessDenied", 403):
        narrowed.put_object(Bucket=bucket, Key="a", Body=b"b")
    with error("AccessDenied", 403):
        narrowed.list_objects_v2(Bucket=bucket)


def test_a_token_that_was_changed_and_a_session_that_asks_for_another_are_refused(service, sts, bucket):
    made = sts.get_session_token()["Credentials"]
    last = "A" if made["SessionToken"][50] != "A" else "B"
    changed = made | {"SessionToken": made["SessionToken"][:50] + last + made["SessionToken"][51:]}
    with error("InvalidToken", 400):
        client(service, "s3", changed).list_objects_v2(Bucket=bucket)
    with error("InvalidClientTokenId", 403):
        client(service, "sts", changed).get_caller_identity()
    with error("InvalidAccessKeyId", 403):
        service.client(Keys(made["AccessKeyId"], made["SecretAccessKey"])).list_objects_v2(Bucket=bucket)
    with error("AccessDenied", 403):
        client(service, "sts", made).get_session_token()
    with error("AccessDenied", 403):
        client(service, "iam", made).list_users()


def test_a_session_falls_with_its_key_at_every_gateway_within_a_second(cluster, service, iam):
    name = unique("user")
    keys = cluster.add_user(name)
    further = iam.create_access_key(UserName=name)["AccessKey"]
    made = client_of(service, "sts", Keys(further["AccessKeyId"], further["SecretAccessKey"])).get_session_token()
    of_first = client_of(service, "sts", keys).get_session_token()["Credentials"]
    places = [type(service)(one.url, one.port, keys, cluster) for one in (cluster.server, cluster.gateway)]
    for there in places:
        client(there, "s3", made["Credentials"]).list_buckets()
    iam.delete_access_key(UserName=name, AccessKeyId=further["AccessKeyId"])
    time.sleep(1)
    for there in places:
        with error("InvalidAccessKeyId", 403):
            client(there, "s3", made["Credentials"]).list_buckets()
        client(there, "s3", of_first).list_buckets()
    iam.delete_user(UserName=name)
    time.sleep(1)
    for there in places:
        with error("InvalidAccessKeyId", 403):
            client(there, "s3", of_first).list_buckets()


def test_a_role_is_assumed_by_whom_it_trusts_and_falls_with_it(cluster, service, iam, sts, role):
    arn = f"arn:aws:iam::{ACCOUNT}:role/{role}"
    answer = sts.assume_role(RoleArn=arn, RoleSessionName="work")
    assert answer["AssumedRoleUser"]["Arn"] == f"arn:aws:sts::{ACCOUNT}:assumed-role/{role}/work"
    made = answer["Credentials"]
    assert client(service, "sts", made).get_caller_identity()["Arn"] == answer["AssumedRoleUser"]["Arn"]
    s3, bucket = client(service, "s3", made), unique("bucket")
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    assert bucket in [found["Name"] for found in service.client(cluster.root).list_buckets()["Buckets"]]
    with error("AccessDenied", 403):
        service.client().get_object(Bucket=bucket, Key="a")
    s3.delete_object(Bucket=bucket, Key="a")
    s3.delete_bucket(Bucket=bucket)
    stranger = client_of(service, "sts", cluster.add_user(unique("user")))
    for missing in (arn, arn + "-not"):
        with error("AccessDenied", 403):
            stranger.assume_role(RoleArn=missing, RoleSessionName="work")
    with error("DeleteConflict", 409):
        iam.delete_role(RoleName=role)
    iam.detach_role_policy(RoleName=role, PolicyArn="arn:aws:iam::aws:policy/readwrite")
    iam.delete_role(RoleName=role)
    with error("InvalidAccessKeyId", 403):
        s3.list_buckets()


@pytest.mark.full
def test_the_aws_cli_assumes_the_role_of_a_profile(service, role, bucket, tmp_path):
    config = tmp_path / "config"
    config.write_text(
        f"[profile base]\naws_access_key_id = {service.keys.access_key}\n"
        f"aws_secret_access_key = {service.keys.secret_key}\n"
        f"[profile work]\nrole_arn = arn:aws:iam::{ACCOUNT}:role/{role}\nsource_profile = base\n"
    )
    environment = {name: value for name, value in service.environment().items() if "KEY" not in name}
    environment |= {"AWS_CONFIG_FILE": str(config), "AWS_PROFILE": "work"}
    said = json.loads(run("aws", "sts", "get-caller-identity", "--output", "json", env=environment).stdout)
    assert f":assumed-role/{role}/" in said["Arn"]
    (tmp_path / "file").write_text("by a role")
    run("aws", "s3", "cp", tmp_path / "file", f"s3://{bucket}/file", env=environment)
    assert "file" in run("aws", "s3", "ls", f"s3://{bucket}/", env=environment).stdout


@pytest.fixture(scope="module")
def provider():
    """A small OpenID Connect provider. Carla has no policy."""
    users = [
        oidc_provider_mock.User(sub="bob", claims={"policy": "readwrite", "preferred_username": "bob"}),
        oidc_provider_mock.User(sub="carla", claims={}),
    ]
    with oidc_provider_mock.run_server_in_thread(user_claims=users) as server:
        yield f"http://localhost:{server.server_port}"


@pytest.fixture(scope="module")
def with_provider(provider, tmp_path_factory):
    """A cluster that believes it."""
    given = {"CAIRN_OIDC_ISSUER": provider, "CAIRN_OIDC_CLIENT_ID": "s3,cli"}
    cluster = Cluster(tmp_path_factory.mktemp("oidc"), disks=1, **given)
    yield cluster
    cluster.stop()


def id_token(provider, user, client_id="s3"):
    """Signs in as a browser does."""
    asked = {
        "client_id": client_id,
        "redirect_uri": "http://localhost/back",
        "response_type": "code",
        "scope": "openid profile",
    }
    answer = requests.post(
        f"{provider}/oauth2/authorize", params=asked, data={"sub": user}, allow_redirects=False, timeout=10
    )
    code = parse_qs(urlparse(answer.headers["Location"]).query)["code"][0]
    form = {"grant_type": "authorization_code", "code": code, "redirect_uri": asked["redirect_uri"]}
    answer = requests.post(f"{provider}/oauth2/token", data=form, auth=(client_id, "secret"), timeout=10)
    return answer.json()["id_token"]


def web_identity(cluster, token, **asked):
    unsigned = botocore.config.Config(signature_version=botocore.UNSIGNED, retries={"max_attempts": 1})
    sts = boto3.client("sts", endpoint_url=cluster.gateway.url, region_name=REGION, config=unsigned)
    asked = {"RoleArn": "arn:xxx:xxx:xxx:xxxx", "RoleSessionName": "web"} | asked
    return sts.assume_role_with_web_identity(WebIdentityToken=token, **asked)


def test_a_web_identity_has_the_policies_that_its_token_names(with_provider, provider):
    answer = web_identity(with_provider, id_token(provider, "bob"))
    assert answer["SubjectFromWebIdentityToken"] == "bob"
    s3 = client(with_provider.server, "s3", answer["Credentials"])
    bucket = unique("bucket")
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="a", Body=b"a")
    with error("AccessDenied", 403):
        client(with_provider.server, "iam", answer["Credentials"]).list_users()
    token = id_token(provider, "bob")
    # As MinIO's clients for Java and Python ask.
    asked = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "WebIdentityToken": token}
    answer = requests.post(with_provider.server.url, params=asked, timeout=10)
    assert answer.status_code == 200 and "<SessionToken>" in answer.text, answer.text
    for wrong, code, status in (
        (id_token(provider, "carla"), "AccessDenied", 403),
        (id_token(provider, "bob", client_id="another"), "InvalidIdentityToken", 400),
        (token[:-10] + "A" * 10, "InvalidIdentityToken", 400),
        ("a.b.c", "InvalidIdentityToken", 400),
    ):
        with error(code, status):
            web_identity(with_provider, wrong)


@pytest.mark.full
def test_the_aws_cli_signs_in_by_a_web_identity_with_a_role(with_provider, provider, tmp_path):
    keys = with_provider.root
    iam = boto3.client(
        "iam",
        endpoint_url=with_provider.server.url,
        aws_access_key_id=keys.access_key,
        aws_secret_access_key=keys.secret_key,
        region_name=REGION,
    )
    name, role = provider.split("//")[1], unique("role")
    principal = {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{name}"}
    text = trust(principal, "sts:AssumeRoleWithWebIdentity", StringEquals={f"{name}:sub": "carla"})
    arn = iam.create_role(RoleName=role, AssumeRolePolicyDocument=text)["Role"]["Arn"]
    own = document("Allow", "s3:*", ["arn:aws:s3:::home", "arn:aws:s3:::home/${jwt:sub}/*"])
    iam.put_role_policy(RoleName=role, PolicyName="own", PolicyDocument=own)
    (tmp_path / "token").write_text(id_token(provider, "carla"))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
        "AWS_ROLE_ARN": arn,
        "AWS_ENDPOINT_URL_STS": with_provider.gateway.url,
        "AWS_ENDPOINT_URL_S3": with_provider.server.url,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_CONFIG_FILE": "/dev/null",
        "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
    }
    said = json.loads(run("aws", "sts", "get-caller-identity", "--output", "json", env=environment).stdout)
    assert f":assumed-role/{role}/" in said["Arn"]
    run("aws", "s3", "mb", "s3://home", env=environment)
    run("aws", "s3", "cp", tmp_path / "token", "s3://home/carla/a", env=environment)
    refused = run("aws", "s3", "cp", tmp_path / "token", "s3://home/bob/a", env=environment, ok=False)
    assert "AccessDenied" in refused.stderr
    with error("AccessDenied", 403):
        web_identity(with_provider, id_token(provider, "bob"), RoleArn=arn)


def test_nothing_else_comes_without_a_signature(with_provider):
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    for asked in ("Action=ListUsers&Version=2010-05-08", "Action=GetSessionToken&Version=2011-06-15", "x" * 40_000):
        answer = requests.post(with_provider.server.url, data=asked, headers=form, timeout=10)
        assert answer.status_code in (400, 403), answer.text
        assert "<Code>MissingAuthenticationToken</Code>" in answer.text or len(asked) > 32_768, answer.text


def test_iam_shows_the_provider_that_was_named(with_provider, provider, iam):
    assert iam.list_open_id_connect_providers()["OpenIDConnectProviderList"] == []
    theirs = client_of(with_provider.server, "iam", with_provider.root)
    (listed,) = theirs.list_open_id_connect_providers()["OpenIDConnectProviderList"]
    shown = theirs.get_open_id_connect_provider(OpenIDConnectProviderArn=listed["Arn"])
    assert (f"http://{shown['Url']}", shown["ClientIDList"]) == (provider, ["s3", "cli"])
    with error("NoSuchEntity", 404):
        theirs.get_open_id_connect_provider(OpenIDConnectProviderArn=listed["Arn"] + "/other")
    with error("UnmodifiableEntity", 400):
        theirs.delete_open_id_connect_provider(OpenIDConnectProviderArn=listed["Arn"])
    with error("EntityAlreadyExists", 409):
        theirs.create_open_id_connect_provider(Url=f"https://{shown['Url']}")
