"""Each limit that has a flag, at a gateway that was given low ones: what is within it passes, and the rest is told why."""

import socket

import pytest
import requests

from conftest import Process, Service, free_port
from harness.expect import error
from s3.protocol.test_hostile import lines_of, send, signed

FLAGS = """--max-headers 20 --max-header-size 4KiB --max-url-length 1KiB --max-xml-size 1KiB --max-xml-depth 4
    --max-parts 2 --open-uploads-per-user 2 --header-timeout 3s --body-timeout 3s --max-object-size 12MiB""".split()


@pytest.fixture(scope="module")
def service(cluster, tmp_path_factory):
    port = free_port()
    arguments = ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{cluster.rpc}", *FLAGS]
    gateway = Process(arguments, cluster.environment, port, tmp_path_factory.mktemp("limits") / "log")
    yield Service(gateway.url, port, cluster.add_user("limited"), cluster)
    gateway.stop()


def test_heads_and_urls(service, bucket):
    def get(prefix=1, headers=1, size=1):
        return send(service, "GET", f"/{bucket}?prefix={'p' * prefix}", {f"x-{n}": "v" * size for n in range(headers)})

    assert get(prefix=900, headers=10, size=200).status_code == 200
    assert "longer than 1024 bytes" in get(prefix=1_000).text
    assert "<MaxHeadersAllowed>20<" in get(headers=21).text
    assert "<MaxSizeAllowed>4096<" in get(size=4_096).text


def test_documents(service, bucket):
    def put(inside):
        text = f"<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value>{inside}</Tag></TagSet></Tagging>"
        return send(service, "PUT", f"/{bucket}?tagging", body=text.encode())

    assert put(" " * 900).ok
    assert "MaxMessageLengthExceeded" in put(" " * 1_000).text
    assert "more than 4 elements deep" in put("<a><b/></a>").text


def test_parts_and_open_uploads(cluster, service, s3, bucket):
    place = {"Bucket": bucket, "Key": "k"}
    first, _ = (place | {"UploadId": s3.create_multipart_upload(**place)["UploadId"]} for _ in range(2))
    with error("InvalidRequest", 400) as told:
        s3.create_multipart_upload(**place)
    assert "You have too many open multipart uploads: the limit is 2." in str(told.value)
    part = s3.upload_part(**first, PartNumber=2, Body=b"a")
    with error("InvalidArgument", 400):
        s3.upload_part(**first, PartNumber=3, Body=b"a")
    s3.complete_multipart_upload(**first, MultipartUpload={"Parts": [{"PartNumber": 2, "ETag": part["ETag"]}]})
    # What another user begins in the bucket counts against that one.
    Service(cluster.server.url, cluster.server.port, cluster.root, cluster).client().create_multipart_upload(**place)
    last = place | {"UploadId": s3.create_multipart_upload(**place)["UploadId"]}
    with error("InvalidArgument", 400):
        s3.upload_part_copy(**last, PartNumber=3, CopySource=place)
    s3.put_object(Bucket=bucket, Key="log", Body=b"a")
    s3.put_object(Bucket=bucket, Key="log", Body=b"b", WriteOffsetBytes=1)
    with error("TooManyParts", 400):
        s3.put_object(Bucket=bucket, Key="log", Body=b"c", WriteOffsetBytes=2)


def test_open_uploads_are_counted_across_all_groups(cluster, service):
    s3 = service.client(cluster.add_user("spread"))
    names = [f"spread-{number}" for number in range(8)]
    for name in names:
        s3.create_bucket(Bucket=name)
    for name in names[:2]:
        s3.create_multipart_upload(Bucket=name, Key="k")
    for name in names:
        with error("InvalidRequest", 400):
            s3.create_multipart_upload(Bucket=name, Key="k")


def test_a_head_and_a_body_that_stand_still(service, bucket):
    # Half of what the defaults would wait.
    head, body = (socket.create_connection(("127.0.0.1", service.port), timeout=30) for _ in range(2))
    with head, body:
        head.sendall(b"GET / HTTP/1.1\r\nHost:")
        headers = signed(service, "PUT", f"/{bucket}/k", {"Content-Length": "2"}, b"ab")
        body.sendall(f"PUT /{bucket}/k HTTP/1.1\r\n{lines_of(headers)}\r\na".encode())
        assert head.makefile("rb").read() == b""
        assert b"<Code>RequestTimeout</Code>" in body.makefile("rb").read()


def test_a_body_of_unknown_length_is_bounded_and_checked(service, s3, bucket):
    def put(body, said=None):
        target = f"/{bucket}/k"
        headers = signed(service, "PUT", target, body=said or body)
        return requests.put(service.url + target, data=iter([body]), headers=headers, timeout=120)

    most = bytes(range(256)) * (12 << 12)
    assert put(b"").ok and put(most).ok
    assert "EntityTooLarge" in put(most + b"x").text
    assert "XAmzContentSHA256Mismatch" in put(b"sent", b"signed").text
    with socket.create_connection(("127.0.0.1", service.port), timeout=60) as cut:
        headers = lines_of(signed(service, "PUT", f"/{bucket}/k", body=b"cut"))
        cut.sendall(f"PUT /{bucket}/k HTTP/1.1\r\n{headers}Transfer-Encoding: chunked\r\n\r\n3\r\ncut\r\n".encode())
        cut.shutdown(socket.SHUT_WR)
        assert not cut.recv(100).startswith(b"HTTP/1.1 200")
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == most
