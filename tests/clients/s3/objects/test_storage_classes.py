"""Storage classes: what is asked for is shown wherever S3 shows one."""

import pytest
from harness.expect import error

REDUCED = "REDUCED_REDUNDANCY"


def listed(s3, bucket):
    """The class of each key, by every list that there is."""
    lists = [
        s3.list_objects(Bucket=bucket)["Contents"],
        s3.list_objects_v2(Bucket=bucket)["Contents"],
        s3.list_object_versions(Bucket=bucket)["Versions"],
    ]
    classes = [{entry["Key"]: entry["StorageClass"] for entry in entries} for entries in lists]
    assert classes[0] == classes[1] == classes[2]
    return classes[0]


def test_the_class_of_an_object_is_shown_by_all_that_show_it(s3, bucket):
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    s3.put_object(Bucket=bucket, Key="named", Body=b"x", StorageClass="STANDARD")
    tags = {"Tagging": "a=b", "Metadata": {"m": "1"}, "ContentType": "text/plain"}
    s3.put_object(Bucket=bucket, Key="reduced", Body=b"x" * 100_000, StorageClass=REDUCED, **tags)
    assert listed(s3, bucket) == {"plain": "STANDARD", "named": "STANDARD", "reduced": REDUCED}
    assert s3.head_object(Bucket=bucket, Key="reduced")["StorageClass"] == REDUCED
    assert s3.get_object(Bucket=bucket, Key="reduced")["StorageClass"] == REDUCED
    # As in S3: of the default nothing is said.
    assert "StorageClass" not in s3.head_object(Bucket=bucket, Key="plain")
    for key, storage_class in [("plain", "STANDARD"), ("reduced", REDUCED)]:
        facts = s3.get_object_attributes(Bucket=bucket, Key=key, ObjectAttributes=["StorageClass"])
        assert facts["StorageClass"] == storage_class


def test_an_upload_in_parts_has_its_class_from_its_beginning(s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k", StorageClass=REDUCED)["UploadId"]
    assert s3.list_multipart_uploads(Bucket=bucket)["Uploads"][0]["StorageClass"] == REDUCED
    assert s3.list_parts(Bucket=bucket, Key="k", UploadId=upload)["StorageClass"] == REDUCED
    part = s3.upload_part(Bucket=bucket, Key="k", UploadId=upload, PartNumber=1, Body=b"x")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3.complete_multipart_upload(Bucket=bucket, Key="k", UploadId=upload, MultipartUpload=parts)
    assert listed(s3, bucket) == {"k": REDUCED}


@pytest.mark.parametrize("size", [10, 100_000])
def test_a_copy_has_the_class_that_it_is_given_and_not_that_of_its_source(s3, bucket, size):
    s3.put_object(Bucket=bucket, Key="a", Body=b"x" * size, StorageClass=REDUCED)
    source = {"Bucket": bucket, "Key": "a"}
    s3.copy_object(Bucket=bucket, Key="b", CopySource=source)
    s3.copy_object(Bucket=bucket, Key="c", CopySource=source, StorageClass=REDUCED)
    assert listed(s3, bucket) == {"a": REDUCED, "b": "STANDARD", "c": REDUCED}
    # Onto itself, to change nothing but the class.
    s3.copy_object(Bucket=bucket, Key="a", CopySource=source, StorageClass="STANDARD")
    assert listed(s3, bucket)["a"] == "STANDARD"


def test_a_class_that_nobody_would_keep_is_refused(s3, bucket):
    with error("NotImplemented", 501):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass="GLACIER")
    with error("InvalidStorageClass", 400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass="SHINY")
    assert "Contents" not in s3.list_objects_v2(Bucket=bucket)


def test_restore_select_and_torrent_are_refused_as_s3_refuses_them(s3, bucket):
    place = {"Bucket": bucket, "Key": "k"}
    with error("NoSuchKey", 404):
        s3.restore_object(**place, RestoreRequest={"Days": 1})
    s3.put_object(**place, Body=b"a,b")
    with error("InvalidObjectState", 403):
        s3.restore_object(**place, RestoreRequest={"Days": 1})
    formats = {"InputSerialization": {"CSV": {}}, "OutputSerialization": {"CSV": {}}}
    with error("MethodNotAllowed", 405):
        s3.select_object_content(**place, **formats, Expression="select * from S3Object", ExpressionType="SQL")
    with error("MethodNotAllowed", 405):
        s3.get_object_torrent(**place)
