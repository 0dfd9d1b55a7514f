"""Versions of objects, as the S3 User Guide has them under "Retaining multiple versions of objects with S3 Versioning"."""

import concurrent.futures

import botocore.exceptions
import pytest
from harness.expect import error


def switch(s3, bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put(s3, bucket, key, body):
    return s3.put_object(Bucket=bucket, Key=key, Body=body)["VersionId"]


def read(s3, bucket, key, **version):
    return s3.get_object(Bucket=bucket, Key=key, **version)["Body"].read()


def versions(s3, bucket, **page):
    """Of the whole bucket, in its order: key, version, whether it is the latest; None in the place of a size for a delete marker."""
    listed = []
    for answer in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, **page):
        both = answer.get("Versions", []) + answer.get("DeleteMarkers", [])
        listed += [(one["Key"], one["VersionId"], one["IsLatest"], one.get("Size")) for one in both]
    return listed


@pytest.fixture
def versioned(s3, bucket):
    switch(s3, bucket, "Enabled")
    return bucket


def test_each_put_makes_a_version_and_every_one_can_be_read(s3, versioned):
    assert s3.get_bucket_versioning(Bucket=versioned)["Status"] == "Enabled"
    # One is inline, one is in chunks.
    bodies = [b"one", b"two" * 100_000, b""]
    ids = [put(s3, versioned, "k", body) for body in bodies]
    assert len(set(ids)) == 3 and "null" not in ids
    assert read(s3, versioned, "k") == b""
    for version, body in zip(ids, bodies):
        assert read(s3, versioned, "k", VersionId=version) == body
        head = s3.head_object(Bucket=versioned, Key="k", VersionId=version)
        assert (head["VersionId"], head["ContentLength"]) == (version, len(body))
    assert s3.head_object(Bucket=versioned, Key="k")["VersionId"] == ids[2]
    expected = [("k", ids[2], True, 0), ("k", ids[1], False, 300_000), ("k", ids[0], False, 3)]
    assert versions(s3, versioned) == expected
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=versioned)["Contents"]] == ["k"]


def test_a_delete_marker_hides_the_object_until_it_is_deleted_itself(s3, versioned):
    first = put(s3, versioned, "k", b"one")
    marked = s3.delete_object(Bucket=versioned, Key="k")
    assert marked["DeleteMarker"] is True and marked["VersionId"] != first
    with error("NoSuchKey", 404) as caught:
        s3.get_object(Bucket=versioned, Key="k")
    headers = caught.value.response["ResponseMetadata"]["HTTPHeaders"]
    assert (headers["x-amz-delete-marker"], headers["x-amz-version-id"]) == ("true", marked["VersionId"])
    with error("MethodNotAllowed", 405) as caught:
        s3.get_object(Bucket=versioned, Key="k", VersionId=marked["VersionId"])
    headers = caught.value.response["ResponseMetadata"]["HTTPHeaders"]
    assert headers["x-amz-delete-marker"] == "true" and "last-modified" in headers
    assert "Contents" not in s3.list_objects_v2(Bucket=versioned)
    assert read(s3, versioned, "k", VersionId=first) == b"one"
    with error("BucketNotEmpty", 409):
        s3.delete_bucket(Bucket=versioned)

    gone = s3.delete_object(Bucket=versioned, Key="k", VersionId=marked["VersionId"])
    assert (gone["DeleteMarker"], gone["VersionId"]) == (True, marked["VersionId"])
    assert read(s3, versioned, "k") == b"one"


def test_deleting_versions_brings_back_the_one_before(s3, versioned):
    ids = [put(s3, versioned, "k", str(number).encode()) for number in range(3)]
    s3.delete_object(Bucket=versioned, Key="k", VersionId=ids[1])
    assert read(s3, versioned, "k") == b"2"
    gone = s3.delete_object(Bucket=versioned, Key="k", VersionId=ids[2])
    assert "DeleteMarker" not in gone and gone["VersionId"] == ids[2]
    assert read(s3, versioned, "k") == b"0"
    with error("NoSuchVersion", 404):
        s3.get_object(Bucket=versioned, Key="k", VersionId=ids[1])
    # What is not there has been deleted.
    s3.delete_object(Bucket=versioned, Key="k", VersionId=ids[1])
    s3.delete_object(Bucket=versioned, Key="k", VersionId=ids[0])
    assert versions(s3, versioned) == []
    s3.delete_bucket(Bucket=versioned)


def test_a_suspended_bucket_has_one_null_version_of_each_key(s3, bucket):
    assert "VersionId" not in s3.put_object(Bucket=bucket, Key="k", Body=b"before")
    switch(s3, bucket, "Enabled")
    kept = put(s3, bucket, "k", b"kept")
    assert read(s3, bucket, "k", VersionId="null") == b"before"
    switch(s3, bucket, "Suspended")
    for body in (b"after", b"later"):
        assert "VersionId" not in s3.put_object(Bucket=bucket, Key="k", Body=body)
    assert s3.head_object(Bucket=bucket, Key="k")["VersionId"] == "null"
    assert versions(s3, bucket) == [("k", "null", True, 5), ("k", kept, False, 4)]
    marked = s3.delete_object(Bucket=bucket, Key="k")
    assert (marked["DeleteMarker"], marked["VersionId"]) == (True, "null")
    assert sorted(versions(s3, bucket)) == sorted([("k", "null", True, None), ("k", kept, False, 4)])
    s3.delete_object(Bucket=bucket, Key="k", VersionId="null")
    assert read(s3, bucket, "k") == b"kept"


def test_delete_objects_says_of_each_what_became_of_it(s3, versioned):
    one, two = put(s3, versioned, "a", b"1"), put(s3, versioned, "b", b"2")
    objects = [{"Key": "a"}, {"Key": "b", "VersionId": two}, {"Key": "c"}]
    deleted = s3.delete_objects(Bucket=versioned, Delete={"Objects": objects})["Deleted"]
    by_key = {entry["Key"]: entry for entry in deleted}
    assert by_key["a"]["DeleteMarker"] is True and by_key["a"]["DeleteMarkerVersionId"] != one
    assert by_key["b"] == {"Key": "b", "VersionId": two}
    # S3 marks what was never there, too.
    assert by_key["c"]["DeleteMarker"] is True
    everything = [{"Key": key, "VersionId": version} for key, version, *_ in versions(s3, versioned)]
    assert len(everything) == 3
    s3.delete_objects(Bucket=versioned, Delete={"Objects": everything, "Quiet": True})
    s3.delete_bucket(Bucket=versioned)


def test_conditions_are_about_the_current_version(s3, versioned):
    put(s3, versioned, "k", b"one")
    with error("PreconditionFailed", 412):
        s3.put_object(Bucket=versioned, Key="k", Body=b"two", IfNoneMatch="*")
    s3.delete_object(Bucket=versioned, Key="k")
    s3.put_object(Bucket=versioned, Key="k", Body=b"two", IfNoneMatch="*")
    etag = s3.head_object(Bucket=versioned, Key="k")["ETag"]
    s3.put_object(Bucket=versioned, Key="k", Body=b"three", IfMatch=etag)
    with error("PreconditionFailed", 412):
        s3.put_object(Bucket=versioned, Key="k", Body=b"four", IfMatch=etag)


def test_an_older_version_can_be_copied_and_becomes_the_newest(s3, versioned):
    large = b"x" * 100_000
    old = put(s3, versioned, "k", large)
    put(s3, versioned, "k", b"new")
    source = {"Bucket": versioned, "Key": "k", "VersionId": old}
    copied = s3.copy_object(Bucket=versioned, Key="k", CopySource=source)
    assert copied["CopySourceVersionId"] == old and copied["VersionId"] not in (old, "null")
    assert read(s3, versioned, "k") == large
    upload = s3.create_multipart_upload(Bucket=versioned, Key="parts")["UploadId"]
    part = s3.upload_part_copy(Bucket=versioned, Key="parts", UploadId=upload, PartNumber=1, CopySource=source)
    assert part["CopySourceVersionId"] == old
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]}
    done = s3.complete_multipart_upload(Bucket=versioned, Key="parts", UploadId=upload, MultipartUpload=parts)
    assert read(s3, versioned, "parts", VersionId=done["VersionId"]) == large


def test_lists_of_versions_go_on_within_a_key_and_past_common_prefixes(s3, versioned):
    for key in ["a/1", "a/2", "b", "c"]:
        for number in range(3):
            put(s3, versioned, key, str(number).encode())
    s3.delete_object(Bucket=versioned, Key="b")
    whole = versions(s3, versioned)
    assert len(whole) == 13
    for size in (1, 2, 5):
        pages = versions(s3, versioned, PaginationConfig={"PageSize": size})
        assert sorted(pages, key=str) == sorted(whole, key=str), size
    page = s3.list_object_versions(Bucket=versioned, Delimiter="/", MaxKeys=2)
    assert page["CommonPrefixes"] == [{"Prefix": "a/"}]
    assert [entry["Key"] for entry in page["DeleteMarkers"]] == ["b"]
    rest = s3.list_object_versions(
        Bucket=versioned, Delimiter="/", KeyMarker=page["NextKeyMarker"], VersionIdMarker=page["NextVersionIdMarker"]
    )
    assert [entry["Key"] for entry in rest["Versions"]] == ["b"] * 3 + ["c"] * 3
    assert [entry["IsLatest"] for entry in rest["Versions"]] == [False, False, False, True, False, False]


def test_who_deletes_page_by_page_misses_no_version(s3, versioned):
    for key in ["a", "b"]:
        for number in range(5):
            put(s3, versioned, key, str(number).encode())
    deleted, start = 0, {}
    while True:
        page = s3.list_object_versions(Bucket=versioned, MaxKeys=3, **start)
        for entry in page["Versions"]:
            s3.delete_object(Bucket=versioned, Key=entry["Key"], VersionId=entry["VersionId"])
            deleted += 1
        if not page["IsTruncated"]:
            break
        start = {"KeyMarker": page["NextKeyMarker"], "VersionIdMarker": page["NextVersionIdMarker"]}
    assert (deleted, versions(s3, versioned)) == (10, [])


def test_versions_have_the_order_in_which_their_puts_were_answered(s3, versioned):
    """One after another in each of several threads: a list must never show a later one as older."""

    def work(thread):
        return [put(s3, versioned, "k", f"{thread}/{number}".encode()) for number in range(10)]

    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        answered = list(threads.map(work, range(4)))
    listed = [version for _, version, *_ in versions(s3, versioned)][::-1]
    assert len(listed) == 40
    for own in answered:
        assert [version for version in listed if version in own] == own


def test_a_configuration_that_s3_would_not_take_is_refused(s3, bucket):
    with error("IllegalVersioningConfigurationException", 400):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={})
    with error("MalformedXML", 400):
        switch(s3, bucket, "Off")
    with error("NotImplemented", 501):
        configuration = {"Status": "Enabled", "MFADelete": "Enabled"}
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=configuration)
    assert "Status" not in s3.get_bucket_versioning(Bucket=bucket)
    with pytest.raises(botocore.exceptions.ClientError):
        s3.get_object(Bucket=bucket, Key="k", VersionId="null")


def test_if_none_match_with_an_etag_is_held_against_the_current_version(s3, versioned):
    place = {"Bucket": versioned, "Key": "k"}
    first = s3.put_object(**place, Body=b"1", IfNoneMatch="none")["ETag"]
    with error("PreconditionFailed", 412):
        s3.put_object(**place, Body=b"2", IfNoneMatch=first)
    with error("NotImplemented", 501):
        s3.put_object(**place, Body=b"2", IfNoneMatch='"*"')
    s3.put_object(**place, Body=b"2")
    s3.put_object(**place, Body=b"3", IfNoneMatch=first)


def test_a_conditional_delete_fails_at_a_delete_marker(s3, versioned):
    place = {"Bucket": versioned, "Key": "k"}
    with error("NoSuchKey", 404):
        s3.delete_object(**place, IfMatch="*")
    etag = s3.put_object(**place)["ETag"]
    s3.delete_object(**place, IfMatch=etag)
    for condition in ("*", etag):
        with error("PreconditionFailed", 412):
            s3.delete_object(**place, IfMatch=condition)


def test_tags_acls_and_attributes_are_those_of_the_version_that_is_named(s3, versioned):
    s3.put_bucket_ownership_controls(Bucket=versioned, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    current = {"Bucket": versioned, "Key": "k"}
    old = current | {"VersionId": put(s3, versioned, "k", b"1")}
    s3.put_object(**current, Body=b"22", Tagging="age=new")

    def seen(which):
        tags = [tag["Value"] for tag in s3.get_object_tagging(**which)["TagSet"]]
        rights = {grant["Permission"] for grant in s3.get_object_acl(**which)["Grants"]}
        return tags, "READ" in rights, s3.get_object_attributes(**which, ObjectAttributes=["ObjectSize"])["ObjectSize"]

    s3.put_object_tagging(**old, Tagging={"TagSet": [{"Key": "age", "Value": "old"}]})
    s3.put_object_acl(**old, ACL="public-read")
    assert (seen(old), seen(current)) == ((["old"], True, 1), (["new"], False, 2))
    s3.delete_object_tagging(**old)
    assert (seen(old), seen(current)) == (([], True, 1), (["new"], False, 2))
