"""Fixtures for the tests of `cairn ls`, `cp` and their kin: the command in a home of its own, and a proxy that meddles."""

import contextlib
import dataclasses
import http.client
import http.server
import json
import os
import random
import subprocess
import threading

import pytest

from conftest import BINARY, Service

MIB = 1 << 20
# Three parts with PARTS, which also sends them one after the other.
BIG = random.Random(0).randbytes(10 * MIB + 123)
PARTS = ("--part-size", "5MiB", "--parallel", "1")
DENIED = (403, b"<Error><Code>AccessDenied</Code><Message>Not now</Message></Error>")


class Client:
    """Has the variables that the banner prints, and no others of AWS or Cairn."""

    def __init__(self, service, home):
        self.home = home
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "CAIRN_", "XDG_"))}
        self.env |= {
            "HOME": str(home),
            "AWS_ACCESS_KEY_ID": service.keys.access_key,
            "AWS_SECRET_ACCESS_KEY": service.keys.secret_key,
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": service.url,
        }

    def start(self, *arguments, env=None, **options):
        """A variable that is None is taken away."""
        env = {name: value for name, value in (self.env | (env or {})).items() if value is not None}
        options = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE) | options
        return subprocess.Popen([BINARY, *map(str, arguments)], env=env, umask=0o022, start_new_session=True, **options)

    def run(self, *arguments, status=0, input=b"", **options):
        child = self.start(*arguments, **options)
        try:
            out, err = child.communicate(input, timeout=300)
        finally:
            child.kill()
        assert child.returncode == status, (arguments, err)
        return out, (err or b"").decode()

    def __call__(self, *arguments, **options):
        return self.run(*arguments, **options)[0]

    def fails(self, *arguments, status=1, **options):
        return self.run(*arguments, status=status, **options)[1]

    def json(self, *arguments, **options):
        return [json.loads(line) for line in self(*arguments, "--json", **options).splitlines()]


class Bucket:
    """A bucket as boto3 sees it; as text, its path."""

    def __init__(self, s3, name):
        self.s3, self.name = s3, name

    def __str__(self):
        return f"s3://{self.name}"

    def __getitem__(self, key):
        return self.s3.get_object(Bucket=self.name, Key=key)["Body"].read()

    def __setitem__(self, key, body):
        self.s3.put_object(Bucket=self.name, Key=key, Body=body)

    def fill(self, *keys):
        for key in keys:
            self[key] = b"" if key.endswith("/") else key.encode()

    def head(self, key):
        return self.s3.head_object(Bucket=self.name, Key=key, ChecksumMode="ENABLED")

    def keys(self):
        return [found["Key"] for found in self.s3.list_objects_v2(Bucket=self.name).get("Contents", [])]

    def uploads(self):
        return self.s3.list_multipart_uploads(Bucket=self.name).get("Uploads", [])


@dataclasses.dataclass
class Message:
    method: str
    path: str
    headers: http.client.HTTPMessage
    body: bytes


class Handler(http.server.BaseHTTPRequestHandler):
    def relay(self):
        length = int(self.headers["Content-Length"] or 0)
        request = Message(self.command, self.path, self.headers, self.rfile.read(length))
        if len(request.body) < length:
            # The client is gone, and the server would wait for the rest.
            return
        self.server.seen.append(request)
        if own := self.server.before(request):
            status, answer = own[0], Message("", "", {"Content-Length": len(own[1])}, own[1])
        else:
            upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream, timeout=300)
            upstream.request(request.method, request.path, request.body, dict(request.headers))
            got = upstream.getresponse()
            status, answer = got.status, Message(request.method, request.path, got.headers, got.read())
            upstream.close()
            del answer.headers["Transfer-Encoding"]
            self.server.after(answer)
        self.send_response_only(status)
        for name, value in [*answer.headers.items(), ("Connection", "close")]:
            self.send_header(name, value)
        self.end_headers()
        # Some tests kill the client.
        with contextlib.suppress(ConnectionError):
            self.wfile.write(answer.body)

    do_GET = do_HEAD = do_PUT = do_POST = do_PATCH = do_DELETE = relay


class Proxy(http.server.ThreadingHTTPServer):
    """`before(request)` may answer (status, body) in place of the server; `after(answer)` may change the server's."""

    request_queue_size = 128

    def __init__(self, upstream):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream, self.url = upstream, f"http://127.0.0.1:{self.server_port}"
        self.meddle()

    def meddle(self, before=lambda request: None, after=lambda answer: None):
        self.before, self.after, self.seen = before, after, []

    def sent(self):
        return sum(len(request.body) for request in self.seen if request.method == "PUT")


def flipped(data, at=0):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


@pytest.fixture
def service(cluster, user):
    """The client cannot tell a server from a gateway: one is enough."""
    return Service(cluster.server.url, cluster.server.port, user, cluster)


@pytest.fixture
def cairn(service, tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Client(service, tmp_path_factory.mktemp("home"))


@pytest.fixture
def b(s3, bucket):
    return Bucket(s3, bucket)


@pytest.fixture
def proxy(service, cairn):
    proxy = Proxy(service.port)
    threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
    cairn.env["AWS_ENDPOINT_URL"] = proxy.url
    yield proxy
    proxy.shutdown()
    proxy.server_close()
