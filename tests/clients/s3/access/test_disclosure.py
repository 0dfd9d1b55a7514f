"""No response reveals what needs another permission."""

import datetime

import pytest
import requests

from harness.authorization import Guest, create_bucket, set_policy
from harness.expect import error

OVERRIDES = ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"]


@pytest.fixture(scope="module")
def guest(service):
    return Guest.create(service)


def test_a_write_only_user_learns_nothing_about_an_object_by_appending(s3, bucket, guest):
    set_policy(s3, bucket, guest.statement("Allow", "s3:PutObject"))
    s3.put_object(Bucket=bucket, Key="pin", Body=b"4711")
    s3.put_object(Bucket=bucket, Key="empty")
    for key, offset in [("pin", 0), ("pin", 3), ("pin", 4), ("pin", 5), ("empty", 0), ("missing", 1)]:
        with error("AccessDenied", 403):
            guest.s3.put_object(Bucket=bucket, Key=key, WriteOffsetBytes=offset)
    guest.s3.put_object(Bucket=bucket, Key="new", Body=b"x", WriteOffsetBytes=0)
    set_policy(s3, bucket, guest.statement("Allow", ["s3:PutObject", "s3:GetObject"]))
    assert guest.s3.put_object(Bucket=bucket, Key="pin", Body=b"x", WriteOffsetBytes=4)["Size"] == 5


def test_write_on_a_bucket_does_not_allow_appending_to_an_unreadable_object(s3, guest):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter", ACL="public-read-write")
    s3.put_object(Bucket=bucket, Key="pin", Body=b"4711")
    with error("AccessDenied", 403):
        guest.s3.put_object(Bucket=bucket, Key="pin", WriteOffsetBytes=4)
    for offset in [0, 1]:
        guest.s3.put_object(Bucket=bucket, Key="own", Body=b"x", WriteOffsetBytes=offset)


def test_lock_headers_need_the_permissions_that_read_the_lock(s3, guest):
    bucket = create_bucket(s3, ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until, "ObjectLockLegalHoldStatus": "ON"}
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", **lock)
    for actions, shown in [
        ([], set()),
        (["s3:GetObjectRetention"], {"ObjectLockMode", "ObjectLockRetainUntilDate"}),
        (["s3:GetObjectLegalHold"], {"ObjectLockLegalHoldStatus"}),
    ]:
        set_policy(s3, bucket, guest.statement("Allow", ["s3:GetObject", *actions]))
        for read in [guest.s3.get_object, guest.s3.head_object]:
            assert read(Bucket=bucket, Key="k").keys() & lock.keys() == shown


def test_the_tag_count_is_shown_only_with_the_permission_to_read_tags(s3, guest):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter")
    set_policy(s3, bucket, guest.statement("Allow", "s3:PutObject"))
    guest.s3.put_object(Bucket=bucket, Key="k")
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    with error("AccessDenied", 403):
        guest.s3.get_object_tagging(Bucket=bucket, Key="k")
    assert "TagCount" not in guest.s3.get_object(Bucket=bucket, Key="k")


def test_a_condition_on_an_annotation_confirms_no_guess_at_the_etag(s3, bucket, guest):
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"4711")["ETag"]
    set_policy(s3, bucket, guest.statement("Allow", ["s3:PutObjectAnnotation", "s3:DeleteObjectAnnotation"]))
    place = {"Bucket": bucket, "Key": "k", "AnnotationName": "a"}
    guest.s3.put_object_annotation(**place, AnnotationPayload=b"x")
    for guess in [etag, '"wrong"']:
        with error("AccessDenied", 403):
            guest.s3.put_object_annotation(**place, AnnotationPayload=b"x", ObjectIfMatch=guess)
        with error("AccessDenied", 403):
            guest.s3.delete_object_annotation(**place, ObjectIfMatch=guess)


def test_a_conditional_delete_of_a_version_needs_the_permission_to_read_that_version(s3, bucket, guest):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="k", Body=b"4711")
    s3.put_object(Bucket=bucket, Key="k", Body=b"public")
    version = {"Key": "k", "VersionId": old["VersionId"]}
    guess = {"Objects": [version | {"ETag": '"wrong"'}]}
    for read, code, status in [
        ("s3:GetObject", "AccessDenied", 403),
        ("s3:GetObjectVersion", "PreconditionFailed", 412),
    ]:
        set_policy(s3, bucket, guest.statement("Allow", [read, "s3:DeleteObjectVersion"]))
        with error(code, status):
            guest.s3.delete_object(Bucket=bucket, IfMatch='"wrong"', **version)
        assert guest.s3.delete_objects(Bucket=bucket, Delete=guess)["Errors"][0]["Code"] == code


def test_response_overrides_need_a_signature(service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"<script>", ContentType="text/plain")
    set_policy(s3, bucket, {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"})
    url = f"{service.url}/{bucket}/k"
    assert requests.get(url, timeout=60).headers["Content-Type"] == "text/plain"
    for query in [f"response-{name}=text/html" for name in OVERRIDES] + ["response-content-type="]:
        response = requests.get(f"{url}?{query}", timeout=60)
        assert response.status_code == 400 and "<Code>InvalidRequest</Code>" in response.text, query
        assert requests.head(f"{url}?{query}", timeout=60).status_code == 400, query
    presigned = s3.generate_presigned_url(
        "get_object", {"Bucket": bucket, "Key": "k", "ResponseContentType": "text/html"}
    )
    assert requests.get(presigned, timeout=60).headers["Content-Type"] == "text/html"
