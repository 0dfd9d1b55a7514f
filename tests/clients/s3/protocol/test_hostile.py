"""What nobody sends by accident, byte for byte: each is answered as S3 has it, changes nothing, and is in nobody's way."""

import concurrent.futures
import hashlib
import http.client
import json
import re
import socket
import time
import urllib.parse

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest
import requests

from s3.protocol.test_payloads import BODY, Chunked

CODE = re.compile(rb"<Code>(\w+)</Code>")
# Spares `answers` the wait for silence. Not for tests of whether the server closes by itself.
CLOSE = "Connection: close\r\n"


@pytest.fixture(scope="module", autouse=True)
def still_serves(cluster, user):
    """After all of them no request has panicked, and both processes are the ones that were started."""
    yield
    for process in (cluster.server, cluster.gateway):
        assert process.child.poll() is None
        assert requests.get(f"{process.url}/_cairn/health/ready", timeout=5).status_code == 200
        assert "panicked" not in process.log.read_text()


@pytest.fixture
def old(s3, bucket):
    """An object that nothing here may change."""
    s3.put_object(Bucket=bucket, Key="old", Body=b"old")
    yield f"/{bucket}/old"
    assert s3.get_object(Bucket=bucket, Key="old")["Body"].read() == b"old"


def signed(service, method, target, headers=None, body=b""):
    """The headers of a request that is good, to be harmed."""
    request = botocore.awsrequest.AWSRequest(method, f"{service.url}{target}", headers=headers or {}, data=body)
    credentials = botocore.credentials.Credentials(service.keys.access_key, service.keys.secret_key)
    botocore.auth.S3SigV4Auth(credentials, "s3", "us-east-1").add_auth(request)
    return {"Host": f"127.0.0.1:{service.port}"} | dict(request.headers)


def lines_of(headers):
    return "".join(f"{name}: {value}\r\n" for name, value in headers.items())


def answers(service, data, patience=60):
    """Everything that is answered to some bytes: status and code of each, until the server closes or says no more.

    The first answer may take `patience` seconds.
    """
    found = []
    with socket.create_connection(("127.0.0.1", service.port), timeout=20) as connection:
        connection.sendall(data if isinstance(data, bytes) else data.encode("latin-1"))
        connection.settimeout(patience)
        seen = b""
        try:
            while piece := connection.recv(1 << 16):
                seen += piece
                connection.settimeout(3)
        except OSError:
            pass
    for part in re.split(rb"(?=HTTP/1\.1 \d{3} )", seen)[1:]:
        code = CODE.search(part)
        found.append((int(part[9:12]), code and code[1].decode()))
    return found


def send(service, method, target, headers=None, body=b""):
    return requests.request(
        method, f"{service.url}{target}", headers=signed(service, method, target, headers, body), data=body, timeout=30
    )


LAUGHS = "".join(f'<!ENTITY l{n} "{f"&l{n - 1};" * 10}">' for n in range(1, 10))
BOMBS = {
    "entities": f'<?xml version="1.0"?><!DOCTYPE x [<!ENTITY l0 "ha">{LAUGHS}]><ROOT>&l9;</ROOT>',
    "a file": '<?xml version="1.0"?><!DOCTYPE x [<!ENTITY f SYSTEM "file:///etc/passwd">]><ROOT>&f;</ROOT>',
    "a URL": '<!DOCTYPE ROOT SYSTEM "http://127.0.0.1:1/x.dtd"><ROOT></ROOT>',
    "depth": "<ROOT>" + "<a>" * 5_000 + "</a>" * 5_000 + "</ROOT>",
    "attributes": "<ROOT " + " ".join(f'a{n}="1"' for n in range(5_000)) + "/>",
    "no end": "<ROOT><a",
    "another encoding": '<?xml version="1.0" encoding="UTF-16"?><ROOT><!-- ä --></ROOT>',
}


@pytest.mark.parametrize("bomb", BOMBS)
def test_an_xml_bomb_is_malformed_xml_wherever_a_document_is_read(service, s3, bucket, old, bomb):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="parts")["UploadId"]
    for method, target, root in [
        ("POST", f"/{bucket}?delete", "Delete"),
        ("POST", f"/{bucket}/parts?uploadId={upload}", "CompleteMultipartUpload"),
        ("PUT", f"/{bucket}-new", "CreateBucketConfiguration"),
        ("PUT", f"/{bucket}?ownershipControls", "OwnershipControls"),
        ("PUT", f"/{bucket}?publicAccessBlock", "PublicAccessBlockConfiguration"),
    ]:
        # A bomb that goes off is slow every time, unlike a machine that stalls.
        for _ in range(3):
            begun = time.monotonic()
            answer = send(service, method, target, body=BOMBS[bomb].replace("ROOT", root).encode())
            codes = ("MalformedXML", "MaxMessageLengthExceeded")
            assert answer.status_code == 400 and CODE.search(answer.content)[1].decode() in codes, (target, answer.text)
            assert "root:" not in answer.text
            if time.monotonic() - begun < 2:
                break
        else:
            pytest.fail(f"{target} is slow")
    assert f"{bucket}-new" not in [found["Name"] for found in s3.list_buckets()["Buckets"]]


@pytest.mark.parametrize(
    "framing",
    [
        "Content-Length: 3\r\nContent-Length: 4\r\n",
        "Content-Length: 3, 4\r\n",
        "Content-Length: +3\r\n",
        "Content-Length: -3\r\n",
        "Content-Length: 0x3\r\n",
        "Content-Length : 3\r\n",
        "Content-Length: 99999999999999999999999\r\n",
        "Transfer-Encoding: xchunked\r\n",
        "Transfer-Encoding: chunked, identity\r\n",
        "Transfer-Encoding: identity\r\nContent-Length: 3\r\n",
        "X-A: 1\r\n Content-Length: 3\r\n",
        "X-A: a\0b\r\nContent-Length: 3\r\n",
        "X-A: a\rb\r\nContent-Length: 3\r\n",
        ": 1\r\nContent-Length: 3\r\n",
    ],
)
def test_a_body_whose_length_can_be_read_in_two_ways_is_a_bad_request(service, old, framing):
    headers = lines_of(signed(service, "PUT", old, body=b"new"))
    follower = f"DELETE {old} HTTP/1.1\r\n{lines_of(signed(service, 'DELETE', old))}\r\n"
    assert answers(service, f"PUT {old} HTTP/1.1\r\n{headers}{framing}\r\nnew{follower}") == [(400, "BadRequest")]


def test_what_hides_behind_a_chunked_body_with_a_length_is_no_request(service, bucket, old):
    """The length of a proxy that goes by Content-Length would end before the last chunk, or behind the next request."""
    target = f"/{bucket}/new"
    headers = lines_of(signed(service, "PUT", target, body=b"new"))
    follower = f"DELETE {old} HTTP/1.1\r\n{lines_of(signed(service, 'DELETE', old))}\r\n"
    for framing in [
        f"Content-Length: {13 + len(follower)}\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
    ]:
        found = answers(service, f"PUT {target} HTTP/1.1\r\n{headers}{framing}\r\n3\r\nnew\r\n0\r\n\r\n{follower}")
        assert len(found) == 1, found


DELETE_OLD = b"<Delete><Object><Key>old</Key></Object></Delete>"


@pytest.mark.parametrize("size", ["+30", "0x30", "ffffffffffffffff", "10000000000000030", "-30", "", "30 30"])
def test_a_chunk_whose_size_is_no_number_ends_the_body(service, bucket, old, size):
    target = f"/{bucket}?delete"
    headers = lines_of(signed(service, "POST", target, body=DELETE_OLD))
    head = f"POST {target} HTTP/1.1\r\n{headers}Transfer-Encoding: chunked\r\n\r\n"
    found = answers(service, f"{head}{size}\r\n{DELETE_OLD.decode()}\r\n0\r\n\r\n", patience=3)
    assert found in ([], [(400, "IncompleteBody")], [(400, "BadRequest")]), found


def test_a_document_in_good_chunks_is_taken(service, s3, bucket):
    """So that it is the size that the others are refused for."""
    s3.put_object(Bucket=bucket, Key="old", Body=b"old")
    target = f"/{bucket}?delete"
    headers = lines_of(signed(service, "POST", target, body=DELETE_OLD))
    head = f"POST {target} HTTP/1.1\r\n{headers}{CLOSE}Transfer-Encoding: chunked\r\n\r\n"
    found = answers(service, f"{head}{len(DELETE_OLD):x}\r\n{DELETE_OLD.decode()}\r\n0\r\n\r\n")
    assert found == [(200, None)] and "Contents" not in s3.list_objects_v2(Bucket=bucket)


def test_two_hosts_and_another_host_in_the_uri_are_a_bad_request(service, old):
    headers = signed(service, "DELETE", old)
    host = headers["Host"]
    for target, more in [
        (old, f"Host: {host}\r\n"),
        (old, "Host: other.localhost\r\n"),
        (f"http://other.localhost:{service.port}{old}", ""),
        (f"http://user@{host}{old}", ""),
    ]:
        found = answers(service, f"DELETE {target} HTTP/1.1\r\n{lines_of(headers)}{more}{CLOSE}\r\n")
        assert [status for status, _ in found] == [400], (target, more, found)


@pytest.mark.parametrize("key", ["%", "%4", "%zz", "%C3%28", "%ff", "%ED%A0%80", "%C0%AF", "%F4%90%80%80"])
def test_a_path_that_is_no_utf_8_is_an_invalid_uri(service, bucket, old, key):
    target = f"/{bucket}/{key}"
    found = answers(service, f"PUT {target} HTTP/1.1\r\n{lines_of(signed(service, 'PUT', target))}{CLOSE}Content-Length: 0\r\n\r\n")
    assert found == [(400, "InvalidURI")]


@pytest.mark.parametrize("key", ["old%00", "%00old", "old%0d%0aX-A:1", "old%7f", "old%1b[31m", "../%2e%2e/old", "old%E2%80%AE"])
def test_a_key_with_control_characters_is_a_key_of_its_own(service, s3, bucket, old, key):
    name = urllib.parse.unquote(key)
    target = f"/{bucket}/{key}"
    raw = f"PUT {target} HTTP/1.1\r\n{lines_of(signed(service, 'PUT', target, body=b'new'))}{CLOSE}Content-Length: 3\r\n\r\nnew"
    assert answers(service, raw) == [(200, None)]
    assert sorted(entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]) == sorted(["old", name])
    connection = http.client.HTTPConnection("127.0.0.1", service.port, timeout=10)
    missing = f"{target}%01missing"
    connection.request("GET", missing, headers=signed(service, "GET", missing))
    answer = connection.getresponse()
    assert (answer.status, "x-a" in answer.headers) == (404, False)
    connection.close()


def pieces(chunked):
    """The frames of a body of `Chunked` without a trailer."""
    out, rest = [], chunked.body
    while rest:
        size = int(rest.partition(b";")[0], 16)
        end = rest.index(b"\r\n") + 2 + size + 2
        out, rest = [*out, rest[:end]], rest[end:]
    return out


@pytest.mark.parametrize("harm", ["swapped", "repeated", "left out", "of another upload", "no last", "more behind"])
def test_signed_chunks_in_another_order_are_a_wrong_signature(service, old, harm):
    chunked = Chunked(service, old, BODY, "STREAMING-AWS4-HMAC-SHA256-PAYLOAD")
    first, second, *rest, last = pieces(chunked)
    other = pieces(Chunked(service, old, BODY[::-1], "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"))
    body = {
        "swapped": [second, first, *rest, last],
        "repeated": [first, first, *rest, last],
        "left out": [first, *rest, last],
        "of another upload": [first, other[1], *rest, last],
        "no last": [first, second, *rest],
        "more behind": [first, second, *rest, last, first],
    }[harm]
    answer = requests.put(f"{service.url}{old}", data=b"".join(body), headers=chunked.headers, timeout=30)
    expected = {"no last": ["IncompleteBody"], "more behind": ["MalformedTrailerError"]}
    assert 400 <= answer.status_code < 500, answer.text
    assert CODE.search(answer.content)[1].decode() in expected.get(harm, ["SignatureDoesNotMatch"]), answer.text


@pytest.mark.parametrize("frame", [b"ffffffffffffffff\r\nnew", b"fffffffffffffffff\r\nnew", b"-3\r\nnew\r\n", b"3" * 100_000, b"3\nnew"])
def test_a_forged_frame_of_an_unsigned_chunked_body_is_refused(service, old, frame):
    chunked = Chunked(service, old, b"new", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", trailer=("x-amz-checksum-crc32", "AAAAAA=="))
    answer = requests.put(f"{service.url}{old}", data=frame, headers=chunked.headers, timeout=30)
    assert 400 <= answer.status_code < 500 and CODE.search(answer.content), answer.text


def test_a_gigantic_length_is_too_large_before_a_byte_is_sent(service, bucket, old):
    # No HTTP library reads the last one: to hyper it is a head that is too large.
    for length, code in [
        ((5 << 30) + 1, "EntityTooLarge"),
        ((1 << 63) - 1, "EntityTooLarge"),
        ((1 << 64) - 2, "RequestHeaderSectionTooLarge"),
    ]:
        headers = lines_of(signed(service, "PUT", old))
        found = answers(service, f"PUT {old} HTTP/1.1\r\n{headers}Content-Length: {length}\r\nExpect: 100-continue\r\n\r\n")
        assert found == [(400, code)], length
    answer = send(service, "POST", f"/{bucket}?delete", {"Content-Length": "99999999999"})
    assert answer.status_code == 400, answer.text


def test_a_url_and_headers_that_are_too_long_are_told_so(service, bucket, old):
    target = f"/{bucket}/" + "k" * 1_025
    assert send(service, "PUT", target).status_code == 400
    long = f"GET /{bucket}?prefix={'p' * 100_000} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    many = f"GET /{bucket} HTTP/1.1\r\nHost: 127.0.0.1\r\n" + "".join(f"x-{n}: 1\r\n" for n in range(5_000)) + "\r\n"
    parameters = f"GET /{bucket}?{'&'.join(f'a{n}=1' for n in range(5_000))} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    for data in (long, many, parameters):
        found = answers(service, data)
        assert len(found) == 1 and found[0][0] == 400 and found[0][1], found


@pytest.mark.parametrize(
    "more",
    [
        "&versionId=null",
        "&X-Amz-Expires=604800",
        "&x-amz-expires=604800",
        "&X-Amz-Signature=" + "0" * 64,
        "&X-Amz-Credential=x",
        "&acl",
        "&x-amz-acl=public-read",
        "&uploads",
        "&response-content-type=text/html",
        "&AWSAccessKeyId=x&Signature=x&Expires=9999999999",
    ],
)
def test_a_presigned_url_with_one_parameter_more_is_refused(service, s3, bucket, old, more):
    for operation in ("get_object", "put_object", "delete_object"):
        url = s3.generate_presigned_url(operation, {"Bucket": bucket, "Key": "old"}, ExpiresIn=60)
        method = operation.partition("_")[0].upper()
        for harmed in (url + more, url.replace("?", f"?{more[1:]}&", 1)):
            answer = requests.request(method, harmed, data=b"" if method == "PUT" else None, timeout=10)
            assert answer.status_code in (400, 403), (harmed, answer.text)


def test_a_header_that_a_presigned_url_does_not_sign_makes_no_other_operation_of_it(service, s3, bucket, old):
    s3.put_object(Bucket=bucket, Key="secret", Body=b"secret")
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "new"}, ExpiresIn=60)
    for headers in ({"x-amz-copy-source": f"{bucket}/secret"}, {"x-amz-acl": "public-read"}, {"x-amz-meta-a": "1"}):
        answer = requests.put(url, headers=headers, timeout=10)
        assert answer.status_code in (400, 403), answer.text


def test_no_header_is_written_through_metadata_or_overrides(service, s3, bucket, old):
    broken = "a\r\nSet-Cookie: stolen=1\r\n\r\n<script>"
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "old", "ResponseContentDisposition": broken})
    answer = requests.get(url, timeout=10)
    assert answer.status_code == 400 and "set-cookie" not in answer.headers
    credentials = botocore.credentials.Credentials(service.keys.access_key, service.keys.secret_key)
    target = f"{service.url}/{bucket}/new?x-amz-meta-a={urllib.parse.quote(broken)}"
    request = botocore.awsrequest.AWSRequest("PUT", target)
    botocore.auth.S3SigV4QueryAuth(credentials, "s3", "us-east-1", expires=60).add_auth(request)
    answer = requests.put(request.url, timeout=10)
    assert answer.status_code in (400, 403), answer.text
    with pytest.raises(s3.exceptions.ClientError):
        s3.head_object(Bucket=bucket, Key="new")


@pytest.mark.isolated
def test_policies_that_are_made_to_be_slow_leave_others_their_server(service, s3, bucket, old):
    """Patterns that make a naive matcher try everything, on the longest keys and headers that there are."""
    slow = "*a" * 400 + "b"
    statement = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": f"arn:aws:s3:::{bucket}/{slow}",
        "Condition": {"StringLike": {"aws:UserAgent": [slow] * 10, "aws:Referer": [slow] * 10}},
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    assert len(policy) < 20 << 10
    s3.put_bucket_policy(Bucket=bucket, Policy=policy)
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a" * 1_000 + "b"})
    matches, almost = "a" * 4_000 + "b", "a" * 4_000

    def ask(referer):
        return requests.get(url, headers={"User-Agent": matches, "Referer": referer}, timeout=60).status_code

    def cpu_seconds():
        (process,) = (each for each in (service.cluster.server, service.cluster.gateway) if each.port == service.port)
        with open(f"/proc/{process.child.pid}/stat") as stat:
            return sum(map(int, stat.read().split()[13:15])) / 100

    assert ask(matches) == 403
    # By the server's CPU: the clock would tell of this interpreter, which takes five times as long for a request.
    before = cpu_seconds()
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        statuses = pool.map(ask, [almost] * 400)
        s3.list_buckets()
        assert set(statuses) == {404}
    assert (cpu_seconds() - before) / 400 < 0.02
    s3.delete_bucket_policy(Bucket=bucket)


@pytest.mark.isolated
def test_a_body_that_comes_byte_by_byte_holds_nobody_up(service, s3, bucket, old):
    headers = lines_of(signed(service, "PUT", old, body=b"x" * 100))

    def seconds_beside_them():
        held = []
        for _ in range(200):
            connection = socket.create_connection(("127.0.0.1", service.port), timeout=60)
            connection.sendall(f"PUT {old} HTTP/1.1\r\n{headers}Content-Length: 100\r\n\r\nx".encode())
            held.append(connection)
        begun = time.monotonic()
        content = b"new" * 100_000
        s3.put_object(Bucket=bucket, Key="other", Body=content)
        assert hashlib.sha256(s3.get_object(Bucket=bucket, Key="other")["Body"].read()).digest() == hashlib.sha256(content).digest()
        took = time.monotonic() - begun
        for connection in held:
            connection.close()
        return took

    # The machine may stall, but not every time.
    assert any(seconds_beside_them() < 5 for _ in range(3))


def test_an_answer_that_nobody_reads_ends_with_its_client(service, bucket, s3):
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(32 << 20))
    target = f"/{bucket}/large"
    for _ in range(20):
        with socket.create_connection(("127.0.0.1", service.port), timeout=10) as connection:
            connection.sendall(f"GET {target} HTTP/1.1\r\n{lines_of(signed(service, 'GET', target))}\r\n".encode())
            assert connection.recv(12) == b"HTTP/1.1 200"
    connection = http.client.HTTPConnection("127.0.0.1", service.port, timeout=30)
    connection.request("GET", target, headers=signed(service, "GET", target))
    assert len(connection.getresponse().read()) == 32 << 20
