"""Every way to write an object needs the same permissions for an ACL and for tags, under the same conditions."""

import re
import urllib.parse

import botocore.exceptions
import pytest
import requests

from harness.authorization import Guest, create_bucket, finish_upload, set_policy
from harness.expect import error
from s3.access.test_acls import stranger

BASIC = ["s3:PutObject", "s3:GetObject", "s3:GetObjectTagging", "s3:DeleteObject", "s3:ListBucket"]


@pytest.fixture(scope="module")
def guest(service):
    return Guest.create(service)


@pytest.fixture(scope="module")
def console(service, guest):
    """Posts a form to the console as the guest."""
    url = f"{service.url}/_cairn/console"
    with requests.Session() as session:
        session.headers["Origin"] = service.url
        page = session.post(
            f"{url}/login", data={"access_key": guest.keys.access_key, "secret_key": guest.keys.secret_key}
        )
        token = re.search(r'name="csrf" value="([^"]+)"', page.text)[1]
        yield lambda path, **form: session.post(f"{url}/{path}", data=form | {"csrf": token}, allow_redirects=False)


class Writer:
    """Each public method writes `key` as the guest, with an `ACL` or with `Tagging`."""

    def __init__(self, owner, guest, console, bucket):
        self.owner, self.s3, self.post_to_console, self.bucket = owner, guest.s3, console, bucket

    def succeeds(self, way, **options):
        try:
            getattr(self, way)("key", **options)
        except botocore.exceptions.ClientError as refused:
            assert refused.response["Error"]["Code"] == "AccessDenied"
        is_there = "Contents" in self.owner.list_objects_v2(Bucket=self.bucket, Prefix="key")
        self.owner.delete_object(Bucket=self.bucket, Key="key")
        return is_there

    def _source(self, **options):
        self.owner.put_object(Bucket=self.bucket, Key="source", Body=b"x", **options)
        return f"{self.bucket}/source"

    def put(self, key, **options):
        self.s3.put_object(Bucket=self.bucket, Key=key, **options)

    def append(self, key, **options):
        self.put(key, WriteOffsetBytes=0, **options)

    def multipart(self, key, **options):
        finish_upload(self.s3, self.s3.create_multipart_upload(Bucket=self.bucket, Key=key, **options))

    def copy_replacing(self, key, **options):
        self.s3.copy_object(
            Bucket=self.bucket, Key=key, CopySource=self._source(), TaggingDirective="REPLACE", **options
        )

    def copy_sharing(self, key, **options):
        self.s3.copy_object(Bucket=self.bucket, Key=key, CopySource=self._source(**options))

    def copy_bytes(self, key, **options):
        self.s3.copy_object(Bucket=self.bucket, Key=key, CopySource=self._source(**options), ChecksumAlgorithm="SHA256")

    def rename(self, key, **options):
        self._source(**options)
        self.s3.rename_object(Bucket=self.bucket, Key=key, RenameSource="source")

    def form(self, key, ACL=None, Tagging=None):
        fields = {"acl": ACL} if ACL else {}
        if Tagging:
            tags = "".join(
                f"<Tag><Key>{name}</Key><Value>{value}</Value></Tag>" for name, value in urllib.parse.parse_qsl(Tagging)
            )
            fields["tagging"] = f"<Tagging><TagSet>{tags}</TagSet></Tagging>"
        form = self.s3.generate_presigned_post(
            self.bucket, key, fields, [{name: value} for name, value in fields.items()]
        )
        assert requests.post(form["url"], data=form["fields"], files={"file": b"x"}, timeout=60).status_code in (
            204,
            403,
        )

    def console(self, key, **options):
        self._source(**options)
        self.post_to_console("copy", do="copy", bucket=self.bucket, key="source", into=self.bucket, to=key)


SET_ACLS = ["put", "append", "multipart", "copy_replacing", "rename", "form"]
SET_TAGS = [*SET_ACLS, "copy_sharing", "copy_bytes", "console"]


@pytest.fixture
def writer(s3, guest, console):
    return Writer(s3, guest, console, create_bucket(s3, ObjectOwnership="ObjectWriter"))


@pytest.mark.parametrize("way", SET_ACLS)
def test_an_acl_needs_put_object_acl(s3, guest, writer, way):
    set_policy(s3, writer.bucket, guest.statement("Allow", BASIC))
    assert writer.succeeds(way, ACL="private") and writer.succeeds(way, ACL="bucket-owner-full-control")
    assert not writer.succeeds(way, ACL="public-read")
    set_policy(s3, writer.bucket, guest.statement("Allow", [*BASIC, "s3:PutObjectAcl"]))
    assert writer.succeeds(way, ACL="public-read")


@pytest.mark.parametrize("way", SET_TAGS)
def test_tags_need_put_object_tagging(s3, guest, writer, way):
    set_policy(s3, writer.bucket, guest.statement("Allow", BASIC))
    assert writer.succeeds(way)
    assert not writer.succeeds(way, Tagging="a=b")
    set_policy(s3, writer.bucket, guest.statement("Allow", [*BASIC, "s3:PutObjectTagging"]))
    assert writer.succeeds(way, Tagging="a=b")


def test_an_anonymous_upload_needs_the_same_permissions(service, s3):
    bucket, nobody = create_bucket(s3, ObjectOwnership="ObjectWriter"), stranger(service)
    set_policy(s3, bucket, {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject"})
    nobody.put_object(Bucket=bucket, Key="k")
    for options in [{"ACL": "public-read"}, {"Tagging": "a=b"}]:
        with error("AccessDenied", 403):
            nobody.put_object(Bucket=bucket, Key="k", **options)


@pytest.mark.parametrize("way", SET_TAGS)
@pytest.mark.sample(3)
def test_conditions_see_the_tags_that_the_object_ends_up_with(s3, guest, writer, way):
    def on_class(effect, operator, value):
        return guest.statement(effect, "s3:PutObject", {operator: {"s3:RequestObjectTag/class": value}})

    others = guest.statement("Allow", [*BASIC[1:], "s3:PutObjectTagging"])
    put = guest.statement("Allow", "s3:PutObject")
    for statements, untagged in [
        ([put, on_class("Deny", "StringEquals", "internal")], True),
        ([put, on_class("Deny", "StringNotEquals", "public")], False),
        ([on_class("Allow", "StringEquals", "public")], False),
    ]:
        set_policy(s3, writer.bucket, others, *statements)
        taggings = ["class=public", "class=internal", "class=public&CLASS=internal"]
        results = [writer.succeeds(way, Tagging=tagging) for tagging in taggings]
        assert [*results, writer.succeeds(way)] == [True, False, False, untagged], statements


def test_conditions_see_the_tags_of_an_upload_and_of_an_object_that_grows(s3, bucket, guest):
    internal = guest.statement("Deny", "s3:PutObject", {"StringEquals": {"s3:RequestObjectTag/class": "internal"}})
    set_policy(s3, bucket, guest.statement("Allow", "s3:*"), internal)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="class=internal")
    with error("AccessDenied", 403):
        guest.s3.put_object(Bucket=bucket, Key="k", Body=b"y", WriteOffsetBytes=1)
    with error("AccessDenied", 403):
        finish_upload(guest.s3, s3.create_multipart_upload(Bucket=bucket, Key="k", Tagging="class=internal"))


def test_existing_tags_that_differ_only_in_case_must_all_satisfy_an_allow(s3, bucket, guest):
    set_policy(
        s3, bucket, guest.statement("Allow", "s3:GetObject", {"StringEquals": {"s3:ExistingObjectTag/class": "public"}})
    )
    s3.put_object(Bucket=bucket, Key="k", Tagging="class=internal&CLASS=public")
    with error("AccessDenied", 403):
        guest.s3.get_object(Bucket=bucket, Key="k")


def test_the_bucket_owners_deny_on_tags_applies_to_objects_that_others_own(service, s3, guest):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter")
    deny = {"Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObjectAcl"]}
    deny["Condition"] = {"StringEquals": {"s3:ExistingObjectTag/scan": "infected"}}
    set_policy(s3, bucket, guest.statement("Allow", "s3:Put*"), deny)
    for key in ["clean", "infected"]:
        guest.s3.put_object(Bucket=bucket, Key=key, Body=b"x", ACL="public-read", Tagging=f"scan={key}")
    for reader in [stranger(service), guest.s3, s3, service.client(service.cluster.root)]:
        assert reader.get_object(Bucket=bucket, Key="clean")["Body"].read() == b"x"
        with error("AccessDenied", 403):
            reader.get_object(Bucket=bucket, Key="infected")
    with error("AccessDenied", 403):
        guest.s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/infected", TaggingDirective="REPLACE")
    with error("AccessDenied", 403):
        guest.s3.put_object_acl(Bucket=bucket, Key="infected", ACL="private")


def test_a_condition_on_tags_does_not_stop_the_bucket_owner_from_tagging_others_objects(s3, guest):
    bucket = create_bucket(s3, ObjectOwnership="ObjectWriter")
    deny = guest.statement("Deny", "s3:GetObject", {"StringEquals": {"s3:ExistingObjectTag/scan": "infected"}})
    set_policy(s3, bucket, guest.statement("Allow", "s3:PutObject"), deny)
    guest.s3.put_object(Bucket=bucket, Key="k")
    guest.s3.get_object(Bucket=bucket, Key="k")
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging={"TagSet": [{"Key": "scan", "Value": "infected"}]})
    with error("AccessDenied", 403):
        guest.s3.get_object(Bucket=bucket, Key="k")
