"""Lifecycle and event configurations as Terraform, MinIO's clients and AWS's documentation write them."""

import shutil

import pytest

from conftest import Service
from harness.expect import error
from harness.tools import eventually
from migration.test_mc import Mc
from s3.buckets.test_events import ARN, Telling, rule, tell
from s3.buckets.test_listen import lines, listen
from s3.protocol.test_hostile import send


@pytest.fixture(scope="module")
def telling(tmp_path_factory):
    telling = Telling(tmp_path_factory.mktemp("forms"))
    yield telling
    telling.stop()


@pytest.fixture(scope="module")
def service(telling):
    return Service(telling.gateway.url, telling.gateway.port, telling.add_user("anna"), telling)


def put_rule(s3, bucket, rule, **options):
    rules = [{"ID": "rule", "Status": "Enabled"} | rule]
    return s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules}, **options)


@pytest.mark.parametrize(
    "given, stored",
    [
        ({"Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": False}}, None),
        ({"Filter": {}, "Expiration": {"Days": 9, "ExpiredObjectDeleteMarker": False}}, {"Expiration": {"Days": 9}}),
        ({"Expiration": {"Days": 9}}, None),
        ({"Filter": {}, "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 2}}, None),
    ],
)
def test_lifecycle_forms_are_accepted_and_returned(s3, bucket, given, stored):
    put_rule(s3, bucket, given)
    expected = (stored or given) | {"ID": "rule", "Status": "Enabled", "Filter": {"Prefix": ""}}
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [expected]


def test_the_minimum_size_for_transitions_is_returned(s3, bucket):
    name, days = "TransitionDefaultMinimumObjectSize", {"Filter": {}, "Expiration": {"Days": 9}}
    for value in ["varies_by_storage_class", "all_storage_classes_128K"]:
        assert put_rule(s3, bucket, days, **{name: value})[name] == value
        assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)[name] == value
    with error("InvalidArgument", 400):
        put_rule(s3, bucket, days, **{name: "other"})


def test_a_rule_without_days_keeps_the_newest_versions(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    ids = [s3.put_object(Bucket=bucket, Key="key")["VersionId"] for _ in range(5)]
    put_rule(s3, bucket, {"NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 2}})

    def versions():
        return [version["VersionId"] for version in s3.list_object_versions(Bucket=bucket)["Versions"]]

    eventually(lambda: len(versions()) <= 3)
    assert versions() == ids[:1:-1]


RULE = "<Rule><Status>Enabled</Status><Expiration><Days>{}</Days></Expiration></Rule>"


@pytest.mark.parametrize(
    "setting, root, content, named",
    [
        ("lifecycle", "LifecycleConfiguration", RULE.format(1) + RULE.format("x"), "/Rule[2]/Expiration/Days "),
        ("lifecycle", "LifecycleConfiguration", "<Rule><Filter/></Rule>", "needs a Status"),
        ("lifecycle", "Lifecycle", "", "must be LifecycleConfiguration"),
        ("cors", "CORSConfiguration", "<CORSRule><Origin>*</Origin></CORSRule>", "/CORSRule/Origin "),
        ("website", "WebsiteConfiguration", "<IndexDocument/>", "/IndexDocument "),
        ("notification", "NotificationConfiguration", "<Queue/>", "NotificationConfiguration/Queue "),
        ("tagging", "Tagging", "<TagSet><Tag><Key>a</Key><Key>b</Key></Tag></TagSet>", "/Tag/Key[2] "),
        ("versioning", "VersioningConfiguration", "<Status>On</Status>", "element Status "),
        ("logging", "BucketLoggingStatus", "<LoggingEnabled><Target/></LoggingEnabled>", "/Target "),
        ("encryption", "ServerSideEncryptionConfiguration", "<Rule><Other/></Rule>", "/Rule/Other "),
        ("publicAccessBlock", "PublicAccessBlockConfiguration", "<BlockPublicAcls>1</Block>", "/BlockPublicAcls "),
        ("metrics&id=a", "MetricsConfiguration", "", "MetricsConfiguration/Id is missing"),
        ("object-lock", "ObjectLockConfiguration", "<Rules/>", "ObjectLockConfiguration/Rules "),
    ],
)
def test_malformed_xml_names_the_element(service, bucket, setting, root, content, named):
    response = send(service, "PUT", f"/{bucket}?{setting}", body=f"<{root}>{content}</{root}>".encode())
    assert "<Code>MalformedXML<" in response.text and named in response.text, response.text


def test_event_filters_match_encoded_and_literal_keys(telling, s3, bucket):
    rules = [
        rule("one", "ObjectCreated:*", id="partition", prefix="dt%3D1/"),
        rule("one", "ObjectCreated:*", id="files", prefix="my+files/", suffix=".c++"),
    ]
    tell(s3, bucket, *rules)
    assert s3.get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"] == rules
    for key in ["dt=2/a", "my files/a.c", "dt=1/a", "dt%3D1/a", "my files/a.c++", "my+files/a.c++"]:
        s3.put_object(Bucket=bucket, Key=key)
    records = telling.one.wait_for(bucket, 4, seconds=20)
    assert {record["s3"]["object"]["key"]: record["s3"]["configurationId"] for record in records} == {
        "dt%3D1/a": "partition",
        "dt%253D1/a": "partition",
        "my+files/a.c%2B%2B": "files",
        "my%2Bfiles/a.c%2B%2B": "files",
    }


PHOTO = {"Key": "photo", "ContentType": "image/png", "Metadata": {"camera-model": "x1"}}
METADATA = {"content-type": "image/png", "X-Amz-Meta-Camera-Model": "x1"}


def test_events_have_the_content_type_and_user_metadata(telling, s3, bucket):
    tell(s3, bucket, rule("one", "ObjectCreated:*"))
    s3.put_object(Bucket=bucket, **PHOTO)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/photo")
    for record in telling.one.wait_for(bucket, 2):
        found = record["s3"]["object"]
        assert (found["contentType"], found["userMetadata"]) == ("image/png", METADATA)


def test_a_listener_gets_metadata_only_of_objects_that_it_may_read(service, s3, bucket):
    deny = f'"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::{bucket}/secret"'
    s3.put_bucket_policy(Bucket=bucket, Policy=f'{{"Statement": {{{deny}}}}}')
    with listen(service, bucket) as response:
        events = filter(None, lines(response))
        s3.put_object(Bucket=bucket, **PHOTO)
        s3.put_object(Bucket=bucket, **PHOTO | {"Key": "secret"})
        readable, secret = (next(events)[0]["s3"]["object"] for _ in range(2))
    assert readable["userMetadata"] == METADATA
    assert secret["key"] == "secret" and not {"userMetadata", "contentType"} & set(secret)


def test_read_events_are_accepted_only_with_other_events(s3, bucket):
    tell(s3, bucket, rule("one", "ObjectCreated:*", "ObjectAccessed:*"))
    with error("NotImplemented", 501):
        tell(s3, bucket, rule("one", "ObjectAccessed:*"))


@pytest.mark.full
@pytest.mark.skipif(shutil.which("mc") is None, reason="mc is not installed")
def test_mc_event_add_works_with_its_defaults(telling, service, s3, bucket, tmp_path):
    mc = Mc(service, service.keys, tmp_path)
    mc("event", "add", f"c/{bucket}", ARN.format("two"))
    s3.put_object(Bucket=bucket, Key="key")
    assert telling.two.wait_for(bucket, 1)[0]["eventName"] == "ObjectCreated:Put"
    mc("event", "rm", f"c/{bucket}", ARN.format("two"))
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket=bucket)
