"""Tags of objects and buckets, what policies make of them, and what is said of configurations that no bucket has."""

import json
import uuid

import boto3
import botocore
import pytest

from harness.expect import error
from harness.tools import run


@pytest.fixture
def other(cluster, service):
    """Another user's client, and its ARN."""
    name = f"tagger-{uuid.uuid4().hex[:8]}"
    return service.client(cluster.add_user(name)), f"arn:aws:iam::000000000000:user/{name}"


def tag_set(**tags):
    return {"TagSet": [{"Key": key, "Value": value} for key, value in sorted(tags.items())]}


def tags(s3, bucket, key):
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]}


def allow(s3, bucket, arn, actions, condition=None):
    statement = {"Effect": "Allow", "Principal": {"AWS": arn}, "Action": actions, "Resource": f"arn:aws:s3:::{bucket}/*"}
    if condition:
        statement["Condition"] = condition
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def test_objects_have_the_tags_that_they_were_given(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"body", Tagging="colour=dark%20red&empty=")
    assert tags(s3, bucket, "k") == {"colour": "dark red", "empty": ""}
    etag = s3.head_object(Bucket=bucket, Key="k")["ETag"]
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging=tag_set(a="1"))
    got = s3.get_object(Bucket=bucket, Key="k")
    assert (got["TagCount"], got["ETag"], got["Body"].read()) == (1, etag, b"body")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    s3.copy_object(Bucket=bucket, Key="own", CopySource=f"{bucket}/k", TaggingDirective="REPLACE", Tagging="b=2")
    assert (tags(s3, bucket, "copy"), tags(s3, bucket, "own")) == ({"a": "1"}, {"b": "2"})
    s3.delete_object_tagging(Bucket=bucket, Key="k")
    assert tags(s3, bucket, "k") == {} and "TagCount" not in s3.head_object(Bucket=bucket, Key="k")
    with error("NoSuchKey", 404):
        s3.get_object_tagging(Bucket=bucket, Key="other")


def test_what_can_be_no_tags_is_refused(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"")
    for refused, code in [
        (tag_set(**{f"k{number}": "" for number in range(11)}), "BadRequest"),
        (tag_set(**{"k" * 129: ""}), "InvalidTag"),
        (tag_set(k="v" * 257), "InvalidTag"),
        (tag_set(**{"aws:k": ""}), "InvalidTag"),
        ({"TagSet": 2 * [{"Key": "k", "Value": "v"}]}, "InvalidTag"),
    ]:
        with error(code, 400):
            s3.put_object_tagging(Bucket=bucket, Key="k", Tagging=refused)
    with error("InvalidArgument", 400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"new", Tagging="a=1&a=2")
    assert s3.head_object(Bucket=bucket, Key="k")["ContentLength"] == 0


def test_the_tags_of_an_object_say_who_may_read_it(s3, bucket, other):
    client, arn = other
    s3.put_object(Bucket=bucket, Key="public", Body=b"x", Tagging="security=public")
    s3.put_object(Bucket=bucket, Key="private", Body=b"x", Tagging="security=private")
    s3.put_object(Bucket=bucket, Key="none", Body=b"x")
    condition = {"StringEquals": {"s3:ExistingObjectTag/security": "public"}}
    allow(s3, bucket, arn, ["s3:GetObject", "s3:PutObjectTagging"], condition)
    assert "TagCount" not in client.get_object(Bucket=bucket, Key="public"), "who may not read them is not told"
    for key in ["private", "none"]:
        for refused in [
            lambda: client.get_object(Bucket=bucket, Key=key),
            lambda: client.copy_object(Bucket=bucket, Key="mine", CopySource=f"{bucket}/{key}"),
            lambda: client.put_object_tagging(Bucket=bucket, Key=key, Tagging=tag_set(security="public")),
        ]:
            with error("AccessDenied", 403):
                refused()
    client.put_object_tagging(Bucket=bucket, Key="public", Tagging=tag_set(security="private"))
    with error("AccessDenied", 403):
        client.get_object(Bucket=bucket, Key="public")


def test_who_puts_an_object_gives_it_the_tags_that_a_policy_wants(s3, bucket, other):
    client, arn = other
    condition = {"StringEquals": {"s3:RequestObjectTag/project": "x"}, "ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["project"]}}
    allow(s3, bucket, arn, ["s3:PutObject", "s3:PutObjectTagging"], condition)
    client.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="project=x")
    client.put_object_tagging(Bucket=bucket, Key="k", Tagging=tag_set(project="x"))
    for tagging in [None, "project=y", "project=x&more=1"]:
        with error("AccessDenied", 403):
            client.put_object(Bucket=bucket, Key="k", Body=b"y", **({"Tagging": tagging} if tagging else {}))
    for refused in [tag_set(project="y"), tag_set(project="x", more="1"), tag_set()]:
        with error("AccessDenied", 403):
            client.put_object_tagging(Bucket=bucket, Key="k", Tagging=refused)
    assert tags(s3, bucket, "k") == {"project": "x"}
    allow(s3, bucket, arn, ["s3:PutObject"])
    with error("AccessDenied", 403):
        client.put_object(Bucket=bucket, Key="k", Body=b"y", Tagging="project=x")


def test_a_bucket_has_up_to_fifty_tags(s3, bucket, service):
    with error("NoSuchTagSet", 404):
        s3.get_bucket_tagging(Bucket=bucket)
    fifty = tag_set(**{f"key{number}": "ä" for number in range(50)})
    s3.put_bucket_tagging(Bucket=bucket, Tagging=fifty)
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == fifty["TagSet"]
    with error("BadRequest", 400):
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": fifty["TagSet"] + [{"Key": "z", "Value": ""}]})
    aws = ["aws", "s3api", "--output", "text"]
    assert "key7" in run(*aws, "get-bucket-tagging", "--bucket", bucket, env=service.environment()).stdout
    s3.delete_bucket_tagging(Bucket=bucket)
    with error("NoSuchTagSet", 404):
        s3.get_bucket_tagging(Bucket=bucket)


def test_what_no_bucket_has_is_said_as_s3_says_it(s3, bucket):
    assert s3.get_bucket_request_payment(Bucket=bucket)["Payer"] == "BucketOwner"
    assert "Status" not in s3.get_bucket_accelerate_configuration(Bucket=bucket)
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=bucket)
    assert set(s3.get_bucket_notification_configuration(Bucket=bucket)) == {"ResponseMetadata"}
    for kind in ["analytics", "inventory", "metrics", "intelligent_tiering"]:
        listed = getattr(s3, f"list_bucket_{kind}_configurations")(Bucket=bucket)
        assert listed["IsTruncated"] is False
        with error("NoSuchConfiguration", 404):
            getattr(s3, f"get_bucket_{kind}_configuration")(Bucket=bucket, Id="x")
    for ask, code in [
        (s3.get_bucket_encryption, "ServerSideEncryptionConfigurationNotFoundError"),
        (s3.get_bucket_website, "NoSuchWebsiteConfiguration"),
        (s3.get_bucket_lifecycle_configuration, "NoSuchLifecycleConfiguration"),
        (s3.get_object_lock_configuration, "ObjectLockConfigurationNotFoundError"),
        (s3.get_bucket_replication, "ReplicationConfigurationNotFoundError"),
    ]:
        with error(code, 404):
            ask(Bucket=bucket)
        with error("NoSuchBucket", 404):
            ask(Bucket=f"{bucket}-other")


def test_nobody_in_particular_is_told_tags_where_a_policy_says_so(s3, bucket, service):
    config = botocore.config.Config(signature_version=botocore.UNSIGNED, s3={"addressing_style": "path"})
    nobody = boto3.client("s3", endpoint_url=service.url, region_name="us-east-1", config=config)
    s3.put_object(Bucket=bucket, Key="k", Body=b"", Tagging="a=1")
    with error("AccessDenied", 403):
        nobody.get_object_tagging(Bucket=bucket, Key="k")
    allow(s3, bucket, "*", "s3:GetObjectTagging")
    assert tags(nobody, bucket, "k") == {"a": "1"}


def test_a_copy_with_another_redirect_has_no_label_of_its_source(s3, bucket):
    source = {"Bucket": bucket, "Key": "a"}
    s3.put_object(**source, Body=b"x", Tagging="k=v", WebsiteRedirectLocation="/elsewhere")
    s3.copy_object(Bucket=bucket, Key="b", CopySource=source, TaggingDirective="REPLACE")
    assert s3.get_object_tagging(Bucket=bucket, Key="b")["TagSet"] == []
    assert "WebsiteRedirectLocation" not in s3.head_object(Bucket=bucket, Key="b")
