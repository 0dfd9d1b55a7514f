"""MinIO's `metadata=true` of lists, by MinIO's client."""

import json
import re

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import minio
import requests
from s3.protocol.test_hostile import send


def test_a_list_tells_metadata_and_tags(service, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="k", Metadata={"made-by": "older"})
    said = {"Metadata": {"made-by": "<a & b>", "no!name": "x"}, "ContentType": "text/plain", "Tagging": "a=1&b=2"}
    s3.put_object(Bucket=bucket, Key="k", ServerSideEncryption="AES256", **said)
    keys = {"access_key": service.keys.access_key, "secret_key": service.keys.secret_key}
    client = minio.Minio(endpoint=f"127.0.0.1:{service.port}", secure=False, **keys)
    (entry,) = client.list_objects(bucket_name=bucket, include_user_meta=True)
    assert entry.metadata == {"X-Amz-Meta-Made-By": "<a & b>", "content-type": "text/plain"}
    assert entry.tags == {"a": "1", "b": "2"}
    assert not next(client.list_objects(bucket_name=bucket)).metadata
    versions = send(service, "GET", f"/{bucket}?metadata=true&versions=").text
    assert re.findall("<X-Amz-Meta-Made-By>(.*?)<", versions) == ["&lt;a &amp; b&gt;", "older"]


def test_it_tells_no_more_than_may_be_read(service, s3, bucket):
    for key, tags in [("k-closed", ""), ("k-open", "a=1"), ("k-open-but-tagged", "secret=1")]:
        s3.put_object(Bucket=bucket, Key=key, Metadata={"of": key}, Tagging=tags)

    def statement(effect, action, keys="", **conditions):
        return {"Effect": effect, "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}{keys}"} | conditions

    statements = [
        statement("Allow", "s3:ListBucket"),
        statement("Allow", "s3:GetObject", "/k-open*"),
        statement("Deny", "s3:GetObject", "/*", Condition={"StringEquals": {"s3:ExistingObjectTag/secret": "1"}}),
    ]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    page = requests.get(f"{service.url}/{bucket}?list-type=2&metadata=true", timeout=60).text
    assert (page.count("<Key>"), re.findall("<X-Amz-Meta-Of>(.*?)<", page)) == (3, ["k-open"])
    assert "UserTags" not in page


def test_it_cannot_be_added_to_a_url_of_signature_version_2(service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Metadata={"of": "secret"})
    request = botocore.awsrequest.AWSRequest("GET", f"{service.url}/{bucket}/")
    credentials = botocore.credentials.Credentials(service.keys.access_key, service.keys.secret_key)
    botocore.auth.HmacV1QueryAuth(credentials).add_auth(request)
    page = requests.get(f"{request.url}&list-type=2&metadata=true", timeout=60).text
    assert "secret" not in page and "<Key>k<" in requests.get(request.url, timeout=60).text
