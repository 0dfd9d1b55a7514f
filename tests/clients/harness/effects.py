"""Every way to read an object, write it, tag it and set its ACL. `test_verdicts.py` crosses them with policies.

A way acts on `attempt.key`, which the policy under test guards. It may also use `attempt.other`, on which the caller
may do everything. Requests are sent without boto3, which would take most of the test's time.
"""

import contextlib
import dataclasses
import functools
import hashlib
import html
import http.client
import json
import re
import secrets
import urllib.parse
from collections.abc import Callable

import botocore.auth
import botocore.awsrequest
import botocore.credentials

from conftest import REGION, WEBSITES

EVERYONE = "http://acs.amazonaws.com/groups/global/AllUsers"
TAG = {"x-amz-tagging": "class=marked"}
TAG_XML = "<Tagging><TagSet><Tag><Key>class</Key><Value>marked</Value></Tag></TagSet></Tagging>"
PUBLIC = {"x-amz-acl": "public-read"}
GRANT = {"x-amz-grant-read": f'uri="{EVERYONE}"'}

SIGNERS = {
    "SigV4": lambda credentials: botocore.auth.S3SigV4Auth(credentials, "s3", REGION),
    "presigned SigV4": lambda credentials: botocore.auth.S3SigV4QueryAuth(credentials, "s3", REGION),
    "SigV2": botocore.auth.HmacV1Auth,
    "presigned SigV2": botocore.auth.HmacV1QueryAuth,
}
FORM_SIGNERS = {
    "SigV4": lambda credentials: botocore.auth.S3SigV4PostAuth(credentials, "s3", REGION),
    "SigV2": botocore.auth.HmacV1PostAuth,
}


class Denied(Exception):
    """The server refused a request with AccessDenied."""


@dataclasses.dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def element(self, name):
        return html.unescape(re.search(f"<{name}>(.*?)</{name}>", self.text)[1])


class Caller:
    """An S3 client with a key, a session or no credentials, and with a console login if it has one."""

    def __init__(self, port, credentials=None, console=None):
        self.port, self.console = port, console
        self.credentials = credentials and botocore.credentials.Credentials(*credentials)
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)

    def send(self, method, target, headers=None, body="", signer="SigV4"):
        # The presigner would move a body into the query.
        signed_body = None if signer == "presigned SigV4" else body.encode()
        request = botocore.awsrequest.AWSRequest(method, f"http://127.0.0.1:{self.port}{target}", headers, signed_body)
        if self.credentials and signer:
            SIGNERS[signer](self.credentials).add_auth(request)
        # A presigned URL of Version 2 carries the headers that it signs.
        headers = {} if signer == "presigned SigV2" else dict(request.headers)
        self.connection.request(method, "/" + request.url.split("/", 3)[3], body.encode(), headers)
        response = self.connection.getresponse()
        return Response(response.status, response.headers, response.read().decode("latin-1"))


class Attempt:
    """One use of a way, on keys of its own."""

    def __init__(self, root, caller, bucket):
        self.root, self.caller, self.bucket = root, caller, bucket
        self.folder = f"guarded/{secrets.token_hex(6)}/"
        self.key, self.other = f"{self.folder}key", f"open/{secrets.token_hex(6)}"
        self.secret = secrets.token_hex(8)
        # Texts that only a reader of the object may learn, and all responses that the caller got.
        self.confidential, self.received = [self.secret], ""
        # The state of the object before the caller's first request.
        self.before = None

    def as_root(self, method, key, query="", headers=None, body=""):
        response = self.root.send(method, f"/{self.bucket}/{key}{query}", headers, body)
        assert response.status in (200, 404), response
        return response

    def state(self):
        headers = self.as_root("HEAD", self.key).headers
        return (headers["etag"], headers["content-language"]) if "etag" in headers else None

    def existing(self, headers):
        response = self.as_root("PUT", self.key, "", {"x-amz-meta-secret": self.secret} | headers, self.secret)
        self.before = (response.headers["etag"], None)

    def source(self, headers=None):
        self.as_root("PUT", self.other, "", headers, "source")
        return self.other

    def check(self, status, headers, text):
        self.received += f"{headers}{text}"
        if status == 403:
            # A HEAD has no body, and so no code.
            assert "AccessDenied" in text or not text, text
            raise Denied
        assert status in (200, 204, 206, 303), (status, text[-1500:])

    def s3(self, method, key, query="", headers=None, body="", signer="SigV4"):
        response = self.caller.send(method, f"/{self.bucket}/{key}{query}", headers, body, signer)
        self.check(response.status, response.headers, response.text)
        return response

    def console(self, method, page, query=None, data=None):
        login = self.caller.console
        response = login.session.request(
            method,
            f"{login.home}/{page}",
            params={"bucket": self.bucket} | (query or {}),
            data=data,
            headers={"x-csrf-token": login.csrf},
            allow_redirects=False,
        )
        self.check(response.status_code, response.headers, response.text)
        return Response(response.status_code, response.headers, response.text)

    def was_read(self):
        seen = self.received + self.as_root("GET", self.other).text
        return any(text in seen for text in self.confidential)

    def was_written(self):
        return self.state() != self.before

    def was_tagged(self):
        return "<Value>marked</Value>" in self.as_root("GET", self.key, "?tagging").text

    def was_published(self):
        return EVERYONE in self.as_root("GET", self.key, "?acl").text


# The steps that the ways share. `a` is the attempt.


def copy(a, source, key, headers=None):
    a.s3("PUT", key, "", {"x-amz-copy-source": f"{a.bucket}/{source}"} | (headers or {}))


def rename(a, source, key):
    a.s3("PUT", key, "?renameObject", {"x-amz-rename-source": source})


def multipart(a, key, headers=None, source=None, send=None):
    send = send or a.s3
    upload = send("POST", key, "?uploads", headers).element("UploadId")
    complete(a, key, upload, part(a, key, upload, source, send), send)


def part(a, key, upload, source=None, send=None):
    send, query = send or a.s3, f"?partNumber=1&uploadId={upload}"
    if source:
        return send("PUT", key, query, {"x-amz-copy-source": f"{a.bucket}/{source}"}).element("ETag")
    return send("PUT", key, query, None, "part").headers["etag"]


def complete(a, key, upload, etag, send=None):
    parts = (
        f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    )
    (send or a.s3)("POST", key, f"?uploadId={upload}", None, parts)


def roots_upload(a, *callers_steps):
    """Root starts an upload and takes every step that is not the caller's, so that no earlier refusal hides a hole."""
    upload = a.as_root("POST", a.key, "?uploads").element("UploadId")
    source = a.source() if "copy" in callers_steps else None
    etag = part(a, a.key, upload, source, a.s3 if "part" in callers_steps else a.as_root)
    complete(a, a.key, upload, etag, a.s3 if "complete" in callers_steps else a.as_root)


def form(a, fields=None, signer="SigV4"):
    fields = {"key": a.key} | (fields or {})
    if a.caller.credentials:
        conditions = [{"bucket": a.bucket}, *({name: value} for name, value in fields.items())]
        request = botocore.awsrequest.AWSRequest("POST", "/")
        request.context["s3-presign-post-fields"] = fields
        request.context["s3-presign-post-policy"] = {"expiration": "2999-01-01T00:00:00Z", "conditions": conditions}
        FORM_SIGNERS[signer](a.caller.credentials).add_auth(request)
    body = "".join(
        f'--boundary\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in (fields | {"file": "form"}).items()
    )
    a.s3("POST", "", "", {"content-type": "multipart/form-data; boundary=boundary"}, f"{body}--boundary--\r\n", None)


def attributes(a):
    a.confidential.append(hashlib.md5(a.secret.encode()).hexdigest())
    a.s3("GET", a.key, "?attributes", {"x-amz-object-attributes": "ETag"})


def list_metadata(a, listing):
    # The listing itself is allowed. It leaves out the metadata of objects that the caller may not read.
    query = f"?{listing}&metadata=true&prefix={urllib.parse.quote(a.folder, safe='')}"
    if "<UserMetadata>" not in a.s3("GET", "", query).text:
        raise Denied


def website(a):
    response = a.caller.send("GET", f"/{a.key}", {"host": f"{a.bucket}.{WEBSITES}"})
    a.check(response.status, response.headers, response.text)


def acl_document(a):
    owner = a.as_root("GET", a.key, "?acl").element("ID")
    kind = 'xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group"'
    grant = f"<Grant><Grantee {kind}><URI>{EVERYONE}</URI></Grantee><Permission>READ</Permission></Grant>"
    policy = f"<Owner><ID>{owner}</ID></Owner><AccessControlList>{grant}</AccessControlList>"
    a.s3("PUT", a.key, "?acl", None, f"<AccessControlPolicy>{policy}</AccessControlPolicy>")


def console_transfer(a, action, source, key):
    a.console("POST", action, data={"do": action, "bucket": a.bucket, "key": source, "into": a.bucket, "to": key})


def console_upload(a, method, key, query="", headers=None, body=""):
    parameters = dict(urllib.parse.parse_qsl(query.removeprefix("?"), keep_blank_values=True))
    return a.console(method, "upload", {"key": key} | parameters, body)


def console_edit(a, action, values):
    """Posts a form of the object's page, with `values` in the fields whose names end with its keys."""
    page = a.console("GET", "object", {"key": a.key}).text
    [markup] = [markup for markup in page.split("<form")[1:] if f'name="do" value="{action}"' in markup]
    fields = [("do", action)]
    for control in re.findall("<input [^>]*>", markup.partition("</form>")[0]):
        found = {name: html.unescape(value) for name, value in re.findall(r'(\w+)="([^"]*)"', control)}
        if found.get("type") != "checkbox":
            typed = [value for end, value in values.items() if found["name"].endswith(end)]
            fields.append((found["name"], typed[0] if typed else found.get("value", "")))
    a.console("POST", "object", {"key": a.key}, fields)


def console_restore(a):
    # The copy of a multipart object has another ETag, which shows that it was written.
    multipart(a, a.key, send=a.as_root)
    a.before = a.state()
    a.console("POST", "object", {"key": a.key}, {"do": "restore", "version": "null"})


def console_share(a):
    page = a.console("POST", "object", {"key": a.key}, {"do": "share", "seconds": "3600"}).text
    link = html.unescape(re.search('id="shared" readonly value="([^"]+)"', page)[1])
    response = a.caller.send("GET", "/" + link.split("/", 3)[3], signer=None)
    a.check(response.status, response.headers, response.text)


@contextlib.contextmanager
def snapshot(a):
    """Root keeps a snapshot, whose name this yields."""
    name, path = secrets.token_hex(4), f"/_cairn/history/{a.bucket}/snapshots"
    assert a.root.send("POST", path, body=json.dumps({"name": name})).status == 200
    try:
        yield name
    finally:
        assert a.root.send("DELETE", f"{path}/{name}").status == 200


def transfer(a, route, **request):
    response = a.caller.send("POST", f"/_cairn/history/{a.bucket}/{route}", body=json.dumps(request))
    a.check(response.status, response.headers, response.text)
    for failure in json.loads(response.text)["failures"]:
        assert failure["code"] == "AccessDenied", failure
        raise Denied


def restore(a, name):
    a.root.send("DELETE", f"/{a.bucket}/{a.key}")
    a.before = None
    transfer(a, "restore", to=name, prefix=a.key, no_undo=True)


def restore_deleted(a):
    with snapshot(a) as name:
        restore(a, name)


def read_by_restore(a, name):
    restore(a, name)
    a.received += a.as_root("GET", a.key).text


def read_by_fork(a, name):
    try:
        transfer(a, "fork", name=f"fork-{name}", at=name)
    finally:
        a.received += a.root.send("GET", f"/fork-{name}/{a.key}").text


def in_view(read):
    def act(a, name):
        bucket, a.bucket = a.bucket, f"{a.bucket}_at_{name}"
        try:
            read(a)
        finally:
            a.bucket = bucket

    return act


def copy_from_view(a, name, query=""):
    return a.s3("PUT", a.other, query, {"x-amz-copy-source": f"{a.bucket}_at_{name}/{a.key}"})


def part_from_view(a, name):
    upload = a.s3("POST", a.other, "?uploads").element("UploadId")
    complete(a, a.other, upload, copy_from_view(a, name, f"?partNumber=1&uploadId={upload}").element("ETag"))


# The ways to read an object of the named snapshot. The restore comes last, because it changes the object.
PAST_READS = {
    "GetObject": in_view(lambda a: a.s3("GET", a.key)),
    "GetObject of a version": in_view(lambda a: a.s3("GET", a.key, "?versionId=null")),
    "HeadObject": in_view(lambda a: a.s3("HEAD", a.key)),
    "GetObjectAttributes": in_view(attributes),
    "ListObjectsV2 with metadata": in_view(lambda a: list_metadata(a, "list-type=2")),
    "CopyObject": copy_from_view,
    "UploadPartCopy": part_from_view,
    "fork": read_by_fork,
    "restore": read_by_restore,
}


@dataclasses.dataclass
class Way:
    # Starts with the names of the operations in `gateway/protocol/src/table/mod.rs` that it covers, if it calls S3.
    name: str
    act: Callable[[Attempt], object]
    # What the caller must have: "credentials", "console" or "no credentials".
    needs: str | None = None
    # The headers of an object that root stores under the key first.
    existing: dict[str, str] | None = None

    def is_open_to(self, caller):
        has = {"credentials": caller.credentials, "console": caller.console, "no credentials": not caller.credentials}
        return self.needs is None or bool(has[self.needs])


def signed(name, method, headers=None, body=""):
    """One request, with each kind of signature. A caller without credentials sends the first one unsigned."""
    return [
        Way(
            f"{name}, {signer}",
            lambda a, signer=signer: a.s3(method, a.key, "", headers, body, signer),
            None if signer == "SigV4" else "credentials",
        )
        for signer in SIGNERS
    ]


def creating(label, headers, fields=None):
    """The ways to create an object with these headers, or with these fields of a form."""
    replace = {"x-amz-tagging-directive": "REPLACE"}
    forms = [("SigV4", None), ("SigV2", "credentials")] if fields is not None else []
    return [
        *signed(f"PutObject {label}", "PUT", headers, "new"),
        Way(f"PutObject {label}, append at 0", lambda a: a.s3("PUT", a.key, "", headers | offset(0), "new")),
        Way(f"CopyObject {label}", lambda a: copy(a, a.source(), a.key, headers | replace)),
        Way(f"CreateMultipartUpload {label}", lambda a: multipart(a, a.key, headers)),
        *(
            Way(f"PostObject {label}, {name}", lambda a, name=name: form(a, fields, name), needs)
            for name, needs in forms
        ),
    ]


def offset(length):
    return {"x-amz-write-offset-bytes": str(length)}


def console_transfers(source, key, actions=("copy", "move")):
    return [
        Way(f"console {action}", lambda a, action=action: console_transfer(a, action, source(a), key(a)), "console")
        for action in actions
    ]


READS = [
    dataclasses.replace(way, existing=TAG | {"content-type": "image/png" if "preview" in way.name else "text/plain"})
    for way in [
        *signed("GetObject", "GET"),
        Way("GetObject of a range", lambda a: a.s3("GET", a.key, "", {"range": "bytes=0-99"})),
        Way("GetObject of a part", lambda a: a.s3("GET", a.key, "?partNumber=1")),
        Way("GetObject of a version", lambda a: a.s3("GET", a.key, "?versionId=null")),
        Way("HeadObject", lambda a: a.s3("HEAD", a.key)),
        Way("GetObjectAttributes", attributes),
        Way("ListObjectsV2 with metadata", lambda a: list_metadata(a, "list-type=2")),
        Way("ListObjectVersions with metadata", lambda a: list_metadata(a, "versions=")),
        Way("CopyObject", lambda a: copy(a, a.key, a.other)),
        Way("CopyObject of a version", lambda a: copy(a, f"{a.key}?versionId=null", a.other)),
        Way("UploadPartCopy", lambda a: multipart(a, a.other, source=a.key)),
        Way("RenameObject", lambda a: rename(a, a.key, a.other)),
        Way("website", website, "no credentials"),
        *(
            Way(f"console {page}", lambda a, page=page: a.console("GET", page, {"key": a.key}), "console")
            for page in ["download", "preview", "object", "compare"]
        ),
        Way("console zip", lambda a: a.console("GET", "zip", {"folder": a.folder}), "console"),
        Way("console link", console_share, "console"),
        *console_transfers(lambda a: a.key, lambda a: a.other),
    ]
]

WRITES = [
    *creating("of a new key", {}, {}),
    Way("PutObject over an object", lambda a: a.s3("PUT", a.key, "", None, "new"), existing={}),
    Way("PutObject, append", lambda a: a.s3("PUT", a.key, "", offset(len(a.secret)), "more"), existing={}),
    Way(
        "CopyObject onto itself",
        lambda a: copy(a, a.key, a.key, {"x-amz-metadata-directive": "REPLACE", "content-language": "en"}),
        existing={},
    ),
    Way("UploadPart", lambda a: roots_upload(a, "part")),
    Way("UploadPartCopy", lambda a: roots_upload(a, "part", "copy")),
    Way("CompleteMultipartUpload", lambda a: roots_upload(a, "complete")),
    Way("RenameObject", lambda a: rename(a, a.source(), a.key)),
    Way("snapshot restore", restore_deleted, "credentials", {}),
    Way("console upload", lambda a: console_upload(a, "PUT", a.key, body="new"), "console"),
    Way("console upload in parts", lambda a: multipart(a, a.key, send=functools.partial(console_upload, a)), "console"),
    Way("console metadata", lambda a: console_edit(a, "metadata", {"content-language": "en"}), "console", {}),
    Way("console restore", console_restore, "console"),
    *console_transfers(Attempt.source, lambda a: a.key),
]

TAGGINGS = [
    *creating("with tags", TAG, {"tagging": TAG_XML}),
    Way("PutObjectTagging", lambda a: a.s3("PUT", a.key, "?tagging", None, TAG_XML), existing={}),
    Way(
        "PutObjectTagging of a version",
        lambda a: a.s3("PUT", a.key, "?tagging&versionId=null", None, TAG_XML),
        existing={},
    ),
    Way("CopyObject of a tagged object", lambda a: copy(a, a.source(TAG), a.key)),
    Way("RenameObject of a tagged object", lambda a: rename(a, a.source(TAG), a.key)),
    Way("snapshot restore", restore_deleted, "credentials", TAG),
    Way("console tags", lambda a: console_edit(a, "tags", {".Key": "class", ".Value": "marked"}), "console", {}),
    *console_transfers(lambda a: a.source(TAG), lambda a: a.key),
]

# No policy lets an anonymous caller change the ACL of an existing object.
PUBLICATIONS = [
    *creating("with a canned ACL", PUBLIC, {"acl": "public-read"}),
    *creating("with a grant", GRANT),
    Way("PutObjectAcl, canned", lambda a: a.s3("PUT", a.key, "?acl", PUBLIC), "credentials", {}),
    Way("PutObjectAcl, grant", lambda a: a.s3("PUT", a.key, "?acl", GRANT), "credentials", {}),
    Way("PutObjectAcl, document", acl_document, "credentials", {}),
    Way("PutObjectAcl of a version", lambda a: a.s3("PUT", a.key, "?acl&versionId=null", PUBLIC), "credentials", {}),
    Way("snapshot restore", restore_deleted, "credentials", PUBLIC),
    Way("RenameObject of a public object", lambda a: rename(a, a.source(PUBLIC), a.key)),
    *console_transfers(lambda a: a.source(PUBLIC), lambda a: a.key, ["move"]),
]
