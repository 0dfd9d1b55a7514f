"""Takes boto3 through each kind of fault. Install the wheel, copy this file, and run `pytest retries_example.py`."""

import json

import boto3
import botocore.config
import botocore.exceptions
import pytest


@pytest.fixture
def s3(cairn):
    config = botocore.config.Config(retries={"mode": "standard"}, read_timeout=5)
    return boto3.client("s3", **cairn.boto3_options, config=config)


@pytest.fixture
def fault(cairn):
    return lambda arguments: json.loads(cairn.run("fault", *arguments.split(), "--json"))


def test_an_error_is_retried(s3, cairn_bucket, fault):
    fault("add --operation PutObject --error SlowDown --count 2")
    response = s3.put_object(Bucket=cairn_bucket, Key="key", Body=b"data")
    assert response["ResponseMetadata"]["RetryAttempts"] == 2


def test_a_timeout_is_retried(s3, cairn_bucket, fault):
    fault("add --operation ListObjectsV2 --delay 1m --count 1")
    assert s3.list_objects_v2(Bucket=cairn_bucket)["ResponseMetadata"]["RetryAttempts"] == 1


def test_only_download_file_retries_a_cut_body(s3, cairn_bucket, fault, tmp_path):
    s3.put_object(Bucket=cairn_bucket, Key="key", Body=b"x" * 100_000)
    fault("add --operation GetObject --cut-after 1KiB --count 2")

    # get_object has already returned when the body breaks off, so it cannot retry.
    with pytest.raises(botocore.exceptions.ResponseStreamingError):
        s3.get_object(Bucket=cairn_bucket, Key="key")["Body"].read()

    s3.download_file(cairn_bucket, "key", tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == b"x" * 100_000
    assert fault("list")["rules"][0]["hits"] == 2


def test_a_lost_response_repeats_the_write(s3, cairn_bucket, fault):
    s3.put_bucket_versioning(Bucket=cairn_bucket, VersioningConfiguration={"Status": "Enabled"})
    fault("add --operation PutObject --drop-response --count 1")
    s3.put_object(Bucket=cairn_bucket, Key="key", Body=b"data")
    assert len(s3.list_object_versions(Bucket=cairn_bucket)["Versions"]) == 2
