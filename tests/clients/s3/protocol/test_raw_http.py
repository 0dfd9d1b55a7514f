"""The bytes that scripts and older programs depend on, and that HTTP libraries hide."""

import datetime
import hashlib
import os
import re
import shutil

import pytest

from conftest import BINARY, REGION, Process, free_port
from harness.pki import SecureServer
from harness.tools import run, sha256
from harness.wire import HOST, Request, connect, head, send, signature

STORED_HEADERS = {
    "Cache-Control": "no-cache",
    "Content-Disposition": "inline",
    "Content-Encoding": "identity",
    "Content-Language": "eo",
    "Content-Type": "text/plain",
    "Expires": "Thu, 01 Dec 2094 16:00:00 GMT",
    "x-amz-meta-etag": "own",
}
EVERY_RESPONSE = {"Date", "Server", "x-amz-id-2", "x-amz-request-id"}

# Picks out headers and elements as shell scripts usually do: with case-sensitive patterns.
UPLOAD_IN_PARTS = r"""
s3() {
  curl -fsS --aws-sigv4 "aws:amz:$REGION:s3" --user "$KEYS" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"
}
s3 -X PUT "$BUCKET"
split -b 5M -d "$FILE" part
upload=$(s3 -X POST "$BUCKET/file?uploads=" | sed -n 's/.*<UploadId>\(.*\)<\/UploadId>.*/\1/p')
number=0 parts=
for part in part*; do
  number=$((number + 1))
  etag=$(s3 -D - -T "$part" "$BUCKET/file?partNumber=$number&uploadId=$upload" | grep '^ETag: ' | cut -d '"' -f 2)
  parts="$parts<Part><PartNumber>$number</PartNumber><ETag>$etag</ETag></Part>"
done
s3 -d "<CompleteMultipartUpload>$parts</CompleteMultipartUpload>" "$BUCKET/file?uploadId=$upload" > result
s3 -I "$BUCKET/file" | grep -E '^(Content-Length|ETag|Last-Modified): '
s3 -o copy "$BUCKET/file"
"""


def exchange(port, *requests):
    """Sends the requests at once over one bare socket, and returns all bytes until the server closes it."""
    with connect(port) as connection, connection.makefile("rb") as stream:
        connection.sendall(b"".join(each if isinstance(each, bytes) else head(each) + each.body for each in requests))
        return stream.read()


def header_names(response):
    return {line.split(":")[0] for line in response.split(b"\r\n\r\n")[0].decode().split("\r\n")[1:]}


def names_in_response(port, method, target, keys, **headers):
    return header_names(exchange(port, Request(method, target, keys, headers=headers | {"connection": "close"})))


@pytest.mark.both_paths
def test_header_names_are_spelled_as_in_s3(service, bucket):
    port, keys, target = service.port, service.keys, f"/{bucket}/key"
    common = EVERY_RESPONSE | {"Connection", "Content-Length"}
    stored = {name.lower(): value for name, value in STORED_HEADERS.items()} | {"connection": "close"}
    assert common | {"ETag"} <= header_names(exchange(port, Request("PUT", target, keys, b"content", stored)))
    of_object = common | set(STORED_HEADERS) | {"Accept-Ranges", "Content-Security-Policy", "ETag", "Last-Modified"}
    assert names_in_response(port, "GET", target, keys) == of_object
    assert names_in_response(port, "GET", target, keys, range="bytes=1-2") == of_object | {"Content-Range"}
    assert names_in_response(port, "HEAD", target, keys) == of_object - {"Content-Security-Policy"}
    assert {"ETag", "Last-Modified"} <= names_in_response(port, "GET", target, keys, **{"if-none-match": "*"})
    assert names_in_response(port, "GET", target, None) == common | {"Content-Type"}
    assert "Location" in names_in_response(port, "PUT", f"/{bucket}-new", keys)
    assert header_names(exchange(port, b"GET /_cairn/health/live HTTP/1.0\r\n\r\n")) >= {"Content-Length", "Date"}
    assert header_names(exchange(port, b"not HTTP\r\n\r\n")) == (common | {"Content-Type"}) - {"Date"}


def test_the_status_line_of_an_unsatisfiable_range_is_worded_as_in_s3(service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"content")
    request = Request("GET", f"/{bucket}/key", service.keys, headers={"range": "bytes=9-", "connection": "close"})
    assert exchange(service.port, request).startswith(b"HTTP/1.1 416 Requested Range Not Satisfiable\r\n")


def test_a_body_that_looks_like_a_response_is_not_respelled(service, s3, bucket):
    body = b"HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: 0\r\n\r\n" * 20_000
    s3.put_object(Bucket=bucket, Key="key", Body=body)
    download = Request("GET", f"/{bucket}/key", service.keys)
    last = Request("HEAD", f"/{bucket}/key", service.keys, headers={"connection": "close"})
    heads = exchange(service.port, download, download, last).split(body)
    assert [(b"\r\nETag: " in each, each.count(b"\r\n\r\n")) for each in heads] == [(True, 1)] * 3


def test_a_setting_restores_lower_case(cluster, user, s3, bucket, tmp_path):
    s3.put_object(Bucket=bucket, Key="key", Body=b"content")
    port = free_port()
    arguments = ["gateway", "--join", f"127.0.0.1:{cluster.rpc}", "--listen", f"127.0.0.1:{port}"]
    gateway = Process([*arguments, "--header-case", "lower"], cluster.environment, port, tmp_path / "log")
    try:
        names = names_in_response(port, "GET", f"/{bucket}/key", user) | header_names(exchange(port, b"?\r\n\r\n"))
    finally:
        gateway.kill()
    assert {"content-length", "date", "etag"} <= names
    assert all(name.islower() for name in names)


def upload_in_parts(directory, url, keys, **variables):
    """Runs the script on the start of the server's own binary."""
    with open(shutil.which(BINARY), "rb") as program:
        size = (directory / "file").write_bytes(program.read(11 << 20))
    variables |= {"REGION": REGION, "KEYS": f"{keys.access_key}:{keys.secret_key}", "BUCKET": url, "FILE": "file"}
    script = f"cd '{directory}'\n{UPLOAD_IN_PARTS}"
    shown = run("bash", "-eo", "pipefail", "-c", script, env={"PATH": os.environ["PATH"]} | variables).stdout
    assert f"Content-Length: {size}\n" in shown
    assert re.search(r'ETag: "[0-9a-f]{32}-3"', shown) and "Last-Modified: " in shown
    assert sha256(directory / "copy") == sha256(directory / "file")


@pytest.mark.needs("curl")
def test_a_curl_script_uploads_in_parts(service, bucket, tmp_path):
    upload_in_parts(tmp_path, f"{service.url}/{bucket}-new", service.keys)


@pytest.mark.needs("curl")
def test_a_curl_script_uploads_in_parts_over_tls(tmp_path):
    with SecureServer(tmp_path) as server:
        upload_in_parts(tmp_path, f"{server.url}/scripts", server.root, CURL_CA_BUNDLE=str(server.ca))


def test_only_a_folder_marker_needs_no_length(service, s3, bucket):
    def put(key, **headers):
        request = Request("PUT", f"/{bucket}/{key}", service.keys, headers={"content-length": None} | headers)
        return send(service.port, request).status

    s3.put_object(Bucket=bucket, Key="file", Body=b"content")
    assert (put("folder/"), put("file"), put("folder/new")) == (200, 411, 411)
    assert put("framed/", **{"x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER"}) == 411
    sizes = {entry["Key"]: entry["Size"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]}
    assert sizes == {"file": 7, "folder/": 0}


def put_signing_only_host_and_date(service, target, signed_hash, sent_headers):
    time = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
    covered = {"host": HOST, "x-amz-date": time}
    signed = signature(Request("PUT", target, service.keys), target, covered, signed_hash, time)
    credential = f"{service.keys.access_key}/{time[:8]}/{REGION}/s3/aws4_request"
    authorization = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders=host;x-amz-date, Signature={signed}"
    headers = covered | sent_headers | {"authorization": authorization}
    response = send(service.port, Request("PUT", target, None, b"content", headers))
    return re.search(b"<Code>(.*)</Code>", response.body)[1].decode() if response.body else response.status


def test_the_payload_hash_need_not_be_a_signed_header_and_is_still_verified(service, s3, bucket):
    right, wrong, unsigned = hashlib.sha256(b"content").hexdigest(), hashlib.sha256().hexdigest(), "UNSIGNED-PAYLOAD"
    for key, signed_hash, sent_hash, other_headers, expected in [
        ("hashed", right, right, {}, 200),
        ("unsigned", unsigned, unsigned, {}, 200),
        ("other-body", wrong, wrong, {}, "XAmzContentSHA256Mismatch"),
        ("other-hash", wrong, right, {}, "SignatureDoesNotMatch"),
        ("downgraded", wrong, unsigned, {}, "SignatureDoesNotMatch"),
        ("other-header", right, right, {"x-amz-meta-added": "1"}, "AccessDenied"),
    ]:
        headers = {"x-amz-content-sha256": sent_hash} | other_headers
        assert put_signing_only_host_and_date(service, f"/{bucket}/{key}", signed_hash, headers) == expected, key
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["hashed", "unsigned"]
