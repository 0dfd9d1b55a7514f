"""Tokens as real OpenID Connect providers issue them: with hundreds of groups, and with every documented algorithm."""

import http.server
import json
import threading
import time
import uuid

import pytest

from conftest import Cluster, Service
from harness.expect import error
from harness.oidc_keys import KEYS, encode, jwk, sign
from s3.access.test_iam import ACCOUNT, client_of, document
from s3.access.test_sessions import client, web_identity

GROUPS = [str(uuid.uuid4()) for _ in range(200)]


@pytest.fixture(scope="module")
def issuer():
    class Provider(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            keys = {"keys": [jwk(algorithm) for algorithm in KEYS]}
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(
                json.dumps(keys if self.path == "/keys" else {"issuer": url, "jwks_uri": f"{url}/keys"}).encode()
            )

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield url
        server.shutdown()


@pytest.fixture(scope="module")
def token(issuer):
    def token(algorithm="RS256", key=None, **claims):
        claims = {
            "iss": issuer,
            "sub": "bob",
            "aud": "s3",
            "exp": int(time.time()) + 600,
            "policy": "readwrite",
        } | claims
        message = ".".join(
            encode(json.dumps(part).encode()) for part in ({"alg": algorithm, "kid": key or algorithm}, claims)
        )
        return f"{message}.{encode(sign(algorithm, message.encode()))}"

    return token


@pytest.fixture(scope="module")
def store(issuer, tmp_path_factory):
    store = Cluster(tmp_path_factory.mktemp("tokens"), disks=1, CAIRN_OIDC_ISSUER=issuer, CAIRN_OIDC_CLIENT_ID="s3")
    service = Service(store.gateway.url, store.gateway.port, store.root, store)
    store.s3, store.iam = service.client(), client_of(service, "iam", store.root)
    store.s3.create_bucket(Bucket="shared")
    for key in ("open", "barred"):
        store.s3.put_object(Bucket="shared", Key=key, Body=b"x")
    yield store
    store.stop()


def reader(store, token):
    s3 = client(store.gateway, "s3", web_identity(store, token)["Credentials"])
    return lambda key: s3.get_object(Bucket="shared", Key=key)["Body"].read()


@pytest.mark.parametrize("algorithm", KEYS)
def test_each_algorithm_is_accepted_and_checked(store, token, algorithm):
    assert reader(store, token(algorithm))("open") == b"x"
    forged = token(algorithm, sub="eve").rpartition(".")[0] + "." + token(algorithm).rpartition(".")[2]
    wrong = [forged, token(algorithm, key="ES256" if algorithm != "ES256" else "ES512")]
    for claims in [
        {"iss": "http://127.0.0.1:1"},
        {"aud": "other"},
        {"exp": None},
        {"sub": None},
        {"nbf": time.time() + 600},
    ]:
        wrong.append(token(algorithm, **claims))
    for one in wrong:
        with error("InvalidIdentityToken", 400):
            web_identity(store, one)
    with error("ExpiredTokenException", 400):
        web_identity(store, token(algorithm, exp=int(time.time()) - 600))


def test_a_policy_that_the_token_names_limits_the_session_duration(store, token):
    policy = json.loads(document("Deny", "sts:AssumeRoleWithWebIdentity", "*"))
    policy["Statement"][0]["Condition"] = {"NumericGreaterThan": {"sts:DurationSeconds": "1800"}}
    store.iam.create_policy(PolicyName="brief", PolicyDocument=json.dumps(policy))
    web_identity(store, token(policy="readwrite,brief"), DurationSeconds=1800)
    for duration in [{"DurationSeconds": 1801}, {}]:
        with error("AccessDenied", 403):
            web_identity(store, token(policy="readwrite,brief"), **duration)


def test_the_last_of_200_groups_reaches_a_condition(store, token):
    policy = json.loads(document("Deny", "s3:GetObject", "arn:aws:s3:::shared/barred"))
    policy["Statement"][0]["Condition"] = {"ForAnyValue:StringEquals": {"jwt:groups": GROUPS[-1]}}
    store.iam.create_policy(PolicyName="by-group", PolicyDocument=json.dumps(policy))
    assert reader(store, token(groups=GROUPS[:-1], policy="readwrite,by-group"))("barred") == b"x"
    read = reader(store, token(groups=GROUPS, policy="readwrite,by-group"))
    assert read("open") == b"x"
    with error("AccessDenied", 403):
        read("barred")


def test_the_policy_claim_may_be_200_groups_of_which_many_are_policies(store, token):
    for name in GROUPS[100:130]:
        store.iam.create_policy(PolicyName=name, PolicyDocument=document("Allow", "s3:GetObject"))
    store.iam.create_policy(
        PolicyName=GROUPS[-1], PolicyDocument=document("Deny", "s3:GetObject", "arn:aws:s3:::shared/barred")
    )
    read = reader(store, token(policy=GROUPS))
    assert read("open") == b"x"
    with error("AccessDenied", 403):
        read("barred")


OVERAGE = {"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {"endpoint": "http://127.0.0.1:1/groups"}}}


def with_group(text, **more):
    """A policy whose statement applies only to members of the group `interns`."""
    policy = json.loads(text)
    policy["Statement"][0] |= {"Condition": {"ForAnyValue:StringEquals": {"jwt:groups": "interns"}}, **more}
    return json.dumps(policy)


def refusal(store, token, **parameters):
    with error("AccessDenied", 403) as refused:
        web_identity(store, token, **parameters)
    return refused.value.response["Error"]["Message"]


def test_a_login_is_refused_if_its_policies_depend_on_an_unknown_claim(store, token):
    store.iam.create_policy(PolicyName="no-interns", PolicyDocument=with_group(document("Deny", "s3:GetObject")))
    policy = "readwrite,no-interns"
    assert reader(store, token(policy=policy))("open") == b"x", "a user may be in no group"
    for claims in [OVERAGE, {"hasgroups": True}]:
        assert "only the groups that are assigned" in refusal(store, token(policy=policy, **claims))
    assert "list of strings" in refusal(store, token(policy=policy, groups=[{"name": "interns"}]))
    assert "list of strings" in refusal(store, token(policy=["readwrite", 4711]))
    for claim in ["policy", "https://aws.amazon.com/tags"]:
        assert "put it into the token" in refusal(store, token(_claim_names={claim: "src1"}))


def test_unknown_groups_do_not_avoid_the_deny_of_a_bucket_policy(store, token):
    store.s3.create_bucket(Bucket="staff")
    deny = with_group(document("Deny", "s3:ListBucket", "arn:aws:s3:::staff"), Principal="*")
    store.s3.put_bucket_policy(Bucket="staff", Policy=deny)
    known, unknown = (
        client(store.gateway, "s3", web_identity(store, token(**claims))["Credentials"]) for claims in [{}, OVERAGE]
    )
    known.list_objects_v2(Bucket="staff")
    unknown.list_objects_v2(Bucket="shared")
    with error("AccessDenied", 403):
        unknown.list_objects_v2(Bucket="staff")


def test_a_trust_policy_sees_the_groups(store, token, issuer):
    provider = {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{issuer.removeprefix('http://')}"}
    allow = {"Effect": "Allow", "Principal": provider, "Action": "sts:AssumeRoleWithWebIdentity"}
    trust = json.loads(with_group(json.dumps({"Version": "2012-10-17", "Statement": [allow]}), Effect="Deny"))
    trust["Statement"].append(allow)
    role = store.iam.create_role(RoleName="staff", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    web_identity(store, token(groups=["staff"]), RoleArn=role)
    assert "not authorized" in refusal(store, token(groups=["interns"]), RoleArn=role)
    assert "only the groups that are assigned" in refusal(store, token(**OVERAGE), RoleArn=role)


def test_a_group_whose_name_no_policy_can_have_selects_the_escaped_name(store, token):
    store.iam.create_policy(PolicyName="=2FB=C3=BCro+Nord", PolicyDocument=document("Allow", "s3:GetObject"))
    assert reader(store, token(policy=["/Büro Nord"]))("open") == b"x"
    store.iam.create_policy(PolicyName="Sales,+EMEA", PolicyDocument=document("Deny", "s3:GetObject"))
    with error("AccessDenied", 403):
        reader(store, token(policy=["readwrite", "Sales, EMEA"]))("open")
