"""Restricted access keys, overlong object keys, and what the console reports about a bucket. Needs no browser."""

import html
import json
import re

import boto3
import pytest
import requests

from conftest import Cluster, Keys, Service
from harness.clean_shell import copy_with_default_rclone
from harness.expect import error
from s3.access.test_iam import client_of


class Console:
    def __init__(self, url, keys):
        self.url, self.session = f"{url}/_cairn/console", requests.Session()
        self.session.headers["origin"] = url
        page = self.session.post(
            f"{self.url}/login", data={"access_key": keys.access_key, "secret_key": keys.secret_key}
        )
        self.token = re.search(r'name="csrf" value="(.*?)"', page.text)[1]

    def get(self, path, **query):
        response = self.session.get(f"{self.url}/{path}", params=query)
        assert response.ok, response.text
        return html.unescape(response.text)

    def post(self, path, **form):
        return self.session.post(f"{self.url}/{path}", data=form | {"csrf": self.token})

    def new_key(self, path="keys", **form):
        response = self.post(path, do="key", **form)
        assert response.ok, response.text
        return Keys(*re.findall(r'id="(?:AccessKeyId|SecretAccessKey)" readonly value="(.*?)"', response.text))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("forms"), disks=1)
    try:
        site = Service(cluster.server.url, cluster.server.port, cluster.root, cluster)
        site.console, site.root = Console(site.url, cluster.root), site.client()
        for bucket in ["photos", "photos-private"]:
            site.root.create_bucket(Bucket=bucket)
            site.root.put_object(Bucket=bucket, Key="a", Body=b"data")
        yield site
    finally:
        cluster.stop()


def test_a_key_has_only_the_chosen_access(site):
    iam = client_of(site, "iam", site.keys)
    iam.create_user(UserName="anna")
    everything = {"Effect": "Allow", "Action": ["s3:*", "iam:*"], "Resource": "*"}
    iam.put_user_policy(UserName="anna", PolicyName="all", PolicyDocument=json.dumps({"Statement": [everything]}))
    keys = site.console.new_key(
        "user?name=anna", access="read", bucket="photos", description="Gallery 100%", until="2099-01-31"
    )
    reader = site.client(keys)
    writer = site.client(site.console.new_key("user?name=anna", access="write", others="photos, later"))
    with error("AccessDenied", 403):
        reader.put_object(Bucket="photos", Key="b")
    writer.put_object(Bucket="photos", Key="b")
    writer.delete_object(Bucket="photos", Key="b")
    for s3 in [reader, writer]:
        assert s3.get_object(Bucket="photos", Key="a")["Body"].read() == b"data"
        assert s3.list_objects_v2(Bucket="photos")["KeyCount"] >= 1
        with error("AccessDenied", 403):
            s3.get_object(Bucket="photos-private", Key="a")
        with error("AccessDenied", 403):
            s3.delete_bucket_policy(Bucket="photos")
    assert Console(site.url, keys).post("keys", do="key", access="all").status_code == 403
    page = site.console.get("user", name="anna")
    for text in ["Gallery 100%", "Reads photos", "2099-01-31T23:59:59", "Reads and writes later, photos"]:
        assert text in page


@pytest.mark.full
def test_an_expiring_key_cannot_create_a_longer_lived_one(site):
    keys = site.console.new_key(access="all", until="2098-01-31")
    with error("AccessDenied", 403):
        client_of(site, "iam", keys).create_access_key()
    console = Console(site.url, keys)
    for until in ["", "2098-02-01"]:
        response = console.post("keys", do="key", access="all", until=until)
        assert response.status_code == 403 and "expires at 2098-01-31" in response.text
    console.new_key(access="all", until="2098-01-31")


@pytest.mark.full
def test_a_session_has_the_restrictions_of_its_key(site):
    client_of(site, "iam", site.keys).create_user(UserName="carl")
    client_of(site, "iam", site.keys).attach_user_policy(UserName="carl", PolicyArn="arn:aws:iam::aws:policy/readwrite")
    keys = site.console.new_key("user?name=carl", access="read", bucket="photos")
    session = client_of(site, "sts", keys).get_session_token()["Credentials"]
    s3 = boto3.Session(session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"], "us-east-1").client(
        "s3", endpoint_url=site.url
    )
    s3.head_object(Bucket="photos", Key="a")
    with error("AccessDenied", 403):
        s3.get_object(Bucket="photos-private", Key="a")


def test_a_users_key_for_one_bucket_works_with_a_default_rclone(site, tmp_path):
    site.client(site.cluster.add_user("dora")).create_bucket(Bucket="doras")
    keys = site.console.new_key("user?name=dora", access="write", others="doras")
    copy_with_default_rclone(site.url, keys, "doras", tmp_path)


def test_roots_key_for_one_bucket_gets_its_own_user(site):
    keys = site.console.new_key(access="read", bucket="photos", description="gallery")
    assert client_of(site, "sts", keys).get_caller_identity()["Arn"].endswith(":user/gallery")
    assert site.client(keys).get_object(Bucket="photos", Key="a")["Body"].read() == b"data"
    assert "Give each application its own key" in site.console.get("keys")


def test_a_mistake_in_the_form_creates_no_key(site):
    before = site.console.get("keys").count("<li>")
    for form, problem in [
        ({"access": "read"}, "at least one bucket"),
        ({"access": "all", "bucket": "photos"}, "choose read or write"),
        ({"access": "write", "others": "photos*"}, "is not a bucket name"),
        ({"access": "all", "until": "2001-01-01"}, "in the past"),
        ({"access": "all", "description": "x" * 257}, "at most 256 bytes"),
        ({"access": "write", "bucket": "photos"}, "Enter a name"),
        ({"access": "write", "bucket": "photos", "description": "my app"}, "A user name must"),
        ({"access": "write", "others": "fotos", "description": "app"}, "fotos does not exist"),
        ({"access": "write", "bucket": "photos", "description": "app", "until": "2001-01-01"}, "in the past"),
    ]:
        response = site.console.post("keys", do="key", **form)
        assert response.status_code == 400 and problem in response.text, form
        assert f'value="{form["access"]}" checked' in response.text
    assert site.console.get("keys").count("<li>") == before
    assert "app" not in [user["UserName"] for user in client_of(site, "iam", site.keys).list_users()["Users"]]


@pytest.mark.full
def test_a_users_key_stays_within_the_users_permissions_and_policy_budget(site):
    iam = client_of(site, "iam", site.keys)
    iam.create_user(UserName="ben")
    own = {"Effect": "Allow", "Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/ben"}
    iam.put_user_policy(UserName="ben", PolicyName="own", PolicyDocument=json.dumps({"Statement": [own]}))
    console = Console(site.url, site.console.new_key("user?name=ben", access="all"))
    with error("AccessDenied", 403):
        site.client(console.new_key(access="read", bucket="photos")).get_object(Bucket="photos", Key="a")
    many = [f"{number:063}" for number in range(55)]
    for _ in range(3):
        console.new_key(access="read", bucket=many)
    assert "32768 bytes in total" in console.post("keys", do="key", access="read", bucket=many).text


def test_an_overlong_key_is_a_client_error(site):
    def upload(method, key, **query):
        query |= {"bucket": "photos", "key": key}
        headers = {"x-csrf-token": site.console.token}
        return site.console.session.request(method, f"{site.console.url}/upload", params=query, headers=headers)

    longest = "é" * 512
    assert upload("PUT", longest).ok
    for response in [upload("PUT", longest + "x"), upload("POST", longest + "x", uploads="")]:
        assert response.status_code == 400 and "KeyTooLongError" in response.text


def test_the_object_pages_of_a_public_bucket_say_so(site):
    def notices():
        return [
            "This bucket is public" in site.console.get(page, bucket="photos", key="a")
            for page in ["objects", "object"]
        ]

    assert notices() == [False, False]
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"}
    site.root.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Statement": [public]}))
    assert notices() == [True, True]
    site.root.put_public_access_block(Bucket="photos", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    assert notices() == [False, False]


def test_settings_cards_show_values(site):
    s3, bucket = site.root, {"Bucket": "cards"}
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True, ObjectOwnership="ObjectWriter", ACL="public-read")
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 2}}}
    s3.put_object_lock_configuration(**bucket, ObjectLockConfiguration=lock)
    rule = {"ID": "logs", "Status": "Disabled", "Filter": {}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration={"Rules": [rule]})
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": [{"Key": key, "Value": "1"} for key in "abcde"]})
    s3.put_bucket_cors(
        **bucket, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
    )
    s3.put_bucket_website(**bucket, WebsiteConfiguration={"IndexDocument": {"Suffix": "é" * 61}})
    s3.put_bucket_metrics_configuration(**bucket, Id="all", MetricsConfiguration={"Id": "all"})
    encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    s3.put_bucket_encryption(**bucket, ServerSideEncryptionConfiguration=encryption)
    assert site.console.post("settings?bucket=cards&of=quota", do="save", objects="5").ok
    page = site.console.get("settings", bucket="cards")
    assert ">configured<" not in page
    cards = re.findall(r'>([^<]*)</a></h2><p class="value"><strong>(.*?)</strong>(.*?)</p>', page)
    assert {title: state + values for title, state, values in cards if state + values not in ["Off", "Not set"]} == {
        "Quota": "On · 5 objects",
        "Deduplication and compression": "Off · new objects are encrypted",
        "Lifecycle": "Off · (inactive) logs: deletes after 30 days",
        "Versioning": "On",
        "Object Lock": "On · GOVERNANCE, 2 years",
        "Encryption": "On · AES256",
        "Tags": "Set · a=1 · b=1 · c=1 · d=1 · …",
        "Ownership": "Set · ObjectWriter",
        "Access control list": "Set · AllUsers: READ",
        "CORS": "On · *",
        "Website": "On · " + "é" * 60 + "…",
        "Metrics": "Set · all",
    }
