"""A Deny of a `kms:` action applies to objects under SSE-KMS. No Allow is needed."""

import boto3
import botocore.exceptions
import pytest

from conftest import REGION, Cluster, Service
from harness.authorization import Guest, create_bucket, document, set_policy
from harness.expect import error
from s3.access.test_iam import client_of

HR = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "hr"}
HR_IDS = [
    "hr",
    "alias/hr",
    "key/hr",
    "arn:aws:kms:hr",
    "arn:aws:kms:eu-west-1:111122223333:key/hr",
    "arn:aws:kms:r:1:key/web:hr",
]
ALL_OF_S3 = {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("kms-policies")
    keys = directory / "kms-keys"
    keys.touch(mode=0o600)
    keys.write_text("web: the key of the web site\nhr: the key of the personnel files\n")
    cluster = Cluster(directory, disks=1, CAIRN_KMS_KEY_FILE=str(keys))
    yield Service(cluster.server.url, cluster.server.port, cluster.root, cluster)
    cluster.stop()


@pytest.fixture
def s3(site):
    return site.client()


def guest_with(site, *statements):
    guest = Guest.create(site)
    policy = document(ALL_OF_S3, *statements)
    client_of(site, "iam", site.keys).put_user_policy(UserName=guest.name, PolicyName="p", PolicyDocument=policy)
    return guest


def deny(action, resource="*"):
    return {"Effect": "Deny", "Action": action, "Resource": resource}


def denied_operations(owner, s3):
    """Runs each operation on fresh objects under the key `hr`."""
    bucket, by_default = create_bucket(owner), create_bucket(owner)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "hr"}}
    owner.put_bucket_encryption(Bucket=by_default, ServerSideEncryptionConfiguration={"Rules": [rule]})
    sealed, plain, new = ({"Bucket": bucket, "Key": key} for key in ["sealed", "plain", "new"])
    owner.put_object(**sealed, Body=b"x", **HR)
    owner.put_object_annotation(**sealed, AnnotationName="a", AnnotationPayload=b"x")
    owner.put_object(**plain, Body=b"x", ServerSideEncryption="AES256")
    upload = new | {"UploadId": owner.create_multipart_upload(**new, **HR)["UploadId"]}
    open_upload = new | {"UploadId": owner.create_multipart_upload(**new)["UploadId"]}
    parts = {"Parts": [{"PartNumber": 1, "ETag": owner.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}

    def rekey(place, name):
        s3.update_object_encryption(
            **place, ObjectEncryption={"SSEKMS": {"KMSKeyArn": f"arn:aws:kms:{REGION}:000000000000:key/{name}"}}
        )

    operations = {
        "get": lambda: s3.get_object(**sealed),
        "head": lambda: s3.head_object(**sealed),
        "head checksum": lambda: s3.head_object(**sealed, ChecksumMode="ENABLED"),
        "attributes": lambda: s3.get_object_attributes(**sealed, ObjectAttributes=["Checksum"]),
        "get annotation": lambda: s3.get_object_annotation(**sealed, AnnotationName="a"),
        "put annotation": lambda: s3.put_object_annotation(**sealed, AnnotationName="b", AnnotationPayload=b"x"),
        "get SSE-S3": lambda: s3.get_object(**plain),
        "copy from": lambda: s3.copy_object(**new, CopySource=sealed),
        "copy part from": lambda: s3.upload_part_copy(**open_upload, PartNumber=1, CopySource=sealed),
        "copy to": lambda: s3.copy_object(**new, CopySource=plain, **HR),
        "put": lambda: s3.put_object(**new, **HR),
        "put by default": lambda: s3.put_object(Bucket=by_default, Key="k"),
        "append": lambda: s3.put_object(**sealed, Body=b"y", WriteOffsetBytes=1),
        "create upload": lambda: s3.create_multipart_upload(**new, **HR),
        "upload part": lambda: s3.upload_part(**upload, PartNumber=2, Body=b"x"),
        "list parts": lambda: s3.list_parts(**upload),
        "complete": lambda: s3.complete_multipart_upload(**upload, MultipartUpload=parts),
        "rekey from": lambda: rekey(sealed, "web"),
        "rekey to": lambda: rekey(plain, "hr"),
        "delete": lambda: s3.delete_object(**sealed),
    }
    denied = set()
    for name, operation in operations.items():
        try:
            operation()
        except botocore.exceptions.ClientError as refused:
            assert refused.response["ResponseMetadata"]["HTTPStatusCode"] == 403, (name, refused)
            denied.add(name)
    return denied


BOTH = {"append", "upload part", "put annotation"}
DECRYPT = BOTH | {"get", "head checksum", "attributes", "get annotation", "copy from", "copy part from"}
DECRYPT |= {"list parts", "complete", "rekey from"}
GENERATE = BOTH | {"copy to", "put", "put by default", "create upload", "rekey to"}
HR_ARN = "arn:aws:kms:us-east-1:000000000000:key/hr"


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (deny("iam:*"), set()),
        (deny("kms:*", "arn:aws:kms:*:*:key/other"), set()),
        (deny("kms:*"), DECRYPT | GENERATE),
        (deny("kms:Decrypt", HR_ARN), DECRYPT),
        (deny("kms:GenerateDataKey*", "arn:aws:kms:*:*:alias/hr"), GENERATE),
        (deny("kms:ReEncrypt*", "arn:aws:kms:::hr"), {"rekey from", "rekey to"}),
    ],
    ids=["no kms statement", "another key", "all", "decrypt", "generate", "re-encrypt"],
)
def test_a_deny_stops_the_operations_that_use_the_key(site, s3, statement, expected):
    assert denied_operations(s3, guest_with(site, statement).s3) == expected


def test_no_spelling_of_a_key_avoids_a_deny(site, s3):
    bucket, key = create_bucket(s3), "s3:x-amz-server-side-encryption-aws-kms-key-id"
    for statement in [
        deny("kms:*", HR_ARN),
        {"Effect": "Deny", "Action": "kms:*", "NotResource": "arn:aws:kms:*:*:key/web*"},
        deny("s3:PutObject") | {"Condition": {"StringEquals": {key: HR_ARN}}},
        deny("s3:PutObject") | {"Condition": {"StringNotLike": {key: "arn:aws:kms:*:key/web*"}}},
    ]:
        guest = guest_with(site, statement)
        guest.s3.put_object(
            Bucket=bucket, Key="k", **HR | {"SSEKMSKeyId": "arn:aws:kms:us-east-1:000000000000:key/web"}
        )
        for spelling in HR_IDS:
            with error("AccessDenied", 403):
                guest.s3.put_object(Bucket=bucket, Key="k", **HR | {"SSEKMSKeyId": spelling})


def test_a_session_policy_denies_too_and_needs_no_allow(site, s3):
    bucket, sts = create_bucket(s3), client_of(site, "sts", guest_with(site).keys)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", **HR)

    def read(*statements):
        policy = document(ALL_OF_S3, *statements)
        keys = sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="any", Policy=policy)["Credentials"]
        session = boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"], REGION)
        return session.client("s3", endpoint_url=site.url).get_object(Bucket=bucket, Key="k")["Body"].read()

    assert read() == b"x"
    with error("AccessDenied", 403):
        read(deny("kms:Decrypt"))


def test_update_object_encryption_has_the_key_of_its_body(site, s3):
    bucket, guest = create_bucket(s3), guest_with(site)
    s3.put_object(Bucket=bucket, Key="k", ServerSideEncryption="AES256")
    condition = {"StringEquals": {"s3:x-amz-server-side-encryption-aws-kms-key-id": HR_ARN}}
    set_policy(s3, bucket, guest.statement("Deny", "s3:UpdateObjectEncryption", condition))
    guest.s3.update_object_encryption(
        Bucket=bucket, Key="k", ObjectEncryption={"SSEKMS": {"KMSKeyArn": HR_ARN.replace("/hr", "/web")}}
    )
    with error("AccessDenied", 403):
        guest.s3.update_object_encryption(Bucket=bucket, Key="k", ObjectEncryption={"SSEKMS": {"KMSKeyArn": HR_ARN}})
