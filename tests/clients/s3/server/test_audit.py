"""The audit log of a real server, and that neither it nor the log at `debug` tells what would let somebody in."""

import json
import secrets
import socket
import time
import urllib.parse

import boto3
import botocore.config
import botocore.exceptions
import pytest
import requests

from conftest import REGION, Cluster, Keys, Process, Service, free_port
from harness.expect import error
from s3.protocol.test_payloads import BODY, CRC32, Chunked
from harness.tools import eventually


class Logging(Cluster):
    """One disk, a server that logs all there is to log, and a syslog that listens."""

    def __init__(self, directory):
        self.root = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.secret = secrets.token_hex(32)
        self.syslog = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.syslog.bind(("127.0.0.1", 0))
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": self.root.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.root.secret_key,
            "CAIRN_CLUSTER_SECRET": self.secret,
            "CAIRN_RESERVE": "64MiB",
            "CAIRN_AUDIT_FILE": str(directory / "audit.log"),
            "CAIRN_AUDIT_SYSLOG": f"udp://127.0.0.1:{self.syslog.getsockname()[1]}",
            "RUST_LOG": "debug",
        }
        self.audit = directory / "audit.log"
        port, self.rpc = free_port(), free_port()
        arguments = ["server", directory / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{self.rpc}"]
        self.server = Process(arguments, self.environment, port, directory / "server.log")

    def lines(self):
        """Those that are written to their end."""
        return [json.loads(line) for line in self.audit.read_text().split("\n")[:-1]]

    def wait_for(self, answer, count=1):
        """Until the file has `count` lines for the request that got this answer."""
        wanted = answer["ResponseMetadata"]["RequestId"]
        eventually(lambda: self.audit.exists() and sum(line.get("request_id") == wanted for line in self.lines()) >= count)

    def stop(self):
        return self.server.stop()


@pytest.fixture(scope="module")
def logging(tmp_path_factory):
    logging = Logging(tmp_path_factory.mktemp("audit"))
    yield logging
    logging.stop()


@pytest.fixture(scope="module")
def service(logging):
    return Service(logging.server.url, logging.server.port, logging.add_user("anna"), logging)


def client_of(service, name, keys, **config):
    return boto3.client(
        name,
        endpoint_url=service.url,
        aws_access_key_id=keys.access_key,
        aws_secret_access_key=keys.secret_key,
        aws_session_token=config.pop("token", None),
        region_name=REGION,
        config=botocore.config.Config(retries={"max_attempts": 1}, **config),
    )


def test_no_log_holds_what_would_let_somebody_in(logging, service, s3, bucket):
    """All kinds of requests, good ones and such as fail; then the secrets, signatures and tokens of all of them."""
    hidden = {service.keys.secret_key, logging.root.secret_key, logging.secret}
    s3.meta.events.register("before-send.s3.*", lambda request, **_: note(request.headers) and None)

    def note(headers):
        value = headers.get("Authorization", b"")
        value = value.decode() if isinstance(value, bytes) else value
        hidden.add(value.rpartition("Signature=")[2])

    s3.put_object(Bucket=bucket, Key="key", Body=b"1", Metadata={"a": "b"})
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/key")
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "copy"}, {"Key": "missing"}]})
    for version in ("s3v4", "s3"):
        client = client_of(service, "s3", service.keys, signature_version=version, s3={"addressing_style": "path"})
        for key in ("key", "missing"):
            url = client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key}, ExpiresIn=60)
            query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))
            hidden.add(query.get("X-Amz-Signature") or query["Signature"])
            requests.get(url, timeout=10)
            requests.get(url + "x", timeout=10)
            requests.get(url.replace("?", "%?", 1), timeout=10)
        with error("SignatureDoesNotMatch", 403):
            client_of(service, "s3", Keys(service.keys.access_key, "w" * 40), signature_version=version).list_buckets()
    # Somebody takes the secret for the key.
    with error("InvalidAccessKeyId", 403):
        client_of(service, "s3", Keys(service.keys.secret_key, service.keys.secret_key)).list_buckets()
    token = secrets.token_hex(40)
    hidden.add(token)
    with pytest.raises(botocore.exceptions.ClientError):
        client_of(service, "s3", service.keys, token=token).get_object(Bucket=bucket, Key="missing")
    for mode, trailer in (("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", None), ("STREAMING-UNSIGNED-PAYLOAD-TRAILER", CRC32)):
        chunked = Chunked(service, f"/{bucket}/chunked", BODY, mode, trailer=trailer)
        hidden |= {chunked.headers["authorization"].rpartition("Signature=")[2], chunked.previous}
        assert requests.put(f"{service.url}/{bucket}/chunked", chunked.body, headers=chunked.headers).status_code == 200
        requests.put(f"{service.url}/{bucket}/chunked", chunked.body[:-9], headers=chunked.headers)
    iam = client_of(service, "iam", logging.root)
    iam.create_user(UserName="ben")
    hidden.add(iam.create_access_key(UserName="ben")["AccessKey"]["SecretAccessKey"])
    hidden.add(logging.add_user("carl").secret_key)
    client_of(service, "sts", service.keys).get_caller_identity()
    with socket.create_connection(("127.0.0.1", service.port)) as connection:
        connection.sendall(f"GET /?X-Amz-Signature={token} HTTP/9\r\n\r\n".encode())
        connection.recv(100)
    time.sleep(0.5)
    logging.wait_for(service.client().list_buckets())

    assert len(hidden) > 15 and all(len(text) > 20 for text in hidden), hidden
    audit, log = logging.audit.read_text(), logging.server.log.read_text()
    assert "DEBUG" in log and '"operation":"CopyObject"' in audit
    for text in hidden:
        for form in (text, urllib.parse.quote(text, safe="")):
            assert form not in audit and form not in log, f"{form} in {'audit' if form in audit else 'log'}"
    for word in ("X-Amz-", "Signature=", "AWSAccessKeyId"):
        assert word.lower() not in audit.lower(), word


def test_each_request_has_its_line_in_the_file_and_by_syslog(logging, service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"12345")
    requests.delete(f"{service.url}/{bucket}/key", headers={"User-Agent": "somebody"}, timeout=10)
    logging.wait_for(s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "key"}], "Quiet": True}), 2)
    mine = [line for line in logging.lines() if line.get("bucket") == bucket]
    assert [line["operation"] for line in mine] == ["CreateBucket", "PutObject", "DeleteObject", "DeleteObjects", "DeleteObjects"]
    put, denied, of_key, whole = mine[1:]
    assert (put["user"], put["access_key"], put["received"], put["status"]) == ("anna", service.keys.access_key, 5, 200)
    assert (put["address"], put["because"], put["allowed"]) == ("127.0.0.1", "the caller owns the bucket", True)
    assert (denied["error"], denied["user_agent"], denied["allowed"], "user" in denied) == ("AccessDenied", "somebody", False, False)
    assert (of_key["key"], of_key["status"], "key" in whole) == ("key", 204, False)
    logging.syslog.settimeout(60)
    while (message := logging.syslog.recv(1 << 16).decode()) and f'"request_id":"{whole["request_id"]}"' not in message:
        assert message.startswith("<110>1 20")


def test_a_file_that_somebody_renames_is_begun_anew(logging, s3):
    logging.wait_for(s3.list_buckets())
    logging.audit.rename(logging.audit.with_suffix(".old"))
    logging.wait_for(s3.list_buckets())
    assert [line["operation"] for line in logging.lines()] == ["ListBuckets"]
    assert logging.audit.stat().st_mode & 0o777 == 0o600


def test_a_key_that_asks_too_often_is_slowed_down_and_another_is_not(logging, service, tmp_path):
    port = free_port()
    arguments = ["gateway", "--join", f"127.0.0.1:{logging.rpc}", "--listen", f"127.0.0.1:{port}", "--requests-per-key", "3"]
    environment = logging.environment | {"CAIRN_AUDIT_FILE": str(tmp_path / "audit.log")}
    gateway = Process(arguments, environment, port, tmp_path / "gateway.log")
    try:
        url = Service(gateway.url, port, service.keys, logging).client().generate_presigned_url("list_buckets")
        with requests.Session() as session:
            answers = [session.get(url, timeout=10) for _ in range(30)]
        slowed = [answer for answer in answers if answer.status_code == 503]
        assert answers[0].status_code == 200 and slowed
        assert all("<Code>SlowDown</Code>" in answer.text for answer in slowed)
        assert int(slowed[0].headers["retry-after"]) >= 1
        client = Service(gateway.url, port, logging.root, logging).client()
        assert client.list_buckets()["ResponseMetadata"]["HTTPStatusCode"] == 200
        time.sleep(1)
        assert requests.get(url, timeout=10).status_code == 200
    finally:
        assert gateway.stop() == 0
    assert '"error":"SlowDown"' in (tmp_path / "audit.log").read_text()
