"""Tags that decide: of users, roles, sessions, requests and buckets. Federated users, and managed policies of sessions."""

import json
import os

import boto3
import botocore.config
import pytest

from conftest import BINARY, REGION, Cluster, Keys, Service
from harness.expect import error
from s3.access.test_iam import ACCOUNT, client_of, document, tags, unique
from s3.access.test_sessions import client, trust
from harness.tools import run

TAGGING = ["sts:AssumeRole", "sts:TagSession"]
ONLY_TEAM = {"ForAllValues:StringEquals": {"aws:TagKeys": ["team"]}}


def statement(action, resource="*", **condition):
    return {"Effect": "Allow", "Action": action, "Resource": resource} | ({"Condition": condition} if condition else {})


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def denied(call, **arguments):
    with error("AccessDenied", 403):
        call(**arguments)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One of their own, as these tests leave many users and roles behind."""
    cluster = Cluster(tmp_path_factory.mktemp("abac"), disks=1)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="module")
def service(cluster):
    return Service(cluster.gateway.url, cluster.gateway.port, cluster.add_user("tester"), cluster)


@pytest.fixture
def iam(cluster, service):
    return client_of(service, "iam", cluster.root)


def new_user(iam, *statements, **tagged):
    name = unique("user")
    iam.create_user(UserName=name, Tags=tags(**tagged))
    iam.put_user_policy(UserName=name, PolicyName="p", PolicyDocument=policy(*statements))
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return name, Keys(key["AccessKeyId"], key["SecretAccessKey"])


def new_role(iam, trusted, *statements, **tagged):
    """What AssumeRole is asked for it with."""
    name = unique("role")
    made = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trusted, Tags=tags(**tagged))
    iam.put_role_policy(RoleName=name, PolicyName="p", PolicyDocument=policy(*statements))
    return {"RoleArn": made["Role"]["Arn"], "RoleSessionName": "work"}


# Whoever has it writes the key that is the name of their team.
OWN_TEAM = statement("s3:PutObject", "arn:aws:s3:::*/${aws:PrincipalTag/Team}")


def writes(service, answer, bucket):
    """Which of two keys the session of an answer of STS may write."""
    s3, found = client(service, "s3", answer["Credentials"]), []
    for key in ("red", "blue"):
        try:
            s3.put_object(Bucket=bucket, Key=key)
            found.append(key)
        except s3.exceptions.ClientError as refused:
            assert refused.response["Error"]["Code"] == "AccessDenied"
    return found


def control(service, keys, host="localhost"):
    """S3 Control asks ACCOUNT.HOST, which no name server here knows: the gateway is its proxy."""
    return boto3.client(
        "s3control",
        endpoint_url=f"http://{host}:{service.port}",
        aws_access_key_id=keys.access_key,
        aws_secret_access_key=keys.secret_key,
        region_name=REGION,
        config=botocore.config.Config(proxies={"http": service.url}),
    )


def test_a_user_has_the_tags_of_now_and_gives_itself_none(service, iam, bucket):
    name, keys = new_user(iam, OWN_TEAM, team="red")
    sts = client_of(service, "sts", keys)
    session = sts.get_session_token()
    assert writes(service, session, bucket) == ["red"]
    iam.tag_user(UserName=name, Tags=tags(team="blue"))
    assert writes(service, session, bucket) == ["blue"]
    denied(sts.assume_role, RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="own", Tags=tags(team="red"))
    iam.untag_user(UserName=name, TagKeys=["team"])
    assert writes(service, session, bucket) == []


def test_session_tags_need_trust_and_go_before_those_of_the_role(service, iam, bucket):
    _, keys = new_user(iam, statement(TAGGING, StringEquals={"iam:ResourceTag/team": "red"}))
    sts = client_of(service, "sts", keys)
    trusted = trust({"AWS": ACCOUNT}, TAGGING, StringEqualsIfExists={"aws:RequestTag/team": "blue"}, **ONLY_TEAM)
    role = new_role(iam, trusted, OWN_TEAM, TEAM="red")
    assert writes(service, sts.assume_role(**role), bucket) == ["red"]
    assert writes(service, sts.assume_role(**role, Tags=tags(team="blue")), bucket) == ["blue"]
    denied(sts.assume_role, **role, Tags=tags(team="green"))
    denied(sts.assume_role, **role, Tags=tags(team="blue", more=""))
    denied(sts.assume_role, **new_role(iam, trusted, OWN_TEAM, team="blue"))
    untagged = new_role(iam, trust({"AWS": ACCOUNT}), OWN_TEAM, team="red")
    sts.assume_role(**untagged)
    denied(sts.assume_role, **untagged, Tags=tags(team="blue"))


def test_transitive_tags_pass_down_a_chain_of_roles_unchanged(service, iam, bucket):
    sts = client_of(service, "sts", new_user(iam, statement(TAGGING))[1])
    role = new_role(iam, trust({"AWS": ACCOUNT}, TAGGING), OWN_TEAM, statement(TAGGING), team="red")

    def again(answer, **more):
        return client(service, "sts", answer["Credentials"]).assume_role(**role, **more)

    assert writes(service, again(sts.assume_role(**role, Tags=tags(team="blue"))), bucket) == ["red"]
    first = sts.assume_role(**role, Tags=tags(team="blue"), TransitiveTagKeys=["TEAM"])
    assert writes(service, again(again(first)), bucket) == ["blue"]
    for code, wrong in (
        ("InvalidParameterValue", {"Tags": tags(Team="red")}),
        ("InvalidParameterValue", {"TransitiveTagKeys": ["other"]}),
        ("ValidationError", {"Tags": tags(**{f"k{n}": "" for n in range(50)})}),
        ("PackedPolicyTooLarge", {"Tags": tags(**{f"k{n}": "\u00e4" * 256 for n in range(45)})}),
    ):
        with error(code, 400):
            again(first, **wrong)


def test_iam_is_judged_by_the_tags_of_the_request_and_of_the_entity(service, iam):
    own = "${aws:PrincipalTag/team}"
    _, keys = new_user(
        iam,
        statement(["iam:CreateUser", "iam:TagUser"], StringEquals={"aws:RequestTag/team": own}),
        statement(["iam:GetUser", "iam:UntagUser"], StringEquals={"aws:ResourceTag/team": own}, **ONLY_TEAM),
        team="red",
    )
    theirs, name = client_of(service, "iam", keys), unique("user")
    denied(theirs.create_user, UserName=name)
    denied(theirs.create_user, UserName=name, Tags=tags(team="blue"))
    theirs.create_user(UserName=name, Tags=tags(team="red", more="x"))
    theirs.get_user(UserName=name.upper())
    denied(theirs.untag_user, UserName=name, TagKeys=["team", "more"])
    theirs.untag_user(UserName=name, TagKeys=["team"])
    denied(theirs.get_user, UserName=name)


@pytest.mark.parametrize("key, host", [("aws:ResourceTag/team", "localhost"), ("s3:BucketTag/team", "s3.example")])
def test_the_tags_of_a_bucket_decide_while_abac_is_enabled(cluster, service, iam, s3, bucket, key, host):
    _, keys = new_user(iam, statement("s3:*", StringEquals={key: "${aws:PrincipalTag/team}"}), team="red")
    theirs, owner = service.client(keys), control(cluster.server, service.keys, host)
    named = {"AccountId": ACCOUNT, "ResourceArn": f"arn:aws:s3:::{bucket}"}
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags(team="red", a="1")})
    assert s3.get_bucket_abac(Bucket=bucket)["AbacStatus"] == {"Status": "Disabled"}
    denied(theirs.put_object, Bucket=bucket, Key="a")
    with error("MalformedXML", 400):
        s3.put_bucket_abac(Bucket=bucket, AbacStatus={"Status": "On"})
    s3.put_bucket_abac(Bucket=bucket, AbacStatus={"Status": "Enabled"})
    assert theirs.get_bucket_abac(Bucket=bucket)["AbacStatus"] == {"Status": "Enabled"}
    theirs.put_object(Bucket=bucket, Key="a")
    with error("InvalidRequest", 400):
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": []})
    with error("InvalidRequest", 400):
        s3.delete_bucket_tagging(Bucket=bucket)
    owner.tag_resource(**named, Tags=tags(team="blue", b="2"))
    denied(theirs.get_object, Bucket=bucket, Key="a")
    assert owner.list_tags_for_resource(**named)["Tags"] == tags(a="1", b="2", team="blue")
    owner.untag_resource(**named, TagKeys=["b", "a"])
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == tags(team="blue")
    s3.put_bucket_abac(Bucket=bucket, AbacStatus={"Status": "Disabled"})
    s3.delete_bucket_tagging(Bucket=bucket)
    denied(owner.list_tags_for_resource, **named | {"AccountId": "1" * 12})
    with error("InvalidURI", 400):
        owner.list_tags_for_resource(AccountId=ACCOUNT, ResourceArn=f"arn:aws:s3:::{bucket}/a")


def test_the_tags_that_a_bucket_gets_and_loses_are_judged(service, iam, bucket):
    red = statement(["s3:CreateBucket", "s3:TagResource"], StringEquals={"aws:RequestTag/team": "red"})
    _, keys = new_user(iam, red, statement("s3:UntagResource", **ONLY_TEAM))
    s3, new = service.client(keys), {"Bucket": unique("bucket"), "CreateBucketConfiguration": {"Tags": tags(team="red")}}
    denied(s3.create_bucket, Bucket=new["Bucket"])
    denied(s3.create_bucket, Bucket=new["Bucket"], CreateBucketConfiguration={"Tags": tags(team="blue")})
    denied(service.client(new_user(iam, statement("s3:CreateBucket"))[1]).create_bucket, **new)
    s3.create_bucket(**new)
    assert s3.get_bucket_tagging(Bucket=new["Bucket"])["TagSet"] == tags(team="red")
    theirs, named = control(service, keys), {"AccountId": ACCOUNT, "ResourceArn": f"arn:aws:s3:::{bucket}"}
    denied(theirs.tag_resource, **named, Tags=tags(team="blue"))
    theirs.tag_resource(**named, Tags=tags(team="red"))
    denied(theirs.untag_resource, **named, TagKeys=["team", "other"])
    theirs.untag_resource(**named, TagKeys=["team"])


def test_a_federated_user_has_what_both_its_user_and_its_policies_allow(cluster, service, iam, s3, bucket):
    arn, everything = f"arn:aws:sts::{ACCOUNT}:federated-user/guest", document("Allow", "*")
    may = statement(["sts:GetFederationToken", "sts:TagSession"], arn)
    _, keys = new_user(iam, OWN_TEAM, may, statement(["iam:*", "sts:AssumeRole"]), team="red")
    ask = client_of(service, "sts", keys).get_federation_token
    denied(ask, Name="other")
    denied(client_of(service, "sts", service.keys).get_federation_token, Name="guest")
    bare, whole = ask(Name="guest"), ask(Name="guest", Policy=everything)
    assert (writes(service, bare, bucket), writes(service, whole, bucket)) == ([], ["red"])
    assert writes(service, ask(Name="guest", Policy=everything, Tags=tags(team="blue")), bucket) == ["blue"]
    sts = client(service, "sts", whole["Credentials"])
    said = sts.get_caller_identity()
    assert (said["Arn"], said["UserId"]) == (arn, f"{ACCOUNT}:guest")
    assert whole["FederatedUser"] == {"Arn": arn, "FederatedUserId": said["UserId"]}
    denied(sts.get_federation_token, Name="guest")
    denied(sts.assume_role, **new_role(iam, trust({"AWS": "*"}), OWN_TEAM))
    denied(client(service, "iam", whole["Credentials"]).list_users)
    named = statement("s3:PutObject", f"arn:aws:s3:::{bucket}/blue") | {"Principal": {"AWS": arn}}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(named))
    assert writes(service, bare, bucket) == ["blue"]
    of_root = client_of(service, "sts", cluster.root).get_federation_token
    assert writes(service, of_root(Name="other"), bucket) == []
    assert writes(service, of_root(Name="other", Policy=everything), bucket) == ["red", "blue"]


def test_managed_policies_narrow_a_session_which_falls_with_them(service, iam, bucket):
    red, blue = (document("Allow", "s3:*", f"arn:aws:s3:::*/{key}") for key in ("red", "blue"))
    arn = iam.create_policy(PolicyName=unique("red"), Path="/a/", PolicyDocument=red)["Policy"]["Arn"]
    role = new_role(iam, trust({"AWS": f"arn:aws:iam::{ACCOUNT}:user/tester"}), statement("s3:*"))
    sts = client_of(service, "sts", service.keys)
    session = sts.assume_role(**role, PolicyArns=[{"arn": arn}, {"arn": "arn:aws:iam::aws:policy/readonly"}])
    assert writes(service, session, bucket) == ["red"]
    assert writes(service, sts.assume_role(**role, PolicyArns=[{"arn": arn}], Policy=blue), bucket) == ["red", "blue"]
    with error("MalformedPolicyDocument", 400):
        sts.assume_role(**role, PolicyArns=[{"arn": arn.replace("/a/", "/")}])
    with error("ValidationError", 400):
        sts.assume_role(**role, PolicyArns=[{"arn": arn}] * 11)
    iam.delete_policy(PolicyArn=arn)
    with error("InvalidAccessKeyId", 403):
        client(service, "s3", session["Credentials"]).put_object(Bucket=bucket, Key="blue")


def test_curl_tags_a_bucket_at_an_address_without_a_name(service, s3, bucket):
    signed = ("--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", f"{service.keys.access_key}:{service.keys.secret_key}")
    body = "<TagResourceRequest><Tags><Tag><Key>team</Key><Value>red</Value></Tag></Tags></TagResourceRequest>"
    url = f"{service.url}/{bucket}?resourceTags="
    run("curl", "--fail", *signed, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", url, "-d", body)
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == tags(team="red")


def test_explain_knows_tags_and_buckets_that_are_yet_to_be_made(cluster, iam):
    name, _ = new_user(iam, statement("s3:CreateBucket", "arn:aws:s3:::${aws:PrincipalTag/team}"), team="red")
    for action, bucket, allowed in (("CreateBucket", "red", True), ("CreateBucket", "blue", False), ("ListAllMyBuckets", "*", False)):
        asked = ("explain", "access", name, f"s3:{action}", bucket, "--json", "--endpoint", cluster.server.url)
        said = json.loads(run(BINARY, *asked, env=os.environ | cluster.environment, ok=None).stdout)
        assert (said["allowed"], bool(said["statement"])) == (allowed, allowed)


def test_no_bucket_is_of_two_teams_by_the_case_of_a_key(service, s3, bucket):
    both = tags(team="blue", TEAM="red")
    with error("InvalidTag", 400):
        s3.create_bucket(Bucket=f"{bucket}-2", CreateBucketConfiguration={"Tags": both})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": both})
    with error("InvalidTag", 400):
        s3.put_bucket_abac(Bucket=bucket, AbacStatus={"Status": "Enabled"})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": both[:1]})
    with error("InvalidTag", 400):
        control(service, service.keys).tag_resource(AccountId=ACCOUNT, ResourceArn=f"arn:aws:s3:::{bucket}", Tags=both[1:])
