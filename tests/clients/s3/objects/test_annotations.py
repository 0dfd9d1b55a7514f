"""Annotations: named texts beside a version."""

import datetime
import hashlib
import json

import pytest
from harness.expect import error

MIB = 1 << 20


class Object:
    """The calls on the annotations of one key, or of one version of it."""

    def __init__(self, s3, bucket, key="a", **version):
        self.s3, self.at = s3, {"Bucket": bucket, "Key": key, **version}

    def put(self, name, text=b"text", **more):
        return self.s3.put_object_annotation(**self.at, AnnotationName=name, AnnotationPayload=text, **more)

    def get(self, name):
        return self.s3.get_object_annotation(**self.at, AnnotationName=name)["AnnotationPayload"].read()

    def delete(self, name, **more):
        return self.s3.delete_object_annotation(**self.at, AnnotationName=name, **more)

    def all(self):
        listed = self.s3.list_object_annotations(**self.at)["Annotations"]
        return {entry["AnnotationName"]: self.get(entry["AnnotationName"]) for entry in listed}


@pytest.fixture
def a(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"object")
    return Object(s3, bucket)


@pytest.mark.parametrize("size", [1, 16 << 10, MIB])
def test_an_annotation_comes_back_and_leaves_its_object_as_it_was(s3, bucket, a, size):
    before, text = s3.list_objects_v2(Bucket=bucket)["Contents"], b"x" * size
    put = a.put("größe", text, ChecksumAlgorithm="SHA256")
    assert (put["AnnotationName"], put["ETag"]) == ("größe", f'"{hashlib.md5(text).hexdigest()}"')
    got = s3.get_object_annotation(**a.at, AnnotationName="größe", ChecksumMode="ENABLED")
    assert (got["AnnotationPayload"].read(), got["ChecksumSHA256"]) == (text, put["ChecksumSHA256"])
    with error("NoSuchAnnotation", 404):
        a.get("gr")
    a.put("größe", b"other")
    assert a.all() == {"größe": b"other"}
    a.delete("größe")
    a.delete("größe")
    assert a.all() == {} and s3.list_objects_v2(Bucket=bucket)["Contents"] == before


def test_what_is_refused_changes_nothing(s3, bucket, a):
    a.put("n", ObjectIfMatch=s3.head_object(**a.at)["ETag"])
    for code, status, call in [
        ("InvalidAnnotationName", 400, lambda: a.put("AWS.own")),
        ("InvalidAnnotationName", 400, lambda: a.put("a\x01")),
        ("InvalidAnnotationName", 400, lambda: a.put("")),
        ("AnnotationNameTooLong", 400, lambda: a.put("n" * 513)),
        ("UnsupportedMediaType", 415, lambda: a.put("n", b"\xff")),
        ("InvalidRequest", 400, lambda: a.put("n", b"")),
        ("MaxMessageLengthExceeded", 400, lambda: a.put("n", b"x" * (MIB + 1))),
        ("BadDigest", 400, lambda: a.put("n", b"other", ChecksumCRC32="AAAAAA==")),
        ("PreconditionFailed", 412, lambda: a.put("n", b"other", ObjectIfMatch='"other"')),
        ("PreconditionFailed", 412, lambda: a.delete("n", ObjectIfMatch='"other"')),
        ("NoSuchKey", 404, lambda: Object(s3, bucket, "b").put("n")),
        ("NoSuchKey", 404, lambda: Object(s3, bucket, "b").all()),
    ]:
        with error(code, status):
            call()
    assert a.all() == {"n": b"text"}


def test_lists_go_by_prefix_and_in_pages(s3, a):
    for name in ["b.2", "c", "b.1", "a", "b.10"]:
        a.put(name)
    ask = a.at | {"AnnotationPrefix": "b.", "MaxAnnotationResults": 2}
    first = s3.list_object_annotations(**ask)
    last = s3.list_object_annotations(**ask, ContinuationToken=first["NextContinuationToken"])
    assert [entry["AnnotationName"] for entry in first["Annotations"] + last["Annotations"]] == ["b.1", "b.10", "b.2"]
    assert "NextContinuationToken" not in last and last["Annotations"][0]["Size"] == 4


def test_they_stay_with_their_version(s3, bucket, a):
    a.put("n")
    s3.put_object(**a.at, Body=b"more", WriteOffsetBytes=6)
    s3.rename_object(Bucket=bucket, Key="b", RenameSource="a")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    new = s3.put_object(Bucket=bucket, Key="b", Body=b"new")["VersionId"]
    current, old = Object(s3, bucket, "b"), Object(s3, bucket, "b", VersionId="null")
    assert (current.put("new")["ObjectVersionId"], old.put("old")["ObjectVersionId"]) == (new, "null")
    assert (list(current.all()), list(old.all())) == (["new"], ["n", "old"])


@pytest.mark.parametrize("how", [{}, {"ServerSideEncryption": "aws:kms"}])
def test_a_copy_has_its_own_unless_they_are_excluded(s3, bucket, a, how):
    texts = {f"n{number}": str(number).encode() * size for number, size in enumerate([5, 15_000, 15_000, 15_000, 99_000])}
    for name, text in texts.items():
        a.put(name, text)
    s3.copy_object(**a.at, CopySource=a.at, MetadataDirective="REPLACE", **how)
    s3.copy_object(Bucket=bucket, Key="with", CopySource=a.at)
    s3.copy_object(Bucket=bucket, Key="without", CopySource=a.at, AnnotationDirective="EXCLUDE")
    s3.put_object(**a.at, Body=b"another")
    assert [Object(s3, bucket, key).all() for key in ["a", "with", "without"]] == [{}, texts, {}]


def test_a_lock_keeps_those_that_are_there(s3, bucket, a):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    until = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
    s3.put_object_retention(**a.at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
    a.put("n")
    for change in [a.put, a.delete]:
        with error("AccessDenied", 403):
            change("n")
    s3.meta.events.register(
        "before-sign.s3.DeleteObjectAnnotation",
        lambda request, **_: request.headers.add_header("x-amz-bypass-governance-retention", "true"),
    )
    a.delete("n")
    assert a.all() == {}


def test_who_may_read_an_object_gets_its_annotations_neither_by_asking_nor_by_a_copy(service, s3, bucket, a):
    other = service.client(service.cluster.add_user(bucket))
    other.create_bucket(Bucket=f"{bucket}-own")
    a.put("n")
    allow = {"Effect": "Allow", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    if_open = {"Action": "s3:GetObjectAnnotation", "Condition": {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}}
    statements = [allow | {"Action": ["s3:GetObject", "s3:GetObjectTagging"]}, allow | if_open]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statements}))
    copy = {"Bucket": f"{bucket}-own", "Key": "a", "CopySource": a.at}
    for call in [lambda: Object(other, bucket).get("n"), lambda: other.copy_object(**copy)]:
        with error("AccessDenied", 403):
            call()
    other.copy_object(**copy, AnnotationDirective="EXCLUDE")
    s3.put_object_tagging(**a.at, Tagging={"TagSet": [{"Key": "open", "Value": "yes"}]})
    other.copy_object(**copy)
    assert Object(other, f"{bucket}-own").all() == {"n": b"text"}


def test_a_rename_takes_none_to_where_they_may_be_read(s3, bucket, a):
    a.put("n")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObjectAnnotation", "Resource": f"arn:aws:s3:::{bucket}/a"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": deny}))
    with error("AccessDenied", 403):
        s3.rename_object(Bucket=bucket, Key="open", RenameSource="a")
