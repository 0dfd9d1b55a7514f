"""`cairn import` through proxies that list as SeaweedFS 4.18 does, or lose answers."""

import contextlib
import http.server
import os
import threading
import urllib.parse

import pytest
import requests

from harness import tools
from migration.test_import import run, stores, versions  # noqa: F401

PAGE = 6
# More than a page lies between `log` and its versions, and between the folders `a/` and `a-x/` and their places in byte order.
KEYS = ["a/b", "a/c/d", "a/c.x", "a-x/1", "a.txt", "gone", "log", "z"]
KEYS += [f"{stem}{number}" for stem in ("a-x-", "gone-", "log.") for number in range(PAGE + 2)]


@contextlib.contextmanager
def proxy(store, answer, name="proxy"):
    """`answer(request, forward)` gives the status, the headers and the body."""
    url = store.service.url

    class Handler(http.server.BaseHTTPRequestHandler):
        server_version = name

        def do_GET(self):
            sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))

            def forward():
                got = requests.request(self.command, url + self.path, headers=dict(self.headers), data=sent, timeout=60)
                return got.status_code, got.headers, got.content

            status, headers, body = answer(self, forward)
            self.send_response(status)
            for header, value in headers.items():
                if header.lower() not in ("server", "date", "transfer-encoding", "connection"):
                    self.send_header(header, value)
            self.end_headers()
            self.wfile.write(body)

        do_HEAD = do_PUT = do_DELETE = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        store.service.url = f"http://127.0.0.1:{server.server_port}"
        try:
            yield
        finally:
            store.service.url = url
            server.shutdown()


def element(name, *children, **fields):
    return f"<{name}>{''.join(children)}{''.join(element(field, str(text)) for field, text in fields.items())}</{name}>"


def seaweedfs(s3, bucket, hidden=None):
    """Answers for the bucket as it is now, whose delete markers must be current. The versions of `hidden` are never listed."""
    listed = s3.list_object_versions(Bucket=bucket)

    def path(one):
        return one["Key"] + ("" if one["VersionId"] == "null" else ".versions")

    stored = sorted(listed.get("DeleteMarkers", []) + listed["Versions"], key=lambda one: path(one).split("/"))
    current = {one["Key"]: one for one in stored if one["IsLatest"] and "ETag" in one}

    def entry(name, one, *more):
        fields = {field: one[field] for field in ("Key", "ETag", "Size", *more) if field in one}
        return element(name, LastModified=one["LastModified"].isoformat(), **fields)

    def list_objects(start):
        page = [entry("Contents", one) for one in current.values()][start:]
        return element("ListBucketResult", *page[:PAGE], IsTruncated=str(len(page) > PAGE).lower(), NextContinuationToken=start + PAGE)

    def list_versions(prefix, delimiter, after, after_id):
        found, is_past = {}, False
        for one in stored:
            key, version = one["Key"], one["VersionId"]
            if not path(one).startswith(prefix) or key == hidden or len(found) > PAGE:
                continue
            if delimiter and "/" in key[len(prefix):]:
                if (folder := key[:key.index("/", len(prefix)) + 1]) > after:
                    found[folder, ""] = element("CommonPrefixes", Prefix=folder)
            elif key > after or key == after and is_past:
                found[key, version] = entry("Version" if "ETag" in one else "DeleteMarker", one, "VersionId")
            is_past |= (key, version) == (after, after_id)
        page = sorted(found, key=lambda item: item[0])[:PAGE]
        more = {"IsTruncated": "true", "NextKeyMarker": page[-1][0], "NextVersionIdMarker": page[-1][1]} if len(found) > PAGE else {}
        return element("ListVersionsResult", *map(found.get, page), **more)

    def answer(request, forward):
        url = urllib.parse.urlsplit(request.path)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        newest = current.get(url.path.removeprefix(f"/{bucket}/"), {})
        if "list-type" in query:
            return 200, {}, list_objects(int(query.get("continuation-token", 0))).encode()
        if "versions" in query:
            asked = (query.get(name, "") for name in ("prefix", "delimiter", "key-marker", "version-id-marker"))
            return 200, {}, list_versions(*asked).encode()
        if request.headers["If-Match"] not in (None, newest.get("ETag")):
            return 412, {}, b""
        if request.command == "HEAD" and "partNumber" in query:
            return 200, {"Content-Length": newest["Size"]}, b""
        return forward()

    return answer


def fill(s3, bucket, keys, versioned):
    s3.create_bucket(Bucket=bucket)
    if versioned:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=os.urandom(8))


@pytest.mark.parametrize("bucket", [pytest.param("flat", marks=pytest.mark.full), "versioned"])
@pytest.mark.full
def test_seaweedfs_is_taken_over_and_proved(stores, tmp_path, bucket):
    old, new = (store.service.client() for store in stores)
    fill(old, bucket, KEYS + ["log", "z"] * PAGE, bucket == "versioned")
    old.delete_object(Bucket=bucket, Key="gone")
    for _ in range(2):
        at = {"Bucket": bucket, "Key": "parts"}
        at["UploadId"] = old.create_multipart_upload(**at)["UploadId"]
        parts = [{"PartNumber": 1}, {"PartNumber": 2}]
        for part, size in zip(parts, [6 << 20, 1]):
            part["ETag"] = old.upload_part(**at, **part, Body=os.urandom(size))["ETag"]
        old.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", tmp_path / "key")
    with proxy(stores[0], seaweedfs(old, bucket), "SeaweedFS 30GB 4.18"):
        run(stores, bucket)
        bodies, markers = versions(old, bucket)
        assert versions(new, bucket) == (bodies, markers)
        new.put_object(Bucket=bucket, Key="a-extra")
        new.delete_object(Bucket=bucket, Key="a.txt")
        told = run(stores, bucket, "--delete", "--overwrite", "--report", tmp_path / "report", "--signing-key", tmp_path / "key")
    assert (told["versions_copied"], told["deleted"]) == (1, 1)
    assert told["compared"]["versions"] == sum(map(len, bodies.values())) + len(markers)


def test_an_unexpected_order_deletes_nothing(stores):
    old, new = (store.service.client() for store in stores)
    fill(old, "disguised", ["a-b", *(f"a/{number}" for number in range(PAGE + 2))], False)
    with proxy(stores[0], seaweedfs(old, "disguised")):
        run(stores, "disguised", "--seaweedfs")
        problems = str(run(stores, "disguised", "--delete", ok=False)["problems"])
    assert "a-b: the source has it" in problems and "--seaweedfs" in problems
    assert versions(new, "disguised") == versions(old, "disguised")


def test_a_history_that_is_not_listed_fails_the_import(stores):
    old = stores[0].service.client()
    fill(old, "hidden", ["a", "b"], True)
    with proxy(stores[0], seaweedfs(old, "hidden", hidden="b"), "SeaweedFS"):
        assert run(stores, "hidden", ok=False)["problems"] == ["hidden: the source has b, but lists no version of it"]


# After a 503 the request is sent again, after a 408 the version is copied again.
@pytest.mark.parametrize("status", [408, 503])
@pytest.mark.parametrize("meanwhile", ["nothing", "written"])
@pytest.mark.sample(3)
def test_a_delete_marker_whose_answer_is_lost_is_made_once(stores, status, meanwhile):
    old, new = (store.service.client() for store in stores)
    bucket, lost = f"lost-{status}-{meanwhile}", []
    at = {"Bucket": bucket, "Key": "key"}
    fill(old, bucket, ["key"], True)
    old.delete_object(**at)
    old.put_object(**at, Body=b"after")

    def lose(request, forward):
        if request.command != "DELETE" or lost:
            return forward()
        lost.append(forward()[0])
        if meanwhile == "written":
            new.put_object(**at, Body=b"theirs")
        return status, {}, b""

    with proxy(stores[1], lose):
        told = run(stores, bucket, ok=meanwhile == "nothing")
    assert lost == [204]
    if meanwhile == "nothing":
        assert told["versions_copied"] == 3 and versions(new, bucket) == versions(old, bucket)
    else:
        assert "modified during the import" in told["problems"][0] and new.get_object(**at)["Body"].read() == b"theirs"
