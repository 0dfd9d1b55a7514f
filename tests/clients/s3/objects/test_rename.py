"""RenameObject, as S3 has it for directory buckets."""

import concurrent.futures
import datetime
import json

import pytest
from harness.expect import error


def keys(s3, bucket):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


@pytest.mark.parametrize("size", [0, 10, 300_000])
def test_a_renamed_object_keeps_all_but_its_key(s3, bucket, size):
    said = {"Metadata": {"m": "1"}, "ContentType": "text/plain", "Tagging": "a=b", "StorageClass": "REDUCED_REDUNDANCY"}
    s3.put_object(Bucket=bucket, Key="dir/ä b+c", Body=b"x" * size, **said)
    before = s3.head_object(Bucket=bucket, Key="dir/ä b+c", ChecksumMode="ENABLED")
    s3.rename_object(Bucket=bucket, Key="new/name", RenameSource="dir/%C3%A4%20b%2Bc")
    assert keys(s3, bucket) == ["new/name"]
    after = s3.head_object(Bucket=bucket, Key="new/name", ChecksumMode="ENABLED")
    del before["ResponseMetadata"], after["ResponseMetadata"]
    assert after == before
    assert read(s3, bucket, "new/name") == b"x" * size
    assert s3.get_object_tagging(Bucket=bucket, Key="new/name")["TagSet"] == [{"Key": "a", "Value": "b"}]
    with error("NoSuchKey", 404):
        s3.rename_object(Bucket=bucket, Key="again", RenameSource="dir/%C3%A4%20b%2Bc")


def test_conditions_are_judged_on_both_ends(s3, bucket):
    tags = {key: s3.put_object(Bucket=bucket, Key=key, Body=key.encode())["ETag"] for key in ["a", "b"]}
    past, future = datetime.datetime(2020, 1, 1), datetime.datetime(2100, 1, 1)
    for conditions in [
        {"DestinationIfNoneMatch": "*"},
        {"DestinationIfMatch": tags["a"]},
        {"DestinationIfUnmodifiedSince": past},
        {"SourceIfMatch": tags["b"]},
        {"SourceIfNoneMatch": tags["a"]},
        {"SourceIfUnmodifiedSince": past},
    ]:
        with error("PreconditionFailed", 412):
            s3.rename_object(Bucket=bucket, Key="b", RenameSource="a", **conditions)
    with error("PreconditionFailed", 412):
        s3.rename_object(Bucket=bucket, Key="none", RenameSource="a", DestinationIfMatch=tags["a"])
    assert keys(s3, bucket) == ["a", "b"]
    good = {"DestinationIfMatch": tags["b"], "SourceIfMatch": tags["a"], "SourceIfUnmodifiedSince": future}
    s3.rename_object(Bucket=bucket, Key="b", RenameSource="a", **good)
    assert keys(s3, bucket) == ["b"] and read(s3, bucket, "b") == b"a"
    s3.rename_object(Bucket=bucket, Key="c", RenameSource=f"/{bucket}/b", DestinationIfNoneMatch="*")
    assert keys(s3, bucket) == ["c"]


def test_a_token_makes_a_rename_once(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"first")
    asked = {"Bucket": bucket, "Key": "b", "RenameSource": "a", "ClientToken": "token-1"}
    s3.rename_object(**asked)
    # Somebody has made the old key anew: the answer that got lost is given again, and nothing is done.
    s3.put_object(Bucket=bucket, Key="a", Body=b"second")
    s3.rename_object(**asked)
    assert read(s3, bucket, "a") == b"second" and read(s3, bucket, "b") == b"first"
    for other in [{"Key": "c"}, {"RenameSource": "b", "Key": "c"}, {"DestinationIfNoneMatch": "*"}]:
        with error("IdempotencyParameterMismatch", 400):
            s3.rename_object(**(asked | other))
    with error("InvalidArgument", 400):
        s3.rename_object(**(asked | {"ClientToken": "t" * 65}))


def test_of_many_who_rename_one_object_one_gets_it(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x")

    def take(number):
        try:
            s3.rename_object(Bucket=bucket, Key=f"to-{number}", RenameSource="a")
            return number
        except s3.exceptions.ClientError as failure:
            assert failure.response["Error"]["Code"] == "NoSuchKey"

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        won = [number for number in pool.map(take, range(16)) if number is not None]
    assert keys(s3, bucket) == [f"to-{number}" for number in won] and len(won) == 1


def test_what_cannot_be_renamed_is_refused(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x")
    for source in ["/other/a", "/a", "/"]:
        with error("InvalidArgument", 400):
            s3.rename_object(Bucket=bucket, Key="b", RenameSource=source)
    with error("InvalidRequest", 400):
        s3.rename_object(Bucket=bucket, Key="a", RenameSource="a")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    with error("InvalidBucketState", 409):
        s3.rename_object(Bucket=bucket, Key="b", RenameSource="a")
    assert keys(s3, bucket) == ["a"]


def test_a_rename_takes_the_right_to_read_to_delete_and_to_put(service, s3, bucket):
    name = f"renamer-{bucket}"
    other = service.client(service.cluster.add_user(name))
    s3.put_object(Bucket=bucket, Key="a", Body=b"x")
    needed = {"s3:GetObject": "a", "s3:DeleteObject": "a", "s3:PutObject": "b"}

    def allow(actions):
        statements = [
            {
                "Effect": "Allow",
                "Principal": {"AWS": f"arn:aws:iam::000000000000:user/{name}"},
                "Action": action,
                "Resource": f"arn:aws:s3:::{bucket}/{needed[action]}",
            }
            for action in actions
        ]
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))

    for missing in needed:
        allow(needed.keys() - {missing})
        with error("AccessDenied", 403):
            other.rename_object(Bucket=bucket, Key="b", RenameSource="a")
    allow(needed)
    # What is in the way of it is nobody's business who may not read it.
    with error("AccessDenied", 403):
        other.rename_object(Bucket=bucket, Key="b", RenameSource="a", DestinationIfMatch="x")
    other.rename_object(Bucket=bucket, Key="b", RenameSource="a")
    assert keys(s3, bucket) == ["b"]
