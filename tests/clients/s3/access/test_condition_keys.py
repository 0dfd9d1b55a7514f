"""A condition key exists only where the operation uses it, and holds the value that the operation uses."""

import dataclasses
import pathlib
import re

import pytest
import requests

from harness.authorization import Guest, create_bucket, document, finish_upload, set_policy
from harness.expect import error
from s3.access.test_iam import client_of
from s3.protocol.test_hostile import signed

ALL_USERS = "http://acs.amazonaws.com/groups/global/AllUsers"
LISTS = "ListObjects ListObjectsV2 ListObjectVersions"
MULTIPART = "CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload"
WRITES = f"PutObject CopyObject PostObject RenameObject {MULTIPART}"
CONDITIONAL = "PutObject CopyObject RenameObject CreateMultipartUpload CompleteMultipartUpload"

# For each key: the parameter or the headers that it is taken from, and the operations that may have it.
KEYS = {
    "s3:prefix": ("prefix=home", {}, LISTS),
    "s3:delimiter": ("delimiter=x", {}, LISTS),
    "s3:max-keys": ("max-keys=1", {}, LISTS),
    "s3:x-amz-acl": ("", {"x-amz-acl": "private"}, f"{WRITES} PutBucketAcl PutObjectAcl"),
    "s3:x-amz-storage-class": ("", {"x-amz-storage-class": "STANDARD"}, WRITES),
    "s3:x-amz-website-redirect-location": ("", {"x-amz-website-redirect-location": "/x"}, WRITES),
    "s3:x-amz-metadata-directive": ("", {"x-amz-metadata-directive": "COPY"}, "CopyObject"),
    "s3:x-amz-object-ownership": ("", {"x-amz-object-ownership": "ObjectWriter"}, ""),
    # With this header, a PutObject is a CopyObject.
    "s3:x-amz-copy-source": ("", {"x-amz-copy-source": "b/k"}, "PutObject CopyObject UploadPart UploadPartCopy"),
    "s3:if-match": ("", {"if-match": "*"}, f"{CONDITIONAL} DeleteObject"),
    "s3:if-none-match": ("", {"if-none-match": "*"}, CONDITIONAL),
    "s3:ObjectCreationOperation": ("", {}, WRITES),
    "s3:object-lock-mode": ("", {}, f"{WRITES} PutObjectRetention"),
    "s3:x-amz-server-side-encryption-customer-algorithm": (
        "",
        {"x-amz-server-side-encryption-customer-algorithm": "AES256"},
        f"{WRITES} UpdateObjectEncryption",
    ),
}


@pytest.fixture(scope="module")
def guest(service):
    return Guest.create(service)


def operations():
    """Name, method, target and marking header of each operation on a bucket, from the page that the table generates."""
    page = (pathlib.Path(__file__).parents[4] / "docs/reference/s3-compatibility.md").read_text()
    rows = re.findall(
        r"^\| (\w+) \| `(\w+) (/BUCKET\S*)`(?: with `(\S+)`)? \| (?!`NotImplemented`)", page, re.MULTILINE
    )
    assert len(rows) > 80
    # No bucket policy decides CreateBucket, and DeleteObjects is decided for each key of its body.
    return [row for row in rows if row[0] not in ("CreateBucket", "DeleteObjects")]


def send(service, keys, method, target, headers=None, session=requests):
    headers = signed(dataclasses.replace(service, keys=keys), method, target, headers)
    return session.request(method, service.url + target, headers=headers, timeout=60)


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.sample(4)
def test_a_key_allows_no_operation_that_does_not_use_it(service, s3, bucket, guest, key):
    parameter, headers, users = KEYS[key]
    s3.put_object(Bucket=bucket, Key="KEY", Body=b"secret")
    set_policy(s3, bucket, guest.statement("Allow", "s3:*", {"Null": {key: "false"}}))
    allowed = []
    with requests.Session() as session:
        for name, method, target, mark in operations():
            if name in users.split():
                continue
            path, _, query = target.replace("BUCKET", bucket).partition("?")
            query = "&".join(part if "=" in part else f"{part}=" for part in [*query.split("&"), parameter] if part)
            sent = headers | ({mark: f"{bucket}/KEY"} if mark else {})
            response = send(service, guest.keys, method, f"{path}?{query}".rstrip("?"), sent, session)
            # A header that the operation does not take may be refused before authorization.
            is_refused = response.status_code == 501 or any(header in response.text for header in headers)
            if response.status_code != 403 and not is_refused and (method, response.status_code) != ("HEAD", 400):
                allowed.append((name, response.status_code))
    assert allowed == []


def test_a_prefix_in_an_identity_policy_allows_listing_and_nothing_else(service, s3, bucket):
    guest, iam = Guest.create(service), client_of(service, "iam", service.cluster.root)
    home = {"Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": {"StringLike": {"s3:prefix": "home/*"}}}
    iam.put_user_policy(UserName=guest.name, PolicyName="home", PolicyDocument=document(home))
    s3.put_object(Bucket=bucket, Key="hr/pay", Body=b"secret")
    guest.s3.list_objects_v2(Bucket=bucket, Prefix="home/")
    for method, target in [("GET", "/hr/pay?"), ("PUT", "/hr/pay?"), ("DELETE", "/hr/pay?"), ("PUT", "?policy=&")]:
        assert send(service, guest.keys, method, f"/{bucket}{target}prefix=home%2F").status_code == 403, (
            method,
            target,
        )


def test_the_keys_of_a_copy_do_not_open_its_source(s3, bucket, guest):
    s3.put_object(Bucket=bucket, Key="source", Body=b"secret")
    set_policy(s3, bucket, guest.statement("Allow", "s3:*", {"StringEquals": {"s3:x-amz-acl": "private"}}))
    guest.s3.put_object(Bucket=bucket, Key="own", ACL="private")
    with error("AccessDenied", 403):
        guest.s3.copy_object(Bucket=bucket, Key="own", CopySource=f"{bucket}/source", ACL="private")


def test_grants_in_a_body_count_as_grants(s3, guest, user):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter")
    s3.put_object(Bucket=bucket, Key="k")
    deny = guest.statement("Deny", "s3:*", {"StringLike": {"s3:x-amz-grant-read": "*AllUsers*"}})
    set_policy(s3, bucket, guest.statement("Allow", "s3:*"), deny)

    def acl(**grantee):
        return {"Owner": {"ID": user.user_id}, "Grants": [{"Grantee": grantee, "Permission": "READ"}]}

    for put, place in [(guest.s3.put_object_acl, {"Key": "k"}), (guest.s3.put_bucket_acl, {})]:
        put(Bucket=bucket, AccessControlPolicy=acl(Type="CanonicalUser", ID=guest.keys.user_id), **place)
        with error("AccessDenied", 403):
            put(Bucket=bucket, AccessControlPolicy=acl(Type="Group", URI=ALL_USERS), **place)


def test_parts_have_the_keys_of_their_upload(service, s3, bucket, guest):
    wanted = {"s3:x-amz-storage-class": "REDUCED_REDUNDANCY", "s3:x-amz-acl": "bucket-owner-full-control"}
    set_policy(s3, bucket, guest.statement("Allow", "s3:PutObject", {"StringEquals": wanted}))
    options = {"StorageClass": "REDUCED_REDUNDANCY", "ACL": "bucket-owner-full-control"}
    standard = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    claimed = {key.removeprefix("s3:"): value for key, value in wanted.items()}
    assert send(service, guest.keys, "PUT", f"/{bucket}/k?partNumber=1&uploadId={standard}", claimed).status_code == 403
    finish_upload(guest.s3, guest.s3.create_multipart_upload(Bucket=bucket, Key="k", **options))


def test_if_match_of_a_deletion_is_about_the_deleted_object(s3, bucket, guest):
    etags = {key: s3.put_object(Bucket=bucket, Key=key, Body=key.encode())["ETag"] for key in "abcd"}
    unconditional = guest.statement("Deny", "s3:DeleteObject", {"Null": {"s3:if-match": "true"}})
    set_policy(s3, bucket, guest.statement("Allow", "s3:*"), unconditional)
    with error("AccessDenied", 403):
        guest.s3.rename_object(Bucket=bucket, Key="b", RenameSource="a", DestinationIfMatch=etags["b"])
    guest.s3.rename_object(Bucket=bucket, Key="b", RenameSource="a", SourceIfMatch=etags["a"])
    result = guest.s3.delete_objects(
        Bucket=bucket, Delete={"Objects": [{"Key": "c", "ETag": etags["c"]}, {"Key": "d"}]}
    )
    assert ([one["Key"] for one in result["Deleted"]], [one["Key"] for one in result["Errors"]]) == (["c"], ["d"])


def test_a_rename_has_the_keys_of_the_object(s3, guest):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter")
    for key, value, option in [
        ("s3:x-amz-acl", "public-read", "ACL"),
        ("s3:x-amz-storage-class", "REDUCED_REDUNDANCY", "StorageClass"),
    ]:
        set_policy(
            s3,
            bucket,
            guest.statement("Allow", "s3:*"),
            guest.statement("Deny", "s3:PutObject", {"StringEquals": {key: value}}),
        )
        s3.put_object(Bucket=bucket, Key="plain")
        s3.put_object(Bucket=bucket, Key="special", **{option: value})
        guest.s3.rename_object(Bucket=bucket, Key="new", RenameSource="plain")
        with error("AccessDenied", 403):
            guest.s3.rename_object(Bucket=bucket, Key="new", RenameSource="special")
